//! Index of IP networks with longest-prefix matching.

use super::held::Held;
use crate::acl::cidr::{self, Network};
use imbl::OrdMap;
use std::net::IpAddr;

#[derive(Clone, Debug)]
pub(super) struct Networks<T> {
    v4: Family<T>,
    v6: Family<T>,
    /// First and last address of each IPv4 network with a non-contiguous mask, by entry ID.
    odd: OrdMap<u64, (u32, u32, T)>,
}

/// Networks of one address family, keyed by first address (left-aligned in 128 bits) and prefix
/// length.
#[derive(Clone, Debug)]
struct Family<T>(OrdMap<(u128, u32), Held<T>>);

/// The map and key under which a network is stored.
enum Place {
    V4(u128, u32),
    V6(u128, u32),
    Odd(u32, u32),
}

impl<T> Default for Networks<T> {
    fn default() -> Self {
        Self { v4: Family(OrdMap::new()), v6: Family(OrdMap::new()), odd: OrdMap::new() }
    }
}

fn place(text: &str) -> Option<Place> {
    Some(match cidr::network(text)? {
        Network::V4(low, high) => {
            let bits = (low ^ high).leading_zeros();
            let whole = low ^ high == u32::MAX.checked_shr(bits).unwrap_or(0);
            if whole { Place::V4(left(low), bits) } else { Place::Odd(low, high) }
        }
        Network::V6(low, high) => Place::V6(low, (low ^ high).leading_zeros()),
    })
}

fn left(address: u32) -> u128 {
    u128::from(address) << 96
}

impl<T: Clone> Networks<T> {
    /// Inserts an entry or updates its value.
    ///
    /// # Errors
    /// Fails if the text is not a valid network.
    pub(super) fn put(&mut self, text: &str, at: u64, value: T) -> Result<(), String> {
        match place(text) {
            Some(Place::V4(low, bits)) => self.v4.0.entry((low, bits)).or_default().put(at, value),
            Some(Place::V6(low, bits)) => self.v6.0.entry((low, bits)).or_default().put(at, value),
            Some(Place::Odd(low, high)) => drop(self.odd.insert(at, (low, high, value))),
            None => return Err(format!("'{text}' is not a network")),
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, text: &str, at: u64) {
        match place(text) {
            Some(Place::V4(low, bits)) => self.v4.remove((low, bits), at),
            Some(Place::V6(low, bits)) => self.v6.remove((low, bits), at),
            Some(Place::Odd(..)) => drop(self.odd.remove(&at)),
            None => {}
        }
    }

    /// Returns the most specific network that contains the address. Falls back to the other address
    /// family, using the IPv4-mapped form or the embedded IPv4 address.
    pub(super) fn find(&self, address: IpAddr) -> Option<(u64, &T)> {
        let v4 = match address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(address) => cidr::carried(address),
        };
        let in_v4 = || self.v4.find(left(v4?.into()), 32);
        let found = match address {
            IpAddr::V4(address) => in_v4().or_else(|| self.v6.find(address.to_ipv6_mapped().into(), 128)),
            IpAddr::V6(address) => self.v6.find(address.into(), 128).or_else(in_v4),
        };
        found.or_else(|| {
            let v4 = u32::from(v4?);
            // The mask consists of the bits in which the first and last address agree.
            let held = |(_, (low, high, _)): &(&u64, &(u32, u32, T))| v4 & !(low ^ high) == *low;
            self.odd.iter().find(held).map(|(at, (.., value))| (*at, value))
        })
    }
}

impl<T: Clone> Networks<T> {
    /// Calls the callback with the ID of every network that contains the address.
    pub(super) fn each(&self, address: IpAddr, see: &mut dyn FnMut(u64)) {
        let (v4, v6) = match address {
            IpAddr::V4(address) => (Some(address), address.to_ipv6_mapped()),
            IpAddr::V6(address) => (cidr::carried(address), address),
        };
        self.v6.each(v6.into(), 128, see);
        let Some(v4) = v4.map(u32::from) else { return };
        self.v4.each(left(v4), 32, see);
        let held = |(_, (low, high, _)): &(&u64, &(u32, u32, T))| v4 & !(low ^ high) == *low;
        self.odd.iter().filter(held).for_each(|(at, _)| see(*at));
    }
}

impl<T: Clone> Family<T> {
    /// Calls the callback for every network that contains the address, most specific first.
    fn each(&self, address: u128, bits: u32, see: &mut dyn FnMut(u64)) {
        let mut key = (address, bits);
        while let Some(((low, bits), held)) = self.0.get_prev(&key) {
            let common = (low ^ address).leading_zeros();
            let wider = if common >= *bits {
                held.iter().for_each(|(at, _)| see(at));
                let Some(wider) = bits.checked_sub(1) else { return };
                wider
            } else {
                common
            };
            key = (address & !u128::MAX.checked_shr(wider).unwrap_or(0), wider);
        }
    }

    fn remove(&mut self, key: (u128, u32), at: u64) {
        if let Some(held) = self.0.get_mut(&key) {
            held.remove(at);
            if held.is_empty() {
                self.0.remove(&key);
            }
        }
    }

    /// Finds the longest matching prefix. The last network that does not sort after the address
    /// either contains it, or their common prefix bounds the length for the next search.
    fn find(&self, address: u128, bits: u32) -> Option<(u64, &T)> {
        let mut key = (address, bits);
        loop {
            let ((low, bits), held) = self.0.get_prev(&key)?;
            let common = (low ^ address).leading_zeros();
            if common >= *bits {
                return held.first();
            }
            key = (address & !u128::MAX.checked_shr(common).unwrap_or(0), common);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;
    use std::net::Ipv4Addr;

    proptest! {
        #[test]
        fn the_narrowest_counts(nets in proptest::collection::vec((0..64_u32, 24..=32_u32), 0..40), address in 0..64_u32) {
            let text = |low: u32, bits: u32| format!("{}/{bits}", Ipv4Addr::from(low << 2));
            let mut networks = Networks::default();
            for (at, (low, bits)) in (0..).zip(&nets) {
                networks.put(&text(*low, *bits), at, *bits).unwrap();
            }
            let holds = |low: u32, bits: u32| low << 2 >> (32 - bits) == address << 2 >> (32 - bits);
            let expected = nets.iter().filter(|(low, bits)| holds(*low, *bits)).map(|(_, bits)| *bits).max();
            let found = networks.find(Ipv4Addr::from(address << 2).into()).map(|(_, bits)| *bits);
            prop_assert_eq!(found, expected);
            let mut all = Vec::new();
            networks.each(Ipv4Addr::from(address << 2).into(), &mut |at| all.push(at));
            all.sort_unstable();
            let holding = (0..).zip(&nets).filter(|(_, (low, bits))| holds(*low, *bits)).map(|(at, _)| at);
            prop_assert_eq!(all, holding.collect::<Vec<u64>>());
            for (at, (low, bits)) in (0..).zip(&nets) {
                networks.remove(&text(*low, *bits), at);
            }
            prop_assert!(networks.v4.0.is_empty());
        }
    }

    #[test]
    fn families_meet_and_masks_may_have_holes() {
        let mut networks = Networks::default();
        for (at, text) in (0..).zip([
            "10.0.0.0/8",
            "::ffff:11.0.0.0/104",
            "12.0.0.5/255.0.0.255",
            "0.0.0.0/32",
            "2001:db8::/32",
        ]) {
            networks.put(text, at, ()).unwrap();
        }
        assert!(networks.put("example.com", 9, ()).is_err());
        for (address, at) in [
            ("10.1.1.1", Some(0)),
            ("::ffff:10.1.1.1", Some(0)),
            ("2002:0a00:0001::", Some(0)),
            ("11.1.1.1", Some(1)),
            ("12.9.9.5", Some(2)),
            ("12.9.9.6", None),
            ("0.0.0.0", Some(3)),
            ("2001:db8::1", Some(4)),
            ("2001:db9::1", None),
        ] {
            assert_eq!(networks.find(address.parse().unwrap()).map(|(at, ())| at), at, "{address}");
        }
    }
}
