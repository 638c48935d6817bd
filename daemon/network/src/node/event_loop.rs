//! The state of a node's network, and the loop that maintains it. Each pass has three steps:
//!
//! 1. `prepare` provides the tunnel, the subnet and the nameserver.
//! 2. `reconcile` applies the cluster's objects.
//! 3. `repair`, in a pass that checks the desktop, restores what depends on the loaded rules.
//!
//! There is an outage while step 1 fails, or step 2 fails and the kernel has no table.

use super::Config;
use super::recorded::{has_moved, saved_claim};
use crate::dns::{self, zone::Zone};
use crate::host::links::{Links, Routes};
use crate::host::monitor::Monitor;
use crate::host::{conntrack, forwarding};
use crate::pods::{Pods, Reload};
use crate::probe::{Silence, Silent};
use crate::rules::Ruleset;
use crate::subnet::{self, Claim};
use crate::tunnel::{Owners, Tunnel};
use crate::{Fault, ingress, lock, ports};
use futures::future::OptionFuture;
use gaggle_sched::state::{Change, Key, Seen, resource_of};
use k8s_openapi::api::networking::v1::Ingress;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// How often the desktop's networks and firewall are checked, and taken ports tried again.
const CHECK_EVERY: Duration = Duration::from_secs(10);
const RETRY_OUTAGE_AFTER: Duration = Duration::from_secs(2);
/// Changes within this time are applied together.
const MIN_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Node {
    pub config: Config,
    pub links: Links,
    pub pods: Arc<Pods>,
    pub owners: watch::Sender<Owners>,
    pub tunnel: Option<Tunnel>,
    pub claim: Option<Claim>,
    pub routes: Routes,
    pub(crate) borrowed: forwarding::Interfaces,
    /// Whether this pass reads the desktop's state again. It stays set until that has worked.
    pub(crate) is_check_due: bool,
    pub(crate) zone: watch::Sender<Arc<Zone>>,
    pub dns: Option<dns::Server>,
    pub ports: ports::Ports,
    pub(crate) proxy: ingress::Proxy,
    /// What the kernel has, if the last load has worked.
    pub loaded: Option<Ruleset>,
    /// Whether the kernel has a table of this run. One outlives a failed update.
    pub(crate) has_table: bool,
    pub(crate) flows: conntrack::Flows,
    pub(crate) with_host_ports: BTreeSet<Key>,
    pub reported: BTreeSet<Fault>,
    repair_failure: Option<String>,
    /// How the desktop's own routing gets in the way.
    pub(crate) routing_problem: Option<String>,
}

pub(super) fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|last| std::mem::replace(last, value) != *last);
}

impl Node {
    pub(super) fn new(config: Config, links: Links, pods: Arc<Pods>) -> Self {
        Self {
            claim: saved_claim(&config),
            config,
            links,
            pods,
            owners: Default::default(),
            tunnel: None,
            routes: Default::default(),
            borrowed: Default::default(),
            is_check_due: true,
            zone: Default::default(),
            dns: None,
            ports: Default::default(),
            proxy: Default::default(),
            loaded: None,
            has_table: false,
            flows: Default::default(),
            with_host_ports: BTreeSet::new(),
            reported: BTreeSet::new(),
            repair_failure: None,
            routing_problem: None,
        }
    }

    pub(super) fn announce(&self) {
        // Without a subnet the agent would put pods on Docker's bridge, so it gets the likely one until there is a claim.
        let likely = self.claim.or_else(|| subnet::choose(&self.config.peer, &[], &[], &[], 0));
        let enabled = likely.filter(|_| self.pods.disabled.get().is_none());
        publish(&self.pods.subnet, enabled.map(|claim| claim.subnet.network()));
        if let Some(claim) = self.claim {
            publish(&self.config.labels, subnet::labels(claim, &self.routes.foreign));
        }
    }

    pub(crate) fn set_outage(&self, outage: Option<String>) {
        if std::mem::replace(&mut *lock(&self.pods.outage), outage.clone()) != outage {
            self.config.labels.send_modify(|_| {});
        }
    }

    /// `unreachable`: the nodes that answer no probes.
    pub(super) async fn run(
        mut self,
        mut reloads: mpsc::Receiver<Reload>,
        mut unreachable: watch::Receiver<Silent>,
    ) {
        let mut revisions = self.config.view.subscribe();
        let mut peers = self.config.peers.clone();
        let mut seen = self.config.view.seen();
        let mut checks = tokio::time::interval(CHECK_EVERY);
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let monitor = Monitor::open().inspect_err(|error| {
            tracing::warn!(%error, "cannot subscribe to nftables; a firewall reload is noticed only by the periodic check");
        });
        loop {
            let mut waiting = Vec::new();
            let is_due = tokio::select! {
                _ = checks.tick() => { self.is_check_due = true; true }
                Some(()) = OptionFuture::from(monitor.as_ref().ok().map(Monitor::changed)) => { self.is_check_due = true; true }
                Some(()) = OptionFuture::from(self.tunnel.as_mut().map(Tunnel::failed)) => true,
                1.. = reloads.recv_many(&mut waiting, super::RELOADS_WAITING) => true,
                Ok(()) = peers.changed() => true,
                Ok(()) = unreachable.changed() => true,
                Ok(()) = revisions.changed() => false,
            };
            let began = Instant::now();
            if self.take_changes(&mut seen) || is_due {
                let result = self.pass().await.map_err(|error| error.to_string());
                self.pods.loaded.store(self.loaded.is_some(), Ordering::Relaxed);
                self.report(result.as_ref().err(), &unreachable.borrow());
                waiting.into_iter().for_each(|done| drop(done.send(result.clone())));
                if lock(&self.pods.outage).is_some() {
                    checks.reset_after(RETRY_OUTAGE_AFTER);
                }
            }
            // At most half of a core, however fast the cluster changes.
            tokio::time::sleep(began.elapsed().clamp(MIN_PAUSE, Duration::from_secs(1))).await;
        }
    }

    async fn pass(&mut self) -> io::Result<()> {
        let subnet = match self.prepare().await {
            Ok(subnet) => subnet,
            Err(error) => {
                self.is_check_due = true;
                self.set_outage(Some(error.to_string()));
                return Err(error);
            }
        };
        let had_table = self.has_table;
        let reconciled = self.reconcile(subnet).await;
        if std::mem::take(&mut self.is_check_due) || self.has_table != had_table {
            self.repair_failure = self.repair(subnet).await.err().map(|error| error.to_string());
        }
        match &reconciled {
            _ if self.has_table => self.set_outage(None),
            Err(error) => self.set_outage(Some(error.to_string())),
            // The replica is not loaded yet.
            Ok(()) => {}
        }
        reconciled
    }

    /// Whether anything that matters here has changed.
    fn take_changes(&self, seen: &mut Seen) -> bool {
        self.config.view.read(|store| {
            let has_ingresses = store.count(&resource_of::<Ingress>()) > 0;
            let matters = |change: &Arc<Change>| match change.key.resource.as_str() {
                "services" | "namespaces" | "endpointslices.discovery.k8s.io" => true,
                "nodes" => has_moved(change.previous.as_deref(), change.object.as_deref()),
                "pods" => {
                    crate::policy::concerns(store, &change.key.namespace)
                        || self.with_host_ports.contains(&change.key)
                }
                "secrets" => has_ingresses,
                other => other.ends_with(".networking.k8s.io"),
            };
            let changes = store.changes_since(std::mem::replace(seen, store.seen()));
            changes.ok().is_none_or(|changes| changes.iter().any(matters))
        })
    }

    pub(super) fn report(&self, failure: Option<&String>, unreachable: &Silent) {
        let mut problems: Vec<_> = match &*lock(&self.pods.outage) {
            Some(why) => vec![format!(
                "this node starts no pods, because its pod network is down: {why}. The daemon keeps trying; if this \
                 lasts, fix that cause, for which `sudo gaggle doctor` may have a remedy"
            )],
            None => {
                let failures = failure.into_iter().chain(&self.repair_failure);
                failures.map(|why| format!("this node's pod network is impaired: {why}")).collect()
            }
        };
        problems.extend(self.routing_problem.clone());
        problems.extend(self.pods.disabled.get().map(|why| format!("new pods have no pod network: {why}")));
        let peers = self.config.peers.borrow();
        let alive = || peers.iter().filter(|peer| peer.alive);
        for (silence, cause) in [
            (
                Silence::Dropped,
                "a packet filter or VPN drops it here or there; run `sudo gaggle doctor` on both",
            ),
            (
                Silence::Slow,
                "the daemons answer each other slowly too, so this node, that one or the network is overloaded",
            ),
        ] {
            let names = alive().map(|peer| peer.name.as_str());
            let silent: Vec<_> = names.filter(|name| unreachable.get(*name) == Some(&silence)).collect();
            if !silent.is_empty() {
                problems.push(format!("pod traffic to {} gets no answer: {cause}", silent.join(", ")));
            }
        }
        for problem in problems.iter().filter(|problem| !self.config.problems.borrow().contains(problem)) {
            tracing::warn!("{problem}");
        }
        let without: Vec<_> =
            alive().filter(|peer| peer.claim().is_none()).map(|peer| peer.name.as_str()).collect();
        if !without.is_empty() {
            problems.push(format!(
                "no pod network on {}: upgrade gaggle there, or run `gaggle status` there for the reason",
                without.join(", ")
            ));
        }
        publish(&self.config.problems, problems);
    }
}
