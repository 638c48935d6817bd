//! Packets between nodes. Each frame of the TUN device, with its virtio header, is sent behind its length and
//! written unchanged to the peer's device. Each direction has its own connection, opened on demand.

use crate::host::links;
use crate::rules::TUNNEL;
use crate::subnet;
use gaggle_base::pods::Connection;
use gaggle_common::tasks::supervised;
use ipnet::Ipv4Net;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tun_rs::AsyncDevice;

/// The protocol name of the streams that carry pods' packets between nodes.
pub const PROTOCOL: &str = "/gaggle/packets/1";

const VIRTIO_HEADER_BYTES: usize = 10;
const MAX_FRAME_BYTES: usize = VIRTIO_HEADER_BYTES + 65536;
/// Frames that wait for one peer; more are dropped.
const QUEUE_FRAMES: usize = 512;
/// TCP inside TCP needs short queues: large frames that waited this long are dropped, so their sender slows down.
const MAX_WAIT: Duration = Duration::from_millis(20);
const SMALL_FRAME_BYTES: usize = 1000;
/// Waiting frames are written together up to this size.
const BATCH_BYTES: usize = 16 * 1024;
const REDIAL_AFTER: Duration = Duration::from_millis(200);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Authenticated, encrypted connections between nodes.
#[async_trait::async_trait]
pub trait Carrier: Send + Sync + 'static {
    /// Opens a stream for [`PROTOCOL`] to the node with this peer ID.
    async fn open(&self, peer: &str) -> io::Result<Box<dyn Connection>>;

    /// `None` after shutdown.
    async fn accept(&self) -> Option<Box<dyn Connection>>;
}

/// The peer id of each subnet's node.
pub(crate) type Owners = BTreeMap<Ipv4Net, String>;

type Frame = (Instant, Vec<u8>);

/// The device and the tasks that serve it. The device outlives it.
pub(crate) struct Tunnel {
    pub index: u32,
    tasks: JoinSet<()>,
}

impl Tunnel {
    pub(crate) fn start(
        device: AsyncDevice,
        carrier: Arc<dyn Carrier>,
        owners: watch::Receiver<Owners>,
    ) -> io::Result<Self> {
        device.persist()?;
        let index = links::index_of(TUNNEL)?;
        let device = Arc::new(device);
        let mut tasks = JoinSet::new();
        tasks.spawn(supervised("tunnel receiver", receive_forever(device.clone(), carrier.clone())));
        tasks.spawn(supervised("tunnel sender", send_until_failure(device, carrier, owners)));
        Ok(Self { index, tasks })
    }

    pub(crate) fn works(&self) -> bool {
        self.tasks.len() == 2 && links::index_of(TUNNEL).is_ok_and(|index| index == self.index)
    }

    /// Returns when the device fails, as it does when it is deleted.
    pub(crate) async fn failed(&mut self) {
        self.tasks.join_next().await;
    }
}

async fn receive_forever(device: Arc<AsyncDevice>, carrier: Arc<dyn Carrier>) {
    let mut connections = JoinSet::new();
    while let Some(connection) = carrier.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(receive(device.clone(), connection));
    }
    // The daemon is stopping, which is no failure of the device.
    std::future::pending().await
}

async fn receive(device: Arc<AsyncDevice>, connection: Box<dyn Connection>) -> io::Result<()> {
    let (mut connection, mut buffer) = (BufReader::new(connection), vec![0; MAX_FRAME_BYTES]);
    loop {
        let length = tokio::time::timeout(2 * IDLE_TIMEOUT, connection.read_u32()).await?? as usize;
        let frame = buffer.get_mut(..length).ok_or(io::ErrorKind::InvalidData)?;
        connection.read_exact(frame).await?;
        if let Err(error) = device.send(frame).await {
            tracing::debug!(%error, "the kernel refused a packet from a peer");
        }
    }
}

async fn send_until_failure(
    device: Arc<AsyncDevice>,
    carrier: Arc<dyn Carrier>,
    owners: watch::Receiver<Owners>,
) {
    let (mut queues, mut senders) = (HashMap::<String, mpsc::Sender<Frame>>::new(), JoinSet::new());
    let mut buffer = vec![0; MAX_FRAME_BYTES];
    loop {
        let frame = match device.recv(&mut buffer).await {
            Ok(length) => &buffer[..length],
            Err(error) => return tracing::warn!(%error, "the tunnel device failed; will create it again"),
        };
        let owners = owners.borrow();
        let Some(peer) = destination(frame).and_then(|address| owners.get(&subnet::of(address))) else {
            continue;
        };
        if queues.get(peer).is_none_or(mpsc::Sender::is_closed) {
            queues.retain(|_, queue| !queue.is_closed());
            while senders.try_join_next().is_some() {}
            let (queue, frames) = mpsc::channel(QUEUE_FRAMES);
            senders.spawn(send_to(carrier.clone(), peer.clone(), frames));
            queues.insert(peer.clone(), queue);
        }
        if let Some(Ok(slot)) = queues.get(peer).map(mpsc::Sender::try_reserve) {
            slot.send((Instant::now(), frame.to_vec()));
        }
    }
}

fn destination(frame: &[u8]) -> Option<Ipv4Addr> {
    let header: &[u8; 20] = frame.get(VIRTIO_HEADER_BYTES..)?.first_chunk()?;
    (header[0] >> 4 == 4).then(|| Ipv4Addr::new(header[16], header[17], header[18], header[19]))
}

/// Serves one connection. The next frame after its end starts another.
async fn send_to(carrier: Arc<dyn Carrier>, peer: String, mut frames: mpsc::Receiver<Frame>) {
    let ended = match carrier.open(&peer).await {
        Ok(connection) => send(connection, &mut frames).await,
        Err(error) => {
            tokio::time::sleep(REDIAL_AFTER).await;
            Err(error)
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, peer, "the tunnel to a peer is down");
    }
}

async fn send(mut connection: Box<dyn Connection>, frames: &mut mpsc::Receiver<Frame>) -> io::Result<()> {
    let (mut batch, opened) = (Vec::new(), Instant::now());
    loop {
        let mut next = tokio::select! {
            frame = tokio::time::timeout(IDLE_TIMEOUT, frames.recv()) => frame.ok().flatten(),
            // The peer never writes, so this is the end of the connection.
            _ = connection.read_u8() => None,
        };
        if next.is_none() {
            return Ok(());
        }
        while let Some((queued, frame)) = next {
            if frame.len() <= SMALL_FRAME_BYTES || queued.max(opened).elapsed() <= MAX_WAIT {
                batch.extend_from_slice(&(frame.len() as u32).to_be_bytes());
                batch.extend_from_slice(&frame);
            }
            next = if batch.len() < BATCH_BYTES { frames.try_recv().ok() } else { None };
        }
        connection.write_all(&batch).await?;
        connection.flush().await?;
        batch.clear();
    }
}
