//! Deletion of UDP flows that lead to a former endpoint. A flow keeps its translation for as long as its client sends.

use crate::services::Entry;
use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_netfilter::conntrack::{
    ConntrackAttribute, ConntrackMessage, IPTuple, ProtoTuple, Protocol, Tuple,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_NETFILTER};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

const HEADER_BYTES: usize = 16;

/// The endpoints of UDP frontends.
pub(crate) type Flows = BTreeMap<(Entry, u16), Vec<SocketAddrV4>>;

/// Deletes the flows to these frontends that none of their endpoints answers. It blocks.
pub(crate) fn delete_stale(changed: &Flows) -> io::Result<()> {
    let own: BTreeSet<Ipv4Addr> =
        nix::ifaddrs::getifaddrs()?.filter_map(|one| Some(one.address?.as_sockaddr_in()?.ip())).collect();
    let is_stale = |asked: SocketAddrV4, answers: SocketAddrV4| {
        let ip = *asked.ip();
        let everywhere = own.contains(&ip).then_some(Entry::Node(Ipv4Addr::UNSPECIFIED));
        let mut entries =
            [Entry::Cluster(ip), Entry::External(ip), Entry::Node(ip)].into_iter().chain(everywhere);
        let endpoints = entries.find_map(|entry| changed.get(&(entry, asked.port())));
        endpoints.is_some_and(|endpoints| !endpoints.contains(&answers))
    };
    let (dump, deletions) = (open()?, open()?);
    send(&dump, NLM_F_DUMP, ConntrackMessage::Get(Vec::new()))?;
    loop {
        let (bytes, _) = dump.recv_from_full()?;
        let mut rest = bytes.as_slice();
        while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length) as usize) {
            let message = NetlinkMessage::<NetfilterMessage>::deserialize(rest);
            rest = rest.get(length.max(HEADER_BYTES).next_multiple_of(4)..).unwrap_or_default();
            let attributes = match message.map(|message| message.payload) {
                Ok(NetlinkPayload::Done(_)) => return Ok(()),
                Ok(NetlinkPayload::Error(error)) => return Err(error.to_io()),
                Ok(NetlinkPayload::InnerMessage(NetfilterMessage {
                    inner: NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)),
                    ..
                })) => attributes,
                _ => continue,
            };
            let (mut original, mut reply) = (Vec::new(), Vec::new());
            for attribute in attributes {
                match attribute {
                    ConntrackAttribute::CtaTupleOrig(tuple) => original = tuple,
                    ConntrackAttribute::CtaTupleReply(tuple) => reply = tuple,
                    _ => {}
                }
            }
            if let (Some((_, asked)), Some((answers, _))) = (udp_ends(&original), udp_ends(&reply))
                && is_stale(asked, answers)
            {
                send(
                    &deletions,
                    0,
                    ConntrackMessage::Delete(vec![ConntrackAttribute::CtaTupleOrig(original)]),
                )?;
            }
        }
    }
}

fn open() -> io::Result<Socket> {
    let mut socket = Socket::new(NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    Ok(socket)
}

fn send(socket: &Socket, flags: u16, message: ConntrackMessage) -> io::Result<()> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | flags;
    let message = NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::IPv4, 0, 0), message);
    let mut packet = NetlinkMessage::new(header, NetlinkPayload::from(message));
    packet.finalize();
    let mut bytes = vec![0; packet.buffer_len()];
    packet.serialize(&mut bytes);
    socket.send(&bytes, 0).map(drop)
}

/// The source and destination of a UDP tuple.
fn udp_ends(tuple: &[Tuple]) -> Option<(SocketAddrV4, SocketAddrV4)> {
    let unknown = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0);
    let (mut source, mut destination, mut is_udp) = (unknown, unknown, false);
    for part in tuple {
        match part {
            Tuple::Ip(fields) => fields.iter().for_each(|field| match field {
                IPTuple::SourceAddress(IpAddr::V4(ip)) => source.set_ip(*ip),
                IPTuple::DestinationAddress(IpAddr::V4(ip)) => destination.set_ip(*ip),
                _ => {}
            }),
            Tuple::Proto(fields) => fields.iter().for_each(|field| match field {
                ProtoTuple::Protocol(protocol) => is_udp = *protocol == Protocol::Udp,
                ProtoTuple::SourcePort(port) => source.set_port(*port),
                ProtoTuple::DestinationPort(port) => destination.set_port(*port),
                _ => {}
            }),
            _ => {}
        }
    }
    is_udp.then_some((source, destination))
}
