//! Node addresses in the status of LoadBalancer Services and Ingresses, and each Node's `podCIDR`.

use crate::ingress::routes::is_served;
use crate::services::is_balanced;
use crate::subnet::{self, SUBNET_LABEL};
use gaggle_sched::confinement::CONFINED_LABEL;
use gaggle_sched::controller::{Controller, Plan};
use gaggle_sched::state::{Change, Expect, Key, Object, Resource, Store, Write};
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

const NODES: Resource = Resource::fixed("nodes");
const SERVICES: Resource = Resource::fixed("services");
const INGRESSES: Resource = Resource::fixed("ingresses.networking.k8s.io");
const CLASSES: Resource = Resource::fixed("ingressclasses.networking.k8s.io");
/// Nodes that a status lists. The others answer too.
const MAX_LISTED: usize = 16;

pub(crate) struct AddressController;

fn published(store: &Store) -> impl Iterator<Item = Key> {
    let is_balancer = |object: &Object| object.value()["spec"]["type"] == "LoadBalancer";
    let services = store.list(&SERVICES, None).filter(move |(_, object)| is_balancer(object));
    services.chain(store.list(&INGRESSES, None)).map(|(key, _)| key)
}

/// The address at which a node serves published ports.
fn serving_address(object: &Object) -> Option<Ipv4Addr> {
    object.label(SUBNET_LABEL).filter(|_| object.label(CONFINED_LABEL) != Some("true"))?;
    let node = object.typed::<Node>()?;
    let status = node.status.as_ref()?;
    status.conditions.as_ref()?.iter().find(|one| one.type_ == "Ready" && one.status == "True")?;
    let addresses = status.addresses.as_ref()?;
    addresses.iter().filter(|one| one.type_ == "InternalIP").find_map(|one| one.address.parse().ok())
}

impl Controller for AddressController {
    fn name(&self) -> &'static str {
        "address-controller"
    }

    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key> {
        let resource = &change.key.resource;
        let moved = || {
            change.previous.as_deref().and_then(serving_address)
                != change.object.as_deref().and_then(serving_address)
        };
        if *resource == CLASSES || (*resource == NODES && moved()) {
            return published(store).chain([change.key.clone()]).collect();
        }
        if [NODES, SERVICES, INGRESSES].contains(resource) { vec![change.key.clone()] } else { Vec::new() }
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        published(store).chain(store.list(&NODES, None).map(|(key, _)| key)).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, _: &Time) -> Plan {
        let mut plan = Plan::default();
        let write = store.get(key).and_then(|object| match key.resource == NODES {
            true => pod_cidr(key, object),
            false => status(store, key, object),
        });
        plan.transaction(write.into_iter().collect());
        plan
    }
}

fn pod_cidr(key: &Key, node: &Object) -> Option<Write> {
    let subnet = subnet::parse(node.label(SUBNET_LABEL)?)?.to_string();
    if node.value()["spec"]["podCIDR"] == subnet {
        return None;
    }
    let mut value = node.value().clone();
    value["spec"]["podCIDRs"] = json!([subnet]);
    value["spec"]["podCIDR"] = json!(subnet);
    Some(Write::Put { key: key.clone(), value, expect: Expect::Revision(node.revision()), intent: None })
}

fn status(store: &Store, key: &Key, object: &Object) -> Option<Write> {
    let serves = if key.resource == SERVICES {
        let service = object.typed::<Service>()?;
        is_balanced(service.spec.as_ref().filter(|spec| spec.load_balancer_class.is_none())?)
    } else if key.resource == INGRESSES {
        is_served(store, &*object.typed::<Ingress>()?).then_some(true)?
    } else {
        return None;
    };
    let addresses = store.list(&NODES, None).filter(|_| serves).filter_map(|(_, node)| serving_address(node));
    let wanted: Vec<Value> = addresses.take(MAX_LISTED).map(|ip| json!({ "ip": ip })).collect();
    let mut status = object.value().get("status").filter(|it| it.is_object()).cloned().unwrap_or(json!({}));
    if status["loadBalancer"]["ingress"].as_array().map(Vec::as_slice).unwrap_or_default() == wanted {
        return None;
    }
    status["loadBalancer"] = if wanted.is_empty() { json!({}) } else { json!({ "ingress": wanted }) };
    Some(Write::Status {
        key: key.clone(),
        uid: object.uid().to_owned(),
        status,
        seen: Some(object.revision()),
    })
}
