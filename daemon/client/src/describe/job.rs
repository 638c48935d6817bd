//! A Job: how far it is, and what it runs.

use super::super::logs::selector_of;
use super::age::{since, span};
use super::page::{Page, text_or};
use super::pod::{controlled_by, template};
use super::workload::count;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

pub(super) fn describe(page: &mut Page, job: &Value, now: Timestamp) {
    let (spec, status) = (&job["spec"], &job["status"]);
    page.metadata(job);
    page.pair(0, "Selector", selector_of(job).unwrap_or_else(|| "<none>".to_owned()));
    controlled_by(page, job);
    page.some(0, "Parallelism", &spec["parallelism"]);
    page.pair(0, "Completions", text_or(&spec["completions"], "<any>"));
    page.some(0, "Completion Mode", &spec["completionMode"]);
    page.some(0, "Backoff Limit", &spec["backoffLimit"]);
    page.some(0, "Suspended", &spec["suspend"]);
    for (key, field) in
        [("Active Deadline", "activeDeadlineSeconds"), ("Kept After End", "ttlSecondsAfterFinished")]
    {
        if let Some(seconds) = spec[field].as_i64() {
            page.pair(0, key, span(seconds));
        }
    }
    page.some(0, "Started", &status["startTime"]);
    page.some(0, "Completed", &status["completionTime"]);
    if let Some(took) = duration(status, now) {
        page.pair(0, "Duration", took);
    }
    let [active, ready, succeeded, failed] =
        ["active", "ready", "succeeded", "failed"].map(|field| count(&status[field]));
    let pods = format!("{active} Active ({ready} Ready) / {succeeded} Succeeded / {failed} Failed");
    page.pair(0, "Pods Statuses", pods);
    page.some(0, "Completed Indexes", &status["completedIndexes"]);
    page.some(0, "Failed Indexes", &status["failedIndexes"]);
    template(page, &spec["template"]);
    page.conditions(&status["conditions"]);
}

/// How long it took, or has taken until now.
fn duration(status: &Value, now: Timestamp) -> Option<String> {
    let started = &status["startTime"];
    started.as_str()?;
    let end = status["completionTime"].as_str().and_then(|end| end.parse().ok());
    Some(since(started, end.unwrap_or(now)))
}
