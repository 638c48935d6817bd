//! What was observed during a run, and the figures that follow from it. Times are seconds since the run began.

use super::report::Findings;
use crate::history::fixture;
use crate::pods::{PodExt, PodState};
use gaggle_sched::state::Revision;
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};

const LONGEST_HANDOVER_S: f64 = 2.0;

/// Rounds to milliseconds.
pub(super) fn seconds(time: f64) -> f64 {
    (time * 1000.0).round() / 1000.0
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Timeline {
    pub leaders: Vec<Leadership>,
    pub pods: Vec<PodHistory>,
    pub usage: Vec<Usage>,
    /// The index in `pods` by UID.
    #[serde(skip)]
    index: HashMap<String, usize>,
}

/// A time during which a node said that it leads with quorum.
#[derive(Debug, Serialize)]
pub(super) struct Leadership {
    pub node: String,
    pub(crate) from_s: f64,
    pub(crate) to_s: f64,
}

/// One measurement of a daemon.
#[derive(Debug, Serialize)]
pub(super) struct Usage {
    pub(crate) at_s: f64,
    pub(crate) node: String,
    pub(crate) memory_mib: f64,
    pub(crate) descriptors: usize,
    /// Absent while the disk is filled by a fault, or shared with the machine.
    pub(crate) disk_mib: Option<f64>,
}

#[derive(Debug, Serialize)]
pub(super) struct PodHistory {
    pub namespace: String,
    pub name: String,
    pub node: String,
    pub changes: Vec<Change>,
    #[serde(skip)]
    pub(crate) is_replica: bool,
    #[serde(skip)]
    is_void: bool,
    #[serde(skip)]
    task: Option<String>,
    /// The newest revision that any node has shown.
    #[serde(skip)]
    revision: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct Change {
    pub(crate) at_s: f64,
    pub state: PodState,
    #[serde(skip)]
    revision: u64,
}

impl PodHistory {
    fn success(&self) -> Option<&Change> {
        self.changes.iter().find(|change| change.state == PodState::Succeeded && !self.is_void)
    }

    fn change(&mut self, at_s: f64, state: PodState, revision: u64) {
        self.revision = revision;
        if self.changes.last().is_none_or(|last| last.state != state) {
            self.changes.push(Change { at_s, state, revision });
        }
    }
}

impl Timeline {
    /// Records a node's claim to lead. `continues` means that its previous answer was such a claim.
    pub(super) fn leads(&mut self, node: &str, at_s: f64, continues: bool) {
        match self.leaders.iter_mut().rfind(|span| span.node == node).filter(|_| continues) {
            Some(span) => span.to_s = at_s,
            None => self.leaders.push(Leadership { node: node.to_owned(), from_s: at_s, to_s: at_s }),
        }
    }

    /// Records a pod as one node shows it, unless another node has shown a newer revision.
    pub(super) fn see(&mut self, at_s: f64, pod: &Pod, state: PodState) {
        let metadata = &pod.metadata;
        let revision = metadata.resource_version.as_ref().and_then(|text| text.parse().ok()).unwrap_or(0);
        let index = *self.index.entry(metadata.uid.clone().unwrap_or_default()).or_insert_with(|| {
            self.pods.push(PodHistory {
                namespace: metadata.namespace.clone().unwrap_or_default(),
                name: metadata.name.clone().unwrap_or_default(),
                node: String::new(),
                changes: Vec::new(),
                is_replica: pod.is_replica(),
                is_void: false,
                task: pod.task().map(str::to_owned),
                revision: 0,
            });
            self.pods.len() - 1
        });
        let history = &mut self.pods[index];
        if revision > history.revision {
            pod.node().clone_into(&mut history.node);
            history.is_void |= pod.is_void() && history.success().is_none();
            history.change(at_s, state, revision);
        }
    }

    /// Records a list of all pods at a revision. Older pods that it lacks were deleted.
    pub(crate) fn see_all(&mut self, at_s: f64, pods: &[Pod], revision: u64) {
        pods.iter().for_each(|pod| self.see(at_s, pod, pod.state()));
        let listed: std::collections::HashSet<_> =
            pods.iter().filter_map(|pod| pod.metadata.uid.as_ref()).collect();
        for (uid, index) in &self.index {
            let history = &mut self.pods[*index];
            if !listed.contains(uid) && history.revision < revision {
                history.change(at_s, PodState::Deleted, revision);
            }
        }
    }

    /// The number of ready replicas after each change.
    pub(crate) fn ready_replicas(&self) -> Vec<(f64, usize)> {
        let mut steps = Vec::new();
        for pod in self.pods.iter().filter(|pod| pod.is_replica) {
            let mut was_ready = false;
            for change in &pod.changes {
                let is_ready = change.state == PodState::Ready;
                if is_ready != was_ready {
                    steps.push((change.at_s, if is_ready { 1 } else { -1 }));
                }
                was_ready = is_ready;
            }
        }
        steps.sort_by(|a, b| a.0.total_cmp(&b.0));
        let mut count: usize = 0;
        let counts = steps.into_iter().map(|(at_s, step)| {
            count = count.saturating_add_signed(step);
            (at_s, count)
        });
        counts.collect()
    }

    /// The time from `from_s` until as many replicas as then are ready again, if their number fell before `to_s`.
    pub(crate) fn replicas_back(&self, from_s: f64, to_s: f64) -> Option<f64> {
        let counts = self.ready_replicas();
        let (_, before) = counts.iter().rfind(|(at_s, _)| *at_s <= from_s)?;
        let last_dip =
            counts.iter().rposition(|(at_s, count)| (from_s..to_s).contains(at_s) && count < before)?;
        let (back_s, _) = counts[last_dip..].iter().find(|(_, count)| count >= before)?;
        Some(seconds(back_s - from_s))
    }

    /// The time from `from_s` until a node led again, if the leader lost its place or its quorum before `to_s`.
    pub(crate) fn leader_back(&self, from_s: f64, to_s: f64) -> Option<f64> {
        let changes = self.leaders.windows(2).filter(|pair| (from_s..to_s).contains(&pair[1].from_s));
        // A handover is no outage, and may come before one, as when all nodes shut down, or after it.
        let outage = changes.clone().rfind(|pair| pair[1].from_s - pair[0].to_s > LONGEST_HANDOVER_S);
        let next = &outage.or(changes.clone().next())?[1];
        Some(seconds(next.from_s - from_s))
    }
}

/// Finds tasks of the built-in workflows that got another pod after one had succeeded.
///
/// A new epoch may repeat work whose result only absent nodes knew, so only pods of one epoch are compared.
pub(super) fn reruns(pods: &[PodHistory]) -> Findings {
    let pods = || pods.iter().filter(|pod| pod.namespace == fixture::NAMESPACE);
    let mut finished = BTreeMap::new();
    for pod in pods() {
        if let Some((task, success)) = pod.task.as_deref().zip(pod.success()) {
            finished.entry(task).or_insert((&pod.name, success.revision));
        }
    }
    let rerun = |pod: &PodHistory| {
        let task = pod.task.as_deref()?;
        let (first, success) = finished.get(task)?;
        let created = pod.changes.first()?.revision;
        (created > *success && Revision(created).epoch() == Revision(*success).epoch())
            .then(|| format!("task {task} had succeeded in pod {first}, and ran again in {}", pod.name))
    };
    Findings {
        summary: format!("{} finished tasks", finished.len()),
        violations: pods().filter_map(rerun).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PodState::{Deleted, Pending, Ready, Succeeded, Terminating};
    use serde_json::json;

    fn pod(name: &str, revision: u64, task: &str) -> Pod {
        let metadata = json!({
            "name": name, "namespace": fixture::NAMESPACE, "uid": name, "resourceVersion": revision.to_string(),
            "annotations": {"workflows.argoproj.io/node-name": task},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u"}],
        });
        serde_json::from_value(json!({"metadata": metadata})).unwrap()
    }

    /// Each event happens at the second of its revision.
    fn timeline(events: &[(u64, &str, &str, PodState)]) -> Timeline {
        let mut timeline = Timeline::default();
        for (revision, name, task, state) in events {
            timeline.see(*revision as f64, &pod(name, *revision, task), *state);
        }
        timeline
    }

    fn states(pod: &PodHistory) -> Vec<PodState> {
        pod.changes.iter().map(|change| change.state).collect()
    }

    #[test]
    fn a_node_that_lags_changes_nothing() {
        let mut timeline = timeline(&[(2, "a", "", Ready), (1, "a", "", Pending), (3, "a", "", Ready)]);
        timeline.see_all(4.0, &[], 1);
        assert_eq!(states(&timeline.pods[0]), [Ready]);
        timeline.see_all(5.0, &[], 5);
        assert_eq!(states(&timeline.pods[0]), [Ready, Deleted]);
    }

    #[test]
    fn replicas_are_back_when_their_number_is() {
        let timeline = timeline(&[
            (1, "a", "", Ready),
            (2, "b", "", Ready),
            (12, "a", "", Terminating),
            (13, "c", "", Pending),
            (15, "c", "", Ready),
        ]);
        assert_eq!(timeline.replicas_back(10.0, 20.0), Some(5.0));
        assert_eq!(timeline.replicas_back(10.0, 14.0), Some(5.0), "the next fault came first");
        assert_eq!(timeline.replicas_back(3.0, 10.0), None);
    }

    #[test]
    fn a_leader_is_back_at_its_first_claim() {
        let mut timeline = Timeline::default();
        for (node, at_s, continues) in
            [("d1", 0.5, false), ("d1", 9.0, true), ("d2", 11.5, false), ("d2", 30.0, true)]
        {
            timeline.leads(node, at_s, continues);
        }
        assert_eq!(timeline.leader_back(10.0, 20.0), Some(1.5));
        assert_eq!(timeline.leader_back(0.0, 9.0), None);
        assert_eq!(timeline.leader_back(20.0, 30.0), None);
        for (node, at_s) in [("d3", 30.5), ("d1", 45.0), ("d2", 45.5)] {
            timeline.leads(node, at_s, false);
        }
        assert_eq!(timeline.leader_back(30.0, 60.0), Some(15.0), "handovers surround the outage");
    }

    #[test]
    fn a_pod_for_a_finished_task_is_a_rerun() {
        let found = |revision| {
            let events =
                [(1, "a", "t(0)", Pending), (5, "a", "t(0)", Succeeded), (revision, "b", "t(1)", Pending)];
            reruns(&timeline(&events).pods).violations
        };
        assert_eq!(found(6), ["task t had succeeded in pod a, and ran again in b"]);
        assert!(found(4).is_empty(), "it was created while the first was given up");
        assert!(found(1 << 62).is_empty(), "another epoch");
    }
}
