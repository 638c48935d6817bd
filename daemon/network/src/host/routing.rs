//! Policy routing that keeps pod traffic out of a VPN, and takes no destination from the desktop's owner.
//!
//! | Priority | Packets | Table |
//! |---|---|---|
//! | 90 | To pods and Services | The main table's routes to single subnets and addresses, ahead of a VPN's own table |
//! | 91 | From this node's pods | The subnets that the desktop's own networks overlap, and the main table therefore lacks |

use super::links::{Links, ROUTE_PROTOCOL, failed, index_of};
use crate::rules::TUNNEL;
use crate::subnet::{POOLS, PREFIX};
use futures::TryStreamExt;
use gaggle_sched::allocator::SERVICE_CIDR;
use ipnet::Ipv4Net;
use nix::libc;
use rtnetlink::packet_route::route::RouteAttribute;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use rtnetlink::{IpVersion, RouteMessageBuilder};
use std::io;
use std::net::Ipv4Addr;

const TO_PODS_PRIORITY: u32 = 90;
const FROM_PODS_PRIORITY: u32 = 91;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Table {
    Main = 254,
    Pods = 7474,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// Routes with a prefix shorter than `min_prefix` do not count.
    To {
        range: Ipv4Net,
        min_prefix: u8,
    },
    From(Ipv4Net),
}

impl Rule {
    fn is(self, message: &RuleMessage) -> bool {
        message.attributes.contains(&match self {
            Self::To { range, .. } => RuleAttribute::Destination(range.addr().into()),
            Self::From(subnet) => RuleAttribute::Source(subnet.addr().into()),
        })
    }
}

impl Links {
    /// Makes our rules those for a node with this subnet, or removes them.
    pub(crate) async fn set_rules(&self, subnet: Option<Ipv4Net>) -> io::Result<()> {
        let mut wanted = Vec::from_iter(subnet.map(Rule::From));
        if subnet.is_some() {
            wanted.extend(POOLS.map(|range| Rule::To { range, min_prefix: PREFIX }));
            wanted.push(Rule::To { range: SERVICE_CIDR.parse().map_err(io::Error::other)?, min_prefix: 32 });
        }
        let listed = self.0.rule().get(IpVersion::V4).execute().try_collect::<Vec<_>>().await;
        let mut present = match listed.map_err(failed) {
            // A kernel without policy routing has no VPN tables either.
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => return Ok(()),
            listed => listed?,
        };
        present
            .retain(|message| message.attributes.contains(&RuleAttribute::Protocol(ROUTE_PROTOCOL.into())));
        for rule in wanted.iter().filter(|rule| !present.iter().any(|message| rule.is(message))) {
            self.add_rule(*rule).await?;
        }
        for message in present.into_iter().filter(|message| !wanted.iter().any(|rule| rule.is(message))) {
            self.0.rule().del(message).execute().await.map_err(failed)?;
        }
        Ok(())
    }

    async fn add_rule(&self, rule: Rule) -> io::Result<()> {
        let request = self.0.rule().add().v4().action(RuleAction::ToTable);
        let mut request = match rule {
            Rule::To { range, min_prefix } => {
                let mut request = request.destination_prefix(range.addr(), range.prefix_len());
                request
                    .message_mut()
                    .attributes
                    .push(RuleAttribute::SuppressPrefixLen(u32::from(min_prefix) - 1));
                request.priority(TO_PODS_PRIORITY).table_id(Table::Main as u32)
            }
            Rule::From(subnet) => request
                .source_prefix(subnet.addr(), subnet.prefix_len())
                .priority(FROM_PODS_PRIORITY)
                .table_id(Table::Pods as u32),
        };
        request.message_mut().attributes.push(RuleAttribute::Protocol(ROUTE_PROTOCOL.into()));
        request.execute().await.map_err(failed)
    }

    /// Whether the kernel would route a packet to this subnet as we have asked. Neither a pod nor the node has its
    /// first address.
    pub(crate) async fn is_routed(&self, subnet: Ipv4Net) -> io::Result<bool> {
        let tunnel = RouteAttribute::Oif(index_of(TUNNEL)?);
        let query = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(subnet.network(), 32).build();
        let mut found = std::pin::pin!(self.0.route().get(query).execute());
        // A rule that prohibits the destination gives an error.
        Ok(matches!(found.try_next().await, Ok(Some(route)) if route.attributes.contains(&tunnel)))
    }
}
