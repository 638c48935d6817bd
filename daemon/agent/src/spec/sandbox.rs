//! The sandbox container, which holds a pod's namespaces, hostname, ports and name resolution.

use super::container::lasting;
use super::volumes::{label_memory_volumes, memory_volumes};
use super::{Context, SpecError, account, names};
use crate::engine::{ContainerSpec, Mount, Network, Options, PAUSE_IMAGE, PublishedPort};
use crate::identity::{self, PodId, Role, container_name};
use gaggle_sched::admission::fields::is_host_sysctl;
use k8s_openapi::api::core::v1::{Pod, PodSpec};

/// The longest host name that the kernel's tools agree on (RFC 1123 label).
const HOSTNAME_LENGTH: usize = 63;
/// The longest that the kernel takes.
const KERNEL_NAME_LENGTH: usize = 64;

pub(crate) fn sandbox(context: &Context, restart_count: u32) -> Result<ContainerSpec, SpecError> {
    let pod = context.spec()?;
    let id = PodId::of(context.pod);
    let host_network = pod.host_network == Some(true);
    let memory = memory_volumes(context.pod);
    let mut labels = context.owner.labels_for(context.pod, &Role::Sandbox, restart_count);
    label_memory_volumes(context.pod, &mut labels);
    let mut spec = ContainerSpec {
        name: container_name(&id, &Role::Sandbox, restart_count),
        image: PAUSE_IMAGE.to_owned(),
        labels,
        network: if host_network { Network::Host } else { Network::Own },
        ipc: Some(if pod.host_ipc == Some(true) { "host" } else { "shareable" }.to_owned()),
        pid: (pod.host_pid == Some(true)).then(|| "host".to_owned()),
        // The sandbox needs no CPU, and each container has its own weight.
        cpu_shares: Some(2),
        // Process 1 has no handler for SIGTERM, so a stopping engine would wait out its timeout.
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
        let name = &hostname(pod, &id.name);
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
        // The pod's aliases come first, and so take precedence.
        spec.extra_hosts = names::aliases(pod).chain(account::hosts(context)).collect();
    }
    let sysctls = pod.security_context.iter().flat_map(|security| security.sysctls.iter().flatten());
    let own =
        sysctls.filter(|sysctl| !is_host_sysctl(&sysctl.name, host_network, pod.host_ipc == Some(true)));
    spec.sysctls = own.map(|sysctl| (sysctl.name.clone(), sysctl.value.clone())).collect();
    spec.options = Options {
        shm_bytes: super::options::shm_bytes(context),
        memory_group: super::options::memory_group(context.pod),
        ..Options::default()
    };
    Ok(spec)
}

fn hostname(pod: &PodSpec, pod_name: &str) -> String {
    let name = pod.hostname.as_deref().filter(|name| !name.is_empty()).unwrap_or(pod_name);
    name.chars().take(HOSTNAME_LENGTH).collect::<String>().trim_end_matches(['-', '.']).to_owned()
}

/// Why `setHostnameAsFQDN` cannot be honoured.
pub(super) fn hostname_refusal(pod: &Pod) -> Option<String> {
    let applies =
        |spec: &&PodSpec| spec.set_hostname_as_fqdn == Some(true) && spec.host_network != Some(true);
    let (spec, id) = (pod.spec.as_ref().filter(applies)?, PodId::of(pod));
    let full = names::full_name(spec, &id.namespace, &hostname(spec, &id.name))?;
    (full.len() > KERNEL_NAME_LENGTH).then(|| {
        format!("spec.setHostnameAsFQDN: {full} has more than {KERNEL_NAME_LENGTH} characters; shorten it")
    })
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
