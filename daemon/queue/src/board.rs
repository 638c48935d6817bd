//! What has become of each task of a run, from its roster, its journals and its pool. Pure.

use crate::volume::node_and_round;
use gaggle_worker::journal::{Cause, End, Failure, Record};
use gaggle_worker::roster::Member;
use gaggle_workflow::overview::{Overview, Place, Row, Selection, State};
use gaggle_workflow::pool::{Running, TaskList};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The last attempt of a task that has ended.
pub(crate) struct Ending {
    /// The name of its journal, without the suffix.
    pub writer: Arc<str>,
    pub attempt: u32,
    took: Duration,
    outcome: Outcome,
}

enum Outcome {
    /// With the suffix of a result that is in the journal.
    Succeeded(Option<String>),
    Failed(Cause),
}

pub(crate) struct Board {
    list: TaskList,
    /// How often a user has retried the Workflow. Earlier failures no longer count.
    round: u32,
    tasks: Vec<(Member, Option<Ending>)>,
    by_key: HashMap<String, usize>,
}

impl Board {
    pub(crate) fn new(list: TaskList, round: u32, roster: Vec<Member>) -> Self {
        let by_key = roster.iter().zip(0..).map(|(member, index)| (member.key.clone(), index)).collect();
        Self { list, round, tasks: roster.into_iter().map(|member| (member, None)).collect(), by_key }
    }

    pub(crate) fn task(&self, key: &str) -> Option<&(Member, Option<Ending>)> {
        Some(&self.tasks[*self.by_key.get(key)?])
    }

    /// The names of the tasks that run in this Workflow, by key.
    pub(crate) fn titles(&self) -> HashMap<String, String> {
        let listed = self.tasks.iter().map(|(member, _)| member).filter(|member| member.is_listed);
        listed.map(|member| (member.key.clone(), member.title.clone())).collect()
    }

    /// Records may come in any order, and more than once.
    pub(crate) fn note(&mut self, writer: &Arc<str>, Record { key, took, end, facts }: Record) {
        let Some(index) = self.by_key.get(&key) else { return };
        let attempt = facts.map_or(0, |facts| facts.attempt);
        let outcome = match end {
            End::Packed { suffix, .. } => Outcome::Succeeded(Some(suffix)),
            End::Stored => Outcome::Succeeded(None),
            End::Failed(Failure { cause: Cause::Outgrown, .. }) => return,
            End::Failed(_) if node_and_round(writer).is_none_or(|(_, round)| round != self.round) => return,
            End::Failed(failure) => Outcome::Failed(failure.cause),
        };
        let ending = Ending { writer: writer.clone(), attempt, took, outcome };
        let rank = |it: &Ending| if let Outcome::Failed(_) = it.outcome { it.attempt } else { u32::MAX };
        let known = &mut self.tasks[*index].1;
        if known.as_ref().is_none_or(|known| rank(known) < rank(&ending)) {
            *known = Some(ending);
        }
    }

    /// `running` is `None` once the pool has finished.
    pub(crate) fn overview(&self, running: Option<&[Running]>, selection: &Selection) -> Overview {
        let by_key: HashMap<_, _> = running.into_iter().flatten().map(|it| (&it.key, it)).collect();
        let filter = selection.filter.to_lowercase();
        let mut overview = Overview::default();
        let mut selected = Vec::new();
        for (member, ending) in &self.tasks {
            let ending = ending.as_ref();
            let attempt = by_key.get(&member.key).copied();
            let state = self.state(member, ending, attempt, running.is_none());
            *overview.counts.entry(state).or_default() += 1;
            let matches = || {
                let node = row(member, ending, attempt, state).node.unwrap_or_default();
                let text = format!("{} {state:?} {node}", member.title).to_lowercase();
                filter.split_whitespace().all(|word| text.contains(word))
            };
            if selection.name.as_ref().is_none_or(|name| *name == member.title)
                && (filter.is_empty() || matches())
            {
                selected.push((member, ending, attempt, state));
            }
        }
        selected.sort_by_key(|(.., state)| *state);
        overview.matching = selected.len();
        selected.truncate(selection.limit.unwrap_or(usize::MAX));
        let rows =
            selected.into_iter().map(|(member, ending, attempt, state)| row(member, ending, attempt, state));
        Overview { items: rows.collect(), ..overview }
    }

    fn state(
        &self,
        member: &Member,
        ending: Option<&Ending>,
        running: Option<&Running>,
        is_over: bool,
    ) -> State {
        // The pool's record is older than the journals.
        let runs =
            running.is_some_and(|running| ending.is_none_or(|ending| ending.attempt < running.attempt));
        match ending {
            _ if member.earlier.is_some() => State::UpToDate,
            Some(Ending { outcome: Outcome::Succeeded(_), .. }) => State::Succeeded,
            _ if runs => State::Running,
            Some(failed) if is_over || self.list.retry_of(failed.attempt) == self.list.retries => {
                State::Failed
            }
            _ if is_over || !member.is_listed => State::NotRun,
            _ => State::Pending,
        }
    }
}

fn row(member: &Member, ending: Option<&Ending>, running: Option<&Running>, state: State) -> Row {
    let mut row = Row { key: member.key.clone(), name: member.title.clone(), state, ..Row::default() };
    if let Some(earlier) = &member.earlier {
        row.node.clone_from(&earlier.node);
        row.seconds = earlier.millis.map(|millis| Duration::from_millis(millis).as_secs_f64());
        row.result = earlier.workflow.as_ref().map(|_| place(member, earlier.suffix.as_deref()));
    }
    if let Some(Ending { writer, attempt, took, outcome }) = ending {
        row.node = node_and_round(writer).map(|(node, _)| node.to_string());
        row.seconds = Some(took.as_secs_f64());
        row.attempts = attempt.saturating_add(1);
        match outcome {
            Outcome::Succeeded(suffix) => row.result = Some(place(member, suffix.as_deref())),
            Outcome::Failed(cause) => row.message = Some(cause.message()),
        }
    }
    if let Some(Running { attempt, pod, node, since, .. }) = running.filter(|_| state == State::Running) {
        let attempts = attempt.saturating_add(1);
        let (node, pod) = (Some(node.clone()), Some(pod.clone()));
        row = Row { node, pod, since: Some(*since), seconds: None, attempts, ..row };
    }
    row
}

fn place(member: &Member, suffix: Option<&str>) -> Place {
    let path = String::from_utf8_lossy(&member.result);
    match suffix {
        Some(suffix) => Place::Packed(format!("{}{suffix}", path.rsplit('/').next().unwrap_or_default())),
        None => Place::Stored(format!("{}/output", task_directory(&member.key))),
    }
}

/// In the volume.
pub(crate) fn task_directory(key: &str) -> String {
    format!("tasks/{key}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_worker::journal;
    use gaggle_worker::roster::Earlier;

    /// In its second round, with one retry. `a` was up to date, and `g` is left to another Workflow.
    fn board() -> Board {
        let roster = "abcdefg".chars().map(|name| Member {
            key: name.into(),
            title: format!("Dir/{name}"),
            result: format!("dir/{name}").into(),
            is_listed: !"ag".contains(name),
            may_be_outdated: false,
            earlier: (name == 'a').then(|| Earlier { workflow: Some("old".into()), ..Earlier::default() }),
        });
        let mut board = Board::new(TaskList { retries: 1, ..TaskList::default() }, 1, roster.collect());
        for (writer, lines) in [
            ("pc1.0", "+1,0,,,pc1\n>1,packed,.txt,:b:ok:\n+1,1,,,pc1\n>1,3,,:f:1:\n"),
            ("pc2.1", "+1,1,,,pc2\n>1,4,,:c:1:\n+1,0,,,pc2\n>1,3,,:d:0:\n+1,0,,,pc2\n>1,3,,:e:0:\n"),
            ("pc1.1", "+1,0,,,pc1\n>1,3,,:c:0:\n+1,1,,,pc1\n>1,3,,:b:1:\n"),
        ] {
            let records = journal::entries(lines.as_bytes()).filter_map(|(_, record)| record);
            records.for_each(|record| board.note(&writer.into(), record));
        }
        board
    }

    fn states(overview: &Overview) -> String {
        Vec::from_iter(overview.items.iter().map(|row| format!("{}:{:?}", row.key, row.state))).join(" ")
    }

    #[test]
    fn the_journals_come_before_the_pool_and_a_success_before_any_failure() {
        let running = [("b", 2), ("d", 0), ("e", 1)].map(|(key, attempt)| Running {
            key: key.into(),
            attempt,
            node: "pc3".into(),
            ..Running::default()
        });
        let overview = board().overview(Some(&running), &Selection::default());
        assert_eq!(
            states(&overview),
            "c:Failed e:Running b:Succeeded d:Pending f:Pending g:NotRun a:UpToDate"
        );
        let [failed, running, packed, .., old] = &overview.items[..] else { panic!("{overview:?}") };
        assert_eq!((failed.message.as_deref(), failed.attempts), (Some("Error (exit code 4)"), 2));
        assert_eq!((running.node.as_deref(), running.seconds), (Some("pc3"), None));
        assert_eq!(packed.result, Some(Place::Packed("b.txt".into())));
        assert_eq!(old.result, Some(Place::Stored("tasks/a/output".into())));
        let ended = board().overview(None, &Selection::default());
        assert_eq!(states(&ended), "c:Failed d:Failed e:Failed b:Succeeded f:NotRun g:NotRun a:UpToDate");
    }

    #[test]
    fn a_selection_leaves_the_counts_whole() {
        let failed = Selection { filter: "dir/ FAILED pc2".into(), limit: Some(1), name: None };
        let overview = board().overview(None, &failed);
        assert_eq!((states(&overview), overview.matching), ("c:Failed".into(), 3));
        assert_eq!(overview.counts.values().sum::<usize>(), 7);
        let named = Selection { name: Some("Dir/f".into()), ..Selection::default() };
        assert_eq!(states(&board().overview(None, &named)), "f:NotRun");
    }
}
