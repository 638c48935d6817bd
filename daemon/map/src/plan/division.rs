//! How the tasks of a submission are grouped: into the parts of a task list, or on Kubernetes into batches.

use super::tasks::{Plan, Task};
use crate::spec::BatchSize;

/// A part is written once all its inputs are stored, and those stay until all its tasks have ended. So it has few uploads.
const FIRST_PART_BYTES: u64 = 2 << 20;
/// Each part costs a commit. Later ones are larger, since the workers have tasks by then.
const MAX_PART_BYTES: u64 = 8 << 20;
/// A part may have this fraction of the bytes before it.
const GROWTH_DIVISOR: u64 = 4;
const PART_FILES: usize = 64;
/// Of a part, and of a batch with `auto`. More would save less than 1 % of the commits or containers.
const MAX_TASKS: usize = 1000;
/// `auto` does not split a place's tasks into smaller batches. A container costs as much as several short tasks.
const MIN_AUTO_TASKS: usize = 8;
/// With `auto`, so that a fast node can take over from a slow one.
const BATCHES_PER_PLACE: usize = 2;

/// The parts of a task list. They decide nothing about which worker runs a task.
pub(crate) fn parts<'a>(plan: &Plan, tasks: &[&'a Task]) -> Vec<Vec<&'a Task>> {
    let command: usize = plan.command.words.iter().chain(&plan.entrypoint).map(String::len).sum();
    let mut parts: Vec<Vec<&Task>> = Vec::new();
    let mut before = 0;
    let mut bytes = 0;
    let mut files = 0;
    for task in tasks {
        let values: usize = task.item.values.iter().map(|(_, value)| value.len()).sum();
        let own_bytes = plan.uploaded_bytes(task) + (command + values) as u64;
        let own_files = plan.uploads(task).filter(|_| plan.packed_input(task).is_none()).count();
        bytes += own_bytes;
        files += own_files;
        let limit = (before / GROWTH_DIVISOR).clamp(FIRST_PART_BYTES, MAX_PART_BYTES);
        let fits = bytes <= limit && files <= PART_FILES;
        match parts.last_mut().filter(|part| fits && part.len() < MAX_TASKS) {
            Some(part) => part.push(task),
            None => {
                parts.push(vec![task]);
                before += bytes - own_bytes;
                bytes = own_bytes;
                files = own_files;
            }
        }
    }
    parts
}

impl BatchSize {
    /// The number of tasks in a batch, if `places` containers run at a time.
    pub(crate) fn of_each(self, tasks: usize, places: usize) -> usize {
        match self {
            Self::Tasks(size) => size,
            Self::Auto => {
                // All places get equally many batches, or a few would run theirs while the others are idle.
                let per_place = tasks.div_ceil(places.max(1)).max(1);
                let batches = (per_place / MIN_AUTO_TASKS).min(BATCHES_PER_PLACE);
                per_place.div_ceil(batches.max(per_place.div_ceil(MAX_TASKS)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_gives_each_place_two_batches_unless_they_would_be_small_or_large() {
        let sizes = [(3, 8), (24, 8), (64, 8), (100, 8), (160, 8), (100_000, 6), (20, 0), (0, 8)];
        assert_eq!(
            sizes.map(|(tasks, places)| BatchSize::Auto.of_each(tasks, places)),
            [1, 3, 8, 13, 10, 981, 10, 1]
        );
    }

    #[test]
    fn auto_gives_no_place_much_more_than_its_share() {
        for tasks in (1..500_usize).chain((500..=100_000).step_by(199)) {
            for places in [1, 3, 8, 50] {
                let size = BatchSize::Auto.of_each(tasks, places);
                let rounds = tasks.div_ceil(size).div_ceil(places);
                assert!(size <= MAX_TASKS);
                assert!(rounds * (size - 1) < tasks.div_ceil(places), "{tasks} tasks on {places} places");
            }
        }
    }
}
