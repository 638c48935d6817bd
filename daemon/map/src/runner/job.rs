//! The runner on Kubernetes: each submission is an Indexed Job, and so is the reduce step.

use super::follow::Follower;
use super::interface::Runner;
use super::tracker::{Followed, Tracker, attempt_of, ending, index_of};
use super::trial::{Trials, check_entrypoint};
use super::{admission, entrypoint, zone};
use crate::cluster::{Admission, Api, Helper, JOB_NAME, is_transient, reason, status};
use crate::manifest::builds;
use crate::manifest::job::{self, Profile, WORK};
use crate::manifest::pod::{LABEL, RECIPE, SECRETS};
use crate::plan::decide::Division;
use crate::plan::{History, Image, Kind, Lifecycle, Plan, Pods, Provider, State, Submission, Task, Work};
use crate::spec::Mode;
use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use gaggle_client_base::connection::JSON;
use gaggle_client_base::text::printable;
use gaggle_client_base::workflow::POLL;
use gaggle_worker::BUILDS;
use gaggle_workflow::record::Phase;
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;

/// Of one Job. Each pod reads the task list up to its own line.
const MAX_PODS: usize = 10_000;
/// Jobs that may lose the pod of one task. A cluster that deletes failed pods would otherwise get the same tasks for ever.
const MAX_LOSSES: u32 = 3;

pub(crate) struct Jobs<'a> {
    api: Api<'a>,
    helper: &'a Helper<'a>,
    trials: Trials<'a>,
    /// How often each task's pod was lost, by key.
    losses: RefCell<HashMap<String, u32>>,
}

impl<'a> Jobs<'a> {
    pub(crate) fn new(helper: &'a Helper<'a>) -> Self {
        Self { api: helper.api, helper, trials: Trials::new(helper.api), losses: RefCell::default() }
    }

    /// Ends the pods whose tasks have ended. Unlike deletion, this keeps their logs.
    async fn stop_sidecars(&self, tracker: &RefCell<Tracker>) -> Result<Infallible> {
        loop {
            tokio::time::sleep(POLL).await;
            let lingering = std::mem::take(&mut tracker.borrow_mut().lingering);
            for pod in lingering {
                match self.api.expire::<Pod>(&pod).await {
                    Err(error) if is_transient(&error) => _ = tracker.borrow_mut().lingering.insert(pod),
                    gone if reason(&gone) == Some("NotFound") => {}
                    stopped => stopped.with_context(|| format!("cannot stop the sidecars of {pod}"))?,
                }
            }
        }
    }

    /// How many of these pods one Job may have.
    async fn room_for(&self, pods: usize) -> Result<usize> {
        let Some(quota) = self.helper.profile().limits.max_pods else { return Ok(MAX_PODS) };
        // A Job keeps the pod of each attempt.
        let attempts = usize::from(self.api.spec.policy.retries) + 1;
        let room = self.api.room_for_pods(quota, pods.max(1) * attempts).await?;
        // After --detach nothing submits the rest, so that run keeps no room for retries.
        let attempts = if self.api.spec.policy.mode == Mode::Detach { 1 } else { attempts };
        Ok((room / attempts).clamp(1, MAX_PODS))
    }

    /// Whether the task or batch at this index has been lost too often to be submitted again.
    fn gives_up(&self, submission: &Submission, index: usize, key: &str) -> bool {
        let task = submission.members.as_ref().and_then(|members| members.get(index)?.last());
        let mut losses = self.losses.borrow_mut();
        let count = losses.entry(task.map_or(key, String::as_str).into()).or_default();
        *count += 1;
        *count > MAX_LOSSES
    }

    fn submission(&self, job: Job) -> Submission {
        let stage = status::lifecycle(&job);
        let mut annotations = job.metadata.annotations.unwrap_or_default();
        let is_work = |pods: &Pods| annotations.get(WORK).is_some_and(|work| work == pods.name());
        let name = job.metadata.name.unwrap_or_default();
        let uid = job.metadata.uid.unwrap_or_default();
        let spec = job.spec.unwrap_or_default();
        let volumes = spec.template.spec.and_then(|pod| pod.volumes).unwrap_or_default();
        let api_version = Job::API_VERSION.into();
        Submission {
            stop_command: format!("kubectl delete job -n {} {name}", self.api.client.namespace),
            object: OwnerReference { api_version, kind: Job::KIND.into(), name, uid, ..Default::default() },
            created: job.metadata.creation_timestamp.map(|time| time.0),
            stage,
            pods: [Pods::Batches, Pods::Reduce].into_iter().find(is_work).unwrap_or_default(),
            recipe: annotations.remove(RECIPE),
            retries: spec.backoff_limit_per_index.unwrap_or_default().unsigned_abs(),
            has_secret: volumes.iter().any(|it| it.name == SECRETS),
            ..Submission::default()
        }
    }
}

#[async_trait(?Send)]
impl Runner for Jobs<'_> {
    async fn open(&self) -> Result<(Image, String)> {
        let mut image = self.helper.start(BTreeSet::new()).await?;
        let profile = self.helper.profile();
        image.entrypoint = entrypoint::find(self.api.spec, &image, &self.trials, &profile).await?;
        self.trials.examine(&mut image, Some(&profile), async { Ok(()) }).await?;
        Ok((image, profile.claim.uid))
    }

    async fn check(&self, plan: &Plan, _: Option<&str>) -> Result<()> {
        let spec = self.api.spec;
        check_entrypoint(spec, plan)?;
        builds::require(&BUILDS, &self.helper.machine().await?)?;
        let Admission::Refused(why) = admission::fit(self.helper, plan).await? else {
            zone::provide(self.api).await?;
            return self.helper.make_room().await;
        };
        let advice = match &spec.resources.memory {
            _ if why.contains("hostPath") => ". Leave out --mount, or --include the files",
            None if why.contains("memory") => ". Pass --memory",
            _ => "",
        };
        bail!("the cluster refuses the tasks' pods: {}{advice}", printable(&why))
    }

    fn pod_profile(&self) -> Option<Profile> {
        Some(self.helper.profile())
    }

    fn shares_files(&self) -> bool {
        self.api.spec.policy.batch.is_some()
    }

    async fn list(&self) -> Result<Vec<Submission>> {
        let add = |all: &mut Vec<_>, job| all.push(self.submission(job));
        self.api.fold(&format!("{LABEL}={}", self.api.spec.volume), "", add).await
    }

    async fn states(&self, _: &str) -> Result<Option<HashMap<String, State>>> {
        Ok(Some(HashMap::new()))
    }

    async fn divide<'a>(&self, _: &Plan, tasks: &[&'a Task]) -> Result<Division<'a>> {
        let spec = self.api.spec;
        let size = spec.policy.batch.map_or(1, |size| size.of_each(tasks.len(), job::parallelism(spec)));
        let room = self.room_for(tasks.len().div_ceil(size)).await?;
        let groups = tasks.chunks(size).take(room).map(<[_]>::to_vec).collect();
        let pods = if spec.policy.batch.is_some() { Pods::Batches } else { Pods::Tasks };
        Ok(Division { kind: Kind::Job, pods, provider: Provider::Client, groups })
    }

    async fn submit(&self, plan: &Plan, work: &Work<'_>) -> Result<Submission> {
        let job = job::job(self.api.spec, plan, &self.helper.profile(), work);
        Ok(self.submission(self.api.create_within_quota(&job).await?))
    }

    /// A Job counts a deleted pod as failed. Its task gets no state, and so runs again in the next Job.
    async fn follow(&self, followed: Followed<'_>) -> Result<History> {
        let Followed { plan, submission, tracker } = followed;
        let name = submission.name();
        let path = format!("{}/{name}", self.api.collection::<Job>());
        let ended = async || {
            let job = serde_json::from_value(self.api.client.connection.get(&path, JSON).await?)?;
            Ok(Some(job).filter(|job| status::lifecycle(job) == Lifecycle::Finished))
        };
        let why_no_pod = async || {
            let event =
                self.api.warning(name).await?.filter(|event| event.reason.as_deref() == Some("FailedCreate"));
            // Before this stands the name of a pod, which differs each time.
            let cause = |message: String| Some(message.rsplit("is forbidden: ").next()?.to_owned());
            Ok(event.and_then(|event| cause(event.message?)))
        };
        tracker.borrow_mut().indexed = submission.pod_keys().cloned().collect();
        let follower = Follower { api: self.api, followed, label: JOB_NAME };
        let job = tokio::select! {
            job = follower.run(ended, why_no_pod) => job?,
            Err(error) = self.stop_sidecars(tracker) => return Err(error),
        };
        let mut history = tracker.borrow().history(plan);
        if status::is_stopped(&job) {
            history.stop = Some(format!("{name} was stopped"));
            history.restarts.clear();
        }
        let add = |endings: &mut Endings, pod| endings.add(pod, submission.retries);
        let Endings { memory_limit, mut failures, succeeded } =
            self.api.fold(&format!("{JOB_NAME}={name}"), "", add).await?;
        history.default_memory = memory_limit.filter(|_| self.api.spec.resources.memory.is_none());
        let mut completed = status::completed_indexes(&job);
        completed.extend(succeeded);
        for (index, key) in submission.pod_keys().enumerate() {
            let state = if completed.contains(&index) {
                State { phase: Phase::Succeeded, ..State::default() }
            } else if let Some(state) = failures.remove(&index) {
                state
            } else if history.stop.is_some() {
                State::default()
            } else if self.gives_up(submission, index, key) {
                let message =
                    "its pods were deleted or turned away again and again; see `kubectl get events`".into();
                State { phase: Phase::Failed, message, ..State::default() }
            } else {
                continue;
            };
            history.states.insert(key.clone(), state);
        }
        Ok(history)
    }

    /// Unlike deletion, this keeps the Job until its pods have ended, and the logs of finished ones.
    async fn stop(&self, name: &str) -> Result<()> {
        self.api.expire::<Job>(name).await
    }

    async fn close(&self) -> Result<()> {
        self.trials.clean_up().await
    }
}

/// What the pods of a finished Job say and the Job does not.
#[derive(Default)]
struct Endings {
    memory_limit: Option<String>,
    /// Of last attempts, by index.
    failures: HashMap<usize, State>,
    /// The indexes that have succeeded beside sidecars. The Job may count those as failed.
    succeeded: Vec<usize>,
}

impl Endings {
    fn add(&mut self, pod: Pod, retries: u32) {
        let pod = status::without_sidecars(pod);
        self.memory_limit = self.memory_limit.take().or_else(|| memory_limit(&pod));
        if attempt_of(&pod) >= retries {
            self.failures.extend(index_of(&pod).zip(ending(&pod).filter(State::has_failed)));
        }
        if !status::sidecars(&pod).is_empty() && status::phase(&pod) == "Succeeded" {
            self.succeeded.extend(index_of(&pod));
        }
    }
}

fn memory_limit(pod: &Pod) -> Option<String> {
    let task = pod.spec.as_ref()?.containers.iter().find(|container| container.name == job::CONTAINER)?;
    Some(task.resources.as_ref()?.limits.as_ref()?.get("memory")?.0.clone())
}
