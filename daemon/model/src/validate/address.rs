//! The forms of addresses, of blocks of them, and of ports.

use super::{Problems, names, pod};
use crate::value::text;
use serde_json::Value;
use std::net::IpAddr;
use std::str::FromStr;

pub(super) const NO_IP: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";

/// An address that traffic may be sent to. One that means something else on each machine would lead to what a desktop
/// serves to itself alone.
pub(super) fn routable(address: &str) -> Result<(), String> {
    let why = match address.parse::<IpAddr>().map_err(|_| NO_IP)?.to_canonical() {
        ip if ip.is_unspecified() => return Err(format!("may not be unspecified ({address})")),
        ip if ip.is_loopback() => "loopback range (127.0.0.0/8, ::1/128)",
        IpAddr::V4(ip) if ip.is_link_local() => LINK_LOCAL,
        IpAddr::V6(ip) if ip.is_unicast_link_local() => LINK_LOCAL,
        IpAddr::V4(ip) if matches!(ip.octets(), [224, 0, 0, _]) => LINK_LOCAL_MULTICAST,
        IpAddr::V6(ip) if ip.segments()[0] & 0xff0f == 0xff02 => LINK_LOCAL_MULTICAST,
        _ => return Ok(()),
    };
    Err(format!("may not be in the {why}"))
}

const LINK_LOCAL: &str = "link-local range (169.254.0.0/16, fe80::/10)";
const LINK_LOCAL_MULTICAST: &str = "link-local multicast range (224.0.0.0/24, ff02::/10)";

/// A block of addresses: `10.9.8.0/24`.
#[derive(Clone, Copy)]
pub(super) struct Cidr {
    address: u128,
    /// Of an address of its family.
    bits: u32,
    prefix: u32,
}

impl FromStr for Cidr {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once('/').and_then(|(address, prefix)| {
            let (address, bits) = match address.parse().ok()? {
                IpAddr::V4(ip) => (ip.to_bits().into(), u32::BITS),
                IpAddr::V6(ip) => (ip.to_bits(), u128::BITS),
            };
            let is_plain = prefix.bytes().all(|byte| byte.is_ascii_digit());
            let prefix = prefix.parse().ok().filter(|prefix| is_plain && *prefix <= bits)?;
            Some(Self { address, bits, prefix })
        });
        parsed.ok_or_else(|| "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)".into())
    }
}

impl Cidr {
    /// Whether `whole` holds all of its addresses, and more.
    pub(super) fn is_part_of(self, whole: Self) -> bool {
        let differing = (self.address ^ whole.address).checked_shr(whole.bits - whole.prefix);
        self.bits == whole.bits && self.prefix > whole.prefix && differing.unwrap_or(0) == 0
    }
}

/// A port by number or by name, if it is there.
pub(super) fn port(field: &str, port: &Value, problems: &mut Problems) {
    if let Some(name) = port.as_str() {
        problems.form(field, name, names::port_name);
    } else if let Some(number) = port.as_i64() {
        pod::port_number(field, number, problems);
    }
}

/// What is spoken at the port that stands at `at`.
pub(super) fn protocols(at: &str, port: &Value, problems: &mut Problems) {
    problems.one_of(&format!("{at}.protocol"), text(port, "/protocol"), &["SCTP", "TCP", "UDP"]);
    problems.optional(at, port, "appProtocol", names::qualified_name);
}
