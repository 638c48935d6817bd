//! Endpoints grouped by their ports, and the two API forms of such groups.

use crate::pods::named_port;
use crate::pods::{pod_address, uses_host_network};
use gaggle_sched::controller::says_ready;
use k8s_openapi::api::core::v1::{
    self as core, EndpointAddress, EndpointSubset, ObjectReference, Pod, ServiceSpec,
};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::net::Ipv4Addr;

/// Kubernetes' limit for an EndpointSlice, and for an Endpoints object in total.
pub(crate) const MAX_ENDPOINTS: usize = 1000;

pub(crate) type Groups = Vec<(Vec<EndpointPort>, Vec<Endpoint>)>;

/// Adds a pod that others can reach; one on Docker's bridge is no endpoint.
pub(crate) fn add_pod(groups: &mut Groups, service: &str, spec: &ServiceSpec, pod: &Pod) {
    let (Some(pod_spec), Some(status)) = (&pod.spec, &pod.status) else { return };
    let on_host = status.pod_ip.as_ref().filter(|_| uses_host_network(pod));
    let Some(address) = pod_address(pod).or_else(|| on_host?.parse().ok()) else { return };
    let ports = spec.ports.iter().flatten().filter_map(|port| {
        let number = match &port.target_port {
            Some(IntOrString::String(name)) => named_port(pod, name, port.protocol.as_deref())?,
            Some(IntOrString::Int(number)) if *number > 0 => *number,
            _ => port.port,
        };
        Some(EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(number),
            protocol: port.protocol.clone(),
            app_protocol: port.app_protocol.clone(),
        })
    });
    let ports: Vec<_> = ports.collect();
    if ports.is_empty() && spec.ports.as_ref().is_some_and(|ports| !ports.is_empty()) {
        return;
    }
    let (serving, terminating) = (says_ready(status), pod.metadata.deletion_timestamp.is_some());
    let ready = spec.publish_not_ready_addresses == Some(true) || (serving && !terminating);
    let endpoint = Endpoint {
        addresses: vec![address.to_string()],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: pod_spec.hostname.clone().filter(|_| pod_spec.subdomain.as_deref() == Some(service)),
        node_name: pod_spec.node_name.clone(),
        target_ref: Some(ObjectReference {
            kind: Some("Pod".into()),
            namespace: pod.metadata.namespace.clone(),
            name: pod.metadata.name.clone(),
            uid: pod.metadata.uid.clone(),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    };
    match groups.iter_mut().find(|(same, _)| *same == ports) {
        Some((_, endpoints)) => endpoints.push(endpoint),
        None => groups.push((ports, vec![endpoint])),
    }
}

pub(crate) fn from_subsets(subsets: &[EndpointSubset]) -> Groups {
    let group = |subset: &EndpointSubset| {
        let ports = subset.ports.iter().flatten().map(|port| EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(port.port),
            protocol: port.protocol.clone(),
            app_protocol: port.app_protocol.clone(),
        });
        let ready = subset.addresses.iter().flatten().map(|address| (address, true));
        let all = ready.chain(subset.not_ready_addresses.iter().flatten().map(|address| (address, false)));
        let endpoints =
            all.filter(|(one, _)| one.ip.parse::<Ipv4Addr>().is_ok()).map(|(one, ready)| Endpoint {
                addresses: vec![one.ip.clone()],
                conditions: Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() }),
                hostname: one.hostname.clone(),
                node_name: one.node_name.clone(),
                target_ref: one.target_ref.clone(),
                ..Endpoint::default()
            });
        (ports.collect(), endpoints.collect())
    };
    subsets.iter().map(group).collect()
}

pub(crate) fn to_subsets(groups: &Groups) -> Vec<EndpointSubset> {
    let (mut subsets, mut room) = (Vec::new(), MAX_ENDPOINTS);
    for (ports, endpoints) in groups {
        let mut subset = EndpointSubset::default();
        for endpoint in endpoints.iter().take(room) {
            let conditions = endpoint.conditions.clone().unwrap_or_default();
            let list = match (conditions.ready, conditions.terminating) {
                (Some(true), _) => &mut subset.addresses,
                (_, Some(true)) => continue,
                _ => &mut subset.not_ready_addresses,
            };
            list.get_or_insert_default().push(EndpointAddress {
                ip: endpoint.addresses.concat(),
                hostname: endpoint.hostname.clone(),
                node_name: endpoint.node_name.clone(),
                target_ref: endpoint.target_ref.clone(),
            });
            room -= 1;
        }
        if subset != EndpointSubset::default() {
            let ports = ports.iter().map(|port| core::EndpointPort {
                name: port.name.clone().filter(|name| !name.is_empty()),
                port: port.port.unwrap_or_default(),
                protocol: port.protocol.clone(),
                app_protocol: port.app_protocol.clone(),
            });
            subset.ports = Some(ports.collect::<Vec<_>>()).filter(|ports| !ports.is_empty());
            subsets.push(subset);
        }
    }
    subsets
}
