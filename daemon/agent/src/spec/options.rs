//! A container's engine [`Options`], and whether it may start at all.

use super::quantity::scaled;
use super::volumes::{absolute, memory_volumes};
use super::{Context, SpecError, is_ephemeral};
use crate::engine::Options;
use gaggle_base::pods::LARGE_SHM;
use gaggle_sched::admission::fields::{self, APPARMOR_ANNOTATION};
use gaggle_sched::admission::runtime_class;
use gaggle_sched::controller::node::GPU_RESOURCE;
use gaggle_workflow::task::{MAIN, PodTask};
use k8s_openapi::api::core::v1::{Container, Pod};

/// Why a container must not have its first start: its pod depends on a field that is not honoured.
pub(crate) fn refusal(pod: &Pod, container: &str) -> Option<String> {
    let mut pod = pod.clone();
    let spec = pod.spec.as_mut()?;
    // An ephemeral container neither holds up the others nor is held up by them.
    if is_ephemeral(spec, container) {
        (spec.containers, spec.init_containers) = (Vec::new(), None);
    }
    spec.ephemeral_containers.iter_mut().for_each(|all| all.retain(|one| one.name == container));
    let findings = fields::findings(&serde_json::json!(pod));
    let blocking = findings.iter().find(|finding| finding.blocks).map(ToString::to_string);
    blocking.or_else(|| super::sandbox::hostname_refusal(&pod))
}

/// `None` for the engine's default. What is written there counts as the writer's memory.
pub(super) fn shm_bytes(context: &Context) -> Option<i64> {
    let is_large = context.pod.metadata.annotations.as_ref()?.get(LARGE_SHM)? == "true";
    context.desktop.memory_bytes.try_into().ok().filter(|_| is_large)
}

/// The group that owns the pod's memory volumes.
pub(super) fn memory_group(pod: &Pod) -> Option<i64> {
    pod.spec.as_ref()?.security_context.as_ref()?.fs_group.filter(|_| !memory_volumes(pod).is_empty())
}

fn log_is_output(pod: &Pod, container: &str) -> bool {
    PodTask::of(pod).is_some_and(|task| {
        (task.result && container == MAIN) || task.logs().any(|(archived, _)| archived == container)
    })
}

pub(super) fn options(
    context: &Context,
    container: &Container,
    restart_count: u32,
) -> Result<Options, SpecError> {
    let spec = context.spec()?;
    let (own, pod) = (container.security_context.as_ref(), spec.security_context.as_ref());
    let seccomp = own.and_then(|own| own.seccomp_profile.as_ref()).or_else(|| pod?.seccomp_profile.as_ref());
    let annotations = context.pod.metadata.annotations.as_ref();
    let annotated =
        annotations.and_then(|all| match all.get(&format!("{APPARMOR_ANNOTATION}{}", container.name))? {
            profile if profile == "unconfined" => Some("Unconfined"),
            profile => (profile == "runtime/default").then_some("RuntimeDefault"),
        });
    let apparmor = own
        .and_then(|own| Some(own.app_armor_profile.as_ref()?.type_.as_str()))
        .or(annotated)
        .or_else(|| Some(pod?.app_armor_profile.as_ref()?.type_.as_str()));
    // What an engine must be able to do is checked once, so that a container that has run can restart.
    let is_first = restart_count == 0;
    let read_only = container.volume_mounts.iter().flatten().filter(|mount| mount.read_only == Some(true));
    let recursive_read_only = read_only.filter_map(|mount| match mount.recursive_read_only.as_deref()? {
        "Enabled" if is_first => Some((absolute(&mount.mount_path), true)),
        "Disabled" => Some((absolute(&mount.mount_path), false)),
        // Docker's default is recursive where that is possible.
        _ => None,
    });
    let gpus =
        container.resources.as_ref().and_then(|resources| resources.limits.as_ref()?.get(GPU_RESOURCE));
    Ok(Options {
        shm_bytes: None,
        runtime: runtime_class(context.store, spec)
            .map_err(SpecError::Invalid)?
            .map(|class| class.handler.clone()),
        gpus: gpus.and_then(|count| usize::try_from(scaled(count, 1)?).ok()).unwrap_or_default(),
        needs_seccomp: is_first && seccomp.is_some_and(|profile| profile.type_ == "RuntimeDefault"),
        needs_apparmor: is_first && apparmor == Some("RuntimeDefault"),
        apparmor_unconfined: apparmor == Some("Unconfined"),
        strict_groups: pod.is_some_and(|pod| pod.supplemental_groups_policy.as_deref() == Some("Strict")),
        memory_group: memory_group(context.pod),
        recursive_read_only: recursive_read_only.collect(),
        command_prefix: Vec::new(),
        copies: Vec::new(),
        continues: None,
        exact_log: container.tty != Some(true) && log_is_output(context.pod, &container.name),
    })
}
