//! The node's nameserver: it answers for the cluster domain and relays other queries to the desktop's resolvers.

pub mod zone;

use crate::ports::ACCEPT_BACKOFF;
use crate::services::Protocol;
use gaggle_base::network::{CLUSTER_DOMAIN, DNS_ADDRESS, Resolver};
use gaggle_common::tasks::supervised;
use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::SOA;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use rand::seq::SliceRandom;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use zone::{Lookup, Zone};

pub const PORT: u16 = 53;
const TTL_S: u32 = 1;
const MAX_DATAGRAM_BYTES: u16 = 4096;
/// Queries in progress, and open TCP connections; more are dropped.
const MAX_QUERIES: usize = 1024;
const MAX_CONNECTIONS: usize = 128;
const MAX_ALIASES: usize = 8;
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

type Zones = watch::Receiver<Arc<Zone>>;

/// Listens on free ports, since port 53 may be the owner's. It stops when dropped.
pub struct Server {
    pub udp: SocketAddrV4,
    pub tcp: SocketAddrV4,
    _tasks: JoinSet<()>,
}

impl Server {
    pub async fn start(address: Ipv4Addr, zones: Zones) -> io::Result<Self> {
        let (socket, listener) =
            (UdpSocket::bind((address, 0)).await?, TcpListener::bind((address, 0)).await?);
        let udp = SocketAddrV4::new(address, socket.local_addr()?.port());
        let tcp = SocketAddrV4::new(address, listener.local_addr()?.port());
        let mut tasks = JoinSet::new();
        tasks.spawn(supervised("DNS over UDP", serve_udp(Arc::new(socket), zones.clone())));
        tasks.spawn(supervised("DNS over TCP", serve_tcp(listener, zones)));
        Ok(Self { udp, tcp, _tasks: tasks })
    }
}

async fn serve_udp(socket: Arc<UdpSocket>, zones: Zones) {
    let (mut queries, mut buffer) = (JoinSet::new(), vec![0; MAX_DATAGRAM_BYTES.into()]);
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        while queries.try_join_next().is_some() {}
        if queries.len() < MAX_QUERIES {
            let (socket, zone, query) = (socket.clone(), zones.borrow().clone(), buffer[..length].to_vec());
            queries.spawn(async move {
                socket.send_to(&answer(&zone, &query, Protocol::Udp).await?, client).await.ok()
            });
        }
    }
}

async fn serve_tcp(listener: TcpListener, zones: Zones) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < MAX_CONNECTIONS {
            connections.spawn(serve_connection(stream, zones.clone()));
        }
    }
}

async fn serve_connection(mut stream: TcpStream, zones: Zones) -> io::Result<()> {
    loop {
        let query = timeout(IDLE_TIMEOUT, read_message(&mut stream)).await??;
        let zone = zones.borrow().clone();
        let response = answer(&zone, &query, Protocol::Tcp).await.ok_or(io::ErrorKind::InvalidData)?;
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

/// `None` if `bytes` is no query.
async fn answer(zone: &Zone, bytes: &[u8], protocol: Protocol) -> Option<Vec<u8>> {
    let request =
        Message::from_vec(bytes).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata = Metadata::response_from_request(&request.metadata);
    response.metadata.recursion_available = true;
    response.queries.clone_from(&request.queries);
    if request.edns.is_some() {
        response.edns.insert(Edns::new()).set_max_payload(MAX_DATAGRAM_BYTES);
    }
    response.metadata.response_code = match request.queries.as_slice() {
        _ if request.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
        [query] if matches!(zone.lookup(&query.name), Lookup::Outside) => {
            match relay(bytes, protocol).await {
                Some(relayed) => return Some(relayed),
                None => ResponseCode::ServFail,
            }
        }
        [query] => resolve(zone, query, &mut response).await,
        _ => ResponseCode::FormErr,
    };
    let encoded = response.to_vec().ok()?;
    if protocol == Protocol::Tcp || encoded.len() <= request.max_payload().into() {
        return Some(encoded);
    }
    // Clients that cannot retry over TCP still get some addresses.
    response.metadata.truncation = true;
    response.additionals.clear();
    loop {
        response.answers.truncate(response.answers.len() * 3 / 4);
        let encoded = response.to_vec().ok()?;
        if encoded.len() <= request.max_payload().into() || response.answers.is_empty() {
            return Some(encoded);
        }
    }
}

/// Answers a query for a name in the zone, following aliases.
async fn resolve(zone: &Zone, query: &Query, response: &mut Message) -> ResponseCode {
    response.metadata.authoritative = true;
    let mut name = query.name.clone();
    for _ in 0..MAX_ALIASES {
        let mut records = match zone.lookup(&name) {
            Lookup::Found(records) => records,
            Lookup::NoSuchName => {
                response.authorities.extend(start_of_authority());
                return ResponseCode::NXDomain;
            }
            Lookup::Outside => {
                let Some(outside) = ask_upstream(name, query.query_type).await else {
                    // The alias alone is still an answer.
                    return ResponseCode::NoError;
                };
                response.answers.extend(outside.answers);
                return outside.metadata.response_code;
            }
        };
        if let [RData::CNAME(alias)] = records.as_slice()
            && query.query_type != RecordType::CNAME
        {
            let owner = std::mem::replace(&mut name, alias.0.clone());
            response.answers.push(Record::from_rdata(owner, TTL_S, RData::CNAME(alias.clone())));
            continue;
        }
        records.retain(|record| [record.record_type(), RecordType::ANY].contains(&query.query_type));
        records.shuffle(&mut rand::rng());
        if records.is_empty() {
            response.authorities.extend(start_of_authority());
        }
        for record in records {
            if let RData::SRV(service) = &record
                && let Lookup::Found(addresses) = zone.lookup(&service.target)
            {
                let additional = |address| Record::from_rdata(service.target.clone(), TTL_S, address);
                response.additionals.extend(addresses.into_iter().map(additional));
            }
            response.answers.push(Record::from_rdata(name.clone(), TTL_S, record));
        }
        return ResponseCode::NoError;
    }
    ResponseCode::ServFail
}

/// It tells clients how long they may cache a negative answer.
fn start_of_authority() -> Option<Record> {
    let name = |host: &str| zone::absolute(&format!("{host}{CLUSTER_DOMAIN}"));
    let authority = SOA::new(name("ns.dns.")?, name("hostmaster.")?, 1, 7200, 1800, 86400, TTL_S);
    Some(Record::from_rdata(name("")?, TTL_S, RData::SOA(authority)))
}

async fn ask_upstream(name: Name, record_type: RecordType) -> Option<Message> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(Query::query(name, record_type));
    request.edns.insert(Edns::new()).set_max_payload(MAX_DATAGRAM_BYTES);
    Message::from_vec(&relay(&request.to_vec().ok()?, Protocol::Udp).await?).ok()
}

/// Asks from the desktop's own network namespace, where a stub resolver on loopback is reachable.
async fn relay(query: &[u8], protocol: Protocol) -> Option<Vec<u8>> {
    for server in Resolver::of_host().nameservers.into_iter().filter(|server| *server != DNS_ADDRESS) {
        let exchanged = timeout(UPSTREAM_TIMEOUT, exchange(SocketAddr::new(server, PORT), query, protocol));
        if let Ok(Ok(response)) = exchanged.await {
            return Some(response);
        }
    }
    None
}

async fn exchange(server: SocketAddr, query: &[u8], protocol: Protocol) -> io::Result<Vec<u8>> {
    if protocol == Protocol::Tcp {
        let mut stream = TcpStream::connect(server).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream).await;
    }
    let any =
        if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = vec![0; MAX_DATAGRAM_BYTES.into()];
    loop {
        let length = socket.recv(&mut response).await?;
        if response[..length].get(..2) == query.get(..2) {
            response.truncate(length);
            return Ok(response);
        }
    }
}
