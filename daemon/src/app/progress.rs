//! Progress lines of `gaggle up`: a slow start, nodes that come and go, and changes of quorum.

use super::{Milestone, facts};
use crate::consensus::ConsensusStatus;
use gaggle_common::ticks;
use gaggle_sched::state::{Store, View};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Consecutive samples before a wait or a loss of quorum is reported. Startup and elections take fewer.
const GRACE_SAMPLES: u32 = 4;
const LOADING_INTERVAL: Duration = Duration::from_secs(5);

/// Whether each node is Ready, by name.
type Readiness = BTreeMap<String, bool>;

#[derive(Default)]
struct Progress {
    /// `None` before the first quorum: the nodes that are there at the start are not news.
    nodes: Option<Readiness>,
    samples_without_quorum: u32,
    /// What the node waits for although it has quorum, and for how many samples it has.
    waiting: (String, u32),
}

impl Progress {
    /// The lines that describe the change since the last sample.
    fn sample(&mut self, status: &ConsensusStatus, nodes: Readiness) -> Vec<String> {
        if !status.quorum {
            self.samples_without_quorum = self.samples_without_quorum.saturating_add(1);
            let due = self.samples_without_quorum == GRACE_SAMPLES;
            return Vec::from_iter(due.then(|| no_quorum(status)));
        }
        let mut lines = Vec::new();
        if std::mem::take(&mut self.samples_without_quorum) >= GRACE_SAMPLES {
            lines.push("the cluster has quorum".to_owned());
        }
        let samples = if self.waiting.0 == status.why { self.waiting.1.saturating_add(1) } else { 1 };
        self.waiting = (status.why.clone(), samples);
        if samples == GRACE_SAMPLES && !status.why.is_empty() {
            lines.push(status.why.clone());
        }
        if let Some(before) = &self.nodes {
            lines.extend(nodes.iter().filter_map(|(name, ready)| match (before.get(name), ready) {
                (None, _) => Some(format!("{name} joined")),
                (Some(false), true) => Some(format!("{name} is available")),
                (Some(true), false) => Some(format!("{name} is unavailable")),
                _ => None,
            }));
            lines.extend(
                before.keys().filter(|name| !nodes.contains_key(*name)).map(|name| format!("{name} left")),
            );
        }
        self.nodes = Some(nodes);
        lines
    }
}

fn no_quorum(status: &ConsensusStatus) -> String {
    match status.roster {
        0 => "still looking for the cluster (see `gaggle status`)".to_owned(),
        _ if status.gathered => {
            "no leader, although most nodes are connected: scheduling is paused (see `gaggle status`)"
                .to_owned()
        }
        members => format!(
            "no quorum, with {} of {members} nodes: scheduling is paused (see `gaggle status`)",
            status.there
        ),
    }
}

fn other_nodes(store: &Store, own_name: &str) -> Readiness {
    let resource = facts::nodes();
    let others = store.list(&resource, None).filter(|(key, _)| key.name != own_name);
    others.map(|(key, node)| (key.name, facts::is_ready(node.value()))).collect()
}

/// Reports at intervals until the saved state is loaded, which takes long with many files in volumes.
pub(crate) async fn while_loading<T>(load: impl Future<Output = T>, report: impl Fn(Milestone)) -> T {
    let began = tokio::time::Instant::now();
    let mut load = std::pin::pin!(load);
    loop {
        if let Ok(loaded) = tokio::time::timeout(LOADING_INTERVAL, &mut load).await {
            return loaded;
        }
        report(Milestone::Step(format!(
            "loading the cluster's saved state ({} s)",
            began.elapsed().as_secs()
        )));
    }
}

pub(crate) async fn report_forever(
    view: View,
    status: watch::Receiver<ConsensusStatus>,
    own_name: String,
    report: Arc<impl Fn(Milestone)>,
) {
    let mut progress = Progress::default();
    let mut first_quorum = status.clone();
    loop {
        let nodes = view.read(|store| other_nodes(store, &own_name));
        let now = status.borrow().clone();
        progress.sample(&now, nodes).into_iter().for_each(|line| report(Milestone::Step(line)));
        // Take the baseline at once, so that a node which joins right afterwards is reported.
        let formed = async { first_quorum.wait_for(|status| status.quorum && status.current).await.is_ok() };
        tokio::select! {
            () = ticks::tick(SAMPLE_INTERVAL) => {}
            true = formed, if progress.nodes.is_none() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(progress: &mut Progress, quorum: bool, nodes: &[(&str, bool)]) -> Vec<String> {
        let status = ConsensusStatus { quorum, there: 1, roster: 3, ..ConsensusStatus::default() };
        progress.sample(&status, nodes.iter().map(|&(name, ready)| (name.to_owned(), ready)).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_load_is_reported() {
        let lines = std::cell::RefCell::new(Vec::new());
        let report = |milestone| {
            let Milestone::Step(line) = milestone else { panic!("not a step") };
            lines.borrow_mut().push(line);
        };
        for seconds in [4, 12] {
            while_loading(tokio::time::sleep(Duration::from_secs(seconds)), report).await;
        }
        assert_eq!(lines.take(), [5, 10].map(|at| format!("loading the cluster's saved state ({at} s)")));
    }

    #[test]
    fn each_change_of_a_node_is_reported_once() {
        let progress = &mut Progress::default();
        assert!(sample(progress, true, &[("a", true), ("b", false), ("c", true)]).is_empty());
        let after = [("a", false), ("b", true), ("d", true)];
        assert_eq!(
            sample(progress, true, &after),
            ["a is unavailable", "b is available", "d joined", "c left"]
        );
        assert!(sample(progress, true, &after).is_empty());
    }

    #[test]
    fn a_lasting_wait_is_reported_once() {
        let mut progress = Progress::default();
        let status =
            ConsensusStatus { quorum: true, why: "waiting for pc3".into(), ..ConsensusStatus::default() };
        assert!(progress.sample(&status, Readiness::new()).is_empty());
        let lines: Vec<_> = (0..20).flat_map(|_| progress.sample(&status, Readiness::new())).collect();
        assert_eq!(lines, ["waiting for pc3"]);
    }

    #[test]
    fn only_a_lasting_loss_of_quorum_is_reported() {
        let progress = &mut Progress::default();
        for quorum in [true, false, true] {
            assert!(sample(progress, quorum, &[]).is_empty());
        }
        let lines: Vec<_> = (0..20).flat_map(|_| sample(progress, false, &[])).collect();
        assert_eq!(lines, ["no quorum, with 1 of 3 nodes: scheduling is paused (see `gaggle status`)"]);
        assert_eq!(sample(progress, true, &[]), ["the cluster has quorum"]);
    }
}
