//! Merge of Job progress from a replaced replica; see [`crate::results`].
//!
//! A Job takes up to three rounds: the Job itself if it is missing, its finished pods, then its status.
//! Pods arrive with the tracking finalizer, so the controller counts each once, whichever side ran it.
//! The status covers pods that no longer exist.

use super::super::loaded::{Loaded, set, to_json, unless_empty, unset};
use super::creation::TRACKING;
use super::indexes::Indexes;
use super::tally::is_indexed;
use super::{PODS, condition, deletion, is_finished, pods};
use crate::results::{self, includes, may_restore};
use crate::state::{Expect, Store, Txn, Write, resource_of};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

pub(crate) fn merge(old: &Store, current: &Store) -> Vec<Txn> {
    let jobs = old.list(&resource_of::<Job>(), None).filter_map(|(key, job)| Loaded::from_object(key, job));
    let schedules =
        old.list(&resource_of::<CronJob>(), None).filter_map(|(key, cron)| Loaded::from_object(key, cron));
    jobs.flat_map(|job| merge_job(old, current, &job))
        .chain(schedules.filter_map(|cron| merge_schedule(current, &cron)))
        .map(Txn::from)
        .collect()
}

fn merge_job(old: &Store, current: &Store, old_job: &Loaded<Job>) -> Vec<Write> {
    let is_news = !includes(old, current, old_job.object.revision());
    let Some(job) = Loaded::<Job>::get(current, &old_job.key) else {
        let wanted =
            is_news && !pods::is_going(old_job) && may_restore(current, &old_job.key, &old_job.object);
        return wanted.then(|| restore(old_job)).into_iter().collect();
    };
    if job.object.uid() != old_job.object.uid() || pods::is_going(&job) {
        return Vec::new();
    }
    let carried: Vec<Write> = pods_of(old, old_job)
        .filter_map(|pod| results::pods::carry(old, current, &pod))
        .map(tracked)
        .collect();
    if !carried.is_empty() || !is_news {
        return carried;
    }
    let status = merged_status(old, current, old_job, &job);
    let changed = status != job.status.clone().unwrap_or_default();
    changed.then(|| job.edit(|value| set(value, &["status"], to_json(&status)))).into_iter().collect()
}

fn restore(job: &Loaded<Job>) -> Write {
    let mut value = job.object.value().clone();
    if !is_finished(job.status.as_ref()) {
        // Its pods follow and are counted again.
        unset(&mut value, &["status", "succeeded"]);
        unset(&mut value, &["status", "failed"]);
    }
    Write::put(job.key.clone(), value, Expect::Absent)
}

fn pods_of<'a>(store: &'a Store, job: &'a Loaded<Job>) -> impl Iterator<Item = Loaded<Pod>> {
    let keys = store.owned_by(&job.key, job.object.uid()).filter(|key| key.resource == PODS);
    keys.filter_map(|key| Loaded::get(store, key))
}

fn tracked(mut write: Write) -> Write {
    if let Write::Put { value, .. } = &mut write {
        let mut finalizers = value["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
        finalizers.retain(|name| name != TRACKING);
        finalizers.push(json!(TRACKING));
        set(value, &["metadata", "finalizers"], finalizers.into());
    }
    write
}

/// Complete wins over Failed, and both over unfinished. Two unfinished statuses merge by union.
fn merged_status(old: &Store, current: &Store, old_job: &Loaded<Job>, job: &Loaded<Job>) -> JobStatus {
    let (theirs, mut status) =
        (old_job.status.clone().unwrap_or_default(), job.status.clone().unwrap_or_default());
    let rank =
        |status: &JobStatus| (condition(Some(status), "Complete").is_some(), is_finished(Some(status)));
    if rank(&theirs) > rank(&status) {
        return theirs;
    }
    if is_finished(Some(&status)) {
        return status;
    }
    // The old count, less those of its pods that the controller is about to count here.
    let floor = |count: Option<i32>, phase: &str| {
        let pending = pods_of(current, job).filter(|pod| {
            pods::phase(pod) == phase
                && deletion::has_finalizer(&pod.object, TRACKING)
                && old.get(&pod.key).is_some_and(|pod| !deletion::has_finalizer(pod, TRACKING))
        });
        unless_empty(count?.saturating_sub(i32::try_from(pending.count()).ok()?).max(0))
    };
    status.failed = status.failed.max(floor(theirs.failed, "Failed"));
    let Some(spec) = job.spec.as_ref().filter(|spec| is_indexed(spec)) else {
        status.succeeded = status.succeeded.max(floor(theirs.succeeded, "Succeeded"));
        return status;
    };
    let union = |sides: [&Option<String>; 2]| {
        let text = sides.map(|side| side.as_deref().unwrap_or_default()).join(",");
        Indexes::parse(&text, spec.completions.unwrap_or(0))
    };
    let completed = union([&status.completed_indexes, &theirs.completed_indexes]);
    if spec.backoff_limit_per_index.is_some() {
        let failed = union([&status.failed_indexes, &theirs.failed_indexes]);
        status.failed_indexes = Some(failed.without(&completed).to_string());
    }
    status.succeeded = unless_empty(completed.len());
    status.completed_indexes = unless_empty(completed.to_string());
    status
}

/// Keeps a CronJob from starting a run that the other side has already started.
fn merge_schedule(current: &Store, old: &Loaded<CronJob>) -> Option<Write> {
    let cron =
        Loaded::<CronJob>::get(current, &old.key).filter(|cron| cron.object.uid() == old.object.uid())?;
    let last = |cron: &CronJob| cron.status.as_ref()?.last_schedule_time.clone();
    (last(old) > last(&cron))
        .then(|| cron.edit(|value| set(value, &["status", "lastScheduleTime"], to_json(&last(old)))))
}
