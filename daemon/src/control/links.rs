//! The guests and the relays, for `gaggle status` and the dashboard.

use gaggle_gossip::PeerId;
use gaggle_gossip::membership::{Member, Topology};
use gaggle_sched::controller::node;
use gaggle_sched::state::{Resource, Store};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Default, Serialize)]
pub(super) struct Links {
    guests: Vec<String>,
    /// For each node that reaches some others only through relays, how many.
    relayed: BTreeMap<String, usize>,
    /// The nodes without which some of the others could not reach each other.
    essential_relays: Vec<String>,
}

impl Links {
    pub(super) fn of(store: &Store, members: &[Member], topology: &Topology) -> Self {
        let name = |peer: PeerId| {
            Some(members.iter().find(|member| member.peer == peer)?.node.as_ref()?.name.clone())
        };
        let guests = store.list(&Resource::fixed("nodes"), None).filter(|(_, node)| node::is_guest(node));
        let guests = guests.map(|(key, _)| key.name).collect();
        if topology.is_full_mesh() {
            return Self { guests, ..Self::default() };
        }
        let relayed = members.iter().filter(|member| member.alive).filter_map(|member| {
            let count = Some(topology.count_unlinked(member.peer)).filter(|count| *count > 0)?;
            Some((member.node.as_ref()?.name.clone(), count))
        });
        let mut essential_relays: Vec<_> = topology.cut_vertices().into_iter().filter_map(name).collect();
        essential_relays.sort();
        Self { guests, relayed: relayed.collect(), essential_relays }
    }
}
