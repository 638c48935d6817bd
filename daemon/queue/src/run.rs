//! What the driver of a queue shares with the connections of its workers. The locks are taken after the store's, and in the order
//! of the fields.

use crate::core::{Node, Queue, Uid};
use crate::volume::InputId;
use gaggle_sched::scheduler::{AVOID_NODES, quantity};
use gaggle_sched::state::{Key, Object};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The node that has last read each input. All queues share it.
pub(crate) type Readers = Arc<Mutex<HashMap<InputId, Node>>>;

pub(crate) struct Run {
    /// See [`Pool::round`](gaggle_workflow::pool::Pool::round).
    pub round: (String, u32),
    pub began: Instant,
    /// The same moment, since 1970.
    epoch: Duration,
    /// The pod and the node of each worker, until its end is taken into account.
    pub workers: Mutex<BTreeMap<Uid, (Key, Node)>>,
    pub queue: Mutex<Queue>,
    /// By the part and the offset of the task that reads them.
    pub inputs: Mutex<HashMap<(u32, u32), InputId>>,
    /// The queue has the parts that an earlier leader may have leased. Until then it would revoke those leases.
    pub is_loaded: AtomicBool,
    /// Wakes idle workers.
    pub changed: Notify,
    /// Wakes the driver.
    pub has_ended: Notify,
}

impl Run {
    pub(crate) fn new(round: (String, u32), queue: Queue) -> Self {
        Self {
            round,
            began: Instant::now(),
            epoch: gaggle_base::now().0.as_duration().unsigned_abs(),
            workers: Mutex::default(),
            queue: queue.into(),
            inputs: Mutex::default(),
            is_loaded: AtomicBool::default(),
            changed: Notify::new(),
            has_ended: Notify::new(),
        }
    }

    /// The queue's clock, which never goes back.
    pub(crate) fn now(&self) -> Duration {
        self.epoch + self.began.elapsed()
    }

    /// Does nothing if the pod is known already.
    pub(crate) fn add_worker(&self, key: &Key, pod: &Object) {
        locked(&self.workers).entry(pod.uid().into()).or_insert_with_key(|uid| {
            let node = Node::from(pod.node().unwrap_or_default());
            let limit = pod.value()["spec"]["containers"][0]["resources"]["limits"]["memory"].as_str();
            let memory =
                limit.and_then(|limit| quantity::units(limit).ok()?.try_into().ok()).unwrap_or(u64::MAX);
            locked(&self.queue).add_worker(uid, &key.name, node.clone(), avoided_by(pod), memory);
            (key.clone(), node)
        });
    }
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The nodes in the annotation of a pod or a Workflow.
pub(crate) fn avoided_by(object: &Object) -> BTreeSet<Node> {
    let names = object.annotation(AVOID_NODES).unwrap_or_default().split(',');
    names.filter(|name| !name.is_empty()).map(Node::from).collect()
}
