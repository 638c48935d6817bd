//! The follower's side of a follow stream.

use super::super::codec;
use super::super::item::Item;
use super::super::snapshot::MAX_SNAPSHOT_BYTES;
use super::super::status::Status;
use super::frame::{self, Hello, IsAlive, Message};
use crate::state::{Claim, Lineage, Loaded, Revision, Store, View};
use std::convert::Infallible;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

/// Why following ended. Except for [`FollowError::Superseded`], try another voter.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum FollowError {
    /// This node votes itself now, or follows on another stream: the view has another writer.
    #[error("the local replica has another writer")]
    Superseded,
    #[error("cannot replicate from the peer: {0}")]
    Refused(String),
    #[error("the replication stream broke")]
    Stream(#[from] io::Error),
    #[error("the peer violated the protocol: {0}")]
    Protocol(String),
}

/// Keeps the view at what the voter on the other end has committed, and hands over each status it sends (the
/// voter's own: `role` is the voter's). Ends only with an error.
///
/// It refuses the state of any lineage other than `expected`, which would replace the view before the caller has saved its
/// results. It waits up to [`super::SLOW_SILENCE`] for a silent voter while `is_alive` vouches for it.
///
/// # Errors
/// See [`FollowError`]. What was received until then is in the view.
pub async fn follow<S>(
    view: View,
    expected: Option<Lineage>,
    mut stream: S,
    on_status: impl FnMut(Status) + Send,
    is_alive: impl Fn() -> bool + Send + Sync,
) -> Result<Infallible, FollowError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    let claim = view.write(Store::claim).ok_or(FollowError::Superseded)?;
    let (lineage, revision) = view.read(|store| (store.lineage().cloned(), store.revision()));
    // Without a lineage, what the view holds means nothing to anybody.
    frame::write(&mut stream, &Hello { lineage, revision }).await?;
    let (reader, writer) = tokio::io::split(stream);
    let is_delaying = Notify::new();
    let ask = async {
        // The reader reports a broken stream, after whatever the voter said last.
        let _ = ask_for_awaited(writer, &view, &is_delaying).await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        ended = take_messages(reader, (&view, claim), expected, on_status, &is_alive, &is_delaying) => ended,
        never = ask => never,
    }
}

/// Accepts delays. Once the voter uses them, asks for each revision that a task on this node waits for.
async fn ask_for_awaited(
    mut writer: impl AsyncWrite + Unpin,
    view: &View,
    is_delaying: &Notify,
) -> io::Result<()> {
    let mut ask = async |revision: Revision| {
        writer.write_u64(revision.0).await?;
        writer.flush().await
    };
    ask(Revision::default()).await?;
    is_delaying.notified().await;
    let mut awaited = view.awaited();
    awaited.mark_changed();
    while awaited.changed().await.is_ok() {
        let revision = *awaited.borrow_and_update();
        if revision > view.revision() {
            ask(revision).await?;
        }
    }
    Ok(())
}

async fn take_messages(
    mut stream: impl AsyncRead + Unpin,
    (view, claim): (&View, Claim),
    expected: Option<Lineage>,
    mut on_status: impl FnMut(Status) + Send,
    is_alive: IsAlive<'_>,
    is_delaying: &Notify,
) -> Result<Infallible, FollowError> {
    loop {
        match frame::read(&mut stream, is_alive).await? {
            Message::Snapshot { lineage, bytes } => {
                if expected.as_ref().is_some_and(|expected| *expected != lineage) {
                    let Lineage { group, epoch } = lineage;
                    return Err(FollowError::Refused(format!("it is in epoch {epoch} of group {group}")));
                }
                let store = receive(&mut stream, bytes, &mut on_status, is_alive).await?;
                replace(view, claim, store, lineage)?;
            }
            Message::Changes { term, items } => {
                let items =
                    Item::decode_all(&items).map_err(|error| FollowError::Protocol(error.to_string()))?;
                apply(view, claim, term, items)?;
            }
            Message::Beat(status) => {
                if !view.read(|store| store.is_claimed_by(claim)) {
                    return Err(FollowError::Superseded);
                }
                on_status(status);
            }
            Message::Delaying => is_delaying.notify_one(),
            Message::Refused(why) => return Err(FollowError::Refused(why)),
            Message::Part(_) => return Err(FollowError::Protocol("a part of no snapshot".into())),
        }
    }
}

async fn receive<S: AsyncRead + Unpin>(
    stream: &mut S,
    len: u64,
    on_status: &mut (impl FnMut(Status) + Send),
    is_alive: IsAlive<'_>,
) -> Result<Store, FollowError> {
    if len > MAX_SNAPSHOT_BYTES {
        return Err(FollowError::Protocol(format!("a snapshot of {len} bytes is too large")));
    }
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < len {
        match frame::read(stream, is_alive).await? {
            Message::Part(part) if !part.is_empty() => bytes.extend_from_slice(&part),
            Message::Beat(status) => on_status(status),
            _ => return Err(FollowError::Protocol("a snapshot was broken off".into())),
        }
    }
    if bytes.len() as u64 != len {
        return Err(FollowError::Protocol("a snapshot is longer than announced".into()));
    }
    let decoded = tokio::task::spawn_blocking(move || codec::decode(&bytes).map(Loaded::into_store)).await;
    let decoded = decoded.map_err(|error| FollowError::Protocol(error.to_string()))?;
    decoded.map_err(|error| FollowError::Protocol(error.to_string()))
}

fn replace(view: &View, claim: Claim, store: Store, lineage: Lineage) -> Result<(), FollowError> {
    view.write(|current| {
        if !current.is_claimed_by(claim) {
            return Err(FollowError::Superseded);
        }
        current.replace(store, lineage);
        Ok(())
    })
}

fn apply(view: &View, claim: Claim, term: u64, items: Vec<Item>) -> Result<(), FollowError> {
    view.write(|store| {
        if !store.is_claimed_by(claim) {
            return Err(FollowError::Superseded);
        }
        for item in items {
            if item.revision <= store.revision() {
                return Err(FollowError::Protocol(format!("revision {} comes twice", item.revision)));
            }
            item.apply(store);
        }
        // Also where nothing has changed: a new leader's first entry.
        store.set_term(term);
        Ok(())
    })
}
