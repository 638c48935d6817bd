//! What this desktop says of itself.

use super::addresses;
use super::leave::Departure;
use crate::node::options::UpOptions;
use crate::node::owner::OwnerState;
use gaggle_agent::EngineState;
use gaggle_base::network::API_SERVICE;
use gaggle_gossip::membership::NodeFacts;
use gaggle_sched::controller::node;
use gaggle_sched::environments::BUILDER_LABEL;
use gaggle_sched::state::{Key, Resource, Store};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// What the owner offers, before what the engine says of the machine.
#[derive(Clone, Debug)]
pub(super) struct Offer {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub cpu_millis: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub pods: u32,
    pub started_ms: u64,
    pub api_port: u16,
    pub leaving: Option<Departure>,
    pub(crate) restarting: bool,
}

impl Offer {
    pub(super) fn new(options: &UpOptions, started_ms: u64, api_port: u16) -> Self {
        Self {
            name: options.name.as_str().to_owned(),
            labels: options.labels.clone(),
            cpu_millis: options.cpu.map(|cpu| cpu.0),
            memory_bytes: options.memory.map(|memory| memory.0),
            pods: options.max_pods,
            started_ms,
            api_port,
            leaving: None,
            restarting: false,
        }
    }

    /// `addresses`: those that lead here (see [`super::addresses`]); `engine`: what Docker says of the machine; without an answer from it the node is not ready.
    pub(super) fn facts(&self, addresses: &[IpAddr], engine: &EngineState, owner: &OwnerState) -> NodeFacts {
        NodeFacts {
            name: self.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            labels: self.labels.clone(),
            addresses: addresses.to_vec(),
            api_port: self.api_port,
            started_ms: self.started_ms,
            cpu_millis: self.cpu_millis.unwrap_or(u64::from(engine.facts.cpus) * 1000),
            memory_bytes: self.memory_bytes.unwrap_or(engine.facts.memory_bytes),
            storage_bytes: engine.facts.storage_bytes,
            pods: self.pods,
            engine: engine.facts.version.clone(),
            problem: match self.leaving {
                Some(Departure::SwitchOff) => node::SWITCHED_OFF.to_owned(),
                _ if self.restarting => crate::consensus::RESTARTING.to_owned(),
                _ => engine.problem.clone().unwrap_or_default(),
            },
            ready: engine.problem.is_none() && !engine.facts.version.is_empty() && !self.restarting,
            leaving: self.leaving.is_some(),
            kernel: engine.facts.kernel.clone(),
            os_image: engine.facts.os.clone(),
            arch: engine.facts.arch.clone(),
            on_battery: owner.on_battery,
            owner_active: owner.active,
        }
    }
}

impl super::Daemon {
    pub(super) fn publish_facts(&self) {
        let addresses: Vec<_> =
            self.transport.listening().borrow().iter().map(|address| address.ip()).collect();
        // Pods look for the API where Docker's network has this desktop, also if other desktops are heard elsewhere.
        let gateway = self.agent.engine().borrow().facts.gateway;
        let named: Vec<_> = addresses.iter().copied().chain(gateway).chain([API_SERVICE.ip()]).collect();
        if let Err(error) = self.certificate.set_addresses(&named) {
            tracing::error!(%error, "failed to renew the API certificate");
        }
        let connected = self.transport.connected().borrow().clone();
        let peers: Vec<_> = connected.values().flat_map(|peer| &peer.addresses).map(|at| at.ip()).collect();
        let reachable = addresses::best_first(&addresses, &peers);
        let mut facts =
            self.offer.borrow().facts(&reachable, &self.agent.engine().borrow(), &self.owner.borrow());
        if let Some(why) = self.network.network.as_ref().and_then(gaggle_network::Network::outage) {
            facts.ready = false;
            if facts.problem.is_empty() {
                facts.problem = format!("the pod network is down: {why}");
            }
        }
        facts.labels.retain(|name, _| !gaggle_network::is_subnet_label(name));
        facts.labels.extend(self.network.labels.borrow().clone());
        facts.labels.extend(self.availability.borrow().labels());
        facts
            .labels
            .extend(self.sleep_request.borrow().map(|wake| (node::SLEEP_LABEL.to_owned(), wake.to_string())));
        facts.labels.extend(self.agent.labels());
        // A guest could leave with the only copy.
        let builds_environments =
            self.agent.has_installers() && !facts.labels.contains_key(node::GUEST_LABEL);
        facts.labels.extend(builds_environments.then(|| (BUILDER_LABEL.to_owned(), "true".to_owned())));
        self.membership.publish_node(facts);
    }
}

pub(super) fn nodes() -> Resource {
    Resource::fixed("nodes")
}

/// Whether the Node of this name belongs to this peer.
pub(crate) fn holds_name(store: &Store, name: &str, peer: &str) -> bool {
    store.get(&Key::new(nodes(), "", name)).is_some_and(|node| node.annotation(node::PEER) == Some(peer))
}

/// Whether the group has this node as Ready, or at least in its roster with a problem that is its own.
pub(crate) fn node_is_ready(store: &Store, name: &str) -> bool {
    store.get(&Key::new(nodes(), "", name)).is_some_and(|node| is_ready(node.value()))
}

/// Whether a Node object's Ready condition is true.
pub(super) fn is_ready(node: &serde_json::Value) -> bool {
    let conditions = gaggle_client_base::json::items(&node["status"]["conditions"]);
    conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
