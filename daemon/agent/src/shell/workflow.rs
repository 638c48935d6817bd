//! Holds a workflow's pod back: its containers until its inputs are staged, its end until its outputs are read.
//! An [environment](crate::environments) is such an output, of any pod.

use super::entry::Entry;
use super::reports::{Report, TaskProgress};
use super::state::Shell;
use crate::environments;
use crate::identity::Role;
use crate::monitor::Total;
use crate::planner::{Action, Eviction, Plan, PodNote};
use crate::workflow::{Stores, inputs, outputs};
use gaggle_base::storage::ArtifactError;
use gaggle_base::web::{Client, Origin};
use gaggle_sched::controller::is_finished;
use gaggle_sched::environments::image_name;
use gaggle_sched::state::is_final_phase;
use gaggle_workflow::record::compact;
use gaggle_workflow::task::{self, CONDITION, PodTask};
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_secs(3);
/// The reason of the Event, and of the containers, of a pod that waits for an artifact's server.
const UNAVAILABLE: &str = "ArtifactUnavailable";
/// Keeps the report over a restart of the daemon, after which the pod's volumes may be gone.
const REPORT_FILE: &str = "outputs.json";
const RESULT_LOST: &str =
    "Docker restarted during the step, and may have lost some of the output that is its result";
/// The condition in which a finished pod states the most that one of its containers used.
const PEAK_USE: &str = "gaggle.dev/PeakUse";

fn saved_report(pod_dir: &Path) -> Option<String> {
    let report = std::fs::read_to_string(pod_dir.join(REPORT_FILE)).ok()?;
    serde_json::from_str::<task::Report>(&report).is_ok().then_some(report)
}

impl Shell {
    /// Whether the pod has outputs that are still to be read.
    pub(super) fn awaits_outputs(&mut self, uid: &str, pod: &Pod) -> bool {
        let Some(state) = self.entries.get_mut(uid).map(|entry| &mut entry.workflow) else { return false };
        let task = state.task.get_or_insert_with(|| PodTask::of(pod).unwrap_or_default().into());
        let has_outputs = task.has_outputs() || environments::is_wanted(pod);
        let awaits = has_outputs && state.report.is_none() && pod.metadata.deletion_timestamp.is_none();
        awaits && !(task.result && self.interrupt_if_result_is_lost(uid, pod))
    }

    /// A result is read from the engine's log, so the step runs again if that may be incomplete.
    fn interrupt_if_result_is_lost(&mut self, uid: &str, pod: &Pod) -> bool {
        let (Some(run), Some(entry)) = (&self.engine_run, self.entries.get(uid)) else { return false };
        let is_lost = entry.containers.values().any(|observed| {
            matches!(&observed.role, Role::Container(name) if name == task::MAIN)
                && run.has_inherited(&observed.id)
        });
        if !is_lost || is_finished(pod) || saved_report(&self.pod_dir(uid)).is_some() {
            return false;
        }
        if let Some(entry) = self.entries.get_mut(uid) {
            entry.control.eviction.get_or_insert(Eviction { message: RESULT_LOST.into(), disrupted: true });
        }
        true
    }

    pub(super) fn sampled(&mut self, samples: Vec<(String, Total)>) {
        for (uid, sample) in samples {
            if let Some(entry) = self.entries.get_mut(&uid) {
                entry.workflow.used.get_or_insert_default().add(&sample);
            }
        }
    }

    /// Adds the report and the peak use to the plan's status, and stages the inputs instead of starting a container without them.
    pub(super) fn amend_for_workflow(&mut self, uid: &str, plan: &mut Plan) {
        let Some(entry) = self.entries.get(uid) else { return };
        let state = &entry.workflow;
        if let Some(used) = state.used.filter(|_| plan.status.phase.as_deref().is_some_and(is_final_phase)) {
            let conditions = plan.status.conditions.get_or_insert_default();
            let message = format!(
                "{}Mi of memory, {}m of CPU",
                used.peak_bytes.div_ceil(1 << 20),
                used.peak_millicores
            );
            conditions.retain(|condition| condition.type_ != PEAK_USE);
            conditions.push(PodCondition {
                type_: PEAK_USE.into(),
                status: "True".into(),
                message: Some(message),
                ..PodCondition::default()
            });
        }
        if state.report.is_some() {
            let conditions = plan.status.conditions.get_or_insert_default();
            let ours = PodCondition {
                type_: CONDITION.into(),
                status: "True".into(),
                message: state.report.clone(),
                ..PodCondition::default()
            };
            match conditions.iter_mut().find(|condition| condition.type_ == CONDITION) {
                Some(condition) => *condition = ours,
                None => conditions.push(ours),
            }
        }
        let Some(task) = state.task.clone().filter(|task| !task.inputs.is_empty() && !state.is_staged) else {
            return;
        };
        if let Some(why) = &*state.waiting.borrow() {
            let statuses = plan.status.container_statuses.iter_mut().flatten();
            for waiting in statuses.filter_map(|status| status.state.as_mut()?.waiting.as_mut()) {
                waiting.reason = Some(UNAVAILABLE.into());
                waiting.message = Some(why.clone());
            }
        }
        let starts =
            plan.actions.extract_if(.., |action| matches!(action, Action::StartContainer { .. })).count();
        if starts > 0 && state.report.is_none() {
            let (dir, stores) = (self.pod_dir(uid), self.stores(entry));
            self.work_on_task(uid, async move {
                inputs::stage(&task.inputs, &stores, &dir).await.map(|()| TaskProgress::Staged)
            });
        }
    }

    fn stores(&self, entry: &Entry) -> Stores {
        let metadata = ObjectMeta { namespace: Some(entry.id.namespace.clone()), ..ObjectMeta::default() };
        let pod = entry.pod().cloned().unwrap_or(Pod { metadata, ..Pod::default() });
        let reach = self.inputs.network.clone().and_then(|network| network.reach(pod.into()));
        Stores {
            namespace: entry.id.namespace.clone(),
            web: Client::new(Origin::Workflow(reach)).with_loopback(*self.inputs.loopback.borrow()),
            waiting: entry.workflow.waiting.clone(),
            blobs: self.inputs.mounter.shared.clone(),
            view: self.inputs.view.clone(),
        }
    }

    pub(super) fn collect_outputs(&mut self, uid: &str) {
        let (Some(entry), Some(linked)) = (self.entries.get(uid).filter(|entry| !entry.busy), &self.linked)
        else {
            return;
        };
        let mut containers: Vec<_> = entry.containers.values().collect();
        containers.sort_by_key(|observed| observed.restart_count);
        let named = containers.into_iter().filter_map(|observed| match &observed.role {
            Role::Container(name) => Some((name.clone(), observed.id.clone())),
            _ => None,
        });
        // A container's last run replaces the earlier ones.
        let ids: BTreeMap<_, _> = named.collect();
        let (task, stores) = (entry.workflow.task.clone().unwrap_or_default(), self.stores(entry));
        let (engine, mounter, dir) = (linked.engine.clone(), self.inputs.mounter.clone(), self.pod_dir(uid));
        let saver = self.inputs.saver.clone();
        let environment =
            entry.pod().is_some_and(environments::is_wanted).then(|| image_name(&entry.id.namespace, uid));
        self.work_on_task(uid, async move {
            if let Some(report) = saved_report(&dir) {
                return Ok(TaskProgress::Reported(report));
            }
            let outputs = outputs::collect(&*engine, &ids, &task, &stores, &mounter.dir, &dir).await?;
            if let Some(name) = environment {
                let missing =
                    || ArtifactError::Failed(format!("the pod has no container {} to save", task::MAIN));
                saver.save(engine, ids.get(task::MAIN).ok_or_else(missing)?, &name).await?;
            }
            let report = compact(&task::Report { outputs, error: None }).to_string();
            tokio::fs::write(dir.join(REPORT_FILE), &report).await?;
            Ok(TaskProgress::Reported(report))
        });
    }

    fn work_on_task(
        &mut self,
        uid: &str,
        work: impl Future<Output = Result<TaskProgress, ArtifactError>> + Send + 'static,
    ) {
        let (Some(executor), Some(entry)) = (self.executor(), self.entries.get_mut(uid)) else { return };
        if std::mem::replace(&mut entry.workflow.is_busy, true) {
            return;
        }
        let (pod, cancel) = (entry.id.clone(), entry.volumes.cancel.clone());
        let mut waiting = entry.workflow.waiting.subscribe();
        self.tasks.spawn(async move {
            let explain_waits = async {
                while waiting.changed().await.is_ok() {
                    let why = waiting.borrow_and_update().clone();
                    if let Some(why) = why {
                        executor.note(&pod, PodNote::warning(UNAVAILABLE, why)).await;
                    }
                    executor
                        .report(Report::Workflow { uid: pod.uid.clone(), progress: TaskProgress::Waits })
                        .await;
                }
            };
            let ended = tokio::select! {
                ended = cancel.run_until_cancelled(work) => ended,
                () = explain_waits => None,
            };
            let progress = match ended {
                Some(Ok(progress)) => progress,
                None => TaskProgress::TryAgain,
                Some(Err(ArtifactError::Unavailable(why))) => {
                    executor.note(&pod, PodNote::warning(UNAVAILABLE, format!("{why}; will retry"))).await;
                    tokio::time::sleep(RETRY_AFTER).await;
                    TaskProgress::TryAgain
                }
                Some(Err(error)) => TaskProgress::Reported(
                    compact(&task::Report { error: Some(error.to_string()), ..task::Report::default() })
                        .to_string(),
                ),
            };
            executor.report(Report::Workflow { uid: pod.uid, progress }).await;
        });
    }

    pub(super) fn task_progressed(&mut self, uid: String, progress: TaskProgress) {
        let Some(state) = self.entries.get_mut(&uid).map(|entry| &mut entry.workflow) else { return };
        state.is_busy &= matches!(progress, TaskProgress::Waits);
        match progress {
            TaskProgress::Staged => state.is_staged = true,
            TaskProgress::Reported(report) => state.report = Some(report),
            TaskProgress::TryAgain | TaskProgress::Waits => {}
        }
        self.dirty.insert(uid);
    }
}
