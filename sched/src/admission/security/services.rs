//! What a Service may publish under Pod Security, or if its author is unprivileged. Kubernetes has no such controls, but these nodes
//! are people's desktops.

use super::Policy;
use crate::state::{Key, Store};
use k8s_openapi::api::core::v1::{Namespace, Service};

/// With the value `true`, this namespace label lifts the controls.
const EXEMPT: &str = "gaggle.dev/privileged-services";
/// Only root can listen on a lower port of a desktop.
pub const MIN_UNPRIVILEGED_PORT: u16 = 1024;

/// Refuses `externalIPs` and LoadBalancer ports below 1024 where a policy applies. The error is the message for the user.
pub fn check_service(store: &Store, service: &Service) -> Result<(), String> {
    let namespace =
        store.get(&Key::of::<Namespace>("", service.metadata.namespace.clone().unwrap_or_default()));
    let is_exempt = namespace.is_some_and(|namespace| namespace.label(EXEMPT) == Some("true"));
    let policy = Policy::of(store, &service.metadata).filter(|_| !is_exempt);
    let Some((policy, spec)) = policy.zip(service.spec.as_ref()) else { return Ok(()) };
    let is_balanced = spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none();
    let low_port = spec.ports.iter().flatten().find(|port| port.port < MIN_UNPRIVILEGED_PORT.into());
    let violation = match low_port.filter(|_| is_balanced) {
        _ if spec.external_ips.as_ref().is_some_and(|addresses| !addresses.is_empty()) => {
            "externalIPs would redirect the desktops' own connections. Use a NodePort".to_owned()
        }
        Some(port) => format!(
            "a LoadBalancer would take port {} of every desktop. Use a port from {MIN_UNPRIVILEGED_PORT} on",
            port.port
        ),
        None => return Ok(()),
    };
    Err(format!(
        "violates PodSecurity \"{policy}\": {violation}, or have an administrator label the namespace {EXEMPT}=true"
    ))
}
