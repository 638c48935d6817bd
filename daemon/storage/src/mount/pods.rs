//! The daemon's control of the mount process: it starts it on demand, and unmounts the volumes of finished pods.

use super::protocol::{Command, DAEMON_SOCKET, MOUNTS, MOUNTS_SOCKET, pod_dir, pod_key};
use super::socket::Socket;
use super::{service, system};
use crate::Storage;
use crate::storage::{blocking, locked};
use gaggle_base::LOG_VARIABLE;
use gaggle_base::pods::{ByteStream, PodRef};
use gaggle_base::storage::{ArtifactError, DrainError, PodStorage};
use gaggle_common::tasks;
use gaggle_common::ticks;
use gaggle_sched::storage::{Error, Hash, is_valid_handle};
use serde::de::DeserializeOwned;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A pod that is missing from the state keeps its mounts this long: after a merge it may come back.
const MISSING_FOR: Duration = Duration::from_secs(60);
const COMMIT_EVERY: Duration = Duration::from_secs(30);
const START_WITHIN: Duration = Duration::from_secs(20);
/// After a restart the replica may lack what the mounts have written. They wait this long for it to catch up.
const LEADER_WITHIN: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// Less than a node waits for this one's answer.
const OPEN_PIECES_WITHIN: Duration = Duration::from_secs(3);
const LOG_FILE: &str = "mounts.log";

/// The daemon's handle on the mount process, which serves pods' volumes through FUSE.
pub struct PodMounts {
    storage: Arc<Storage>,
    socket: Socket,
    /// The mount process, if this daemon started it.
    child: Mutex<Option<tokio::process::Child>>,
    broken: Mutex<HashMap<String, String>>,
    missing_since: Mutex<HashMap<String, Instant>>,
}

impl PodMounts {
    /// Listens for the mount process, and starts the periodic check of the mounts.
    pub fn start(storage: Arc<Storage>) -> io::Result<Arc<Self>> {
        let (served, started) = (storage.clone(), Instant::now());
        Socket::new(&storage.config.dir, DAEMON_SOCKET)?.listen(move |stream| {
            let storage = served.clone();
            async move {
                while storage.config.cluster.leader().is_none() && started.elapsed() < LEADER_WITHIN {
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                storage.catch_up().await;
                service::serve(storage, stream).await
            }
        })?;
        let socket = Socket::new(&storage.config.dir, MOUNTS_SOCKET)?;
        let (child, broken, missing_since) = Default::default();
        let mounts = Arc::new(Self { storage, socket, child, broken, missing_since });
        let checked = mounts.clone();
        tasks::spawn("mount checks", async move {
            loop {
                ticks::tick(CHECK_EVERY).await;
                if let Err(error) = checked.check(MISSING_FOR).await {
                    tracing::warn!(%error, "cannot check the volume mounts");
                }
            }
        });
        Ok(mounts)
    }

    /// Before the daemon exits: unmounts what no pod needs any more.
    pub async fn release_unused(&self) -> Result<(), Error> {
        self.check(Duration::ZERO).await
    }

    async fn check(&self, missing_for: Duration) -> Result<(), Error> {
        self.child_runs();
        let dir = self.storage.config.dir.join(MOUNTS);
        let uids = blocking(move || system::names_in(&dir)).await?;
        locked(&self.missing_since).retain(|uid, _| uids.contains(uid));
        if uids.is_empty() {
            locked(&self.broken).clear();
            return Ok(());
        }
        let broken = self.ask(&Command::Broken).await?;
        *locked(&self.broken) = broken;
        let finished: HashMap<String, bool> = self.storage.config.view.read(|store| {
            let pods = store.on_node(&self.storage.config.node).filter_map(|key| store.get(key));
            pods.map(|pod| (pod.uid().to_owned(), pod.is_finished())).collect()
        });
        let is_current = missing_for.is_zero() || self.storage.config.cluster.leader().is_some();
        for uid in uids {
            let unused = match finished.get(&uid) {
                None if is_current => {
                    locked(&self.missing_since).entry(uid.clone()).or_insert_with(Instant::now).elapsed()
                        >= missing_for
                }
                known => {
                    locked(&self.missing_since).remove(&uid);
                    known == Some(&true)
                }
            };
            if unused {
                self.ask::<()>(&Command::Unmount { uid }).await?;
            }
        }
        Ok(())
    }

    async fn ask<T: DeserializeOwned>(&self, command: &Command) -> Result<T, Error> {
        let (mut failing_since, mut pause) = (None, RETRY_AFTER);
        loop {
            match self.socket.call(command).await {
                Ok(answer) => return answer,
                Err(error) if failing_since.get_or_insert_with(Instant::now).elapsed() > START_WITHIN => {
                    let log = self.storage.config.dir.join(LOG_FILE);
                    return Err(Error::Disrupted(format!(
                        "the mount process does not answer ({error}); see {}",
                        log.display()
                    )));
                }
                Err(_) if self.child_runs() => {}
                Err(_) => {
                    if let Err(error) = self.spawn() {
                        return Err(error.into());
                    }
                }
            }
            tokio::time::sleep(pause).await;
            pause = pause * 3 / 2;
        }
    }

    /// Also reaps a child that has exited.
    fn child_runs(&self) -> bool {
        locked(&self.child).as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// A second mount process on the same directory exits at once.
    fn spawn(&self) -> io::Result<()> {
        let dir = &self.storage.config.dir;
        let kept =
            ["PATH", LOG_VARIABLE].into_iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.arg0("gaggle").arg("mounts").arg(dir).env_clear().envs(kept).current_dir("/");
        let log = File::options().create(true).append(true).mode(0o600).open(dir.join(LOG_FILE))?;
        *locked(&self.child) = Some(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()?);
        Ok(())
    }
}

/// Those of these pieces that pods have open. None if no mount process runs, and all if it is late.
pub(crate) async fn open_pieces(dir: &Path, hashes: &[Hash]) -> HashSet<Hash> {
    let all = || hashes.iter().copied().collect();
    let answer = async {
        Socket::new(dir, MOUNTS_SOCKET)?.call::<Result<_, Error>>(&Command::OpenPieces(all())).await
    };
    match tokio::time::timeout(OPEN_PIECES_WITHIN, answer).await {
        Ok(answer) => answer.ok().and_then(Result::ok).unwrap_or_default(),
        Err(_) => all(),
    }
}

/// Whether the pod's end is a result.
fn is_task(pod: &serde_json::Value) -> bool {
    pod["spec"]["restartPolicy"] == "Never" || pod["metadata"]["ownerReferences"][0]["kind"] == "Job"
}

#[async_trait::async_trait]
impl PodStorage for PodMounts {
    async fn mount(&self, pod: &PodRef, handle: &str) -> Result<PathBuf, String> {
        if let Some(name) = [handle, &pod.uid].into_iter().find(|name| !is_valid_handle(name)) {
            return Err(format!(
                "{name:?} cannot name a shared volume or its pod: use letters, digits, '-' and '.'"
            ));
        }
        system::check_support()?;
        let volume = handle.to_owned();
        if self.storage.read(|records| records.served_claim(handle).is_some()) {
            let object = self.storage.read(|records| records.0.get(&pod_key(pod)).cloned());
            let is_task = object.is_none_or(|pod| is_task(pod.value()));
            let command = Command::MountServed { pod: pod.clone(), volume, is_task };
            self.ask::<()>(&command).await.map_err(|error| error.to_string())?;
        } else {
            // Well before the new pieces of an open file could be taken for garbage.
            let commit_every = COMMIT_EVERY.min(self.storage.config.grace / 3);
            let command = Command::Mount { pod: pod.clone(), volume, commit_every };
            self.ask::<()>(&command).await.map_err(|error| error.to_string())?;
        }
        Ok(pod_dir(&self.storage.config.dir, &pod.uid).join(handle))
    }

    async fn drain(&self, pod: &PodRef) -> Result<(), DrainError> {
        self.ask(&Command::Drain { uid: pod.uid.clone() }).await.map_err(|error| match error {
            Error::Disrupted(why) => DrainError::Disrupted(why),
            Error::Invalid(why) => DrainError::Failed(why),
            error => DrainError::Failed(format!("a file could not be saved to a shared volume: {error}")),
        })
    }

    fn read_artifact(&self, name: &str) -> Result<ByteStream, ArtifactError> {
        self.storage.read_artifact(name)
    }

    async fn write_artifact(&self, name: &str, content: ByteStream) -> Result<(), ArtifactError> {
        self.storage.write_artifact(name, content).await
    }

    fn broken(&self, pod: &PodRef) -> Option<String> {
        locked(&self.broken).get(&pod.uid).cloned()
    }
}
