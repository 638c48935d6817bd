//! What steps and DAG tasks have in common: `when`, arguments, hooks and the template's parallelism.

use super::items::Item;
use super::variables::Scope;
use super::{Outcome, Pass};
use crate::record::{Kind, Node, Phase};
use crate::spec::{Hook, Task, Template, TemplateId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A steps or DAG node during one pass. All its tasks are polled before any is started, so the counts are whole.
pub(super) struct Frame<'a> {
    pub group: &'a Node,
    pub template: &'a Template,
    pub halt: Option<String>,
    /// Tasks and loop items that are unfinished, or whose hooks are.
    pub running: u64,
    pub(crate) has_failure: bool,
}

impl Frame<'_> {
    /// Why no further task or item may start.
    pub(super) fn closed(&self) -> Option<&str> {
        let fails_fast = self.template.fail_fast && self.has_failure;
        self.halt
            .as_deref()
            .or(fails_fast.then_some("template has failed or errored children and failFast enabled"))
    }
}

pub(super) enum State {
    Absent,
    Open(Arc<Node>),
    /// Done, and so are its hooks.
    Settled(Arc<Node>),
}

impl State {
    pub(super) fn settled(&self) -> Option<&Node> {
        if let Self::Settled(node) = self { Some(node) } else { None }
    }
}

pub(crate) fn task_path(parent: &str, task: &Task) -> String {
    format!("{parent}.{}", task.name)
}

impl Pass<'_> {
    pub(super) fn frame<'f>(&mut self, group: &'f Node, template: &'f Template) -> Frame<'f> {
        Frame { group, template, halt: self.halt(group), running: 0, has_failure: false }
    }

    pub(super) fn may_start(&self, frame: &Frame) -> bool {
        let has_room = frame.template.parallelism.is_none_or(|limit| limit == 0 || frame.running < limit);
        has_room && frame.closed().is_none() && self.has_capacity()
    }

    /// Advances the tasks that have started.
    pub(super) fn poll_tasks(&mut self, frame: &mut Frame, parent: &Node, tasks: &[Task]) -> Vec<State> {
        let mut states = Vec::new();
        for task in tasks {
            states.push(match self.node(&task_path(&parent.path, task)) {
                None => State::Absent,
                Some(node) if node.kind == Kind::TaskGroup => self.poll_loop(frame, task, node),
                Some(node) => self.poll_call(frame, task, node, None),
            });
        }
        states
    }

    pub(super) fn poll_call(
        &mut self,
        frame: &mut Frame,
        task: &Task,
        node: Arc<Node>,
        item: Option<&Item>,
    ) -> State {
        let node = self.advance(node);
        frame.has_failure |= task.fails_with(node.phase);
        let scope = Scope { node: Some(frame.group), item };
        if (node.kind == Kind::Skipped || self.hooks(&task.hooks, &node, scope)) && node.is_done() {
            return State::Settled(node);
        }
        frame.running += 1;
        State::Open(node)
    }

    pub(super) fn task_node(&self, frame: &Frame, parent: &Node, task: &Task) -> Box<Node> {
        let mut node = self.child(parent, task_path(&parent.path, task), Some(task.name.clone()));
        node.template = frame.group.template.callee(&task.template, task.template_ref.as_ref());
        node.wants_result = frame.template.results.contains(&task.name);
        node
    }

    /// Starts a task or a loop's item. The next pass sees whether it has ended at once.
    pub(super) fn start(&mut self, frame: &mut Frame, task: &Task, node: Box<Node>, item: Option<&Item>) {
        if task.is_loop() && item.is_none() {
            return self.start_loop(frame, task, node);
        }
        let scope = Scope { node: Some(frame.group), item };
        let node = match self.unmet_condition(task, scope) {
            Ok(Some(why)) => self.skip(node, Phase::Skipped, why),
            Err(why) => self.skip(node, Phase::Error, why),
            Ok(None) => {
                let inputs = self.bind(&node, &task.arguments, scope);
                self.call(node, inputs)
            }
        };
        frame.running += u64::from(!node.is_done());
    }

    pub(super) fn unmet_condition(&self, task: &Task, scope: Scope) -> Outcome<Option<String>> {
        let env = self.env(scope);
        let when = env.render(&task.when)?;
        Ok((!env.when(&when)?).then(|| format!("when '{when}' evaluated false")))
    }

    /// Starts and advances the hooks of a task or of the workflow. Returns whether none is outstanding.
    pub(super) fn hooks(&mut self, hooks: &BTreeMap<String, Hook>, of: &Node, scope: Scope) -> bool {
        let mut settled = true;
        for (name, hook) in hooks.iter().filter(|(name, _)| *name != "exit" || of.phase.is_finished()) {
            let suffix = if name == "exit" { ".onExit".to_owned() } else { format!(".hooks.{name}") };
            let path = format!("{}{suffix}", of.path);
            if let Some(node) = self.node(&path) {
                settled &= self.advance(node).is_done();
                continue;
            }
            let mut node = self.child(of, path, of.display.clone().map(|display| display + &suffix));
            (node.boundary, node.depth, node.is_hook) = (of.boundary.clone(), of.depth, true);
            (node.in_exit, node.deadline) = (of.in_exit || name == "exit", None);
            let caller = scope.node.map_or_else(TemplateId::default, |group| group.template.clone());
            node.template = caller.callee(&hook.template, hook.template_ref.as_ref());
            settled &= !self.is_full() && self.trigger(hook, node, scope).is_none_or(|node| node.is_done());
        }
        settled
    }

    fn trigger(&mut self, hook: &Hook, node: Box<Node>, scope: Scope) -> Option<Arc<Node>> {
        let expression = hook.expression.as_deref().filter(|expression| !expression.is_empty());
        let is_due = expression.map_or(Ok(true), |expression| self.env(scope).test(expression));
        if is_due == Ok(false) || self.halt(&node).is_some() {
            return None;
        }
        let inputs = is_due.and_then(|_| match scope.node {
            // Like the entrypoint, the workflow's own hooks get its arguments.
            None if hook.arguments.parameters.is_empty() && hook.arguments.artifacts.is_empty() => {
                self.inputs(&node, self.arguments.clone())
            }
            _ => self.bind(&node, &hook.arguments, scope),
        });
        Some(self.call(node, inputs))
    }
}
