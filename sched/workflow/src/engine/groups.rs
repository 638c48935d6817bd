//! The `steps` and `dag` templates.

use super::tasks::{Frame, State, task_path};
use super::variables::Scope;
use super::{Outcome, Pass};
use crate::pool;
use crate::record::{Kind, Node, Phase};
use crate::spec::{Dag, Task, Template, depends_terms};
use std::sync::Arc;

/// The phase and message that a group fails with.
type Failure = (Phase, String);

impl Pass<'_> {
    pub(super) fn advance_steps(&mut self, node: &mut Node, template: &Template) -> Outcome {
        for (index, steps) in template.groups().iter().enumerate() {
            let path = |index| format!("{}[{index}]", node.path);
            let mut group = self.node(&path(index)).unwrap_or_else(|| {
                let mut group = self.child(node, path(index), Some(format!("[{index}]")));
                (group.kind, group.phase) = (Kind::StepGroup, Phase::Running);
                group.after.extend(index.checked_sub(1).map(path));
                self.save(group.into())
            });
            if !group.phase.is_finished() {
                let mut frame = self.frame(node, template);
                self.advance_step_group(&mut frame, Arc::make_mut(&mut group), steps);
                group = self.save(group);
            }
            if group.phase.is_failure() {
                return self.end_group(
                    node,
                    template,
                    Some((group.phase, group.message.clone().unwrap_or_default())),
                );
            }
            if !group.phase.is_finished() || self.is_full() {
                return Ok(());
            }
        }
        self.end_group(node, template, None)
    }

    fn advance_step_group(&mut self, frame: &mut Frame, group: &mut Node, steps: &[Task]) {
        let states = self.poll_tasks(frame, group, steps);
        let mut is_over = true;
        for (step, state) in steps.iter().zip(&states) {
            match state {
                State::Settled(_) => continue,
                State::Absent if frame.closed().is_some() => continue,
                State::Absent if self.may_start(frame) => {
                    self.start(frame, step, self.task_node(frame, group, step), None)
                }
                State::Absent => {}
                State::Open(node) => self.fill_loop(frame, step, node.clone()),
            }
            is_over = false;
        }
        if is_over {
            let failed =
                steps.iter().zip(&states).find_map(|(step, state)| self.failure(step, state.settled()?));
            let why = frame.closed().map(str::to_owned).or(failed.map(|(_, why)| why));
            self.end(group, if why.is_some() { Phase::Failed } else { Phase::Succeeded }, why);
        }
    }

    fn failure(&self, task: &Task, node: &Node) -> Option<Failure> {
        (task.fails_with(node.phase) && !pool::is_excused(node))
            .then(|| (node.phase, format!("child '{}' failed", self.name_of(&node.path))))
    }

    fn end_group(&mut self, node: &mut Node, template: &Template, failure: Option<Failure>) -> Outcome {
        match failure {
            _ if self.is_full() => {}
            Some((phase, why)) => self.end(node, phase, Some(why)),
            None => {
                node.outputs = self.group_outputs(node, template)?;
                self.end(node, Phase::Succeeded, None);
            }
        }
        Ok(())
    }

    pub(super) fn advance_dag(&mut self, node: &mut Node, template: &Template) -> Outcome {
        let dag = template.dag.as_ref().ok_or("the template is not a DAG")?;
        let targets = self.targets(node, template, dag)?;
        let wanted = dag.graph.closure(targets.iter().copied());
        let mut frame = self.frame(node, template);
        let states = self.poll_tasks(&mut frame, node, &dag.tasks);
        let (failure, follows_failure) = self.assess(dag, &states, &targets);
        let (mut is_over, mut has_omitted, mut ready) = (true, false, Vec::new());
        for &index in dag.graph.order.iter().filter(|index| wanted[**index]) {
            let (task, needs) = (&dag.tasks[index], &dag.graph.needs[index]);
            match &states[index] {
                State::Settled(_) => continue,
                State::Absent if frame.closed().is_some() => continue,
                State::Absent
                    if self.is_full() || needs.iter().any(|need| states[*need].settled().is_none()) => {}
                State::Absent => {
                    let mut child = self.task_node(&frame, node, task);
                    child.after = needs.iter().map(|need| task_path(&node.path, &dag.tasks[*need])).collect();
                    // Tasks that handle a failure still run.
                    let fails_fast =
                        failure.is_some() && dag.fail_fast != Some(false) && !follows_failure[index];
                    let why = match self.is_met(template, task, &states)? {
                        false => "omitted: depends condition not met",
                        true if fails_fast => "omitted: another task failed and failFast is enabled",
                        true => {
                            ready.push((task, child));
                            continue;
                        }
                    };
                    self.skip(child, Phase::Omitted, why.into());
                    has_omitted = true;
                }
                State::Open(open) => self.fill_loop(&mut frame, task, open.clone()),
            }
            is_over = false;
        }
        if is_over && ready.is_empty() {
            let failure = frame.closed().map(|why| (Phase::Failed, why.to_owned())).or(failure);
            return self.end_group(node, template, failure);
        }
        // An omission may decide the DAG's failure, which the next pass must see first.
        for (task, mut child) in ready {
            if !has_omitted && self.may_start(&frame) {
                child.serial = self.run.totals.nodes;
                self.start(&mut frame, task, child, None);
            }
        }
        Ok(())
    }

    fn targets(&self, node: &Node, template: &Template, dag: &Dag) -> Outcome<Vec<usize>> {
        let names = self.env(Scope::of(node)).render(&dag.target)?;
        if names.trim().is_empty() {
            return Ok(dag.graph.leaves());
        }
        let index = |name| {
            template
                .places
                .get(name)
                .map(|place| place.1)
                .ok_or_else(|| format!("target '{name}' is not defined"))
        };
        names.split_whitespace().map(index).collect()
    }

    /// A DAG fails if a target does. A task that did not run passes on the failures of its dependencies.
    /// Also returns, for each task, whether it or an ancestor has failed.
    fn assess(&self, dag: &Dag, states: &[State], targets: &[usize]) -> (Option<Failure>, Vec<bool>) {
        let (mut failures, mut follows) = (vec![None; states.len()], vec![false; states.len()]);
        for &index in &dag.graph.order {
            let needs = &dag.graph.needs[index];
            failures[index] = states[index].settled().and_then(|node| match node.phase {
                Phase::Omitted | Phase::Skipped => needs.iter().find_map(|need| failures[*need].clone()),
                _ => self.failure(&dag.tasks[index], node),
            });
            follows[index] = failures[index].is_some() || needs.iter().any(|need| follows[*need]);
        }
        (targets.iter().find_map(|target| failures[*target].take()), follows)
    }

    fn is_met(&self, template: &Template, task: &Task, states: &[State]) -> Outcome<bool> {
        let holds = |name: &str, result: Option<&str>| {
            let (group, index) = template.places[name];
            states[index]
                .settled()
                .is_some_and(|node| has_result(&template.groups()[group][index], node, result))
        };
        if task.depends.is_empty() {
            return Ok(task.dependencies.iter().all(|name| holds(name, None)));
        }
        self.env(Scope::GLOBAL).test(&depends_terms(&task.depends, holds))
    }
}

fn has_result(task: &Task, node: &Node, result: Option<&str>) -> bool {
    match result {
        None => node.phase != Phase::Omitted && !task.fails_with(node.phase),
        Some("Daemoned") => node.is_daemoned(),
        Some("Errored") => node.phase == Phase::Error,
        Some("AnySucceeded") => node.fan_out.as_ref().is_some_and(|fan_out| fan_out.succeeded > 0),
        Some("AllFailed") => node.fan_out.as_ref().is_some_and(|fan_out| fan_out.failed == fan_out.next),
        Some(phase) => format!("{:?}", node.phase) == phase,
    }
}
