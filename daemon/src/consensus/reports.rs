//! Gossip's member data, converted for the scheduler.

use super::returning;
use gaggle_api::version::{self, kubernetes_arch};
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::membership::Member;
use gaggle_sched::controller::node::NodeReport;
use std::collections::{BTreeMap, BTreeSet};

/// One report for each member that has published its metadata. `held`: the peers whose leases the leader holds; their pods keep
/// running, whatever gossip says.
pub(crate) fn node_reports(members: &[Member], group: &str, held: &BTreeSet<String>) -> Vec<NodeReport> {
    let reports = members.iter().filter_map(|member| {
        let node = member.node.as_ref()?;
        // A member of another group is not schedulable until the groups merge.
        member.group.as_ref().filter(|facts| facts.group == group)?;
        let peer = peer_text(member.peer);
        let alive = member.alive || held.contains(&peer);
        Some(NodeReport {
            name: node.name.clone(),
            peer,
            alive,
            since: match alive {
                true => member.since.elapsed(),
                false => {
                    let alive = members.iter().filter(|other| other.alive);
                    returning::dead_for(member.since.elapsed(), alive.map(|other| other.since.elapsed()))
                }
            },
            leaving: node.leaving,
            ready: node.ready,
            problem: node.problem.clone(),
            addresses: node.addresses.iter().map(ToString::to_string).collect(),
            labels: node.labels.clone(),
            cpu_millis: node.cpu_millis,
            memory_bytes: node.memory_bytes,
            storage_bytes: node.storage_bytes,
            pods: node.pods,
            kernel: node.kernel.clone(),
            os_image: node.os_image.clone(),
            arch: kubernetes_arch(&node.arch).to_owned(),
            engine: if node.engine.is_empty() { String::new() } else { format!("docker://{}", node.engine) },
            version: version::of_gaggle(&node.version),
            api_port: node.api_port,
        })
    });
    reports.collect()
}

/// The live peers whose daemon is starting: it takes part in gossip, but has not yet published its node and its group.
pub(crate) fn starting_peers(members: &[Member]) -> BTreeSet<String> {
    let has_group = |member: &Member| member.group.as_ref().is_some_and(|facts| !facts.group.is_empty());
    let starting =
        members.iter().filter(|member| member.alive && (member.node.is_none() || !has_group(member)));
    starting.map(|member| peer_text(member.peer)).collect()
}

/// Which images each node, by name, says it holds.
pub(crate) fn images_by_node(members: &[Member]) -> BTreeMap<String, BTreeSet<String>> {
    let alive = members.iter().filter(|member| member.alive);
    alive
        .filter_map(|member| {
            Some((member.node.as_ref()?.name.clone(), member.images.iter().cloned().collect()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_gossip::PeerId;
    use gaggle_gossip::membership::{GroupFacts, NodeFacts};

    #[test]
    fn a_live_member_is_starting_until_it_has_published_its_node_and_a_group() {
        for (alive, has_node, group, is_starting) in [
            (true, false, None, true),
            (true, false, Some("ours"), true),
            (true, true, None, true),
            (true, true, Some(""), true),
            (true, true, Some("ours"), false),
            (true, true, Some("another"), false),
            (false, false, None, false),
        ] {
            let member = Member {
                peer: PeerId::random(),
                generation: 1,
                alive,
                connected: alive,
                node: has_node.then(NodeFacts::default),
                group: group.map(|group| GroupFacts { group: group.into(), ..GroupFacts::default() }),
                images: Default::default(),
                since: std::time::Instant::now(),
            };
            assert_eq!(
                starting_peers(&[member]).len(),
                usize::from(is_starting),
                "{alive} {has_node} {group:?}"
            );
        }
    }
}
