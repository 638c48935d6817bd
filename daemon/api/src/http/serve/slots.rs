//! How many connections each address has, so that none has them all.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, PoisonError};

/// Whoever has an address of IPv6 has as a rule all those that begin with the same so many bits.
const OWN_BITS: u32 = 64;

#[derive(Clone, Debug)]
pub(crate) struct Slots {
    /// What one address may have.
    most: usize,
    taken: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

/// One connection's, given back when it is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    of: IpAddr,
    slots: Slots,
}

impl Slots {
    pub(super) fn new(most: usize) -> Self {
        Self { most, taken: Arc::default() }
    }

    /// One more for an address, unless it has all that it may have.
    pub(super) fn take(&self, address: IpAddr) -> Option<Slot> {
        let of = match address.to_canonical() {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> OWN_BITS << OWN_BITS).into(),
            ip => ip,
        };
        let mut all = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = all.get(&of).copied().unwrap_or(0);
        if taken >= self.most {
            return None;
        }
        all.insert(of, taken + 1);
        Some(Slot { of, slots: self.clone() })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut all = self.slots.taken.lock().unwrap_or_else(PoisonError::into_inner);
        match all.get_mut(&self.of) {
            Some(taken) if *taken > 1 => *taken -= 1,
            _ => drop(all.remove(&self.of)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_leaves_places_to_others_and_gets_its_own_back() {
        let slots = Slots::new(2);
        let take = |address: &str| slots.take(address.parse().unwrap());
        let held = [take("10.0.0.1").unwrap(), take("::ffff:10.0.0.1").unwrap()];
        assert!(take("10.0.0.1").is_none() && take("10.0.0.2").is_some());
        let _neighbours = [take("2001:db8::1").unwrap(), take("2001:db8::2").unwrap()];
        assert!(take("2001:db8::3").is_none() && take("2001:db8:0:1::1").is_some());
        drop(held);
        assert!(take("10.0.0.1").is_some());
        assert_eq!(slots.taken.lock().unwrap().len(), 1, "who has none takes no room");
    }
}
