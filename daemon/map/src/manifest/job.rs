//! The Jobs of a run on Kubernetes, and its helper pod.

use super::limits::Limits;
use super::pod::{self, DATA, GPU, KEPT_SECONDS, Parts, RECIPE, quantities};
use super::script::{self, BATCH_DIRECTORY, SERVE};
use super::{affinity, supervisor};
use crate::plan::layout::{BATCHES, INPUTS, TASKS};
use crate::plan::{Placement, Plan, Pods, Provider, Step, Work};
use crate::spec::Spec;
use gaggle_base::pods::LARGE_SHM;
use gaggle_sched::controller::DISRUPTION_TARGET;
use gaggle_worker::settings::{ATTEMPT_VARIABLE, POD_VARIABLE, Role};
use k8s_openapi::api::batch::v1::{self as batch, Job, JobSpec};
use k8s_openapi::api::core::v1::{self as core, Container, Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use std::path::Path;

pub(crate) const CONTAINER: &str = "main";
/// The annotation with the [name](Pods::name) of what a Job's pods run.
pub(crate) const WORK: &str = "gaggle.dev/map-work";
/// The annotation of a Job's pod with its attempt.
pub(crate) const FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-failure-count";
/// The label of the pods that must share a node, with the claim that makes them.
pub(crate) const SINGLE_NODE: &str = "gaggle.dev/map-single-node";
/// The user of [`User::Substitute`], and the group of the files in a claim that `gaggle map` created.
pub(crate) const SUBSTITUTE_ID: i64 = 1000;
/// Pods at a time without `--parallel`. A Job creates that many at once, whether they fit or not.
const DEFAULT_PARALLEL: u32 = 100;
const SHM_DIRECTORY: &str = "/dev/shm";
const SCOUT_MEMORY: &str = "64Mi";
/// The label of helper pods and scouts.
pub(crate) const HELPER: &str = "gaggle.dev/map-helper";
/// Ends a helper that a sidecar keeps running after its client was killed. A client that still needs one starts another.
const MAX_HELPER_SECONDS: i64 = 6 * 3600;
/// What asks the usual service meshes to leave a pod alone. Some read labels, and some annotations.
const NO_SIDECARS: [(&str, &str); 4] = [
    ("sidecar.istio.io/inject", "false"),
    ("linkerd.io/inject", "disabled"),
    ("kuma.io/sidecar-injection", "disabled"),
    ("consul.hashicorp.com/connect-inject", "false"),
];

/// What pods must know of the claim.
#[derive(Clone, Debug, Default)]
pub(crate) struct Claim {
    pub uid: String,
    pub is_bound: bool,
    /// Only one node can mount it at a time.
    pub is_single_node: bool,
    /// Pods change the group of its files: `gaggle map` created it, and the namespace lets them choose one.
    pub sets_group: bool,
}

/// Who runs the containers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum User {
    /// The image's user, whose number is not 0.
    #[default]
    NonRoot,
    /// The image's user, with the default capabilities. Pod Security's `restricted` refuses this.
    Any,
    Substitute,
}

/// What the helper has found out about the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Profile {
    /// With its digest, once that is known.
    pub image: String,
    /// The registry is asked for that digest, although the node may have it.
    pub verifies_image: bool,
    pub user: User,
    pub claim: Claim,
    /// The other claims, which hold inputs.
    pub inputs: Vec<String>,
    /// The first of all these that only one node can mount at a time.
    pub single_node_claim: Option<String>,
    pub limits: Limits,
    /// A webhook would add containers that keep a pod running.
    pub declines_sidecars: bool,
    /// Tasks are about to run.
    pub needs_room: bool,
}

pub(crate) fn parallelism(spec: &Spec) -> usize {
    spec.policy.parallel.unwrap_or(DEFAULT_PARALLEL) as usize
}

/// It ends once its client has stopped renewing its lease. It is no Job, since some clusters forbid Jobs that idle.
pub(crate) fn helper_pod(spec: &Spec, profile: &Profile, node: Option<&str>) -> PodTemplateSpec {
    let mut parts = Parts::default();
    parts.mount(DATA, "/gaggle/volume");
    parts.add_empty("lease", "/gaggle/lease");
    parts.add_input_volumes(spec, profile.inputs.iter().collect());
    parts.set("GAGGLE_SERVE", &SERVE.replace('$', "$$"));
    parts.container.command =
        Some(vec!["sh".into(), "-c".into(), script::inline("helper", &[]).replace('$', "$$")]);
    parts.container.termination_message_policy = Some("FallbackToLogsOnError".into());
    // It needs no network.
    let mut template = pod_template(spec, &Profile { declines_sidecars: true, ..profile.clone() }, parts);
    template
        .metadata
        .get_or_insert_default()
        .labels
        .get_or_insert_default()
        .insert(HELPER.into(), "true".into());
    let pod = template.spec.get_or_insert_default();
    pod.containers[0].resources = Some(profile.limits.helper(spec));
    pod.active_deadline_seconds = Some(MAX_HELPER_SECONDS);
    if let Some(node) = node {
        affinity::require_name(&mut pod.affinity, "In", node);
    }
    template
}

/// A helper with a second container of a task's size. It only has to be scheduled.
pub(crate) fn scout_pod(spec: &Spec, profile: &Profile) -> PodTemplateSpec {
    let needs = &spec.resources;
    let mut template = helper_pod(spec, profile, None);
    // A namespace may need limits.
    let memory = needs.memory.as_ref().map_or(SCOUT_MEMORY, |memory| &memory.text);
    let mut size = quantities([("cpu", needs.cpu.text.as_str()), ("memory", memory)]);
    size.extend(quantities((needs.gpus > 0).then_some((GPU, needs.gpus.to_string().as_str()))));
    let resources =
        core::ResourceRequirements { requests: Some(size.clone()), limits: Some(size), claims: None };
    let containers = &mut template.spec.get_or_insert_default().containers;
    let mut task = Container { name: "task".into(), resources: Some(resources), ..containers[0].clone() };
    profile.limits.raise(&mut task);
    containers.push(task);
    template
}

/// A pod without an owner.
pub(crate) fn bare(PodTemplateSpec { metadata, spec }: PodTemplateSpec, name: &str) -> Pod {
    let mut pod = Pod { metadata: metadata.unwrap_or_default(), spec, status: None };
    pod.metadata.name = Some(name.into());
    pod
}

/// Gives a pod the memory that `--memory auto` has chosen, as far as the namespace allows.
pub(super) fn resize(spec: &Spec, profile: &Profile, template: &mut PodTemplateSpec, placement: &Placement) {
    if placement.memory.is_some() {
        let container = &mut template.spec.get_or_insert_default().containers[0];
        pod::resize(container, placement);
        profile.limits.fit_memory(container, spec);
    }
}

/// An Indexed Job.
pub(crate) fn job(spec: &Spec, plan: &Plan, profile: &Profile, work: &Work<'_>) -> Job {
    let count = work.groups.len() + work.reduce.iter().len();
    let mut metadata = pod::labelled(spec, Some(&work.name));
    let own = [(RECIPE.into(), plan.recipe.clone()), (WORK.into(), work.pods.name().into())];
    metadata.annotations.insert(pod::annotations(spec)).extend(own);
    let type_ = DISRUPTION_TARGET.into();
    let disrupted = batch::PodFailurePolicyOnPodConditionsPattern { type_, status: "True".into() };
    let on_pod_conditions = Some(vec![disrupted]);
    let rule =
        batch::PodFailurePolicyRule { action: "Ignore".into(), on_pod_conditions, on_exit_codes: None };
    let mut template = task_pod(spec, plan, profile, &work.name, work.pods);
    resize(spec, profile, &mut template, &work.placement);
    let pod = template.spec.get_or_insert_default();
    work.placement.avoided.iter().for_each(|node| affinity::require_name(&mut pod.affinity, "NotIn", node));
    let job = JobSpec {
        completion_mode: Some("Indexed".into()),
        completions: count.try_into().ok(),
        parallelism: parallelism(spec).min(count).try_into().ok(),
        backoff_limit_per_index: Some(spec.policy.retries.into()),
        ttl_seconds_after_finished: Some(KEPT_SECONDS),
        pod_failure_policy: Some(batch::PodFailurePolicy { rules: vec![rule] }),
        template,
        ..JobSpec::default()
    };
    Job { metadata, spec: Some(job), status: None }
}

/// The pods of the Job of this name.
pub(crate) fn task_pod(
    spec: &Spec,
    plan: &Plan,
    profile: &Profile,
    job: &str,
    pods: Pods,
) -> PodTemplateSpec {
    let step = if pods == Pods::Reduce { Step::Reduce } else { Step::Map };
    let (mut parts, role) = if pods == Pods::Batches {
        (Parts::for_batch(spec, plan, job), Role::Batch)
    } else {
        let mut parts = Parts::new(spec);
        // For the link that stands in for a mount of the task's directory.
        parts.add_empty("gaggle", "/gaggle");
        parts.mount_data(&format!("/gaggle/{TASKS}"), TASKS);
        parts.mount_data(&format!("/gaggle/{INPUTS}"), INPUTS).read_only = Some(true);
        parts.mount_data(BATCH_DIRECTORY, &format!("{BATCHES}/{}/{job}", plan.recipe)).read_only = Some(true);
        (parts, Role::Job)
    };
    parts.complete(spec, plan, step, job);
    parts.supervise(Provider::Client, role, &supervisor::settings(spec, plan, step), Vec::new());
    parts.set_from_field(POD_VARIABLE, "metadata.uid");
    parts.set_from_field(ATTEMPT_VARIABLE, &format!("metadata.annotations['{FAILURE_COUNT}']"));
    pod_template(spec, profile, parts)
}

/// Stands in for gaggle's [`LARGE_SHM`]. The kubelet sizes the volume by the pod's memory.
fn add_shared_memory(spec: &Spec, parts: &mut Parts) {
    let is_taken = spec.program.mounts.iter().any(|mount| Path::new(SHM_DIRECTORY).starts_with(&mount.path));
    if parts.annotations.contains_key(LARGE_SHM) && !is_taken {
        parts.add_memory("shm", SHM_DIRECTORY);
    }
}

/// Fits a pod to what the namespace admits.
pub(super) fn pod_template(spec: &Spec, profile: &Profile, mut parts: Parts) -> PodTemplateSpec {
    add_shared_memory(spec, &mut parts);
    let Parts { container, init, mut volumes, provider, .. } = parts;
    let is_restricted = profile.user != User::Any;
    let complete = |mut container: Container| {
        container.image = Some(profile.image.clone());
        // A node's copy of a tag may be outdated.
        let is_pinned = profile.image.contains('@') && !profile.verifies_image;
        container.image_pull_policy = Some(if is_pinned { "IfNotPresent" } else { "Always" }.into());
        if profile.limits.needs_cpu_limit {
            pod::set_limit(&mut container, "cpu", &spec.resources.cpu.text);
        }
        profile.limits.raise(&mut container);
        container.security_context = is_restricted.then(|| core::SecurityContext {
            allow_privilege_escalation: Some(false),
            capabilities: Some(core::Capabilities { drop: Some(vec!["ALL".into()]), add: None }),
            ..Default::default()
        });
        container
    };
    // Otherwise the kubelet would apply `fsGroup` to the files of these claims too.
    for claim in volumes.iter_mut().filter_map(|volume| volume.persistent_volume_claim.as_mut()) {
        claim.read_only = Some(true);
    }
    volumes.push(pod::claim(DATA, &spec.volume));
    let seccomp = core::SeccompProfile { type_: "RuntimeDefault".into(), localhost_profile: None };
    let security = core::PodSecurityContext {
        seccomp_profile: Some(seccomp),
        run_as_non_root: is_restricted.then_some(true),
        run_as_user: (profile.user == User::Substitute).then_some(SUBSTITUTE_ID),
        // A new disk belongs to root. In another claim this would change the group of other people's files.
        fs_group: profile.claim.sets_group.then_some(SUBSTITUTE_ID),
        fs_group_change_policy: profile.claim.sets_group.then(|| "OnRootMismatch".into()),
        ..Default::default()
    };
    let mut pod = PodSpec {
        restart_policy: Some("Never".into()),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        security_context: Some(security),
        affinity: affinity::of(spec, provider),
        node_selector: Some(affinity::selector(spec, provider)),
        volumes: Some(volumes),
        init_containers: Some(init.map(complete).into_iter().collect()),
        containers: vec![complete(Container { name: CONTAINER.into(), ..container })],
        // Clouds taint their GPU nodes, and the helper and the reduce step may have to follow the tasks there.
        tolerations: (spec.resources.gpus > 0).then(|| vec![pod::toleration(GPU, "NoSchedule", None)]),
        ..PodSpec::default()
    };
    let mut metadata = pod::labelled(spec, None);
    if profile.declines_sidecars {
        let requests = NO_SIDECARS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        metadata.labels.get_or_insert_default().extend(requests.clone());
        metadata.annotations = Some(requests.into());
    }
    // The first of these pods may go to any node, and the others follow it.
    if let Some(claim) = &profile.single_node_claim {
        let label = [(SINGLE_NODE.to_owned(), claim.clone())];
        metadata.labels.get_or_insert_default().extend(label.clone());
        let label_selector =
            Some(LabelSelector { match_labels: Some(label.into()), match_expressions: None });
        let topology_key = "kubernetes.io/hostname".into();
        let affinity = pod.affinity.get_or_insert_default().pod_affinity.get_or_insert_default();
        affinity.required_during_scheduling_ignored_during_execution =
            Some(vec![core::PodAffinityTerm { label_selector, topology_key, ..Default::default() }]);
    }
    PodTemplateSpec { metadata: Some(metadata), spec: Some(pod) }
}
