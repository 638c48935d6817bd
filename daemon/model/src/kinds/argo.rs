//! Argo's four kinds. They are served like custom resources, and take precedence over an applied CRD.

use super::Kind;
use crate::definition;
use gaggle_workflow::names::GROUP;
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};

pub(crate) static KINDS: LazyLock<Vec<Arc<Kind>>> = LazyLock::new(|| {
    let columns = json!([
        {"name": "Status", "type": "string", "jsonPath": ".status.phase"},
        {"name": "Age", "type": "date", "jsonPath": ".status.startedAt"},
        {"name": "Message", "type": "string", "jsonPath": ".status.message"},
    ]);
    let definitions = [
        definition("ClusterWorkflowTemplate", "Cluster", &["clusterwftmpl", "cwft"], Value::Null),
        definition("CronWorkflow", "Namespaced", &["cwf", "cronwf"], Value::Null),
        definition("Workflow", "Namespaced", &["wf"], columns),
        definition("WorkflowTemplate", "Namespaced", &["wftmpl"], Value::Null),
    ];
    definitions.iter().flat_map(definition::kinds_of).map(Arc::new).collect()
});

/// Whether it is one of the Argo kinds that are served without a CRD.
pub fn is_built_in(kind: &Kind) -> bool {
    kind.group == GROUP && KINDS.iter().any(|ours| ours.plural == kind.plural)
}

/// The schema is open: the engine validates the content, and objects stored under a CRD stay readable.
fn definition(kind: &str, scope: &str, short_names: &[&str], columns: Value) -> Value {
    let open = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let schema = json!({"type": "object", "description": format!("A {kind} of Argo Workflows."), "properties": {"spec": open, "status": open}});
    let singular = kind.to_lowercase();
    json!({
        "spec": {"group": GROUP, "scope": scope, "versions": [{
            "name": "v1alpha1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": schema}, "additionalPrinterColumns": columns,
        }]},
        "status": {
            "conditions": [{"type": "Established", "status": "True"}],
            "acceptedNames": {
                "kind": kind, "listKind": format!("{kind}List"), "shortNames": short_names,
                "singular": singular, "plural": format!("{singular}s"),
            },
        },
    })
}
