//! Single probes. Each is repeated until it is answered or times out.

use crate::dns;
use gaggle_base::network::{CLUSTER_DOMAIN, DNS_ADDRESS};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::{sleep, timeout};

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const REPEAT_AFTER: Duration = Duration::from_millis(500);
/// Type 8 with its checksum, the identifier `gg` and sequence number 0.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0x90, 0x98, b'g', b'g', 0, 0];
const ECHO_REPLY: u8 = 0;
/// The API's default port, which a node's firewall usually opens.
const FALLBACK_PORT: u16 = 6443;
const FALLBACK_AFTER: Duration = Duration::from_secs(2);

async fn succeeds<F: Future<Output = io::Result<()>>>(attempt: impl Fn() -> F) -> bool {
    let repeated = async {
        while attempt().await.is_err() {
            sleep(REPEAT_AFTER).await;
        }
    };
    timeout(PROBE_TIMEOUT, repeated).await.is_ok()
}

/// Sends the request until a datagram passes `is_reply`.
async fn exchange(socket: UdpSocket, request: &[u8], is_reply: impl Fn(&[u8]) -> bool) -> io::Result<()> {
    let mut buffer = [0; 512];
    loop {
        socket.send(request).await?;
        while let Ok(length) = timeout(REPEAT_AFTER, socket.recv(&mut buffer)).await {
            if is_reply(&buffer[..length?]) {
                return Ok(());
            }
        }
    }
}

async fn ping(from: Ipv4Addr, to: Ipv4Addr) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(Protocol::ICMPV4))?;
    socket.bind(&SocketAddr::from((from, 0)).into())?;
    socket.connect(&SocketAddr::from((to, 0)).into())?;
    // A raw socket also receives the IP header.
    let is_reply = |packet: &[u8]| {
        packet.first().and_then(|first| packet.get(usize::from(first & 0xf) * 4)) == Some(&ECHO_REPLY)
    };
    exchange(UdpSocket::from_std(socket.into())?, &ECHO_REQUEST, is_reply).await
}

async fn connect(from: Ipv4Addr, to: SocketAddr) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    socket.connect(to).await.map(drop)
}

/// By ping or, since some desktops ignore that, by TCP. A refused connection is an answer too.
pub(crate) async fn host_answers(from: Ipv4Addr, to: Ipv4Addr) -> bool {
    let knock = || async {
        sleep(FALLBACK_AFTER).await;
        match connect(from, (to, FALLBACK_PORT).into()).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
            outcome => outcome,
        }
    };
    tokio::select! {
        true = succeeds(|| ping(from, to)) => true,
        true = succeeds(knock) => true,
        else => false,
    }
}

pub(crate) async fn port_accepts(from: Ipv4Addr, to: SocketAddr) -> bool {
    succeeds(|| connect(from, to)).await
}

pub(crate) async fn nameserver_answers(from: Ipv4Addr) -> bool {
    succeeds(|| async {
        let name = Name::from_ascii(format!("kubernetes.default.svc.{CLUSTER_DOMAIN}."))
            .map_err(io::Error::other)?;
        let mut request = Message::query();
        request.queries.push(Query::query(name, RecordType::A));
        let socket = UdpSocket::bind((from, 0)).await?;
        socket.connect((DNS_ADDRESS, dns::PORT)).await?;
        exchange(socket, &request.to_vec().map_err(io::Error::other)?, |reply| {
            Message::from_vec(reply).is_ok()
        })
        .await
    })
    .await
}
