//! What the writers recorded, against what the volumes hold at the end.

use super::super::repeated;
use std::collections::{BTreeMap, BTreeSet};

/// As in `writer.sh`.
const DURABLE_BYTES: [usize; 3] = [100, 20_000, 200_000];
const COMMITTED_BYTES: usize = 1000;

/// What one container recorded.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The files whose `close` succeeded.
    pub written: BTreeSet<usize>,
    deleting: BTreeSet<usize>,
    /// The values that it gave the counter while it held the lock.
    pub counted: Vec<usize>,
}

impl Log {
    pub(super) fn parse(text: &str) -> Self {
        let mut log = Self::default();
        for (verb, number) in text.lines().filter_map(|line| line.split_once(' ')) {
            let number = number.parse::<usize>().ok();
            match verb {
                "written" => log.written.extend(number),
                "deleting" => log.deleting.extend(number),
                _ => log.counted.extend(number),
            }
        }
        log
    }
}

/// One writer's files in one volume, by number.
pub(super) type Files = BTreeMap<usize, Vec<u8>>;

/// Every file whose `close` succeeded is whole, unless its writer began to delete it.
pub(super) fn durability(writer: &str, log: &Log, files: &Files) -> Vec<String> {
    let lost = |number: &usize| {
        let what = match files.get(number) {
            None => "is missing",
            Some(content)
                if *content != repeated(&format!("{writer} {number}"), DURABLE_BYTES[number % 3]) =>
            {
                "differs"
            }
            Some(_) => return None,
        };
        Some(format!("durable:files/{writer}/{number} {what}, although its close had succeeded"))
    };
    log.written.difference(&log.deleting).filter_map(lost).collect()
}

/// Every file before the last one is whole.
pub(super) fn order(writer: &str, files: &Files) -> Option<String> {
    let last = *files.keys().last()?;
    let is_whole =
        |number: &usize| files.get(number) == Some(&repeated(&format!("{writer} {number}"), COMMITTED_BYTES));
    let gap = (1..last).find(|number| !is_whole(number))?;
    Some(format!("ordered:files/{writer}/{last} exists, but the earlier file {gap} is missing or differs"))
}

/// No two holders of the lock gave the counter the same value, and it has kept the highest.
pub(super) fn locks<'a>(logs: impl Iterator<Item = &'a Log>, counter: usize) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let twice = logs.flat_map(|log| &log.counted).filter(|value| !seen.insert(**value));
    let mut violations: Vec<_> =
        twice.map(|value| format!("two holders of the lock counted to {value}")).collect();
    let lost = seen.last().filter(|highest| **highest > counter);
    violations
        .extend(lost.map(|highest| format!("the counter is {counter}, although {highest} had been written")));
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledged_file_must_be_whole() {
        let log = Log::parse("written 1\nwritten 3\nwritten 4\ndeleting 4\n");
        let mut files =
            Files::from([(1, repeated("w 1", 20_000)), (2, Vec::new()), (3, repeated("w 3", 100))]);
        assert!(durability("w", &log, &files).is_empty());
        files.insert(3, repeated("w 3", 99));
        files.remove(&1);
        let violations = durability("w", &log, &files);
        assert!(violations[0].contains("w/1 is missing") && violations[1].contains("w/3 differs"));
    }

    #[test]
    fn only_the_last_file_may_be_incomplete() {
        let mut files = Files::from([(1, repeated("w 1", 1000)), (2, Vec::new())]);
        assert_eq!(order("w", &files), None);
        files.insert(3, Vec::new());
        assert!(order("w", &files).unwrap().contains("earlier file 2"));
        files.remove(&1);
        assert!(order("w", &files).unwrap().contains("earlier file 1"));
    }

    #[test]
    fn a_lost_update_under_the_lock_is_found() {
        let verdict = |other: &str, counter| {
            locks([Log::parse("counted 1\ncounted 2\n"), Log::parse(other)].iter(), counter)
        };
        assert!(verdict("counted 4\n", 5).is_empty(), "a write may succeed and not be recorded");
        assert_eq!(verdict("counted 2\n", 2), ["two holders of the lock counted to 2"]);
        assert_eq!(verdict("counted 3\n", 2), ["the counter is 2, although 3 had been written"]);
    }
}
