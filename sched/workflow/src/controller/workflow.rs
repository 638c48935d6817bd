//! Starts Workflows, runs the engine on them, writes their status, and cleans up after them.

use crate::ApiRules;
use crate::engine::{Beginning, Pass, begin};
use crate::limits::MAX_PODS;
use crate::names::{BUDGETS, CLAIMS, CONTROLLER, WORKFLOWS, owning_workflow};
use crate::record::{CONSTANTS, LOCKS, NODES, Node, Phase, RUNS, Records, Run, replace};
use crate::spec::{ClaimGcStrategy, Invalid, TtlStrategy, items, overlay, text};
use crate::status;
use crate::time::{self, Millis};
use gaggle_sched::admission::is_argo_controller;
use gaggle_sched::controller::deletion::{self, Grace};
use gaggle_sched::controller::{Controller, Note, Plan};
use gaggle_sched::state::{Change, Expect, Key, Resource, Store, Write};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

const RECORDS: [Resource; 4] = [RUNS, NODES, CONSTANTS, LOCKS];
const CLEANUPS_PER_PLAN: usize = 500;
/// A pass visits every open node, which takes a fiftieth of this for each.
const COOLDOWN_PER_NODE: Duration = Duration::from_millis(1);
/// Open nodes that cause no cooldown: in any pass, and for each of its writes. A full pass is so followed at once.
const FREE_NODES: u64 = 16;
const FREE_NODES_PER_WRITE: u64 = 8;

pub(crate) struct WorkflowController {
    pub rules: Arc<dyn ApiRules>,
}

impl Controller for WorkflowController {
    fn name(&self) -> &'static str {
        CONTROLLER
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        let owner = change
            .object
            .as_ref()
            .or(change.previous.as_ref())
            .and_then(|object| owning_workflow(&change.key, object));
        match owner {
            _ if change.key.resource == WORKFLOWS => vec![change.key.clone()],
            Some((workflow, _)) => vec![workflow],
            None if RECORDS.contains(&change.key.resource) => vec![change.key.clone()],
            None => Vec::new(),
        }
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        let records = RECORDS.into_iter().flat_map(|resource| store.list(&resource, None));
        let orphans = records.filter(|(_, record)| record.owner_uids().next().is_none());
        store.list(&WORKFLOWS, None).chain(orphans).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, time: &Time) -> Plan {
        let (now, mut plan) = (time.0.as_millisecond(), Plan::default());
        let Some(records) = Records::of(store, key).filter(|records| !records.workflow.is_terminating())
        else {
            return plan;
        };
        if key.resource != WORKFLOWS {
            // A record whose Workflow was deleted with `--cascade=orphan`.
            if records.workflow.owner_uids().next().is_none() {
                plan.write(Write::delete(key.clone(), Expect::Revision(records.workflow.revision())));
            }
            return plan;
        }
        if is_being_emptied(store, &key.namespace) {
            return plan;
        }
        match (records.run(), records.program().zip(records.arguments())) {
            (Some(run), _) if run.phase.is_finished() => {
                commit(records, Run::clone(&run), Vec::new(), now, &mut plan);
                if plan.writes.is_empty() {
                    clean_up(records, &run, time, &mut plan);
                }
            }
            (Some(run), Some((program, arguments))) => {
                let (next, writes, timers) =
                    Pass::new(records, &program, &arguments, Run::clone(&run), &*self.rules, now).run();
                plan = timers;
                commit(records, next, writes, now, &mut plan);
            }
            // Argo's own controller has started it.
            (None, _) if !text(&records.workflow.value()["status"]["phase"]).is_empty() => {}
            (run, _) => self.start(records, run.as_deref().cloned().unwrap_or_default(), now, &mut plan),
        }
        plan
    }

    fn cooldown(&self, store: &Store, key: &Key, plan: &Plan) -> Duration {
        let run = Records::of(store, key).and_then(|records| records.run());
        cooldown(run.map_or(0, |run| run.open), plan.writes.iter().map(|txn| txn.writes.len() as u64).sum())
    }
}

/// Each pod changes about ten times. Without a pause, a large workflow would be walked for each of those changes.
fn cooldown(open_nodes: u64, writes: u64) -> Duration {
    let charged = open_nodes.min(MAX_PODS).saturating_sub(FREE_NODES + FREE_NODES_PER_WRITE * writes);
    COOLDOWN_PER_NODE * charged as u32
}

impl WorkflowController {
    fn start(&self, records: Records, mut run: Run, now: Millis, plan: &mut Plan) {
        if let Some(other) = argo_controller(records.store) {
            let why = format!("Argo's own controller is running: delete {other} to let gaggle run workflows");
            plan.events.push(Note::warning(records.key, CONTROLLER, "OtherController", why));
            return plan.requeue(Duration::from_secs(10));
        }
        run.started = now;
        match begin(records, &*self.rules, now) {
            Ok(Beginning { mut writes, patch, warnings }) => {
                let note =
                    |why: &Invalid| Note::warning(records.key, CONTROLLER, "SpecWarning", why.to_string());
                plan.events.extend(warnings.iter().map(note));
                let workflow = status::apply(overlay(records.workflow.value().clone(), &patch), &run);
                writes.extend([records.put_run(&run), replace(records.store, records.key.clone(), workflow)]);
                plan.transaction(writes);
            }
            Err(why) => commit(
                records,
                Run { phase: Phase::Failed, message: Some(why), finished: Some(now), ..run },
                Vec::new(),
                now,
                plan,
            ),
        }
    }
}

/// A namespace that is being deleted may lose a workflow's records before the Workflow itself.
pub(super) fn is_being_emptied(store: &Store, namespace: &str) -> bool {
    store
        .get(&Key::new(Resource::fixed("namespaces"), "", namespace))
        .is_some_and(|found| found.is_terminating())
}

/// A Deployment of Argo's controller with a ready pod. Admission refuses new ones, so it predates an upgrade.
pub(super) fn argo_controller(store: &Store) -> Option<Key> {
    let runs_it = |deployment: &Value| {
        let mut containers = items(&deployment["spec"]["template"]["spec"]["containers"]).iter();
        deployment["status"]["readyReplicas"].as_u64() > Some(0)
            && containers.any(|container| is_argo_controller(text(&container["image"])))
    };
    store
        .list(&Resource::fixed("deployments.apps"), None)
        .find(|(_, object)| runs_it(object.value()))
        .map(|(key, _)| key)
}

/// Commits a pass. Writing the Workflow sends all its nodes to every watcher, so between phases that happens
/// once a second, and less often for a large workflow.
fn commit(records: Records, mut run: Run, mut writes: Vec<Write>, now: Millis, plan: &mut Plan) {
    let (before, stored) = (records.run(), records.workflow.value());
    let is_new_phase = before.as_ref().is_none_or(|before| before.phase != run.phase);
    if run.stale || !status::is_applied(stored, &run) {
        let wait = time::until(now, run.published + 1000 + run.totals.nodes as Millis);
        match wait.filter(|_| !is_new_phase && !run.phase.is_finished() && run.published <= now) {
            Some(wait) => plan.requeue(wait),
            None => {
                (run.stale, run.published) = (false, now);
                writes.push(replace(records.store, records.key.clone(), status::apply(stored.clone(), &run)));
            }
        }
    }
    if is_new_phase {
        let message = run.message.clone().unwrap_or_else(|| format!("Workflow {:?}", run.phase));
        plan.events.push(match run.phase {
            Phase::Failed | Phase::Error => Note::warning(records.key, CONTROLLER, "WorkflowFailed", message),
            phase => Note::normal(records.key, CONTROLLER, &format!("Workflow{phase:?}"), message),
        });
    }
    if !writes.is_empty() || before.as_deref() != Some(&run) {
        writes.insert(0, records.put_run(&run));
        plan.transaction(writes);
    }
}

/// Applies `ttlStrategy`, `volumeClaimGC` and `artifactGC`, and deletes the disruption budget.
fn clean_up(records: Records, run: &Run, time: &Time, plan: &mut Plan) {
    let (program, succeeded) = (records.program(), run.phase == Phase::Succeeded);
    let ttl = records.workflow.value()["spec"]
        .get("ttlStrategy")
        .or(program.as_ref().map(|program| &program.source.spec["ttlStrategy"]));
    let ttl = ttl.and_then(|ttl| TtlStrategy::deserialize(ttl).ok()).unwrap_or_default();
    let seconds = if succeeded { ttl.seconds_after_success } else { ttl.seconds_after_failure };
    let mut deletions = Vec::new();
    if let Some((seconds, finished)) = seconds.or(ttl.seconds_after_completion).zip(run.finished) {
        match time::until(time.0.as_millisecond(), finished + Millis::from(seconds) * 1000) {
            Some(wait) => plan.requeue(wait),
            None => {
                deletions.extend(deletion::delete(records.key, records.workflow, Grace::AsSpecified, time))
            }
        }
    }
    if let Some(program) = &program
        && (succeeded || program.spec.volume_claim_gc.strategy == Some(ClaimGcStrategy::OnWorkflowCompletion))
    {
        // Claims that a resource template made have the same owner, but not this label.
        let claims = records.owned(CLAIMS).filter(|(_, claim)| claim.label(crate::names::WORKFLOW).is_some());
        deletions
            .extend(claims.filter_map(|(key, claim)| deletion::delete(key, claim, Grace::AsSpecified, time)));
    }
    let budgets = records.owned(BUDGETS).filter(|(_, budget)| budget.label(crate::names::WORKFLOW).is_some());
    deletions
        .extend(budgets.filter_map(|(key, budget)| deletion::delete(key, budget, Grace::AsSpecified, time)));
    if !deletions.is_empty() {
        // With the run, so that nothing is deleted under a concurrent retry.
        plan.transaction([records.put_run(run)].into_iter().chain(deletions).collect());
    }
    let nodes = records.owned(NODES).filter_map(|(_, node)| node.typed::<Node>());
    let expired = nodes.filter(|node| {
        node.outputs.artifacts.iter().any(|artifact| artifact.transient && artifact.blob.is_some())
    });
    for mut node in expired.take(CLEANUPS_PER_PLAN).map(Arc::unwrap_or_clone) {
        node.outputs
            .artifacts
            .iter_mut()
            .filter(|artifact| artifact.transient)
            .for_each(|artifact| artifact.blob = None);
        plan.write_apart(records.put_node(&node), None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_workflow_with_little_to_write_cools_down_and_for_at_most_a_second() {
        assert_eq!(cooldown(16, 0), Duration::ZERO);
        assert_eq!(cooldown(5_000, 128), Duration::ZERO);
        assert!(cooldown(150, 3) >= Duration::from_millis(100));
        assert!(cooldown(5_000, 0) <= Duration::from_secs(1));
    }
}
