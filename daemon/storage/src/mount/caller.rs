//! Letting a process die while its request waits.
//!
//! A process that waits for a FUSE answer outlives even SIGKILL, so a pod could not be stopped without quorum. FUSE
//! interrupts do not solve this: they come for harmless signals too, where EINTR for an operation that still completes
//! would mislead the program, and they do not cover the `flush` of an exiting process.

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The kernel drops signals to a process that exits, so its `flush` cannot wait without a limit.
const EXIT_WAITS_FOR: Duration = Duration::from_secs(10);
/// `PF_EXITING` and `PF_SIGNALED` among the task flags.
const EXITING: u64 = 0x4;
const SIGNALED: u64 = 0x400;
/// The kernel sets this pending bit for any fatal signal.
const SIGKILL: u64 = 1 << 8;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Running,
    Exiting,
    Killed,
}

/// Reading this blocks while the process is in `execve`.
pub(crate) async fn fate(pid: u32) -> Fate {
    let stat = tokio::fs::read(format!("/proc/{pid}/stat")).await.unwrap_or_default();
    fate_in(&String::from_utf8_lossy(&stat))
}

/// Reads fields 9 and 31 of proc_pid_stat(5). Field 2 is in parentheses and may contain anything.
fn fate_in(stat: &str) -> Fate {
    let field =
        |number: usize| stat.rsplit(')').next()?.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    match (field(9).unwrap_or(0), field(31).unwrap_or(0)) {
        (flags, pending) if flags & SIGNALED != 0 || pending & SIGKILL != 0 => Fate::Killed,
        (flags, _) if flags & EXITING != 0 => Fate::Exiting,
        _ => Fate::Running,
    }
}

/// The work's result, or the unfinished work once the thread `pid` must be let go.
async fn while_alive<F: Future>(pid: u32, work: F) -> Result<F::Output, Pin<Box<F>>> {
    let began = Instant::now();
    let mut work = Box::pin(work);
    loop {
        let check = async {
            tokio::time::sleep(CHECK_EVERY).await;
            fate(pid).await
        };
        let fate = tokio::select! {
            biased;
            done = &mut work => return Ok(done),
            fate = check => fate,
        };
        if fate == Fate::Killed || (fate == Fate::Exiting && began.elapsed() >= EXIT_WAITS_FOR) {
            return Err(work);
        }
    }
}

/// Runs `work` to its end in any case, but returns `None` early if the thread `pid` dies.
pub(crate) async fn unless_dying<T: Send + 'static>(
    pid: u32,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    while_alive(pid, work).await.map_err(tokio::spawn).ok()
}

/// Cancels `work` and returns `None` if the thread `pid` dies or is gone. The kernel's read-ahead outlives its process,
/// and a mount has only a few such requests at a time.
pub(crate) async fn while_wanted<T>(pid: u32, work: impl Future<Output = T>) -> Option<T> {
    let gone = async {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if kill(Pid::from_raw(pid as i32), None) == Err(Errno::ESRCH) {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        done = while_alive(pid, work) => done.ok(),
        () = gone => None,
    }
}

/// The number of a pod's changes, on any of its volumes, that go on after their processes have ended.
#[derive(Clone, Default)]
pub(super) struct Abandoned(Arc<watch::Sender<usize>>);

impl Abandoned {
    /// As [`unless_dying`], for a change that later ones must not overtake.
    pub(crate) async fn unless_dying<T: Send + 'static>(
        &self,
        pid: u32,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let rest = match while_alive(pid, work).await {
            Ok(done) => return Some(done),
            Err(rest) => rest,
        };
        let count = self.0.clone();
        count.send_modify(|count| *count += 1);
        tokio::spawn(async move {
            rest.await;
            count.send_modify(|count| *count -= 1);
        });
        None
    }

    /// Waits until there are none. Returns `None` if the thread `pid` dies first.
    pub(super) async fn finished(&self, pid: u32) -> Option<()> {
        if *self.0.borrow() == 0 {
            return Some(());
        }
        let mut count = self.0.subscribe();
        while_alive(pid, async move { count.wait_for(|count| *count == 0).await.is_ok() })
            .await
            .ok()
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_exits_is_not_taken_for_killed() {
        let stat = |flags: u64, pending: u64| {
            format!("7 (a) R 1) D 1 7 7 0 -1 {flags} {}{pending} 0", "0 ".repeat(21))
        };
        assert_eq!(fate_in(&stat(0x40_0000, 1 << 14)), Fate::Running);
        assert_eq!(fate_in(&stat(0x40_0004, 0)), Fate::Exiting);
        assert_eq!(fate_in(&stat(0x40_0404, 0)), Fate::Killed);
        assert_eq!(fate_in(&stat(0x40_0000, 1 << 8)), Fate::Killed);
        assert_eq!(fate_in(""), Fate::Running);
    }

    #[tokio::test]
    async fn a_read_is_cancelled_only_when_its_process_is_gone() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        let slow = || tokio::time::sleep(3 * CHECK_EVERY);
        let ends = [child.id(), std::process::id(), 0].map(|pid| while_wanted(pid, slow()));
        assert_eq!(futures::future::join_all(ends).await, [None, Some(()), Some(())]);
    }
}
