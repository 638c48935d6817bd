//! The policies that a private namespace implies, for those of its pods that no NetworkPolicy isolates.

use crate::pods::LocalPod;
use gaggle_sched::state::{Key, Resource, Store};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{
    Ingress, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::BTreeSet;

/// Whether it is a task of `gaggle map`. Those serve nobody, and with a list of their namespace's pods every node
/// would load new rules whenever a task starts anywhere.
pub(super) fn is_task(store: &Store, pod: &LocalPod) -> bool {
    let mut owners = pod.pod.metadata.owner_references.iter().flatten();
    owners.any(|owner| {
        let key = Key::new(Resource::fixed("workflows.argoproj.io"), &pod.key.namespace, &owner.name);
        store.get(&key).is_some_and(|it| it.uid() == owner.uid && it.label("gaggle.dev/map").is_some())
    })
}

/// The namespace's pods reach each other, and everybody reaches the ports that it publishes.
pub(super) fn policies(store: &Store, namespace: &str) -> Vec<NetworkPolicySpec> {
    let neighbours = NetworkPolicyPeer { pod_selector: Some(LabelSelector::default()), ..Default::default() };
    let own = admitting(None, NetworkPolicyIngressRule { from: Some(vec![neighbours]), ports: None });
    let backends = ingress_backends(store, namespace);
    let services = store.list_as::<Service>(Some(namespace));
    let published = services.iter().filter_map(|service| {
        let spec = service.spec.as_ref()?;
        let is_published = matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"))
            || backends.contains(service.metadata.name.as_ref()?);
        let labels = spec.selector.clone().filter(|labels| is_published && !labels.is_empty())?;
        let ports =
            spec.ports.as_ref().filter(|ports| !ports.is_empty())?.iter().map(|port| NetworkPolicyPort {
                port: Some(port.target_port.clone().unwrap_or(IntOrString::Int(port.port))),
                protocol: port.protocol.clone(),
                end_port: None,
            });
        let selector = LabelSelector { match_labels: Some(labels), match_expressions: None };
        Some(admitting(Some(selector), NetworkPolicyIngressRule { from: None, ports: Some(ports.collect()) }))
    });
    [own].into_iter().chain(published).collect()
}

fn admitting(pod_selector: Option<LabelSelector>, rule: NetworkPolicyIngressRule) -> NetworkPolicySpec {
    NetworkPolicySpec { pod_selector, ingress: Some(vec![rule]), ..Default::default() }
}

/// The names of the Services that the namespace's Ingresses lead to.
fn ingress_backends(store: &Store, namespace: &str) -> BTreeSet<String> {
    let ingresses = store.list_as::<Ingress>(Some(namespace));
    let backends = ingresses.iter().filter_map(|ingress| ingress.spec.as_ref()).flat_map(|spec| {
        let paths = spec.rules.iter().flatten().flat_map(|rule| &rule.http).flat_map(|http| &http.paths);
        paths.map(|path| &path.backend).chain(&spec.default_backend)
    });
    backends.filter_map(|backend| Some(backend.service.as_ref()?.name.clone())).collect()
}
