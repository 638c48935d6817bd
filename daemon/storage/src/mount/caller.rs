//! Letting a process die while its request waits.
//!
//! A process that waits for a FUSE answer outlives even SIGKILL, so a pod could not be stopped without quorum. FUSE
//! interrupts do not solve this: they come for harmless signals too, where EINTR for an operation that still completes
//! would mislead the program, and they do not cover the `flush` of an exiting process.

use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// `PF_EXITING` among the task flags.
const EXITING: u64 = 0x4;
/// The kernel sets this pending bit for any fatal signal.
const SIGKILL: u64 = 1 << 8;

/// Runs `work` to its end in any case, but returns `None` early once the thread `pid` is dying.
pub async fn unless_dying<T: Send + 'static>(
    pid: u32,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let mut work = Box::pin(work);
    loop {
        if let Ok(done) = tokio::time::timeout(CHECK_EVERY, &mut work).await {
            return Some(done);
        }
        // Reading the file blocks while the process is in `execve`, which may be waiting for this very work.
        let stat = tokio::select! {
            done = &mut work => return Some(done),
            stat = tokio::fs::read(format!("/proc/{pid}/stat")) => stat,
        };
        if stat.is_ok_and(|stat| is_dying(&String::from_utf8_lossy(&stat))) {
            tokio::spawn(work);
            return None;
        }
    }
}

/// Reads fields 9 and 31 of proc_pid_stat(5). Field 2 is in parentheses and may contain anything.
fn is_dying(stat: &str) -> bool {
    let field =
        |number: usize| stat.rsplit(')').next()?.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    field(9).is_some_and(|flags| flags & EXITING != 0)
        || field(31).is_some_and(|pending| pending & SIGKILL != 0)
}
