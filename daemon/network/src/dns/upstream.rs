//! Queries to the desktop's resolvers. They leave from its own network namespace, where a stub on loopback is reachable.
//!
//! Servers are asked in the order of `resolv.conf`, since only the first may know the site's names. The next is asked when
//! one fails or is slow; a slow one may still answer.

use super::{MAX_DATAGRAM_BYTES, PORT, read_message, write_message};
use crate::lock;
use crate::services::Protocol;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gaggle_base::network::{DNS_ADDRESS, Resolver};
use hickory_proto::op::ResponseCode;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout_at};

/// A pod gives up after 5 s, and the next server must have answered by then.
const ASK_NEXT_AFTER: Duration = Duration::from_secs(3);
/// The default and the maximum of `options timeout:` in `resolv.conf`.
const DEFAULT_TIMEOUT_S: u64 = 5;
const MAX_TIMEOUT_S: u64 = 30;
const DEMOTED_FOR: Duration = Duration::from_secs(60);
/// After these, glibc tries the next server.
const FAILURES: [ResponseCode; 3] = [ResponseCode::ServFail, ResponseCode::NotImp, ResponseCode::Refused];

/// The servers that are asked last, each with the time at which it did not answer.
#[derive(Default)]
pub(super) struct Upstreams(Mutex<HashMap<IpAddr, Instant>>);

impl Upstreams {
    /// `None` if no server answers.
    pub(super) async fn ask(&self, query: &[u8], protocol: Protocol) -> Option<Vec<u8>> {
        self.ask_each(Resolver::of_host(), |server| exchange(SocketAddr::new(server, PORT), query, protocol))
            .await
    }

    async fn ask_each<F>(&self, resolver: Resolver, exchange: impl Fn(IpAddr) -> F) -> Option<Vec<u8>>
    where
        F: Future<Output = io::Result<Vec<u8>>>,
    {
        let stated =
            resolver.options.iter().rev().find_map(|option| option.strip_prefix("timeout:")?.parse().ok());
        let timeout = Duration::from_secs(stated.unwrap_or(0).clamp(DEFAULT_TIMEOUT_S, MAX_TIMEOUT_S));
        let servers = self.order(resolver.nameservers);
        let mut pending = FuturesUnordered::new();
        let mut failure = None;
        for (index, &server) in servers.iter().enumerate() {
            let is_last = index + 1 == servers.len();
            let deadline = Instant::now() + if is_last { timeout } else { ASK_NEXT_AFTER };
            let exchanged = exchange(server);
            pending.push(async move { (server, exchanged.await) });
            loop {
                let Ok(next) = timeout_at(deadline, pending.next()).await else {
                    lock(&self.0).insert(server, Instant::now());
                    break;
                };
                let Some((from, response)) = next else { break };
                if let Ok(response) = response {
                    lock(&self.0).remove(&from);
                    if !is_failure(&response) {
                        return Some(response);
                    }
                    failure = Some(response);
                }
                if from == server && !is_last {
                    break;
                }
            }
        }
        failure
    }

    fn order(&self, mut servers: Vec<IpAddr>) -> Vec<IpAddr> {
        let mut demoted = lock(&self.0);
        demoted.retain(|_, since| since.elapsed() < DEMOTED_FOR);
        servers.retain(|server| *server != DNS_ADDRESS);
        servers.sort_by_key(|server| demoted.contains_key(server));
        servers
    }
}

/// The response code is the low half of the header's fourth byte.
fn is_failure(response: &[u8]) -> bool {
    response.get(3).is_none_or(|flags| FAILURES.iter().any(|code| code.low() == flags & 0xf))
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

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: u64 = 1_000_000;
    const FOUND: Option<ResponseCode> = Some(ResponseCode::NoError);

    /// Each server takes some milliseconds, and then has this response or is unreachable. Returns the index of the server
    /// whose response counts, and the milliseconds until then.
    async fn ask(
        upstreams: &Upstreams,
        options: &str,
        servers: &[(u64, Option<ResponseCode>)],
    ) -> (Option<u8>, u128) {
        let nameservers = (0..servers.len() as u8).map(|index| IpAddr::from([192, 0, 2, index])).collect();
        let resolver = Resolver { nameservers, options: vec![options.into()], ..Resolver::default() };
        let began = Instant::now();
        let response = upstreams.ask_each(resolver, |server| async move {
            let IpAddr::V4(server) = server else { unreachable!() };
            let index = server.octets()[3];
            let (millis, code) = servers[usize::from(index)];
            tokio::time::sleep(Duration::from_millis(millis)).await;
            Ok(vec![index, 0, 0x80, code.ok_or(io::ErrorKind::ConnectionRefused)?.low()])
        });
        (response.await.map(|response| response[0]), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_server_that_can_answer_counts() {
        let [refused, failed, absent] =
            [ResponseCode::Refused, ResponseCode::ServFail, ResponseCode::NXDomain].map(Some);
        for (servers, options, expected) in [
            (&[(0, refused), (0, failed), (0, None), (0, FOUND)][..], "", (Some(3), 0)),
            (&[(0, absent), (0, FOUND)], "", (Some(0), 0)),
            (&[(2500, FOUND), (0, absent)], "", (Some(0), 2500)),
            (&[(4000, FOUND), (0, refused)], "", (Some(0), 4000)),
            (&[(4900, FOUND)], "", (Some(0), 4900)),
            (&[(7000, FOUND)], "", (None, 5000)),
            (&[(7000, FOUND)], "timeout:8", (Some(0), 7000)),
            (&[(0, refused), (0, None)], "", (Some(0), 0)),
            (&[], "", (None, 0)),
        ] {
            assert_eq!(ask(&Upstreams::default(), options, servers).await, expected, "{servers:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_server_is_asked_last_for_a_while() {
        let upstreams = Upstreams::default();
        let silent = [(NEVER, FOUND), (0, FOUND)];
        assert_eq!(ask(&upstreams, "", &silent).await, (Some(1), 3000));
        assert_eq!(ask(&upstreams, "", &silent).await, (Some(1), 0));
        tokio::time::sleep(DEMOTED_FOR).await;
        assert_eq!(ask(&upstreams, "", &[(0, FOUND), (0, FOUND)]).await, (Some(0), 0));
    }
}
