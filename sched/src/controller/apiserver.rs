//! The Service `default/kubernetes`, which every cluster has, and what it leads to: the desktops, each of which serves the
//! API. (Kubernetes' servers keep it themselves: `pkg/controlplane/controller/kubernetesservice`.)
//!
//! These endpoints are only informative: each node sends its own pods' connections to its own API.

use super::loaded::{create, edit_object, set, to_json};
use super::names::Origin;
use super::node::is_ready;
use super::{Controller, Plan};
use crate::allocator::API_ADDRESS;
use crate::state::{Change, Key, Resource, Store, resource_of};
use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, LoadBalancerStatus, Node, Service, ServicePort,
    ServiceSpec, ServiceStatus,
};
use k8s_openapi::api::discovery::v1::{self as discovery, Endpoint, EndpointConditions, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

const NODES: Resource = Resource::fixed("nodes");
/// What all of them are called, and where they are.
const NAMESPACE: &str = "default";
const KUBERNETES: &str = "kubernetes";
/// The port of the Service, by name and number, and of the API where no desktop says its own.
const PORT: (&str, i32) = ("https", 443);
const TARGET_PORT: i32 = 6443;
const PROTOCOL: &str = "TCP";
/// Desktops that are listed, as many as one slice of Kubernetes' holds. Who looks for the API finds it among them, and in
/// a larger cluster not everyone who comes or goes is a reason to write.
const LISTED: usize = 100;

pub(crate) struct ApiServerController;

/// Whether it is one of the objects that are kept here.
pub(crate) fn is_own(key: &Key) -> bool {
    (key.namespace.as_str(), key.name.as_str()) == (NAMESPACE, KUBERNETES)
        && [resource_of::<Service>(), resource_of::<Endpoints>(), resource_of::<EndpointSlice>()]
            .contains(&key.resource)
}

/// They are one thing to reconcile: they may not exist yet.
fn sentinel() -> Key {
    Key::of::<Service>(NAMESPACE, KUBERNETES)
}

impl Controller for ApiServerController {
    fn name(&self) -> &'static str {
        "kubernetes-service-controller"
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        let concerns = change.key.resource == NODES || is_own(&change.key);
        if concerns { vec![sentinel()] } else { Vec::new() }
    }

    fn all(&self, _: &Store) -> Vec<Key> {
        vec![sentinel()]
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        match answering(store) {
            Some((port, addresses)) => {
                keep(&mut plan, store, service(port), now);
                keep(&mut plan, store, endpoints(port, &addresses), now);
                keep(&mut plan, store, slice(port, &addresses), now);
            }
            // Some desktop answers whoever reads this: what was known last is nearer to the truth than nothing.
            None if store.get(key).is_some() => {}
            None => keep(&mut plan, store, service(TARGET_PORT), now),
        }
        plan
    }
}

/// Where the API is served, as far as Nodes that are ready say. A Service has one port for all: it is that of most
/// desktops, and those that serve the API at another one are not listed.
fn answering(store: &Store) -> Option<(i32, BTreeSet<Ipv4Addr>)> {
    let mut by_port: BTreeMap<i32, BTreeSet<Ipv4Addr>> = BTreeMap::new();
    for (_, object) in store.list(&NODES, None) {
        let Some(node) = object.typed::<Node>().filter(|node| is_ready(node)) else { continue };
        if let Some((port, address)) = place(&node) {
            by_port.entry(port).or_default().insert(address);
        }
    }
    // Of several that are as frequent, the lowest.
    by_port.into_iter().rev().max_by_key(|(_, addresses)| addresses.len())
}

fn place(node: &Node) -> Option<(i32, Ipv4Addr)> {
    let status = node.status.as_ref()?;
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    let mut addresses = status.addresses.iter().flatten().filter(|one| one.type_ == "InternalIP");
    // Loopback leads nobody from one desktop to another, and Kubernetes takes no endpoint there.
    let address =
        addresses.find_map(|one| one.address.parse().ok().filter(|ip: &Ipv4Addr| !ip.is_loopback()))?;
    (port > 0).then_some((port, address))
}

fn service(port: i32) -> Service {
    let address = Ipv4Addr::from_bits(API_ADDRESS).to_string();
    let labels = [("component", "apiserver"), ("provider", KUBERNETES)];
    Service {
        metadata: labelled(&labels),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".into()),
            cluster_ip: Some(address.clone()),
            cluster_ips: Some(vec![address]),
            internal_traffic_policy: Some("Cluster".into()),
            ip_families: Some(vec!["IPv4".into()]),
            ip_family_policy: Some("SingleStack".into()),
            ports: Some(vec![ServicePort {
                name: Some(PORT.0.into()),
                port: PORT.1,
                protocol: Some(PROTOCOL.into()),
                target_port: Some(IntOrString::Int(port)),
                ..ServicePort::default()
            }]),
            session_affinity: Some("None".into()),
            ..ServiceSpec::default()
        }),
        status: Some(ServiceStatus { load_balancer: Some(LoadBalancerStatus::default()), conditions: None }),
    }
}

fn endpoints(port: i32, addresses: &BTreeSet<Ipv4Addr>) -> Endpoints {
    let address = |ip: &Ipv4Addr| EndpointAddress { ip: ip.to_string(), ..EndpointAddress::default() };
    let port = EndpointPort {
        name: Some(PORT.0.into()),
        port,
        protocol: Some(PROTOCOL.into()),
        ..EndpointPort::default()
    };
    Endpoints {
        // The slice is made here, and is not to be made of this.
        metadata: labelled(&[("endpointslice.kubernetes.io/skip-mirror", "true")]),
        subsets: Some(vec![EndpointSubset {
            addresses: Some(addresses.iter().take(LISTED).map(address).collect()),
            ports: Some(vec![port]),
            not_ready_addresses: None,
        }]),
    }
}

fn slice(port: i32, addresses: &BTreeSet<Ipv4Addr>) -> EndpointSlice {
    let endpoint = |ip: &Ipv4Addr| Endpoint {
        addresses: vec![ip.to_string()],
        conditions: Some(EndpointConditions { ready: Some(true), ..EndpointConditions::default() }),
        ..Endpoint::default()
    };
    let port = discovery::EndpointPort {
        name: Some(PORT.0.into()),
        port: Some(port),
        protocol: Some(PROTOCOL.into()),
        ..discovery::EndpointPort::default()
    };
    EndpointSlice {
        metadata: labelled(&[("kubernetes.io/service-name", KUBERNETES)]),
        address_type: "IPv4".into(),
        endpoints: addresses.iter().take(LISTED).map(endpoint).collect(),
        ports: Some(vec![port]),
    }
}

fn labelled(labels: &[(&str, &str)]) -> ObjectMeta {
    let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    ObjectMeta { labels: Some(labels.collect()), ..ObjectMeta::default() }
}

/// Makes an object, or puts its content right. Metadata and status are left as they are found.
fn keep<T>(plan: &mut Plan, store: &Store, mut wanted: T, now: &Time)
where
    T: k8s_openapi::Resource + Metadata<Ty = ObjectMeta> + Serialize,
{
    let key = Key::of::<T>(NAMESPACE, KUBERNETES);
    let Some(there) = store.get(&key) else {
        let purpose = key.resource.as_str();
        let origin = Origin::of(store, KUBERNETES, purpose);
        let metadata = wanted.metadata_mut();
        metadata.name = Some(key.name.clone());
        metadata.namespace = Some(key.namespace.clone());
        metadata.uid = Some(origin.uid());
        metadata.creation_timestamp = Some(now.clone());
        return plan.write(create(&wanted));
    };
    let wanted = to_json(&wanted);
    let parts = wanted.as_object().into_iter().flatten();
    let wrong: Vec<_> = parts
        .filter(|(name, part)| {
            !matches!(name.as_str(), "metadata" | "status") && there.value().get(name) != Some(part)
        })
        .collect();
    if !wrong.is_empty() {
        plan.write(edit_object(&key, there, |value| {
            wrong.into_iter().for_each(|(name, part)| set(value, &[name], part.clone()));
        }));
    }
}

#[cfg(test)]
mod tests;
