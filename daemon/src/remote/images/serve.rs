//! The sending side of image transfer.

use super::{Answer, ClusterImages, PROTOCOL, Refusal, Request, frames};
use crate::remote::{SERVED, request};
use gaggle_agent::{Agent, ImageAsker, ImageRequest};
use gaggle_base::pods::Connection;
use gaggle_base::wire::write_frame;
use gaggle_common::tasks;
use std::io;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Large images sent at once. A low limit gets the first copies finished, which then serve others.
const LARGE_AT_ONCE: usize = 2;
/// Small images have their own slots, so that they never wait for large ones.
const SMALL_AT_ONCE: usize = 4;
const MAX_SMALL_BYTES: u64 = 128 << 20;

struct Server {
    agent: Agent,
    large: Semaphore,
    small: Semaphore,
}

impl ClusterImages {
    /// Serves this node's images until the transport shuts down.
    pub(crate) fn serve(&self, agent: Agent) -> io::Result<()> {
        let mut incoming = self.data_port.accept(PROTOCOL, SERVED)?;
        let server = Arc::new(Server {
            agent,
            large: Semaphore::new(LARGE_AT_ONCE),
            small: Semaphore::new(SMALL_AT_ONCE),
        });
        let local = self.transport.local();
        let requests = Arc::new(Semaphore::new(SERVED));
        tasks::spawn("image server", async move {
            while let Ok(permit) = requests.clone().acquire_owned().await
                && let Some((peer, connection)) = incoming.next().await
            {
                let server = server.clone();
                let asker = if peer < local { ImageAsker::Before } else { ImageAsker::After };
                tokio::spawn(async move {
                    if let Err(error) = server.answer(connection, asker).await {
                        tracing::debug!(%peer, %error, "an image request ended early");
                    }
                    drop(permit);
                });
            }
        });
        Ok(())
    }
}

impl Server {
    async fn answer(&self, mut peer: Box<dyn Connection>, asker: ImageAsker) -> io::Result<()> {
        let (wanted, present) = match request(&mut peer).await? {
            Request::List => return write_frame(&mut peer, &self.agent.image_builds()).await,
            Request::Entrypoint(name) => {
                return write_frame(&mut peer, &self.agent.image_entrypoint(&name).await).await;
            }
            Request::Digests(tag) => {
                self.agent.expect_pin(&tag).await;
                return write_frame(&mut peer, &self.agent.image_digests(&tag).await).await;
            }
            Request::Remove(name) => {
                return write_frame(&mut peer, &self.agent.remove_image(&name).await).await;
            }
            Request::Offer(wanted) if self.agent.is_fetching_image(&wanted, asker) => {
                return write_frame(&mut peer, &Answer::Err(Refusal::Busy)).await;
            }
            Request::Offer(wanted) => return write_frame(&mut peer, &self.offer(&wanted).await).await,
            Request::Layers(wanted) => {
                return write_frame(&mut peer, &self.agent.image_layers(&wanted).await).await;
            }
            Request::Send(wanted) => (wanted, None),
            Request::SendWithout(wanted, present) => (wanted, Some(present)),
        };
        let answer = self.offer(&wanted).await;
        let Ok(offer) = &answer else { return write_frame(&mut peer, &answer).await };
        let slots = if offer.bytes > MAX_SMALL_BYTES { &self.large } else { &self.small };
        let Ok(_slot) = slots.try_acquire() else {
            return write_frame(&mut peer, &Answer::Err(Refusal::Busy)).await;
        };
        write_frame(&mut peer, &answer).await?;
        let archive = match present {
            Some(present) => self.agent.export_image_without(offer.name.clone(), present),
            None => self.agent.export_image(&offer.name),
        };
        frames::send(peer, archive).await
    }

    async fn offer(&self, wanted: &ImageRequest) -> Answer {
        self.agent.offer_image(wanted).await.map_err(Refusal::Failed)?.ok_or(Refusal::Absent)
    }
}
