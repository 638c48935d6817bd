//! Which nodes fail tasks that others finish.
//!
//! A node is a suspect if it fails far more often than the nodes that work. Bad inputs can make it so, since a failure frees
//! its place for the next input at once. So its failed tasks only run once more, elsewhere, which may clear it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// Fewer failures say nothing about a node.
const MIN_FAILURES: usize = 3;
/// How many times the others' rate of failures a suspect has.
const RATE_FACTOR: usize = 4;

/// What the attempts of a run say about its nodes.
#[derive(Default)]
pub struct Nodes {
    /// The nodes on which each task has failed, by key.
    failed_on: HashMap<String, BTreeSet<String>>,
    finished: HashSet<String>,
    /// How many of those each node has finished.
    finished_by: BTreeMap<String, usize>,
    /// The tasks that have failed in a retry too.
    retried: HashSet<String>,
    /// The tasks that have got their further run, each with the node that was the reason.
    moved: HashMap<String, String>,
    /// Those nodes.
    left: BTreeSet<String>,
    /// As of [`Self::judge`].
    suspects: BTreeMap<String, Tally>,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    finished: usize,
    failed: usize,
    /// The failed tasks that have succeeded since.
    recovered: usize,
}

impl Nodes {
    /// Takes in a failed attempt, counted from 0. Repeating one changes nothing.
    pub fn note_failure(&mut self, key: &str, node: &str, attempt: u32) {
        self.failed_on.entry(key.into()).or_default().insert(node.into());
        self.retried.extend((attempt > 0).then(|| key.into()));
    }

    /// Repeating one changes nothing.
    pub fn note_success(&mut self, key: &str, node: &str) {
        if self.finished.insert(key.into()) {
            *self.finished_by.entry(node.into()).or_default() += 1;
        }
    }

    /// Takes in that a task has had its further run, which ended on the node `last`. Returns the node that it left.
    pub fn note_move(&mut self, key: &str, last: &str) -> Option<String> {
        let nodes = self.failed_on.get(key)?.iter();
        let node = nodes.min_by_key(|node| (*node == last, !self.suspects.contains_key(*node)))?.clone();
        self.leave(key, &node);
        Some(node)
    }

    fn leave(&mut self, key: &str, node: &str) {
        self.moved.insert(key.into(), node.into());
        self.left.insert(node.into());
    }

    /// The number of tasks that have failed. The time that [`Self::judge`] takes grows with it.
    pub fn failed_tasks(&self) -> usize {
        self.failed_on.len()
    }

    /// Finds the suspects.
    pub fn judge(&mut self) {
        let tallies = self.tallies();
        let is_suspect = |name: &str, own: &Tally| {
            let working =
                tallies.iter().filter(|(other, tally)| **other != name && tally.finished >= tally.failed);
            let failed: usize = working.clone().map(|(_, tally)| tally.failed).sum();
            let all: usize = working.map(|(_, tally)| tally.failed + tally.finished).sum();
            let is_worse =
                own.finished == 0 || own.failed * all >= RATE_FACTOR * failed * (own.failed + own.finished);
            own.failed >= MIN_FAILURES && all > 0 && is_worse
        };
        let suspects = tallies.iter().filter(|(name, tally)| is_suspect(name, tally));
        self.suspects = suspects.map(|(name, tally)| ((*name).to_owned(), *tally)).collect();
    }

    /// A task that has failed on several nodes, of which one works, counts against none.
    fn tallies(&self) -> BTreeMap<&str, Tally> {
        let mut tallies = BTreeMap::<&str, Tally>::new();
        self.finished_by.iter().for_each(|(node, count)| tallies.entry(node).or_default().finished = *count);
        for (key, nodes) in &self.failed_on {
            let has_recovered = self.finished.contains(key);
            let is_bad = !has_recovered
                && nodes.len() > 1
                && nodes.iter().any(|node| self.finished_by.contains_key(node));
            for node in nodes.iter().filter(|_| !is_bad) {
                let tally = tallies.entry(node).or_default();
                tally.failed += 1;
                tally.recovered += usize::from(has_recovered);
            }
        }
        tallies
    }

    /// The suspects that get no more tasks. One that has finished some keeps its place until others finish what it failed.
    pub fn avoided(&self) -> BTreeSet<String> {
        let avoided = self.suspects.iter().filter(|(name, tally)| {
            tally.finished == 0 || tally.recovered >= MIN_FAILURES || self.left.contains(*name)
        });
        avoided.map(|(name, _)| name.clone()).collect()
    }

    /// The node because of which a failed task gets its further run: a suspect, or the one that had all its retries, as
    /// happens in a Job.
    pub fn blamed_for(&self, key: &str) -> Option<&String> {
        let nodes = self.failed_on.get(key).filter(|_| !self.moved.contains_key(key))?;
        let has_stayed = nodes.len() == 1 && self.retried.contains(key);
        nodes.iter().find(|node| self.suspects.contains_key(*node) || has_stayed && self.has_other_than(node))
    }

    fn has_other_than(&self, node: &str) -> bool {
        self.finished_by.keys().any(|other| other != node && !self.suspects.contains_key(other))
    }

    /// The node that only this task avoids.
    pub fn avoided_by(&self, key: &str) -> Option<&String> {
        self.moved.get(key).filter(|node| !self.suspects.contains_key(*node) && self.has_other_than(node))
    }

    /// As [`Self::blamed_for`], and uses that run up.
    pub fn move_task(&mut self, key: &str) -> Option<String> {
        let node = self.blamed_for(key)?.clone();
        self.leave(key, &node);
        Some(node)
    }

    /// The suspects, each with the number of its failed tasks that have succeeded since.
    pub fn suspects(&self) -> impl Iterator<Item = (&String, usize)> {
        self.suspects.iter().map(|(name, tally)| (name, tally.recovered))
    }

    /// The only node on which all these tasks have failed, if others have finished tasks.
    pub fn only_failing(&self, keys: &[&str]) -> Option<&String> {
        let nodes: Option<Vec<_>> = keys.iter().map(|key| self.failed_on.get(*key)).collect();
        let mut nodes = nodes?.into_iter().flatten();
        let first = nodes.next()?;
        (nodes.all(|node| node == first) && self.finished_by.keys().any(|node| node != first))
            .then_some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a node, `+` for finished or `-` for failed, and a character for each task.
    fn after(attempts: &str) -> Nodes {
        let mut nodes = Nodes::default();
        for word in attempts.split(' ') {
            for key in word[2..].chars().map(String::from) {
                match &word[1..2] {
                    "+" => nodes.note_success(&key, &word[..1]),
                    _ => nodes.note_failure(&key, &word[..1], 0),
                }
            }
        }
        nodes.judge();
        nodes
    }

    #[test]
    fn a_node_is_blamed_only_for_what_others_do_not_fail() {
        for (attempts, suspects, avoided) in [
            ("A+a C-123", "C", "C"),
            ("A+a C-1212", "", ""),
            ("A-123 B-456", "", ""),
            ("A+a A-123", "", ""),
            ("A+abc A-123 B+def B-456", "", ""),
            ("A+ab C+cd C-123", "C", ""),
            ("A+ab C+cd C-123 A+123", "C", "C"),
            ("A+ab C-123 A-123", "", ""),
            ("A+a B-123 C-123", "BC", "BC"),
            ("A+a C-12345 A-45", "C", "C"),
        ] {
            let nodes = after(attempts);
            assert_eq!(nodes.suspects.keys().cloned().collect::<String>(), suspects, "{attempts}");
            assert_eq!(String::from_iter(nodes.avoided()), avoided, "{attempts}");
        }
    }

    #[test]
    fn a_task_leaves_a_suspect_once() {
        let mut nodes = after("A+abcdefgh A-9 C+x C-123");
        assert_eq!(
            [["1", "2"], ["1", "9"]].map(|keys| nodes.only_failing(&keys).cloned()),
            [Some("C".into()), None]
        );
        assert_eq!(["1", "1", "9"].map(|key| nodes.move_task(key)), [Some("C".into()), None, None]);
        assert_eq!(String::from_iter(nodes.avoided()), "C");
    }
}
