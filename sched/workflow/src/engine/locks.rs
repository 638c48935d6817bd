//! Mutexes and semaphores. Nothing releases a lock: a holder counts for as long as it is unfinished.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::names::{API_VERSION, WORKFLOWS, digest};
use crate::record::{LOCKS, Records};
use crate::spec::Synchronization;
use crate::time::Millis;
use gaggle_sched::state::Key;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// How often a waiting workflow looks whether another one is done.
const POLL: Millis = 1000;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Lock {
    holders: Vec<Ticket>,
    /// At most one ticket per workflow.
    queue: BTreeSet<Ticket>,
}

/// Ordered by turn: higher priority first, then the older workflow.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Ticket {
    rank: (i64, Millis),
    workflow: String,
    uid: String,
    retries: u32,
    /// The node; `None` for the workflow as a whole.
    path: Option<String>,
}

impl Pass<'_> {
    /// Takes all the locks or none. Returns what the node or workflow has to wait for.
    pub(super) fn acquire(&mut self, wanted: &Synchronization, scope: Scope) -> Outcome<Option<String>> {
        let Records { key, workflow, .. } = self.records;
        let ticket = Ticket {
            rank: (-i64::from(self.program.spec.priority), self.run.started),
            workflow: key.name.clone(),
            uid: workflow.uid().into(),
            retries: self.run.retries,
            path: scope.node.map(|node| node.path.clone()),
        };
        let (mut locks, mut waiting) = (Vec::new(), None);
        for (name, limit) in self.limits(wanted, scope)? {
            let key = Key::new(LOCKS, &key.namespace, digest(&name));
            let stored = self.object(&key).and_then(|lock| Lock::deserialize(lock).ok()).unwrap_or_default();
            let mut lock = stored.clone();
            lock.holders.retain(|holder| *holder != ticket && self.is_live(holder));
            lock.queue.retain(|waiter| *waiter != ticket && self.is_live(waiter));
            let ahead =
                lock.queue.iter().filter(|waiter| waiter.uid != ticket.uid && **waiter < ticket).count();
            if lock.holders.len() + ahead >= limit {
                waiting = Some(format!("Waiting for {}/{name} lock", key.namespace));
            }
            locks.push((key, stored, lock));
        }
        for (key, stored, mut lock) in locks {
            if waiting.is_none() {
                lock.holders.push(ticket.clone());
            } else if lock.queue.iter().all(|waiter| waiter.uid != ticket.uid) {
                lock.queue.insert(ticket.clone());
            }
            if lock != stored {
                // The garbage collector removes the record with the last of these workflows.
                let users: BTreeMap<_, _> =
                    lock.holders.iter().chain(&lock.queue).map(|user| (&user.uid, &user.workflow)).collect();
                let owner = |(uid, name)| json!({"apiVersion": API_VERSION, "kind": "Workflow", "name": name, "uid": uid});
                let mut record = json!(lock);
                record["metadata"] = json!({"uid": ticket.uid.clone() + &key.name, "ownerReferences": Vec::from_iter(users.into_iter().map(owner))});
                self.write(key, record);
            }
        }
        Ok(waiting.inspect(|_| _ = self.is_due(self.now + POLL)))
    }

    fn limits(&self, wanted: &Synchronization, scope: Scope) -> Outcome<BTreeMap<String, usize>> {
        let (env, mut limits) = (self.env(scope), BTreeMap::new());
        for mutex in wanted.mutex.iter().chain(&wanted.mutexes) {
            limits.insert(format!("Mutex/{}", env.render(&mutex.name)?), 1);
        }
        for from in
            wanted.semaphore.iter().chain(&wanted.semaphores).map(|semaphore| &semaphore.config_map_key_ref)
        {
            let name = env.render(&format!("ConfigMap/{}/{}", from.name, from.key))?;
            let limit = env.integer(&name, Some(&self.config_value(&env, from)?))?;
            limits.insert(name, limit.unwrap_or(0));
        }
        Ok(limits)
    }

    fn is_live(&self, ticket: &Ticket) -> bool {
        let key = Key::new(WORKFLOWS, &self.records.key.namespace, &ticket.workflow);
        let records =
            Records::of(self.records.store, &key).filter(|records| records.workflow.uid() == ticket.uid);
        let Some(records) = records else { return false };
        let node = |path| if key == *self.records.key { self.node(path) } else { records.node(path) };
        records.run().is_some_and(|run| !run.phase.is_finished() && run.retries == ticket.retries)
            && ticket
                .path
                .as_deref()
                .is_none_or(|path| node(path).is_some_and(|node| !node.phase.is_finished()))
    }
}
