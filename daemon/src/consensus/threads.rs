//! The threads that keep a busy node in its cluster.
//!
//! On a machine that is short of CPU, a heartbeat that queues behind the daemon's other tasks and behind other programs
//! comes seconds late. So the daemon has four runtimes, in this order of priority:
//!
//! 1. *gossip*: the transport, membership, leases and Raft's keep-alives. It waits for neither the store's lock nor a disk.
//! 2. *raft*: elections, the log and the state machine. It blocks on neither of them, but handles large entries.
//! 3. *consensus*: proposals, the non-voters' replicas and recovery.
//! 4. The main one: the API, the controllers, the agent and bulk data.

use super::progress::Progress;
use std::io;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// About nine, five and three times the CPU weight of an ordinary thread.
const GOSSIP_NICE: i32 = -10;
const RAFT_NICE: i32 = -7;
const CONSENSUS_NICE: i32 = -5;

/// Where each kind of task runs.
#[derive(Clone)]
pub(crate) struct Runtimes {
    pub gossip: Handle,
    pub raft: Handle,
    pub consensus: Handle,
    pub main: Handle,
    pub progress: Progress,
}

/// Dropping it ends the threads and their tasks.
pub(crate) struct Threads {
    pub runtimes: Runtimes,
    _stop: [oneshot::Sender<()>; 3],
}

impl Threads {
    /// The caller's runtime is the main one.
    pub(crate) fn start() -> io::Result<Self> {
        let (gossip, stop_gossip) = start_thread("gossip", GOSSIP_NICE)?;
        let (raft, stop_raft) = start_thread("raft", RAFT_NICE)?;
        let (consensus, stop_consensus) = start_thread("consensus", CONSENSUS_NICE)?;
        let main = Handle::current();
        let progress =
            Progress::watch(&gossip, [("raft", &raft), ("consensus", &consensus), ("main", &main)]);
        Ok(Self {
            runtimes: Runtimes { gossip, raft, consensus, main, progress },
            _stop: [stop_gossip, stop_raft, stop_consensus],
        })
    }
}

fn start_thread(name: &'static str, nice: i32) -> io::Result<(Handle, oneshot::Sender<()>)> {
    let (stop, stopped) = oneshot::channel();
    let (started, handle) = std::sync::mpsc::channel();
    std::thread::Builder::new().name(name.into()).spawn(move || {
        // SAFETY: the call takes only numbers. On Linux, `who` 0 is the calling thread.
        if unsafe { nix::libc::setpriority(nix::libc::PRIO_PROCESS, 0, nice) } != 0 {
            tracing::debug!(error = %io::Error::last_os_error(), name, "a thread runs at normal priority");
        }
        match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = started.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(stopped);
            }
            Err(error) => drop(started.send(Err(error))),
        }
    })?;
    Ok((handle.recv().map_err(io::Error::other)??, stop))
}
