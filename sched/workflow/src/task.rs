//! Work that the engine hands to others, and their reports.
//!
//! A pod carries a [`PodTask`] in an annotation. Its agent answers with a [`Report`] in a pod condition, so the
//! outputs and the final phase are committed together. The leader carries out each [`Request`].

use crate::record::{Artifact, Values};
use crate::spec::Location;
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

pub use gaggle_sched::storage::{TASK_ANNOTATION as ANNOTATION, artifact_file};

/// The pod condition whose message is the [`Report`].
pub const CONDITION: &str = "gaggle.dev/WorkflowOutputs";
/// The emptyDir volume in which the agent places each input artifact under its name.
pub const INPUTS_VOLUME: &str = "input-artifacts";
/// The container that outputs are read from.
pub const MAIN: &str = "main";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodTask {
    pub inputs: Vec<Artifact>,
    pub parameters: Vec<OutputFile>,
    /// Each has a `path` to read and a `blob` or `bucket` to write.
    pub artifacts: Vec<Artifact>,
    /// Whether standard output is wanted.
    pub result: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OutputFile {
    pub name: String,
    pub path: String,
}

impl PodTask {
    pub fn of(pod: &Pod) -> Option<Self> {
        serde_json::from_str(pod.metadata.annotations.as_ref()?.get(ANNOTATION)?).ok()
    }

    pub fn has_outputs(&self) -> bool {
        self.result || !self.parameters.is_empty() || !self.artifacts.is_empty()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Outputs whose files do not exist are left out.
    pub outputs: Values,
    pub error: Option<String>,
}

/// An `http` or `resource` template with its tags substituted, or a [`Listing`], as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Request {
    pub template: String,
    pub service_account: String,
    /// Output parameters of a `resource` template, each with its JSONPath.
    pub queries: Vec<OutputFile>,
}

/// A `data` template with its tags substituted.
#[derive(Serialize, Deserialize)]
pub struct Listing {
    pub location: Location,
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
    pub kind: Option<&'a str>,
    pub name: Option<&'a str>,
    pub selector: Option<&'a str>,
    pub namespace: Option<&'a str>,
}

impl<'a> ResourceFlags<'a> {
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
