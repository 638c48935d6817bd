//! What happened to the tasks while this process watched them.

use super::plan::Plan;
use super::tracker::{Stage, Tracker};
use super::workflow::{self, State};
use crate::usage;
use crate::workflow::client::Client;
use crate::workflow::text;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};

#[derive(Default)]
pub struct History {
    /// Every key of the workflows that were followed.
    pub states: HashMap<String, State>,
    /// Why tasks did not run.
    pub stop: Option<String>,
    /// The tasks that were started again, by the reason.
    pub restarts: BTreeMap<String, Vec<String>>,
    /// Seconds, and the task.
    pub longest: Option<(i64, String)>,
    pub peak_bytes: u64,
}

impl History {
    pub async fn of(client: &Client, plan: &Plan, workflow: &Value, tracker: Tracker) -> Self {
        let mut history = Self::default();
        let mut states = workflow::states(workflow);
        history
            .states
            .extend(workflow::keys(workflow).map(|key| (key.into(), states.remove(key).unwrap_or_default())));
        let status = &workflow["status"];
        if workflow["spec"]["shutdown"].is_string()
            || status["phase"] == "Error" && history.states.values().any(State::was_stopped)
        {
            history.stop = Some(format!(
                "{} ended first ({})",
                text(&workflow["metadata"]["name"]),
                text(&status["message"])
            ));
        }
        for (key, why) in tracker.lost.into_values() {
            let name = plan.task(&key).map_or("--reduce".into(), |task| task.item.to_string());
            history.restarts.entry(why).or_default().push(name);
        }
        let times = tracker.attempts.iter().filter_map(|(key, attempt)| match attempt.stage {
            Stage::Succeeded(seconds) => Some((seconds, plan.task(key)?.item.to_string())),
            _ => None,
        });
        history.longest = times.max();
        let totals = usage::of_owner(&client.connection, workflow).await.items;
        history.peak_bytes = totals.iter().map(|item| item.total.peak_bytes).max().unwrap_or_default();
        history
    }

    pub fn merge(&mut self, later: Self) {
        self.states.extend(later.states);
        self.stop = later.stop;
        later
            .restarts
            .into_iter()
            .for_each(|(why, names)| self.restarts.entry(why).or_default().extend(names));
        self.longest = self.longest.take().max(later.longest);
        self.peak_bytes = self.peak_bytes.max(later.peak_bytes);
    }
}
