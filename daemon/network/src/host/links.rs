//! The tunnel device, the pods' veth pairs, and routes.

use super::routing::Table;
use super::{forwarding, namespace};
use crate::rules::TUNNEL;
use crate::subnet;
use futures::TryStreamExt;
use ipnet::Ipv4Net;
use nix::libc;
use rtnetlink::packet_route::link::{InfoData, InfoVeth, LinkFlags, LinkMessage};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::{Handle, LinkUnspec, LinkVeth, RouteMessageBuilder};
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use tokio_util::task::AbortOnDropHandle;
use tun_rs::{AsyncDevice, DeviceBuilder};

/// Marks our routes. No routing daemon has registered this number.
pub(super) const ROUTE_PROTOCOL: u8 = 103;
const LOCAL_TABLE: u32 = 255;
/// Shorter prefixes are default routes, such as a VPN's two halves.
const MIN_NETWORK_PREFIX: u8 = 8;
/// Of the node's end of every veth. Pods get a static neighbour entry, which works under any ARP settings.
const GATEWAY_MAC: [u8; 6] = [0xee; 6];
const POD_INTERFACE: &str = "eth0";

fn veth_name(address: Ipv4Addr) -> String {
    format!("gg-{:08x}", address.to_bits())
}

pub(crate) fn is_ours(interface: &str) -> bool {
    let is_veth = |hex: &str| hex.len() == 8 && u32::from_str_radix(hex, 16).is_ok();
    interface == TUNNEL || interface.strip_prefix("gg-").is_some_and(is_veth)
}

pub(crate) fn index_of(name: &str) -> io::Result<u32> {
    Ok(nix::net::if_::if_nametoindex(name)?)
}

pub(crate) fn is_attached(address: Ipv4Addr) -> bool {
    index_of(&veth_name(address)).is_ok()
}

/// Opens the tunnel device, creating it if needed. It fails with `ResourceBusy` while another daemon has it.
pub(crate) fn open_tunnel() -> io::Result<AsyncDevice> {
    let device = DeviceBuilder::new().name(TUNNEL).mtu(1500).offload(true).build_async()?;
    // tun-rs also enables UDP segmentation, whose frames a peer with a kernel before 6.2 refuses.
    let offloads = libc::c_ulong::from(libc::TUN_F_CSUM | libc::TUN_F_TSO4);
    // SAFETY: the descriptor is an open TUN device, and this request takes its argument by value.
    nix::errno::Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETOFFLOAD, offloads) })?;
    configure(TUNNEL)?;
    Ok(device)
}

fn configure(name: &str) -> io::Result<()> {
    // Absent on kernels without IPv6.
    let _ = std::fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1");
    forwarding::enable(name)
}

pub(super) fn failed(error: rtnetlink::Error) -> io::Error {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io(),
        other => io::Error::other(other),
    }
}

fn route(to: Ipv4Net, index: u32) -> RouteMessageBuilder<Ipv4Addr> {
    RouteMessageBuilder::<Ipv4Addr>::new()
        .destination_prefix(to.network(), to.prefix_len())
        .output_interface(index)
        .protocol(RouteProtocol::from(ROUTE_PROTOCOL))
        .scope(RouteScope::Link)
}

/// The gateway is a local route and not an interface address, so that programs which list addresses, among them
/// our own peer discovery, do not announce it.
fn gateway_route(gateway: Ipv4Addr, index: u32) -> RouteMessage {
    route(gateway.into(), index).kind(RouteType::Local).scope(RouteScope::Host).table_id(LOCAL_TABLE).build()
}

/// The kernel's IPv4 routes.
#[derive(Default)]
pub(crate) struct Routes {
    /// The desktop's own networks.
    pub(crate) foreign: Vec<Ipv4Net>,
    /// The pods whose veth is up and routed.
    pub pods: BTreeSet<Ipv4Addr>,
    tunnelled: BTreeSet<(Table, Ipv4Net)>,
    gateways: BTreeSet<Ipv4Addr>,
}

#[derive(Clone)]
pub(crate) struct Links(pub(super) Handle);

impl Links {
    pub(crate) fn connect() -> io::Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        tokio::spawn(connection);
        Ok(Self(handle))
    }

    pub(crate) async fn routes(&self) -> io::Result<Routes> {
        let (tunnel, mut routes) = (index_of(TUNNEL)?, Routes::default());
        let mut dump =
            std::pin::pin!(self.0.route().get(RouteMessageBuilder::<Ipv4Addr>::new().build()).execute());
        while let Some(message) = dump.try_next().await.map_err(failed)? {
            let to = message.attributes.iter().find_map(|attribute| match attribute {
                RouteAttribute::Destination(RouteAddress::Inet(address)) => {
                    Ipv4Net::new(*address, message.header.destination_prefix_length).ok()
                }
                _ => None,
            });
            let Some(to) = to.filter(|to| to.prefix_len() >= MIN_NETWORK_PREFIX) else { continue };
            match (u8::from(message.header.protocol) == ROUTE_PROTOCOL, message.header.kind) {
                (false, RouteType::Unicast | RouteType::Local) => routes.foreign.push(to),
                (true, RouteType::Local) => _ = routes.gateways.insert(to.addr()),
                (true, _) if message.attributes.contains(&RouteAttribute::Oif(tunnel)) => {
                    let is_for_pods = message.attributes.contains(&RouteAttribute::Table(Table::Pods as u32));
                    routes.tunnelled.insert((if is_for_pods { Table::Pods } else { Table::Main }, to));
                }
                (true, _) => _ = routes.pods.insert(to.addr()),
                _ => {}
            }
        }
        Ok(routes)
    }

    /// Makes `gateway` and its subnet's checked source this node's only addresses in the pod network.
    pub(crate) async fn set_gateway(&self, routes: &mut Routes, gateway: Ipv4Addr) -> io::Result<()> {
        let wanted = BTreeSet::from([gateway, subnet::checked_source(subnet::of(gateway))]);
        let tunnel = index_of(TUNNEL)?;
        if !routes.gateways.contains(&gateway) {
            // They name the old gateway as their source.
            self.set_tunnelled(routes, gateway, &BTreeSet::new()).await?;
        }
        for old in &routes.gateways - &wanted {
            routes.gateways.remove(&old);
            self.0.route().del(gateway_route(old, tunnel)).execute().await.map_err(failed)?;
        }
        for new in &wanted - &routes.gateways {
            self.0.route().add(gateway_route(new, tunnel)).execute().await.map_err(failed)?;
            routes.gateways.insert(new);
        }
        Ok(())
    }

    /// Routes exactly `wanted` into the tunnel.
    pub(crate) async fn set_tunnelled(
        &self,
        routes: &mut Routes,
        gateway: Ipv4Addr,
        wanted: &BTreeSet<(Table, Ipv4Net)>,
    ) -> io::Result<()> {
        let tunnel = index_of(TUNNEL)?;
        let message = |(table, to): (Table, Ipv4Net)| route(to, tunnel).table_id(table as u32);
        for old in &routes.tunnelled - wanted {
            routes.tunnelled.remove(&old);
            self.0.route().del(message(old).build()).execute().await.map_err(failed)?;
        }
        for new in wanted - &routes.tunnelled {
            self.0.route().add(message(new).pref_source(gateway).build()).execute().await.map_err(failed)?;
            routes.tunnelled.insert(new);
        }
        Ok(())
    }

    async fn link(&self, name: &str) -> io::Result<LinkMessage> {
        let mut found = std::pin::pin!(self.0.link().get().match_name(name.to_owned()).execute());
        found.try_next().await.map_err(failed)?.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(crate) async fn set_up(&self, index: u32) -> io::Result<()> {
        self.0.link().set(LinkUnspec::new_with_index(index).up().build()).execute().await.map_err(failed)
    }

    /// Connects a pod. The node's end comes up last, so a pair that is down was interrupted and is made again.
    pub(crate) async fn attach(&self, address: Ipv4Addr, namespace: File) -> io::Result<()> {
        let name = veth_name(address);
        let existing = self.link(&name).await.ok();
        if !existing.as_ref().is_some_and(|link| link.header.flags.contains(LinkFlags::Up)) {
            if let Some(link) = existing {
                self.0.link().del(link.header.index).execute().await.map_err(failed)?;
            }
            let inner = LinkUnspec::new_with_name(POD_INTERFACE).setns_by_fd(namespace.as_raw_fd()).build();
            let pair = LinkVeth::new(&name, POD_INTERFACE)
                .set_info_data(InfoData::Veth(InfoVeth::Peer(inner)))
                .address(GATEWAY_MAC.to_vec());
            self.0.link().add(pair.down().build()).execute().await.map_err(failed)?;
            configure(&name)?;
            configure_pod(address, namespace).await?;
            self.set_up(index_of(&name)?).await?;
        }
        let to_pod = route(address.into(), index_of(&name)?).build();
        self.0.route().add(to_pod).replace().execute().await.map_err(failed)
    }

    pub(crate) async fn remove_all(&self) -> io::Result<()> {
        let ours: Vec<u32> = nix::net::if_::if_nameindex()?
            .iter()
            .filter(|interface| is_ours(&interface.name().to_string_lossy()))
            .map(|interface| interface.index())
            .collect();
        for index in ours {
            match self.0.link().del(index).execute().await.map_err(failed) {
                // It went with its pod.
                Err(error) if error.raw_os_error() == Some(libc::ENODEV) => {}
                deleted => deleted?,
            }
        }
        Ok(())
    }
}

async fn configure_pod(address: Ipv4Addr, namespace: File) -> io::Result<()> {
    let open = || Ok((index_of(POD_INTERFACE)?, rtnetlink::new_connection()?));
    let (index, (connection, handle, _)) = namespace::enter(namespace, open).await?;
    let (_connection, pod) = (AbortOnDropHandle::new(tokio::spawn(connection)), Links(handle));
    let gateway = subnet::gateway(subnet::of(address));
    pod.0.address().add(index, address.into(), 32).execute().await.map_err(failed)?;
    pod.set_up(index).await?;
    let neighbour = pod.0.neighbours().add(index, gateway.into()).link_local_address(&GATEWAY_MAC);
    neighbour.execute().await.map_err(failed)?;
    let default = RouteMessageBuilder::<Ipv4Addr>::new().gateway(gateway).output_interface(index).onlink();
    pod.0.route().add(default.build()).execute().await.map_err(failed)
}
