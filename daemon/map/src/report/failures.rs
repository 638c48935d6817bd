//! Failed tasks: the first one at once, and all of them in groups at the end.

use crate::event::{Event, Events};
use crate::plan::{History, LOG_LINES, Results, State, architecture_advice};
use std::collections::HashMap;

const LINE_CHARS: usize = 300;
/// On a terminal, so many groups are shown, and so many tasks of each.
const MAX_GROUPS: usize = 20;
const MAX_NAMED: usize = 5;

struct Failure<'a> {
    name: String,
    why: &'a str,
    state: &'a State,
}

impl Failure<'_> {
    fn line(&self) -> String {
        let tag = |kind: &str, name: &Option<String>| {
            name.as_ref().map(|name| format!(" [{kind} {name}]")).unwrap_or_default()
        };
        format!("{}: {}{}{}", self.name, self.why, tag("node", &self.state.node), tag("pod", &self.state.pod))
    }

    fn log(&self) -> Vec<String> {
        last_lines(self.state.log.as_deref().unwrap_or_default())
    }

    fn show_log(&self, events: &Events) {
        self.log().iter().for_each(|line| events.note(format!("    {line:.LINE_CHARS$}")));
    }

    /// Equal for failures that differ only in numbers, and in the paths of their inputs and outputs.
    fn kind(&self, own_name: &str) -> (String, String) {
        let general =
            |text: &str| if own_name.is_empty() { text.to_owned() } else { text.replace(own_name, "") };
        let log = self.log();
        let last = general(log.iter().rfind(|line| !line.trim().is_empty()).map_or("", String::as_str));
        let words = last.split(' ').filter(|word| !word.contains("/gaggle/"));
        (general(self.why), words.flat_map(str::chars).filter(|c| !c.is_ascii_digit()).collect())
    }
}

/// It may yet be retried, so the line does not begin with the word that scripts look for.
pub(crate) fn report_first(events: &Events, name: &str, state: &State) {
    let failure = Failure { name: name.into(), why: &state.message, state };
    events.note(format!("first failure: {}", failure.line()));
    failure.show_log(events);
}

/// `keys` are those of tasks, or that of the reduce step.
pub(super) fn report_all(keys: &[&str], results: &Results<'_>, history: &History, events: &Events) {
    let plan = results.plan;
    let unknown = State::default();
    let mut groups = Vec::<Vec<Failure<'_>>>::new();
    let mut indexes = HashMap::new();
    for key in keys {
        let state = history.states.get(*key).unwrap_or(&unknown);
        let failure = Failure { name: plan.describe(key), why: history.cause(results, key), state };
        // A short name would also match other words.
        let name =
            plan.task(key).and_then(|task| task.name.file_name()?.to_str()).filter(|name| name.len() > 3);
        let index = *indexes.entry(failure.kind(name.unwrap_or_default())).or_insert(groups.len());
        groups.resize_with(indexes.len(), Vec::new);
        groups[index].push(failure);
    }
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    for (rank, group) in groups.iter().enumerate() {
        for (index, failure) in group.iter().enumerate() {
            let event = if rank < MAX_GROUPS && index < MAX_NAMED { Event::Note } else { Event::Detail };
            events.send(event(format!("FAILED {}", failure.line())));
        }
        if rank < MAX_GROUPS {
            show_group(group, &plan.count(group.len()), events);
        }
    }
    if groups.len() > MAX_GROUPS {
        let rest = plan.count(groups[MAX_GROUPS..].iter().map(Vec::len).sum());
        events.note(format!("{rest} failed in other ways; --logs DIR saves all logs"));
    }
}

/// Names the nodes that somebody should look at. `failed` has the keys of the failed tasks.
pub(super) fn report_nodes(failed: &[&str], results: &Results<'_>, history: &History, events: &Events) {
    let remedy = |node: &str| format!("--on 'kubernetes.io/hostname!={node}' leaves it out");
    for (node, count) in history.nodes.suspects().filter(|(_, count)| *count > 0) {
        events.warn(format!(
            "{node} failed {} that other nodes finished; {}",
            results.plan.count(count),
            remedy(node)
        ));
    }
    let logs = failed.iter().filter_map(|key| history.states.get(*key)?.log.as_deref());
    if let Some(advice) = logs.map(String::from_utf8_lossy).find_map(|log| architecture_advice(&log)) {
        events.note(advice);
    }
    if let Some(node) = history.nodes.only_failing(failed).filter(|_| failed.len() > 1) {
        events.note(format!("All failures were on {node}; {}.", remedy(node)));
    }
}

fn show_group(group: &[Failure<'_>], count: &str, events: &Events) {
    let first = &group[0];
    if group.len() > 1 {
        let log = if first.log().is_empty() {
            String::new()
        } else {
            format!("; the log of {} ends with:", first.name)
        };
        events.note(format!("  {count} failed in this way{log}"));
    }
    first.show_log(events);
}

fn last_lines(log: &[u8]) -> Vec<String> {
    // Of a line that a progress bar has redrawn, the last state.
    let visible = |line: &str| line.rsplit('\r').next().unwrap_or(line).to_owned();
    let mut lines: Vec<_> = String::from_utf8_lossy(log).lines().map(visible).collect();
    lines.split_off(lines.len().saturating_sub(LOG_LINES))
}
