//! Which process the kernel kills when pods together reach their cap on memory, and the Event that says so.
//!
//! The kernel takes the highest sum of a process's size and its `oom_score_adj`, in thousandths of the cap. With fixed
//! adjustments, one large process within its request loses to many small ones beyond theirs.

use super::eviction::{Resource, bytes, containers, request};
use super::{Monitor, SAMPLE_EVERY, Tracked};
use crate::engine::{CapHits, ContainerMemory, Engine, Exit, PodCgroup, RunState};
use crate::planner::PodNote;
use crate::shell::Question;
use crate::spec::qos_class;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;

const MAX_ADJUSTMENT: u64 = 1000;
/// Above Guaranteed pods and the owner's programs.
const MIN_ADJUSTMENT: u64 = 2;
/// A kill this soon after the cap was reached is attributed to it.
const BLAME_FOR: SignedDuration = SignedDuration::from_secs(4);
/// What Docker reports for SIGKILL.
const KILLED: i32 = 137;

/// The processes of a pod beyond its request score above the cap, and those of any other pod below it. Subtracting the use again
/// leaves a margin against a pod that outgrows its request between two samples.
fn adjustment(used: u64, request: u64, cap: u64) -> u64 {
    if used > request {
        return MAX_ADJUSTMENT;
    }
    let protected = request.saturating_add(used).saturating_mul(MAX_ADJUSTMENT).div_ceil(cap.max(1));
    MAX_ADJUSTMENT.saturating_sub(protected).max(MIN_ADJUSTMENT)
}

fn memory_request(pod: &Tracked) -> u64 {
    containers(&pod.pod).map(|container| request(container, Resource::Memory)).sum()
}

/// Otherwise its own limit is what kills its processes.
fn can_exceed_request(pod: &Tracked, name: &str) -> bool {
    containers(&pod.pod).filter(|container| container.name == name).any(|container| {
        let limit = container.resources.as_ref().and_then(|it| it.limits.as_ref()?.get("memory"));
        limit.is_none_or(|limit| bytes(&limit.0) > request(container, Resource::Memory))
    })
}

/// A running container at the last sample.
#[derive(Clone, Copy, Default)]
struct Seen {
    kills: u64,
    adjustment: u64,
}

struct Watcher {
    cgroup: PodCgroup,
    began: Timestamp,
    hits: CapHits,
    last_hit: Option<Timestamp>,
    running: HashMap<String, Seen>,
    /// The containers that have ended, and were judged.
    ended: HashMap<String, Timestamp>,
}

impl Monitor {
    pub(super) async fn watch_cap(&self) {
        let cgroup = PodCgroup::of(&self.cluster);
        let mut watcher = Watcher {
            hits: cgroup.cap_hits(),
            cgroup,
            began: Timestamp::now(),
            last_hit: None,
            running: HashMap::new(),
            ended: HashMap::new(),
        };
        loop {
            let engine = self.engine_after(SAMPLE_EVERY).await;
            let Some((_, cap)) = engine.capped_memory() else { continue };
            let is_at_cap = watcher.is_at_cap(cap);
            let before = std::mem::take(&mut watcher.running);
            for pod in &self.pods(is_at_cap).await {
                let mut killed = watcher.rank(pod, cap, &before);
                // The cap may have been reached since the check above.
                if is_at_cap || (!killed.is_empty() && watcher.is_at_cap(cap)) {
                    killed.extend(watcher.find_killed(&*engine, pod, &before).await);
                    for container in killed.into_iter().filter(|name| can_exceed_request(pod, name)) {
                        let uid = pod.pod.metadata.uid.clone().unwrap_or_default();
                        _ = self
                            .questions
                            .send(Question::Note { uid, note: note(pod, container, cap) })
                            .await;
                    }
                }
            }
        }
    }
}

fn note(pod: &Tracked, container: &str, cap: u64) -> PodNote {
    let [cap, request] = [cap, memory_request(pod)].map(|amount| amount >> 20);
    PodNote::warning(
        "NodeOutOfMemory",
        format!(
            "A process of container {container} was killed while the node's pods together were at its --memory of {cap}Mi. \
             Pods beyond their request go first, and this one requests {request}Mi: request what it needs."
        ),
    )
}

impl Watcher {
    fn is_at_cap(&mut self, cap: u64) -> bool {
        let now = Timestamp::now();
        if self.cgroup.has_hit_cap(cap, &mut self.hits) {
            self.last_hit = Some(now);
        }
        self.ended.retain(|_, at| now.duration_since(*at) < 4 * BLAME_FOR);
        self.last_hit.is_some_and(|at| now.duration_since(at) < BLAME_FOR)
    }

    /// Sets the pod's adjustment. Returns its running containers that have lost a process since `before`.
    fn rank<'a>(&mut self, pod: &'a Tracked, cap: u64, before: &HashMap<String, Seen>) -> Vec<&'a str> {
        let running =
            pod.containers.iter().filter_map(|it| Some((it, it.started?, self.cgroup.memory_of(&it.id)?)));
        let running = Vec::from_iter(running);
        let used = running.iter().map(|(.., memory)| memory.anonymous_bytes).sum();
        let adjustment = adjustment(used, memory_request(pod), cap);
        let mut killed = Vec::new();
        for (container, started, ContainerMemory { kills, .. }) in running {
            let last = before.get(&container.id);
            if qos_class(&pod.pod) != "Guaranteed" && last.is_none_or(|last| last.adjustment != adjustment) {
                self.cgroup.adjust_oom_score(&container.id, adjustment);
            }
            // An earlier daemon has reported the kills before this one began.
            let known = last.map_or(if started < self.began { kills } else { 0 }, |last| last.kills);
            killed.extend((kills > known).then_some(container.name.as_str()));
            self.running.insert(container.id.clone(), Seen { kills, adjustment });
        }
        killed
    }

    /// The pod's containers that have just ended for lack of memory. Their cgroups are gone.
    async fn find_killed<'a>(
        &mut self,
        engine: &dyn Engine,
        pod: &'a Tracked,
        before: &HashMap<String, Seen>,
    ) -> Vec<&'a str> {
        let now = Timestamp::now();
        let mut killed = Vec::new();
        for container in &pod.containers {
            let may_be_new =
                before.contains_key(&container.id) || now.duration_since(pod.accepted) < 3 * BLAME_FOR;
            if self.running.contains_key(&container.id)
                || self.ended.contains_key(&container.id)
                || !may_be_new
            {
                continue;
            }
            match engine.inspect(&container.id).await.map(|found| found.state) {
                Ok(RunState::Exited(Exit { oom_killed, code, finished_at, .. })) => {
                    self.ended.insert(container.id.clone(), now);
                    let is_recent = now.duration_since(finished_at) < BLAME_FOR;
                    killed.extend(
                        (oom_killed && code == KILLED && is_recent).then_some(container.name.as_str()),
                    );
                }
                // Docker has yet to notice the end.
                _ => self.running.extend(before.get(&container.id).map(|seen| (container.id.clone(), *seen))),
            }
        }
        killed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn any_process_beyond_a_request_goes_before_any_within_one(
            (cap, request, used) in (1_u64 << 20..1 << 40).prop_flat_map(|cap| (Just(cap), 0..cap / 100 * 99))
                .prop_flat_map(|(cap, request)| (Just(cap), Just(request), 0..=request)),
        ) {
            let score = |size: u64, adjustment: u64| size + adjustment * cap / MAX_ADJUSTMENT;
            prop_assert!(score(used, adjustment(used, request, cap)) < score(1, adjustment(2, 1, cap)));
        }
    }
}
