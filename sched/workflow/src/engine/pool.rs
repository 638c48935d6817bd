//! The workers of a [pool](crate::pool): starting them as the queue demands, and dismissing those that it no longer needs.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::pool::{LOST, Workers};
use crate::record::{Node, Phase};
use crate::spec::{Task, Template};
use crate::time::Millis;
use serde_json::Value;
use std::sync::Arc;

/// Workers that may wait for a node. Each that gets one makes room for the next, so a full cluster has few idle pods.
const MAX_UNBOUND: usize = 8;
/// A worker that has not exited this long after the report is frozen or cut off.
const EXIT_WITHIN: Millis = 5_000;
const NOT_NEEDED: &str = "no task was left for it";

impl Pass<'_> {
    pub(super) fn advance_pool(&mut self, node: &mut Node, template: &Template) -> Outcome {
        let step = template.groups().iter().flatten().next().ok_or("a pool needs a step")?;
        let mut workers = node.workers.clone().unwrap_or_default();
        let halt = self.halt(node);
        let mut open = Vec::new();
        for path in &workers.open {
            let Some(before) = self.node(path) else { continue };
            let host = before.host.clone();
            let mut worker = self.advance(before);
            if !worker.phase.is_finished() {
                let is_abandoned =
                    worker.pod.as_ref().is_some_and(|pod| workers.demand.abandoned.contains(pod));
                // A step that loses its pod would get another, and keep no trace of that.
                if is_abandoned || host.is_some() && worker.host.is_none() {
                    Arc::make_mut(&mut worker).host = host;
                    self.dismiss(worker, LOST);
                } else {
                    open.push(worker);
                }
            } else if halt.is_none() && worker.phase.is_failure() && worker.pod.is_none() {
                // Its pod was refused, and so would the next one be.
                return Err(worker.message.clone().unwrap_or_default());
            }
        }
        if node.report.is_some() {
            let reported = *workers.reported.get_or_insert(self.now);
            let is_late = self.is_due(reported + EXIT_WITHIN);
            for worker in open.extract_if(.., |worker| is_late || worker.phase == Phase::Pending) {
                self.dismiss(worker, NOT_NEEDED);
            }
        } else if halt.is_none() {
            self.resize_pool(node, step, &mut workers, &mut open)?;
        }

        let refusal =
            open.iter().filter(|worker| worker.pod.is_none()).find_map(|worker| worker.message.clone());
        node.message = workers.demand.message.clone().or(refusal);
        self.run.message.clone_from(&node.message);
        self.run.progress = Some((workers.demand.done, workers.demand.total));
        workers.open = open.iter().map(|worker| worker.path.clone()).collect();
        node.workers = Some(workers);
        let ending = node.report.as_ref().map(|report| report.error.clone()).or(halt.map(Some));
        if let Some(error) = ending.filter(|_| open.is_empty()) {
            if let Some(report) = &node.report {
                node.outputs = report.outputs.clone();
            }
            self.end(node, if error.is_some() { Phase::Failed } else { Phase::Succeeded }, error);
        }
        Ok(())
    }

    fn resize_pool(
        &mut self,
        node: &Node,
        step: &Task,
        workers: &mut Workers,
        open: &mut Vec<Arc<Node>>,
    ) -> Outcome {
        let is_unbound = |worker: &Arc<Node>| worker.host.is_none();
        let is_resized =
            std::mem::replace(&mut workers.memory, workers.demand.memory) != workers.demand.memory;
        while (is_resized || open.len() > workers.demand.workers)
            && let Some(index) = open.iter().rposition(is_unbound)
        {
            self.dismiss(open.remove(index), NOT_NEEDED);
        }
        let room = MAX_UNBOUND.saturating_sub(open.iter().filter(|worker| is_unbound(worker)).count());
        let wanted = workers.demand.workers.min(open.len() + room);
        while open.len() < wanted && self.has_capacity() {
            let name = format!("{}({})", step.name, workers.next);
            let path = format!("{}.{name}", node.path);
            workers.next += 1;
            // A retry or a merge may have left a node of that name.
            if let Some(earlier) = self.node(&path) {
                open.extend((!earlier.phase.is_finished()).then_some(earlier));
                continue;
            }
            let mut worker = self.child(node, path, Some(name));
            worker.template = node.template.callee(&step.template, step.template_ref.as_ref());
            let inputs = self.bind(&worker, &step.arguments, Scope::of(node));
            let worker = self.call(worker, inputs);
            if worker.phase.is_finished() {
                return Err(worker.message.clone().unwrap_or_default());
            }
            open.push(worker);
        }
        Ok(())
    }

    /// Gives the pod of a worker the memory that its queue has chosen.
    pub(super) fn size_worker(&self, worker: &Node, pod: &mut Value) {
        let pool = worker.parent.as_ref().and_then(|parent| self.node(parent));
        if let Some(bytes) = pool.and_then(|pool| pool.workers.as_ref()?.demand.memory) {
            for kind in ["requests", "limits"] {
                pod["spec"]["containers"][0]["resources"][kind]["memory"] =
                    format!("{}Mi", bytes >> 20).into();
            }
        }
    }

    /// Its pod is deleted, since no node names it.
    fn dismiss(&mut self, mut worker: Arc<Node>, why: &str) {
        let draft = Arc::make_mut(&mut worker);
        draft.pod = None;
        self.end(draft, Phase::Omitted, Some(why.into()));
        self.save(worker);
    }
}
