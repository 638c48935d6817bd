//! Checks of the fields that the typed structs lack, and warnings for those that have no effect.

use super::{Checked, Checker, literal};
use crate::spec::{Template, extras};
use serde_json::Value;

impl Checker<'_> {
    /// `json` is the spec or a template.
    pub(super) fn options(&self, owner: &str, json: &Value) {
        for (path, why) in extras::split(json).ignored {
            self.warn(format!("{owner}{path}"), format!("has no effect: {why}"));
        }
        if json["retryStrategy"]["retryPolicy"] == "OnTransientError" {
            self.warn(format!("{owner}.retryStrategy.retryPolicy"), "OnTransientError acts as OnError");
        }
    }

    pub(super) fn container_set_retries(&self, template: &Template) -> Checked {
        let field = format!("{}.containerSet.retryStrategy", template.field);
        let Some(set) = &template.container_set else { return Ok(()) };
        let strategy = &set.retry_strategy;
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
