//! A machine: what its disk keeps, and what its process knows.

use super::super::clock::Clock;
use super::super::network::Network;
use super::ledger::{Id, Voters};
use gaggle_sched::quorum::assembly::Muster;
use gaggle_sched::quorum::attempts::Attempts;
use gaggle_sched::quorum::consent::Tally;
use gaggle_sched::quorum::founding::{Ask, Position};
use gaggle_sched::quorum::lease::{Grants, Leases, PromiseRecord};
use gaggle_sched::quorum::roster::Roster;
use gaggle_sched::quorum::{Tenure, VoterChange};
use gaggle_sched::state::{Lineage, Revision};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// What is there after the power was cut.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub word: PromiseRecord,
    pub word_lost: bool,
    /// The views that were saved, the newest last; which one is there after a crash is the disk's secret.
    pub views: Vec<Id>,
    pub part: Option<Part>,
    /// Lineages whose log this node gave up while it was counted as a voter: it must not vote there with a blank one.
    pub gave_up: BTreeSet<Lineage>,
    /// The term that this node had reached when it gave up a part: no earlier leader may have it as a voter again.
    pub left_terms: BTreeMap<Lineage, u64>,
    /// Whom any group has evicted that this machine has followed.
    pub evicted: BTreeSet<String>,
}

/// A voter's files, and what its core knows.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub lineage: Rc<Lineage>,
    pub term: u64,
    pub vote: Option<usize>,
    pub head: Id,
    /// What is known to be committed; a restart goes on from `base`.
    pub commit: Id,
    pub base: Id,
}

#[derive(Debug)]
pub(crate) enum Role {
    Follower { leader: Option<usize> },
    Candidate { votes: BTreeSet<usize> },
    Leader(Box<Leading>),
}

#[derive(Debug, Default)]
pub(crate) struct Leading {
    /// How much of this leader's log the others hold.
    pub matched: BTreeMap<usize, Id>,
    /// When the others answered, on this machine's clock.
    pub heard_ms: BTreeMap<usize, u64>,
    /// Learners that shall vote, until when they must have caught up.
    pub change: Option<(VoterChange, BTreeSet<usize>, u64)>,
    pub change_after_ms: u64,
    pub began_ms: u64,
}

/// The leases of one lead, as the daemon's `Leader` keeps them.
#[derive(Debug, Default)]
pub(crate) struct Lead {
    pub of: Option<(Rc<Lineage>, u64)>,
    pub leases: Leases,
    /// The roster by which the leader counts: its view's, as it was looked at last.
    pub roster: (Rc<Roster>, Revision),
    pub until_ms: Option<u64>,
    pub ask_due_ms: u64,
    pub waits_since_ms: Option<u64>,
    pub silent_until_ms: u64,
    /// It asks for no leases until then.
    pub aside_until_ms: u64,
}

/// The leader that asked this node last.
#[derive(Clone, Debug)]
pub(crate) struct Heard {
    pub(crate) lineage: Rc<Lineage>,
    pub(crate) peer: usize,
    pub term: u64,
    pub(crate) quorate: bool,
    pub(crate) at_ms: u64,
}

/// What the voter that is followed said.
#[derive(Clone, Debug)]
pub(crate) struct Told {
    pub leader: Option<usize>,
    pub voters: Rc<Voters>,
    pub(crate) at_ms: u64,
}

/// What a node says of itself through gossip.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub of: Option<Rc<Lineage>>,
    pub position: Position,
    pub role: Place,
    pub members: usize,
    pub quorate: bool,
    pub started_ms: u64,
    pub leaving: bool,
    pub lost: bool,
    pub could_be_quorate: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    None,
    Follower,
    Voter,
    Leader,
}

/// What is known of another through gossip.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    pub facts: Option<Rc<Facts>>,
    /// Grows with everything that the other says, also across its restarts.
    pub version: u64,
    /// When the version grew last, and when it said something to this node itself; on this machine's clock.
    pub news_ms: u64,
    pub direct_ms: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Campaign {
    pub number: u64,
    pub ask: Ask,
    pub roster: Rc<Roster>,
    pub pledging: bool,
    pub granted: BTreeSet<usize>,
    pub tally: Tally,
    /// Of the candidate, when it began.
    pub unled_ms: u64,
    pub waits_for: BTreeSet<usize>,
    pub until_ms: u64,
}

/// What a process knows, and forgets when it ends.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) started_ms: u64,
    pub(crate) grants: Grants,
    pub(crate) given_ms: u64,
    pub of: Option<Rc<Lineage>>,
    pub view: Option<Id>,
    /// This node's part, set aside for a founding: the files are left, and nobody runs it.
    pub(crate) aside: bool,
    pub(crate) role: Role,
    pub(crate) election_due_ms: u64,
    pub(crate) lead: Lead,
    pub(crate) heard: Option<Heard>,
    pub told: Option<Told>,
    pub(crate) told_by: Option<usize>,
    pub(crate) confirmed: bool,
    pub(crate) without_quorum_since_ms: u64,
    pub live: BTreeSet<usize>,
    pub(crate) live_since_ms: u64,
    pub(crate) contest: Option<(Rc<Lineage>, u64)>,
    pub(crate) muster: Muster,
    pub(crate) apart_since_ms: Option<u64>,
    pub(crate) campaign: Option<Campaign>,
    pub(crate) attempts: Attempts,
    pub(crate) corrected: BTreeMap<usize, Position>,
    pub(crate) tenure: Tenure,
    pub(crate) saved_ms: u64,
    pub(crate) known: Vec<Known>,
    pub(crate) leaving_since_ms: Option<u64>,
    pub next: NextDue,
}

/// When which step is due, on this machine's clock.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NextDue {
    pub(crate) shell_ms: u64,
    pub(crate) beat_ms: u64,
    pub(crate) gossip_ms: u64,
    pub(crate) write_ms: u64,
    pub(crate) roster_ms: u64,
    pub(crate) eviction_ms: u64,
}

#[derive(Debug)]
pub(crate) struct Machine {
    pub name: String,
    pub clock: Clock,
    pub disk: Disk,
    /// `None` while it is off.
    pub process: Option<Process>,
    /// Events for earlier processes are void.
    pub incarnation: u32,
    pub asleep: bool,
    /// For as long as it lives: versions of what it says through gossip.
    pub said: u64,
    /// Removed for good, or not there yet.
    pub gone: bool,
    pub crashes: u32,
}

impl Machine {
    /// Whether it runs now.
    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some() && !self.asleep
    }
}

/// The links of a machine that is out of reach, to mend them later.
pub(crate) fn isolate(network: &Network, node: usize) -> Vec<(usize, usize)> {
    network.between(&[node].into())
}
