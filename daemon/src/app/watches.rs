//! Watches that the API, the agent and the controllers read, derived from the cluster's status and from gossip.

use crate::consensus::{self, Consensus, ConsensusStatus};
use gaggle_base::now;
use gaggle_common::{tasks, ticks};
use gaggle_gossip::membership::Membership;
use gaggle_sched::controller::Settings;
use gaggle_sched::controller::node::NodeConfig;
use gaggle_sched::images::names::origin;
use gaggle_sched::runner;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// No leader that acts for this long, and too few desktops to have one: then writes are kept as intent without looking for
/// one.
const QUORUM_PATIENCE: Duration = Duration::from_millis(2500);
/// As long again if enough of them are here, and still nobody leads.
const GATHERED_PATIENCE: Duration = Duration::from_secs(20);
/// Node reports carry times ("dead for"), so a leader renews them this often even when nothing else changes.
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// The same for [`FAILOVER`] after a node's death, since its pods are evicted by the first report after their grace period.
const FAILOVER_REPORT_EVERY: Duration = Duration::from_millis(125);
const FAILOVER: Duration = Duration::from_secs(3);

/// One truth about the cluster, as a watch of its own.
pub(super) fn derived(
    mut status: watch::Receiver<ConsensusStatus>,
    fact: fn(&ConsensusStatus) -> bool,
) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(fact(&status.borrow()));
    tasks::spawn_forever("cluster status", async move {
        while status.changed().await.is_ok() {
            let now = fact(&status.borrow_and_update());
            sender.send_if_modified(|last| std::mem::replace(last, now) != now);
        }
    });
    receiver
}

/// Whether writes are worth bringing to a leader: not once there has been none for a while. A moment without one (an
/// election, a desktop that is held up) is waited for by whoever brings a write.
pub(super) fn lasting_quorum(mut status: watch::Receiver<ConsensusStatus>) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(false);
    tasks::spawn_forever("quorum status", async move {
        loop {
            if status.wait_for(|status| status.quorum).await.is_err() {
                return;
            }
            sender.send_if_modified(|there| !std::mem::replace(there, true));
            if status.wait_for(|status| !status.quorum).await.is_err() {
                return;
            }
            let back = tokio::time::timeout(QUORUM_PATIENCE, status.wait_for(|status| status.quorum));
            if back.await.is_ok() {
                continue;
            }
            let known = status.wait_for(|status| status.quorum || !status.gathered);
            let known = tokio::time::timeout(GATHERED_PATIENCE, known).await;
            if known.is_ok_and(|status| status.is_ok_and(|status| status.quorum)) {
                continue;
            }
            sender.send_replace(false);
        }
    });
    receiver
}

pub(super) fn runner_inputs(
    consensus: &Consensus,
    membership: &Membership,
    settings: Settings,
) -> runner::Inputs {
    let mut members = membership.members();
    let (status, mut whole) = (consensus.status.clone(), consensus.clone());
    let mut lead = consensus.lead.clone();
    let (nodes_tx, nodes) = watch::channel(Arc::<Vec<_>>::default());
    let (images_tx, images) = watch::channel(Arc::default());
    tasks::spawn_forever("node reports", async move {
        let mut restarts = consensus::Restarts::default();
        loop {
            let group = status.borrow().group.clone();
            let gossiped = members.borrow_and_update().clone();
            let instant = std::time::Instant::now();
            restarts.detect(&nodes_tx.borrow(), &consensus::starting_peers(&gossiped), instant);
            let reports = restarts.bridge(consensus::node_reports(&gossiped, &group, &whole.held()), instant);
            let is_failover = reports.iter().any(|report| !report.alive && report.since < FAILOVER);
            let period = if is_failover { FAILOVER_REPORT_EVERY } else { REPORT_EVERY };
            let origins = |(node, tags): (String, BTreeSet<String>)| {
                (node, tags.iter().map(|tag| origin(tag)).collect())
            };
            let held =
                Arc::new(BTreeMap::from_iter(consensus::images_by_node(&gossiped).into_iter().map(origins)));
            if nodes_tx.send(Arc::new(reports)).is_err() {
                return;
            }
            images_tx.send_if_modified(|last| std::mem::replace(last, held.clone()) != held);
            let is_leader = lead.borrow_and_update().is_some();
            tokio::select! {
                changed = members.changed() => if changed.is_err() { return },
                Ok(()) = lead.changed() => {}
                // A node that gossip takes for dead is reported so once its lease has expired.
                Ok(()) = whole.held_changed() => {}
                () = ticks::tick(period), if is_leader => {}
            }
        }
    });
    let node_config = NodeConfig::default();
    runner::Inputs { lead: consensus.lead.clone(), nodes, images, now, node_config, settings }
}
