//! Sockets that hold the node's published ports, so that a port of the desktop's owner is never taken over.
//!
//! The rules translate connections before they reach these sockets, except those to loopback, which are relayed.

use crate::lock;
use crate::services::{Entry, Frontend, Protocol};
use gaggle_base::network::ARGO_PORT;
use gaggle_common::tasks;
use gaggle_sched::state::Key;
use rand::seq::IndexedRandom;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// Relayed connections per port; more are closed.
const MAX_RELAYS: usize = 1024;
pub(crate) const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

type Targets = Arc<Mutex<Vec<SocketAddrV4>>>;

/// A task that owns a listening socket.
pub(crate) struct Listening(pub JoinHandle<()>);

impl Listening {
    /// Returns when the port is free.
    pub(crate) async fn close(mut self) {
        self.0.abort();
        let _ = (&mut self.0).await;
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.0.abort();
    }
}

enum Held {
    Tcp(Listening, Targets),
    Udp { _socket: UdpSocket },
}

#[derive(Default)]
pub(crate) struct Ports(BTreeMap<(Protocol, SocketAddrV4), Held>);

impl Ports {
    /// Holds the ports of `frontends`, and removes those whose port is taken. Returns them with the reason.
    ///
    /// An external IP that is the address of another of the `nodes` is left to that node, which knows its taken ports.
    pub(crate) async fn hold(
        &mut self,
        frontends: &mut Vec<Frontend>,
        nodes: &BTreeSet<Ipv4Addr>,
    ) -> Vec<(Key, String)> {
        let place = |frontend: &Frontend| match frontend.entry {
            Entry::Node(address) | Entry::External(address) => {
                Some((frontend.protocol, SocketAddrV4::new(address, frontend.port)))
            }
            Entry::Cluster(_) => None,
        };
        let wanted: BTreeSet<_> = frontends.iter().filter_map(place).collect();
        let unwanted: Vec<_> = self.0.keys().filter(|held| !wanted.contains(held)).copied().collect();
        for held in unwanted {
            if let Some(Held::Tcp(listening, _)) = self.0.remove(&held) {
                listening.close().await;
            }
        }
        let (mut owners, mut refused) = (BTreeMap::new(), Vec::new());
        for frontend in std::mem::take(frontends) {
            let Some(place) = place(&frontend) else {
                frontends.push(frontend);
                continue;
            };
            let is_local = || UdpSocket::bind((*place.1.ip(), 0)).is_ok();
            if matches!(frontend.entry, Entry::External(address) if nodes.contains(&address)) && !is_local() {
                continue;
            }
            let held = match owners.get(&place) {
                Some(owner) => Err(format!("{owner} has it")),
                // The daemon's other ports are bound before any Service is published.
                None if (place.0, frontend.port) == (Protocol::Tcp, ARGO_PORT) && is_local() => {
                    Err("gaggle serves Argo's API there".to_owned())
                }
                None => match self.take(place, &frontend.endpoints).await {
                    // An external IP need not be this node's.
                    Err(error)
                        if error.kind() == io::ErrorKind::AddrNotAvailable
                            && matches!(frontend.entry, Entry::External(_)) =>
                    {
                        Ok(())
                    }
                    taken => taken.map_err(|error| error.to_string()),
                },
            };
            match held {
                Ok(()) => {
                    owners.insert(place, frontend.owner.clone());
                    frontends.push(frontend);
                }
                Err(why) => {
                    refused.push((frontend.owner, format!("{} port {}: {why}", place.0, frontend.port)))
                }
            }
        }
        refused
    }

    async fn take(&mut self, place: (Protocol, SocketAddrV4), endpoints: &[SocketAddrV4]) -> io::Result<()> {
        let held = match (self.0.remove(&place), place.0) {
            (Some(held), _) => held,
            (None, Protocol::Udp) => Held::Udp { _socket: UdpSocket::bind(place.1)? },
            (None, Protocol::Tcp) => {
                let (listener, targets) = (TcpListener::bind(place.1).await?, Targets::default());
                Held::Tcp(
                    Listening(tasks::spawn("port relay", relay_forever(listener, targets.clone()))),
                    targets,
                )
            }
        };
        if let Held::Tcp(_, targets) = &held {
            *lock(targets) = endpoints.to_vec();
        }
        self.0.insert(place, held);
        Ok(())
    }
}

async fn relay_forever(listener: TcpListener, targets: Targets) {
    let mut relays = JoinSet::new();
    loop {
        let Ok((mut client, from)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        while relays.try_join_next().is_some() {}
        let target = lock(&targets).choose(&mut rand::rng()).copied();
        if let Some(target) = target.filter(|_| from.ip().is_loopback() && relays.len() < MAX_RELAYS) {
            relays.spawn(async move {
                let mut server = TcpStream::connect(target).await?;
                client.set_nodelay(true).and(server.set_nodelay(true))?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    }
}
