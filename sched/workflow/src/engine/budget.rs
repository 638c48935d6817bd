//! `podDisruptionBudget`: a budget over the workflow's pods, which exists while the workflow runs.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::names::{self, BUDGETS, CONTROLLER};
use crate::spec::overlay;
use gaggle_sched::controller::Note;
use gaggle_sched::state::Key;
use serde_json::json;

impl Pass<'_> {
    pub(super) fn create_budget(&mut self) -> Outcome {
        let Some(spec) = self.program.spec.pod_disruption_budget.as_ref() else { return Ok(()) };
        let workflow = self.records.key;
        let key = Key::new(BUDGETS, &workflow.namespace, &workflow.name);
        if let Some(existing) = self.records.store.get(&key) {
            if names::owning_workflow(&key, existing).is_none() && self.node("").is_none() {
                let why =
                    format!("the PodDisruptionBudget {} exists already, and is left as it is", key.name);
                self.plan.events.push(Note::warning(workflow, CONTROLLER, "BudgetExists", why));
            }
            return Ok(());
        }
        let mut budget = json!({"spec": self.env(Scope::GLOBAL).render_json(&json!(spec))?});
        if spec.get("selector").is_none() {
            let selector = json!({"matchLabels": {names::WORKFLOW: workflow.name}});
            budget = overlay(budget, &json!({"spec": {"selector": selector}}));
        }
        let revision = self.records.store.revision();
        let mut budget = self.owned_object("PodDisruptionBudget", &key.name, budget, revision);
        budget["apiVersion"] = "policy/v1".into();
        let budget = self
            .rules
            .prepare(BUDGETS.as_str(), budget)
            .and_then(|budget| self.ledger.charge(&BUDGETS, &key.namespace, &budget).map(|()| budget))
            .map_err(|why| format!("podDisruptionBudget: {why}"))?;
        self.write(key, budget);
        Ok(())
    }
}
