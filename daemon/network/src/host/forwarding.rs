//! IPv4 forwarding, which is set per interface: the desktop-wide switch is Docker's and the owner's.
//!
//! Replies to pods arrive on the desktop's own interfaces, so those must forward too. Where one does not, it is
//! borrowed: it gets the value 2, and the table lets it forward only to pods. The kernel takes any value but 0 as on,
//! and overwrites all of them when the desktop-wide switch changes. So the 2 records what to undo, also after a crash.

use super::links::{index_of, is_ours};
use std::collections::BTreeMap;
use std::io;

const SETTINGS: &str = "/proc/sys/net/ipv4/conf";
const OFF: &str = "0";
const ON: &str = "1";
const BORROWED: &str = "2";

/// Interface names by index.
pub(crate) type Interfaces = BTreeMap<u32, String>;

fn is(interface: &str, value: &str) -> bool {
    std::fs::read_to_string(format!("{SETTINGS}/{interface}/forwarding"))
        .is_ok_and(|text| text.trim() == value)
}

fn change(interface: &str, from: &str, to: &str) -> io::Result<()> {
    if !is(interface, from) {
        return Ok(());
    }
    match std::fs::write(format!("{SETTINGS}/{interface}/forwarding"), to) {
        // An interface may go at any time.
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("cannot set forwarding on {interface}: {error}")))
        }
        _ => Ok(()),
    }
}

fn all_interfaces() -> io::Result<Vec<String>> {
    std::fs::read_dir(SETTINGS)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// For one of our own interfaces.
pub(crate) fn enable(interface: &str) -> io::Result<()> {
    change(interface, OFF, ON)
}

/// The desktop's interfaces that are borrowed, or have an address and do not forward.
pub(crate) fn to_borrow() -> io::Result<Interfaces> {
    let addressed = nix::ifaddrs::getifaddrs()?.filter(|found| {
        found
            .address
            .and_then(|address| Some(address.as_sockaddr_in()?.ip()))
            .is_some_and(|ip| !ip.is_loopback())
    });
    // A second address may be labelled as in `eth0:1`.
    let addressed = addressed.filter_map(|found| found.interface_name.split(':').next().map(str::to_owned));
    let off = addressed.filter(|name| name != "lo" && !is_ours(name) && is(name, OFF));
    // The owner may have written a 2 to the desktop-wide switch.
    let is_marked = !is("all", BORROWED);
    let borrowed =
        all_interfaces()?.into_iter().filter(|name| is_marked && !is_ours(name) && is(name, BORROWED));
    Ok(off.chain(borrowed).filter_map(|name| Some((index_of(&name).ok()?, name))).collect())
}

/// Turns forwarding on for our interfaces and for `borrowed`, which the loaded table must restrict.
pub(crate) fn enable_all(borrowed: &Interfaces) -> io::Result<()> {
    all_interfaces()?.iter().filter(|name| is_ours(name)).try_for_each(|name| enable(name))?;
    borrowed.values().try_for_each(|name| change(name, OFF, BORROWED))
}

pub(crate) fn restore() -> io::Result<()> {
    let borrowed = to_borrow()?;
    borrowed.values().try_for_each(|name| change(name, BORROWED, OFF))
}
