//! Fair shares: the order in which pending pods are offered a node.
//!
//! Higher priority goes first. Then comes the user, and then the run, whose running pods request the least CPU. Of two
//! with equal requests, the one that started a pod longer ago goes first, and after that the older pod.
//!
//! Only the first pod of a run is ever ranked, and of the runs that have nothing running only the oldest. So the cost
//! follows the pods that run, not those that wait.

use super::backlog::{Class, ClassId, Position};
use crate::controller::owners::controller_of;
use crate::state::{Key, Object, Resource, Store};
use k8s_openapi::api::core::v1::Pod;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// An annotation of a pod or of its controllers: whose share it counts toward. Without one, that is the namespace's.
pub const USER: &str = "gaggle.dev/user";
/// Controllers above a pod, as in Job and CronJob.
const MAX_CONTROLLERS: usize = 3;
/// Users and runs whose last start is remembered.
const MAX_RECENT: usize = 256;

/// A user or a run. A prefix keeps the two apart.
type Id = Arc<str>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Share {
    pub user: Id,
    /// The pod's controller. A user's pods without one form one run.
    pub run: Id,
}

impl Share {
    pub(super) fn of(store: &Store, key: &Key, object: &Arc<Object>, pod: &Pod) -> Self {
        let chain = std::iter::successors(Some(object), |owned| controller(store, &key.namespace, owned));
        // The outermost object is the one that the API has marked.
        let named = chain.take(1 + MAX_CONTROLLERS).filter_map(|object| object.annotation(USER)).last();
        let user = match named {
            Some(name) => format!("user {name}"),
            None => format!("namespace {}", key.namespace),
        };
        let run = controller_of(&pod.metadata).map_or(&user, |controller| &controller.uid);
        Self { run: format!("run {run}").into(), user: user.into() }
    }
}

pub(super) fn controller<'a>(store: &'a Store, namespace: &str, owned: &Object) -> Option<&'a Arc<Object>> {
    let owners = owned.value()["metadata"]["ownerReferences"].as_array()?;
    let owner = owners.iter().find(|owner| owner["controller"] == true)?;
    let group = owner["apiVersion"].as_str()?.split_once('/').map_or("", |(group, _)| group);
    let plural = owner["kind"].as_str()?.to_lowercase() + "s";
    store.get(&Key::new(Resource::new(group, &plural), namespace, owner["name"].as_str()?))
}

/// The users and runs that have started pods, the latest last.
#[derive(Clone, Debug, Default)]
pub(super) struct Recent(VecDeque<Id>);

impl Recent {
    pub(super) fn started(&mut self, share: &Share) {
        self.0.retain(|id| *id != share.user && *id != share.run);
        self.0.extend([share.user.clone(), share.run.clone()]);
        self.0.drain(..self.0.len().saturating_sub(MAX_RECENT));
    }
}

/// The pending pods of one class, by priority and user.
#[derive(Clone, Debug, Default)]
pub(super) struct Lanes(BTreeMap<LaneId, Lane>);

type LaneId = (Reverse<i32>, Id);

#[derive(Clone, Debug, Default)]
struct Lane {
    runs: BTreeMap<Id, BTreeSet<Arc<Position>>>,
    /// The first pod of each run.
    heads: BTreeSet<Arc<Position>>,
}

impl Lanes {
    pub(super) fn insert(&mut self, position: &Arc<Position>) {
        self.edit(position, |run| run.insert(position.clone()));
    }

    pub(super) fn remove(&mut self, position: &Position) {
        self.edit(position, |run| run.remove(position));
    }

    fn edit(&mut self, position: &Position, change: impl FnOnce(&mut BTreeSet<Arc<Position>>) -> bool) {
        let id = (position.priority, position.share.user.clone());
        let lane = self.0.entry(id.clone()).or_default();
        let run = lane.runs.entry(position.share.run.clone()).or_default();
        if let Some(head) = run.first() {
            lane.heads.remove(head);
        }
        change(run);
        lane.heads.extend(run.first().cloned());
        if run.is_empty() {
            lane.runs.remove(&position.share.run);
        }
        if lane.runs.is_empty() {
            self.0.remove(&id);
        }
    }
}

fn after<'a>(pods: &'a BTreeSet<Arc<Position>>, position: Option<&Position>) -> Option<&'a Arc<Position>> {
    pods.range::<Position, _>((position.map_or(Unbounded, Excluded), Unbounded)).next()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    cpu_millis: i64,
    /// The place in [`Recent`], from 1.
    last_start: usize,
}

/// Priority, the user's load, the run's load, and age.
type Rank = (Reverse<i32>, Load, Load, Arc<Position>);

/// How far one call has come in a lane.
struct Cursor {
    class: ClassId,
    lane: LaneId,
    /// The youngest head that was looked at.
    opened: Option<Arc<Position>>,
    /// The next pod of each run up to that one.
    open: Vec<Arc<Position>>,
}

/// The pending pods in turn, during one call. Loads only grow meanwhile, so a rank is checked only when it comes first.
#[derive(Default)]
pub(super) struct Turns {
    loads: HashMap<Id, Load>,
    ranked: BTreeMap<Rank, Cursor>,
    /// The work done so far.
    pub comparisons: usize,
}

impl Turns {
    /// `running` are the shares and CPU requests of the pods that have a node.
    pub(super) fn new<'a>(
        classes: impl Iterator<Item = (&'a ClassId, &'a Class)>,
        running: impl Iterator<Item = (&'a Share, i64)>,
        recent: &Recent,
    ) -> Self {
        let loads =
            recent.0.iter().zip(1..).map(|(id, last_start)| (id.clone(), Load { cpu_millis: 0, last_start }));
        let mut turns = Self { loads: loads.collect(), ..Self::default() };
        running.for_each(|(share, cpu_millis)| turns.charge(share, cpu_millis));
        for (class_id, class) in classes {
            for (id, lane) in &class.lanes.0 {
                turns.requeue(
                    Cursor { class: class_id.clone(), lane: id.clone(), opened: None, open: Vec::new() },
                    lane,
                );
            }
        }
        // Every call has to get as far as one pod.
        turns.comparisons = 0;
        turns
    }

    pub(super) fn charge(&mut self, share: &Share, cpu_millis: i64) {
        for id in [&share.user, &share.run] {
            let load = self.loads.entry(id.clone()).or_default();
            load.cpu_millis = load.cpu_millis.saturating_add(cpu_millis);
        }
    }

    /// How much more CPU one share has than another: the users', or the runs' if the user is the same.
    pub(super) fn lead(&self, one: &Share, other: &Share) -> i64 {
        let cpu = |id: &Id| self.loads.get(id).map_or(0, |load| load.cpu_millis);
        if one.user == other.user {
            cpu(&one.run) - cpu(&other.run)
        } else {
            cpu(&one.user) - cpu(&other.user)
        }
    }

    /// The next pod that is not of a `refused` class.
    pub(super) fn next(
        &mut self,
        classes: &BTreeMap<ClassId, Class>,
        refused: &BTreeSet<ClassId>,
    ) -> Option<(Arc<Position>, ClassId)> {
        loop {
            let (earlier, mut cursor) = self.ranked.pop_first()?;
            let class = classes.get(&cursor.class).filter(|_| !refused.contains(&cursor.class));
            let Some(lane) = class.and_then(|class| class.lanes.0.get(&cursor.lane)) else { continue };
            let Some(rank) = self.rank(&mut cursor, lane) else { continue };
            if rank != earlier {
                self.comparisons += 1;
                self.ranked.insert(rank, cursor);
                continue;
            }
            let (.., position) = rank;
            cursor.open.retain(|open| !Arc::ptr_eq(open, &position));
            let run = lane.runs.get(&position.share.run);
            cursor.open.extend(run.and_then(|run| after(run, Some(&position))).cloned());
            let class = cursor.class.clone();
            self.requeue(cursor, lane);
            return Some((position, class));
        }
    }

    fn requeue(&mut self, mut cursor: Cursor, lane: &Lane) {
        if let Some(rank) = self.rank(&mut cursor, lane) {
            self.ranked.insert(rank, cursor);
        }
    }

    /// The rank of the lane's next pod.
    fn rank(&self, cursor: &mut Cursor, lane: &Lane) -> Option<Rank> {
        let load = |id: &Id| self.loads.get(id).copied().unwrap_or_default();
        let of_run = |position: &Arc<Position>| (load(&position.share.run), position.clone());
        let mut best = cursor.open.iter().map(of_run).min();
        while let Some(head) = after(&lane.heads, cursor.opened.as_deref())
            && best.as_ref().is_none_or(|(load, position)| *load != Load::default() || head < position)
        {
            best = best.into_iter().chain([of_run(head)]).min();
            cursor.opened = Some(head.clone());
            cursor.open.push(head.clone());
        }
        let (run, position) = best?;
        Some((position.priority, load(&position.share.user), run, position))
    }
}

#[cfg(test)]
mod tests;
