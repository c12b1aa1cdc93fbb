//! Caches the interfaces that lead to servers, so that a new session rarely queries the routing table.
//!
//! An entry only selects the source address. The session agent checks the current route before it protects a session.

use super::failover::RouteLookup;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Maximum time until a changed route takes effect.
const LIFETIME: Duration = Duration::from_millis(100);
const MAX_ENTRIES: usize = 1024;

thread_local! {
    // Routes belong to the machine, not to a plan. A copy per thread needs no lock.
    static CACHE: RefCell<Cache> = RefCell::default();
}

#[derive(Default)]
struct Cache {
    /// The interface for each destination and source.
    interfaces: BTreeMap<(IpAddr, Option<IpAddr>), Rc<str>>,
    expiry: Option<Instant>,
}

/// Returns a recent result of `lookup`. Failures are not cached.
pub fn interface_to(
    destination: IpAddr,
    source: Option<IpAddr>,
    lookup: RouteLookup,
    now: Instant,
) -> Option<Rc<str>> {
    CACHE.with_borrow_mut(|cache| {
        if cache.expiry.is_none_or(|expiry| now >= expiry) || cache.interfaces.len() >= MAX_ENTRIES {
            cache.interfaces.clear();
            cache.expiry = Some(now + LIFETIME);
        }
        if let Some(interface) = cache.interfaces.get(&(destination, source)) {
            return Some(Rc::clone(interface));
        }

        let interface: Rc<str> = lookup(destination, source)?.into();
        cache.interfaces.insert((destination, source), Rc::clone(&interface));
        Some(interface)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_is_reused_for_the_same_addresses_until_it_expires() {
        let server = IpAddr::from([10, 0, 0, 1]);
        let vip = IpAddr::from([10, 0, 0, 9]);
        let old: RouteLookup = |_, _| Some("old".into());
        let new: RouteLookup = |_, _| Some("new".into());
        let now = Instant::now();

        assert_eq!(interface_to(server, None, |_, _| None, now), None);
        assert_eq!(interface_to(server, None, old, now).as_deref(), Some("old"));
        assert_eq!(interface_to(server, None, new, now).as_deref(), Some("old"));
        assert_eq!(interface_to(server, Some(vip), new, now).as_deref(), Some("new"));
        assert_eq!(interface_to(server, None, new, now + LIFETIME).as_deref(), Some("new"));
    }
}
