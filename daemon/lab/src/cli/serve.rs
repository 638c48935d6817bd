//! The lab's owner: when this process ends, the lab is removed.
//!
//! The lab's network has no link to the machine's. This process forwards two things between them: the API, from a
//! loopback port to a node with quorum, and the machine's Docker, from which the nodes take images. TLS and tokens pass
//! through, so the port authenticates as a node does.

use crate::bench::Bench;
use crate::cluster::Cluster;
use anyhow::Result;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, UnixListener, UnixStream};

/// In the cluster's directory.
pub(crate) const ADDRESS_FILE: &str = "api-address";
pub(crate) const DOCKER_SOCKET: &str = "machine-docker.sock";
/// After an error of `accept`, such as a lack of descriptors.
const RETRY: Duration = Duration::from_secs(1);

/// The socket of the machine's Docker.
pub(crate) fn machine_docker() -> PathBuf {
    let host = std::env::var("DOCKER_HOST").unwrap_or_default();
    if host.is_empty() { "/var/run/docker.sock".into() } else { host.trim_start_matches("unix://").into() }
}

pub(super) fn run(dir: &Path) -> Result<()> {
    // Both live as long as the process.
    let bench = Box::leak(Box::new(Bench::attach(dir)?));
    let router = &*Box::leak(Box::new(Router { cluster: Cluster::attach(bench)?, last: Mutex::new(1) }));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let api = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let docker = UnixListener::bind(dir.join(DOCKER_SOCKET))?;
        std::fs::write(dir.join(ADDRESS_FILE), format!("{}\n", api.local_addr()?))?;
        loop {
            let accepted = tokio::select! {
                client = api.accept() => client.map(|(client, _)| drop(tokio::spawn(forward_api(router, client)))),
                node = docker.accept() => node.map(|(node, _)| drop(tokio::spawn(forward_docker(node)))),
            };
            if let Err(error) = accepted {
                eprintln!("cannot accept a connection: {error}");
                tokio::time::sleep(RETRY).await;
            }
        }
    })
}

struct Router {
    cluster: Cluster<'static>,
    /// Clients stay with one node while it has quorum, so that they read their own writes.
    last: Mutex<usize>,
}

impl Router {
    /// Connects to a node with quorum, or else to one that answers.
    fn connect(&self) -> Option<TcpStream> {
        let last = *self.last.lock().ok()?;
        let mut nodes = self.cluster.nodes();
        nodes.rotate_left(last - 1);
        let mut fallback = None;
        for node in nodes.into_iter().filter(|node| !self.cluster.bench.desktop(*node).is_suspended()) {
            let Ok(status) = self.cluster.access.status(node) else { continue };
            if status.quorum {
                *self.last.lock().ok()? = node;
                return self.cluster.access.dial(node).ok();
            }
            fallback.get_or_insert(node);
        }
        self.cluster.access.dial(fallback?).ok()
    }
}

/// An error reaches the client as a closed connection.
async fn forward_api(router: &'static Router, mut client: tokio::net::TcpStream) -> Option<()> {
    let node = tokio::task::spawn_blocking(|| router.connect()).await.ok()??;
    node.set_nonblocking(true).ok()?;
    client.set_nodelay(true).ok()?;
    copy_bidirectional(&mut client, &mut tokio::net::TcpStream::from_std(node).ok()?).await.ok().map(drop)
}

async fn forward_docker(mut node: UnixStream) -> std::io::Result<()> {
    copy_bidirectional(&mut node, &mut UnixStream::connect(machine_docker()).await?).await.map(drop)
}
