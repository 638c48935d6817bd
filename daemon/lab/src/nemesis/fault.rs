//! The kinds of faults, and which of them can be combined.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// A node, by its role in the cluster at the time of the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// The current Raft leader.
    Leader,
    /// The others in order, from 0.
    Other(usize),
    /// The guests in order, from 0.
    Guest(usize),
    /// The node with this number, whatever its role.
    Node(usize),
}

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// Daemons are killed; engines and containers keep running.
    Kill(Vec<Who>),
    /// All daemons are killed at the same time.
    KillAll,
    /// All processes of a node die, and its kernel closes their connections.
    Crash(Vec<Who>),
    /// The same, but peers get no notice.
    PowerCut(Vec<Who>),
    /// A graceful leave.
    Leave(Who),
    /// Suspend: the link is down and all processes are frozen.
    Sleep(Vec<Who>),
    /// A network partition into these groups.
    Partition(Vec<Vec<Who>>),
    /// Packets from the first nodes never reach the second ones.
    OneWay(Vec<Who>, Vec<Who>),
    /// Its link goes down and up this many times.
    Flap(Who, usize),
    /// This percentage of packets is lost on all links.
    Lossy(usize),
    /// The nodes get new addresses.
    Readdress(Vec<Who>),
    /// Its clock jumps by this many minutes.
    Clock(Who, i64),
    /// The disk under the daemon's data is full.
    FullDisk(Vec<Who>),
    /// The disk under the daemon's data has an error and turns read-only.
    ReadOnlyDisk(Who),
    /// Its engine hangs.
    StuckEngine(Who),
    /// It is limited to this percentage of one CPU.
    Starve(Who, u32),
    /// Every frame between two nodes takes this long.
    Delay(Duration),
    /// A power cut after which the node's disk is empty.
    LoseDisk(Who),
    /// Docker is killed, and its containers go on.
    StopEngine(Who),
    /// Nodes shut down cleanly, one after another. They start again in the second order, or else together.
    Shutdown(Vec<Who>, Vec<Who>),
}

impl Fault {
    /// How many nodes it can take out of the cluster.
    #[must_use]
    pub(crate) fn takes(&self, desktops: usize) -> usize {
        match self {
            Self::Kill(who)
            | Self::Crash(who)
            | Self::PowerCut(who)
            | Self::Sleep(who)
            | Self::FullDisk(who)
            | Self::Shutdown(who, _) => who.iter().filter(|who| !matches!(who, Who::Guest(_))).count(),
            Self::KillAll => desktops,
            Self::Leave(_) | Self::ReadOnlyDisk(_) | Self::Starve(..) | Self::LoseDisk(_) => 1,
            Self::Partition(_)
            | Self::OneWay(..)
            | Self::Flap(..)
            | Self::Lossy(_)
            | Self::Readdress(_)
            | Self::Clock(..)
            | Self::Delay(_)
            | Self::StopEngine(_)
            | Self::StuckEngine(_) => 0,
        }
    }

    /// The nodes that it targets; none for a fault of the network or of all nodes.
    #[must_use]
    pub(crate) fn of(&self) -> Vec<Who> {
        match self {
            Self::Kill(who)
            | Self::Crash(who)
            | Self::PowerCut(who)
            | Self::Sleep(who)
            | Self::Readdress(who)
            | Self::Shutdown(who, _)
            | Self::FullDisk(who) => who.clone(),
            Self::Leave(who)
            | Self::Clock(who, _)
            | Self::ReadOnlyDisk(who)
            | Self::StuckEngine(who)
            | Self::LoseDisk(who)
            | Self::StopEngine(who)
            | Self::Starve(who, _) => vec![*who],
            Self::KillAll
            | Self::Partition(_)
            | Self::OneWay(..)
            | Self::Flap(..)
            | Self::Lossy(_)
            | Self::Delay(_) => Vec::new(),
        }
    }

    /// Whether it is a network fault.
    #[must_use]
    pub(crate) fn is_of_network(&self) -> bool {
        matches!(
            self,
            Self::Partition(_) | Self::OneWay(..) | Self::Flap(..) | Self::Lossy(_) | Self::Delay(_)
        )
    }

    /// Whether the node keeps running its containers but cannot kill them in time. At-most-once pods are safe only while such a
    /// node stays connected.
    #[must_use]
    pub(crate) fn hinders_ending(&self) -> bool {
        matches!(
            self,
            Self::Kill(_) | Self::KillAll | Self::StuckEngine(_) | Self::StopEngine(_) | Self::Starve(..)
        )
    }

    /// Whether the two can be combined: a node has one fault at a time, a second network fault would undo the first, and a node
    /// that cannot fence is not also partitioned off.
    #[must_use]
    pub(crate) fn goes_with(&self, other: &Self) -> bool {
        let (ours, theirs) = (self.of(), other.of());
        let disjoint = ours.iter().collect::<BTreeSet<_>>().is_disjoint(&theirs.iter().collect());
        let of_network = [self, other].iter().filter(|fault| fault.is_of_network()).count();
        let hindered = self.hinders_ending() || other.hinders_ending();
        // Files survive the loss of one disk, but not together with any other fault.
        let comes_alone =
            [self, other].iter().any(|fault| matches!(fault, Self::KillAll | Self::LoseDisk(_)));
        let network_bears_it = of_network == 0 || (of_network == 1 && !hindered);
        disjoint && !comes_alone && network_bears_it
    }

    /// The fault in the words of `gaggle lab fault`.
    pub(crate) fn describe(&self, name: impl Fn(&Who) -> String) -> String {
        let join = |who: &[Who], separator| who.iter().map(&name).collect::<Vec<_>>().join(separator);
        let nodes = join(&self.of(), " ");
        match self {
            Self::Kill(_) => format!("kill {nodes}"),
            Self::KillAll => "kill all".to_owned(),
            Self::Crash(_) => format!("crash {nodes}"),
            Self::PowerCut(_) => format!("power-cut {nodes}"),
            Self::Leave(_) => format!("stop {nodes}"),
            Self::Sleep(_) => format!("suspend {nodes}"),
            // The first group is the rest.
            Self::Partition(groups) => {
                let groups: Vec<_> = groups.iter().skip(1).map(|group| join(group, ",")).collect();
                format!("partition {}", groups.join(" "))
            }
            Self::OneWay(from, to) => format!("one-way {} {}", join(from, ","), join(to, ",")),
            Self::Flap(who, times) => format!("flap {} {times}", name(who)),
            Self::Lossy(percent) => format!("loss {percent}"),
            Self::Readdress(_) => format!("readdress {nodes}"),
            Self::Clock(_, minutes) => format!("clock-jump {nodes} {minutes:+}m"),
            Self::FullDisk(_) => format!("full-disk {nodes}"),
            Self::ReadOnlyDisk(_) => format!("read-only-disk {nodes}"),
            Self::StuckEngine(_) => format!("hang-docker {nodes}"),
            Self::Starve(_, percent) => format!("starve {nodes} {percent}"),
            Self::Delay(time) => format!("delay {}ms", time.as_millis()),
            Self::LoseDisk(_) => format!("lose-disk {nodes}"),
            Self::StopEngine(_) => format!("stop-docker {nodes}"),
            Self::Shutdown(..) => format!("shutdown {nodes}"),
        }
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("leader"),
            Self::Other(number) => write!(f, "other{}", number + 1),
            Self::Guest(number) => write!(f, "guest{}", number + 1),
            Self::Node(number) => write!(f, "d{number}"),
        }
    }
}
