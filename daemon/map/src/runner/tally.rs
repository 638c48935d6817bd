//! How far the tasks of workers or batches have come, by their journals. Pure.

use crate::event::Counts;
use crate::plan::layout::batch_key;
use crate::plan::{Members, Plan, State};
use gaggle_workflow::record::Phase;
use std::collections::{HashMap, HashSet};

pub(crate) struct Tally {
    pub counts: Counts,
    /// The keys of the parts or batches whose tasks have all ended.
    pub ended: Vec<String>,
    /// The group of each task that has an attempt left.
    open: HashMap<String, usize>,
    /// The number of those in each group.
    left: Vec<usize>,
    /// A user may retry the Workflow, and these then succeed.
    failed: HashSet<String>,
}

impl Tally {
    /// It counts only the tasks of this plan.
    pub(crate) fn new(plan: &Plan, members: &Members) -> Self {
        let keys = members
            .iter()
            .zip(0..)
            .flat_map(|(keys, group)| keys.iter().map(move |key| (key.clone(), group)));
        let open: HashMap<_, _> = keys.filter(|(key, _)| plan.task(key).is_some()).collect();
        Self {
            counts: Counts { total: open.len(), ..Counts::default() },
            ended: Vec::new(),
            open,
            left: members.iter().map(Vec::len).collect(),
            failed: HashSet::new(),
        }
    }

    /// Takes in the end of an attempt. Repeating one changes nothing.
    pub(crate) fn note(&mut self, key: &str, state: &State, retries: u32) {
        let has_succeeded = state.phase == Phase::Succeeded;
        if !has_succeeded && state.attempt < retries {
            return;
        }
        if let Some(group) = self.open.remove(key) {
            self.left[group] -= 1;
            self.ended.extend((self.left[group] == 0).then(|| batch_key(group)));
            self.failed.extend((!has_succeeded).then(|| key.into()));
        } else if has_succeeded {
            self.failed.remove(key);
        }
        self.counts.failed = self.failed.len();
        self.counts.done = self.counts.total - self.open.len() - self.failed.len();
    }
}
