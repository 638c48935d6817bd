//! Image transfer between nodes, over the data port.
//!
//! 1. The node that needs an image asks all peers whether they have it (`Request::Offer`).
//! 2. It asks those that do to send it (`Request::Send`), in the order of their answers. If a holder lists layers that the node
//!    has (`Request::Layers`), it is asked for the others only (`Request::SendWithout`).
//! 3. If all are busy it starts over, so nodes that have received the image meanwhile serve the rest.
//!    A node that is still fetching the image answers that it is busy.

mod frames;
mod serve;

use super::HEAD_LIMIT;
use super::data_port::DataPort;
use frames::SILENCE;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gaggle_agent::{ImageArchive, ImageOffer, ImagePeers, ImageRequest, LocalLayers};
use gaggle_base::pods::{ByteStream, Connection};
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::Membership;
use gaggle_gossip::transport::{OpenError, Transport};
use gaggle_sched::images::Build;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

const PROTOCOL: &str = "/gaggle/images/2";
/// The pause before busy holders are asked again. It doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
const REMOVE_TIMEOUT: Duration = Duration::from_secs(45);
const MEMBERSHIP_LAG: Duration = Duration::from_secs(1);
const MAX_LIST_BYTES: usize = 4 << 20;

#[derive(Serialize, Deserialize)]
enum Request {
    /// Answered with an [`Answer`].
    Offer(ImageRequest),
    /// Answered with an [`Answer`]; the archive's frames follow an offer.
    Send(ImageRequest),
    /// Answered with the node's builds by tag.
    List,
    /// Answered with whether the node had the image, or why it keeps it.
    Remove(String),
    /// Answered with the image's entrypoint, if the node has the image.
    Entrypoint(String),
    /// Answered with the id and the registry digests of the tag's build, if the node has one.
    /// `gaggle map` causes it just before it pins that build.
    Digests(String),
    /// Answered with the layers of the image that the node would offer, if any.
    Layers(ImageRequest),
    /// As `Send`, without the lowest layers as far as they are these. Only for a node that has answered `Layers`.
    SendWithout(ImageRequest, Vec<String>),
}

type Answer = Result<ImageOffer, Refusal>;

#[derive(Serialize, Deserialize)]
enum Refusal {
    Absent,
    Busy,
    Failed(String),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The other nodes as a source of images.
#[derive(Clone)]
pub(crate) struct ClusterImages {
    pub transport: Transport,
    pub membership: Membership,
    pub data_port: DataPort,
}

impl ClusterImages {
    /// The reachable peers and their node names. The connection to a node that has lost power lasts for several seconds.
    fn peers(&self) -> Vec<(PeerId, String)> {
        let members = self.membership.members().borrow().clone();
        let others = members
            .iter()
            .filter(|member| member.alive && member.connected && member.peer != self.transport.local());
        others.filter_map(|member| Some((member.peer, member.node.as_ref()?.name.clone()))).collect()
    }

    /// The builds of the peers that answer, by node and tag.
    pub(crate) async fn builds(&self) -> BTreeMap<String, BTreeMap<String, Build>> {
        self.ask_all(&Request::List).await
    }

    /// The id and the registry digests of a tag's build on each peer that has one.
    pub(crate) async fn digests(&self, tag: &str) -> Vec<(String, Vec<String>)> {
        self.ask_all::<Option<_>>(&Request::Digests(tag.into())).await.into_values().flatten().collect()
    }

    /// The answers that arrive in time, by node.
    async fn ask_all<T: DeserializeOwned>(&self, request: &Request) -> BTreeMap<String, T> {
        let answers = self.peers().into_iter().map(|(peer, node)| async move {
            let mut stream = self.transport.open(peer, PROTOCOL).await.ok()?;
            let answer = timeout(LIST_TIMEOUT, call(&mut stream, request, MAX_LIST_BYTES)).await;
            Some((node, answer.ok()?.ok()?))
        });
        futures::future::join_all(answers).await.into_iter().flatten().collect()
    }

    /// The entrypoint of an image, from the first peer that has it.
    pub(crate) async fn entrypoint(&self, name: &str) -> Option<Vec<String>> {
        let ask = |(peer, _): (PeerId, String)| async move {
            let mut stream = self.transport.open(peer, PROTOCOL).await.ok()?;
            call(&mut stream, &Request::Entrypoint(name.into()), MAX_LIST_BYTES).await.ok().flatten()
        };
        let answers: FuturesUnordered<_> = self.peers().into_iter().map(ask).collect();
        timeout(LIST_TIMEOUT, answers.filter_map(std::future::ready).next()).await.ok()?
    }

    /// Asks all reachable peers to remove an image. Returns whether each had it, by node. A peer that turns out to be
    /// unreachable is left out.
    pub(crate) async fn remove(&self, name: &str) -> Vec<(String, Result<bool, String>)> {
        let removals = self.peers().into_iter().map(|(peer, node)| async move {
            let mut stream = match timeout(REMOVE_TIMEOUT, self.transport.open(peer, PROTOCOL)).await.ok()? {
                Ok(stream) => stream,
                Err(OpenError::Unsupported { .. }) => {
                    return Some((node, Err("it is still starting".into())));
                }
                Err(_) => return None,
            };
            let request = Request::Remove(name.into());
            if let Ok(Ok(answer)) = timeout(REMOVE_TIMEOUT, call(&mut stream, &request, HEAD_LIMIT)).await {
                return Some((node, answer));
            }
            // A broken connection ends its streams just before the membership shows it.
            tokio::time::sleep(MEMBERSHIP_LAG).await;
            let is_reachable = self.peers().iter().any(|(other, _)| *other == peer);
            is_reachable.then(|| (node, Err("it did not answer".into())))
        });
        futures::future::join_all(removals).await.into_iter().flatten().collect()
    }

    async fn probe(&self, peer: PeerId, request: ImageRequest) -> io::Result<Answer> {
        let mut stream = self.transport.open(peer, PROTOCOL).await.map_err(io::Error::other)?;
        call(&mut stream, &Request::Offer(request), HEAD_LIMIT).await
    }

    /// `None` if the peer does not tell.
    async fn layers(&self, peer: PeerId, request: &ImageRequest) -> Option<Vec<String>> {
        let mut stream = self.transport.open(peer, PROTOCOL).await.ok()?;
        call(&mut stream, &Request::Layers(request.clone()), HEAD_LIMIT).await.ok()?
    }

    async fn receive(
        &self,
        (peer, node): (PeerId, &str),
        request: &ImageRequest,
        probed: io::Result<Answer>,
        local: Option<&LocalLayers>,
    ) -> Result<(ImageOffer, ByteStream), Refusal> {
        let offer = probed??;
        let mut send = Request::Send(request.clone());
        if let Some(local) = local
            && let Some(layers) = self.layers(peer, request).await
            && let present = local.present(node, layers, offer.bytes).await
            && !present.is_empty()
        {
            send = Request::SendWithout(request.clone(), present);
        }
        let mut connection = self.data_port.open(peer, PROTOCOL).await?;
        let answer: Answer = call(&mut connection, &send, HEAD_LIMIT).await?;
        Ok((answer?, frames::receive(connection)))
    }
}

#[async_trait::async_trait]
impl ImagePeers for ClusterImages {
    /// Takes it from the first holder that is free.
    async fn fetch(
        &self,
        request: &ImageRequest,
        tried: &[String],
        local: Option<&LocalLayers>,
    ) -> Result<Option<ImageArchive>, String> {
        let mut pause = FIRST_PAUSE;
        loop {
            let mut probes = JoinSet::new();
            for (peer, node) in self.peers().into_iter().filter(|(_, node)| !tried.contains(node)) {
                let (this, request) = (self.clone(), request.clone());
                probes.spawn(async move { (peer, node, this.probe(peer, request).await) });
            }
            let (mut is_busy, mut problems) = (false, Vec::new());
            while let Some(Ok((peer, node, probed))) = probes.join_next().await {
                match self.receive((peer, &node), request, probed, local).await {
                    Ok((offer, bytes)) => {
                        tracing::info!(node, image = request.name, "fetching an image from another node");
                        return Ok(Some(ImageArchive { node, offer, bytes }));
                    }
                    Err(Refusal::Absent) => {}
                    Err(Refusal::Busy) => is_busy = true,
                    Err(Refusal::Failed(why)) => problems.push(format!("{node}: {why}")),
                }
            }
            if !is_busy {
                problems.sort();
                return if problems.is_empty() { Ok(None) } else { Err(problems.join("; ")) };
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }
}

async fn call<T: DeserializeOwned>(
    peer: &mut impl Connection,
    request: &Request,
    limit: usize,
) -> io::Result<T> {
    write_frame(peer, request).await?;
    timeout(SILENCE, read_frame(peer, limit)).await?
}
