//! Work that the engine hands to others, and their reports.
//!
//! A pod carries a [`PodTask`] in an annotation. Its agent answers with a [`Report`] in a pod condition, so the
//! outputs and the final phase are committed together. The leader carries out each [`Request`].

use crate::names::{self, owning_workflow};
use crate::record::{Artifact, Kind, Node, Records, Values};
use crate::spec::Location;
use gaggle_sched::state::{Key, Store, Write};
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

pub use gaggle_sched::storage::{TASK_ANNOTATION as ANNOTATION, artifact_file};

/// The pod condition whose message is the [`Report`].
pub const CONDITION: &str = "gaggle.dev/WorkflowOutputs";
/// The emptyDir volume in which the agent places each input artifact under its name.
pub const INPUTS_VOLUME: &str = "input-artifacts";
/// The emptyDir volume in which an init container clones each Git input under its name.
pub const GIT_VOLUME: &str = "git-artifacts";
/// What follows a container's name in the name of the artifact that holds its log.
pub(crate) const LOGS_SUFFIX: &str = "-logs";
/// The container that outputs are read from.
pub const MAIN: &str = "main";

/// What the agent provides to a workflow's pod, and collects from it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodTask {
    /// The artifacts to place before the pod's containers start.
    pub inputs: Vec<Artifact>,
    /// The output parameters to read from files.
    pub parameters: Vec<OutputFile>,
    /// Each has a `blob` or `bucket` to write, and a `path` to read unless it is one of the [logs](Self::logs).
    pub artifacts: Vec<Artifact>,
    /// Whether standard output is wanted.
    pub result: bool,
}

/// An output parameter, and where its value is read from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OutputFile {
    /// The parameter's name.
    pub name: String,
    /// A file in the main container, or a JSONPath in [`Request::queries`].
    pub path: String,
}

impl PodTask {
    /// The task in the pod's annotation; `None` if it is absent or does not parse.
    pub fn of(pod: &Pod) -> Option<Self> {
        serde_json::from_str(pod.metadata.annotations.as_ref()?.get(ANNOTATION)?).ok()
    }

    /// The containers whose logs are to be stored, each with its artifact.
    pub fn logs(&self) -> impl Iterator<Item = (&str, &Artifact)> {
        let without_path = self.artifacts.iter().filter(|artifact| artifact.path.is_none());
        without_path.filter_map(|artifact| Some((artifact.name.strip_suffix(LOGS_SUFFIX)?, artifact)))
    }

    /// Whether the agent has anything to collect.
    pub fn has_outputs(&self) -> bool {
        self.result || !self.parameters.is_empty() || !self.artifacts.is_empty()
    }
}

/// The answer to a [`PodTask`] or a [`Request`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Outputs whose files do not exist are left out.
    pub outputs: Values,
    /// Why the work could not be completed; `None` on success.
    pub error: Option<String>,
}

/// An `http` or `resource` template with its tags substituted, or a [`Listing`], as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Request {
    /// The JSON text of the template or listing.
    pub template: String,
    /// The name of the ServiceAccount on whose behalf it is carried out.
    pub service_account: String,
    /// Output parameters of a `resource` template, each with its JSONPath.
    pub queries: Vec<OutputFile>,
}

/// The records and the node of a request that has no answer yet.
pub(crate) fn with_open_request<T>(
    store: &Store,
    node_key: &Key,
    read: impl FnOnce(Records, Arc<Node>) -> Option<T>,
) -> Option<T> {
    let record = store.get(node_key)?;
    let (key, uid) = owning_workflow(node_key, record)?;
    let records = Records::of(store, &key).filter(|records| records.workflow.uid() == uid)?;
    read(records, record.typed::<Node>().filter(|node| node.request.is_some() && node.report.is_none())?)
}

/// The labels of the pod in which Argo would carry out a node's request. NetworkPolicies select by them.
pub fn request_labels(store: &Store, node_key: &Key) -> Option<BTreeMap<String, String>> {
    with_open_request(store, node_key, |records, node| {
        let program = records.program()?;
        let mut labels = program.spec.pod_metadata.labels.clone();
        if node.kind == Kind::Http {
            labels.insert("workflows.argoproj.io/component".into(), "agent".into());
        } else {
            labels.extend(program.templates.get(&node.template)?.metadata.labels.clone());
        }
        labels.insert("workflows.argoproj.io/workflow".into(), records.key.name.clone());
        labels.insert(names::COMPLETED.into(), "false".into());
        Some(labels)
    })
}

/// Sets the message of a node whose request waits. `None` if there is nothing to change.
pub fn explain_wait(store: &Store, node_key: &Key, message: Option<String>) -> Option<Write> {
    with_open_request(store, node_key, |records, node| {
        (node.message != message).then(|| records.put_node(&Node { message, ..Node::clone(&node) }))
    })
}

/// A `data` template with its tags substituted.
#[derive(Serialize, Deserialize)]
pub struct Listing {
    /// The bucket and the key prefix to list.
    pub location: Location,
    /// The `transformation` expressions, applied to the list in order.
    pub expressions: Vec<String>,
}

/// The JSONPath for a `jqFilter` that is a plain path such as `.status.items[0]`.
pub(crate) fn jq_path(filter: &str) -> Option<String> {
    let is_plain = filter.chars().all(|c| c.is_ascii_alphanumeric() || "._[]".contains(c));
    let is_path = is_plain && filter.starts_with('.') && !filter.contains("..") && !filter.contains("[]");
    is_path.then(|| format!("${}", filter.trim_end_matches('.')))
}

/// The supported `flags` of a resource template: `KIND [NAME]`, a label selector and a namespace.
#[derive(Default)]
pub struct ResourceFlags<'a> {
    /// The first word, or the part before the slash of `KIND/NAME`.
    pub kind: Option<&'a str>,
    /// The second word, or the part after the slash.
    pub name: Option<&'a str>,
    /// The value of `-l` or `--selector`.
    pub selector: Option<&'a str>,
    /// The value of `-n` or `--namespace`.
    pub namespace: Option<&'a str>,
}

impl<'a> ResourceFlags<'a> {
    /// Parses flags as kubectl spells them. The error says what is unsupported or missing.
    pub fn parse(flags: &'a [String]) -> Result<Self, String> {
        let (mut parsed, mut words, mut flags) =
            (Self::default(), Vec::new(), flags.iter().map(String::as_str));
        while let Some(word) = flags.next() {
            let (flag, attached) =
                word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
            let mut value = || {
                attached
                    .or_else(|| flags.next())
                    .filter(|value| !value.is_empty())
                    .ok_or_else(|| format!("{flag} needs a value"))
            };
            match flag {
                "-l" | "--selector" => parsed.selector = Some(value()?),
                "-n" | "--namespace" => parsed.namespace = Some(value()?),
                // Both describe what happens anyway.
                _ if word == "--validate=false" || word == "--ignore-not-found" => {}
                _ if word.starts_with('-') => return Err(format!("{flag} is not supported")),
                _ => words.extend(word.split('/')),
            }
        }
        if words.len() > 2 {
            return Err("only one kind and one name are supported".into());
        }
        Ok(Self { kind: words.first().copied(), name: words.get(1).copied(), ..parsed })
    }
}
