//! Applying a transaction: its preconditions, its writes, and the rollback if one is refused.

use super::Store;
use crate::state::by_key::Slot;
use crate::state::{Adopted, Applied, Expect, Heads, Key, Object, Refused, Txn, Write};
use serde_json::Value;
use std::sync::Arc;

/// What a key held.
struct Before {
    key: Key,
    object: Option<Arc<Object>>,
    heads: Option<Arc<Heads>>,
}

impl Store {
    /// Applies a transaction: all of it, or, when an expectation does not hold, nothing. One that was applied before,
    /// by its id, is answered as it was then.
    pub fn apply(&mut self, txn: &Txn) -> Result<Applied, Refused> {
        if let Some(revision) = txn.id.and_then(|id| self.recent_txns.get(id)) {
            return Ok(Applied { revision });
        }
        // Later writes of a transaction see earlier ones, so a refusal half-way must undo what came before.
        let first = self.revision;
        let mut undo = Vec::new();
        for (number, write) in txn.writes.iter().enumerate() {
            // Nothing comes after the last one that could be refused, and one that is refused has changed nothing.
            if number + 1 < txn.writes.len() {
                undo.push(self.before(write.key()));
            }
            if let Err(refused) = self.write(write) {
                undo.into_iter().rev().for_each(|before| self.undo(before));
                self.history.roll_back_to(first);
                self.record_history.roll_back_to(first);
                self.revision = first;
                return Err(refused);
            }
        }
        self.trim();
        if let Some(id) = txn.id {
            self.recent_txns.insert(id, self.revision);
        }
        Ok(Applied { revision: self.revision })
    }

    fn before(&self, key: &Key) -> Before {
        Before { key: key.clone(), object: self.current(key), heads: self.adopted.get(key).cloned() }
    }

    fn undo(&mut self, before: Before) {
        self.set(&before.key, before.object);
        match before.heads {
            Some(heads) => self.adopted.insert(&before.key, heads),
            None => self.adopted.remove(&before.key),
        };
        self.index_gone(&before.key);
    }

    /// As [`Store::get`], for a key that may be a record's.
    fn current(&self, key: &Key) -> Option<Arc<Object>> {
        self.objects.slot(key).map(Slot::load)
    }

    fn write(&mut self, write: &Write) -> Result<(), Refused> {
        let key = write.key();
        let current = self.current(key);
        match write {
            Write::Put { value, expect, intent, .. } => {
                check(key, current.as_deref(), expect)?;
                self.check_base(key, current.as_deref(), intent.as_ref())?;
                self.revision = self.revision.next();
                let object = Object::new(self.revision, value.clone());
                self.commit(key, Some(Arc::new(object)), intent.clone());
            }
            Write::Status { uid, status, seen, .. } => {
                let Some(current) = current.filter(|object| object.uid() == uid) else { return Ok(()) };
                if current.value().get("status").unwrap_or(&Value::Null) == status {
                    return Ok(());
                }
                if let Some(seen) = seen {
                    check(key, Some(&current), &Expect::Revision(*seen))?;
                }
                let mut value = current.value().clone();
                if let Some(fields) = value.as_object_mut() {
                    fields.insert("status".into(), status.clone());
                }
                self.revision = self.revision.next();
                self.commit(key, Some(Arc::new(Object::new(self.revision, value))), None);
            }
            Write::Delete { expect, intent, .. } => {
                if current.is_none() && (*expect != Expect::Absent || intent.is_none()) {
                    return Err(Refused::NotFound(key.clone()));
                }
                check(key, current.as_deref(), expect)?;
                self.check_base(key, current.as_deref(), intent.as_ref())?;
                self.revision = self.revision.next();
                self.commit(key, None, intent.clone());
            }
        }
        Ok(())
    }

    /// A change of a document is taken only on top of what was adopted last.
    fn check_base(
        &self,
        key: &Key,
        current: Option<&Object>,
        intent: Option<&Adopted>,
    ) -> Result<(), Refused> {
        let Some(base) = intent.and_then(|intent| intent.base.as_ref()) else { return Ok(()) };
        match self.adopted(key) {
            Some(adopted) if adopted != base && !adopted.is_empty() => {
                let current = current.map_or(self.revision, Object::revision);
                Err(Refused::Conflict { key: key.clone(), current })
            }
            _ => Ok(()),
        }
    }
}

fn check(key: &Key, current: Option<&Object>, expect: &Expect) -> Result<(), Refused> {
    match (expect, current) {
        (Expect::Any, _) | (Expect::Absent, None) | (Expect::Present, Some(_)) => Ok(()),
        (Expect::Absent, Some(_)) => Err(Refused::AlreadyExists(key.clone())),
        (Expect::Present | Expect::Revision(_) | Expect::Uid(_), None) => Err(Refused::NotFound(key.clone())),
        (Expect::Revision(wanted), Some(object)) if object.revision() == *wanted => Ok(()),
        (Expect::Uid(wanted), Some(object)) if object.uid() == wanted => Ok(()),
        (_, Some(object)) => Err(Refused::Conflict { key: key.clone(), current: object.revision() }),
    }
}
