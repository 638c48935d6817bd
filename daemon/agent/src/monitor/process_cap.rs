//! The Event for a container that could not start a process because of the cap on processes.

use super::{Monitor, SAMPLE_EVERY};
use crate::engine::PodCgroup;
use crate::planner::PodNote;
use crate::shell::Question;
use std::collections::HashSet;

impl Monitor {
    /// Emits one Event per container. When the cap of all pods is hit, the container with the most processes gets it.
    pub(super) async fn watch_processes(&self) {
        let cgroup = PodCgroup::of(&self.cluster);
        let mut refusals = cgroup.process_cap(None).map_or(0, |all| all.refusals);
        let mut reported = HashSet::new();
        loop {
            self.engine_after(SAMPLE_EVERY).await;
            let Some(all) = cgroup.process_cap(None) else { continue };
            let is_full = std::mem::replace(&mut refusals, all.refusals) < all.refusals;
            let pods = self.pods(false).await;
            let containers = pods.iter().flat_map(|pod| pod.containers.iter().map(move |it| (pod, it)));
            let capped =
                containers.filter_map(|(pod, it)| Some((pod, it, cgroup.process_cap(Some(&it.id))?)));
            let capped = Vec::from_iter(capped);
            let most = capped.iter().map(|(.., own)| own.used).max().filter(|_| is_full);
            reported.retain(|id| capped.iter().any(|(_, container, _)| container.id == *id));
            for (pod, container, own) in capped {
                if (own.refusals > 0 || Some(own.used) == most) && reported.insert(container.id.clone()) {
                    let uid = pod.pod.metadata.uid.clone().unwrap_or_default();
                    let note = note(&container.name, own.max, all.max);
                    _ = self.questions.send(Question::Note { uid, note }).await;
                }
            }
        }
    }
}

fn note(container: &str, own: u64, all: u64) -> PodNote {
    PodNote::warning(
        "TooManyProcesses",
        format!(
            "Container {container} has reached the node's cap on processes and threads: {own} for one container, and {all} for \
             all pods. Start fewer, or start the node with --cap-processes=false."
        ),
    )
}
