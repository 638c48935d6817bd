//! `--batch`: many tasks, one after another, in one container.
//!
//! A batch is a shell script in the volume, which its pod runs. The pod records the end of each task in a journal beside the
//! script. Small inputs travel in the script and small results in the journal, so they cost no files of their own.

pub mod journal;
pub mod script;
pub mod store;

use super::MapArgs;
use super::plan::Task;
use gaggle_base::capacity::NodeCapacity;
use gaggle_sched::scheduler::quantity;

/// Inputs and results up to about this size are packed.
pub const SMALL_BYTES: u64 = 4096;
const MAX_TASKS: usize = 10_000;
/// Of `auto`. More would save less than 1 % of the containers' cost.
const MAX_AUTO_TASKS: usize = 1000;
/// With `auto`, so that a fast node can take over from a slow one.
const BATCHES_PER_PLACE: usize = 2;
const KEY_PREFIX: &str = "batch-";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    Auto,
    Tasks(usize),
}

impl Size {
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(tasks @ 1..=MAX_TASKS) => Ok(Self::Tasks(tasks)),
            _ if text == "auto" => Ok(Self::Auto),
            _ => Err(format!("write auto, or the number of tasks for each container, from 1 to {MAX_TASKS}")),
        }
    }

    /// Divides tasks among batches, of which `places` can run at once.
    pub fn split<'a>(self, tasks: &[&'a Task], places: usize) -> Vec<Vec<&'a Task>> {
        tasks.chunks(self.of_each(tasks.len(), places)).map(<[_]>::to_vec).collect()
    }

    fn of_each(self, tasks: usize, places: usize) -> usize {
        match self {
            Self::Tasks(size) => size,
            Self::Auto => tasks.div_ceil(BATCHES_PER_PLACE * places.max(1)).clamp(1, MAX_AUTO_TASKS),
        }
    }
}

/// How many containers of a run fit on the nodes that are on.
pub fn places(args: &MapArgs, nodes: &[NodeCapacity]) -> usize {
    let cpu = quantity::millis(&args.cpu).unwrap_or(1);
    let memory = args.memory.as_deref().and_then(|memory| quantity::units(memory).ok()).unwrap_or(0);
    let on_node = |node: &NodeCapacity| {
        let shares = [(node.cpu_millis, cpu), (node.memory_bytes, memory), (node.gpus, args.gpus.into())];
        let fitting = shares.into_iter().filter_map(|(has, needs)| i128::from(has).checked_div(needs));
        usize::try_from(fitting.min().unwrap_or(0)).unwrap_or(0)
    };
    let places: usize = nodes.iter().filter(|node| node.ready && node.selected).map(on_node).sum();
    places.min(args.parallel.map_or(usize::MAX, |parallel| parallel as usize))
}

/// What stands for a batch where a pod of one task has that task's key. Also the name of its files.
pub fn key(index: usize) -> String {
    format!("{KEY_PREFIX}{}", index + 1)
}

pub fn is_key(key: &str) -> bool {
    key.starts_with(KEY_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_gives_each_place_two_batches_of_a_bounded_size() {
        let sizes = [(3, 8), (64, 8), (65, 8), (100_000, 6), (10, 0)];
        assert_eq!(sizes.map(|(tasks, places)| Size::Auto.of_each(tasks, places)), [1, 4, 5, 1000, 5]);
        assert!(["0", "10001", "-1", "Auto", ""].iter().all(|text| Size::parse(text).is_err()));
    }

    #[test]
    fn places_are_limited_by_every_resource() {
        let node = NodeCapacity {
            ready: true,
            selected: true,
            cpu_millis: 8000,
            memory_bytes: 8 << 30,
            gpus: 1,
            ..Default::default()
        };
        let nodes = [node.clone(), node.clone(), NodeCapacity { ready: false, ..node }];
        for (options, expected) in
            [("", 16), ("--cpu 3", 4), ("-m 3g", 4), ("--gpus 1", 2), ("--parallel 5", 5)]
        {
            let args = crate::map::tests::args(&format!("-o out {options} f -- x"));
            assert_eq!(places(&args, &nodes), expected, "{options}");
        }
    }
}
