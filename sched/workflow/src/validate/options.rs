//! Checks of the fields that the typed structs lack, and warnings for those that have no effect.

use super::{Checked, Checker, ensure, literal};
use crate::spec::retry::{avoids_failed_nodes, set_retries};
use crate::spec::{Template, extras};
use serde_json::Value;

impl Checker<'_> {
    /// `json` is the spec or a template.
    pub(super) fn options(&self, owner: &str, json: &Value) -> Checked {
        for (path, why) in extras::split(json).ignored {
            self.warn(format!("{owner}{path}"), format!("has no effect: {why}"));
        }
        if json["retryStrategy"]["retryPolicy"] == "OnTransientError" {
            self.warn(format!("{owner}.retryStrategy.retryPolicy"), "OnTransientError acts as OnError");
        }
        if let Some(budget) = json.get("podDisruptionBudget") {
            let field = format!("{owner}.podDisruptionBudget");
            ensure(owner == "spec", &field, "is only valid in the workflow's spec")?;
            ensure(budget.is_object(), field, "must be the spec of a PodDisruptionBudget")?;
        }
        avoids_failed_nodes(owner, json).map(drop)
    }

    pub(super) fn container_set_retries(&self, template: &Template) -> Checked {
        let field = format!("{}.containerSet.retryStrategy", template.field);
        let strategy = set_retries(template)?;
        if strategy.duration.is_some() {
            self.warn(
                format!("{field}.duration"),
                "has no effect: containers restart with Kubernetes' back-off",
            );
        }
        literal(format!("{field}.retries"), strategy.retries.as_deref(), |retries| {
            retries.parse::<u32>().map_err(|_| "must be a whole number".into())
        })
    }
}
