//! The container that holds a pod's namespaces: hostname, ports and name resolution are its.

use super::container::lasting;
use super::volumes::memory_volumes;
use super::{Context, SpecError, account, names};
use crate::engine::{ContainerSpec, Mount, Network, PAUSE_IMAGE, PublishedPort};
use crate::identity::{self, PodId, Role, container_name};
use k8s_openapi::api::core::v1::PodSpec;

/// The longest host name that the kernel's tools agree on (RFC 1123 label).
const HOSTNAME_LENGTH: usize = 63;
/// The longest that the kernel takes.
const KERNEL_NAME_LENGTH: usize = 64;

pub fn sandbox(context: &Context, restart_count: u32) -> Result<ContainerSpec, SpecError> {
    let pod = context.spec()?;
    let id = PodId::of(context.pod);
    let host_network = pod.host_network == Some(true);
    let memory = memory_volumes(context.pod);
    let mut labels = context.owner.labels_for(context.pod, &Role::Sandbox, restart_count);
    if !memory.is_empty() {
        let names: Vec<_> = memory.iter().map(|volume| volume.engine_name.as_str()).collect();
        labels.insert(identity::VOLUMES.to_owned(), names.join(","));
    }
    let mut spec = ContainerSpec {
        name: container_name(&id, &Role::Sandbox, restart_count),
        image: PAUSE_IMAGE.to_owned(),
        labels,
        network: if host_network { Network::Host } else { Network::Own },
        ipc: Some(if pod.host_ipc == Some(true) { "host" } else { "shareable" }.to_owned()),
        pid: (pod.host_pid == Some(true)).then(|| "host".to_owned()),
        // It has no use for any; a pod's containers are weighed by themselves.
        cpu_shares: Some(2),
        // Process 1 has no handler for SIGTERM: without this, an engine that stops waits for nothing.
        stop_signal: Some("SIGKILL".to_owned()),
        mounts: memory
            .into_iter()
            .map(|volume| Mount::Memory {
                target: format!("/volumes/{}", volume.name),
                name: volume.engine_name,
                read_only: false,
                size_bytes: volume.size_bytes,
            })
            .collect(),
        ..ContainerSpec::default()
    };
    if !host_network {
        let name = pod.hostname.clone().filter(|name| !name.is_empty()).unwrap_or(id.name);
        let name: String = name.chars().take(HOSTNAME_LENGTH).collect();
        let name = name.trim_end_matches(['-', '.']);
        let full_name = names::full_name(pod, context.namespace(), name);
        let as_hostname =
            |full: &String| pod.set_hostname_as_fqdn == Some(true) && full.len() <= KERNEL_NAME_LENGTH;
        spec.hostname = Some(full_name.clone().filter(as_hostname).unwrap_or_else(|| name.to_owned()));
        if !context.desktop.dns.is_empty() {
            let names = full_name.map_or_else(|| name.to_owned(), |full| format!("{full} {name}"));
            spec.labels.insert(identity::HOST_NAMES.to_owned(), names);
        }
        spec.ports = published(pod);
        names::set_resolver(&mut spec, context.pod, context.desktop, &Default::default());
        // The pod's own come first, and so count.
        spec.extra_hosts = names::aliases(pod).chain(account::hosts(context)).collect();
        let sysctls = pod.security_context.as_ref().and_then(|security| security.sysctls.as_ref());
        spec.sysctls =
            sysctls.into_iter().flatten().map(|sysctl| (sysctl.name.clone(), sysctl.value.clone())).collect();
    }
    Ok(spec)
}

fn published(pod: &PodSpec) -> Vec<PublishedPort> {
    let ports = lasting(pod).flat_map(|container| container.ports.iter().flatten());
    ports
        .filter_map(|port| {
            let host_port = u16::try_from(port.host_port?).ok().filter(|port| *port > 0)?;
            let protocol = port.protocol.as_deref().unwrap_or("TCP").to_ascii_lowercase();
            Some(PublishedPort {
                container: format!("{}/{protocol}", port.container_port),
                host_ip: port.host_ip.clone().unwrap_or_default(),
                host_port,
            })
        })
        .collect()
}
