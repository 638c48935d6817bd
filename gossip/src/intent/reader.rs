//! Read-only operations on the documents: preparing changes and reading content. They read the stored state, so they never wait
//! for a write in progress. Unpacking a document is slow, hence a separate thread.

use super::document::Conflict;
use super::guard::caught;
use super::held::Held;
use super::schema::Schema;
use super::state::{self, State, Wanted};
use super::writer::{MAX_DOCUMENTS, check_key};
use super::{Beyond, Change, DocKey, Heads, IntentError, Noted, Want};
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::mpsc;

/// A query, which sends its own answer.
pub(super) type Job = Box<dyn FnOnce(&Reader) + Send>;

/// The changes that a peer lacks, up to the budget.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Sent {
    /// A key, the frame, and whether nothing is missing after it.
    pub frames: Vec<(DocKey, Vec<u8>, bool)>,
    /// How many of the wants were looked at.
    pub answered: usize,
}

pub(super) struct Reader {
    pub held: Arc<Held>,
    pub schema: Arc<dyn Schema>,
    pub actor: String,
}

impl Reader {
    /// Answers until the last sender is gone.
    pub(super) fn run(&self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(job) = jobs.blocking_recv() {
            // If a query fails, its caller sees a closed channel.
            _ = self.answer(job);
        }
    }

    /// `None` if it panicked.
    pub(super) fn answer<T>(&self, question: impl FnOnce(&Self) -> T) -> Option<T> {
        let answer = caught(|| question(self));
        if answer.is_none() {
            tracing::error!("a read of the document store panicked");
        }
        answer
    }

    /// See [`state::change`].
    pub(super) fn prepare(
        &self,
        key: &str,
        wanted: &Wanted,
        noted: Option<&Noted>,
        now_ms: u64,
    ) -> Result<Change, IntentError> {
        check_key(key)?;
        let state = self.held.state(key)?;
        // At the document limit, this document never arrives. Delete the object without it: that makes room.
        let ends = matches!(wanted, Wanted::Whole(None));
        let full = || self.held.index().len() >= MAX_DOCUMENTS;
        let noted = noted.filter(|_| !(ends && state.is_none() && full()));
        let change = state::change(state.as_deref(), &self.actor, wanted, noted, &*self.schema, now_ms);
        change.map_err(|source| IntentError::Prepare { key: key.to_owned(), source })
    }

    /// See [`state::restate`].
    pub(super) fn restate(&self, key: &str) -> Result<Option<Change>, IntentError> {
        let change = state::restate(self.held.state(key)?.as_deref(), &self.actor, &*self.schema);
        change.map_err(|source| IntentError::Prepare { key: key.to_owned(), source })
    }

    /// The document's object; `None` if it is deleted or absent.
    pub(super) fn value(&self, key: &str) -> Result<Option<Value>, IntentError> {
        Ok(self.held.state(key)?.and_then(|state| state.value(&*self.schema)))
    }

    /// The document's heads, if it contains all of these or is of a later incarnation. `incarnation` is that of the given heads,
    /// if known.
    pub(super) fn beyond(
        &self,
        key: &str,
        incarnation: Option<u32>,
        heads: &Heads,
    ) -> Result<Option<Beyond>, IntentError> {
        Ok(state::beyond(self.held.state(key)?.as_deref(), incarnation, heads))
    }

    pub(super) fn conflicts(&self, key: &str, since: &Heads) -> Result<Vec<Conflict>, IntentError> {
        Ok(match self.held.state(key)?.as_deref() {
            Some(State::Document(document)) => document.conflicts(since),
            Some(State::Tombstoned { .. }) | None => Vec::new(),
        })
    }

    /// The changes missing from these versions, up to the budget.
    pub(super) fn since(&self, wants: &[Want], budget: usize) -> Result<Sent, IntentError> {
        let mut sent = Sent::default();
        let mut bytes = 0;
        for want in wants {
            if let Some(state) = self.held.state(&want.key)?
                && let Some((frame, complete)) = state::since(&state, want.incarnation, &want.heads, budget)
            {
                if bytes + frame.len() > budget && !sent.frames.is_empty() {
                    break;
                }
                bytes += frame.len() + want.key.len();
                sent.frames.push((want.key.clone(), frame, complete));
            }
            sent.answered += 1;
        }
        Ok(sent)
    }
}
