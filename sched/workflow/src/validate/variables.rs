//! Checks that every tag names a variable that exists where the tag stands.

use super::{Checked, Checker, Usage, ensure};
use crate::expr;
use crate::spec::{Template, TemplateId};
use serde_json::Value;
use std::cell::OnceCell;

const WORKFLOW_FIELDS: [&str; 10] = [
    "name",
    "namespace",
    "uid",
    "mainEntrypoint",
    "serviceAccountName",
    "priority",
    "duration",
    "scheduledTime",
    "status",
    "failures",
];
/// The first parts of variables' names.
const ROOTS: [&str; 14] = [
    "$env",
    "workflow",
    "inputs",
    "outputs",
    "steps",
    "tasks",
    "pod",
    "node",
    "retries",
    "lastRetry",
    "status",
    "duration",
    "exitCode",
    "resourcesDuration",
];
const TASK_FIELDS: [&str; 7] = ["id", "ip", "status", "exitCode", "startedAt", "finishedAt", "hostNodeName"];

#[derive(Default)]
pub(crate) struct Visible<'a> {
    /// `None` in the workflow's own fields, which the pods of any template may inherit.
    pub template: Option<(&'a TemplateId, &'a Template)>,
    pub has_item: bool,
    /// Only the tasks that end before the one at this place are visible.
    pub before: Option<(usize, usize)>,
    pub ancestors: OnceCell<Vec<bool>>,
}

impl Checker<'_> {
    /// Checks all strings in `json`, except under its fields in `skipped`.
    pub(super) fn tags(&self, field: &str, json: &Value, skipped: &[&str], visible: &Visible) -> Checked {
        match json {
            Value::String(text) => expr::tags(text).try_for_each(|tag| match tag.strip_prefix('=') {
                Some(source) => {
                    for name in expr::variables(source).iter().filter(|name| self.is_nil(name, visible)) {
                        let name = expr::clip(name, 200);
                        self.warn(
                            field,
                            format!("{name} is not a variable here, and is nil in the expression"),
                        );
                    }
                    self.expression(field, Some(source))
                }
                None => {
                    if stays_as_text(field, tag) || self.lacks_retries(tag, visible) {
                        let tag = expr::clip(tag, 200);
                        self.warn(field, format!("{{{{{tag}}}}} is not a variable here, and stays as text"));
                    }
                    ensure(self.exists(tag, visible), field, format!("failed to resolve {{{{{tag}}}}}"))
                }
            }),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .try_for_each(|(index, item)| self.tags(&format!("{field}[{index}]"), item, &[], visible)),
            Value::Object(map) => {
                let mut fields = map.iter().filter(|(name, _)| !skipped.contains(&name.as_str()));
                fields
                    .try_for_each(|(name, value)| self.tags(&format!("{field}.{name}"), value, &[], visible))
            }
            _ => Ok(()),
        }
    }

    /// Steps and DAGs are left out: they pass these tags on to templates that may have a strategy.
    fn lacks_retries(&self, tag: &str, visible: &Visible) -> bool {
        (tag == "retries" || tag.starts_with("lastRetry."))
            && self.usage != Usage::Library
            && self.program.spec.retry_strategy.is_none()
            && visible.template.is_some_and(|(_, own)| !own.is_group() && own.retry_strategy.is_none())
    }

    /// Whether a name in an expression leads to no variable. It may end above a variable, or go on into its value.
    fn is_nil(&self, name: &str, visible: &Visible) -> bool {
        let parts: Vec<_> = name.split('.').collect();
        let length = match parts[..] {
            ["inputs" | "workflow", "parameters", _, ..] => 3,
            ["steps" | "tasks", _, "outputs", "parameters" | "artifacts", _, ..] => 5,
            ["steps" | "tasks", _, "outputs", "result", ..] => 4,
            ["steps" | "tasks", _, field, ..] if field != "outputs" => 3,
            ["item", ..] => 1,
            _ => return !ROOTS.contains(&parts[0]),
        };
        !self.exists(&parts[..length].join("."), visible)
    }

    fn exists(&self, tag: &str, visible: &Visible) -> bool {
        let parts: Vec<_> = tag.split('.').collect();
        if let ["workflow", _, ..] = parts[..] {
            return self.is_workflow_variable(&parts[1..]);
        }
        let Some((id, template)) = visible.template else { return true };
        match parts[..] {
            ["item", ..] => visible.has_item,
            ["inputs", "parameters"] | ["steps" | "tasks", "name"] => true,
            ["inputs", "parameters", name] => template.inputs.parameter(name).is_some(),
            ["inputs", "artifacts", name] | ["inputs", "artifacts", name, "path"] => {
                template.inputs.artifact(name).is_some()
            }
            ["pod", "name"] => template.suspend.is_none(),
            ["inputs" | "pod", _, ..] => false,
            ["steps" | "tasks", name, ref field @ ..] => {
                tag.starts_with(template.prefix())
                    && self.is_task_variable((id, template), name, field, visible)
            }
            // As in Argo, this includes `outputs.`: published workflows pass such tags as unused arguments.
            _ => true,
        }
    }

    fn is_workflow_variable(&self, parts: &[&str]) -> bool {
        match *parts {
            ["parameters"]
            | ["parameters", "json"]
            | ["labels" | "annotations" | "creationTimestamp", ..] => true,
            ["parameters", name] => {
                self.usage == Usage::Library || self.program.spec.arguments.parameter(name).is_some()
            }
            ["outputs", "parameters" | "artifacts", name] => {
                let mut globals = self.program.templates.values().flat_map(|template| {
                    let parameters = template.outputs.parameters.iter().map(|output| &output.global_name);
                    parameters
                        .chain(template.outputs.artifacts.iter().map(|output| &output.global_name))
                        .flatten()
                });
                self.usage != Usage::Run || globals.any(|global| global == name || global.contains("{{"))
            }
            [field] => WORKFLOW_FIELDS.contains(&field),
            _ => false,
        }
    }

    fn is_task_variable(
        &self,
        (id, template): (&TemplateId, &Template),
        name: &str,
        field: &[&str],
        visible: &Visible,
    ) -> bool {
        let Some(&(group, index)) = template.places.get(name) else { return false };
        let is_earlier = visible.before.is_none_or(|(own_group, own)| match &template.dag {
            Some(dag) => {
                let needs = &dag.graph.needs[own];
                needs.contains(&index)
                    || visible.ancestors.get_or_init(|| dag.graph.closure(needs.iter().copied()))[index]
            }
            None => group < own_group,
        });
        let task = &template.groups()[group][index];
        let callee = self.program.templates.get(&id.callee(&task.template, task.template_ref.as_ref()));
        is_earlier
            && callee.is_none_or(|callee| match *field {
                ["outputs", "result"] => callee.is_pod() || callee.http.is_some() || callee.data.is_some(),
                ["outputs", "parameters"] => task.is_loop(),
                ["outputs", "parameters", name] => callee.outputs.parameter(name).is_some(),
                ["outputs", "artifacts", name] if self.may_be_log(callee, name) => true,
                ["outputs", "artifacts", name] => callee
                    .outputs
                    .artifacts
                    .iter()
                    .any(|output| output.name == name || output.name.contains("{{")),
                [field] => TASK_FIELDS.contains(&field),
                _ => false,
            })
    }
}

/// Whether the tag looks like a variable and is none. It may be misspelt, or belong to another tool.
fn stays_as_text(field: &str, tag: &str) -> bool {
    let is_name = tag.starts_with(|c: char| c.is_ascii_alphabetic())
        && tag.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    let is_in_metric = field.contains(".metrics.prometheus[");
    let is_known = match tag.split('.').collect::<Vec<_>>()[..] {
        ["workflow" | "inputs" | "steps" | "tasks" | "pod", _, ..] | ["item", ..] => true,
        ["node", "name"] | ["retries"] | ["lastRetry", "exitCode" | "status" | "duration" | "message"] => {
            true
        }
        ["outputs", "parameters" | "artifacts", _, "path"] => true,
        ["status" | "duration" | "exitCode"] | ["outputs" | "resourcesDuration", _, ..] => is_in_metric,
        _ => false,
    };
    is_name && !is_known
}
