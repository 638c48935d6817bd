//! The dependencies between a DAG's tasks.

use super::{Invalid, Task, Template};
use crate::expr;
use std::collections::BTreeSet;

const RESULTS: [&str; 8] =
    ["Succeeded", "Failed", "Errored", "Skipped", "Omitted", "Daemoned", "AnySucceeded", "AllFailed"];

/// Tasks are named by their position in the DAG.
#[derive(Default)]
pub struct Graph {
    pub(crate) needs: Vec<BTreeSet<usize>>,
    /// Every task comes after the tasks that it needs.
    pub(crate) order: Vec<usize>,
}

impl Graph {
    pub(super) fn new(template: &Template, tasks: &[Task]) -> Result<Self, Invalid> {
        let mut needs = Vec::new();
        for (index, task) in tasks.iter().enumerate() {
            let field = if task.depends.is_empty() { "dependencies" } else { "depends" };
            let invalid = |why| Invalid::new(format!("{}.{field}", template.task_field(0, index)), why);
            needs.push(needs_of(template, task).map_err(invalid)?);
        }
        let order = topological_order(&needs).map_err(|cycle| {
            let names: Vec<_> = cycle.iter().map(|index| tasks[*index].name.as_str()).collect();
            Invalid::new(
                format!("{}.dag.tasks", template.field),
                format!("dependency cycle: {}", names.join(" -> ")),
            )
        })?;
        Ok(Self { needs, order })
    }

    /// For every task, whether it is one of `tasks` or an ancestor of one.
    pub(crate) fn closure(&self, tasks: impl IntoIterator<Item = usize>) -> Vec<bool> {
        let (mut found, mut next) = (vec![false; self.needs.len()], Vec::from_iter(tasks));
        while let Some(task) = next.pop() {
            if !std::mem::replace(&mut found[task], true) {
                next.extend(&self.needs[task]);
            }
        }
        found
    }

    pub(crate) fn leaves(&self) -> Vec<usize> {
        let needed: BTreeSet<_> = self.needs.iter().flatten().collect();
        (0..self.needs.len()).filter(|task| !needed.contains(task)).collect()
    }
}

fn needs_of(template: &Template, task: &Task) -> Result<BTreeSet<usize>, String> {
    let mut terms: Vec<_> = task.dependencies.iter().map(|name| (name.as_str(), None)).collect();
    if !task.depends.is_empty() {
        let condition = depends_terms(&task.depends, |name, result| {
            terms.push((name, result));
            true
        });
        expr::check(&condition).map_err(|_| "expected task names combined with &&, ||, ! and parentheses")?;
    }
    let position = |(name, result): (&str, Option<&str>)| match (template.places.get(name), result) {
        (None, _) => Err(format!("dependency '{name}' is not defined")),
        (_, Some(result)) if !RESULTS.contains(&result) => {
            Err(format!("'{result}' is not a task result: use one of {}", RESULTS.join(", ")))
        }
        (Some((_, index)), _) => Ok(*index),
    };
    terms.into_iter().map(position).collect()
}

/// Replaces each `task` or `task.Result` in a `depends` by `true` or `false`.
pub(crate) fn depends_terms<'a>(
    depends: &'a str,
    mut holds: impl FnMut(&'a str, Option<&'a str>) -> bool,
) -> String {
    let is_separator = |c: char| c.is_whitespace() || "&|!()".contains(c);
    let mut condition = String::new();
    for part in depends.split_inclusive(is_separator) {
        let term = part.trim_end_matches(is_separator);
        if !term.is_empty() {
            let (name, result) =
                term.split_once('.').map_or((term, None), |(name, result)| (name, Some(result)));
            condition += &holds(name, result).to_string();
        }
        condition += &part[term.len()..];
    }
    condition
}

/// Orders the vertices so that each comes after those it needs. The error is a cycle.
pub(crate) fn topological_order(needs: &[BTreeSet<usize>]) -> Result<Vec<usize>, Vec<usize>> {
    let (mut order, mut entered, mut done) = (Vec::new(), vec![false; needs.len()], vec![false; needs.len()]);
    for root in 0..needs.len() {
        let mut stack = vec![(root, needs[root].iter())];
        while let Some((vertex, rest)) = stack.last_mut().filter(|_| !done[root]) {
            entered[*vertex] = true;
            match rest.find(|next| !done[**next]) {
                Some(&next) if entered[next] => {
                    let path = stack.iter().map(|(vertex, _)| *vertex);
                    return Err(path.skip_while(|vertex| *vertex != next).chain([next]).collect());
                }
                Some(&next) => stack.push((next, needs[next].iter())),
                None => {
                    done[*vertex] = true;
                    order.push(*vertex);
                    stack.pop();
                }
            }
        }
    }
    Ok(order)
}
