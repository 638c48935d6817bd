//! Which tasks share a batch.

use crate::spec::{BatchSize, Resources, Spec};
use gaggle_base::capacity::NodeCapacity;
use std::collections::{BTreeMap, BTreeSet};

/// Of `auto`. More would save less than 1 % of the containers' cost.
const MAX_AUTO_TASKS: usize = 1000;
/// `auto` does not split a place's tasks into smaller batches. A container costs as much as several short tasks.
const MIN_AUTO_TASKS: usize = 8;
/// With inputs of this size in place, a task is not short on a node that reads them over the network.
const LARGE_BYTES: u64 = 8 << 20;
/// With `auto`, so that a fast node can take over from a slow one.
const BATCHES_PER_PLACE: usize = 2;

/// What the sizes of the inputs mean for batches.
#[derive(Clone, Copy, Default)]
pub(crate) struct InputSizes {
    /// Of all inputs that are read in place.
    pub in_place_bytes: u64,
    /// The tasks whose uploads have room at a time, unless all have.
    pub fitting: Option<usize>,
}

impl InputSizes {
    /// `uploads` has the bytes of each task. They may take half of the `room`; results and other users need the rest.
    pub(crate) fn new(in_place_bytes: u64, uploads: &[u64], room: Option<u64>) -> Self {
        let room = room.map(|room| room / 2).filter(|room| uploads.iter().sum::<u64>() > *room);
        let fitting = room.zip(uploads.iter().max()).map(|(room, largest)| (room / largest) as usize);
        Self { in_place_bytes, fitting }
    }
}

impl BatchSize {
    /// The indexes of each batch's tasks. `holders` has, for each task, the nodes that store its input.
    pub(crate) fn divide(
        self,
        spec: &Spec,
        nodes: &[NodeCapacity],
        holders: &[BTreeSet<String>],
        InputSizes { in_place_bytes, fitting }: InputSizes,
    ) -> Vec<Vec<usize>> {
        let places = nodes.iter().map(|node| (node.name.as_str(), places_on(&spec.resources, node)));
        let places: Vec<_> = places.filter(|(_, count)| *count > 0).collect();
        let total: usize = places.iter().map(|(_, count)| count).sum();
        let total = total.min(spec.policy.parallel.map_or(total, |most| most as usize));
        // The source's node is then much faster than the others, and must be able to take over from them.
        let fewest = if in_place_bytes / LARGE_BYTES >= holders.len() as u64 { 1 } else { MIN_AUTO_TASKS };
        let size = self.with_fewest(holders.len(), total, fewest);
        let size = match (self, fitting) {
            (Self::Auto, Some(fitting)) => size.min(fitting / total.max(1)).max(1),
            _ => size,
        };
        let is_off = |name: &String| nodes.iter().all(|node| node.name != *name || !node.ready);
        let mut order = order_by_holder(holders, &places, size);
        // Inputs whose nodes are all off come last, so that they hold up few others. A batch waits for its last input.
        let is_unreachable = |task: &usize| !holders[*task].is_empty() && holders[*task].iter().all(is_off);
        order.sort_by_cached_key(is_unreachable);
        for batch in order.chunks_mut(size) {
            let mut counts = BTreeMap::<_, usize>::new();
            batch.iter().for_each(|task| *counts.entry(&holders[*task]).or_default() += 1);
            // A batch that loses its node goes on beside most of its inputs, so it reads the others first.
            let rank = |task: &usize| (holders[*task].is_empty(), counts[&holders[*task]]);
            batch.sort_by_cached_key(|task| (is_unreachable(task), rank(task)));
        }
        order.chunks(size).map(<[_]>::to_vec).collect()
    }

    /// The number of tasks in a batch, if `places` containers run at a time.
    pub(crate) fn of_each(self, tasks: usize, places: usize) -> usize {
        self.with_fewest(tasks, places, MIN_AUTO_TASKS)
    }

    fn with_fewest(self, tasks: usize, places: usize, fewest: usize) -> usize {
        match self {
            Self::Tasks(size) => size,
            Self::Auto => {
                // All places get equally many batches, or a few would run theirs while the others are idle.
                let per_place = tasks.div_ceil(places.max(1)).max(1);
                let batches = (per_place / fewest).min(BATCHES_PER_PLACE);
                per_place.div_ceil(batches.max(per_place.div_ceil(MAX_AUTO_TASKS)))
            }
        }
    }
}

/// How many containers of a run fit on a node now.
fn places_on(needs: &Resources, node: &NodeCapacity) -> usize {
    let memory = (node.memory_bytes, needs.memory_bytes());
    let shares = [(node.cpu_millis, needs.cpu.value), memory, (node.gpus, needs.gpus.into())];
    let fitting = shares.into_iter().filter_map(|(has, needs)| i128::from(has).checked_div(needs));
    let fitting = fitting.min().filter(|_| node.ready && node.selected);
    usize::try_from(fitting.unwrap_or(0)).unwrap_or(0)
}

/// The nodes take turns to fill a batch for each of their places with inputs that they store. Other tasks come last.
fn order_by_holder(holders: &[BTreeSet<String>], places: &[(&str, usize)], size: usize) -> Vec<usize> {
    // Inputs with equal holders stay together, so that the scheduler has several nodes for their batch.
    let mut sorted = Vec::from_iter(0..holders.len());
    sorted.sort_by_key(|task| &holders[*task]);
    let stored_on =
        |node: &str| Vec::from_iter(sorted.iter().copied().filter(|task| holders[*task].contains(node)));
    let mut queues: Vec<_> =
        places.iter().map(|(node, count)| (stored_on(node).into_iter(), *count)).collect();
    // A node that stores much can use what the others leave.
    queues.sort_by_key(|(queue, count)| queue.len() / count);
    let mut is_taken = vec![false; holders.len()];
    let mut order = Vec::with_capacity(holders.len());
    while !queues.is_empty() {
        queues.retain_mut(|(queue, count)| {
            let room = count.saturating_mul(size) - order.len() % size;
            order.extend(queue.filter(|task| !std::mem::replace(&mut is_taken[*task], true)).take(room));
            queue.len() > 0
        });
    }
    order.extend((0..holders.len()).filter(|task| !is_taken[*task]));
    order
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::spec;

    fn node(name: &str, cpus: i64) -> NodeCapacity {
        NodeCapacity {
            name: name.into(),
            ready: true,
            selected: true,
            cpu_millis: cpus * 1000,
            memory_bytes: 8 << 30,
            gpus: 1,
            ..Default::default()
        }
    }

    /// Each word has a letter for each holder of a task's input.
    fn divided(size: usize, nodes: &[NodeCapacity], tasks: &str) -> Vec<Vec<usize>> {
        let holders: Vec<_> = tasks
            .split(' ')
            .map(|word| word.matches(char::is_alphabetic).map(String::from).collect())
            .collect();
        BatchSize::Tasks(size).divide(&spec("-o out f -- x"), nodes, &holders, InputSizes::default())
    }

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
                assert!(size <= MAX_AUTO_TASKS);
                assert!(rounds * (size - 1) < tasks.div_ceil(places), "{tasks} tasks on {places} places");
            }
        }
    }

    #[test]
    fn large_inputs_in_place_give_each_place_two_batches_however_small() {
        let count = |bytes| {
            BatchSize::Auto
                .divide(
                    &spec("-o out f -- x"),
                    &[node("a", 8)],
                    &vec![BTreeSet::new(); 32],
                    InputSizes::new(bytes, &[], None),
                )
                .len()
        };
        assert_eq!([0, 32 * LARGE_BYTES - 1, 32 * LARGE_BYTES].map(count), [8, 8, 16]);
    }

    #[test]
    fn the_running_batches_of_auto_fit_half_the_room() {
        let size = |batch: BatchSize, room| {
            let sizes = InputSizes::new(0, &[10; 400], room);
            batch.divide(&spec("-o out f -- x"), &[node("a", 2)], &vec![BTreeSet::new(); 400], sizes)[0].len()
        };
        let rooms = [None, Some(8000), Some(1000), Some(0)];
        assert_eq!(rooms.map(|room| size(BatchSize::Auto, room)), [100, 100, 25, 1]);
        assert_eq!(size(BatchSize::Tasks(50), Some(0)), 50);
    }

    #[test]
    fn places_are_limited_by_every_resource() {
        let nodes = [node("a", 8), node("b", 8), NodeCapacity { ready: false, ..node("c", 8) }];
        for (options, places) in
            [("", 16), ("--cpu 3", 4), ("-m 3g", 4), ("--gpus 1", 2), ("--parallel 5", 5)]
        {
            let spec = spec(&format!("-o out {options} f -- x"));
            let batches =
                BatchSize::Auto.divide(&spec, &nodes, &vec![BTreeSet::new(); 1600], InputSizes::default());
            assert_eq!(batches.len(), BATCHES_PER_PLACE * places, "{options}");
        }
    }

    #[test]
    fn a_batch_has_the_inputs_of_one_node_and_each_place_gets_one() {
        let nodes = [node("a", 1), node("b", 2), node("c", 1)];
        assert_eq!(divided(2, &nodes, "ac ab ac ac ab ab ab ab"), [[1, 4], [5, 6], [0, 2], [7, 3]]);
        assert_eq!(divided(2, &nodes, "c b a c a b"), [[1, 5], [2, 4], [0, 3]]);
    }

    #[test]
    fn a_batch_ends_with_the_inputs_whose_other_holder_would_take_it_over() {
        let nodes = [node("a", 1), node("b", 0), node("c", 0)];
        assert_eq!(divided(6, &nodes, "ab - ab ac ab ac"), [[3, 5, 0, 2, 4, 1]]);
    }

    #[test]
    fn new_inputs_keep_their_order_and_unreachable_ones_come_last() {
        let nodes = [node("a", 1), node("b", 1), NodeCapacity { ready: false, ..node("c", 1) }];
        assert_eq!(divided(2, &nodes, "- c b a b - b -"), [[3, 2], [4, 6], [0, 5], [7, 1]]);
        assert_eq!(divided(2, &[], "b a x"), [vec![0, 1], vec![2]]);
    }
}
