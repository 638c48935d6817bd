//! Templates, and the tasks, parameters and artifacts in them.

use super::{Expression, Gcs, Graph, Location, Metrics, S3, Text};
use crate::record::Phase;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A JSON object that is not decoded further, such as a container.
pub type Object = serde_json::Map<String, Value>;

/// The fields of which a template has exactly one.
pub(crate) const TEMPLATE_TYPES: [&str; 9] =
    ["container", "script", "containerSet", "steps", "dag", "suspend", "resource", "http", "data"];

schema! {
    struct Template {
        name: String,
        inputs: Arguments,
        outputs: Arguments,
        container: Option<Object>,
        script: Option<Object>,
        container_set: Option<ContainerSet>,
        archive_location: ArchiveLocation,
        steps: Option<Vec<Vec<Task>>>,
        dag: Option<Dag>,
        suspend: Option<Suspend>,
        resource: Option<ResourceTemplate>,
        http: Option<Http>,
        data: Option<Data>,
        daemon: bool,
        sidecars: Vec<Object>,
        init_containers: Vec<Object>,
        volumes: Vec<Value>,
        metadata: Metadata,
        annotations: BTreeMap<String, String>,
        pod_spec_patch: Option<String>,
        priority_class_name: Option<String>,
        active_deadline_seconds: Option<Text>,
        timeout: Option<Text>,
        retry_strategy: Option<RetryStrategy>,
        parallelism: Option<u64>,
        fail_fast: bool,
        synchronization: Synchronization,
        memoize: Option<Memoize>,
        metrics: Metrics,
        /// The template as JSON, with the workflow's defaults.
        #[serde(skip)]
        json: Value,
        /// Its place in the manifest, for messages.
        #[serde(skip)]
        field: String,
        /// The tasks whose `outputs.result` it refers to.
        #[serde(skip)]
        results: BTreeSet<String>,
        /// Each task's step group (0 in a DAG) and its position there.
        #[serde(skip)]
        places: HashMap<String, (usize, usize)>,
    }

    struct Metadata {
        labels: BTreeMap<String, String>,
        annotations: BTreeMap<String, String>,
    }

    struct ContainerSet {
        containers: Vec<Object>,
        volume_mounts: Vec<Value>,
        retry_strategy: SetRetries,
    }

    struct SetRetries {
        retries: Option<Text>,
        duration: Option<Text>,
    }

    struct ArchiveLocation {
        archive_logs: Option<bool>,
    }

    struct Dag {
        tasks: Vec<Task>,
        target: String,
        fail_fast: Option<bool>,
        #[serde(skip)]
        graph: Graph,
    }

    /// A DAG's task, or a step.
    struct Task {
        name: String,
        template: String,
        template_ref: Option<TemplateRef>,
        inline: Option<Object>,
        arguments: Arguments,
        dependencies: Vec<String>,
        depends: String,
        when: Text,
        with_items: Option<Vec<Value>>,
        with_param: Option<Text>,
        with_sequence: Option<Sequence>,
        continue_on: ContinueOn,
        on_exit: String,
        hooks: BTreeMap<String, Hook>,
    }

    struct TemplateRef {
        name: String,
        template: String,
        cluster_scope: bool,
    }

    struct Sequence {
        count: Option<Text>,
        start: Option<Text>,
        end: Option<Text>,
        format: Option<String>,
    }

    struct ContinueOn {
        failed: bool,
        error: bool,
    }

    struct Hook {
        template: String,
        template_ref: Option<TemplateRef>,
        arguments: Arguments,
        expression: Option<Text>,
    }

    struct Suspend {
        duration: Option<Text>,
    }

    struct ResourceTemplate {
        action: String,
        manifest: String,
        merge_strategy: Option<String>,
        flags: Vec<String>,
        set_owner_reference: bool,
        success_condition: String,
        failure_condition: String,
    }

    struct Http {
        url: String,
        method: Option<String>,
        headers: Vec<Header>,
        body: String,
        timeout_seconds: Option<u32>,
        success_condition: Option<String>,
    }

    struct Data {
        source: DataSource,
        transformation: Vec<Expression>,
    }

    struct DataSource {
        artifact_paths: Artifact,
    }

    struct Header {
        name: String,
        value: String,
    }

    struct RetryStrategy {
        limit: Option<Text>,
        retry_policy: Option<RetryPolicy>,
        backoff: Backoff,
        expression: Option<Text>,
        affinity: RetryAffinity,
    }

    struct RetryAffinity {
        node_anti_affinity: Option<Object>,
    }

    struct Backoff {
        duration: Option<Text>,
        factor: Option<Text>,
        cap: Option<Text>,
        max_duration: Option<Text>,
    }

    struct Synchronization {
        mutex: Option<Named>,
        mutexes: Vec<Named>,
        semaphore: Option<Semaphore>,
        semaphores: Vec<Semaphore>,
    }

    struct Named {
        name: String,
    }

    struct Semaphore {
        config_map_key_ref: KeyRef,
    }

    struct KeyRef {
        name: String,
        key: String,
        optional: bool,
    }

    struct Memoize {
        key: Text,
        max_age: Option<Text>,
        cache: Cache,
    }

    struct Cache {
        config_map: KeyRef,
    }

    /// Arguments, inputs or outputs.
    struct Arguments {
        parameters: Vec<Parameter>,
        artifacts: Vec<Artifact>,
    }

    struct Parameter {
        name: String,
        value: Option<Text>,
        default: Option<Text>,
        value_from: Option<ValueFrom>,
        global_name: Option<String>,
        #[serde(rename = "enum")]
        choices: Option<Vec<Text>>,
        description: Option<Text>,
    }

    struct ValueFrom {
        path: Option<String>,
        // Go matches field names without regard to case.
        #[serde(alias = "Parameter")]
        parameter: Option<String>,
        expression: Option<Text>,
        json_path: Option<String>,
        jq_filter: Option<String>,
        config_map_key_ref: Option<KeyRef>,
        supplied: Option<Object>,
        default: Option<Text>,
    }

    struct Artifact {
        name: String,
        path: Option<String>,
        from: Option<String>,
        from_expression: Option<String>,
        sub_path: Option<String>,
        optional: bool,
        mode: Option<u32>,
        recurse_mode: bool,
        global_name: Option<String>,
        /// The format in a bucket. The blob store has one format, and tasks see no difference.
        archive: Archive,
        #[serde(rename = "artifactGC")]
        artifact_gc: ArtifactGc,
        raw: Option<Raw>,
        http: Option<HttpArtifact>,
        /// A [`Git`](super::git::Git), once its variables are substituted.
        git: Option<Value>,
        s3: Option<S3>,
        gcs: Option<Gcs>,
    }

    struct Raw {
        data: Text,
    }

    struct HttpArtifact {
        url: String,
        headers: Vec<Header>,
    }

    struct Archive {
        none: Option<Object>,
        tar: Option<Tar>,
        zip: Option<Object>,
    }

    struct Tar {
        compression_level: Option<i32>,
    }

    struct ArtifactGc {
        strategy: Option<ArtifactGcStrategy>,
    }
}

/// `artifactGC.strategy`: when output artifacts are deleted.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[expect(missing_docs, reason = "Argo's values, name for name")]
pub enum ArtifactGcStrategy {
    OnWorkflowCompletion,
    OnWorkflowDeletion,
    Never,
}

/// `retryStrategy.retryPolicy`: which outcomes are retried.
#[derive(Clone, Copy, Deserialize)]
#[expect(missing_docs, reason = "Argo's values, name for name")]
pub enum RetryPolicy {
    Always,
    OnFailure,
    #[serde(alias = "OnTransientError")]
    OnError,
}

impl Template {
    /// Whether it is a `steps` or `dag` template.
    pub fn is_group(&self) -> bool {
        self.steps.is_some() || self.dag.is_some()
    }

    /// Whether it runs as a pod: a `container`, `script` or `containerSet` template.
    pub fn is_pod(&self) -> bool {
        self.container.is_some() || self.script.is_some() || self.container_set.is_some()
    }

    /// The step groups, or a DAG's tasks as one group.
    pub fn groups(&self) -> &[Vec<Task>] {
        self.dag
            .as_ref()
            .map_or(self.steps.as_deref().unwrap_or_default(), |dag| std::slice::from_ref(&dag.tasks))
    }

    /// The first part of the variables that name its tasks.
    pub fn prefix(&self) -> &'static str {
        if self.dag.is_some() { "tasks." } else { "steps." }
    }

    pub(crate) fn task_field(&self, group: usize, index: usize) -> String {
        match self.dag {
            Some(_) => format!("{}.dag.tasks[{index}]", self.field),
            None => format!("{}.steps[{group}][{index}]", self.field),
        }
    }
}

impl Task {
    /// Whether it has `withItems`, `withParam` or `withSequence`.
    pub fn is_loop(&self) -> bool {
        self.with_items.is_some() || self.with_param.is_some() || self.with_sequence.is_some()
    }

    /// Whether the phase is a failure that `continueOn` does not cover.
    pub fn fails_with(&self, phase: Phase) -> bool {
        (phase == Phase::Failed && !self.continue_on.failed)
            || (phase == Phase::Error && !self.continue_on.error)
    }
}

impl Arguments {
    /// The first parameter of this name.
    pub fn parameter(&self, name: &str) -> Option<&Parameter> {
        self.parameters.iter().find(|parameter| parameter.name == name)
    }

    /// The first artifact of this name.
    pub fn artifact(&self, name: &str) -> Option<&Artifact> {
        self.artifacts.iter().find(|artifact| artifact.name == name)
    }
}

impl Parameter {
    /// Whether it has a `value`, `default` or `valueFrom` of its own.
    pub fn has_value(&self) -> bool {
        self.value.is_some() || self.default.is_some() || self.value_from.is_some()
    }

    /// The value of an output that was not produced.
    pub fn fallback(&self) -> Option<&str> {
        self.value_from.as_ref()?.default.as_deref()
    }
}

impl Artifact {
    pub(crate) fn has_source(&self) -> bool {
        let is_reference = self.from.is_some() || self.from_expression.is_some();
        is_reference
            || self.raw.is_some()
            || self.http.is_some()
            || self.git.is_some()
            || self.s3.is_some()
            || self.gcs.is_some()
    }

    pub(crate) fn location(&self) -> Option<Location> {
        self.s3.clone().map(Location::S3).or_else(|| self.gcs.clone().map(Location::Gcs))
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.archive.none.is_some()
    }
}
