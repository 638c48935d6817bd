//! Parameters that refer to each other, and tags that only the step that gets them can resolve.

use super::variables::{Scope, parameter_variable};
use super::{Outcome, Pass};
use crate::expr::{Env, clip, print, tags};
use crate::names::CONTROLLER;
use crate::record::Node;
use crate::spec::Parameter;
use gaggle_sched::controller::Note;
use std::cell::Cell;
use std::collections::BTreeMap;

/// The first parts of Argo's variables.
const ROOTS: [&str; 10] =
    ["workflow", "inputs", "outputs", "steps", "tasks", "item", "pod", "node", "retries", "lastRetry"];

#[derive(Clone, Copy)]
pub(super) enum Parameters {
    /// The workflow's arguments.
    Global,
    /// A template's inputs.
    Inputs,
}

impl Pass<'_> {
    /// Gives each declared parameter that `node.inputs` lacks its value, after those that it refers to.
    pub(super) fn resolve_parameters(
        &self,
        kind: Parameters,
        declared: &[Parameter],
        node: &mut Node,
    ) -> Outcome {
        let (root, field) = match kind {
            Parameters::Global => ("workflow.", "arguments"),
            Parameters::Inputs => ("inputs.", "inputs"),
        };
        let missing =
            declared.iter().filter(|parameter| !node.inputs.parameters.contains_key(&parameter.name));
        let mut waiting: BTreeMap<&str, &Parameter> = missing.map(|one| (one.name.as_str(), one)).collect();
        // Each of these needs the next. A reference may be computed, so it is found by trying.
        let mut chain: Vec<&Parameter> = Vec::new();
        while let Some(parameter) = chain.pop().or_else(|| Some(waiting.pop_first()?.1)) {
            chain.push(parameter);
            let needed = Cell::new(None);
            let scope = if matches!(kind, Parameters::Global) { Scope::GLOBAL } else { Scope::of(node) };
            let lookup = |name: &str| {
                let Some(own) = name.strip_prefix(root).filter(|own| own.starts_with("parameters")) else {
                    return self.variable(scope, name).filter(|value| !value.is_null());
                };
                let wanted = own.strip_prefix("parameters.").unwrap_or("*");
                let open = waiting.get(wanted).or_else(|| chain.iter().find(|open| open.name == wanted));
                let is_whole = matches!(wanted, "*" | "json") && !node.inputs.parameters.contains_key(wanted);
                needed.set(needed.get().or(open.or(waiting.values().next().filter(|_| is_whole)).copied()));
                parameter_variable(&node.inputs, own)
            };
            let value = self.parameter(&Env::new(self.now, &self.spent, lookup), parameter);
            let failed = |why: String| format!("{field}.parameters.{}: {why}", parameter.name);
            match needed.get() {
                Some(next) if waiting.remove(next.name.as_str()).is_some() => chain.push(next),
                Some(next) => {
                    let cycle = chain.iter().skip_while(|open| open.name != next.name).chain([&next]);
                    let names: Vec<_> = cycle.map(|open| open.name.as_str()).collect();
                    return Err(failed(format!("the references form a cycle: {}", names.join(" -> "))));
                }
                None => {
                    node.inputs.parameters.insert(parameter.name.clone(), value.map_err(failed)?);
                    chain.pop();
                }
            }
        }
        Ok(())
    }

    /// Substitutes the variables in a step's inputs that its caller could not know, such as `{{pod.name}}`.
    /// Any other of Argo's tags came with a value, as text. It stays, and an Event says so.
    pub(super) fn substitute_late_tags(&mut self, node: &mut Node) {
        if !node.inputs.parameters.values().any(|value| value.contains("{{")) {
            return;
        }
        let late = |tag: &str| {
            let is_late = matches!(tag, "pod.name" | "retries") || tag.starts_with("lastRetry.");
            is_late.then(|| self.variable(Scope::of(node), tag)).flatten().filter(|value| !value.is_null())
        };
        let substitute = |part: &str| {
            let (before, tag) = part.strip_suffix("}}")?.rsplit_once("{{")?;
            Some(format!("{before}{}", print(&late(tag.trim())?)))
        };
        let inputs = node.inputs.parameters.iter().map(|(name, value)| {
            let parts = value.split_inclusive("}}");
            (name.clone(), parts.map(|part| substitute(part).unwrap_or_else(|| part.into())).collect())
        });
        node.inputs.parameters = inputs.collect();
        for (name, value) in &node.inputs.parameters {
            if let Some(tag) = tags(value).find(|tag| ROOTS.contains(&tag.split('.').next().unwrap_or(tag))) {
                let template = &node.template.name;
                let why =
                    format!("the input '{name}' of '{template}' keeps {{{{{}}}}} as text", clip(tag, 200));
                self.plan.events.push(Note::warning(self.records.key, CONTROLLER, "UnresolvedTag", why));
            }
        }
    }
}
