//! Which objects must wait for a volume's files. Pure.

use super::objects::{Saved, Stage};
use serde_json::Value;

/// A claim's namespace and name.
pub(crate) type ClaimName<'a> = (&'a str, &'a str);

/// The workloads that may mount one of these claims, and the webhooks that they may serve, which would refuse other
/// objects without their servers.
pub(crate) fn held_back<'a>(all: &'a [Saved], claims: &[ClaimName]) -> Vec<&'a Saved> {
    let workloads = all.iter().filter(|saved| saved.stage() == Stage::Workloads && !saved.is_finished());
    let workloads: Vec<_> =
        workloads.filter(|saved| claims.iter().any(|claim| may_mount(saved, *claim, all))).collect();
    let webhooks = all.iter().filter(|saved| saved.stage() == Stage::Admission).filter(|saved| {
        let services = fields(&saved.object["webhooks"], "service");
        services.iter().any(|service| workloads.iter().any(|held| service["namespace"] == held.namespace()))
    });
    workloads.iter().copied().chain(webhooks).collect()
}

fn may_mount(workload: &Saved, (namespace, claim): ClaimName, all: &[Saved]) -> bool {
    if workload.namespace() != namespace {
        return false;
    }
    let mut specs = vec![&workload.object["spec"]];
    let mut templates: Vec<_> = all
        .iter()
        .filter(|saved| match saved.kind() {
            "WorkflowTemplate" => saved.namespace() == namespace,
            kind => kind == "ClusterWorkflowTemplate",
        })
        .collect();
    while let Some(spec) = specs.pop() {
        if fields(spec, "claimName").iter().any(|name| may_be(name, claim)) {
            return true;
        }
        let references = [fields(spec, "workflowTemplateRef"), fields(spec, "templateRef")].concat();
        let used = templates.extract_if(.., |template| {
            references.iter().any(|reference| may_be(&reference["name"], template.name()))
        });
        specs.extend(used.map(|template| &template.object["spec"]));
    }
    workload.kind() == "StatefulSet" && is_claim_of(workload, claim)
}

/// A workflow's parameter can stand for any name.
fn may_be(written: &Value, name: &str) -> bool {
    written.as_str().is_some_and(|written| written == name || written.contains("{{"))
}

/// A StatefulSet's claims are named `TEMPLATE-SET-NUMBER`.
fn is_claim_of(set: &Saved, claim: &str) -> bool {
    let templates = set.object["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
    templates.filter_map(|template| template["metadata"]["name"].as_str()).any(|template| {
        let number = claim.strip_prefix(&format!("{template}-{}-", set.name()));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    })
}

/// The values of the fields with this name, at any depth.
fn fields<'a>(value: &'a Value, name: &str) -> Vec<&'a Value> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| fields(item, name)).collect(),
        Value::Object(object) => {
            object.values().flat_map(|inner| fields(inner, name)).chain(object.get(name)).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_needs_the_volume_is_held_back() {
        let saved = |kind: &str, namespace: &str, name: &str, spec: Value| Saved {
            collection: String::new(),
            object: json!({"kind": kind, "metadata": {"namespace": namespace, "name": name}, "spec": spec}),
        };
        let mounts = |claim: &str| json!({"volumes": [{"persistentVolumeClaim": {"claimName": claim}}]});
        let claims = json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
        let webhook = |name: &str, namespace: &str| {
            let mut saved = saved("ValidatingWebhookConfiguration", "", name, Value::Null);
            saved.object["webhooks"] = json!([{"clientConfig": {"service": {"namespace": namespace}}}]);
            saved
        };
        let all = [
            saved("Pod", "a", "pod", mounts("data-db-0")),
            saved("Pod", "b", "other-namespace", mounts("data-db-0")),
            saved("Deployment", "a", "other-claim", json!({"template": {"spec": mounts("logs")}})),
            saved("CronJob", "a", "nested", json!({"jobTemplate": {"template": mounts("data-db-0")}})),
            saved("StatefulSet", "a", "db", claims.clone()),
            saved("StatefulSet", "a", "other-set", claims),
            saved("Workflow", "a", "parameter", mounts("{{workflow.parameters.claim}}")),
            saved("Workflow", "a", "indirect", json!({"workflowTemplateRef": {"name": "outer"}})),
            saved("Workflow", "a", "other-template", json!({"workflowTemplateRef": {"name": "loop"}})),
            saved("WorkflowTemplate", "a", "outer", json!({"steps": [{"templateRef": {"name": "inner"}}]})),
            saved("WorkflowTemplate", "a", "loop", json!({"steps": [{"templateRef": {"name": "loop"}}]})),
            saved("ClusterWorkflowTemplate", "", "inner", mounts("data-db-0")),
            webhook("webhook", "a"),
            webhook("other-server", "b"),
        ];
        let held: Vec<_> = held_back(&all, &[("a", "data-db-0")]).into_iter().map(Saved::name).collect();
        assert_eq!(held, ["pod", "nested", "db", "parameter", "indirect", "webhook"]);
        assert!(held_back(&all, &[]).is_empty());
    }
}
