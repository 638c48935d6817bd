//! Runs the pod that installs an environment, and explains its failure.

use crate::cluster::{Api, reason, unique_name};
use crate::inputs::packages::mirrors::Mirrors;
use crate::manifest::environment::{self, CONDA_LOCK, Install, JOB, PIP_HASHES, PIP_LOCK, PROGRESS};
use crate::manifest::job::CONTAINER;
use crate::manifest::pod::pod_as_owner;
use crate::plan::packages::{Lock, job_path};
use crate::runner::interface::Namespace;
use crate::runner::namespace::ApiNamespace;
use crate::runner::waiting::without_preemption;
use crate::spec::Packages;
use crate::store::{Location, SharedVolumes, Store};
use anyhow::{Context, Result, anyhow, ensure};
use axum::http::Method;
use futures::{TryStreamExt, future};
use gaggle_client_base::follow::{follow_one, lines};
use gaggle_client_base::query::Query;
use gaggle_sched::environments::image_name;
use gaggle_workflow::task::{CONDITION, Report};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, OwnerReference, Preconditions};
use serde::Deserialize;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::sync::Notify;

/// Enough for a resolver's explanation.
const LOG_LINES: usize = 60;
/// The lines of a list that a failure names.
const MAX_PLACES: usize = 5;
/// What a command needs to store the lock of a pod that has ended.
const COLLECTED_WITHIN: Duration = Duration::from_secs(10);
/// What setuptools says if it finds none.
const NO_COMPILER: [&str; 2] = ["No such file or directory: 'gcc'", "No such file or directory: 'g++'"];
/// Reasons to wait that need a person.
const STUCK: [&str; 4] = ["ErrImagePull", "ImagePullBackOff", "CreateContainerError", "RunContainerError"];

pub(super) struct Installer<'a> {
    api: Api<'a>,
    /// The name of the job, and of its pod once that may exist, until they are removed.
    own: RefCell<Option<(String, String)>>,
}

/// What is to be installed.
pub(super) struct Order<'a> {
    pub packages: &'a Packages,
    pub lock: Option<&'a Lock>,
    pub pod: &'a str,
    pub architecture: &'a str,
    pub base: &'a BTreeMap<String, String>,
}

impl<'a> Installer<'a> {
    pub(super) fn new(api: Api<'a>) -> Self {
        Self { api, own: RefCell::default() }
    }

    fn directory(&self, job: &str) -> Location {
        Location::root(&self.api.spec.volume).join(job_path(job))
    }

    /// Returns the lock and the image's name; `None` if the pod was lost, or another command has dealt with it.
    /// [`Self::clean_up`] must follow.
    pub(super) async fn run(&self, order: &Order<'_>) -> Result<Option<(Lock, String)>> {
        let Order { packages, lock, architecture, base, .. } = *order;
        let mirrors = Mirrors::read(packages, self.api.events)?;
        let store = SharedVolumes(self.api);
        let own_job = unique_name("map-install");
        self.own.replace(Some((own_job.clone(), order.pod.into())));
        let files = environment::files(packages, &mirrors.channels, lock).into_iter();
        let directory = &self.directory(&own_job);
        let store = &store;
        let write = |(name, text): (&'static str, String)| async move {
            store.write(&directory.join(name), text.into()).await
        };
        future::try_join_all(files.map(write)).await?;
        let wanted =
            environment::pod(self.api.spec, &Install { pod: order.pod, job: &own_job, architecture, base });
        let Some(pod) = self.create_or_find(&wanted).await? else { return Ok(None) };
        let job = job_of(&pod).to_owned();
        let owner = pod_as_owner(pod);
        let uid = owner.uid.clone();
        if job != own_job {
            self.api.events.note("another gaggle map has begun this; waiting for it");
        }
        // Also for another command's pod, since that command may have been killed before this step.
        self.create_secret(&job, owner, mirrors).await?;
        let status = self.follow(order.pod, &uid).await?;
        if job != own_job {
            if self.is_collected(order.pod, &uid).await {
                return Ok(None);
            }
            // Its command is gone, so this one takes over.
            store.remove(directory).await?;
            self.own.replace(Some((job.clone(), order.pod.into())));
        }
        let Some(status) = status else { return Ok(None) };
        // Another command's mirrors may have been wrong.
        let is_disrupted = status.conditions.iter().flatten().any(|it| it.type_ == "DisruptionTarget");
        if status.phase.as_deref() == Some("Failed") && (is_disrupted || job != own_job) {
            return Ok(None);
        }
        if let Some(failure) = self.failure(order, &status).await {
            return Err(failure);
        }
        let lock = self.read_lock(order, &job).await?;
        Ok(Some((lock, image_name(&self.api.client.namespace, &uid))))
    }

    async fn read_lock(&self, order: &Order<'_>, job: &str) -> Result<Lock> {
        let read = async |name| {
            let bytes = SharedVolumes(self.api).read(&self.directory(job).join(name), None).await;
            anyhow::Ok(String::from_utf8(bytes.context("cannot read the versions that were installed")?)?)
        };
        let lock = if let Some(lock) = order.lock {
            lock.clone()
        } else {
            let (conda, pip) = future::try_join(read(CONDA_LOCK), read(PIP_LOCK)).await?;
            Lock::new(order.packages, order.architecture, &conda, &pip)
        };
        Ok(if lock.has_hashes() { lock } else { lock.with_hashes(&read(PIP_HASHES).await?)? })
    }

    /// Whether the command that has created a pod removes it soon.
    async fn is_collected(&self, name: &str, uid: &str) -> bool {
        let pods = self.api.collection::<Pod>();
        let gone = follow_one(&self.api.client.connection, &pods, name, |pod| {
            let is_there = pod.is_some_and(|pod| pod["metadata"]["uid"] == uid);
            Ok(if is_there { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        });
        matches!(tokio::time::timeout(COLLECTED_WITHIN, gone).await, Ok(Ok(())))
    }

    async fn create_or_find(&self, pod: &Pod) -> Result<Option<Pod>> {
        let find_or_create = async || match self.api.create(pod).await {
            exists if reason(&exists) == Some("AlreadyExists") => {
                self.api.get(pod.metadata.name.as_deref().unwrap_or_default()).await
            }
            created => created.map(Some),
        };
        self.api.ride_out(find_or_create).await
    }

    async fn create_secret(&self, job: &str, owner: OwnerReference, mirrors: Mirrors) -> Result<()> {
        let files = mirrors.secret.into_iter().map(|(name, text)| (name.into(), text));
        let mut secret = Secret { string_data: Some(files.collect()), ..Secret::default() };
        secret.metadata.name = Some(job.into());
        secret.metadata.owner_references = Some(vec![owner]);
        match self.api.ride_out(async || self.api.create(&secret).await).await {
            exists if reason(&exists) == Some("AlreadyExists") => Ok(()),
            created => created.map(drop).context("cannot store the settings of pip and conda"),
        }
    }

    /// Shows the pod's progress, and returns its last status. `None` if it is being deleted.
    async fn follow(&self, name: &str, uid: &str) -> Result<Option<PodStatus>> {
        let Api { client, events, .. } = self.api;
        let pods = self.api.collection::<Pod>();
        let started = Notify::new();
        let mut told = BTreeSet::new();
        let ended = follow_one(&client.connection, &pods, name, |pod| {
            let pod = pod.map(Pod::deserialize).transpose()?;
            let Some(pod) = pod.filter(|pod| pod.metadata.uid.as_deref() == Some(uid)) else {
                return Ok(ControlFlow::Break(None));
            };
            // It may still succeed, but its node saves no image then.
            if pod.metadata.deletion_timestamp.is_some() {
                return Ok(ControlFlow::Break(None));
            }
            let status = pod.status.unwrap_or_default();
            if matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
                return Ok(ControlFlow::Break(Some(status)));
            }
            for waiting in containers(&status).filter_map(|it| it.state.as_ref()?.waiting.as_ref()) {
                let is_stuck = STUCK.contains(&waiting.reason.as_deref().unwrap_or_default());
                ensure!(
                    !is_stuck,
                    "the pod cannot start: {}",
                    waiting.message.as_deref().unwrap_or_default()
                );
            }
            let unplaced =
                status.conditions.iter().flatten().find(|it| it.reason.as_deref() == Some("Unschedulable"));
            let why = unplaced.and_then(|condition| condition.message.as_deref()).map(without_preemption);
            if let Some(why) = why.filter(|why| told.insert(why.to_string())) {
                events.note(format!("waiting: {why}"));
            }
            if status.phase.as_deref() == Some("Running") {
                started.notify_one();
            }
            Ok(ControlFlow::Continue(()))
        });
        let show = async {
            started.notified().await;
            let path = Query::default()
                .with("container", CONTAINER)
                .with("follow", "true")
                .on(&format!("{pods}/{name}/log"));
            let mut log = lines(client.connection.stream(Method::GET, &path, "*/*").await?);
            while let Some(line) = log.try_next().await? {
                line.strip_prefix(PROGRESS).into_iter().for_each(|step| events.note(format!("  {step}")));
            }
            anyhow::Ok(())
        };
        // The log only shows progress, so its loss does no harm.
        tokio::select! {
            ended = ended => ended,
            never = async { _ = show.await; future::pending().await } => never,
        }
    }

    /// Why a pod that has ended has made no image.
    async fn failure(&self, order: &Order<'_>, status: &PodStatus) -> Option<anyhow::Error> {
        let report = status.conditions.iter().flatten().find(|condition| condition.type_ == CONDITION);
        let report = report.and_then(|report| serde_json::from_str::<Report>(report.message.as_ref()?).ok());
        if status.phase.as_deref() == Some("Succeeded") {
            let error = report.map_or(Some("it reports nothing".into()), |report| report.error)?;
            return Some(anyhow!("the node could not save the image: {error}"));
        }
        let Api { events, spec, .. } = self.api;
        let log = ApiNamespace::new(self.api).log(order.pod, LOG_LINES).await.unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let explanation = explanation(&log);
        explanation.iter().for_each(|line| events.note(format!("    {line}")));
        let ends = containers(status).filter_map(|it| it.state.as_ref()?.terminated.as_ref());
        let end = ends.into_iter().find(|end| end.exit_code != 0);
        let named = suspects(order.packages, &explanation.join("\n"));
        Some(match (status.message.as_ref().or(end.and_then(|end| end.message.as_ref())), end) {
            (_, Some(end)) if end.reason.as_deref() == Some("OOMKilled") => {
                anyhow!("the installer ran out of memory; pass a larger --memory once")
            }
            (Some(message), _) => anyhow!("{message}"),
            _ if NO_COMPILER.iter().any(|sign| log.contains(sign)) => anyhow!(
                "building {} needs a compiler. Choose a version or a --python that has a wheel, take the package from conda \
                 in an environment.yml, or name a base with a compiler with --image",
                named.first().map_or("a package", String::as_str)
            ),
            _ if order.lock.is_some() => {
                anyhow!(
                    "see the installer's message above. If a locked version is gone or was rebuilt, pass --update-lock"
                )
            }
            _ if !named.is_empty() => anyhow!("the installer's message above names {}", named.join(", ")),
            _ if spec.software.has_image => {
                anyhow!("see the installer's message above, from the image {}", spec.program.image)
            }
            _ => anyhow!("see the installer's message above"),
        })
    }

    /// Deletes the pod and its files, unless they are another command's. The Secret goes with the pod.
    pub(super) async fn clean_up(&self) -> Result<()> {
        let Some((job, name)) = self.own.borrow().clone() else { return Ok(()) };
        if let Some(pod) = self.api.get::<Pod>(&name).await?.filter(|pod| job_of(pod) == job) {
            let preconditions = Some(Preconditions { uid: pod.metadata.uid, resource_version: None });
            let at_once =
                DeleteOptions { grace_period_seconds: Some(0), preconditions, ..Default::default() };
            match self.api.delete::<Pod>(&name, at_once).await {
                replaced if reason(&replaced) == Some("Conflict") => {}
                deleted => deleted?,
            }
        }
        SharedVolumes(self.api).remove(&self.directory(&job)).await?;
        self.own.take();
        Ok(())
    }
}

fn job_of(pod: &Pod) -> &str {
    pod.metadata.labels.as_ref().and_then(|labels| labels.get(JOB)).map_or("", String::as_str)
}

fn containers(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses).flatten()
}

/// The log of the last step, from its first error on.
fn explanation(log: &str) -> Vec<&str> {
    // uv warns of empty lists of options and constraints.
    let lines: Vec<_> =
        log.lines().filter(|line| !line.ends_with("does not contain any dependencies")).collect();
    let step = lines.rsplit(|line| line.starts_with(PROGRESS)).next().unwrap_or_default();
    let is_error =
        |line: &&str| ["error", "critical", "×"].iter().any(|word| line.trim_start().starts_with(word));
    step[step.iter().position(is_error).unwrap_or(0)..].to_vec()
}

/// The lines of the list whose packages a message names.
fn suspects(packages: &Packages, message: &str) -> Vec<String> {
    let words: BTreeSet<_> = message.split(|c: char| !c.is_alphanumeric() && !"-_".contains(c)).collect();
    let named = packages.conda.iter().chain(&packages.pip).filter(|it| words.contains(&*it.name));
    named.take(MAX_PLACES).map(|it| format!("{} ({})", it.name, it.place)).collect()
}
