//! The pods that try an image before its first run.

use super::job::{self, Profile};
use super::pod::{self, DATA, Parts, SECRETS};
use super::variables;
use crate::plan::Image;
use crate::spec::Spec;
use k8s_openapi::api::core::v1::{Container, Pod};

/// What an entrypoint gets to start its command.
pub(crate) const SECONDS: u64 = 60;
pub(crate) const CONTAINER: &str = "trial";

const SCRIPT: &str = include_str!("shell/trial.sh");
const DIRECTORY: &str = "/gaggle/trial";
/// Ends the pod of a client that was killed. It includes the time for the image to arrive.
const MAX_SECONDS: i64 = 6 * 3600;

/// Runs `shell/trial.sh`. Only an entrypoint gets the user's variables and mounts, and it can write to none of these.
/// The variables are in the Secret `name`.
pub(crate) fn of_image(spec: &Spec, image: &Image, name: &str) -> Parts {
    let entrypoint = image.entrypoint.as_deref().unwrap_or_default();
    let mut parts = Parts::new(spec);
    if entrypoint.is_empty() {
        parts = Parts { container: Container { volume_mounts: None, ..parts.container }, ..Parts::default() };
    } else {
        parts.add_secret(spec, name, false);
    }
    parts.container.volume_mounts.iter_mut().flatten().for_each(|mount| mount.read_only = Some(true));
    parts.use_image(spec, image);
    parts.add_empty("trial", DIRECTORY);
    let variables = variables::public(&spec.program).filter(|_| !entrypoint.is_empty());
    let variables = variables.map(|(name, value)| format!("{name}={}", String::from_utf8_lossy(value)));
    let words = [DIRECTORY.into(), SECONDS.to_string()].into_iter().chain(variables).chain(["--".into()]);
    parts.run(
        "trial",
        SCRIPT,
        words.chain(entrypoint.to_vec()).map(|word| word.replace('$', "$$")).collect(),
    );
    parts
}

/// What the Secret of a trial with these parts holds, if it has one.
pub(crate) fn secret(spec: &Spec, parts: &Parts) -> Option<Vec<u8>> {
    variables::script(&spec.program).filter(|_| parts.volumes.iter().any(|volume| volume.name == SECRETS))
}

/// For an entrypoint whose words are unknown. It reports `runs-command` if that changes a command's variables.
pub(crate) fn of_unknown_entrypoint(spec: &Spec) -> Parts {
    let shell = |line: String| Some(vec!["sh".into(), "-c".into(), line.replace('$', "$$")]);
    let mut parts = Parts::new(spec);
    parts.container.volume_mounts.iter_mut().flatten().for_each(|mount| mount.read_only = Some(true));
    parts.add_empty("trial", DIRECTORY);
    let command = shell(format!("export -p > {DIRECTORY}/plain"));
    parts.init = Some(Container { name: "plain".into(), command, ..parts.container.clone() });
    parts.container.args = shell(format!(
        r#"[ "$(export -p)" = "$(cat {DIRECTORY}/plain)" ] || echo runs-command > /dev/termination-log"#
    ));
    parts
}

/// `profile` is set on Kubernetes, where the pod has the size of the helper. On gaggle it has that of a task.
pub(crate) fn pod(spec: &Spec, profile: Option<&Profile>, name: &str, parts: Parts) -> Pod {
    let mut pod = match profile {
        Some(profile) => {
            let mut profile = Profile { single_node_claim: None, declines_sidecars: true, ..profile.clone() };
            profile.claim.sets_group = false;
            job::bare(job::pod_template(spec, &profile, parts), name)
        }
        None => pod::single(spec, name, parts),
    };
    let inner = pod.spec.get_or_insert_default();
    inner.containers[0].name = CONTAINER.into();
    inner.tolerations.get_or_insert_default().push(pod::toleration(
        "node.kubernetes.io/unreachable",
        "NoExecute",
        Some(0),
    ));
    inner.volumes.get_or_insert_default().retain(|volume| volume.name != DATA);
    inner.automount_service_account_token = Some(false);
    inner.active_deadline_seconds = Some(MAX_SECONDS);
    if let Some(profile) = profile {
        // The namespace is known to admit that size.
        for container in inner.containers.iter_mut().chain(inner.init_containers.iter_mut().flatten()) {
            container.resources = Some(profile.limits.helper(spec));
        }
    }
    pod
}

/// The pod without requests, so that it waits for no running task.
pub(crate) fn weightless(mut pod: Pod) -> Pod {
    pod.spec
        .iter_mut()
        .flat_map(|spec| &mut spec.containers)
        .for_each(|container| container.resources = None);
    pod
}
