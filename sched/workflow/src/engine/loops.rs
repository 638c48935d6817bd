//! `withItems`, `withParam` and `withSequence`, and the aggregation of their outputs.

use super::items::{self, Item};
use super::tasks::{Frame, State};
use super::variables::Scope;
use super::{Outcome, Pass};
use crate::expr::{Env, clip};
use crate::limits::{MAX_COST, MAX_ITEMS, MAX_OPEN_NODES, MAX_PODS, MAX_VALUE_BYTES};
use crate::names::digest;
use crate::record::{FanOut, Kind, Node, Phase};
use crate::spec::{Sequence, Task};
use gaggle_sched::state::Write;
use serde_json::{Value, json};
use std::sync::Arc;

impl Pass<'_> {
    pub(super) fn start_loop(&mut self, frame: &mut Frame, task: &Task, mut node: Box<Node>) {
        let scope = Scope::of(frame.group);
        let expanded = expand(&self.env(scope), task);
        let (phase, why) = match expanded {
            Ok(list) if list.is_empty() => (Phase::Skipped, "Skipped, empty params".into()),
            Ok(list) => match self.store_items(list) {
                Ok(items) => {
                    (node.kind, node.phase) = (Kind::TaskGroup, Phase::Running);
                    node.fan_out = Some(FanOut { items, ..FanOut::default() });
                    let node = self.save(node.into());
                    return self.fill_loop(frame, task, node);
                }
                Err(why) => (Phase::Error, why),
            },
            // The list may come from a task that the same condition has skipped.
            Err(why) => self
                .unmet_condition(task, scope)
                .ok()
                .flatten()
                .map_or((Phase::Error, why), |unmet| (Phase::Skipped, unmet)),
        };
        self.skip(node, phase, why);
    }

    /// Items are stored under their digest, so a cursor always refers to the list that it was made for.
    fn store_items(&mut self, list: Vec<Item>) -> Outcome<String> {
        if list.len() > MAX_ITEMS || list.iter().map(Item::bytes).sum::<usize>() > MAX_VALUE_BYTES {
            return Err(too_many());
        }
        let record = items::to_record(list);
        let text = record.to_string();
        let name = digest(&text);
        let key = self.records.constant_key(&name);
        if self.records.store.get(&key).is_none() {
            self.bytes += text.len();
            self.run.totals.bytes += text.len() as u64;
            self.constants.insert(key.clone(), self.records.put(key, record));
        }
        Ok(name)
    }

    /// The record of a loop's items.
    fn items(&self, fan_out: &FanOut) -> &Value {
        let key = self.records.constant_key(&fan_out.items);
        match self.constants.get(&key) {
            Some(Write::Put { value, .. }) => value,
            _ => self.object(&key).unwrap_or(&Value::Null),
        }
    }

    /// Advances the open items, counts those that have ended, and ends the loop after the last.
    pub(super) fn poll_loop(&mut self, frame: &mut Frame, task: &Task, mut node: Arc<Node>) -> State {
        let Some(mut fan_out) = node.fan_out.clone().filter(|_| !node.phase.is_finished()) else {
            frame.has_failure |= task.fails_with(node.phase);
            return State::Settled(node);
        };
        if self.is_full() {
            return State::Open(node);
        }
        for index in std::mem::take(&mut fan_out.open) {
            let item = items::get(self.items(&fan_out), index).unwrap_or_default();
            let child = self.node(&(node.path.clone() + &item.label(index)));
            let state = child.map(|child| self.poll_call(frame, task, child, Some(&item)));
            match state.map_or(Some(Phase::Error), |state| state.settled().map(|child| child.phase)) {
                None => fan_out.open.push(index),
                Some(Phase::Succeeded) => fan_out.succeeded += 1,
                Some(Phase::Failed) => fan_out.failed += 1,
                Some(Phase::Error) => fan_out.errored += 1,
                Some(_) => {}
            }
        }
        let failures = [(Phase::Failed, fan_out.failed), (Phase::Error, fan_out.errored)];
        let failures = failures.into_iter().filter(|(_, count)| *count > 0).map(|(phase, _)| phase);
        let failure = failures.max_by_key(|phase| task.fails_with(*phase));
        frame.has_failure |= failure.is_some_and(|phase| task.fails_with(phase));
        let (draft, total) = (Arc::make_mut(&mut node), items::count(self.items(&fan_out)));
        if fan_out.open.is_empty() && fan_out.next >= total {
            let why =
                failure.map(|_| format!("{} of {total} items failed", fan_out.failed + fan_out.errored));
            self.end(draft, failure.unwrap_or(Phase::Succeeded), why);
        }
        draft.fan_out = Some(fan_out);
        let node = self.save(node);
        if node.phase.is_finished() { State::Settled(node) } else { State::Open(node) }
    }

    /// Starts as many further items as the limits allow. Does nothing for a task that is not a loop.
    pub(super) fn fill_loop(&mut self, frame: &mut Frame, task: &Task, mut node: Arc<Node>) {
        let Some(mut fan_out) = node.fan_out.clone().filter(|_| !self.is_full()) else { return };
        while let Some(item) = items::get(self.items(&fan_out), fan_out.next) {
            let has_room = (fan_out.open.len() as u64) < MAX_PODS && self.run.open < MAX_OPEN_NODES;
            if !self.may_start(frame) || !(has_room || fan_out.open.is_empty()) {
                break;
            }
            let label = item.label(fan_out.next);
            let mut child = self.child(&node, node.path.clone() + &label, Some(task.name.clone() + &label));
            (child.template, child.wants_result) = (node.template.clone(), node.wants_result);
            match self.node(&child.path) {
                Some(earlier) => frame.running += u64::from(!earlier.is_done()),
                None => self.start(frame, task, child, Some(&item)),
            }
            fan_out.open.push(fan_out.next);
            fan_out.next += 1;
        }
        let draft = Arc::make_mut(&mut node);
        if let Some(why) = frame.closed().filter(|_| fan_out.open.is_empty()) {
            self.end(draft, Phase::Failed, Some(why.into()));
        }
        draft.fan_out = Some(fan_out);
        self.save(node);
    }

    /// The JSON list of one output of a loop's successful items.
    pub(super) fn aggregate(&self, node: &Node, output: &str) -> Option<Value> {
        let list = node.fan_out.as_ref().map_or(&Value::Null, |fan_out| self.items(fan_out));
        self.spent.set(self.spent.get() + 64 * items::count(list));
        let children = (0..items::count(list))
            .filter_map(|index| self.node(&(node.path.clone() + &items::get(list, index)?.label(index))));
        let children: Vec<_> = children.filter(|child| child.phase == Phase::Succeeded).collect();
        // Beyond the budget, the caller fails whatever the rest is.
        let outputs = children.iter().map(|child| &child.outputs);
        let limit = self.spent.get() + MAX_COST;
        let fits = |bytes: usize| self.spent.replace(self.spent.get() + bytes) <= limit;
        let quoted = |text: &String| json!(text).to_string();
        let values: Vec<String> = match output {
            "result" => {
                let texts =
                    outputs.filter_map(|outputs| outputs.result.as_ref()).take_while(|text| fits(text.len()));
                texts.map(|text| items::as_json(text).unwrap_or_else(|| quoted(text))).collect()
            }
            "parameters" => outputs
                .take_while(|outputs| fits(outputs.bytes()))
                .map(|outputs| json!(outputs.parameters).to_string())
                .collect(),
            _ => {
                let name = output.strip_prefix("parameters.")?;
                let texts = outputs.filter_map(|outputs| outputs.parameters.get(name));
                let texts: Vec<_> = texts.take_while(|text| fits(text.len())).collect();
                let nested =
                    texts.iter().map(|text| items::as_json(text).filter(|json| json.starts_with(['[', '{'])));
                nested.collect::<Option<_>>().unwrap_or_else(|| texts.into_iter().map(quoted).collect())
            }
        };
        Some(format!("[{}]", values.join(",")).into())
    }
}

fn too_many() -> String {
    format!(
        "the loop exceeds the limit of {MAX_ITEMS} items or {} MiB: give each item more work",
        MAX_VALUE_BYTES >> 20
    )
}

fn expand(env: &Env, task: &Task) -> Outcome<Vec<Item>> {
    if let Some(list) = env.render_optional(task.with_param.as_deref())? {
        return Item::parse_list(&list)
            .map_err(|error| format!("withParam is not a JSON list ({error}): {}", clip(&list, 200)));
    }
    match &task.with_sequence {
        Some(numbers) => sequence(env, numbers),
        None => task.with_items.iter().flatten().map(|item| env.render_json(item).map(Item::from)).collect(),
    }
}

fn sequence(env: &Env, sequence: &Sequence) -> Outcome<Vec<Item>> {
    let start: i64 = env.integer("withSequence.start", sequence.start.as_deref())?.unwrap_or(0);
    let (count, step) = match env.integer::<i64>("withSequence.end", sequence.end.as_deref())? {
        Some(end) => (end.abs_diff(start).saturating_add(1), if end < start { -1 } else { 1 }),
        None => (env.integer("withSequence.count", sequence.count.as_deref())?.unwrap_or(0), 1),
    };
    let format = env.render(sequence.format.as_deref().unwrap_or("%d"))?;
    if count > MAX_ITEMS as u64 || count as usize * format.len() > MAX_VALUE_BYTES {
        return Err(too_many());
    }
    (0..count as i64)
        .map(|index| {
            format_number(&format, start.saturating_add(index * step)).map(|text| json!(text).into())
        })
        .collect()
}

/// Formats a number by a `printf` format with one verb.
pub(crate) fn format_number(format: &str, number: i64) -> Outcome<String> {
    let invalid = || format!("the format {format:?} needs one verb such as %d, %03d or %02X");
    let (before, rest) = format.split_once('%').ok_or_else(invalid)?;
    let verb = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    let width =
        usize::from(format!("0{}", &rest[..rest.len() - verb.len()]).parse::<u8>().map_err(|_| invalid())?);
    let (sign, size) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
    let digits = match verb.chars().next() {
        Some('d' | 'v') => size.to_string(),
        Some('x') => format!("{size:x}"),
        Some('X') => format!("{size:X}"),
        Some('o') => format!("{size:o}"),
        Some('b') => format!("{size:b}"),
        _ => return Err(invalid()),
    };
    let zeros = if rest.starts_with('0') { width.saturating_sub(sign.len()) } else { 0 };
    let signed = format!("{sign}{digits:0>zeros$}");
    Ok(format!("{before}{signed:>width$}{}", verb[1..].replace("%%", "%")))
}
