//! A node's state for one key: a document of the newest incarnation, or a tombstone. Pure. These rules make nodes converge:
//!
//! 1. The higher incarnation wins. Deletion ends an incarnation, and recreation begins the next with an empty document, so that
//!    late changes to the old one have no effect. A document lists the objects that have ended under its name. A node that
//!    discards a copy of an unlisted object, created independently of the others, recreates it in the higher incarnation.
//! 2. Within an incarnation, documents merge. A deletion removes every field that its author knew of. A concurrent edit does not
//!    bring the object back (delete wins), but an object that another side created concurrently is a different object, and stays.
//! 3. A tombstone wins over the document of its incarnation. It replaces a document [`TOMBSTONE_AFTER_MS`] after the deletion, to
//!    free the history. It must last longer than any node is away with a copy of the object.
//! 4. A [confidential](Schema::is_confidential) object moves to a later incarnation whenever it is written as a whole, which
//!    drops its history. A node that discards a copy replays what the new one lacks (`document::restating`).

use super::document::{Document, DocumentError, Prepared, Target};
use super::frame::{Body, Frame};
use super::schema::Schema;
use super::{Beyond, Change, Heads, Noted, mark, vet};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// How long the document of a deleted object is kept, so that edits that were made without knowing of the deletion
/// still merge with it.
pub(crate) const TOMBSTONE_AFTER_MS: u64 = 24 * 60 * 60 * 1000;
/// How long a tombstone is valid: longer than a desktop stays switched off over the holidays. A node that returns later
/// resurrects its copy of the object.
pub(crate) const TOMBSTONE_COUNTS_MS: u64 = 60 * 24 * 60 * 60 * 1000;
/// A tombstone is kept longer than it is valid, so that nodes with different clocks agree that it has expired before the first of
/// them forgets it.
pub(crate) const TOMBSTONE_KEPT_MS: u64 = TOMBSTONE_COUNTS_MS + 60 * 60 * 1000;

/// How far the incarnation of a confidential object advances when it ends or is created again, so that this wins over the
/// edits of another partition, which advance it by one each.
const NEW_LIFE_STEPS: u32 = 1024;

/// The author of changes that add an unknown object to a later incarnation.
const STRANGER: &str = "stranger";

#[derive(Clone, Debug)]
pub enum State {
    Document(Box<Document>),
    /// Gone for good, and deleted at `at_ms`.
    Tombstoned {
        incarnation: u32,
        at_ms: u64,
    },
}

/// What is known of a key without its document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Standing {
    Live,
    /// Its first change has not come yet.
    Partial,
    Deleted {
        at_ms: u64,
    },
    #[serde(rename = "Buried")]
    Tombstoned {
        at_ms: u64,
    },
}

/// Why a change could not be prepared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum PrepareError {
    #[error("this node does not hold its document yet")]
    Missing,
    #[error("its document has not reached this node yet: edit it again in a moment, or through another node")]
    Behind,
    #[error(transparent)]
    Document(#[from] DocumentError),
}

impl State {
    pub(crate) fn incarnation(&self) -> u32 {
        match self {
            Self::Document(document) => document.incarnation(),
            Self::Tombstoned { incarnation, .. } => *incarnation,
        }
    }

    /// A tombstone has none.
    pub(crate) fn heads(&self) -> Heads {
        match self {
            Self::Document(document) => document.heads(),
            Self::Tombstoned { .. } => Heads::new(),
        }
    }

    /// The heads with their incarnation's mark.
    pub(crate) fn marked_heads(&self) -> Heads {
        mark::marked(self.incarnation(), self.heads())
    }

    pub(crate) fn value(&self, schema: &dyn Schema) -> Option<Value> {
        match self {
            Self::Document(document) => document.value(schema),
            Self::Tombstoned { .. } => None,
        }
    }

    /// Whether it holds an object that is not deleted.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self, Self::Document(document) if !document.is_empty() && document.deleted_at_ms().is_none())
    }

    /// What is known of the key without the document.
    pub(crate) fn standing(&self) -> Standing {
        match self {
            Self::Tombstoned { at_ms, .. } => Standing::Tombstoned { at_ms: *at_ms },
            Self::Document(document) => match document.deleted_at_ms() {
                Some(at_ms) => Standing::Deleted { at_ms },
                None if document.has_object() => Standing::Live,
                None => Standing::Partial,
            },
        }
    }
}

/// The change that applies the difference between `before` and `after` to `state`, and the resulting heads. A deleted object
/// stays deleted: a deletion wins over edits.
pub(super) fn prepare_edit(
    state: Option<&State>,
    author: &str,
    before: &Value,
    after: &Value,
    schema: &dyn Schema,
    now_ms: u64,
) -> Result<(Vec<u8>, Heads), PrepareError> {
    let Some(State::Document(document)) = state.filter(|state| !state.heads().is_empty()) else {
        return prepare(state, author, Some(after), schema, now_ms);
    };
    prepare_in(document, author, Target::Edit { before, after }, schema)
}

/// The change that brings a document to `target`, and the resulting marked heads.
fn prepare_in(
    document: &Document,
    author: &str,
    target: Target<'_>,
    schema: &dyn Schema,
) -> Result<(Vec<u8>, Heads), PrepareError> {
    let Prepared { change, heads } = document.prepare(author, target, schema)?;
    let incarnation = document.incarnation();
    let body = Body::Changes(change.iter().map(Vec::as_slice).collect());
    Ok((Frame { incarnation, body }.encode(), mark::marked(incarnation, heads)))
}

/// A stand-in for a deleted object's document if this node's copy lacks the deletion, so that recreating the object begins the
/// next incarnation. From its own copy, a node would begin one that others ended long ago.
///
/// A copy of the same incarnation has ended too if it lacks the `noted` heads or has no later change: a controller deleted the
/// object, and no client has written to it since.
pub(super) fn ended(state: Option<&State>, noted: &Noted, now_ms: u64) -> Option<State> {
    let (incarnation, heads) = mark::unmarked(&noted.heads);
    let incarnation = incarnation?;
    let over = match state {
        Some(State::Document(document)) if document.incarnation() == incarnation => {
            document.deleted_at_ms().is_none() && (!document.covers(&heads) || document.heads() == heads)
        }
        state => state.map_or(0, State::incarnation) < incarnation,
    };
    (noted.gone && over).then_some(State::Tombstoned { incarnation, at_ms: now_ms })
}

/// Whether this node's copy is of an earlier incarnation than the visible object, or lacks its first change. An edit of that copy
/// would not affect the object, and would describe another object that survives this one's deletion.
fn is_behind(state: Option<&State>, noted: &Noted) -> bool {
    let Some(incarnation) = mark::unmarked(&noted.heads).0.filter(|_| !noted.gone) else { return false };
    let held = state.map_or(0, State::incarnation);
    let begun = !matches!(state, Some(State::Document(document)) if document.is_empty());
    held < incarnation || (held == incarnation && !begun)
}

/// The change that brings `state` to `object` (`None`: deleted), and the heads afterwards.
pub(super) fn prepare(
    state: Option<&State>,
    author: &str,
    object: Option<&Value>,
    schema: &dyn Schema,
    now_ms: u64,
) -> Result<(Vec<u8>, Heads), PrepareError> {
    let fresh;
    let is_confidential = object.is_some_and(|object| schema.is_confidential(object));
    let steps = if is_confidential { NEW_LIFE_STEPS } else { 1 };
    let (document, target) = match (state, object) {
        (None, None) => return Err(PrepareError::Missing),
        (Some(State::Tombstoned { incarnation, at_ms }), None) => {
            let frame = Frame { incarnation: *incarnation, body: Body::Retirement { at_ms: *at_ms } };
            return Ok((frame.encode(), Heads::new()));
        }
        (Some(State::Document(document)), None) if document.is_empty() => return Err(PrepareError::Missing),
        (Some(State::Document(document)), None) => (document, Target::Deleted { at_ms: now_ms }),
        (Some(State::Document(document)), Some(object)) if is_confidential && document.has_object() => {
            fresh = Box::new(document.successor(1)?);
            (&fresh, Target::Object(object))
        }
        (Some(State::Document(document)), Some(object)) if document.deleted_at_ms().is_none() => {
            (document, Target::Object(object))
        }
        (Some(State::Document(ended)), Some(object)) => {
            fresh = Box::new(ended.later(steps)?);
            (&fresh, Target::Object(object))
        }
        (ended, Some(object)) => {
            let last = ended.map_or(0, State::incarnation);
            let next = last.checked_add(if last == 0 { 1 } else { steps }).ok_or(DocumentError::WornOut)?;
            fresh = Box::new(Document::new(next));
            (&fresh, Target::Object(object))
        }
    };
    prepare_in(document, author, target, schema)
}

/// The change that replaces a document by one that says the same and has no history; `None` if it has none.
pub(super) fn restate(
    state: Option<&State>,
    author: &str,
    schema: &dyn Schema,
) -> Result<Option<Change>, PrepareError> {
    let Some(State::Document(document)) = state else { return Ok(None) };
    if !document.has_history() {
        return Ok(None);
    }
    let object = document.value(schema);
    let (steps, target) = match (&object, document.deleted_at_ms()) {
        (Some(object), _) => (1, Target::Object(object)),
        (None, Some(at_ms)) => (NEW_LIFE_STEPS, Target::Deleted { at_ms }),
        (None, None) => return Ok(None),
    };
    let (bytes, heads) = prepare_in(&document.successor(steps)?, author, target, schema)?;
    Ok(Some(Change { bytes, heads, base: state.map(State::marked_heads) }))
}

/// The requested change to an object.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the variants' comments explain their fields")]
pub enum Wanted {
    /// Replace it, or delete it.
    Whole(Option<Value>),
    /// Apply the difference between `before` and `after`.
    Edit { before: Value, after: Value },
    /// Create it. An existing object of that name, invisible to the client, becomes this one and keeps its other fields, so that
    /// no client's write is undone. That object may be uncommitted, or committed and deleted in a partition that this node cannot
    /// reach; such a deletion does not affect the one created here.
    Made(Value),
}

/// The size, in fields and characters, up to which preparing a change costs no more than reading the request.
const LIGHT: (usize, usize) = (256, 16 * 1024);

impl Wanted {
    /// Whether its change is cheap to prepare, if there is no document yet.
    pub(crate) fn is_light(&self) -> bool {
        let mut left = LIGHT;
        match self {
            Self::Whole(None) => true,
            Self::Whole(Some(object)) | Self::Made(object) => is_light(object, &mut left),
            Self::Edit { before, after } => is_light(before, &mut left) && is_light(after, &mut left),
        }
    }
}

/// Whether a value fits the remaining budget, from which its size is subtracted.
fn is_light(value: &Value, left: &mut (usize, usize)) -> bool {
    let mut take = |characters: usize| {
        let rest = left.0.checked_sub(1).zip(left.1.checked_sub(characters));
        rest.map(|rest| *left = rest).is_some()
    };
    match value {
        Value::String(text) => take(text.len()),
        Value::Array(items) => take(0) && items.iter().all(|item| is_light(item, left)),
        Value::Object(fields) => {
            take(0)
                && fields.iter().all(|(name, field)| {
                    let characters = left.1.checked_sub(name.len());
                    characters.map(|characters| left.1 = characters).is_some() && is_light(field, left)
                })
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => take(0),
    }
}

/// The fields that identify an object.
fn identity_of(object: &Value) -> Value {
    let metadata = object.get("metadata").and_then(Value::as_object).into_iter().flatten();
    let identity = metadata.filter(|(name, _)| ["uid", "creationTimestamp"].contains(&name.as_str()));
    json!({"metadata": identity.map(|(name, value)| (name.clone(), value.clone())).collect::<Map<_, _>>()})
}

/// The change that applies the request to `state`, and its base. `noted`: the heads from which the object was last committed.
pub(super) fn change(
    state: Option<&State>,
    author: &str,
    wanted: &Wanted,
    noted: Option<&Noted>,
    schema: &dyn Schema,
    now_ms: u64,
) -> Result<Change, PrepareError> {
    let noted = noted.filter(|noted| !noted.heads.is_empty());
    // A deletion needs no new incarnation.
    let made = noted.filter(|_| !matches!(wanted, Wanted::Whole(None)));
    let ended = made.and_then(|noted| ended(state, noted, now_ms));
    let whole = |object| prepare(ended.as_ref().or(state), author, object, schema, now_ms);
    let edit = |before: &Value, after| prepare_edit(state, author, before, after, schema, now_ms);
    let is_live = state.is_some_and(State::is_live);
    let behind = || noted.is_some_and(|noted| is_behind(state, noted));
    let (bytes, heads) = match wanted {
        // A document that has not arrived cannot be ended, and would bring the object back when it does.
        Wanted::Whole(None) | Wanted::Edit { .. } if behind() => Err(PrepareError::Behind),
        Wanted::Whole(object) => whole(object.as_ref()),
        Wanted::Edit { before, after } => edit(before, after),
        Wanted::Made(object) => match state {
            Some(State::Document(there)) if ended.is_none() && is_live => {
                prepare_in(there, author, Target::Joined(object), schema)
            }
            _ => whole(Some(object)),
        },
    }?;
    let base = match (state, noted) {
        (_, Some(noted)) if ended.is_some() => Some(noted.heads.clone()),
        (Some(State::Document(document)), _) => Some(mark::marked(document.incarnation(), document.heads())),
        (None, Some(noted)) if !noted.gone => Some(Heads::new()),
        (Some(State::Tombstoned { .. }) | None, _) => None,
    };
    Ok(Change { bytes, heads, base })
}

/// What a key holds after a frame; `None` if that is what it held before.
pub(super) fn apply(
    state: Option<&State>,
    frame: &Frame<'_>,
    schema: &dyn Schema,
    now_ms: u64,
) -> Result<Option<State>, DocumentError> {
    // An expired tombstone counts as forgotten, on every node at about the same time.
    let state = state.filter(|state| match state {
        State::Tombstoned { at_ms, .. } => counts(*at_ms, now_ms),
        State::Document(_) => true,
    });
    let held = state.map_or(0, State::incarnation);
    if frame.incarnation < held {
        return Ok(None);
    }
    let changes = match &frame.body {
        Body::Retirement { at_ms } => {
            let known = matches!(state, Some(State::Tombstoned { .. }) if frame.incarnation == held);
            let tombstoned = State::Tombstoned { incarnation: frame.incarnation, at_ms: *at_ms };
            return Ok((!known && counts(*at_ms, now_ms)).then_some(tombstoned));
        }
        Body::Changes(changes) => {
            changes.iter().map(|bytes| vet::change(bytes)).collect::<Result<Vec<_>, _>>()?
        }
    };
    let mut document = match state {
        Some(State::Document(document)) if frame.incarnation == held => document.clone(),
        Some(State::Tombstoned { .. }) if frame.incarnation == held => return Ok(None),
        _ => Box::new(Document::new(frame.incarnation)),
    };
    if !document.apply(changes)? {
        return Ok(None);
    }
    let given_up = match state {
        Some(State::Document(given_up)) if frame.incarnation > held => given_up.objects(schema),
        _ => Vec::new(),
    };
    if !given_up.is_empty() && document.is_empty() {
        // What it would replace is unknown until its first change has arrived. Anti-entropy delivers the whole document.
        return Ok(None);
    }
    if let Some(State::Document(old)) = state.filter(|_| frame.incarnation > held) {
        let mut replayed = document.clone();
        match replayed.replay(old) {
            Ok(()) => document = replayed,
            Err(error) => tracing::warn!(%error, "an offline write cannot be merged into a newer document"),
        }
    }
    // In reverse: the first entry is the copy's own value, so it must win.
    for object in given_up.iter().rev() {
        if uid_of(object).is_some_and(|uid| document.is_stranger(uid)) {
            document = with(document, object, schema);
        }
    }
    Ok(Some(State::Document(document)))
}

fn uid_of(object: &Value) -> Option<&str> {
    object.pointer("/metadata/uid").and_then(Value::as_str)
}

/// A later incarnation's document with a discarded object added. The object was created independently, so none of that document's
/// authors knew of it. It is recreated, or merged into the existing object.
///
/// All nodes that discard the same object for the same document produce the same change.
fn with(document: Box<Document>, object: &Value, schema: &dyn Schema) -> Box<Document> {
    let uid = uid_of(object);
    let joined = || {
        let mut joined = document.clone();
        let identity = identity_of(object);
        let target = match document.value(schema) {
            None => {
                *joined = document.later(1)?;
                Target::Object(object)
            }
            // Another node has already recreated it.
            Some(there) if uid_of(&there) == uid => Target::Edit { before: &identity, after: object },
            Some(_) => Target::Joined(object),
        };
        let prepared = joined.prepare(STRANGER, target, schema)?;
        let change =
            prepared.change.iter().map(|change| vet::change(change)).collect::<Result<Vec<_>, _>>()?;
        joined.apply(change)?;
        Ok::<_, DocumentError>(joined)
    };
    joined().unwrap_or_else(|error| {
        tracing::warn!(uid = uid.unwrap_or_default(), %error, "an object created without quorum cannot be merged into the document of its name");
        document.clone()
    })
}

fn counts(at_ms: u64, now_ms: u64) -> bool {
    now_ms < at_ms.saturating_add(TOMBSTONE_COUNTS_MS)
}

/// How a key's state changes with age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ageing {
    Stays,
    Tombstone { at_ms: u64 },
    Forget,
}

pub(crate) fn ageing(standing: Standing, now_ms: u64) -> Ageing {
    match standing {
        Standing::Deleted { at_ms } if now_ms >= at_ms.saturating_add(TOMBSTONE_AFTER_MS) => {
            Ageing::Tombstone { at_ms }
        }
        Standing::Tombstoned { at_ms } if now_ms >= at_ms.saturating_add(TOMBSTONE_KEPT_MS) => Ageing::Forget,
        _ => Ageing::Stays,
    }
}

/// A key's heads, if it contains these heads (of that incarnation, if known) or is of a later incarnation. A tombstone has
/// forgotten them, and contains all.
pub(super) fn beyond(state: Option<&State>, incarnation: Option<u32>, heads: &[[u8; 32]]) -> Option<Beyond> {
    let Some(state) = state else {
        return heads.is_empty().then(|| Beyond { heads: Heads::new(), anew: false });
    };
    let anew = match incarnation {
        Some(of) if of > state.incarnation() => return None,
        Some(of) => of < state.incarnation(),
        None => false,
    };
    match state {
        State::Document(document) if document.is_empty() || !(anew || document.covers(heads)) => None,
        State::Document(document) => {
            Some(Beyond { heads: state.marked_heads(), anew: anew && !document.continues(heads) })
        }
        State::Tombstoned { .. } => Some(Beyond { heads: Heads::new(), anew }),
    }
}

/// The frame that brings a peer closer to `state`, which has `heads` of `incarnation` (0: nothing); and whether
/// nothing is missing afterwards. `None` if the peer lacks nothing.
pub(super) fn since(
    state: &State,
    incarnation: u32,
    heads: &[[u8; 32]],
    budget: usize,
) -> Option<(Vec<u8>, bool)> {
    if incarnation > state.incarnation() {
        return None;
    }
    let document = match state {
        State::Tombstoned { incarnation, at_ms } => {
            let frame = Frame { incarnation: *incarnation, body: Body::Retirement { at_ms: *at_ms } };
            return Some((frame.encode(), true));
        }
        State::Document(document) => document,
    };
    let known = if incarnation == document.incarnation() { heads } else { &[] };
    let (changes, complete) = document.since(known, budget);
    let body = Body::Changes(changes.iter().map(Vec::as_slice).collect());
    let frame = Frame { incarnation: document.incarnation(), body }.encode();
    (!changes.is_empty()).then_some((frame, complete))
}
