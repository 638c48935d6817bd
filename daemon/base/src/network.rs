//! The pod network as the node agent uses it, and the desktop's resolver settings.

use crate::web::Reach;
use k8s_openapi::api::core::v1::Pod;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// The DNS suffix of Services and pods.
pub const CLUSTER_DOMAIN: &str = "cluster.local";
/// Pods' nameserver. Each node answers for its own pods.
pub const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);
/// The Service `default/kubernetes`. It leads to the API of the client's own node.
pub const API_SERVICE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 96, 0, 1)), 443);

/// Where every node serves Argo's REST API and the dashboard.
pub const ARGO_PORT: u16 = 2746;

/// Whether `address` is in the /24 that begins at `subnet`.
pub fn in_subnet(subnet: Ipv4Addr, address: Ipv4Addr) -> bool {
    subnet.octets()[..3] == address.octets()[..3]
}

/// The pod network on this node, as the agent uses it.
#[async_trait::async_trait]
pub trait PodNetwork: Send + Sync + 'static {
    /// The first address of this node's /24; `None` while new pods must use Docker's bridge.
    fn subnet(&self) -> watch::Receiver<Option<Ipv4Addr>>;

    /// Holds a free address until [`Self::release`]. An attached address stays taken while its namespace exists.
    fn reserve(&self) -> io::Result<Ipv4Addr>;

    /// Ends a reservation made by [`Self::reserve`].
    fn release(&self, address: Ipv4Addr);

    /// Connects a pod's network namespace, unless it is connected. The pod's policies apply on return.
    async fn attach(&self, pod: (&str, &str), address: Ipv4Addr, namespace: File) -> io::Result<()>;

    /// Gives the pod network up for new pods. `gaggle status` shows the reason.
    fn disable(&self, reason: String);

    /// What a pod on this node would reach. It need not exist. `None` while new pods use Docker's bridge.
    fn reach(self: Arc<Self>, _pod: Arc<Pod>) -> Option<Arc<dyn Reach>> {
        None
    }
}

/// The contents of a `resolv.conf`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolver {
    /// From the `nameserver` lines, in order.
    pub nameservers: Vec<IpAddr>,
    /// From the last `search` or `domain` line.
    pub searches: Vec<String>,
    /// The words of all `options` lines, such as `ndots:5`.
    pub options: Vec<String>,
}

impl Resolver {
    /// The desktop's current settings; empty if it has none.
    pub fn of_host() -> Self {
        Self::read("/etc/resolv.conf")
    }

    /// Parses the file. An unreadable one counts as empty.
    pub fn read(path: &str) -> Self {
        let mut resolver = Self::default();
        for line in std::fs::read_to_string(path).unwrap_or_default().lines() {
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
            match words.next() {
                Some("nameserver") => {
                    resolver.nameservers.extend(words.next().and_then(|word| word.parse::<IpAddr>().ok()));
                }
                Some("search" | "domain") => {
                    resolver.searches = words.filter(|word| *word != ".").map(str::to_owned).collect();
                }
                Some("options") => resolver.options.extend(words.map(str::to_owned)),
                _ => {}
            }
        }
        resolver
    }
}
