//! Served volumes on a node. A request goes to the cache, then to the source if it is connected to this node, and
//! otherwise to the node that it is connected to.

mod attached;
mod calls;

pub(crate) use attached::attach;
pub(crate) use calls::{Ask, list, read, stat};

use crate::Storage;
use crate::storage::locked;
use attached::Attached;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gaggle_base::served::{Answer, CHUNK_BYTES, Failure, Reply, Request, SOURCE, Version};
use gaggle_sched::storage::{Hash, NodeId, PIECE_BYTES};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The other nodes are asked for a source at most this often.
const SEARCH_EVERY: Duration = Duration::from_millis(500);
const SEARCH_WITHIN: Duration = Duration::from_secs(3);
/// A node's requests to a source on another node. More would only wait in that node's queue, until they time out.
const IN_FLIGHT: usize = 8;

/// A served volume, as pods of one namespace read it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Served {
    pub namespace: String,
    pub handle: String,
}

/// What a node knows of sources, by volume handle.
#[derive(Default)]
pub(crate) struct Sources {
    attached: Mutex<HashMap<String, Weak<Attached>>>,
    elsewhere: Mutex<HashMap<String, Arc<Elsewhere>>>,
}

struct Elsewhere {
    /// Held during a search.
    search: tokio::sync::Mutex<Search>,
    slots: Semaphore,
}

#[derive(Default)]
struct Search {
    found: Option<NodeId>,
    failed_at: Option<Instant>,
}

impl Sources {
    fn attached(&self, handle: &str) -> Option<Arc<Attached>> {
        locked(&self.attached).get(handle)?.upgrade()
    }

    pub(crate) fn is_attached(&self, handle: &str) -> bool {
        self.attached(handle).is_some()
    }
}

/// The name in the cache of the part of a file around an offset. Sources choose their versions, so namespaces share
/// nothing. No piece has such a hash.
fn segment(namespace: &str, version: Version, offset: u64) -> Hash {
    let mut hasher = blake3::Hasher::new_derive_key("gaggle served segment 1");
    let index = offset / u64::from(PIECE_BYTES);
    Hash(
        hasher.update(&version.0).update(&index.to_be_bytes()).update(namespace.as_bytes()).finalize().into(),
    )
}

impl Storage {
    /// Makes one attempt.
    pub(crate) async fn ask_source(&self, volume: &Served, request: Request) -> Answer {
        let is_local = || self.sources.attached(&volume.handle).is_some_and(|source| source.is_local);
        if matches!(request, Request::Send { .. }) && !is_local() {
            return Ok(Reply::Sent(false));
        }
        match self.ask_attached(volume, &request).await {
            Some(answer) => answer,
            None => self.through_cache(volume, &request, self.ask_elsewhere(volume, &request)).await,
        }
    }

    /// `None` if the source is not connected to this node.
    pub(crate) async fn ask_attached(&self, volume: &Served, request: &Request) -> Option<Answer> {
        let source = self.sources.attached(&volume.handle)?;
        let is_local = source.is_local;
        let asked = source.ask(request.clone());
        let asked = async { asked.await.unwrap_or_else(|| Err(self.disconnected(volume))) };
        Some(if is_local { asked.await } else { self.through_cache(volume, request, asked).await })
    }

    /// Whether the volume's source is connected to this node, or to one that it can reach.
    pub(crate) async fn has_source(&self, handle: &str) -> bool {
        self.sources.is_attached(handle) || self.search(handle).await.is_some()
    }

    async fn through_cache(
        &self,
        volume: &Served,
        request: &Request,
        ask: impl Future<Output = Answer>,
    ) -> Answer {
        let &Request::Read { version, offset, length, .. } = request else { return ask.await };
        if offset % CHUNK_BYTES + u64::from(length) > CHUNK_BYTES {
            return Err(Failure::Unavailable("a read crosses the end of a chunk".into()));
        }
        let segment = segment(&volume.namespace, version, offset);
        let start = offset % u64::from(PIECE_BYTES);
        let range = start..start + u64::from(length);
        if self.disk.has_segment(segment, &range)
            && let Ok(Some(bytes)) = self.disk.run(move |disk| Ok(disk.read_segment(segment, range))).await
        {
            return Ok(Reply::Bytes(bytes.into()));
        }
        match ask.await? {
            Reply::Bytes(bytes) if bytes.len() == length as usize => {
                let cached = self.disk.run(move |disk| {
                    if let Err(error) = disk.write_segment(segment, start, &bytes) {
                        tracing::debug!(%error, "cannot cache a part of a served file");
                    }
                    Ok(bytes)
                });
                cached.await.map(Reply::Bytes).map_err(|error| Failure::Unavailable(error.to_string()))
            }
            other => Ok(other),
        }
    }

    async fn ask_elsewhere(&self, volume: &Served, request: &Request) -> Answer {
        let source = self.elsewhere(&volume.handle);
        let node = {
            let mut search = source.search.lock().await;
            if search.found.is_none() && search.failed_at.is_none_or(|at| at.elapsed() >= SEARCH_EVERY) {
                search.found = self.search(&volume.handle).await;
                search.failed_at = search.found.is_none().then(Instant::now);
            }
            search.found.ok_or_else(|| self.disconnected(volume))?
        };
        let _slot = source.slots.acquire().await;
        if let Ok(Some(answer)) = self.ask_source_on(node, volume.clone(), request.clone()).await {
            return answer;
        }
        source.search.lock().await.found.take_if(|found| *found == node);
        Err(self.disconnected(volume))
    }

    fn elsewhere(&self, handle: &str) -> Arc<Elsewhere> {
        let mut known = locked(&self.sources.elsewhere);
        if !known.contains_key(handle) {
            self.read(|records| known.retain(|handle, _| records.served_claim(handle).is_some()));
        }
        let new = || Arc::new(Elsewhere { search: Default::default(), slots: Semaphore::new(IN_FLIGHT) });
        known.entry(handle.into()).or_insert_with(new).clone()
    }

    /// The other node that the source is connected to. Asking needs no quorum, and leaves no record that could be outdated.
    async fn search(&self, handle: &str) -> Option<NodeId> {
        let peers = self.config.cluster.peers().into_iter();
        let peers = peers.filter(|peer| peer.id != self.config.id && peer.is_reachable());
        let ask = async |node| (self.is_attached_on(node, handle).await == Ok(true)).then_some(node);
        let answers: FuturesUnordered<_> = peers.map(|peer| ask(peer.id)).collect();
        timeout(SEARCH_WITHIN, answers.filter_map(std::future::ready).next()).await.ok()?
    }

    fn disconnected(&self, volume: &Served) -> Failure {
        let source = self.read(|records| {
            Some(records.0.get(&records.served_claim(&volume.handle)?)?.annotation(SOURCE)?.to_owned())
        });
        let source = source.map(|source| format!(" ({source})")).unwrap_or_default();
        Failure::Unavailable(format!(
            "its source{source} is not connected; start the command that serves it, or check its network"
        ))
    }
}

#[cfg(test)]
mod tests;
