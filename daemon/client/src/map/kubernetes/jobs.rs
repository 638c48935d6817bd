//! The runner on Kubernetes: each submission is an Indexed Job. The reduce step has a Job of its own.

use super::helper::Helper;
use super::manifest::{self, Profile, TASK_LIST, WORK, Work};
use super::{api, status};
use crate::connection::JSON;
use crate::map::batch::store::Members;
use crate::map::cache::Cache;
use crate::map::history::History;
use crate::map::plan::{Plan, Reduce, Task};
use crate::map::pod::SECRETS;
use crate::map::runner::{Lifecycle, Prepared, Runner, Submission};
use crate::map::store::NewInputs;
use crate::map::tracker::{Tracker, attempt_of, index_of};
use crate::map::workflow::{LABEL, RECIPE, State};
use crate::map::{MapArgs, batch};
use crate::target::Query;
use crate::workflow::text;
use crate::workflow::watch::printable;
use anyhow::{Result, bail};
use async_trait::async_trait;
use gaggle_base::capacity::NodeCapacity;
use gaggle_client_base::workflow::Client;
use gaggle_workflow::record::Phase;
use k8s_openapi::api::batch::v1::Job;
use serde::Deserialize;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::HashMap;

/// Of one Job. Each pod reads the task list up to its own line.
const MAX_PODS: usize = 10_000;
/// Jobs that may lose the pod of one task. A cluster that deletes failed pods would otherwise get the same tasks for ever.
const MAX_LOSSES: u32 = 3;

pub struct Jobs<'a> {
    client: &'a Client,
    args: &'a MapArgs,
    plan: &'a Plan,
    helper: &'a Helper<'a>,
    profile: RefCell<Profile>,
    /// How often each task's pod was lost, by key.
    losses: RefCell<HashMap<String, u32>>,
}

impl<'a> Jobs<'a> {
    /// The helper must have started.
    pub fn new(client: &'a Client, args: &'a MapArgs, plan: &'a Plan, helper: &'a Helper<'a>) -> Self {
        Self { client, args, plan, helper, profile: helper.profile().into(), losses: RefCell::default() }
    }

    fn job(&self, name: &str, work: Work, count: usize) -> Value {
        manifest::job(self.args, self.plan, &self.profile.borrow(), name, work, count)
    }

    async fn refusal(&self) -> Result<Option<String>> {
        api::refusal(self.client, &self.job("map", Work::Tasks, 1)["spec"]["template"]).await
    }

    /// Whether the task or batch at this index has been lost too often to be submitted again.
    fn gives_up(&self, submission: &Submission, index: usize, key: &str) -> bool {
        let task = submission.members.as_ref().and_then(|members| members.get(index)?.last());
        let mut losses = self.losses.borrow_mut();
        let count = losses.entry(task.map_or(key, String::as_str).into()).or_default();
        *count += 1;
        *count > MAX_LOSSES
    }
}

fn annotation<'a>(job: &'a Job, name: &str) -> Option<&'a str> {
    job.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// `members` has the keys of each index.
fn submission(job: &Job, members: Members) -> Result<Submission> {
    let spec = job.spec.clone().unwrap_or_default();
    let mut volumes = spec.template.spec.iter().flat_map(|pod| pod.volumes.iter().flatten());
    let mut submission = Submission {
        name: job.metadata.name.clone().unwrap_or_default(),
        object: serde_json::to_value(job)?,
        keys: Vec::new(),
        reduce: None,
        members: None,
        retries: spec.backoff_limit_per_index.unwrap_or_default().unsigned_abs(),
        has_secret: volumes.any(|volume| volume.name == SECRETS),
        stage: status::lifecycle(job),
    };
    match annotation(job, WORK) {
        Some(work) if work == Work::Batches.name() => {
            submission.keys = (0..members.len()).map(batch::key).collect();
            submission.members = Some(members);
        }
        Some(work) if work == Work::Reduce.name() => submission.reduce = members.concat().pop(),
        _ => submission.keys = members.concat(),
    }
    Ok(submission)
}

/// The key of each index.
fn indexed(submission: &Submission) -> Vec<String> {
    submission.keys.iter().chain(&submission.reduce).cloned().collect()
}

#[async_trait(?Send)]
impl Runner for Jobs<'_> {
    fn noun(&self) -> &'static str {
        "job"
    }

    fn pod_label(&self) -> &'static str {
        api::JOB_NAME
    }

    fn stop_command(&self, name: &str) -> String {
        format!("kubectl delete job -n {} {name}", self.client.namespace)
    }

    async fn has_quorum(&self) -> Result<bool> {
        Ok(true)
    }

    /// The role `edit` cannot list nodes.
    async fn nodes(&self) -> Result<Vec<NodeCapacity>> {
        Ok(Vec::new())
    }

    async fn check(&self, _: &Cache<'_>) -> Result<()> {
        let mut refusal = self.refusal().await?;
        if refusal.as_ref().is_some_and(|why| why.contains("limits.cpu") || why.contains("cpu limit")) {
            eprintln!(
                "the namespace needs a CPU limit, so each container gets at most {} CPU",
                self.args.cpu
            );
            self.profile.borrow_mut().limits_cpu = true;
            refusal = self.refusal().await?;
        }
        let Some(why) = refusal else {
            eprintln!("if the image has an entrypoint, it is skipped; begin the command with it to use it");
            return self.helper.make_room().await;
        };
        let advice = if why.contains("hostPath") {
            ". Leave out --mount, or --include the files"
        } else if why.contains("memory") && self.args.memory.is_none() {
            ". Pass --memory"
        } else {
            ""
        };
        bail!("the cluster refuses the tasks' pods: {}{advice}", printable(&why))
    }

    async fn related(&self, cache: &Cache<'_>) -> Result<Vec<Submission>> {
        let reduce = cache.reduce("").map(|reduce| reduce.key);
        let is_ours = |key: &String| self.plan.task(key).is_some() || Some(key) == reduce.as_ref();
        let query = Query::default().with("labelSelector", format!("{LABEL}={}", self.args.volume));
        let jobs: Vec<Job> = api::list(self.client, &api::jobs(self.client), query).await?;
        let mut related = Vec::new();
        for job in jobs.iter().filter(|job| annotation(job, RECIPE) == Some(&self.plan.recipe)) {
            if status::lifecycle(job) == Lifecycle::Finished {
                related.push(submission(job, Members::new())?);
                continue;
            }
            let members = cache.batches.members(job.metadata.name.as_deref().unwrap_or_default()).await?;
            if members.iter().flatten().any(is_ours) {
                related.push(submission(job, members)?);
            }
        }
        Ok(related)
    }

    async fn prepare<'a>(
        &'a self,
        cache: &'a Cache<'a>,
        name: &str,
        open: &[&'a Task],
        reduce: &mut Option<Reduce>,
    ) -> Result<Prepared<'a>> {
        let Self { args, plan, .. } = *self;
        reduce.take_if(|_| !open.is_empty());
        let size = args.batch.map_or(1, |size| size.of_each(open.len(), manifest::parallelism(args)));
        let groups: Vec<_> = open.chunks(size).take(MAX_PODS).collect();
        let tasks = groups.concat();
        let keys = |tasks: &&[&Task]| tasks.iter().map(|task| task.key.clone()).collect();
        let (work, members): (_, Members) = match reduce {
            Some(reduce) => (Work::Reduce, vec![vec![reduce.key.clone()]]),
            None if args.batch.is_some() => (Work::Batches, groups.iter().map(keys).collect()),
            None => (Work::Tasks, groups.iter().map(keys).collect()),
        };
        cache.batches.write_members(name, &members).await?;
        let rest = if work == Work::Batches {
            let scripts = cache.batches.pending(args, plan, name, &members).await?;
            cache.store.begin_batch_upload(plan, scripts).await?
        } else {
            let lines = tasks.iter().map(|task| manifest::task_line(plan, task));
            let lines = lines.chain(reduce.iter().map(|reduce| manifest::reduce_line(plan, reduce)));
            cache.batches.file(name, TASK_LIST).write(lines.flatten().collect()).await?;
            cache.store.begin_upload(plan, &tasks, reduce.as_ref()).await?
        };
        rest.send().await?;
        let object = self.job(name, work, members.len());
        Ok(Prepared { object, tasks, members: (work == Work::Batches).then_some(members), rest: None })
    }

    /// The whole upload comes before a Job.
    async fn resume_upload<'a>(&'a self, _: &'a Cache<'a>, _: &Submission) -> Result<Option<NewInputs<'a>>> {
        Ok(None)
    }

    async fn create(&self, cache: &Cache<'_>, prepared: &Prepared<'_>) -> Result<Submission> {
        let members = cache.batches.members(text(&prepared.object["metadata"]["name"])).await?;
        submission(&api::create_job(self.client, &prepared.object).await?, members)
    }

    /// Unlike deletion, this keeps the Job until its pods have ended, and the logs of finished ones.
    async fn terminate(&self, name: &str) -> Result<()> {
        api::set_deadline(self.client, name, 1).await
    }

    async fn ended(&self, name: &str) -> Result<Option<Value>> {
        let job = self.client.connection.get(&format!("{}/{name}", api::jobs(self.client)), JSON).await?;
        Ok((status::lifecycle(&Job::deserialize(&job)?) == Lifecycle::Finished).then_some(job))
    }

    async fn why_no_pod(&self, name: &str) -> Result<Option<String>> {
        let event = api::warning(self.client, name).await?;
        Ok(event
            .filter(|event| event.reason.as_deref() == Some("FailedCreate"))
            .and_then(|event| event.message))
    }

    fn tracker(&self, submission: &Submission) -> Tracker {
        Tracker { indexed: indexed(submission), ..Tracker::new(submission.retries) }
    }

    /// A Job counts a deleted pod as failed. Its task gets no state, and so runs again in the next Job.
    async fn history(&self, submission: &Submission, ended: &Value, tracker: Tracker) -> Result<History> {
        let job = Job::deserialize(ended)?;
        let mut history = History::of(self.plan, tracker);
        if status::is_stopped(&job) {
            history.stop = Some(format!("{} was stopped", submission.name));
            history.restarts.clear();
        }
        let pods = api::pods_of(self.client, &submission.name).await?;
        let last_attempts = pods.iter().filter(|pod| attempt_of(pod) >= submission.retries);
        let mut failures: HashMap<_, _> = last_attempts
            .filter_map(|pod| Some((index_of(pod)?, (pod.metadata.name.clone(), status::failure(pod)?))))
            .collect();
        let completed = status::completed_indexes(&job);
        for (index, key) in indexed(submission).into_iter().enumerate() {
            let state = if completed.contains(&index) {
                State { phase: Phase::Succeeded, ..State::default() }
            } else if let Some((pod, message)) = failures.remove(&index) {
                State { phase: Phase::Failed, pod, message, log: None }
            } else if history.stop.is_some() {
                State::default()
            } else if self.gives_up(submission, index, &key) {
                let message =
                    "its pods were deleted or turned away again and again; see `kubectl get events`".into();
                State { phase: Phase::Failed, message, ..State::default() }
            } else {
                continue;
            };
            history.states.insert(key, state);
        }
        Ok(history)
    }
}
