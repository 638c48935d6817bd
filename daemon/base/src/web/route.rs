//! Where a request may go: the addresses of its host, the proxy, and the limits of a workflow.
//!
//! A name is resolved once, and the connection is made to the addresses that were checked.

use super::Error;
use axum::http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use url::{Host, Url};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Behind a proxy, a desktop may have no working resolver.
const LOOKUP_TIMEOUT_WITH_PROXY: Duration = Duration::from_secs(3);
/// The metadata service of EC2, which has no link-local address in IPv6.
const EC2_METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

/// The cluster as one pod sees it.
pub trait Reach: Send + Sync {
    /// Looks a host name up with the pod's search domains.
    fn lookup(&self, host: &str) -> Result<Name, Error>;

    /// Applies the NetworkPolicies to a TCP connection. `None` is a destination that only the proxy can resolve.
    fn admit(&self, to: Option<SocketAddr>) -> Result<Way, Error>;
}

/// What the cluster knows of a host name.
#[derive(Debug, PartialEq, Eq)]
pub enum Name {
    /// The host is already resolved, to these addresses.
    Cluster(Vec<IpAddr>),
    /// The name for the desktop's resolver. An ExternalName Service changes it.
    Outside(String),
}

/// How an admitted destination is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Like any host outside the cluster: through a proxy, if one applies.
    Outside,
    /// Never through a proxy. An isolated pod accepts the connection only from `source`.
    Cluster {
        /// The local address to connect from; `None` leaves it to the kernel.
        source: Option<Ipv4Addr>,
    },
}

/// On whose behalf requests are made.
#[derive(Clone)]
pub enum Origin {
    /// A command on the user's own machine. It may reach any address.
    User,
    /// A workflow, with `None` on a node that has no pod network.
    Workflow(Option<Arc<dyn Reach>>),
}

/// Whether workflows may connect to a node's loopback. Its owner decides. Link-local addresses are always refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Loopback {
    /// Workflows cannot reach it.
    #[default]
    Refused,
    /// Workflows may reach the services that listen there.
    Allowed,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Route {
    Direct { addresses: Vec<SocketAddr>, source: Option<Ipv4Addr> },
    Proxy { uri: Uri, authorization: Option<HeaderValue> },
}

/// Whether the address leads to the desktop itself or to its link, which a pod cannot reach.
fn is_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            // Linux connects 0.0.0.0 to the loopback.
            v4.octets()[0] == 0
                || v4.is_loopback()
                || v4.is_link_local()
                || v4.is_multicast()
                || v4.is_broadcast()
        }
        IpAddr::V6(v6) => {
            // `to_ipv4` covers the mapped and the compatible form, and with them `::` and `::1`.
            let is_nat64 = v6.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0];
            let embedded = v6.to_ipv4().or(is_nat64.then(|| Ipv4Addr::from_bits(v6.to_bits() as u32)));
            embedded.is_some_and(|v4| is_local(v4.into()))
                || v6.is_unicast_link_local()
                || v6.is_multicast()
                || v6 == EC2_METADATA
        }
    }
}

/// What is known of a URL's host.
struct Destination<'a> {
    host: &'a str,
    /// Without a proxy, an error ends the request.
    addresses: Result<Vec<SocketAddr>, Error>,
}

impl Origin {
    pub(super) async fn route(
        &self,
        url: &Url,
        proxies: &Matcher,
        loopback: Loopback,
    ) -> Result<Route, Error> {
        let (Some(host), Some(port), "http" | "https") =
            (url.host(), url.port_or_known_default(), url.scheme())
        else {
            return Err(Error::Failed("the URL must begin with http:// or https://".into()));
        };
        let name = match (&host, self) {
            (Host::Ipv4(address), _) => Name::Cluster(vec![(*address).into()]),
            (Host::Ipv6(address), _) => Name::Cluster(vec![(*address).into()]),
            // A proxy may know these names even if the desktop's resolver does not (RFC 6761).
            (Host::Domain(name), Self::Workflow(_))
                if name.trim_end_matches('.').rsplit('.').next() == Some("localhost") =>
            {
                Name::Cluster(vec![Ipv4Addr::LOCALHOST.into()])
            }
            (Host::Domain(name), Self::Workflow(Some(reach))) => reach.lookup(name)?,
            (Host::Domain(name), _) => Name::Outside((*name).into()),
        };
        let is_known_to_proxy = match (&host, &name) {
            (Host::Domain(given), name) => matches!(name, Name::Outside(name) if name == given),
            _ => true,
        };
        let uri = url.origin().ascii_serialization().parse().ok().filter(|_| is_known_to_proxy);
        let proxy = uri.and_then(|uri| proxies.intercept(&uri));
        let proxy = proxy.map(|proxy| Route::Proxy {
            uri: proxy.uri().clone(),
            authorization: proxy.basic_auth().cloned(),
        });
        let addresses = match name {
            Name::Cluster(addresses) => {
                Ok(addresses.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
            }
            Name::Outside(name) if proxy.is_some() => resolve(&name, port, LOOKUP_TIMEOUT_WITH_PROXY).await,
            Name::Outside(name) => resolve(&name, port, LOOKUP_TIMEOUT).await,
        };
        self.choose(Destination { host: &host.to_string(), addresses }, proxy, loopback)
    }

    fn choose(&self, to: Destination, proxy: Option<Route>, loopback: Loopback) -> Result<Route, Error> {
        let addresses = match (to.addresses, &proxy) {
            (Ok(addresses), _) => addresses,
            (Err(error), None) => return Err(error),
            (Err(_), Some(proxy)) => return self.admit(to.host, None, loopback).map(|_| proxy.clone()),
        };
        let mut admitted = Vec::new();
        let mut refusal = None;
        let mut way = Way::Outside;
        for address in addresses {
            let address = SocketAddr::new(address.ip().to_canonical(), address.port());
            match self.admit(to.host, Some(address), loopback) {
                Ok(found) => {
                    admitted.push(address);
                    if !matches!(way, Way::Cluster { source: Some(_) }) && found != Way::Outside {
                        way = found;
                    }
                }
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        match (way, proxy, refusal) {
            (_, _, Some(refusal)) if admitted.is_empty() => Err(refusal),
            (Way::Cluster { source }, ..) => Ok(Route::Direct { addresses: admitted, source }),
            (Way::Outside, None, _) => Ok(Route::Direct { addresses: admitted, source: None }),
            // The proxy resolves the name again, and may choose any of its addresses.
            (Way::Outside, Some(_), Some(refusal)) => Err(refusal),
            (Way::Outside, Some(proxy), None) => Ok(proxy),
        }
    }

    fn admit(&self, host: &str, to: Option<SocketAddr>, loopback: Loopback) -> Result<Way, Error> {
        let local = to.map(|to| to.ip()).filter(|address| is_local(*address));
        match (self, local) {
            // The proxy's loopback is not the user's.
            (Self::User, Some(_)) => Ok(Way::Cluster { source: None }),
            (Self::Workflow(_), Some(address)) if address.is_loopback() => match loopback {
                Loopback::Allowed => Ok(Way::Cluster { source: None }),
                Loopback::Refused => Err(Error::Forbidden(format!(
                    "a workflow cannot reach {host}, since {address} is a loopback address: use a Service or an \
                     address on the network, or start the node with --workflow-loopback"
                ))),
            },
            (Self::Workflow(_), Some(address)) => Err(Error::Forbidden(format!(
                "a workflow cannot reach {host}, since {address} is a loopback or link-local address: use a Service, or \
                 an address on the network"
            ))),
            (Self::Workflow(Some(reach)), None) => reach.admit(to),
            (_, None) => Ok(Way::Outside),
        }
    }
}

async fn resolve(name: &str, port: u16, limit: Duration) -> Result<Vec<SocketAddr>, Error> {
    let found = tokio::time::timeout(limit, tokio::net::lookup_host((name, port))).await;
    match found.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(addresses) => Ok(addresses.collect()),
        // A resolver that is cut off may deny a name that exists, and a Service may be created later.
        Err(error) => Err(Error::Unavailable(format!("cannot resolve {name}: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `web` is a Service, and the policies forbid 192.0.2.9 and what cannot be resolved.
    struct Isolated;

    impl Reach for Isolated {
        fn lookup(&self, host: &str) -> Result<Name, Error> {
            Ok(if host == "web" {
                Name::Cluster(vec![[10, 96, 1, 1].into()])
            } else {
                Name::Outside(host.into())
            })
        }

        fn admit(&self, to: Option<SocketAddr>) -> Result<Way, Error> {
            match to.map(|to| to.ip().to_string()).as_deref() {
                Some("10.96.1.1") => Ok(Way::Cluster { source: None }),
                Some("192.0.2.9") | None => Err(Error::Forbidden("policy".into())),
                Some(_) => Ok(Way::Outside),
            }
        }
    }

    fn proxies() -> Matcher {
        Matcher::builder().all("http://proxy.test:3128").no("192.0.2.2").build()
    }

    fn direct(address: &str) -> Result<Route, Error> {
        Ok(Route::Direct { addresses: vec![address.parse().unwrap()], source: None })
    }

    /// A route is only computed: nothing is sent.
    #[tokio::test]
    async fn no_spelling_of_a_local_address_has_a_route() {
        let hosts = "127.0.0.1 127.9.9.9 127.1 2130706433 0x7f.1 0177.0.0.1 0 0.0.0.0 [::] [::1] [::ffff:127.0.0.1] \
                     [::127.0.0.1] [64:ff9b::7f00:1] localhost LOCALHOST. a.localhost 169.254.7.7 [::ffff:169.254.7.7] \
                     [fe80::7] [fd00:ec2::254] 224.0.0.1 255.255.255.255";
        for host in hosts.split(' ') {
            let url = Url::parse(&format!("http://{host}:8888")).unwrap();
            for proxies in [proxies(), Matcher::builder().build()] {
                let route = Origin::Workflow(None).route(&url, &proxies, Loopback::Refused).await;
                assert!(matches!(route, Err(Error::Forbidden(_))), "{host}: {route:?}");
            }
        }
    }

    /// A route is only computed: nothing is sent.
    #[tokio::test]
    async fn an_allowed_loopback_is_reached_directly_and_opens_nothing_else() {
        let workflow = Origin::Workflow(Some(Arc::new(Isolated)));
        let route =
            async |url| workflow.route(&Url::parse(url).unwrap(), &proxies(), Loopback::Allowed).await;
        assert_eq!(route("http://localhost:81").await, direct("127.0.0.1:81"));
        assert_eq!(route("http://[::ffff:127.0.0.2]").await, direct("127.0.0.2:80"));
        assert_eq!(route("http://[::1]").await, direct("[::1]:80"));
        for url in ["http://169.254.7.7", "http://[fe80::7]", "http://224.0.0.1", "http://192.0.2.9"] {
            assert!(matches!(route(url).await, Err(Error::Forbidden(_))), "{url}");
        }
    }

    #[tokio::test]
    async fn the_proxy_is_for_what_is_outside_the_cluster() {
        let workflow = Origin::Workflow(Some(Arc::new(Isolated)));
        let route = async |origin: &Origin, url| {
            origin.route(&Url::parse(url).unwrap(), &proxies(), Loopback::Refused).await
        };
        assert_eq!(route(&workflow, "http://web:81").await, direct("10.96.1.1:81"));
        assert_eq!(route(&workflow, "http://[::ffff:10.96.1.1]").await, direct("10.96.1.1:80"));
        assert_eq!(route(&workflow, "https://192.0.2.2").await, direct("192.0.2.2:443"));
        assert!(matches!(route(&workflow, "https://192.0.2.1").await, Ok(Route::Proxy { .. })));
        assert!(matches!(route(&workflow, "https://192.0.2.9").await, Err(Error::Forbidden(_))));
        assert_eq!(route(&Origin::User, "http://127.0.0.1").await, direct("127.0.0.1:80"));
    }

    #[test]
    fn every_address_of_a_name_is_checked() {
        let proxy = Route::Proxy { uri: Uri::default(), authorization: None };
        let mixed = || {
            let addresses = ["127.0.0.1:80", "192.0.2.1:80"].map(|address| address.parse().unwrap());
            Destination { host: "h", addresses: Ok(addresses.into()) }
        };
        let unknown = || Destination { host: "h", addresses: Err(Error::Unavailable("no resolver".into())) };
        let open = Origin::Workflow(None);
        assert_eq!(open.choose(mixed(), None, Loopback::Refused), direct("192.0.2.1:80"));
        assert!(open.choose(mixed(), Some(proxy.clone()), Loopback::Refused).is_err());
        assert_eq!(open.choose(unknown(), Some(proxy.clone()), Loopback::Refused), Ok(proxy.clone()));
        assert!(
            Origin::Workflow(Some(Arc::new(Isolated)))
                .choose(unknown(), Some(proxy), Loopback::Refused)
                .is_err()
        );
    }
}
