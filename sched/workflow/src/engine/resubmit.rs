//! `resubmit --memoized`: a step takes the outputs of the same step of an earlier workflow.
//!
//! Steps are compared as they become due, so the new workflow starts empty and copies no record.

use super::{Outcome, Pass};
use crate::names::{MEMOIZED_FROM, WORKFLOWS};
use crate::record::{Node, Phase, Records};
use crate::spec::{Template, text};
use gaggle_sched::state::Key;

fn original_key(records: Records) -> Option<Key> {
    Some(Key::new(WORKFLOWS, &records.key.namespace, records.workflow.annotation(MEMOIZED_FROM)?))
}

/// Fails if the workflow names an original whose steps are not stored.
pub(crate) fn check_original(records: Records) -> Outcome {
    match original_key(records) {
        Some(key) if Records::of(records.store, &key).and_then(|original| original.run()).is_none() => Err(
            format!("{MEMOIZED_FROM}: the steps of {} are not stored: resubmit without --memoized", key.name),
        ),
        _ => Ok(()),
    }
}

impl Pass<'_> {
    /// Ends the node with the original's outputs, if running it again would add nothing.
    pub(super) fn reuse(&self, node: &mut Node, template: &Template) -> bool {
        let Some(key) = original_key(self.records) else { return false };
        let Some(original) = Records::of(self.records.store, &key) else { return false };
        let Some(earlier) = original.node(&node.path) else { return false };
        let is_work = !template.is_group() && template.suspend.is_none() && !template.daemon;
        let has_artifacts =
            earlier.outputs.artifacts.iter().all(|output| output.blob.is_some() || output.bucket.is_some());
        let is_reusable = is_work
            && !node.in_exit
            && !node.is_hook
            && earlier.phase == Phase::Succeeded
            && earlier.inputs == node.inputs
            && (earlier.wants_result || !node.wants_result)
            && has_artifacts
            && self.is_unchanged(original, &earlier, template);
        if is_reusable {
            node.outputs = earlier.outputs.clone();
            self.end(node, Phase::Succeeded, Some(format!("reused from {}", key.name)));
        }
        is_reusable
    }

    /// Whether the template is the same, and names no argument that differs and no claim, which is new and empty.
    fn is_unchanged(&self, original: Records, earlier: &Node, template: &Template) -> bool {
        let Some((program, arguments)) = original.program().zip(original.arguments()) else { return false };
        if program.templates.get(&earlier.template).is_none_or(|earlier| earlier.json != template.json) {
            return false;
        }
        let mut shared = self.program.source.spec.as_object().into_iter().flatten();
        let is_inherited = |field: &str| !matches!(field, "arguments" | "templates" | "templateDefaults");
        let own = template.json.to_string();
        let mut claims = self.program.spec.volume_claim_templates.iter();
        if claims.any(|claim| own.contains(&format!("\"name\":\"{}\"", text(&claim["metadata"]["name"])))) {
            return false;
        }
        let changed = self.arguments.parameters.iter();
        let changed = changed.filter(|(name, value)| arguments.parameters.get(*name) != Some(value));
        let changed: Vec<_> = changed.map(|(name, _)| name.as_str()).collect();
        let uses_changed = |json: &str| may_use(json, &changed);
        changed.is_empty()
            || !(uses_changed(&own)
                || shared.any(|(field, value)| is_inherited(field) && uses_changed(&value.to_string())))
    }
}

/// Whether the text refers to one of the workflow's parameters, or to all of them in a way that may include it.
fn may_use(json: &str, parameters: &[&str]) -> bool {
    json.split("workflow.parameters").skip(1).any(|rest| match rest.strip_prefix('.') {
        Some(rest) => {
            let name = rest.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_').next();
            name.is_none_or(|name| matches!(name, "" | "json") || parameters.contains(&name))
        }
        None => true,
    })
}
