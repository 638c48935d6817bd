//! Leaving properly: out of the voter set, out of the roster, and no container left behind.

use super::eventually;
use crate::consensus::{Consensus, LeaveProgress, uncommitted};
use crate::node::options::NodeKind;
use gaggle_agent::Agent;
use gaggle_gossip::intent::Intent;
use gaggle_sched::state::View;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// How long the group may take to let a node go that runs nothing; after that it stops as a crashed one would.
const LET_GO_WITHIN: Duration = Duration::from_secs(20);
/// How long pods may take to end: their own grace periods are 30 s unless they say otherwise.
const PODS_WITHIN: Duration = Duration::from_secs(45);
/// The membership has no event for "the others have seen it": look again this often.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A comparison of documents and replica reads every key.
const COMPARE_EVERY: Duration = Duration::from_millis(500);

/// Why the daemon stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// A signal: the cluster keeps the Node and expects it back.
    SwitchOff,
    /// `gaggle down`: the cluster forgets the Node.
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Left {
    /// The group goes on without this node.
    Gone(Departure),
    /// This was the only node: its state stays on this disk.
    Last,
    /// The group did not let it go in time.
    TimedOut,
    Interrupted,
}

impl fmt::Display for Left {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gone(Departure::SwitchOff) => "switched off; the cluster remembers this node, and `gaggle up` brings it back",
            Self::Gone(Departure::Down) => "left the cluster",
            Self::Last => "stopped; this was the last node, and `gaggle up` resumes from its saved state",
            Self::TimedOut => "stopped without leaving: the cluster did not confirm in time and will treat this node as failed",
            Self::Interrupted => "stopped immediately; no data is lost, but the cluster will treat this node as failed",
        })
    }
}

/// Waits for the group to let this node go; its facts already say that it is leaving.
pub(super) async fn leave(
    consensus: &Consensus,
    agent: &Agent,
    view: &View,
    node: &str,
    departure: Departure,
    tell: &impl Fn(String),
) -> Left {
    let mut deadline = Instant::now() + LET_GO_WITHIN;
    let mut status = consensus.status.clone();
    let mut revisions = view.subscribe();
    let (mut told, mut ending) = (None, false);
    loop {
        let progress = consensus.leave_progress(node);
        match &progress {
            LeaveProgress::Last => return Left::Last,
            LeaveProgress::Left => break,
            // The group takes this node off the roster when its last pod has ended, which takes their grace periods.
            LeaveProgress::InRoster if !ending && status.borrow().quorum && *agent.pods().borrow() > 0 => {
                ending = true;
                deadline = Instant::now() + PODS_WITHIN;
                tell("stopping this node's pods".into());
            }
            LeaveProgress::Voting | LeaveProgress::InRoster if told.as_ref() == Some(&progress) => {}
            LeaveProgress::Voting => tell("transferring this node's vote".into()),
            LeaveProgress::InRoster => tell("waiting to be removed from the member list".into()),
        }
        told = Some(progress);
        if ending && !has_unfinished_pods(view, node) {
            deadline = deadline.min(Instant::now() + LET_GO_WITHIN);
        }
        tokio::select! {
            _ = status.changed() => {}
            _ = revisions.changed() => {}
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = tokio::time::sleep_until(deadline) => return Left::TimedOut,
        }
    }
    clear(agent, tell).await;
    Left::Gone(departure)
}

fn has_unfinished_pods(view: &View, node: &str) -> bool {
    view.read(|store| {
        let mut pods = store.on_node(node).filter_map(|key| store.get(key));
        pods.any(|pod| !pod.is_finished())
    })
}

/// Gives a merge that is under way time to finish. Otherwise it continues at the next start.
pub(crate) async fn finish_merge(consensus: &Consensus, tell: &impl Fn(String)) {
    let deadline = Instant::now() + LET_GO_WITHIN;
    while consensus.has_unmerged_results() {
        if !consensus.status.borrow().quorum || Instant::now() > deadline {
            return tell(
                "this node holds results that the cluster may lack; the next `gaggle up` merges them".into(),
            );
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Waits for the writes that this node has stored without quorum to be committed. Returns whether other nodes have them.
///
/// The leader may refuse one for good. After a while with quorum, anti-entropy has passed it on all the same.
pub(crate) async fn commit_writes(consensus: &Consensus, view: &View, intent: &Intent) -> bool {
    let deadline = Instant::now() + LET_GO_WITHIN;
    let mut waiting = uncommitted(view, intent).await;
    let mut had_quorum = true;
    while !waiting.is_empty() {
        had_quorum &= consensus.status.borrow().quorum;
        if Instant::now() > deadline {
            return had_quorum;
        }
        tokio::time::sleep(COMPARE_EVERY).await;
        // On a busy cluster, other documents are ahead of the replica at each look.
        waiting = &waiting & &uncommitted(view, intent).await;
    }
    true
}

/// Why a node that was told to leave erases nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MustKeep {
    #[error("no other host is on, so this node may have the only copy of the cluster's state")]
    LastHost,
    #[error("this node has not left, and its cluster may need it for quorum")]
    StillMember,
    #[error("this node holds writes or results that its cluster may lack")]
    Unshared,
}

/// What `gaggle down` has not erased.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Remains {
    #[error(
        "nothing was erased: {0}. Run `gaggle up` and repeat this while the other hosts are on, or give up the data with \
         `gaggle reset`"
    )]
    Everything(MustKeep),
    #[error(
        "erased this node's keys and objects, but kept {}. To move or delete that data, rejoin with `gaggle up --ask`. \
         `gaggle reset` erases it",
        .0.join(", and ")
    )]
    LastCopies(Vec<String>),
    #[error("this node is not fully erased ({0:#}): run `sudo gaggle reset` on it")]
    Files(anyhow::Error),
    #[error(
        "erased this node's keys and data, but not all containers: remove those of `docker ps --all --filter \
         label=gaggle.dev/node`"
    )]
    Containers,
}

/// Whether a node may erase its state. `is_shared`: the cluster has all of its writes and results.
pub(crate) fn may_erase(left: Left, kind: NodeKind, is_shared: bool) -> Result<(), MustKeep> {
    match (left, kind) {
        (Left::Last, NodeKind::Host) => Err(MustKeep::LastHost),
        (Left::TimedOut, NodeKind::Host) | (Left::Interrupted, _) => Err(MustKeep::StillMember),
        _ if !is_shared => Err(MustKeep::Unshared),
        // No cluster counts on a guest, so it need not reach its hosts.
        (Left::Gone(_), _) | (Left::Last | Left::TimedOut, NodeKind::Guest) => Ok(()),
    }
}

/// Stops the pods where they are, within a time.
pub(crate) async fn halt(agent: &Agent, tell: &impl Fn(String)) {
    tell("the machine is shutting down: stopping this node's pods".into());
    let halted = tokio::time::timeout(PODS_WITHIN, agent.halt()).await;
    let problem = agent.engine().borrow().problem.clone();
    match (halted, problem) {
        (Ok(()), _) => {}
        (Err(_), None) => tell("timed out stopping pods; Docker stops the rest".into()),
        (Err(_), Some(problem)) => {
            tell(format!("timed out stopping pods, which may get no hooks or grace periods: {problem}"))
        }
    }
}

/// Removes all containers of pods, within a time.
pub(super) async fn clear(agent: &Agent, tell: &impl Fn(String)) {
    agent.clear();
    let mut pods = agent.pods();
    let count = *pods.borrow_and_update();
    if count > 0 {
        tell("removing containers".into());
        if !eventually(&mut pods, Instant::now() + PODS_WITHIN, |pods| *pods == 0).await {
            tell("timed out removing containers; `docker ps --all --filter label=gaggle.dev/node` lists the rest".into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_no_cluster_needs_is_erased() {
        use MustKeep::{LastHost, StillMember, Unshared};
        for (left, host, guest) in [
            (Left::Gone(Departure::Down), Ok(()), Ok(())),
            (Left::Last, Err(LastHost), Ok(())),
            (Left::TimedOut, Err(StillMember), Ok(())),
            (Left::Interrupted, Err(StillMember), Err(StillMember)),
        ] {
            for (kind, wanted) in [(NodeKind::Host, host), (NodeKind::Guest, guest)] {
                assert_eq!(may_erase(left, kind, true), wanted, "{left:?} {kind:?}");
                assert_eq!(may_erase(left, kind, false), wanted.and(Err(Unshared)), "{left:?} {kind:?}");
            }
        }
    }
}
