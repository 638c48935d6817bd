//! Addresses and node ports of Services that were given without knowing of each other.
//!
//! Desktops give them on their own ([`allocator`]), also while they are cut off, and Services come here by a merge or from
//! a build that gave none. So the leader looks that each has what it needs, and that no two have the same: the older one
//! keeps it. (Kubernetes' repair loops do the same for what its allocators have missed.)

use super::loaded::{edit_object, set};
use super::{Controller, Note, Plan, apiserver};
use crate::allocator::{self, Held, SERVICES, node_port};
use crate::state::{Change, Key, Object, Store};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::Value;
use std::time::Duration;

const NAME: &str = "service-allocation-controller";
/// Services changed per plan: they are written one after the other.
const BURST: usize = 100;

pub(crate) struct AllocationController;

/// Who has what is one question about all Services.
fn sentinel() -> Key {
    Key::new(SERVICES, "", "")
}

impl Controller for AllocationController {
    fn name(&self) -> &'static str {
        NAME
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        if change.key.resource == SERVICES { vec![sentinel()] } else { Vec::new() }
    }

    fn all(&self, _: &Store) -> Vec<Key> {
        vec![sentinel()]
    }

    fn reconcile(&self, store: &Store, _: &Key, _: &Time) -> Plan {
        let mut plan = Plan::default();
        // The API's own address is nobody else's to begin with.
        let mut services: Vec<_> =
            store.list(&SERVICES, None).filter(|(key, _)| !apiserver::is_own(key)).collect();
        services.sort_by(|(_, one), (_, other)| age(one).cmp(&age(other)));
        let (mut older, mut held) = (Held::default(), Held::default());
        services.iter().for_each(|(_, service)| held.add(spec_of(service)));
        for (key, service) in services {
            if plan.writes.len() >= BURST {
                plan.requeue(Duration::ZERO);
                break;
            }
            let before = spec_of(service);
            let mut spec = before.clone();
            allocator::take_back(&mut spec, &older);
            if let Err(refusal) = allocator::give(&key, &mut spec, &mut held) {
                plan.events.push(Note::warning(&key, NAME, "RangeFull", refusal.to_string()));
            }
            older.add(&spec);
            if spec != *before {
                plan.events.extend(told(&key, before, &spec));
                plan.write(edit_object(&key, service, |value| set(value, &["spec"], spec)));
            }
        }
        plan
    }
}

fn spec_of(service: &Object) -> &Value {
    service.value().get("spec").unwrap_or(&Value::Null)
}

/// Oldest first, in the same order on every leader.
fn age(service: &Object) -> (&str, &str) {
    let made = service.value().pointer("/metadata/creationTimestamp").and_then(Value::as_str);
    (made.unwrap_or_default(), service.uid())
}

/// What to say to whoever relies on a number that the Service had.
fn told(key: &Key, before: &Value, after: &Value) -> Vec<Note> {
    let mut notes = Vec::new();
    let mut tell = |reason: &str, what: &str, had: Option<String>, has: Option<String>| {
        let Some(had) = had.filter(|had| has.as_ref() != Some(had)) else { return };
        let has = has.unwrap_or_else(|| "none".into());
        let message = format!("{had} is an older Service's, or out of range: the {what} is {has} now");
        notes.push(Note::warning(key, NAME, reason, message));
    };
    if allocator::needs_cluster_ip(after) {
        let ip = |spec: &Value| Some(spec.get("clusterIP")?.as_str()?.to_owned()).filter(|ip| !ip.is_empty());
        tell("ClusterIPAlreadyAllocated", "cluster IP", ip(before), ip(after));
    }
    if allocator::needs_node_ports(after) {
        let number = |port: &Value| node_port(port).map(|number| number.to_string());
        for (before, after) in allocator::ports(before).iter().zip(allocator::ports(after)) {
            tell("PortAlreadyAllocated", "node port", number(before), number(after));
        }
    }
    notes
}

#[cfg(test)]
mod tests;
