//! Netlink notifications of the changes that cannot wait for the next periodic check.

use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE};
use netlink_sys::{AsyncSocket, AsyncSocketExt, TokioSocket};
use nix::libc;
use std::io;

const HEADER_BYTES: usize = 16;
const TABLE_DELETED: u16 = ((libc::NFNL_SUBSYS_NFTABLES << 8) | libc::NFT_MSG_DELTABLE) as u16;
/// Where a netconf message has its interface index, which is -1 for the desktop-wide settings.
const NETCONF_INDEX: std::ops::Range<usize> = 24..28;

pub(crate) struct Monitor {
    nftables: TokioSocket,
    settings: TokioSocket,
}

impl Monitor {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self {
            nftables: subscribe(NETLINK_NETFILTER, libc::NFNLGRP_NFTABLES as u32)?,
            settings: subscribe(NETLINK_ROUTE, libc::RTNLGRP_IPV4_NETCONF)?,
        })
    }

    /// Returns when an nftables table was deleted or `ip_forward` has changed, or may have.
    pub(crate) async fn changed(&self) {
        let is_deletion = |message: &[u8]| message.get(4..6) == Some(&TABLE_DELETED.to_ne_bytes());
        let is_global = |message: &[u8]| message.get(NETCONF_INDEX) == Some(&(-1_i32).to_ne_bytes());
        tokio::select! {
            () = wait_for(&self.nftables, is_deletion) => {}
            () = wait_for(&self.settings, is_global) => {}
        }
    }
}

fn subscribe(protocol: isize, group: u32) -> io::Result<TokioSocket> {
    let mut socket = TokioSocket::new(protocol)?;
    socket.socket_mut().bind_auto()?;
    socket.socket_ref().add_membership(group)?;
    Ok(socket)
}

/// Also returns on an error, which means that messages were lost.
async fn wait_for(socket: &TokioSocket, matches: impl Fn(&[u8]) -> bool) {
    while let Ok((datagram, _)) = socket.recv_from_full().await {
        let mut rest = datagram.as_slice();
        while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length) as usize) {
            if matches(rest) {
                return;
            }
            rest = rest.get(length.max(HEADER_BYTES).next_multiple_of(4)..).unwrap_or_default();
        }
    }
}
