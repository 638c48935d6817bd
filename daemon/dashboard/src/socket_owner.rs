//! The owner of a local TCP connection, from the kernel's socket tables.

use std::net::SocketAddr;

/// The user whose socket at `client` is connected to `server`, which is an IPv4 address.
pub(crate) fn uid(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let mapped = format!("{:016X}{:08X}", 0, u32::from_ne_bytes([0, 0, 0xff, 0xff]));
    [("/proc/net/tcp", ""), ("/proc/net/tcp6", mapped.as_str())].into_iter().find_map(|(file, prefix)| {
        let (client, server) = (column(prefix, client)?, column(prefix, server)?);
        std::fs::read_to_string(file).ok()?.lines().find_map(|line| {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                // Only an established one: the kernel lists a closed socket as root's.
                [_, local, remote, "01", _, _, _, uid, ..] if local == client && remote == server => {
                    uid.parse().ok()
                }
                _ => None,
            }
        })
    })
}

fn column(prefix: &str, address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{prefix}{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}
