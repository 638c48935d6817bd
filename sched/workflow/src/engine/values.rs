//! Data flow: arguments become inputs, and declared outputs get their values.

use super::references::Parameters;
use super::variables::Scope;
use super::{Outcome, Pass};
use crate::expr::{Env, print};
use crate::limits::MAX_VALUE_BYTES;
use crate::names::CONFIG_MAPS;
use crate::record::{Artifact, Node, Values};
use crate::spec::{self, Arguments, KeyRef, Parameter, Template, ValueFrom};
use gaggle_sched::state::Key;

impl Pass<'_> {
    pub(super) fn workflow_parameters(&self) -> Outcome<Values> {
        let mut holder = Node::default();
        self.resolve_parameters(Parameters::Global, &self.program.spec.arguments.parameters, &mut holder)?;
        Ok(holder.inputs)
    }

    /// The parameters that this pass has, with the artifacts, which may refer to them.
    pub(super) fn workflow_arguments(&self) -> Outcome<Values> {
        let env = self.env(Scope::GLOBAL);
        within_limit(self.add_artifacts(
            &env,
            &self.program.spec.arguments,
            "arguments",
            self.arguments.clone(),
        )?)
    }

    pub(super) fn group_outputs(&self, node: &Node, template: &Template) -> Outcome<Values> {
        let env = self.env(Scope::of(node));
        let mut values = Values::default();
        for parameter in &template.outputs.parameters {
            let value = self.parameter(&env, parameter);
            let value = value.map_err(|why| format!("outputs.parameters.{}: {why}", parameter.name))?;
            values.parameters.insert(parameter.name.clone(), value);
        }
        self.add_artifacts(&env, &template.outputs, "outputs", values)
    }

    fn add_artifacts(
        &self,
        env: &Env,
        declared: &Arguments,
        field: &str,
        mut values: Values,
    ) -> Outcome<Values> {
        for declared in &declared.artifacts {
            match self.artifact(env, declared) {
                Ok(found) => values.artifacts.push(found),
                Err(_) if declared.optional => {}
                Err(why) => return Err(format!("{field}.artifacts.{}: {why}", declared.name)),
            }
        }
        Ok(values)
    }

    /// The inputs of `callee` from a caller's arguments. Arguments that it does not declare are not evaluated.
    pub(super) fn bind(&self, callee: &Node, arguments: &Arguments, scope: Scope) -> Outcome<Values> {
        let (env, mut given) = (self.env(scope), Values::default());
        let inputs = &self.template(&callee.template)?.inputs;
        for input in &inputs.parameters {
            let Some(argument) = arguments.parameter(&input.name) else { continue };
            match self.parameter(&env, argument) {
                Ok(value) => _ = given.parameters.insert(input.name.clone(), value),
                Err(why) if input.has_value() && is_absent_output(argument, &why) => {}
                Err(why) => return Err(format!("arguments.parameters.{}: {why}", input.name)),
            }
        }
        for input in &inputs.artifacts {
            let Some(argument) = arguments.artifact(&input.name) else { continue };
            match self.artifact(&env, argument) {
                Ok(found) => given.artifacts.push(found),
                Err(_) if input.optional || argument.optional => {}
                Err(why) => return Err(format!("arguments.artifacts.{}: {why}", input.name)),
            }
        }
        self.inputs(callee, given)
    }

    /// Completes the given values with the template's defaults, which may refer to other inputs.
    pub(super) fn inputs(&self, callee: &Node, mut given: Values) -> Outcome<Values> {
        let declared = &self.template(&callee.template)?.inputs;
        given.parameters.retain(|name, _| declared.parameter(name).is_some());
        let mut node = callee.clone();
        node.inputs.parameters = std::mem::take(&mut given.parameters);
        self.resolve_parameters(Parameters::Inputs, &declared.parameters, &mut node)?;
        for input in &declared.artifacts {
            let env = self.env(Scope::of(&node));
            let found =
                match given.artifact(&input.name).cloned().map_or_else(|| self.artifact(&env, input), Ok) {
                    Ok(found) => found,
                    Err(_) if input.optional => continue,
                    Err(why) => return Err(format!("inputs.artifacts.{}: {why}", input.name)),
                };
            let path = env.render_optional(input.path.as_deref())?;
            drop(env);
            let spec::Artifact { mode, recurse_mode, optional, .. } = *input;
            let plain = found.plain || input.is_plain();
            node.inputs.artifacts.push(Artifact { path, plain, mode, recurse_mode, optional, ..found });
        }
        within_limit(node.inputs)
    }

    pub(super) fn parameter(&self, env: &Env, parameter: &Parameter) -> Outcome<String> {
        let found = match (&parameter.value, &parameter.value_from) {
            (Some(value), _) => return env.render(value),
            (_, Some(ValueFrom { config_map_key_ref: Some(from), .. })) => self.config_value(env, from),
            (_, Some(ValueFrom { parameter: Some(from), .. })) => env.render(from),
            (_, Some(ValueFrom { expression: Some(from), .. })) => match env.evaluate(&env.render(from)?) {
                Ok(value) if value.is_null() => Err("the expression gives nil".into()),
                value => value.map(|value| print(&value)),
            },
            (_, Some(ValueFrom { path: Some(path), .. })) => {
                Err(format!("the container did not write {path}"))
            }
            _ => Err("no value was supplied".into()),
        };
        found.or_else(|why| env.render(parameter.fallback().or(parameter.default.as_deref()).ok_or(why)?))
    }

    pub(super) fn config_value(&self, env: &Env, from: &KeyRef) -> Outcome<String> {
        let (name, key) = (env.render(&from.name)?, env.render(&from.key)?);
        let map = self.object(&Key::new(CONFIG_MAPS, &self.records.key.namespace, &name));
        let value = map.and_then(|map| map["data"][&key].as_str()).or(from.optional.then_some(""));
        let value = value.ok_or_else(|| format!("there is no ConfigMap '{name}' with the key '{key}'"))?;
        env.charge(value.len())?;
        Ok(value.into())
    }

    /// Adds the declared output parameters that a report lacks, from their values and defaults.
    pub(super) fn complete_outputs(&self, node: &mut Node, template: &Template) -> Outcome {
        let mut outcome = Ok(());
        for declared in &template.outputs.parameters {
            if !node.outputs.parameters.contains_key(&declared.name) {
                let value = self.parameter(&self.env(Scope::of(node)), declared);
                match value {
                    Ok(value) => _ = node.outputs.parameters.insert(declared.name.clone(), value),
                    Err(why) => outcome = Err(format!("outputs.parameters.{}: {why}", declared.name)),
                }
            }
        }
        outcome
    }

    /// The node's outputs that have a `globalName`, under that name.
    pub(super) fn global_outputs(&self, node: &Node, template: &Template) -> Outcome<Values> {
        let (env, mut global) = (self.env(Scope::of(node)), Values::default());
        for declared in &template.outputs.parameters {
            if let Some((name, value)) =
                declared.global_name.as_ref().zip(node.outputs.parameters.get(&declared.name))
            {
                global.parameters.insert(env.render(name)?, value.clone());
            }
        }
        for declared in &template.outputs.artifacts {
            if let Some((name, found)) =
                declared.global_name.as_ref().zip(node.outputs.artifact(&env.render(&declared.name)?))
            {
                global.artifacts.push(Artifact { name: env.render(name)?, ..found.clone() });
            }
        }
        Ok(global)
    }
}

/// Whether the argument is nothing but a reference to an output that a task did not produce.
fn is_absent_output(argument: &Parameter, error: &str) -> bool {
    let tag = argument.value.as_deref().unwrap_or_default().replace(' ', "");
    tag.contains(".outputs.") && error.strip_prefix("failed to resolve ") == Some(&tag)
}

fn within_limit(values: Values) -> Outcome<Values> {
    if values.bytes() > MAX_VALUE_BYTES {
        return Err(format!("the inputs exceed the limit of {} MiB: use artifacts", MAX_VALUE_BYTES >> 20));
    }
    Ok(values)
}
