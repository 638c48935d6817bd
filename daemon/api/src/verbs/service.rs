//! What a Service keeps when it is written again, and what it is given.
//!
//! People write what they want of a Service and leave out what it was given, also when they replace it. So what is left out
//! stays, and what belongs to another type than the new one goes. (Kubernetes: `pkg/registry/core/service/storage`.)

use crate::state::ApiState;
use gaggle_model::kinds::Kind;
use gaggle_model::status::{ApiError, Cause};
use gaggle_model::validate::service::is_health_checked;
use gaggle_model::value::{child, items_mut, remove, set, text};
use gaggle_sched::allocator::{self, Held, Refusal, needs_cluster_ip, needs_node_ports, node_port};
use gaggle_sched::state::Key;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Gives a Service the address and node ports that it needs. `before`: what is stored under its name.
pub(crate) fn allocate(
    state: &ApiState,
    kind: &Kind,
    key: &Key,
    before: Option<&Value>,
    service: &mut Value,
) -> Result<(), ApiError> {
    if !kind.is("", "Service") {
        return Ok(());
    }
    let before = before.and_then(|before| before.get("spec")).unwrap_or(&Value::Null);
    let spec = child(service, "spec");
    let given = state.view.read(|store| allocator::allocate(store, key, before, spec));
    given.map_err(|refusal| match refusal {
        Refusal::Asked { field, value, why } => {
            let message = format!("Invalid value: {value}: {why}");
            ApiError::invalid(kind, &key.name, &[Cause { reason: "FieldValueInvalid", message, field }])
        }
        Refusal::Full(_) => ApiError::internal(refusal),
    })
}

/// Fills what a client left out of `after` and the Service has, and takes out what it had for its former type alone.
pub(crate) fn keep_allocated(before: &Value, after: &mut Value) {
    let (Some(before), after) = (before.get("spec"), child(after, "spec")) else { return };
    cluster_ips(before, after);
    node_ports(before, after);
    let is_balanced: fn(&Value) -> bool = |spec| text(spec, "/type") == "LoadBalancer";
    for (field, may_have) in [
        ("allocateLoadBalancerNodePorts", is_balanced),
        ("loadBalancerClass", is_balanced),
        ("externalTrafficPolicy", allocator::is_external),
        ("healthCheckNodePort", is_health_checked),
    ] {
        if may_have(before) && !may_have(after) {
            remove(after, field);
        }
    }
}

fn cluster_ips(before: &Value, after: &mut Value) {
    const FIELDS: [&str; 2] = ["clusterIP", "clusterIPs"];
    let is_same = |after: &Value, field: &str| after.get(field) == before.get(field);
    match (needs_cluster_ip(before), needs_cluster_ip(after)) {
        (true, true) => {
            for field in FIELDS {
                let is_open =
                    after.get(field).is_none_or(|value| [json!(null), json!(""), json!([])].contains(value));
                if let Some(had) = before.get(field).filter(|_| is_open) {
                    set(after, field, had.clone());
                }
            }
            // Many clients know the first of the two alone.
            if is_same(after, "clusterIPs") && !is_same(after, "clusterIP") {
                remove(after, "clusterIPs");
            }
        }
        (true, false) if FIELDS.iter().all(|field| is_same(after, field)) => {
            FIELDS.iter().for_each(|field| drop(remove(after, field)));
        }
        _ => {}
    }
}

fn node_ports(before: &Value, after: &mut Value) {
    let numbers = |spec: &Value| allocator::ports(spec).iter().filter_map(node_port).collect::<BTreeSet<_>>();
    let (had, has) = (numbers(before), numbers(after));
    match (needs_node_ports(before), needs_node_ports(after)) {
        (true, true) => {
            // A number that is another's is refused to who asks for it.
            allocator::keep_node_ports(before, after, &Held::default());
        }
        (true, false) if has.is_subset(&had) => {
            items_mut(after, "ports").iter_mut().for_each(|port| drop(remove(port, "nodePort")));
        }
        _ => {}
    }
}
