//! Network namespaces: making one, working in one, and finding a pod's again.

use nix::sched::{CloneFlags, setns, unshare};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

/// A namespace is a property of a thread, so `work` gets one that ends with it.
async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("pod-network".to_owned()).spawn(move || drop(done.send(work())))?;
    result.await.map_err(io::Error::other)?
}

/// An empty namespace that lasts as long as the file.
pub(crate) async fn create() -> io::Result<File> {
    on_own_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        File::open("/proc/thread-self/ns/net")
    })
    .await
}

/// Runs `work`, which may block, in the namespace. The sockets that it opens stay there.
pub(crate) async fn enter<T: Send + 'static>(
    namespace: File,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let runtime = tokio::runtime::Handle::current();
    on_own_thread(move || {
        let _entered = runtime.enter();
        setns(&namespace, CloneFlags::CLONE_NEWNET)?;
        work()
    })
    .await
}

/// The oldest process of a namespace. Unlike an open file, it does not keep the namespace and its veth alive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Anchor {
    /// Process IDs and inode numbers are reused, but not with the same start time.
    started_ticks: u64,
    pid: u32,
    inode: u64,
}

impl Anchor {
    /// `None` if the namespace has no process. It blocks for a scan of `/proc`.
    pub(crate) fn of(namespace: &File) -> Option<Self> {
        let inode = namespace.metadata().ok()?.ino();
        let pids = std::fs::read_dir("/proc")
            .ok()?
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let inside = pids.filter(|pid| std::fs::metadata(path(*pid)).is_ok_and(|found| found.ino() == inode));
        inside.filter_map(|pid| Some(Self { started_ticks: started_ticks(pid)?, pid, inode })).min()
    }

    /// `None` once the process has ended or left.
    pub(crate) fn open(self) -> Option<File> {
        let namespace = File::open(path(self.pid)).ok()?;
        let is_same =
            namespace.metadata().ok()?.ino() == self.inode && started_ticks(self.pid)? == self.started_ticks;
        is_same.then_some(namespace)
    }
}

fn path(pid: u32) -> String {
    format!("/proc/{pid}/ns/net")
}

/// Field 22 of `/proc/PID/stat`. The second is the name in parentheses, which may contain anything.
fn started_ticks(pid: u32) -> Option<u64> {
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    String::from_utf8_lossy(&stat).rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()
}
