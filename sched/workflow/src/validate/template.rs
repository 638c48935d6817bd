//! Checks of one template and its tasks.

use super::variables::Visible;
use super::{Checked, Checker, Usage, ensure, literal};
use crate::engine::{container_order, format_number};
use crate::expr::Env;
use crate::spec::{
    Arguments, Invalid, ResourceTemplate, RetryStrategy, Task, Template, TemplateId, ValueFrom,
};
use crate::task::{MAIN, ResourceFlags, jq_path};
use crate::time::parse_duration;
use std::collections::BTreeSet;

const MAX_NAME_BYTES: usize = 128;
/// Parameters, artifacts or containers in one list.
const MAX_ENTRIES: usize = 1000;

impl Checker<'_> {
    pub(super) fn template(&mut self, id: &TemplateId, template: &Template) -> Checked {
        let field = &template.field;
        if !field.ends_with(".inline") {
            name(&format!("{field}.name"), &template.name, "-")?;
        }
        names(&format!("{field}.inputs"), &template.inputs)?;
        self.outputs(template)?;
        self.retry_strategy(field, template.retry_strategy.as_ref())?;
        let max_age = template.memoize.as_ref().and_then(|memoize| memoize.max_age.as_deref());
        literal(format!("{field}.memoize.maxAge"), max_age, parse_duration)?;
        for (name, value) in
            [("timeout", &template.timeout), ("activeDeadlineSeconds", &template.active_deadline_seconds)]
        {
            ensure(
                value.is_none() || !template.is_group(),
                format!("{field}.{name}"),
                "is not valid for steps or a DAG",
            )?;
            literal(format!("{field}.{name}"), value.as_deref(), parse_duration)?;
        }
        self.options(field, &template.json);
        self.container_set_retries(template)?;
        self.leaf(template)?;
        self.external(template)?;
        for target in template
            .dag
            .iter()
            .filter(|dag| !dag.target.contains("{{"))
            .flat_map(|dag| dag.target.split_whitespace())
        {
            ensure(
                template.places.contains_key(target),
                format!("{field}.dag.target"),
                format!("'{target}' is not defined"),
            )?;
        }
        let tasks = || template.groups().iter().flatten();
        ensure(
            template.dag.is_none() || tasks().next().is_some(),
            format!("{field}.dag.tasks"),
            "at least one task is required",
        )?;
        let mixes =
            tasks().any(|task| !task.depends.is_empty()) && tasks().any(|task| !task.dependencies.is_empty());
        ensure(!mixes, format!("{field}.dag.tasks"), "cannot use both depends and dependencies")?;
        tasks().try_for_each(|task| self.task(id, template, task))?;
        if self.usage == Usage::Library && id.scope.is_empty() {
            self.defaults(id, &Arguments::default())?;
        }
        let visible = Visible { template: Some((id, template)), ..Visible::default() };
        self.tags(&format!("{field}.inputs"), &template.json["inputs"], &["parameters"], &visible)?;
        self.tags(field, &template.json, &["steps", "dag", "inputs"], &visible)
    }

    /// Checks the tags in those of the callee's defaults that the caller does not replace.
    pub(super) fn defaults(&mut self, id: &TemplateId, given: &Arguments) -> Checked {
        let Some(callee) = self.program.templates.get(id) else { return Ok(()) };
        let visible = Visible { template: Some((id, callee)), ..Visible::default() };
        let inputs = callee.inputs.parameters.iter().enumerate();
        for (index, _) in inputs.filter(|(_, input)| given.parameter(&input.name).is_none()) {
            let field = format!("{}.inputs.parameters[{index}]", callee.field);
            if self.checked_defaults.insert(field.clone()) {
                self.tags(&field, &callee.json["inputs"]["parameters"][index], &[], &visible)?;
            }
        }
        Ok(())
    }

    fn outputs(&self, template: &Template) -> Checked {
        let (owner, none) = (format!("{}.outputs", template.field), ValueFrom::default());
        names(&owner, &template.outputs)?;
        for (index, output) in
            template.outputs.parameters.iter().enumerate().filter(|(_, output)| output.value.is_none())
        {
            let (field, from) = (
                format!("{owner}.parameters[{index}].valueFrom"),
                output.value_from.as_ref().unwrap_or(&none),
            );
            let (is_valid, needed) = match template {
                _ if template.is_pod() => (from.path.is_some(), "path"),
                _ if template.is_group() => {
                    (from.parameter.is_some() != from.expression.is_some(), "either parameter or expression")
                }
                Template { resource: Some(_), .. } => {
                    (from.json_path.is_some() != from.jq_filter.is_some(), "either jsonPath or jqFilter")
                }
                Template { suspend: Some(_), .. } => (from.supplied.is_some(), "supplied"),
                _ => (false, "to be left out: use outputs.result"),
            };
            ensure(is_valid || from.config_map_key_ref.is_some(), &field, format!("needs {needed}"))?;
            self.expression(&format!("{field}.expression"), from.expression.as_deref())?;
            let is_path = from.jq_filter.as_deref().is_none_or(|filter| jq_path(filter).is_some());
            ensure(
                is_path,
                format!("{field}.jqFilter"),
                "only plain paths such as .status.phase are supported",
            )?;
        }
        for (index, output) in template.outputs.artifacts.iter().enumerate() {
            let field = format!("{owner}.artifacts[{index}]");
            if template.is_pod() {
                ensure(output.path.is_some(), format!("{field}.path"), "is required")?;
                ensure(
                    output.http.is_none() && output.git.is_none() && output.raw.is_none(),
                    &field,
                    "http, git and raw are only supported for inputs",
                )?;
            } else {
                ensure(
                    template.is_group() && output.has_source(),
                    &field,
                    "needs from or fromExpression, in steps or a DAG",
                )?;
            }
            self.expression(&format!("{field}.fromExpression"), output.from_expression.as_deref())?;
        }
        Ok(())
    }

    pub(super) fn retry_strategy(&self, owner: &str, strategy: Option<&RetryStrategy>) -> Checked {
        let Some(RetryStrategy { limit, backoff, expression, .. }) = strategy else { return Ok(()) };
        let field = |name| format!("{owner}.retryStrategy.{name}");
        for (name, value) in [("limit", limit), ("backoff.factor", &backoff.factor)] {
            literal(field(name), value.as_deref(), |value| {
                value.parse::<u32>().map_err(|_| "must be a whole number".into())
            })?;
        }
        for (name, value) in [
            ("backoff.duration", &backoff.duration),
            ("backoff.cap", &backoff.cap),
            ("backoff.maxDuration", &backoff.max_duration),
        ] {
            literal(field(name), value.as_deref(), parse_duration)?;
        }
        self.expression(&field("expression"), expression.as_deref())
    }

    fn leaf(&self, template: &Template) -> Checked {
        let field = &template.field;
        let is_patched = template.pod_spec_patch.is_some() || self.program.spec.pod_spec_patch.is_some();
        for (name, container) in [("container", &template.container), ("script", &template.script)] {
            let has_image = container
                .as_ref()
                .is_none_or(|container| container.get("image").is_some_and(|image| image != ""));
            ensure(has_image || is_patched, format!("{field}.{name}.image"), "is required")?;
        }
        let source = template.script.as_ref().and_then(|script| script.get("source"));
        ensure(
            source.is_none_or(|source| source.is_string()),
            format!("{field}.script.source"),
            "must be a string",
        )?;
        for (index, input) in template.inputs.artifacts.iter().enumerate() {
            let why = "is required in a template that runs a pod, and not valid in any other";
            ensure(
                input.path.is_some() == template.is_pod(),
                format!("{field}.inputs.artifacts[{index}].path"),
                why,
            )?;
        }
        if let Some(set) = &template.container_set {
            let field = format!("{field}.containerSet.containers");
            ensure(
                (1..=MAX_ENTRIES).contains(&set.containers.len()),
                &field,
                format!("needs 1 to {MAX_ENTRIES} containers"),
            )?;
            container_order(set).map_err(|why| Invalid::new(&field, why))?;
            let has_main =
                set.containers.iter().any(|container| container.get("name").is_some_and(|name| name == MAIN));
            let has_outputs =
                !template.outputs.parameters.is_empty() || !template.outputs.artifacts.is_empty();
            ensure(has_main || !has_outputs, field, "outputs need a container named main")?;
        }
        if let Some(http) = &template.http {
            ensure(!http.url.is_empty(), format!("{field}.http.url"), "is required")?;
            self.expression(&format!("{field}.http.successCondition"), http.success_condition.as_deref())?;
        }
        if let Some(template) = &template.resource {
            resource(&format!("{field}.resource"), template)?;
            if targets_own_pod(template) {
                let why = "a resource template has no pod here, so the pod {{pod.name}} will not be found. Run kubectl in a \
                           container template instead";
                self.warn(format!("{field}.resource"), why);
            }
        }
        let duration = template.suspend.as_ref().and_then(|suspend| suspend.duration.as_deref());
        literal(format!("{field}.suspend.duration"), duration, parse_duration)
    }

    fn task(&mut self, id: &TemplateId, template: &Template, task: &Task) -> Checked {
        let (group, index) = template.places[&task.name];
        let field = template.task_field(group, index);
        name(&format!("{field}.name"), &task.name, "-")?;
        // Its node would have the name of the DAG's exit handler.
        ensure(
            template.dag.is_none() || task.name != "onExit",
            format!("{field}.name"),
            "'onExit' is reserved",
        )?;
        let reference = if task.template_ref.is_some() { "templateRef" } else { "template" };
        let callee_id = id.callee(&task.template, task.template_ref.as_ref());
        let callee = self.callee(&format!("{field}.{reference}"), &callee_id)?;
        self.defaults(&callee_id, &task.arguments)?;
        arguments(&format!("{field}.arguments"), &task.arguments, callee)?;
        self.sources(&format!("{field}.arguments"), &task.arguments)?;
        self.hooks(&field, id, &task.hooks, None)?;
        let has_needs = !task.depends.is_empty() || !task.dependencies.is_empty();
        ensure(
            template.dag.is_some() || !has_needs,
            &field,
            "depends and dependencies are only valid in a DAG",
        )?;
        let loops = [task.with_items.is_some(), task.with_param.is_some(), task.with_sequence.is_some()];
        ensure(
            loops.iter().filter(|is_set| **is_set).count() <= 1,
            &field,
            "can have only one of withItems, withParam, withSequence",
        )?;
        if let Some(sequence) = &task.with_sequence {
            ensure(
                sequence.count.is_some() != sequence.end.is_some(),
                format!("{field}.withSequence"),
                "needs either count or end",
            )?;
            literal(format!("{field}.withSequence.format"), sequence.format.as_deref(), |format| {
                format_number(format, 0)
            })?;
        }
        literal(format!("{field}.when"), Some(&task.when), |when| {
            Env::new(0, &self.spent, |_| None).when(when)
        })?;
        let json = if template.dag.is_some() {
            &template.json["dag"]["tasks"][index]
        } else {
            &template.json["steps"][group][index]
        };
        let mut visible =
            Visible { template: Some((id, template)), has_item: task.is_loop(), ..Visible::default() };
        self.tags(&format!("{field}.hooks"), &json["hooks"], &[], &visible)?;
        visible.before = Some((group, index));
        self.tags(&field, json, &["inline", "hooks"], &visible)
    }
}

pub(super) fn name(field: &str, name: &str, marks: &str) -> Checked {
    let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c));
    ensure(
        is_valid,
        field,
        format!("'{name}' must be 1 to {MAX_NAME_BYTES} letters, digits or any of '{marks}'"),
    )
}

pub(super) fn names(owner: &str, values: &Arguments) -> Checked {
    let parameters: Vec<_> = values.parameters.iter().map(|parameter| &parameter.name).collect();
    for (list, names) in [
        ("parameters", parameters),
        ("artifacts", values.artifacts.iter().map(|artifact| &artifact.name).collect()),
    ] {
        ensure(
            names.len() <= MAX_ENTRIES,
            format!("{owner}.{list}"),
            format!("exceeds the limit of {MAX_ENTRIES} entries"),
        )?;
        let mut seen = BTreeSet::new();
        for (index, given) in names.into_iter().enumerate() {
            let field = format!("{owner}.{list}[{index}].name");
            if !(list == "artifacts" && owner.ends_with(".outputs") && given.contains("{{")) {
                name(&field, given, "-_")?;
            }
            ensure(seen.insert(given), field, format!("'{given}' is not unique"))?;
        }
    }
    Ok(())
}

/// Checks that every argument has a value, and that the callee gets all it needs.
pub(super) fn arguments(owner: &str, given: &Arguments, callee: Option<&Template>) -> Checked {
    names(owner, given)?;
    for (index, parameter) in given.parameters.iter().enumerate() {
        let field = format!("{owner}.parameters[{index}].value");
        ensure(parameter.has_value(), &field, format!("is required for '{}'", parameter.name))?;
        literal(field, parameter.value.as_deref(), |value| match &parameter.choices {
            Some(choices) if choices.iter().all(|choice| choice.0 != value) => {
                Err(format!("'{value}' is not in the parameter's enum"))
            }
            _ => Ok(()),
        })?;
    }
    for (index, artifact) in given.artifacts.iter().enumerate() {
        ensure(
            artifact.has_source(),
            format!("{owner}.artifacts[{index}]"),
            "needs one of from, fromExpression, raw, http, git, s3, gcs",
        )?;
    }
    let Some(Template { inputs, name, .. }) = callee else { return Ok(()) };
    for input in inputs.parameters.iter().filter(|input| !input.has_value()) {
        ensure(
            given.parameter(&input.name).is_some(),
            owner,
            format!("inputs.parameters.{} of '{name}' was not supplied", input.name),
        )?;
    }
    for input in inputs.artifacts.iter().filter(|input| !input.has_source() && !input.optional) {
        ensure(
            given.artifact(&input.name).is_some(),
            owner,
            format!("inputs.artifacts.{} of '{name}' was not supplied", input.name),
        )?;
    }
    Ok(())
}

/// Whether it needs the pod `{{pod.name}}`, which in Argo is the step's own.
fn targets_own_pod(template: &ResourceTemplate) -> bool {
    let bare = |text: &str| text.replace([' ', '"', '\''], "");
    let manifest = bare(&template.manifest);
    let says = |entry: &str| {
        let ends = |(at, _): (usize, &str)| {
            !manifest[at + entry.len()..].starts_with(|c: char| c.is_alphanumeric() || "-.{".contains(c))
        };
        manifest.match_indices(entry).any(ends)
    };
    let flags: Vec<_> = template.flags.iter().map(|flag| bare(flag)).collect();
    let mut words = flags.iter().flat_map(|flag| flag.split('/'));
    let in_flags =
        words.any(|word| matches!(word, "po" | "pod" | "pods")) && words.any(|word| word == "{{pod.name}}");
    !matches!(template.action.as_str(), "create" | "apply")
        && (in_flags || (says("kind:Pod") && says("name:{{pod.name}}")))
}

fn resource(field: &str, template: &ResourceTemplate) -> Checked {
    let one_of = |choices: &'static str| {
        move |value: &str| {
            choices
                .split(", ")
                .find(|choice| *choice == value)
                .ok_or_else(|| format!("must be one of {choices}"))
        }
    };
    ensure(!template.action.is_empty(), format!("{field}.action"), "is required")?;
    literal(
        format!("{field}.action"),
        Some(&template.action),
        one_of("get, create, apply, replace, patch, delete"),
    )?;
    literal(
        format!("{field}.mergeStrategy"),
        template.merge_strategy.as_deref(),
        one_of("strategic, merge, json"),
    )?;
    let flags =
        ResourceFlags::parse(&template.flags).map_err(|why| Invalid::new(format!("{field}.flags"), why))?;
    ensure(!template.manifest.is_empty() || flags.kind.is_some(), format!("{field}.manifest"), "is required")
}
