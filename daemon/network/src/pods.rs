//! The addresses of this node's pods. The kernel is the record: an address is taken while its veth or namespace exists.

use crate::host::links::{self, Links, Routes};
use crate::host::namespace::Anchor;
use crate::reach::Caller;
use crate::services::{Entry, Frontend, Protocol, port_number};
use crate::{lock, subnet};
use gaggle_base::network::PodNetwork;
use gaggle_base::web::Reach;
use gaggle_sched::confinement::Confinement;
use gaggle_sched::state::{Key, Store, View};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::{ContainerPort, Pod};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// .2 to .254.
const ADDRESSES: u32 = 253;
const RULES_TIMEOUT: Duration = Duration::from_secs(30);

/// A request to bring the rules up to date.
pub(crate) type Reload = oneshot::Sender<Result<(), String>>;

pub(crate) struct LocalPod {
    pub key: Key,
    pub address: Ipv4Addr,
    pub pod: Arc<Pod>,
}

pub(crate) fn container_ports(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    let containers = pod.spec.iter().flat_map(|spec| {
        let init = spec.init_containers.iter().flatten();
        spec.containers.iter().chain(init.filter(|one| one.restart_policy.as_deref() == Some("Always")))
    });
    containers.flat_map(|container| container.ports.iter().flatten())
}

pub(crate) fn named_port(pod: &Pod, name: &str, protocol: Option<&str>) -> Option<i32> {
    let same = container_ports(pod).find(|port| {
        port.name.as_deref() == Some(name)
            && port.protocol.as_deref().unwrap_or("TCP") == protocol.unwrap_or("TCP")
    });
    same.map(|port| port.container_port)
}

pub(crate) fn uses_host_network(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
}

/// The address of a pod in the pod network.
pub(crate) fn pod_address(pod: &Pod) -> Option<Ipv4Addr> {
    let address = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
    (subnet::is_pod_address(address) && !uses_host_network(pod)).then_some(address)
}

impl LocalPod {
    pub(crate) fn host_ports(&self) -> impl Iterator<Item = Frontend> {
        container_ports(&self.pod).filter_map(|port| {
            let host = port.host_ip.as_deref().filter(|text| !text.is_empty());
            Some(Frontend::to(
                self.key.clone(),
                Entry::Node(host.map_or(Ok(Ipv4Addr::UNSPECIFIED), str::parse).ok()?),
                Protocol::parse(port.protocol.as_deref())?,
                port_number(port.host_port?)?,
                SocketAddrV4::new(self.address, port_number(port.container_port)?),
            ))
        })
    }
}

#[derive(Default)]
struct Leases {
    /// Addresses are given in turn, so that one is reused as late as possible.
    next: u32,
    reserved: BTreeSet<Ipv4Addr>,
    /// The last pod of each address.
    holders: BTreeMap<Ipv4Addr, Key>,
    /// The namespaces to connect again if their veth or route goes.
    anchors: BTreeMap<Ipv4Addr, Anchor>,
}

pub(crate) struct Pods {
    pub confinement: Confinement,
    pub subnet: watch::Sender<Option<Ipv4Addr>>,
    /// Why new pods do not use the pod network.
    pub disabled: OnceLock<String>,
    /// Why no pod can be connected now.
    pub outage: Mutex<Option<String>>,
    /// Whether the rules were loaded at the last attempt.
    pub loaded: std::sync::atomic::AtomicBool,
    view: View,
    links: Links,
    sync: mpsc::Sender<Reload>,
    leases: Mutex<Leases>,
    attaching: tokio::sync::Mutex<()>,
}

impl Pods {
    pub(crate) fn new(
        view: View,
        links: Links,
        sync: mpsc::Sender<Reload>,
        confinement: Confinement,
    ) -> Self {
        Self {
            confinement,
            subnet: watch::Sender::new(None),
            disabled: OnceLock::new(),
            outage: Mutex::default(),
            loaded: false.into(),
            view,
            links,
            sync,
            leases: Mutex::default(),
            attaching: tokio::sync::Mutex::new(()),
        }
    }

    /// A pod's attached address counts before the one in its status, which lags and needs quorum.
    pub(crate) fn local(&self, store: &Store, node: &str, subnet: Ipv4Net) -> Vec<LocalPod> {
        let holders = lock(&self.leases).holders.clone();
        let attached: BTreeMap<_, _> = holders.iter().map(|(address, key)| (key, *address)).collect();
        let local = store.on_node(node).filter_map(|key| {
            let pod = store
                .get(key)
                .filter(|pod| !pod.is_finished())?
                .typed::<Pod>()
                .filter(|pod| !uses_host_network(pod))?;
            let reported = pod_address(&pod).filter(|address| !holders.contains_key(address));
            let address = attached.get(key).copied().or(reported).filter(|it| subnet.contains(it))?;
            Some(LocalPod { key: key.clone(), address, pod })
        });
        local.collect()
    }

    fn needs_rules(&self, key: &Key) -> bool {
        let own_rules = self.view.read(|store| {
            let pod = store.get(key).and_then(|object| object.typed::<Pod>());
            crate::policy::concerns(store, &key.namespace)
                || pod.is_some_and(|pod| container_ports(&pod).any(|port| port.host_port.is_some()))
        });
        own_rules || !self.loaded.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn check_outage(&self) -> io::Result<()> {
        lock(&self.outage)
            .as_ref()
            .map_or(Ok(()), |why| Err(io::Error::other(format!("the pod network is down: {why}"))))
    }

    /// Connects the running pods of this subnet that `routes` lacks. The rules must be loaded.
    pub(crate) async fn reconnect(&self, subnet: Ipv4Net, routes: &Routes) -> io::Result<()> {
        let anchors = lock(&self.leases).anchors.clone();
        let mut result = Ok(());
        for (address, anchor) in anchors.into_iter().filter(|(address, _)| !routes.pods.contains(address)) {
            if let Some(namespace) = anchor.open().filter(|_| subnet.contains(&address)) {
                let connected = self.connect(address, namespace).await;
                result = result.and(connected.map_err(|error| {
                    io::Error::other(format!("cannot connect the pod at {address}: {error}"))
                }));
            } else {
                lock(&self.leases).anchors.retain(|_, other| *other != anchor);
            }
        }
        result
    }

    pub(crate) async fn connect(&self, address: Ipv4Addr, namespace: File) -> io::Result<()> {
        let _one_at_a_time = self.attaching.lock().await;
        self.links.attach(address, namespace).await
    }

    async fn load_rules(&self) -> io::Result<()> {
        self.check_outage()?;
        let (done, result) = oneshot::channel();
        self.sync.send(done).await.map_err(|_| io::Error::other("the daemon is stopping"))?;
        tokio::time::timeout(RULES_TIMEOUT, result)
            .await?
            .map_err(io::Error::other)?
            .map_err(io::Error::other)
    }
}

#[async_trait::async_trait]
impl PodNetwork for Pods {
    fn subnet(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        self.subnet.subscribe()
    }

    fn reserve(&self) -> io::Result<Ipv4Addr> {
        self.check_outage()?;
        let subnet =
            (*self.subnet.borrow()).ok_or_else(|| io::Error::other("this node has no pod subnet"))?;
        let mut leases = lock(&self.leases);
        for _ in 0..ADDRESSES {
            let address = Ipv4Addr::from_bits(subnet.to_bits() + 2 + leases.next);
            leases.next = (leases.next + 1) % ADDRESSES;
            let is_in_use = links::is_attached(address)
                || leases.anchors.get(&address).is_some_and(|anchor| anchor.open().is_some());
            if !is_in_use && leases.reserved.insert(address) {
                return Ok(address);
            }
        }
        Err(io::Error::other(format!(
            "all {ADDRESSES} pod addresses of this node are in use; lower --max-pods"
        )))
    }

    fn release(&self, address: Ipv4Addr) {
        lock(&self.leases).reserved.remove(&address);
    }

    async fn attach(&self, pod: (&str, &str), address: Ipv4Addr, namespace: File) -> io::Result<()> {
        let key = Key::of::<Pod>(pod.0, pod.1);
        let is_new = {
            let mut leases = lock(&self.leases);
            leases.holders.retain(|_, holder| *holder != key);
            leases.holders.insert(address, key.clone());
            leases.reserved.contains(&address)
        };
        let (anchor, namespace) = tokio::task::spawn_blocking(|| (Anchor::of(&namespace), namespace)).await?;
        let rules = match !links::is_attached(address) && self.needs_rules(&key) {
            true => self.load_rules().await,
            false => Ok(()),
        };
        match rules {
            Ok(()) => self.connect(address, namespace).await?,
            Err(error) if is_new => return Err(error),
            // An error would stop a pod that runs. It is connected once the rules are loaded.
            Err(error) => tracing::warn!(%error, %address, "a running pod has to wait for its network"),
        }
        lock(&self.leases).anchors.extend(anchor.map(|anchor| (address, anchor)));
        Ok(())
    }

    fn reach(self: Arc<Self>, pod: Arc<Pod>) -> Option<Arc<dyn Reach>> {
        let subnet = subnet::of((*self.subnet.borrow())?);
        Some(Arc::new(Caller { view: self.view.clone(), pods: self, subnet, pod }))
    }

    fn disable(&self, reason: String) {
        if self.disabled.set(reason).is_ok() {
            self.subnet.send_replace(None);
        }
    }
}
