//! What the pods of Workflows and Jobs have in common: mounts, resources and annotations.

use super::script::{
    self, BATCH_DIRECTORY, IN_PLACE_DIRECTORY, SCRATCH_DIRECTORY, STORED_DIRECTORY, TASK_DIRECTORY,
    VOLUMES_DIRECTORY,
};
use super::{affinity, variables, zone};
use crate::plan::layout::{BATCHES, INCLUDES, INPUTS, REFERENCES, TASKS};
use crate::plan::{Image, Placement, Plan, Provider, Step, quote, sizing};
use crate::spec::Spec;
use gaggle_base::pods::LARGE_SHM;
use gaggle_sched::images::{PINS, Pins};
use gaggle_sched::required_paths::REQUIRE;
use gaggle_sched::scheduler::{READS, USER};
use gaggle_sched::storage::FAIL_WHEN_FULL;
use gaggle_worker::paths;
use gaggle_worker::settings::{NODE_VARIABLE, SUBMISSION_VARIABLE};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::core::v1::{
    Container, EnvVar, Pod, PodSpec, ResourceRequirements, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use std::collections::{BTreeMap, BTreeSet};

/// The label of Workflows, Jobs and claims with the volume's name.
pub(crate) const LABEL: &str = "gaggle.dev/map";
/// The annotation of a Workflow of workers, or of a Job, with its [recipe](Plan::recipe).
pub(crate) const RECIPE: &str = "gaggle.dev/map-recipe";
/// The pod's volume of the run.
pub(crate) const DATA: &str = "data";
pub(crate) const TRIAL_CONTAINER: &str = "pull";
/// The pod's volume of the Secret.
pub(crate) const SECRETS: &str = "secrets";
/// The pod's volume of the inputs that are read in place.
pub(crate) const IN_PLACE: &str = "in-place";
pub(crate) const GPU: &str = "nvidia.com/gpu";
/// Finished Workflows and Jobs are kept for their logs. Results outlive them.
pub(crate) const KEPT_SECONDS: i32 = 7 * 86_400;
const MAX_SHOWN_CHARS: usize = 1000;

/// A pod, without the volume [`DATA`].
#[derive(Default)]
pub(crate) struct Parts {
    pub container: Container,
    pub init: Option<Container>,
    pub volumes: Vec<Volume>,
    pub annotations: BTreeMap<String, String>,
    /// Set if it runs the worker's program.
    pub provider: Option<Provider>,
}

impl Parts {
    /// The parts that decide where a task runs.
    pub(crate) fn new(spec: &Spec) -> Self {
        let memory = spec.resources.memory.as_ref().map(|memory| ("memory", memory.text.as_str()));
        let requests =
            Some(quantities(memory.into_iter().chain([("cpu", spec.resources.cpu.text.as_str())])));
        let limits = memory.map(|memory| quantities([memory]));
        let mut pod = Self::default();
        pod.container.image = Some(spec.program.image.clone());
        pod.container.image_pull_policy = Some("IfNotPresent".into());
        pod.container.resources = Some(ResourceRequirements { requests, limits, claims: None });
        pod.container.volume_mounts = Some(Vec::new());
        for (index, given) in spec.program.mounts.iter().enumerate() {
            let name = format!("host-{index}");
            let source =
                core::HostPathVolumeSource { path: given.host_path.clone(), type_: Some("Directory".into()) };
            let mount = pod.mount(&name, &given.path);
            mount.read_only = Some(!given.is_writable);
            // With propagation the container sees what autofs mounts later.
            mount.mount_propagation = Some("HostToContainer".into());
            pod.volumes.push(Volume { name, host_path: Some(source), ..Volume::default() });
            pod.annotations.insert(REQUIRE.into(), "true".into());
        }
        pod
    }

    /// With the mounts of a worker or batch of the Workflow or Job `owner`.
    pub(crate) fn for_batch(spec: &Spec, plan: &Plan, owner: &str) -> Self {
        let mut pod = Self::new(spec);
        pod.add_empty("task", TASK_DIRECTORY);
        // It has only links and small files. On a disk, making and removing those takes much of a short task's time.
        pod.add_memory(INPUTS, paths::INPUTS);
        pod.mount_data(BATCH_DIRECTORY, &format!("{BATCHES}/{}/{owner}", plan.recipe));
        pod.mount_data(STORED_DIRECTORY, INPUTS).read_only = Some(true);
        pod.mount_data(paths::RESULTS, TASKS);
        pod
    }

    pub(crate) fn mount(&mut self, volume: &str, path: &str) -> &mut VolumeMount {
        self.container.volume_mounts.get_or_insert_default().push_mut(mount(volume, path))
    }

    /// Mounts a directory of the run's volume.
    pub(crate) fn mount_data(&mut self, path: &str, directory: &str) -> &mut VolumeMount {
        let mount = self.mount(DATA, path);
        mount.sub_path = Some(directory.into());
        mount
    }

    pub(crate) fn add_empty(&mut self, name: &str, path: &str) {
        self.volumes.push(empty_dir(name));
        self.mount(name, path);
    }

    /// The same in memory, of which the pod's limit sets the size.
    pub(crate) fn add_memory(&mut self, name: &str, path: &str) {
        let empty_dir = Some(core::EmptyDirVolumeSource { medium: Some("Memory".into()), size_limit: None });
        self.volumes.push(Volume { name: name.into(), empty_dir, ..Volume::default() });
        self.mount(name, path);
    }

    /// Sets a variable.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        let variable = EnvVar { name: name.into(), value: Some(value.into()), value_from: None };
        self.container.env.get_or_insert_default().push(variable);
    }

    /// Sets a variable to a field of the pod.
    pub(crate) fn set_from_field(&mut self, name: &str, path: &str) {
        let field_ref = Some(core::ObjectFieldSelector { field_path: path.into(), api_version: None });
        let value_from = Some(core::EnvVarSource { field_ref, ..Default::default() });
        self.container.env.get_or_insert_default().push(EnvVar {
            name: name.into(),
            value: None,
            value_from,
        });
    }

    /// Adds the Secret of this name, if the container's variables or `needs_files` call for it.
    pub(super) fn add_secret(&mut self, spec: &Spec, name: &str, needs_files: bool) {
        let has_variables = variables::script(&spec.program).is_some();
        if has_variables {
            let mount = self.mount(SECRETS, variables::PATH);
            (mount.sub_path, mount.read_only) = (Some(variables::KEY.into()), Some(true));
        }
        if has_variables || needs_files {
            let secret =
                Some(core::SecretVolumeSource { secret_name: Some(name.into()), ..Default::default() });
            self.volumes.push(Volume { name: SECRETS.into(), secret, ..Volume::default() });
        }
    }

    /// Mounts the volumes that hold inputs.
    pub(crate) fn add_input_volumes(&mut self, spec: &Spec, volumes: BTreeSet<&String>) {
        for (index, volume) in volumes.into_iter().enumerate() {
            let name = if *volume == spec.volume { DATA.into() } else { format!("inputs-{index}") };
            self.mount(&name, &format!("{VOLUMES_DIRECTORY}/{volume}")).read_only = Some(true);
            self.volumes.extend((name != DATA).then(|| claim(&name, volume)));
        }
    }

    /// Names the image, and pins its builds.
    pub(crate) fn use_image(&mut self, spec: &Spec, image: &Image) {
        let name = image.name(&spec.program);
        self.container.image = Some(name.clone());
        if !image.builds.is_empty() {
            let pins = Pins::from([(name.clone(), image.builds.clone())]);
            self.annotations.insert(PINS.into(), serde_json::json!(pins).to_string());
        }
    }

    /// Adds what all pods of a run have.
    pub(crate) fn complete(&mut self, spec: &Spec, plan: &Plan, step: Step, owner: &str) {
        self.use_image(spec, &plan.image);
        self.add_empty("work", paths::WORK);
        if step == Step::Reduce {
            self.add_empty("scratch", SCRATCH_DIRECTORY);
        }
        self.set(SUBMISSION_VARIABLE, owner);
        variables::public(&spec.program).for_each(|(name, value)| self.set(name, &script::literal(value)));
        self.set_from_field(NODE_VARIABLE, "spec.nodeName");
        self.set("GAGGLE_CPUS", &spec.resources.cpu.value.unsigned_abs().div_ceil(1000).max(1).to_string());
        if let Some((name, value)) = plan.image.findings.locale(&spec.program) {
            self.set(name, value);
        }
        // Python would keep its log back. A result is better written in blocks.
        if plan.command.writes_output(step) {
            self.set("PYTHONUNBUFFERED", "1");
        }
        if let Some((volume, mount)) = zone::mount(&spec.program) {
            self.volumes.push(volume);
            self.container.volume_mounts.get_or_insert_default().push(mount);
        }
        self.annotations.insert(LARGE_SHM.into(), "true".into());
        // The reduce step has the references, but no inputs.
        let tasks = plan.tasks.iter().filter(|_| step == Step::Map).map(Some);
        let files = tasks.chain([None]).flat_map(|task| plan.in_volumes(task));
        self.add_input_volumes(spec, files.map(|file| &file.volume).collect());
        if plan.uploaded_references().next().is_some() {
            self.mount_data(&format!("/gaggle/{REFERENCES}"), REFERENCES).read_only = Some(true);
        }
        let has_local_reference = plan.files.references.iter().any(|input| input.is_local());
        if plan.reads_in_place() && (step == Step::Map || has_local_reference) {
            self.mount(IN_PLACE, IN_PLACE_DIRECTORY).read_only = Some(true);
            self.volumes.push(claim(IN_PLACE, owner));
        }
        self.add_secret(spec, owner, !spec.program.secrets.is_empty());
        if !spec.program.secrets.is_empty() {
            let mounts = vec![mount(SECRETS, "/gaggle/secrets"), mount("private", "/gaggle/private")];
            self.init = Some(Container {
                name: SECRETS.into(),
                command: Some(vec!["sh".into(), "-c".into(), script::inline("copy-secrets", &[])]),
                volume_mounts: Some(mounts),
                ..self.container.clone()
            });
            self.volumes.push(empty_dir("private"));
        }
        for (index, secret) in spec.program.secrets.iter().enumerate() {
            self.mount("private", &secret.path).sub_path = Some(index.to_string());
        }
        if let Some((hash, _)) = plan.files.working_directory(step) {
            self.mount_data(paths::INCLUDE, &format!("{INCLUDES}/{hash}")).read_only = Some(true);
            self.container.working_dir = Some(paths::WORK.into());
        }
        if spec.resources.gpus > 0 && step == Step::Map {
            set_limit(&mut self.container, GPU, &spec.resources.gpus.to_string());
        }
        // With this annotation, reads of included files and of results also wait for nodes that are off.
        self.annotations.insert(READS.into(), String::new());
        self.annotations.insert(FAIL_WHEN_FULL.into(), "true".into());
    }

    /// `name` is the script's `$0`.
    pub(crate) fn run(&mut self, name: &str, script: &str, arguments: Vec<String>) {
        self.container.command = Some(vec!["sh".into(), "-c".into(), script.replace('$', "$$"), name.into()]);
        self.container.args = Some(arguments);
    }
}

fn mount(volume: &str, path: &str) -> VolumeMount {
    VolumeMount { name: volume.into(), mount_path: path.into(), ..VolumeMount::default() }
}

fn empty_dir(name: &str) -> Volume {
    Volume { name: name.into(), empty_dir: Some(Default::default()), ..Volume::default() }
}

pub(crate) fn claim(name: &str, claim: &str) -> Volume {
    let source = core::PersistentVolumeClaimVolumeSource { claim_name: claim.into(), read_only: None };
    Volume { name: name.into(), persistent_volume_claim: Some(source), ..Volume::default() }
}

pub(crate) fn quantities<'a>(
    amounts: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<String, Quantity> {
    amounts.into_iter().map(|(name, amount)| (name.into(), Quantity(amount.into()))).collect()
}

pub(crate) fn set_limit(container: &mut Container, name: &str, amount: &str) {
    let resources = container.resources.get_or_insert_default();
    resources.limits.get_or_insert_default().extend(quantities([(name, amount)]));
}

/// Gives a pod the memory that `--memory auto` has chosen.
pub(crate) fn resize(container: &mut Container, placement: &Placement) {
    let Some(size) = placement.memory.map(sizing::quantity) else { return };
    set_limit(container, "memory", &size);
    container
        .resources
        .get_or_insert_default()
        .requests
        .get_or_insert_default()
        .extend(quantities([("memory", &*size)]));
}

pub(crate) fn toleration(key: &str, effect: &str, toleration_seconds: Option<i64>) -> core::Toleration {
    let exists = core::Toleration { operator: Some("Exists".into()), ..Default::default() };
    core::Toleration { key: Some(key.into()), effect: Some(effect.into()), toleration_seconds, ..exists }
}

/// Metadata with the label [`LABEL`].
pub(crate) fn labelled(spec: &Spec, name: Option<&str>) -> ObjectMeta {
    let labels = Some([(LABEL.into(), spec.volume.clone())].into());
    ObjectMeta { name: name.map(Into::into), labels, ..ObjectMeta::default() }
}

/// For objects that end with a pod that has been created.
pub(crate) fn pod_as_owner(pod: Pod) -> OwnerReference {
    let (name, uid) = (pod.metadata.name.unwrap_or_default(), pod.metadata.uid.unwrap_or_default());
    OwnerReference { api_version: "v1".into(), kind: "Pod".into(), name, uid, ..Default::default() }
}

/// As a user would type it.
pub(crate) fn command_line(words: &[String]) -> String {
    let is_plain = |word: &str| word.chars().all(|c| c.is_alphanumeric() || "{}._-+/:=,@%".contains(c));
    let words = words.iter().map(|word| match !word.is_empty() && is_plain(word) {
        true => word.clone(),
        false => String::from_utf8_lossy(&quote(word.as_bytes())).into(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// What the dashboard shows of a Workflow or Job.
pub(crate) fn annotations(spec: &Spec) -> BTreeMap<String, String> {
    let command = ("gaggle.dev/command", Some(command_line(&spec.program.command)));
    // The API replaces the user with the name in a token. Those who share the administrator's differ by their login.
    let given =
        [command, ("workflows.argoproj.io/title", spec.name.clone()), (USER, spec.host.login.clone())];
    let given = given.into_iter().filter_map(|(name, value)| Some((name, value?)));
    given.map(|(name, value)| (name.into(), format!("{value:.MAX_SHOWN_CHARS$}"))).collect()
}

/// A pod that does nothing, on a node that could run a task.
pub(crate) fn trial(spec: &Spec, name: &str) -> Pod {
    let mut parts = Parts::new(spec);
    parts.container.name = TRIAL_CONTAINER.into();
    parts.container.command = Some(["sh", "-c", ":"].map(String::from).into());
    single(spec, name, parts)
}

/// A pod without a Workflow, on gaggle.
pub(crate) fn single(spec: &Spec, name: &str, parts: Parts) -> Pod {
    let Parts { container, init, volumes, annotations, provider } = parts;
    let pod = PodSpec {
        restart_policy: Some("Never".into()),
        init_containers: init.map(|init| vec![init]),
        containers: vec![container],
        volumes: Some(volumes),
        affinity: affinity::of(spec, provider),
        node_selector: Some(affinity::selector(spec, provider)),
        ..PodSpec::default()
    };
    let metadata =
        ObjectMeta { name: Some(name.into()), annotations: Some(annotations), ..Default::default() };
    Pod { metadata, spec: Some(pod), status: None }
}
