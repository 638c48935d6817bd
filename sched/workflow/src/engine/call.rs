//! The life of one template call: creation, admission, progress and its end.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::limits::{MAX_DEPTH, MAX_VALUE_BYTES};
use crate::pool::{self, QUEUE};
use crate::record::{Kind, Node, Phase, Values};
use crate::spec::{Metric, Template};
use std::sync::Arc;

impl Pass<'_> {
    /// A node under `parent`, not yet saved. Boxed, because the walk recurses as deep as templates nest.
    pub(super) fn child(&self, parent: &Node, path: String, display: Option<String>) -> Box<Node> {
        let is_boundary = matches!(parent.kind, Kind::Steps | Kind::Dag);
        Box::new(Node {
            path,
            display,
            parent: Some(parent.path.clone()),
            boundary: if is_boundary { Some(parent.path.clone()) } else { parent.boundary.clone() },
            depth: parent.depth + u32::from(is_boundary),
            serial: self.run.totals.nodes,
            in_exit: parent.in_exit,
            deadline: parent.deadline,
            started: self.now,
            ..Node::default()
        })
    }

    /// Records a node that ends without running.
    pub(super) fn skip(&mut self, mut node: Box<Node>, phase: Phase, why: String) -> Arc<Node> {
        self.end(&mut node, phase, Some(why));
        self.save(node.into())
    }

    /// Starts the node's template.
    pub(super) fn call(&mut self, mut node: Box<Node>, inputs: Outcome<Values>) -> Arc<Node> {
        if let Err(why) = inputs.and_then(|inputs| self.enter(&mut node, inputs)) {
            return self.skip(node, Phase::Error, why);
        }
        let node = self.save(node.into());
        self.advance(node)
    }

    fn enter(&mut self, node: &mut Node, inputs: Values) -> Outcome {
        if node.depth >= MAX_DEPTH {
            let why = format!("Maximum recursion depth exceeded: templates may be nested {MAX_DEPTH} deep");
            self.abort(why.clone());
            return Err(why);
        }
        let template = self.template(&node.template)?;
        node.inputs = inputs;
        node.wants_result |=
            template.memoize.is_some() || template.metrics.prometheus.iter().any(Metric::needs_result);
        node.kind = match template {
            _ if node.attempt.is_none() && self.retry_strategy(template).is_some() => Kind::Retry,
            Template { steps: Some(_), .. } => Kind::Steps,
            Template { dag: Some(_), .. } => Kind::Dag,
            Template { suspend: Some(_), .. } => Kind::Suspend,
            Template { http: Some(_), .. } => Kind::Http,
            Template { resource: Some(_), .. } => Kind::Resource,
            Template { data: Some(_), .. } => Kind::Data,
            _ => Kind::Pod,
        };
        if node.kind.is_work() {
            let timeout = self.env(Scope::of(node)).duration(template.timeout.as_deref())?;
            // A pod's agent enforces this one, from the moment that the pod starts.
            let active = template.active_deadline_seconds.as_deref().filter(|_| node.kind != Kind::Pod);
            let active = self.env(Scope::of(node)).duration(active)?;
            node.deadline =
                timeout.into_iter().chain(active).map(|span| self.now + span).chain(node.deadline).min();
        }
        Ok(())
    }

    pub(super) fn advance(&mut self, node: Arc<Node>) -> Arc<Node> {
        if node.is_done() { node } else { self.step(node) }
    }

    pub(super) fn step(&mut self, mut node: Arc<Node>) -> Arc<Node> {
        if self.is_full() {
            return node;
        }
        let draft = Arc::make_mut(&mut node);
        if let Err(why) = self.progress(draft) {
            self.end(draft, Phase::Error, Some(why));
        }
        self.save(node)
    }

    fn progress(&mut self, node: &mut Node) -> Outcome {
        let template = self.template(&node.template)?;
        if !node.admitted {
            self.admit(node, template)?;
        }
        match node.kind {
            _ if !node.admitted => Ok(()),
            Kind::Steps if node.path == pool::PATH && template.annotations.contains_key(QUEUE) => {
                self.advance_pool(node, template)
            }
            Kind::Steps => self.advance_steps(node, template),
            Kind::Dag => self.advance_dag(node, template),
            Kind::Retry => self.advance_retry(node, template),
            Kind::Pod => self.advance_pod(node, template),
            _ => self.advance_leaf(node, template),
        }?;
        if node.phase.is_finished() { self.publish_outputs(node, template) } else { Ok(()) }
    }

    /// Consults the cache and takes the locks. A Retry node does both for all its attempts.
    fn admit(&mut self, node: &mut Node, template: &Template) -> Outcome {
        if let Some(why) = self.halt(node) {
            self.end(node, Phase::Failed, Some(why));
            return Ok(());
        }
        if node.attempt.is_none() {
            if self.reuse(node, template) || self.recall(node, template)? {
                return Ok(());
            }
            node.message = self.acquire(&template.synchronization, Scope::of(node))?;
        }
        node.admitted = node.message.is_none();
        if node.admitted && node.kind != Kind::Pod {
            node.phase = Phase::Running;
        }
        Ok(())
    }

    fn publish_outputs(&mut self, node: &mut Node, template: &Template) -> Outcome {
        let mut global = self.run.outputs.clone();
        global.extend(self.global_outputs(node, template)?);
        if node.outputs.bytes().max(global.bytes()) > MAX_VALUE_BYTES {
            node.outputs = Values::default();
            return Err(format!(
                "the outputs exceed the limit of {} MiB: use artifacts",
                MAX_VALUE_BYTES >> 20
            ));
        }
        self.run.outputs = global;
        self.remember(node)
    }
}
