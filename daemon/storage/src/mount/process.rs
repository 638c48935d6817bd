//! The life of `gaggle mounts`. It runs while it has mounts, whether the daemon does or not.

use super::caller::Abandoned;
use super::client::Client;
use super::protocol::{Command, DAEMON_SOCKET, MOUNTS, MOUNTS_SOCKET, SCRATCH, pod_dir};
use super::socket::{Socket, Stream};
use super::volume::Volume;
use super::{fuse, served, system};
use crate::disk::empty_directory;
use crate::peers::FRAME_BYTES;
use crate::storage::{blocking, locked};
use futures::FutureExt;
use gaggle_base::pods::PodRef;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_sched::storage::{Error, Hash, Operation};
use std::collections::{HashMap, HashSet};
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// With more workers, each request would wake two. File I/O runs in `block_in_place`, so it delays no other request.
const THREADS: usize = 1;
const EXIT_WHEN_IDLE_FOR: Duration = Duration::from_secs(5);
/// At a shutdown every process gets SIGTERM at once, and pods need their volumes during the daemon's
/// handover and then for their grace period.
const EXIT_AFTER_SIGTERM: Duration = Duration::from_secs(75);
const INTERRUPTED: &str = "the node's mount process ended while the pod was using a shared volume";

enum Mount {
    Live(Live, fuse::Session),
    /// Left by a process that died. The pod's containers still have the dead mount.
    Dead,
    /// Left from before a reboot. The pod may start again, but what it had not committed is lost.
    Gone,
}

#[derive(Clone)]
enum Live {
    Shared(Arc<Volume>, Abandoned),
    Served(Arc<served::Volume>),
}

impl Live {
    fn client(&self) -> &Arc<Client> {
        match self {
            Self::Shared(volume, _) => &volume.client,
            Self::Served(volume) => &volume.client,
        }
    }
}

/// What to mount.
enum Class {
    Shared { commit_every: Duration },
    Served { is_task: bool },
}

struct Process {
    dir: PathBuf,
    daemon: Arc<Socket>,
    /// By pod uid and volume. Held while mounting and unmounting.
    mounts: tokio::sync::Mutex<HashMap<(String, String), Mount>>,
    last_command: Mutex<Instant>,
}

/// Runs the mount process on a storage directory.
pub fn run(dir: &Path) -> io::Result<()> {
    // Out of reach of the daemon's terminal. It fails only for a process that is a group leader already.
    let _ = nix::unistd::setsid();
    // `top` would show "exe".
    let _ = nix::sys::prctl::set_name(c"gaggle-mounts");
    let lock = File::options().create(true).append(true).mode(0o600).open(dir.join("mounts.lock"))?;
    match lock.try_lock() {
        Err(TryLockError::WouldBlock) => return Ok(()),
        locked => locked?,
    }
    empty_directory(&dir.join(SCRATCH))?;
    let mut mounts = HashMap::new();
    for uid in system::names_in(&dir.join(MOUNTS))? {
        for volume in system::names_in(&pod_dir(dir, &uid))? {
            let is_dead = system::is_dead_mount(&pod_dir(dir, &uid).join(&volume));
            mounts.insert((uid.clone(), volume), if is_dead { Mount::Dead } else { Mount::Gone });
        }
    }
    let daemon = Arc::new(Socket::new(dir, DAEMON_SOCKET)?);
    let process =
        Process { dir: dir.to_owned(), daemon, mounts: mounts.into(), last_command: Instant::now().into() };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(THREADS).enable_all().build()?;
    runtime.block_on(Arc::new(process).run())
}

impl Process {
    async fn run(self: Arc<Self>) -> io::Result<()> {
        let (mut terminate, served) = (signal(SignalKind::terminate())?, self.clone());
        Socket::new(&self.dir, MOUNTS_SOCKET)?.listen(move |stream| served.clone().serve(stream))?;
        let mut terminated: Option<Instant> = None;
        loop {
            if tokio::time::timeout(Duration::from_secs(1), terminate.recv()).await.is_ok() {
                terminated.get_or_insert_with(Instant::now);
            }
            let mounts = self.mounts.lock().await;
            let unused = !mounts.values().any(|mount| matches!(mount, Mount::Live(..)));
            let idle = locked(&self.last_command).elapsed() > EXIT_WHEN_IDLE_FOR;
            // At a shutdown, systemd unmounts the volumes before it waits for this process.
            let is_serving = mounts
                .values()
                .any(|mount| matches!(mount, Mount::Live(.., session) if !session.has_ended()));
            if (unused && idle)
                || terminated.is_some_and(|at| !is_serving || at.elapsed() > EXIT_AFTER_SIGTERM)
            {
                // With the lock held, so that nothing is mounted meanwhile, and without unmounting, so that the next
                // process sees which pods have lost their mounts.
                std::process::exit(0);
            }
        }
    }

    async fn serve(self: Arc<Self>, mut stream: Stream) -> io::Result<()> {
        loop {
            let command = read_frame(&mut stream, FRAME_BYTES).await?;
            *locked(&self.last_command) = Instant::now();
            match command {
                Command::Mount { pod, volume, commit_every } => {
                    write_frame(&mut stream, &self.mount(pod, volume, Class::Shared { commit_every }).await)
                        .await
                }
                Command::MountServed { pod, volume, is_task } => {
                    write_frame(&mut stream, &self.mount(pod, volume, Class::Served { is_task }).await).await
                }
                Command::Drain { uid } => write_frame(&mut stream, &self.drain(&uid).await).await,
                Command::Unmount { uid } => write_frame(&mut stream, &self.unmount(&uid).await).await,
                Command::Broken => write_frame(&mut stream, &Ok::<_, Error>(self.broken().await)).await,
                Command::OpenPieces(hashes) => {
                    write_frame(&mut stream, &Ok::<_, Error>(self.open_pieces(&hashes).await)).await
                }
            }?;
        }
    }

    async fn mount(self: &Arc<Self>, pod: PodRef, handle: String, class: Class) -> Result<(), Error> {
        let (mut mounts, key) = (self.mounts.lock().await, (pod.uid.clone(), handle.clone()));
        let point = pod_dir(&self.dir, &pod.uid).join(&handle);
        match mounts.get(&key) {
            // Otherwise the container would write to the bare directory.
            Some(Mount::Live(live, _))
                if !fs::read_to_string("/proc/self/mounts")?.contains(&live.client().source()) =>
            {
                return Err(live
                    .client()
                    .fail(Error::Disrupted("the pod's shared volume was unmounted".into())));
            }
            Some(Mount::Live(..)) => return Ok(()),
            Some(Mount::Dead) => return Err(Error::Disrupted(INTERRUPTED.into())),
            Some(Mount::Gone) | None => {}
        }
        let client = Client::new(self.daemon.clone(), self.dir.join(SCRATCH), pod, handle);
        let live = match class {
            Class::Shared { commit_every } => {
                let volume = Volume::start(client, commit_every);
                if mounts.contains_key(&key) {
                    let volume = volume.clone();
                    // If this fails, the pod has ended, and its locks with it.
                    tokio::spawn(async move { volume.outbox.run(Operation::ReleaseEarlierLocks).await });
                }
                let of_pod = mounts.iter().find_map(|((uid, _), mount)| match mount {
                    Mount::Live(Live::Shared(_, abandoned), _) if *uid == key.0 => Some(abandoned.clone()),
                    _ => None,
                });
                Live::Shared(volume, of_pod.unwrap_or_default())
            }
            Class::Served { is_task } => {
                let process = self.clone();
                let uid = key.0.clone();
                let block = move |error| process.clone().block(uid.clone(), error).boxed();
                Live::Served(served::Volume::new(client, is_task.then(|| Box::new(block) as served::Block)))
            }
        };
        let mounted = live.clone();
        let session = blocking(move || {
            fs::create_dir_all(&point)?;
            // After a power cut, the directory is what shows that the pod may have lost writes.
            point.ancestors().skip(1).take(3).try_for_each(|dir| File::open(dir)?.sync_all())?;
            match mounted {
                Live::Shared(volume, abandoned) => fuse::mount(volume, abandoned, &point),
                Live::Served(volume) => served::mount(volume, &point),
            }
        });
        mounts.insert(key, Mount::Live(live, session.await?));
        Ok(())
    }

    /// Keeps the pod's shared volumes from committing anything more.
    async fn block(self: Arc<Self>, uid: String, error: Error) {
        for (_, mount) in self.mounts.lock().await.iter().filter(|(key, _)| key.0 == uid) {
            if let Mount::Live(Live::Shared(volume, _), _) = mount {
                volume.client.refuse_changes(error.clone());
            }
        }
    }

    async fn drain(&self, uid: &str) -> Result<(), Error> {
        let mut volumes = Vec::new();
        for (_, mount) in self.mounts.lock().await.iter().filter(|(key, _)| key.0 == uid) {
            match mount {
                Mount::Live(Live::Shared(volume, _), _) => volumes.push(volume.clone()),
                Mount::Live(Live::Served(volume), _) => volume.check_intact()?,
                Mount::Dead | Mount::Gone => return Err(Error::Disrupted(INTERRUPTED.into())),
            }
        }
        for volume in volumes {
            volume.drain().await?;
        }
        Ok(())
    }

    async fn unmount(&self, uid: &str) -> Result<(), Error> {
        let (mut mounts, dir) = (self.mounts.lock().await, pod_dir(&self.dir, uid));
        let removed = blocking(move || {
            system::names_in(&dir)?
                .iter()
                .try_for_each(|volume| system::remove_mount_point(&dir.join(volume)))?;
            if dir.exists() { fs::remove_dir(&dir) } else { Ok(()) }
        });
        removed.await?;
        for (_, mount) in mounts.extract_if(|key, _| key.0 == uid) {
            if let Mount::Live(live, session) = mount {
                live.client().fail(Error::Disrupted("the pod has ended".into()));
                // The session ends when the last container lets go of the detached mount.
                tokio::task::spawn_blocking(move || session.thread.join());
            }
        }
        Ok(())
    }

    async fn open_pieces(&self, hashes: &HashSet<Hash>) -> HashSet<Hash> {
        let of = |mount: &Mount| match mount {
            Mount::Live(live, _) => live.client().in_use.among(hashes),
            Mount::Dead | Mount::Gone => Vec::new(),
        };
        self.mounts.lock().await.values().flat_map(of).collect()
    }

    async fn broken(&self) -> HashMap<String, String> {
        let why = |mount: &Mount| match mount {
            Mount::Live(live, _) => live.client().check_usable().err().map(|error| error.to_string()),
            Mount::Dead => Some(INTERRUPTED.to_owned()),
            Mount::Gone => None,
        };
        self.mounts
            .lock()
            .await
            .iter()
            .filter_map(|(key, mount)| Some((key.0.clone(), why(mount)?)))
            .collect()
    }
}
