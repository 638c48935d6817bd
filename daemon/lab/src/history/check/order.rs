//! Revision order: committed writes have revisions that agree with real time, and no write comes between a compare-and-set and
//! the revision that it compared.
//!
//! [`super::linear`] checks without revisions that an order exists; this module checks that the revisions reflect it.

use super::Violation;
use super::operations::{Operation, Operations};
use crate::history::record::Action;
use std::collections::{BTreeMap, BTreeSet};

/// All three rules.
#[must_use]
pub(crate) fn check(operations: &Operations) -> Vec<Violation> {
    let mut violations = real_time(operations);
    violations.extend(nothing_between(operations));
    violations
}

/// The committed writes whose response had a revision.
fn committed<'s>(operations: &'s Operations) -> impl Iterator<Item = (u64, &'s Operation<'s>)> {
    let writes = operations.all.iter().filter(|op| op.action.writes() && op.is_committed());
    writes.filter_map(|op| Some((op.version()?.revision, op)))
}

/// A write that completed before another was invoked has the smaller revision, even across objects.
fn real_time(operations: &Operations) -> Vec<Violation> {
    let mut by_revision: Vec<_> = committed(operations).collect();
    by_revision.sort_by_key(|(revision, _)| *revision);
    let mut violations = Vec::new();
    // From the newest revision down: the earliest completion among all newer writes.
    let mut earliest: Option<(u64, &Operation)> = None;
    for &(revision, write) in by_revision.iter().rev() {
        if let Some((newer, other)) = earliest
            && other.completed_us < write.invoked_us
        {
            if newer == revision {
                continue;
            }
            let what = format!(
                "#{} was answered with revision {newer} before #{} was asked for, which got the older {revision}",
                other.id, write.id
            );
            violations.push(Violation::new(what, [other.id, write.id]));
        }
        if earliest.is_none_or(|(_, other)| write.completed_us < other.completed_us) {
            earliest = Some((revision, write));
        }
    }
    violations
}

/// Between the revision that was compared with and the one that was set, the object had no other.
fn nothing_between(operations: &Operations) -> Vec<Violation> {
    let mut known: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for sighting in &operations.sightings {
        known.entry(sighting.name).or_default().insert(sighting.version.revision);
    }
    let mut violations = Vec::new();
    for (revision, write) in committed(operations) {
        let (Action::Replace { name, expects, .. } | Action::Delete { name, expects }) = write.action else {
            continue;
        };
        if revision <= expects.revision {
            let what = format!("#{} compared with a revision that is not older than its own", write.id);
            violations.push(Violation::new(what, [write.id]));
            continue;
        }
        let between = known
            .get(name.as_str())
            .and_then(|known| known.range(expects.revision + 1..revision).next().copied());
        if let Some(between) = between {
            let culprits = operations
                .sightings
                .iter()
                .filter(|sighting| sighting.name == name && sighting.version.revision == between);
            let what = format!(
                "an update of {name} is lost: #{} compared with revision {} and became {revision}, but {between} \
                 stood between",
                write.id, expects.revision
            );
            let shown = culprits.filter_map(|sighting| sighting.op).chain([write.id]);
            violations.push(Violation::new(what, shown));
        }
    }
    violations
}
