//! `--memory auto`: the sizes that a queue starts from, and without a queue how much memory the tasks of each submission get.

use super::results::Results;
use super::tasks::Task;
use crate::spec::{BatchSize, Spec};
use gaggle_base::capacity::NodeCapacity;
use gaggle_workflow::sizing::{MIN_BYTES, STEP_BYTES, Sizes, learn};
use std::collections::{HashMap, HashSet};

const MIB: u64 = 1 << 20;
/// On Kubernetes the role `edit` cannot see the nodes. These stand in for them.
const ASSUMED_BYTES_PER_CPU: u64 = 2 << 30;
const ASSUMED_MAX_BYTES: u64 = 32 << 30;
const ASSUMED_PLACES: usize = 10;

pub(crate) struct Sizer {
    /// A quarter of a node's memory is left to its other pods and to its owner.
    sizes: Sizes,
    /// A queue chooses the sizes.
    pub has_queue: bool,
    /// The size of each task's last submission, by key.
    given: HashMap<String, u64>,
    /// The tasks that wait for a larger size.
    killed: HashSet<String>,
}

impl Sizer {
    pub(crate) fn new(spec: &Spec, nodes: &[NodeCapacity], remembered: Option<u64>) -> Self {
        let needs = &spec.resources;
        let cpu = u64::try_from(needs.cpu.value).unwrap_or(u64::MAX).max(1);
        let usable =
            nodes.iter().filter(|node| node.selected && node.ready && node.gpus >= needs.gpus.into());
        let usable = usable
            .map(|node| (node.cpu_millis.unsigned_abs() / cpu, node.memory_bytes.unsigned_abs() / 4 * 3));
        let usable = usable.filter(|(places, bytes)| *places > 0 && *bytes > 0);
        let share = usable.clone().map(|(places, bytes)| bytes / places).min();
        let most = usable.clone().map(|(_, bytes)| bytes).max().unwrap_or(ASSUMED_MAX_BYTES);
        let share = share.unwrap_or(ASSUMED_BYTES_PER_CPU.saturating_mul(cpu) / 1000);
        let places =
            usable.map(|(places, _)| places as usize).reduce(usize::saturating_add).unwrap_or(ASSUMED_PLACES);
        let per_pod = if let Some(BatchSize::Tasks(count)) = spec.policy.batch { count } else { 1 };
        let whole = |bytes: u64| (bytes - bytes % STEP_BYTES).max(MIN_BYTES);
        Self {
            sizes: Sizes {
                share: whole(share),
                most: whole(most),
                samples: places.saturating_mul(per_pod),
                known: remembered,
            },
            has_queue: false,
            given: HashMap::new(),
            killed: HashSet::new(),
        }
    }

    /// `None` if no result was measured.
    pub(crate) fn learnt(results: &Results<'_>) -> Option<u64> {
        learn(
            results
                .plan
                .tasks
                .iter()
                .filter_map(|task| results.facts(results.of(task)?)?.peak_bytes)
                .collect(),
        )
    }

    /// `None` without a queue.
    pub(crate) fn for_queue(&self, results: &Results<'_>) -> Option<Sizes> {
        self.has_queue.then(|| Sizes { known: Self::learnt(results).or(self.sizes.known), ..self.sizes })
    }

    /// Narrows the missing tasks to those of the next submission, and returns their size. While nothing is known, that
    /// has one pod for each place, and is repeated until one of them fits. Otherwise the killed tasks come last.
    pub(crate) fn choose(&self, results: &Results<'_>, tasks: &mut Vec<&Task>) -> u64 {
        let known = Self::learnt(results).or(self.sizes.known);
        let sufficient =
            self.given.iter().filter(|(key, _)| results.get(key).is_some()).map(|(_, size)| *size).min();
        let (killed, fresh): (Vec<&Task>, Vec<&Task>) =
            tasks.iter().partition(|task| self.killed.contains(&task.key));
        let larger = killed.iter().map(|task| self.larger(&task.key)).max();
        if let Some(size) = larger.filter(|_| fresh.is_empty() || known.or(sufficient).is_none()) {
            *tasks = killed;
            return size;
        }
        *tasks = fresh;
        if known.is_none() && self.given.is_empty() && tasks.len() > 2 * self.sizes.samples {
            tasks.truncate(self.sizes.samples);
        }
        Sizes { known: known.or(sufficient), ..self.sizes }.first()
    }

    /// The size of the reduce step or of a shell, which may need more than any task.
    pub(crate) fn for_single(&self, key: &str) -> u64 {
        self.given.values().copied().fold(self.larger(key), u64::max)
    }

    fn larger(&self, key: &str) -> u64 {
        self.sizes.larger(self.given.get(key).copied().unwrap_or(0))
    }

    pub(crate) fn submitted(&mut self, keys: Vec<String>, size: u64) {
        for key in keys {
            self.killed.remove(&key);
            self.given.insert(key, size);
        }
    }

    /// A queue gives these tasks every size that could help.
    pub(crate) fn leave_to_queue(&mut self, keys: Vec<String>) {
        self.submitted(keys, self.sizes.most);
    }

    /// The largest size so far.
    pub(crate) fn largest(&self) -> Option<u64> {
        self.given.values().copied().max()
    }

    pub(crate) fn can_grow(&self, key: &str) -> bool {
        self.given.get(key).is_none_or(|size| *size < self.sizes.most)
    }

    pub(crate) fn grow(&mut self, key: &str) {
        self.killed.insert(key.into());
    }
}

/// A size as a Kubernetes quantity.
pub(crate) fn quantity(bytes: u64) -> String {
    format!("{}Mi", bytes / MIB)
}
