//! Leaving properly: out of the electorate, out of the roster, and no container left behind.

use super::eventually;
use crate::agent::Agent;
use crate::flock::{Flock, LeaveProgress};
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

/// Why the daemon stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// A signal: the cluster keeps the Node and expects it back.
    SwitchOff,
    /// `gaggle down`: the cluster forgets the Node.
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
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
            Self::Gone(Departure::Down) => "left the cluster; `gaggle up` rejoins it",
            Self::Last => "stopped; this was the last node, and `gaggle up` resumes from its saved state",
            Self::TimedOut => "stopped without leaving: the cluster did not confirm in time and will treat this node as failed",
            Self::Interrupted => "stopped immediately; no data is lost, but the cluster will treat this node as failed",
        })
    }
}

/// Waits for the group to let this node go; its facts already say that it is leaving.
pub async fn leave(
    flock: &Flock,
    agent: &Agent,
    view: &View,
    node: &str,
    departure: Departure,
    tell: &impl Fn(String),
) -> Left {
    let mut deadline = Instant::now() + LET_GO_WITHIN;
    let mut status = flock.status.clone();
    let mut revisions = view.subscribe();
    let (mut told, mut ending) = (None, false);
    loop {
        let progress = flock.leave_progress(node);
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
pub async fn finish_merge(flock: &Flock, tell: &impl Fn(String)) {
    let deadline = Instant::now() + LET_GO_WITHIN;
    while flock.has_unmerged_results() {
        if !flock.status.borrow().quorum || Instant::now() > deadline {
            return tell(
                "this node holds results that the cluster may lack; the next `gaggle up` merges them".into(),
            );
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Stops the pods where they are, within a time.
pub async fn halt(agent: &Agent, tell: &impl Fn(String)) {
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
pub async fn clear(agent: &Agent, tell: &impl Fn(String)) {
    agent.clear();
    let mut pods = agent.pods();
    let count = *pods.borrow_and_update();
    if count > 0 {
        tell("removing containers".into());
        if !eventually(&mut pods, Instant::now() + PODS_WITHIN, |pods| *pods == 0).await {
            tell("timed out removing containers; the rest will be removed when this node rejoins".into());
        }
    }
}
