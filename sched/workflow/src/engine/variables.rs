//! Argo's variables, each looked up by name when it is used.

use super::Pass;
use super::items::Item;
use super::tasks::task_path;
use crate::expr::Env;
use crate::names::{self, SCHEDULED_TIME};
use crate::record::{Kind, Node, Phase, Values, compact};
use crate::spec::Template;
use crate::time;
use serde_json::{Value, json};

/// How many failed nodes `workflow.failures` lists.
const MAX_FAILURES: usize = 100;

/// Expressions ask for `NAME.*` first. That is a map, where the tag `{{NAME}}` gives JSON text.
const WHOLE: &str = "*";

/// Where a tag stands: in the template of a node, perhaps in one item of a loop.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub node: Option<&'a Node>,
    pub item: Option<&'a Item>,
}

impl<'a> Scope<'a> {
    pub(super) const GLOBAL: Self = Self { node: None, item: None };

    pub(super) fn of(node: &'a Node) -> Self {
        Self { node: Some(node), item: None }
    }
}

impl Pass<'_> {
    pub(super) fn env<'e>(&'e self, scope: Scope<'e>) -> Env<'e> {
        Env::new(self.now, &self.spent, move |name| {
            self.variable(scope, name).filter(|value| !value.is_null())
        })
    }

    pub(super) fn variable(&self, scope: Scope, name: &str) -> Option<Value> {
        match split(name) {
            ("workflow", rest) => self.workflow_variable(rest),
            ("item", "") => Some(scope.item?.text().into()),
            ("item", WHOLE) => None,
            ("item", key) => Some(scope.item?.field(key)?.into()),
            _ => self.node_variable(scope.node?, name),
        }
    }

    fn node_variable(&self, node: &Node, name: &str) -> Option<Value> {
        let template = self.program.templates.get(&node.template)?;
        let path = |path: &Option<String>| {
            // Only parameters are substituted here, so a path cannot refer to itself.
            let lookup = |name: &str| {
                self.variable(Scope::of(node), Some(name).filter(|name| !is_path_variable(name))?)
            };
            Env::new(self.now, &self.spent, lookup).render(path.as_ref()?).ok().map(Value::from)
        };
        match name.split('.').collect::<Vec<_>>()[..] {
            ["inputs", "artifacts", name, "path"] => path(&template.inputs.artifact(name)?.path),
            ["outputs", "artifacts", name, "path"] => path(&template.outputs.artifact(name)?.path),
            ["outputs", "parameters", name, "path"] => {
                path(&template.outputs.parameter(name)?.value_from.as_ref()?.path)
            }
            ["inputs", ..] => value_of(&node.inputs, split(name).1),
            ["node", "name"] => Some(self.name_of(&node.path).into()),
            // These have a pod in Argo, whose name manifests use to name other things.
            ["pod", "name"] if matches!(node.kind, Kind::Resource | Kind::Data | Kind::Http) => Some(
                names::pod_name(&self.records.key.name, node.template.given_name(), &node.path, 0).into(),
            ),
            ["pod", "name"] => Some(json!(node.pod)),
            ["retries"] => Some(node.attempt.or(node.current)?.to_string().into()),
            ["lastRetry", field] => self.last_retry(node, field),
            ["steps" | "tasks", "name"] => Some(node.display.as_ref()?.split('(').next()?.into()),
            _ => self.task_variable(node, template, name.strip_prefix(template.prefix())?),
        }
    }

    fn last_retry(&self, node: &Node, field: &str) -> Option<Value> {
        let (retry, number) = match node.attempt {
            Some(number) => (node.parent.as_ref()?, number.checked_sub(1)),
            None => (&node.path, node.current),
        };
        let last = number.and_then(|number| self.node(&format!("{retry}({number})")));
        Some(match (field, last) {
            ("exitCode" | "duration", None) => "0".into(),
            ("status" | "message", None) => "".into(),
            ("exitCode", Some(last)) => last.outputs.exit_code.as_deref().unwrap_or("-1").into(),
            ("duration", Some(last)) => ((last.finished? - last.started) / 1000).to_string().into(),
            ("status", Some(last)) => json!(last.phase),
            ("message", Some(last)) => last.message.clone().unwrap_or_default().into(),
            _ => return None,
        })
    }

    fn task_variable(&self, group: &Node, template: &Template, name: &str) -> Option<Value> {
        let (name, field) = split(name);
        let (step_group, index) = *template.places.get(name)?;
        let task = &template.groups()[step_group][index];
        let parent =
            if template.dag.is_some() { group.path.clone() } else { format!("{}[{step_group}]", group.path) };
        let node = self.node(&task_path(&parent, task))?;
        Some(match split(field) {
            ("id", "") => names::node_id(&self.records.key.name, &node.path, 0).into(),
            ("status", "") => json!(node.phase),
            ("ip", "") => json!(node.ip),
            ("exitCode", "") => json!(node.outputs.exit_code),
            ("hostNodeName", "") => json!(node.host),
            ("startedAt", "") => time::format(node.started).into(),
            ("finishedAt", "") => time::format(node.finished?).into(),
            ("outputs", output) if task.is_loop() && output.ends_with(WHOLE) => return None,
            ("outputs", output) if task.is_loop() => self.aggregate(&node, output)?,
            ("outputs", output) => value_of(&node.outputs, output).or_else(|| {
                let declared = &self.program.templates.get(&node.template)?.outputs;
                Some(declared.parameter(output.strip_prefix("parameters.")?)?.fallback()?.into())
            })?,
            _ => return None,
        })
    }

    fn workflow_variable(&self, name: &str) -> Option<Value> {
        let metadata = &self.records.workflow.value()["metadata"];
        Some(match split(name) {
            (field @ ("name" | "namespace" | "uid"), "") => metadata[field].clone(),
            (field @ ("labels" | "annotations"), "" | "json") => {
                metadata.get(field).unwrap_or(&json!({})).to_string().into()
            }
            (field @ ("labels" | "annotations"), WHOLE) => metadata.get(field).cloned().unwrap_or(json!({})),
            (field @ ("labels" | "annotations"), key) => metadata[field][key].clone(),
            ("parameters", _) => parameter_variable(self.arguments, name)?,
            ("outputs", output) => value_of(&self.run.outputs, output)?,
            ("mainEntrypoint", "") => json!(self.program.spec.entrypoint),
            ("serviceAccountName", "") => self.program.source.spec[name].as_str().unwrap_or("default").into(),
            ("priority", "") => self.program.spec.priority.to_string().into(),
            ("duration", "") => format!("{:.6}", (self.now - self.run.started) as f64 / 1000.0).into(),
            ("scheduledTime", "") => {
                metadata["annotations"].get(SCHEDULED_TIME).unwrap_or(&metadata["creationTimestamp"]).clone()
            }
            ("creationTimestamp", "" | "RFC3339") => metadata["creationTimestamp"].clone(),
            ("creationTimestamp", letter) if letter.len() == 1 => {
                let created = time::timestamp(time::parse(&metadata["creationTimestamp"])?);
                k8s_openapi::jiff::fmt::strtime::format(format!("%{letter}"), created).ok()?.into()
            }
            ("status", "") => json!(
                self.node("")
                    .map(|root| root.phase)
                    .filter(|phase| phase.is_finished())
                    .unwrap_or(Phase::Running)
            ),
            ("failures", "") => self.failures(),
            _ => return None,
        })
    }

    fn failures(&self) -> Value {
        let mut nodes = self.records.nodes();
        self.spent.set(self.spent.get() + 32 * nodes.len());
        nodes.retain(|node| !self.nodes.contains_key(&node.path));
        let failed = nodes.iter().chain(self.nodes.values()).filter(|node| node.phase.is_failure());
        let entries = failed.take(MAX_FAILURES).map(|node| {
            json!({
                "displayName": node.display.clone().unwrap_or_else(|| self.name_of(&node.path)),
                "message": node.message.as_deref().unwrap_or_default(),
                "templateName": node.template.given_name(), "phase": node.phase,
                "podName": node.pod.as_deref().unwrap_or_default(), "finishedAt": node.finished.map(time::format),
            })
        });
        // Argo quotes the list, so that a shell takes it as one word.
        json!(entries.collect::<Value>().to_string()).to_string().into()
    }
}

fn split(name: &str) -> (&str, &str) {
    name.split_once('.').unwrap_or((name, ""))
}

fn is_path_variable(name: &str) -> bool {
    name.starts_with("outputs.") || name.starts_with("inputs.artifacts.")
}

/// `parameters` or `parameters.NAME`. `parameters.json` means all of them, unless one has that name.
pub(super) fn parameter_variable(values: &Values, name: &str) -> Option<Value> {
    value_of(values, name)
        .or_else(|| value_of(values, name.strip_suffix(".json").filter(|rest| *rest == "parameters")?))
}

fn value_of(values: &Values, name: &str) -> Option<Value> {
    Some(match split(name) {
        ("result", "") => json!(values.result.as_ref()?),
        ("parameters", "") => {
            let list = values.parameters.iter().map(|(name, value)| json!({"name": name, "value": value}));
            list.collect::<Value>().to_string().into()
        }
        ("parameters", WHOLE) => json!(values.parameters),
        ("parameters", name) => json!(values.parameters.get(name)?),
        ("artifacts", name) => compact(values.artifact(name)?),
        _ => return None,
    })
}
