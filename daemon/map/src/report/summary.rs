//! What a run says when it has submitted tasks, and at its end.

use super::names::some;
use super::{doubts, failures};
use crate::event::Events;
use crate::output::missing;
use crate::plan::layout::is_container_key;
use crate::plan::{History, Kind, Plan, Pods, Results, Standing, State, Work, sizing};
use crate::spec::Spec;
use anyhow::{Result, ensure};
use gaggle_client_base::failure::{AlreadyReported, Incomplete};
use gaggle_client_base::text::span;
use std::collections::BTreeSet;

/// `missing` tasks were left to run.
pub(crate) fn submitted(plan: &Plan, kind: Kind, work: &Work<'_>, missing: usize) -> String {
    let noun = if kind == Kind::Job { "job" } else { "workflow" };
    let count = work.groups.iter().map(Vec::len).sum();
    let then = match missing - count {
        0 => work.reduce.as_ref().map_or("", |_| ", then --reduce").to_owned(),
        more => format!("; {more} more do not fit one {noun}, and follow it"),
    };
    let batches = match (work.pods, work.groups.len()) {
        (Pods::Batches, 1) => " in 1 batch".into(),
        (Pods::Batches, count) => format!(" in {count} batches"),
        _ => String::new(),
    };
    let tasks = match count {
        0 => "--reduce".into(),
        _ => format!("{}{batches}{then}", plan.count(count)),
    };
    let memory = work
        .placement
        .memory
        .map(|size| format!(", with {} of memory", sizing::quantity(size)))
        .unwrap_or_default();
    format!("{noun} {}: {tasks}{memory}", work.name)
}

#[derive(Clone, Copy)]
pub(crate) struct Summary<'a> {
    pub spec: &'a Spec,
    pub events: &'a Events,
    pub results: &'a Results<'a>,
    pub history: &'a History,
}

impl Summary<'_> {
    /// Fails unless every task and the reduce step have a result.
    pub(crate) fn report(self) -> Result<()> {
        let Self { spec, events, results, history } = self;
        let plan = results.plan;
        let [done, old, failed, not_run] =
            [Standing::Done, Standing::UpToDate, Standing::Failed, Standing::NotRun].map(|wanted| {
                Vec::from_iter(
                    plan.tasks.iter().filter(|task| history.standing(results, &task.key) == wanted),
                )
            });
        let missing = failed.len() + not_run.len();
        // Scripts for release 0.2.0 rely on "0 failed" meaning that nothing is missing.
        let rest = match spec.policy.max_fails {
            Some(_) if !not_run.is_empty() => format!("{} failed, {} not run", failed.len(), not_run.len()),
            _ => format!("{missing} failed"),
        };
        let total = plan.count(plan.tasks.len());
        let new = done.len();
        let old = old.len();
        let output = spec.output.display();
        self.report_figures();
        doubts::report(results, events);
        let mut keys: Vec<_> = failed.iter().map(|task| task.key.as_str()).collect();
        let reduce = results.reduce_key().filter(|key| results.get(key).is_none());
        let has_enough = results.are_enough();
        keys.extend(reduce.as_deref().filter(|_| has_enough));
        failures::report_all(&keys, results, history, events);
        failures::report_nodes(&keys, results, history, events);
        if let Some(names) = some(not_run.iter().map(|task| &task.item)) {
            let why = history.stop.as_deref().unwrap_or("--max-fails is reached");
            events.note(format!("NOT RUN {names}: {why}"));
        }
        if reduce.is_some() && !has_enough {
            events.note(
                "--reduce was not run, because results are missing; --allow-fails N runs it without them",
            );
        } else if results.reduced().is_some() && !results.excused.is_empty() {
            let list = spec.output.join(missing::NAME);
            events.warn(format!(
                "the reduced result lacks {}; see {}",
                plan.count(results.excused.len()),
                list.display()
            ));
        }
        let is_complete = missing == 0 && results.excused.is_empty() && reduce.is_none();
        if !is_complete {
            events.note("Repeat the command to run only what is missing.");
        }
        events.output(format!("{total}: {new} done, {old} up to date, {rest}; results are in {output}"));
        ensure!(has_enough && reduce.is_none(), AlreadyReported);
        ensure!(is_complete, Incomplete);
        Ok(())
    }

    fn report_figures(self) {
        let Self { spec, events, results, history } = self;
        let History { restarts, longest, peak_bytes, .. } = history;
        let default = history
            .default_memory
            .as_ref()
            .map(|limit| format!("{limit}, the namespace's default; pass --memory"));
        let limit = spec.resources.memory.as_ref().map(|memory| &memory.text).or(default.as_ref());
        let limit = limit.map_or("a node had free", String::as_str);
        let limit =
            history.sizer.as_ref().and_then(|sizer| sizer.largest()).map_or(limit.into(), sizing::quantity);
        let measured =
            history.states.keys().filter_map(|key| results.facts(results.get(key)?)?.peak_bytes).max();
        let is_killed = history.states.values().any(State::ran_out_of_memory);
        let memory = match measured.max(*peak_bytes) {
            _ if is_killed => Some(format!("more than {limit}")),
            Some(0) => longest.as_ref().map(|_| "too short to measure".into()),
            bytes => bytes.map(|bytes| format!("{} MiB", bytes.div_ceil(1 << 20))),
        };
        let memory = memory.map(|memory| format!("peak memory: {memory}"));
        let time =
            longest.as_ref().map(|(seconds, name)| format!("longest time: {} ({name})", span(*seconds)));
        let figures: Vec<_> = memory.into_iter().chain(time).collect();
        if !figures.is_empty() {
            events.note(figures.join("; "));
        }
        for (why, names) in restarts {
            let names = BTreeSet::from_iter(names);
            let are_batches = names.iter().any(|name| is_container_key(name));
            let what = if are_batches { "unfinished tasks".into() } else { results.plan.count(names.len()) };
            events.note(format!("{what} started again ({why}): {}", some(names.iter()).unwrap_or_default()));
        }
        if history.suggests_batches() {
            events.note(
                "Most tasks took only seconds. --batch auto is faster: it runs many in each container.",
            );
        }
    }
}
