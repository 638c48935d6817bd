//! The node's nameserver: it answers for the cluster domain and relays other queries to the desktop's resolvers.

mod answer;
mod upstream;
pub(crate) mod zone;

use crate::ports::ACCEPT_BACKOFF;
use crate::services::Protocol;
use answer::answer;
use gaggle_common::tasks::supervised;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use upstream::Upstreams;
use zone::Zone;

pub(crate) const PORT: u16 = 53;
const MAX_DATAGRAM_BYTES: u16 = 4096;
/// Queries in progress, and open TCP connections; more are dropped.
const MAX_QUERIES: usize = 1024;
const MAX_CONNECTIONS: usize = 128;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

type Zones = watch::Receiver<Arc<Zone>>;

/// Listens on free ports, since port 53 may be the owner's. It stops when dropped.
pub(crate) struct Server {
    pub(crate) udp: SocketAddrV4,
    pub tcp: SocketAddrV4,
    _tasks: JoinSet<()>,
}

impl Server {
    pub(crate) async fn start(address: Ipv4Addr, zones: Zones) -> io::Result<Self> {
        let (socket, listener) =
            (UdpSocket::bind((address, 0)).await?, TcpListener::bind((address, 0)).await?);
        let udp = SocketAddrV4::new(address, socket.local_addr()?.port());
        let tcp = SocketAddrV4::new(address, listener.local_addr()?.port());
        let upstreams = Arc::new(Upstreams::default());
        let mut tasks = JoinSet::new();
        tasks
            .spawn(supervised("DNS over UDP", serve_udp(Arc::new(socket), zones.clone(), upstreams.clone())));
        tasks.spawn(supervised("DNS over TCP", serve_tcp(listener, zones, upstreams)));
        Ok(Self { udp, tcp, _tasks: tasks })
    }
}

async fn serve_udp(socket: Arc<UdpSocket>, zones: Zones, upstreams: Arc<Upstreams>) {
    let (mut queries, mut buffer) = (JoinSet::new(), vec![0; MAX_DATAGRAM_BYTES.into()]);
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        while queries.try_join_next().is_some() {}
        if queries.len() < MAX_QUERIES {
            let (socket, zone, query) = (socket.clone(), zones.borrow().clone(), buffer[..length].to_vec());
            let upstreams = upstreams.clone();
            queries.spawn(async move {
                socket.send_to(&answer(&zone, &upstreams, &query, Protocol::Udp).await?, client).await.ok()
            });
        }
    }
}

async fn serve_tcp(listener: TcpListener, zones: Zones, upstreams: Arc<Upstreams>) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < MAX_CONNECTIONS {
            connections.spawn(serve_connection(stream, zones.clone(), upstreams.clone()));
        }
    }
}

async fn serve_connection(mut stream: TcpStream, zones: Zones, upstreams: Arc<Upstreams>) -> io::Result<()> {
    loop {
        let query = timeout(IDLE_TIMEOUT, read_message(&mut stream)).await??;
        let zone = zones.borrow().clone();
        let response =
            answer(&zone, &upstreams, &query, Protocol::Tcp).await.ok_or(io::ErrorKind::InvalidData)?;
        timeout(IDLE_TIMEOUT, write_message(&mut stream, &response)).await??;
    }
}

async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
