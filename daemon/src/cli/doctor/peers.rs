//! Checks of each port of each other node, and of its clock.
//!
//! A running daemon knows the members and their ports. Other nodes come from the saved peers, `--peer` and mDNS, and
//! are expected to use the default data and API ports.

use super::machine::SYNCHRONISE;
use super::{Finding, Verdict};
use crate::node::datadir::{peek_key, peek_remembered};
use crate::node::firewall;
use crate::node::options::{DEFAULT_API_PORT, DEFAULT_PEER_PORT, UpOptions};
use crate::remote::checkup::Peer;
use crate::remote::data_port::DEFAULT_DATA_PORT;
use futures::StreamExt;
use gaggle_gossip::identity::ClusterKey;
use gaggle_gossip::transport::{find_nodes, holds_key};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::net::TcpStream;

const SEARCH_FOR: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const NODES_AT_ONCE: usize = 64;
/// Beyond this, tokens expire and CronJobs start noticeably early or late.
const MAX_SKEW_MS: i64 = 5_000;

/// `members`: the running daemon's, if there is one.
pub(super) async fn check(options: &UpOptions, members: Option<Vec<Peer>>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut named = Vec::new();
    for peer in &options.peers {
        match tokio::net::lookup_host((peer.host.as_str(), peer.port)).await.map(|mut found| found.next()) {
            Ok(Some(address)) => named.push(address.to_string()),
            _ => findings
                .push(Verdict::Fail.on(&peer.host, "the name does not resolve: give --peer its IP address")),
        }
    }
    let saved = saved_addresses(&peek_remembered(&options.data_dir).peers);
    let mut nodes = members.unwrap_or_default();
    for node in &mut nodes {
        node.peer_port = node.peer_port.or_else(|| Some(saved.get(&node.id)?.port()));
    }
    if nodes.is_empty() {
        named.extend(saved.values().map(ToString::to_string));
    }
    let found: Vec<SocketAddr> = find_nodes(&named, None, SEARCH_FOR).collect().await;
    for address in found.into_iter().filter(|address| !is_own(address.ip())) {
        if nodes.iter().all(|node| node.address != Some(address.ip())) {
            let (name, peer_port) = (address.ip().to_string(), Some(address.port()));
            nodes.push(Peer {
                name,
                address: Some(address.ip()),
                peer_port,
                api_port: DEFAULT_API_PORT,
                ..Peer::default()
            });
        }
    }
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    if nodes.is_empty() {
        let text = "no other node found. If one is on, run `gaggle doctor` there to check its firewall. If the network \
                    passes no multicast, name it with --peer HOST";
        findings.push(Verdict::Warn.on("peers", text));
    }
    let key = peek_key(&options.data_dir);
    let checks =
        futures::stream::iter(&nodes).map(|node| check_node(node, key.as_ref(), nodes.iter().any(is_member)));
    findings.extend(checks.buffered(NODES_AT_ONCE).concat().await);
    findings
}

fn is_member(node: &Peer) -> bool {
    !node.id.is_empty()
}

fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// By peer ID, its last confirmed address that is not also one of this machine's, as Docker's bridge is.
fn saved_addresses(saved: &[String]) -> BTreeMap<String, SocketAddr> {
    let parse = |text: &String| match text.split('/').collect::<Vec<_>>()[..] {
        ["", _, ip, "tcp", port, "p2p", id] => {
            Some((id.to_owned(), SocketAddr::new(ip.parse().ok()?, port.parse().ok()?)))
        }
        _ => None,
    };
    saved.iter().filter_map(parse).filter(|(_, address)| !is_own(address.ip())).collect()
}

async fn connect(address: SocketAddr) -> io::Result<()> {
    tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await?.map(drop)
}

async fn check_node(node: &Peer, key: Option<&ClusterKey>, has_members: bool) -> Vec<Finding> {
    let mut findings = match check_route(node) {
        Some(finding) => vec![finding],
        None => check_ports(node, key, has_members).await,
    };
    if let Some(ahead_ms) = node.clock_ahead_ms.filter(|ms| ms.abs() > MAX_SKEW_MS) {
        let (seconds, way) = (ahead_ms.abs() / 1000, if ahead_ms > 0 { "ahead of" } else { "behind" });
        let text = format!("its clock is {seconds} s {way} this one: run `{SYNCHRONISE}` on both");
        findings.push(Verdict::Fail.on(&node.name, text));
    }
    findings
}

/// For a node whose ports need not be open, or cannot be probed from here.
fn check_route(node: &Peer) -> Option<Finding> {
    let has_answered = node.clock_ahead_ms.is_some();
    let has_our_address = node.address.is_some_and(is_own);
    let (verdict, text) = match &node.relay {
        Some(relay) if node.is_guest || has_our_address => {
            (Verdict::Ok, format!("it answers through {relay}"))
        }
        Some(relay) => (
            Verdict::Warn,
            format!(
                "it answers only through {relay}. Unless it is behind NAT, open the firewall here or there"
            ),
        ),
        None if has_answered && (node.is_guest || node.is_behind_nat) => {
            (Verdict::Ok, "it is connected, and needs no open port".to_owned())
        }
        None if node.is_guest => (Verdict::Ok, "this guest is away".to_owned()),
        None if has_our_address && !has_answered && node.peer_port.is_none() => (
            Verdict::Fail,
            "it does not answer, and its address is also this machine's. Give both a --peer that they reach"
                .to_owned(),
        ),
        None => return None,
    };
    Some(verdict.on(&node.name, text))
}

async fn check_ports(node: &Peer, key: Option<&ClusterKey>, has_members: bool) -> Vec<Finding> {
    let name = node.name.as_str();
    let Some(ip) = node.address else {
        return vec![Verdict::Fail.on(name, "it announces no address: check its network")];
    };
    let (peer_port, data_port) =
        (node.peer_port.unwrap_or(DEFAULT_PEER_PORT), node.data_port.unwrap_or(DEFAULT_DATA_PORT));
    let same_key = async {
        match key {
            Some(key) => holds_key((ip, peer_port).into(), key).await,
            None => connect((ip, peer_port).into()).await.map(|()| true),
        }
    };
    let (same_key, data, api) =
        tokio::join!(same_key, connect((ip, data_port).into()), connect((ip, node.api_port).into()));
    if matches!(same_key, Ok(false)) {
        // Next to a working cluster, it is probably a neighbour's.
        let verdict = if has_members && !is_member(node) { Verdict::Warn } else { Verdict::Fail };
        let text = "it uses another passphrase. If it belongs with this node, run `gaggle up` with the right one on \
                    whichever is wrong";
        return vec![verdict.on(name, text)];
    }
    // Nodes work together without each other's API, and a port that was only guessed proves little by being closed.
    let ports = [
        ("cluster", peer_port, same_key.map(drop), true),
        ("data", data_port, data, node.data_port.is_some()),
        ("API", node.api_port, api, false),
    ];
    let mut findings = Vec::new();
    let (mut open, mut closed, mut reasons, mut verdict) =
        (Vec::new(), Vec::new(), Vec::new(), Verdict::Warn);
    for (role, port, outcome, must_listen) in ports {
        let Err(error) = outcome else {
            open.push(format!("{port} ({role})"));
            continue;
        };
        if must_listen || (role != "API" && error.kind() != ErrorKind::ConnectionRefused) {
            verdict = Verdict::Fail;
        }
        closed.push(port);
        reasons.push(format!("{role} port {port} ({})", error.kind()));
    }
    if !open.is_empty() {
        findings.push(Verdict::Ok.on(name, format!("{ip} answers on {}", open.join(", "))));
    }
    if !closed.is_empty() {
        let text = format!(
            "{ip} does not answer on its {}. If gaggle runs there and listens on that address, run one of these on it:\n{}",
            reasons.join(", "),
            firewall::remote_instructions(&closed)
        );
        findings.push(verdict.on(name, text));
    }
    findings
}
