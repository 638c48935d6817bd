//! What will happen, in order.

use super::clock::Micros;
use std::collections::BTreeMap;

/// Events by time; those of the same moment in the order in which they were made.
#[derive(Debug)]
pub(crate) struct Queue<E> {
    /// By time and serial number.
    waiting: BTreeMap<(Micros, u64), E>,
    made: u64,
    now: Micros,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), made: 0, now: 0 }
    }
}

impl<E> Queue<E> {
    pub(crate) fn now(&self) -> Micros {
        self.now
    }

    pub(crate) fn after(&mut self, micros: Micros, event: E) {
        self.at(self.now + micros, event);
    }

    pub(crate) fn at(&mut self, at: Micros, event: E) {
        self.made += 1;
        self.waiting.insert((at.max(self.now), self.made), event);
    }

    /// The next event; it is then the time at which that happens.
    pub(crate) fn pop(&mut self) -> Option<E> {
        let ((at, _), event) = self.waiting.pop_first()?;
        self.now = at;
        Some(event)
    }
}
