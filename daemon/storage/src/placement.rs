//! Which nodes get a file's copies. Pure.

use gaggle_sched::storage::{Hash, NodeId, rank};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A node is usually on if its share of uptime is this close to the best one.
const UPTIME_MARGIN: f64 = 0.2;
/// Time that lies this far back counts 1/e as much.
const UPTIME_MEMORY: Duration = Duration::from_hours(72);
const UNKNOWN_UPTIME: f64 = 0.5;

/// What a node says of itself when asked.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    pub free_bytes: u64,
    /// The share of recent time during which its daemon ran, from 0 to 1.
    pub uptime: f64,
    /// It is handing over its copies, and will stop.
    pub is_leaving: bool,
    /// It is storing new data for an upload or a pod.
    pub is_writing: bool,
    /// What its copies take.
    pub stored_bytes: u64,
    /// A task on it waits for room on the disks.
    pub is_short: bool,
}

pub(crate) struct Candidate {
    pub id: NodeId,
    pub status: Option<Status>,
    pub on_battery: bool,
}

/// The nodes in the order in which they should get copies of the file that `seed` stands for.
///
/// `preferred` nodes come first. The others follow by rendezvous hashing, weighted by free space. One of the first two is
/// usually on, unless both are preferred. Nodes that are full or leaving come last.
pub(crate) fn order(seed: Hash, nodes: &[Candidate], preferred: &[NodeId]) -> Vec<NodeId> {
    let known: Vec<f64> = nodes.iter().filter_map(|node| Some(node.status?.free_bytes as f64)).collect();
    let typical = known.iter().sum::<f64>() / known.len().max(1) as f64;
    let is_unfit =
        |node: &Candidate| node.status.is_some_and(|status| status.free_bytes == 0 || status.is_leaving);
    let class = |node: &Candidate| (is_unfit(node), !preferred.contains(&node.id), node.on_battery);
    let score = |node: &Candidate| {
        let uniform = (rank(seed, node.id) as f64 + 1.0) / (u64::MAX as f64 + 1.0);
        -uniform.ln() / node.status.map_or(typical, |status| status.free_bytes as f64).max(1.0)
    };
    let mut ranked: Vec<_> = nodes.iter().map(|node| (class(node), score(node), node)).collect();
    ranked.sort_by(|one, other| one.0.cmp(&other.0).then(one.1.total_cmp(&other.1)));
    let mut ranked: Vec<&Candidate> = ranked.into_iter().map(|(.., node)| node).collect();

    let uptime = |node: &Candidate| match is_unfit(node) || node.on_battery {
        true => f64::NEG_INFINITY,
        false => node.status.map_or(UNKNOWN_UPTIME, |status| status.uptime),
    };
    let best = nodes.iter().map(uptime).fold(f64::NEG_INFINITY, f64::max);
    if let Some(index @ 2..) = ranked.iter().position(|node| uptime(node) >= best - UPTIME_MARGIN)
        && !preferred.contains(&ranked[1].id)
    {
        ranked[1..=index].rotate_right(1);
    }
    ranked.into_iter().map(|node| node.id).collect()
}

/// A moving average of the share of time during which the daemon ran.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Uptime {
    pub share: f64,
    /// The time of the last update, since 1970.
    at: Duration,
}

impl Uptime {
    pub(crate) fn unknown(now: Duration) -> Self {
        Self { share: UNKNOWN_UPTIME, at: now }
    }

    /// Since the last update, the daemon has run for `on`, and was off or suspended otherwise.
    pub(crate) fn advance(&mut self, now: Duration, on: Duration) {
        let decay = |time: Duration| (-time.div_duration_f64(UPTIME_MEMORY)).exp();
        let off = now.saturating_sub(self.at).saturating_sub(on);
        self.share = 1.0 - (1.0 - self.share * decay(off)) * decay(on);
        self.at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packs::hash_of;

    /// From each node's free gigabytes and uptime.
    fn nodes(facts: &[(u64, f64)]) -> Vec<Candidate> {
        let node = |(id, &(free, uptime))| Candidate {
            id: NodeId(id),
            status: Some(Status {
                free_bytes: free << 30,
                uptime,
                is_leaving: false,
                is_writing: false,
                stored_bytes: 0,
                is_short: false,
            }),
            on_battery: false,
        };
        (0..).zip(facts).map(node).collect()
    }

    /// How many of 1,000 files have a copy on each node.
    fn copies(nodes: &[Candidate], preferred: &[NodeId]) -> Vec<usize> {
        let mut counts = vec![0; nodes.len()];
        for file in 0..1000_u32 {
            for node in &order(hash_of(&file.to_be_bytes()), nodes, preferred)[..2] {
                counts[node.0 as usize] += 1;
            }
        }
        counts
    }

    #[test]
    fn copies_follow_free_space() {
        let counts =
            copies(&nodes(&[(0, 0.5), (10, 0.5), (100, 0.5), (100, 0.5), (100, 0.5), (100, 0.5)]), &[]);
        assert!(counts[0] == 0 && (30..90).contains(&counts[1]), "{counts:?}");
        assert!(counts[2..].iter().all(|count| (430..540).contains(count)), "{counts:?}");
    }

    #[test]
    fn one_copy_goes_to_a_node_that_is_usually_on_while_it_has_room() {
        let mut facts = [(100, 0.3), (100, 0.3), (100, 0.4), (1, 0.9)];
        assert_eq!(copies(&nodes(&facts), &[])[3], 1000);
        assert_eq!(copies(&nodes(&facts), &[NodeId(0)]), [1000, 0, 0, 1000]);
        assert_eq!(
            copies(&nodes(&facts), &[NodeId(0), NodeId(1)]),
            [1000, 1000, 0, 0],
            "the file's nodes stay"
        );
        facts[3].0 = 0;
        assert_eq!(copies(&nodes(&facts), &[NodeId(3)])[3], 0);
    }

    #[test]
    fn a_laptop_on_battery_and_a_leaving_node_come_last() {
        let mut nodes = nodes(&[(100, 1.0), (100, 1.0), (1, 0.2), (1, 0.2)]);
        nodes[0].on_battery = true;
        nodes[1].status = nodes[1].status.map(|status| Status { is_leaving: true, ..status });
        assert_eq!(copies(&nodes, &[]), [0, 0, 1000, 1000]);
    }

    #[test]
    fn a_server_stands_out_from_a_desktop_within_three_days() {
        let [mut server, mut desktop] = [Uptime::unknown(Duration::ZERO); 2];
        for day in 1..=3 {
            server.advance(Duration::from_hours(24 * day), Duration::from_hours(24));
            desktop.advance(Duration::from_hours(24 * day), Duration::from_hours(9));
        }
        assert!(server.share - desktop.share > UPTIME_MARGIN, "{server:?} {desktop:?}");
    }
}
