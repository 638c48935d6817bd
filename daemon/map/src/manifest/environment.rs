//! The pod that installs an environment, and its files. `shell/install.sh` describes them.

use super::job::CONTAINER;
use super::pod::{self, DATA, Parts, SECRETS};
use crate::plan::packages::{Lock, job_path};
use crate::spec::{Format, Packages, Requirement, Spec};
use gaggle_sched::environments::{BASE_IMAGE, BUILDER_LABEL, DIRECTORY, INSTALLERS_IMAGE, SAVE};
use gaggle_sched::images::{PINS, Pins};
use k8s_openapi::api::core::v1::{Container, Pod, SecretVolumeSource, Volume};
use std::collections::BTreeMap;

/// The label of the pod with the name of its Secret and of its directory.
pub(crate) const JOB: &str = "gaggle.dev/map-install";
/// Begins the lines of its log that say what it does.
pub(crate) const PROGRESS: &str = "gaggle: ";
pub(crate) const CONDA_LOCK: &str = "conda.lock";
pub(crate) const PIP_LOCK: &str = "pip.lock";
pub(crate) const PIP_HASHES: &str = "pylock.toml";

const SCRIPT: &str = include_str!("shell/install.sh");
const JOB_DIRECTORY: &str = "/gaggle/job";
const PRIVATE_DIRECTORY: &str = "/gaggle/private";
const COPY_INSTALLERS: &str = "cp /installers/* /to && { cat /etc/ssl/certs/*.crt || :; } > /to/certificates";
/// Tried first, since the newest Python lacks wheels for the older versions that `pip freeze` names.
const DEFAULT_PYTHON: &str = "3.12.*";
/// What micromamba may need for conda-forge's index.
const MIN_MEMORY_LIMIT: (i128, &str) = (2 << 30, "2Gi");
/// Ends a pod that hangs after its client has gone.
const MAX_SECONDS: i64 = 6 * 3600;

/// One installation.
pub(crate) struct Install<'a> {
    /// Equal for commands that want the same environment, so that they share the pod.
    pub pod: &'a str,
    pub job: &'a str,
    pub architecture: &'a str,
    /// The builds of the base image. Empty for the default one.
    pub base: &'a BTreeMap<String, String>,
}

pub(crate) fn pod(spec: &Spec, install: &Install<'_>) -> Pod {
    let mut parts = Parts::default();
    parts.add_empty("installers", "/to");
    let cpu = if spec.resources.cpu.value < 1000 { &spec.resources.cpu.text } else { "1" };
    let memory = spec.resources.memory.as_ref();
    let requests = memory.map(|memory| ("memory", memory.text.as_str())).into_iter().chain([("cpu", cpu)]);
    parts.container.resources.get_or_insert_default().requests = Some(pod::quantities(requests));
    if let Some(memory) = memory {
        let (least, text) = MIN_MEMORY_LIMIT;
        pod::set_limit(
            &mut parts.container,
            "memory",
            if memory.value < least { text } else { &memory.text },
        );
    }
    // With Always, a node makes these two again if its files have changed.
    parts.init = Some(Container {
        name: "installers".into(),
        image: Some(INSTALLERS_IMAGE.into()),
        image_pull_policy: Some("Always".into()),
        command: Some(["sh", "-c", COPY_INSTALLERS].map(String::from).into()),
        volume_mounts: parts.container.volume_mounts.take(),
        ..parts.container.clone()
    });
    let base = &spec.program.image;
    parts.container.name = CONTAINER.into();
    parts.container.image = Some(base.clone());
    parts.container.image_pull_policy =
        Some(if base == BASE_IMAGE { "Always" } else { "IfNotPresent" }.into());
    parts.mount("installers", "/installers");
    parts.add_empty("environment", DIRECTORY);
    parts.mount_data(JOB_DIRECTORY, &job_path(install.job));
    parts.mount(SECRETS, PRIVATE_DIRECTORY);
    let secret = Some(SecretVolumeSource { secret_name: Some(install.job.into()), ..Default::default() });
    parts.volumes.extend([
        Volume { name: SECRETS.into(), secret, ..Volume::default() },
        pod::claim(DATA, &spec.volume),
    ]);
    parts.run("install", SCRIPT, [DIRECTORY, JOB_DIRECTORY, PRIVATE_DIRECTORY].map(String::from).into());
    parts.annotations.extend(pod::annotations(spec).into_iter().chain([(SAVE.into(), "true".into())]));
    if !install.base.is_empty() {
        let pins = Pins::from([(base.clone(), install.base.clone())]);
        parts.annotations.insert(PINS.into(), serde_json::json!(pins).to_string());
    }
    let mut pod = pod::single(spec, install.pod, parts);
    pod.metadata.labels = Some([(JOB.into(), install.job.into())].into());
    let inner = pod.spec.get_or_insert_default();
    // --on is for the tasks.
    let labels = [(BUILDER_LABEL, "true"), ("kubernetes.io/arch", install.architecture)];
    inner.node_selector = Some(labels.map(|(name, value)| (name.into(), value.into())).into());
    inner.affinity = None;
    inner.tolerations = Some(vec![pod::toleration("node.kubernetes.io/unreachable", "NoExecute", Some(0))]);
    // Its shell ignores SIGTERM.
    inner.termination_grace_period_seconds = Some(1);
    inner.automount_service_account_token = Some(false);
    inner.active_deadline_seconds = Some(MAX_SECONDS);
    pod
}

fn lines<T: AsRef<str>>(lines: impl IntoIterator<Item = T>) -> String {
    lines.into_iter().map(|line| format!("{}\n", line.as_ref())).collect()
}

/// The pod's directory, by file name. `channels` are the user's own, for a list that names none.
pub(crate) fn files(
    packages: &Packages,
    channels: &[String],
    lock: Option<&Lock>,
) -> Vec<(&'static str, String)> {
    let texts = |list: &[Requirement]| lines(list.iter().map(|requirement| &requirement.text));
    let default = ["conda-forge".to_owned()];
    let channels =
        [&packages.channels, channels].into_iter().find(|list| !list.is_empty()).unwrap_or(&default);
    let wanted = packages.python.as_deref().unwrap_or(">=3");
    let mut files = vec![
        ("conda.txt", texts(&packages.conda)),
        ("channels", lines(channels)),
        ("requirements.txt", texts(&packages.pip)),
        ("options.txt", lines(&packages.options)),
        ("constraints.txt", lines(&packages.constraints)),
        ("variables", lines(&packages.variables)),
        ("python-of-image", lines([wanted])),
        ("python", lines([&format!("=={DEFAULT_PYTHON},{wanted}"), wanted])),
    ];
    if let Some(lock) = lock {
        let explicit = lines(["@EXPLICIT"].into_iter().chain(lock.conda.iter().map(String::as_str)));
        let conda = if lock.conda.is_empty() { String::new() } else { explicit };
        files.extend([("locked", String::new()), (CONDA_LOCK, conda), (PIP_LOCK, lock.pip.clone())]);
    }
    files
}

/// How to do without `--packages`, for a cluster that cannot save an image.
pub(crate) fn recipe(packages: &Packages) -> String {
    let (export, name) = match packages.format {
        Format::Pixi => {
            ("pixi workspace export conda-environment environment.yml\n", "environment.yml".into())
        }
        _ => ("", packages.file.file_name().unwrap_or_default().to_string_lossy()),
    };
    let (base, install) = match packages.format {
        Format::Requirements => ("python:3.12", "pip install -r /tmp/packages.txt"),
        Format::Script => ("python:3.12", "pip install uv && uv pip install --system -r /tmp/packages.py"),
        Format::Pyproject => {
            ("python:3.12", "pip install uv && uv pip install --system -r /tmp/pyproject.toml")
        }
        Format::Conda | Format::Pixi => {
            ("condaforge/miniforge3", "conda env update -n base -f /tmp/packages.yml")
        }
    };
    let copy = serde_json::json!([name, install.rsplit(' ').next()]);
    format!(
        "{export}docker build -t REGISTRY/NAME:1 -f - . << 'END'\nFROM {base}\nCOPY {copy}\nRUN {install}\nEND\n\
         docker push REGISTRY/NAME:1"
    )
}
