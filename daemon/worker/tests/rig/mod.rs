//! Runs containers in user, mount and PID namespaces, on an overlay. That needs Linux 5.11, `unshare`, `dash` and `busybox`.
//!
//! The tests of `gaggle map` include this module too.

mod queue;

pub(crate) use queue::Queue;

use gaggle_worker::overlay::Overlay;
use gaggle_worker::protocol::{Ask, Inspect, MAX_MESSAGE_BYTES, Reply};
use gaggle_worker::wire::{self, Wire};
use gaggle_worker::{PROGRAM, paths};
use std::fs::{self, File};
use std::io::{BufReader, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;

#[derive(Clone, Copy)]
pub(crate) struct Image {
    pub shell: &'static str,
    /// Whether its user can write to its working directory `/home`, which has the file `given`.
    pub is_writable: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Pod {
    pub words: Vec<String>,
    pub variables: Vec<(String, String)>,
    pub directory: Option<String>,
    pub mounts: Vec<Mount>,
}

#[derive(Clone)]
pub(crate) struct Mount {
    /// A relative one is empty in each container.
    pub source: PathBuf,
    pub target: String,
    pub is_writable: bool,
}

/// How a container has ended.
#[derive(Debug)]
pub(crate) struct Exit {
    pub code: i32,
    pub stdout: String,
    /// With the termination message.
    pub stderr: String,
}

/// A directory with an image, in which one container runs at a time.
pub(crate) struct Node {
    dir: tempfile::TempDir,
    search_path: String,
    containers: AtomicU32,
    /// The process that has started the last container.
    launcher: AtomicU32,
}

impl Node {
    pub(crate) fn new(image: Image) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("image");
        let search_path = format!("/bin{}", install(image.shell, &root.join("bin")));
        for directory in ["proc", "dev", "tmp", "user", "sys/fs/cgroup"] {
            fs::create_dir_all(root.join(directory)).unwrap();
        }
        write(&root.join("home/given"), "image");
        File::open(root.join("home/given")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let mode = if image.is_writable { 0o755 } else { 0o555 };
        fs::set_permissions(root.join("home"), PermissionsExt::from_mode(mode)).unwrap();
        Self { dir, search_path, containers: 0.into(), launcher: 0.into() }
    }

    /// A path in its directory. The image is `image`.
    pub(crate) fn at(&self, path: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(path)
    }

    pub(crate) fn run(&self, pod: &Pod) -> Exit {
        self.wait(self.start(pod))
    }

    /// The pod with what a node gives it.
    pub(crate) fn with_program(&self, pod: &Pod) -> Pod {
        let given = self.at("given");
        write(&given.join(paths::PROGRAM), PROGRAM);
        fs::set_permissions(given.join(paths::PROGRAM), PermissionsExt::from_mode(0o755)).unwrap();
        let mut pod = pod.clone();
        pod.mounts.push(Mount { source: given, target: paths::NODE.into(), is_writable: false });
        pod
    }

    /// Starts one worker after another, until the queue is empty or one has failed. The connection is closed where `answer`
    /// gives `None`.
    pub(crate) fn run_workers(
        &self,
        pod: &Pod,
        queue: &mut Queue,
        mut answer: impl FnMut(&mut Queue, &Ask) -> Option<Reply> + Send,
    ) -> Vec<Exit> {
        let pod = self.with_program(pod);
        let sockets = [paths::QUEUE_SOCKET, paths::CHANGES_SOCKET].map(|name| self.at("given").join(name));
        let mut exits: Vec<Exit> = Vec::new();
        while !queue.is_done() && exits.last().is_none_or(|exit| exit.code == 0) {
            assert!(exits.len() < 10, "the workers make no progress: {exits:?}");
            let [asks, inspections] = sockets.each_ref().map(|path| UnixListener::bind(path).unwrap());
            let is_over = AtomicBool::new(false);
            let container = self.start(&pod);
            let mut overlay = None;
            let inspect = |_: &Inspect| {
                let overlay =
                    overlay.get_or_insert_with(|| Overlay::of_process(self.first_process()).unwrap());
                Some(overlay.changes().ok().flatten())
            };
            thread::scope(|scope| {
                scope.spawn(|| serve(asks, &is_over, |ask: &Ask| answer(queue, ask)));
                scope.spawn(|| serve(inspections, &is_over, inspect));
                exits.push(self.wait(container));
                is_over.store(true, SeqCst);
                for path in &sockets {
                    _ = UnixStream::connect(path);
                    fs::remove_file(path).unwrap();
                }
            });
        }
        exits
    }

    /// The ID on this machine of the running container's process 1.
    pub(crate) fn first_process(&self) -> u32 {
        let child =
            |pid: u32| fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap().trim().parse();
        child(child(self.launcher.load(SeqCst)).unwrap()).unwrap()
    }

    fn container(&self) -> PathBuf {
        self.at(format!("container-{}", self.containers.load(SeqCst)))
    }

    fn start(&self, pod: &Pod) -> Child {
        self.containers.fetch_add(1, SeqCst);
        let mut command = Command::new("timeout");
        // A worker would wait for its queue for ever, even after the test was killed.
        command.args(
            "--signal=KILL 100 unshare --map-root-user --mount --ipc --pid --fork --kill-child".split(' '),
        );
        command
            .args(["sh", "-c", include_str!("pod.sh"), "pod.sh"])
            .arg(self.at("image"))
            .arg(self.container());
        command.arg(pod.directory.as_deref().unwrap_or("/home"));
        let mut mounts = Vec::from_iter(&pod.mounts);
        mounts.sort_by_key(|mount| mount.target.len());
        for Mount { source, target, is_writable } in mounts {
            let source = self.container().join("volumes").join(source);
            command.arg(if *is_writable { "rw" } else { "ro" }).arg(source).arg(target);
        }
        command.arg("--").args(&pod.words).env_remove("TMPDIR");
        command.envs([("IMAGE_PATH", &*self.search_path), ("HOME", "/user")]).envs(pod.variables.clone());
        let child =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        self.launcher.store(child.id(), SeqCst);
        child
    }

    fn wait(&self, container: Child) -> Exit {
        let output = container.wait_with_output().unwrap();
        let message = fs::read_to_string(self.container().join("dev/termination-log")).unwrap_or_default();
        Exit {
            code: output.status.code().unwrap_or(137),
            stdout: String::from_utf8_lossy(&output.stdout).into(),
            stderr: format!("{}{message}", String::from_utf8_lossy(&output.stderr)),
        }
    }
}

impl Drop for Node {
    /// Only root could otherwise remove what the overlay and the tasks have closed.
    fn drop(&mut self) {
        _ = Command::new("chmod").args(["-Rf", "u+rwx"]).arg(self.dir.path()).status();
    }
}

fn serve<Q: Wire, A: Wire>(
    listener: UnixListener,
    is_over: &AtomicBool,
    mut answer: impl FnMut(&Q) -> Option<A>,
) {
    for stream in listener.incoming().take_while(|_| !is_over.load(SeqCst)) {
        let mut stream = BufReader::new(stream.unwrap());
        while let Some(reply) =
            wire::read(&mut stream, MAX_MESSAGE_BYTES).ok().and_then(|request| answer(&request))
        {
            _ = stream.get_mut().write_all(&reply.encode());
        }
    }
}

/// Fills `bin`, and returns what follows it in `PATH`.
pub(crate) fn install(shell: &str, bin: &Path) -> &'static str {
    fs::create_dir_all(bin).unwrap();
    let applets = "sh base64 cat chmod cp cut dd echo find grep gzip head ln ls mkdir mktemp mv rm sed seq sleep sort sync \
                   tail tar tee tr true uname uniq wc xargs yes";
    for name in applets.split(' ').take(if shell == "busybox" { usize::MAX } else { 1 }) {
        symlink(which(shell), bin.join(name)).unwrap();
    }
    if shell == "busybox" { "" } else { ":/usr/bin" }
}

pub(crate) fn which(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    let found = std::env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("these tests need {program}: run scripts/setup")).canonicalize().unwrap()
}

pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, &content).unwrap();
    let mode = if content.as_ref().starts_with(b"#!") { 0o755 } else { 0o644 };
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}
