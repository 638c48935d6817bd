//! The kinds of the group `batch`.

use super::{Entry, Keeping, Propagation, Scope, Strategy, Subresource, decode_as};
use crate::schema::describe;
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
        group: "batch",
        version: "v1",
        kind: "Job",
        plural: "jobs",
        singular: "job",
        short_names: &[],
        categories: &["all"],
        scope: Scope::Namespaced,
        keeping: Keeping::Intent,
        strategy: JOB_STRATEGY.counting("spec"),
        subresources: &[Subresource::Status],
        fields: &[("status.successful", &["/status/succeeded"], "0")],
        columns: table::workload::JOB,
        cells: table::workload::job,
        begin: |job: &mut Value| set(job, "status", json!({})),
        default: defaults::job,
        validate: validate::workload::job,
        validate_update: validate::workload::job_update,
        name: validate::subdomain,
        schema: describe::<Job>,
        decode: decode_as::<Job>,
    },
    Entry {
        group: "batch",
        version: "v1",
        kind: "CronJob",
        plural: "cronjobs",
        singular: "cronjob",
        short_names: &["cj"],
        categories: &["all"],
        scope: Scope::Namespaced,
        keeping: Keeping::Intent,
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        fields: &[],
        columns: table::workload::CRON_JOB,
        cells: table::workload::cron_job,
        begin: |cron_job: &mut Value| set(cron_job, "status", json!({})),
        default: defaults::cron_job,
        validate: validate::workload::cron_job,
        validate_update: super::any_update,
        name: validate::subdomain,
        schema: describe::<CronJob>,
        decode: decode_as::<CronJob>,
    },
];
