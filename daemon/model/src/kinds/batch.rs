//! The kinds of the group `batch`.

use super::{Entry, Propagation, Strategy, Subresource};
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::{Value, json};

/// A Job's pods outlive it unless somebody says otherwise: so it was before there was a choice.
const JOB_STRATEGY: Strategy = Strategy {
    propagation: Propagation::Orphan,
    propagation_warning: "child pods are preserved by default when jobs are deleted; set \
        propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning",
    ..Strategy::USUAL
};

pub(super) static KINDS: &[Entry] = &[
    Entry {
        categories: &["all"],
        strategy: JOB_STRATEGY.counting("spec"),
        subresources: &[Subresource::Status],
        fields: &[("status.successful", &["/status/succeeded"], "0")],
        begin: |job: &mut Value| set(job, "status", json!({})),
        default: defaults::job,
        validate: validate::workload::job,
        validate_update: validate::workload::job_update,
        ..Entry::of::<Job>(table::workload::JOB)
    },
    Entry {
        short_names: &["cj"],
        categories: &["all"],
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        begin: |cron_job: &mut Value| set(cron_job, "status", json!({})),
        default: defaults::cron_job,
        validate: validate::workload::cron_job,
        ..Entry::of::<CronJob>(table::workload::CRON_JOB)
    },
];
