//! The thread that runs the peer transport and gossip.
//!
//! On a machine that is short of CPU, a heartbeat that queues behind the daemon's other tasks and behind other
//! programs comes seconds late, and the peers declare the node dead. So heartbeats have a runtime of their own.

use std::io;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// About nine times the CPU weight of an ordinary thread.
const NICE: i32 = -10;

/// Dropping it ends the thread and its tasks.
pub(super) struct GossipThread {
    pub runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl GossipThread {
    pub fn start() -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (started, handle) = std::sync::mpsc::channel();
        std::thread::Builder::new().name("gossip".into()).spawn(move || {
            // SAFETY: the call takes only numbers. On Linux, `who` 0 is the calling thread.
            if unsafe { nix::libc::setpriority(nix::libc::PRIO_PROCESS, 0, NICE) } != 0 {
                tracing::debug!(error = %io::Error::last_os_error(), "gossip runs at normal priority");
            }
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = started.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(stopped);
                }
                Err(error) => drop(started.send(Err(error))),
            }
        })?;
        Ok(Self { runtime: handle.recv().map_err(io::Error::other)??, _stop: stop })
    }
}
