//! What a pod gets that its template does not have: a template stays as people wrote it, so that a limit
//! which they change takes its request along. The API gives the same to the pods that clients write.

use k8s_openapi::api::core::v1::{Container, ContainerPort, Pod};

pub(super) fn complete(pod: &mut Pod) {
    let spec = pod.spec.get_or_insert_default();
    spec.enable_service_links.get_or_insert(true);
    let host_network = spec.host_network == Some(true);
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        requests_from_limits(container);
        if host_network {
            container.ports.iter_mut().flatten().for_each(port_of_host);
        }
    }
}

/// What is limited and has no request of its own requests its limit.
fn requests_from_limits(container: &mut Container) {
    let Some(resources) = &mut container.resources else { return };
    for (name, limit) in resources.limits.iter().flatten() {
        resources.requests.get_or_insert_default().entry(name.clone()).or_insert_with(|| limit.clone());
    }
}

/// In its desktop's network a container's port is the desktop's.
fn port_of_host(port: &mut ContainerPort) {
    if port.host_port.unwrap_or(0) == 0 {
        port.host_port = Some(port.container_port);
    }
}
