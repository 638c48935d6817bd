//! One container of a pod.

use super::env::{Environment, environment};
use super::user::{ImageUser, run_as};
use super::volumes::{SubPath, absolute, label_memory_volumes, mount};
use super::{Context, SpecError, Volume, account, is_sidecar, persistent, resources};
use crate::engine::{ContainerSpec, Mount, Network};
use crate::identity::{self, PodId, Role, container_name, spec_hash};
use k8s_openapi::api::core::v1::{Capabilities, Container, PodSecurityContext, SecurityContext};
use std::path::PathBuf;

/// Kubernetes' default `terminationMessagePath`.
const MESSAGE_PATH: &str = "/dev/termination-log";

/// The file on this node behind a container's `terminationMessagePath`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MessageFile(pub PathBuf);

impl MessageFile {
    pub(crate) fn of(dir: &std::path::Path, container: &str, restart_count: u32) -> Self {
        Self(dir.join("messages").join(format!("{container}.{restart_count}")))
    }
}

/// What to prepare or check before a container is created, besides the pod's volumes.
#[derive(Clone, Debug, PartialEq)]
pub struct Needs {
    pub(crate) sub_paths: Vec<SubPath>,
    pub(crate) message: MessageFile,
    /// `None` if the image's user is irrelevant.
    pub(crate) image_user: Option<ImageUser>,
    /// It gets the worker's program and sockets.
    pub(crate) is_worker: bool,
}

/// What to create for a container in the sandbox `sandbox_id`, and what it needs.
pub(crate) fn container(
    context: &Context,
    container: &Container,
    volumes: &[Volume],
    sandbox_id: &str,
    restart_count: u32,
) -> Result<(ContainerSpec, Needs), SpecError> {
    let pod = context.spec()?;
    let role = Role::Container(container.name.clone());
    let environment = environment(context, container)?;
    let expand = |words: &Option<Vec<String>>| -> Result<Vec<String>, SpecError> {
        words.iter().flatten().map(|word| environment.expand(word)).collect()
    };
    let mut labels = context.owner.labels_for(context.pod, &role, restart_count);
    labels.insert(identity::SPEC_HASH.to_owned(), spec_hash(container));
    if let Some(policy) = &container.termination_message_policy {
        labels.insert(identity::MESSAGE_POLICY.to_owned(), policy.clone());
    }
    label_memory_volumes(context.pod, &mut labels);
    let share = pod.share_process_namespace == Some(true);
    let id = PodId::of(context.pod);
    let (user, image_user) = run_as(&id, pod.security_context.as_ref(), container)?;
    let message = MessageFile::of(context.dir, &container.name, restart_count);
    let (mounts, sub_paths) = mounts(context, container, volumes, &environment, &message)?;
    let mut spec = ContainerSpec {
        name: container_name(&id, &role, restart_count),
        image: container.image.clone().unwrap_or_default(),
        labels,
        entrypoint: expand(&container.command)?,
        cmd: expand(&container.args)?,
        env: environment.pairs(),
        working_dir: container.working_dir.clone().filter(|dir| !dir.is_empty()),
        tty: container.tty == Some(true),
        stdin: container.stdin == Some(true),
        stdin_once: container.stdin_once == Some(true),
        network: match pod.host_network {
            Some(true) => Network::Host,
            _ => Network::Join(sandbox_id.to_owned()),
        },
        ipc: Some(match pod.host_ipc {
            Some(true) => "host".to_owned(),
            _ => format!("container:{sandbox_id}"),
        }),
        pid: match pod.host_pid {
            Some(true) => Some("host".to_owned()),
            _ => share.then(|| format!("container:{sandbox_id}")),
        },
        mounts,
        user,
        stop_signal: container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.clone()),
        ..ContainerSpec::default()
    };
    resources::apply(context, container, &mut spec);
    secure(&mut spec, pod.security_context.as_ref(), container);
    spec.options = super::options::options(context, container, restart_count)?;
    let is_worker = super::is_worker(context.pod, &container.name);
    Ok((spec, Needs { sub_paths, message, image_user, is_worker }))
}

fn mounts(
    context: &Context,
    container: &Container,
    volumes: &[Volume],
    environment: &Environment,
    message: &MessageFile,
) -> Result<(Vec<Mount>, Vec<SubPath>), SpecError> {
    let mut mounts = vec![Mount::Bind {
        source: message.0.to_string_lossy().into_owned(),
        target: absolute(container.termination_message_path.as_deref().unwrap_or(MESSAGE_PATH)),
        read_only: false,
        propagation: None,
    }];
    mounts.extend(account::mount(container, volumes));
    let mut sub_paths = Vec::new();
    let persistent = persistent::all(context.store, context.pod)?;
    for mut wanted in container.volume_mounts.iter().flatten().cloned() {
        let persistent = persistent.iter().find(|volume| volume.name == wanted.name);
        if persistent.is_some_and(|volume| volume.read_only) {
            wanted.read_only = Some(true);
        }
        let volume = volumes.iter().find(|volume| volume.name == wanted.name).ok_or_else(|| {
            SpecError::Invalid(format!("volume mount \"{}\" names no volume of the pod", wanted.name))
        })?;
        let sub_path = match wanted.sub_path_expr.as_deref().filter(|path| !path.is_empty()) {
            Some(expression) => Some(environment.expand_all(expression)?),
            None => wanted.sub_path.clone().filter(|path| !path.is_empty()),
        };
        let source = gaggle_sched::claims::pod_volumes(context.pod).find(|source| source.name == wanted.name);
        let allowed = source.map(|source| persistent::allowed_directory(context.store, context.pod, source));
        let allowed = allowed.transpose()?.flatten();
        let must_exist = allowed.is_some() || persistent.is_some_and(|volume| volume.is_foreign);
        let below = allowed.map(|allowed| allowed.below).filter(|below| !below.is_empty());
        let sub_path = below.into_iter().chain(sub_path).reduce(|below, rest| format!("{below}/{rest}"));
        let (mount, sub_path) = mount(volume, &wanted, sub_path.as_deref())?;
        mounts.push(mount);
        sub_paths.extend(sub_path.map(|sub_path| SubPath { must_exist, ..sub_path }));
    }
    Ok((mounts, sub_paths))
}

fn secure(spec: &mut ContainerSpec, pod: Option<&PodSecurityContext>, container: &Container) {
    let none = SecurityContext::default();
    let own = container.security_context.as_ref().unwrap_or(&none);
    if let Some(pod) = pod {
        let groups = pod.supplemental_groups.iter().flatten().chain(pod.fs_group.iter());
        spec.groups = groups.map(ToString::to_string).collect();
    }
    spec.privileged = own.privileged == Some(true);
    spec.read_only_root = own.read_only_root_filesystem == Some(true);
    spec.no_new_privileges = own.allow_privilege_escalation == Some(false);
    let seccomp = own.seccomp_profile.as_ref().or_else(|| pod?.seccomp_profile.as_ref());
    spec.seccomp_unconfined = seccomp.is_some_and(|profile| profile.type_ == "Unconfined");
    if let Some(Capabilities { add, drop }) = &own.capabilities {
        spec.capabilities_add = add.clone().unwrap_or_default();
        spec.capabilities_drop = drop.clone().unwrap_or_default();
    }
}

/// The containers that may run at the same time as the main ones. The pod's ports are theirs.
pub(crate) fn lasting(pod: &k8s_openapi::api::core::v1::PodSpec) -> impl Iterator<Item = &Container> {
    let sidecars = pod.init_containers.iter().flatten().filter(|container| is_sidecar(container));
    pod.containers.iter().chain(sidecars)
}
