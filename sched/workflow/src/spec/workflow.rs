//! The specs of Workflows and CronWorkflows.

use super::{
    Arguments, ArtifactGc, Hook, Metadata, Metrics, Object, RepositoryRef, RetryStrategy, Synchronization,
};
use gaggle_sched::controller::schedule::Schedule;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Fields of a workflow or a template that are copied to its pods. The template's value wins.
pub const POD_FIELDS: [&str; 9] = [
    "affinity",
    "automountServiceAccountToken",
    "hostAliases",
    "nodeSelector",
    "podResources",
    "schedulerName",
    "securityContext",
    "serviceAccountName",
    "tolerations",
];

schema! {
    struct Spec {
        entrypoint: String,
        arguments: Arguments,
        templates: Vec<Object>,
        template_defaults: Object,
        workflow_template_ref: Option<LibraryRef>,
        workflow_metadata: WorkflowMetadata,
        on_exit: String,
        hooks: BTreeMap<String, Hook>,
        suspend: bool,
        shutdown: Option<Shutdown>,
        parallelism: Option<u64>,
        priority: i32,
        active_deadline_seconds: Option<u32>,
        retry_strategy: Option<RetryStrategy>,
        pod_disruption_budget: Option<super::Object>,
        synchronization: Synchronization,
        ttl_strategy: TtlStrategy,
        #[serde(rename = "podGC")]
        pod_gc: PodGc,
        #[serde(rename = "artifactGC")]
        artifact_gc: ArtifactGc,
        #[serde(rename = "volumeClaimGC")]
        volume_claim_gc: ClaimGc,
        volume_claim_templates: Vec<Value>,
        volumes: Vec<Value>,
        artifact_repository_ref: Option<RepositoryRef>,
        metrics: Metrics,
        archive_logs: bool,
        pod_metadata: Metadata,
        pod_spec_patch: Option<String>,
        pod_priority_class_name: Option<String>,
        image_pull_secrets: Value,
        host_network: Option<bool>,
        dns_policy: Option<String>,
        dns_config: Value,
    }

    struct LibraryRef {
        name: String,
        cluster_scope: bool,
    }

    struct WorkflowMetadata {
        labels: BTreeMap<String, String>,
        annotations: BTreeMap<String, String>,
        labels_from: BTreeMap<String, Expression>,
    }

    struct Expression {
        expression: String,
    }

    struct TtlStrategy {
        seconds_after_completion: Option<u32>,
        seconds_after_success: Option<u32>,
        seconds_after_failure: Option<u32>,
    }

    struct PodGc {
        strategy: Option<PodGcStrategy>,
        label_selector: LabelSelector,
        delete_delay_duration: Option<String>,
    }

    struct ClaimGc {
        strategy: Option<ClaimGcStrategy>,
    }

    struct CronSpec {
        workflow_spec: Value,
        workflow_metadata: Metadata,
        schedule: Option<String>,
        schedules: Vec<String>,
        timezone: Option<String>,
        suspend: bool,
        when: String,
        concurrency_policy: Option<Concurrency>,
        starting_deadline_seconds: Option<u32>,
        successful_jobs_history_limit: Option<usize>,
        failed_jobs_history_limit: Option<usize>,
        stop_strategy: Option<Expression>,
    }
}

/// `spec.shutdown`: how a user ends a workflow. Only `Stop` runs the exit handlers.
#[derive(Clone, Copy, Deserialize)]
#[expect(missing_docs, reason = "Argo's values, name for name")]
pub enum Shutdown {
    Stop,
    Terminate,
}

/// `podGC.strategy`: when a workflow's pods are deleted.
#[derive(Clone, Copy, Deserialize)]
#[expect(missing_docs, reason = "Argo's values, name for name")]
pub enum PodGcStrategy {
    OnPodCompletion,
    OnPodSuccess,
    OnWorkflowCompletion,
    OnWorkflowSuccess,
}

/// `volumeClaimGC.strategy`: when the claims from `volumeClaimTemplates` are deleted.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[expect(missing_docs, reason = "Argo's values, name for name")]
pub enum ClaimGcStrategy {
    OnWorkflowCompletion,
    OnWorkflowSuccess,
}

/// A CronWorkflow's `concurrencyPolicy`: what happens if a run is due while another is active.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[expect(missing_docs, reason = "Argo's values, name for name")]
pub enum Concurrency {
    Allow,
    Forbid,
    Replace,
}

impl CronSpec {
    pub(crate) fn schedules(&self) -> impl Iterator<Item = &str> {
        self.schedule.iter().chain(&self.schedules).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// A schedule may name its own time zone, as `CRON_TZ=Europe/Zurich 0 6 * * *`.
    pub(crate) fn parse(&self, schedule: &str) -> Result<Schedule, String> {
        let zoned =
            ["CRON_TZ=", "TZ="].iter().find_map(|prefix| schedule.strip_prefix(prefix)?.split_once(' '));
        match (zoned, self.zone()) {
            (Some((own, _)), Some(zone)) if own != zone => {
                Err(format!("'{own}' differs from the timezone '{zone}': remove one of them"))
            }
            (Some((own, rule)), _) => Schedule::parse(rule.trim(), Some(own)),
            (None, zone) => Schedule::parse(schedule, zone),
        }
    }

    pub(crate) fn zone(&self) -> Option<&str> {
        self.timezone.as_deref().filter(|zone| !zone.is_empty())
    }
}
