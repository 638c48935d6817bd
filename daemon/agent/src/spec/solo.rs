//! Solo pods: those whose only container can hold the pod's namespaces itself, which saves the sandbox container.

use crate::engine::{ContainerSpec, Mount, Network, ROUTED_ADDRESS};
use crate::identity::{PodId, Role, container_name};
use k8s_openapi::api::core::v1::{Pod, SecurityContext};
use std::path::Path;

/// Where a container has the gate. `/dev` is its own, so its root file system stays as it is.
const GATE: &str = "/dev/.gaggle-gate";

/// The engine's name for the container of a solo pod.
pub(crate) fn container(pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let [container] = spec.containers.as_slice() else { return None };
    let mut mounts = container.volume_mounts.iter().flatten();
    let is_solo = spec.restart_policy.as_deref() == Some("Never")
        && spec.init_containers.as_ref().is_none_or(Vec::is_empty)
        && spec.ephemeral_containers.as_ref().is_none_or(Vec::is_empty)
        && ![spec.host_pid, spec.host_ipc, spec.share_process_namespace].contains(&Some(true))
        && spec.runtime_class_name.is_none()
        && !mounts.any(|mount| hides_gate(&Path::new("/").join(&mount.mount_path)))
        && !container.security_context.as_ref().is_some_and(needs_direct_start);
    is_solo.then(|| container_name(&PodId::of(pod), &Role::Container(container.name.clone()), 0))
}

fn hides_gate(mount: &Path) -> bool {
    Path::new(GATE).starts_with(mount) || Path::new("/etc/hosts").starts_with(mount)
}

/// Without privilege escalation, a program gets its file capabilities only as the container's first.
fn needs_direct_start(security: &SecurityContext) -> bool {
    let has_none = security.capabilities.as_ref().is_some_and(|capabilities| {
        capabilities.add.as_ref().is_none_or(Vec::is_empty)
            && capabilities.drop.iter().flatten().any(|name| name == "ALL")
    });
    security.allow_privilege_escalation == Some(false) && !has_none
}

/// Gives a container the namespaces that it would have joined, and starts its command through the gate.
pub(crate) fn absorb(
    container: &mut ContainerSpec,
    sandbox: &ContainerSpec,
    gate: &Path,
    message_file: &Path,
) {
    container.network = Network::Own;
    container.ipc.clone_from(&sandbox.ipc);
    container.hostname.clone_from(&sandbox.hostname);
    container.sysctls.clone_from(&sandbox.sysctls);
    let address = sandbox.labels.get_key_value(ROUTED_ADDRESS);
    container.labels.extend(address.map(|(label, address)| (label.clone(), address.clone())));
    let is_message = |mount: &&Mount| matches!(mount, Mount::Bind { source, .. } if message_file == source);
    let message = container.mounts.iter().find(is_message).map(|mount| mount.target().to_string_lossy());
    container.options.command_prefix = vec![GATE.to_owned(), message.unwrap_or_default().into_owned()];
    container.options.shm_bytes = sandbox.options.shm_bytes;
    container.mounts.push(Mount::Bind {
        source: gate.to_string_lossy().into_owned(),
        target: GATE.to_owned(),
        read_only: true,
        propagation: None,
    });
}

/// Whether a container's termination message is the gate's report that its command could not be executed.
pub(crate) fn is_exec_failure(code: i32, message: &str) -> bool {
    matches!(code, 126 | 127) && message.starts_with("exec: \"")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn is_solo(spec: &Value, own: &Value) -> bool {
        let mut pod = json!({"spec": {"restartPolicy": "Never", "containers": [own]}});
        pod["spec"]["containers"][0]["name"] = "main".into();
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        container(&serde_json::from_value(pod).unwrap()).is_some()
    }

    #[test]
    fn a_pod_is_solo_if_nothing_else_needs_its_namespaces() {
        assert!(is_solo(&json!({}), &json!({})));
        for spec in [
            json!({"restartPolicy": "OnFailure"}),
            json!({"containers": [{"name": "a"}, {"name": "b"}]}),
            json!({"initContainers": [{"name": "a"}]}),
            json!({"ephemeralContainers": [{"name": "a"}]}),
            json!({"shareProcessNamespace": true}),
            json!({"runtimeClassName": "gvisor"}),
        ] {
            assert!(!is_solo(&spec, &json!({})), "{spec}");
        }
    }

    #[test]
    fn a_container_that_the_gate_would_change_keeps_its_sandbox() {
        for (path, expected) in [("/etc/app", true), ("/dev/shm", true), ("/etc/", false), ("dev", false)] {
            let own = json!({"volumeMounts": [{"name": "v", "mountPath": path}]});
            assert_eq!(is_solo(&json!({}), &own), expected, "{path}");
        }
        for (capabilities, expected) in [(json!({"drop": ["ALL"]}), true), (json!({}), false)] {
            let own =
                json!({"securityContext": {"allowPrivilegeEscalation": false, "capabilities": capabilities}});
            assert_eq!(is_solo(&json!({}), &own), expected, "{own}");
        }
    }
}
