//! The VerticalPodAutoscaler. It is served like a custom resource, and takes precedence over an applied CRD.

use super::Kind;
use crate::definition;
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};

const GROUP: &str = "autoscaling.k8s.io";
const KIND: &str = "VerticalPodAutoscaler";

pub(crate) static KINDS: LazyLock<Vec<Arc<Kind>>> =
    LazyLock::new(|| definition::kinds_of(&definition()).into_iter().map(Arc::new).collect());

pub(crate) fn is_built_in(kind: &Kind) -> bool {
    kind.group == GROUP && kind.plural == "verticalpodautoscalers"
}

fn definition() -> Value {
    let object = |properties: Value| json!({"type": "object", "properties": properties});
    let one_of = |values: &[&str]| json!({"type": "string", "enum": values});
    let (text, amount) = (json!({"type": "string"}), json!({"x-kubernetes-preserve-unknown-fields": true}));
    let amounts = object(json!({"cpu": amount, "memory": amount}));
    let container = object(json!({
        "containerName": text, "mode": one_of(&["Auto", "Off"]), "minAllowed": amounts, "maxAllowed": amounts,
        "controlledResources": {"type": "array", "items": one_of(&["cpu", "memory"])},
        "controlledValues": one_of(&["RequestsAndLimits", "RequestsOnly"]),
    }));
    let modes = one_of(&["Off", "Initial", "Recreate", "InPlace", "InPlaceOrRecreate", "Auto"]);
    let spec = object(json!({
        "targetRef": object(json!({"apiVersion": text, "kind": text, "name": text})),
        "updatePolicy": object(json!({"updateMode": modes, "minReplicas": {"type": "integer", "minimum": 1}})),
        "resourcePolicy": object(json!({"containerPolicies": {"type": "array", "items": container}})),
    }));
    let mut schema = object(
        json!({"spec": spec, "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}),
    );
    schema["description"] = "Recommends and sets the CPU and memory requests of a workload's pods.".into();
    let target = ".status.recommendation.containerRecommendations[0].target";
    let columns = json!([
        {"name": "Mode", "type": "string", "jsonPath": ".spec.updatePolicy.updateMode"},
        {"name": "CPU", "type": "string", "jsonPath": format!("{target}.cpu")},
        {"name": "Mem", "type": "string", "jsonPath": format!("{target}.memory")},
        {"name": "Provided", "type": "string", "jsonPath": ".status.conditions[0].status"},
        {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
    ]);
    json!({
        "spec": {"group": GROUP, "scope": "Namespaced", "versions": [{
            "name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": schema}, "additionalPrinterColumns": columns,
        }]},
        "status": {
            "conditions": [{"type": "Established", "status": "True"}],
            "acceptedNames": {
                "kind": KIND, "listKind": format!("{KIND}List"), "shortNames": ["vpa"],
                "singular": "verticalpodautoscaler", "plural": "verticalpodautoscalers",
            },
        },
    })
}
