//! The objects and patches behind `argo`'s verbs, shared by the command line and the REST API.

use crate::action::Action;
use crate::names::{self, API_VERSION, COMPLETED, CRON_WORKFLOW, MEMOIZED_FROM, PHASE, RESUBMITTED_FROM};
use crate::record::Phase;
use crate::spec::{overlay, text, without_nulls};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The plural of one of Argo's kinds, from any of its names.
pub fn plural(kind: &str) -> Option<&'static str> {
    Some(match kind.to_lowercase().trim_end_matches('s') {
        "workflow" | "wf" => "workflows",
        "workflowtemplate" | "wftmpl" => "workflowtemplates",
        "clusterworkflowtemplate" | "cwftmpl" | "cwft" | "clusterwftmpl" => "clusterworkflowtemplates",
        "cronworkflow" | "cronwf" | "cwf" => "cronworkflows",
        _ => return None,
    })
}

/// The API path of a collection. An empty namespace means all.
pub fn collection(plural: &str, namespace: &str) -> String {
    if namespace.is_empty() || plural.starts_with("cluster") {
        return format!("/apis/{API_VERSION}/{plural}");
    }
    format!("/apis/{API_VERSION}/namespaces/{namespace}/{plural}")
}

/// A new Workflow that runs a template, a CronWorkflow, or an earlier Workflow again.
pub fn workflow_from(object: &Value) -> Value {
    let (metadata, spec) = (&object["metadata"], &object["spec"]);
    let name = text(&metadata["name"]);
    let base = json!({"apiVersion": API_VERSION, "kind": "Workflow", "metadata": {"generateName": format!("{name}-")}});
    let copy = |metadata: &Value, spec: &Value| {
        let kept = ["labels", "annotations", "generateName"].map(|field| (field, metadata[field].clone()));
        overlay(base.clone(), &without_nulls(&json!({"metadata": Value::from_iter(kept), "spec": spec})))
    };
    let (workflow, label) = match text(&object["kind"]) {
        "Workflow" => (copy(metadata, spec), RESUBMITTED_FROM),
        "CronWorkflow" => (copy(&spec["workflowMetadata"], &spec["workflowSpec"]), CRON_WORKFLOW),
        "WorkflowTemplate" => {
            (copy(&Value::Null, &json!({"workflowTemplateRef": {"name": name}})), names::TEMPLATE)
        }
        _ => (
            copy(&Value::Null, &json!({"workflowTemplateRef": {"name": name, "clusterScope": true}})),
            names::CLUSTER_TEMPLATE,
        ),
    };
    let changes = json!({"spec": {"shutdown": null}, "metadata": {"labels": {PHASE: null, COMPLETED: null, label: name}}});
    let mut workflow = without_nulls(&overlay(workflow, &changes));
    if let Some(annotations) = workflow.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(MEMOIZED_FROM);
    }
    workflow
}

/// A new Workflow that runs `original` again. If it is memoized, it leaves out the steps that succeeded.
pub fn resubmission(original: &Value, is_memoized: bool) -> Result<Value, String> {
    let workflow = workflow_from(original);
    match text(&original["status"]["phase"]) {
        _ if !is_memoized => Ok(workflow),
        "Failed" | "Error" => Ok(memoized(workflow, text(&original["metadata"]["name"]))),
        _ => Err("only a failed workflow can be resubmitted with memoized steps".into()),
    }
}

/// Makes a new Workflow reuse the successful steps of the one named `original`.
pub fn memoized(workflow: Value, original: &str) -> Value {
    overlay(workflow, &json!({"metadata": {"annotations": {MEMOIZED_FROM: original}}}))
}

/// Overrides for a Workflow that is submitted: Argo's `SubmitOpts`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
#[expect(missing_docs, reason = "Argo's `SubmitOpts`, name for name")]
pub struct Overrides {
    pub name: Option<String>,
    pub generate_name: Option<String>,
    pub entry_point: Option<String>,
    pub service_account: Option<String>,
    pub priority: Option<i32>,
    /// Each `NAME=VALUE`.
    pub parameters: Vec<String>,
    /// `NAME=VALUE`, separated by commas.
    pub labels: String,
}

impl Overrides {
    /// The workflow with these overrides. Fails if a parameter or label is not `NAME=VALUE`.
    pub fn apply(&self, mut workflow: Value) -> Result<Value, String> {
        if self.generate_name.is_some()
            && let Some(metadata) = workflow["metadata"].as_object_mut()
        {
            metadata.remove("name");
        }
        let parameters =
            pairs(&self.parameters)?.into_iter().map(|(name, value)| json!({"name": name, "value": value}));
        let changes = json!({
            "metadata": {"name": self.name, "generateName": self.generate_name, "labels": pairs(self.labels.split_terminator(','))?},
            "spec": {
                "entrypoint": self.entry_point, "serviceAccountName": self.service_account, "priority": self.priority,
                "arguments": {"parameters": Value::from_iter(parameters)},
            },
        });
        Ok(overlay(workflow, &crate::record::compact(&changes)))
    }
}

/// Parses `NAME=VALUE` texts. Of several with the same name, the last wins.
pub fn pairs(texts: impl IntoIterator<Item = impl AsRef<str>>) -> Result<BTreeMap<String, String>, String> {
    let pair = |text: &str| {
        text.split_once('=')
            .map(|(name, value)| (name.into(), value.into()))
            .ok_or_else(|| format!("'{text}' is not NAME=VALUE"))
    };
    texts.into_iter().map(|text| pair(text.as_ref())).collect()
}

/// The options of a verb that changes a workflow.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields of Argo's workflow requests, name for name")]
pub struct Change {
    pub node_field_selector: String,
    pub restart_successful: bool,
    pub message: Option<String>,
    pub phase: Option<Phase>,
    pub output_parameters: BTreeMap<String, String>,
}

impl Change {
    /// The JSON merge patch that carries out the verb.
    pub fn patch(self, verb: &str) -> Result<Value, String> {
        let Self {
            node_field_selector: selector,
            restart_successful,
            message,
            phase,
            output_parameters: outputs,
        } = self;
        let action = match (verb, selector.is_empty()) {
            ("suspend", true) => return Ok(json!({"spec": {"suspend": true}})),
            ("terminate", true) => return Ok(json!({"spec": {"shutdown": "Terminate"}})),
            ("stop", true) => return Ok(json!({"spec": {"shutdown": "Stop"}})),
            ("resume", true) => {
                return Ok(
                    json!({"spec": {"suspend": null}, "status": {"action": Action::Resume { selector }}}),
                );
            }
            ("resume", false) => Action::Resume { selector },
            ("stop", false) => Action::Set { selector, phase: Some(Phase::Failed), message, outputs },
            ("set", false) => Action::Set { selector, phase, message, outputs },
            ("retry", is_empty) if is_empty != restart_successful => Action::Retry { restart: selector },
            ("retry", _) => {
                return Err("--restart-successful and --node-field-selector must be given together".into());
            }
            ("set", true) => return Err("set needs a node field selector".into()),
            _ => return Err(format!("{verb} is not supported with these options")),
        };
        Ok(json!({"status": {"action": action}}))
    }
}
