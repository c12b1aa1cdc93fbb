//! Assigns DNS records to servers.

use super::cache;
use haproxy_cfg_parser::model::ResolveOptions;
use lb_proxy::model::resolve::Service;
use lb_wire::net::routes::network_contains;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Instant;

/// Chooses an address for a server. The criteria, most important first, are:
///
/// 1. The address is in a `resolve-net` network.
/// 2. No other server of the backend uses it.
/// 3. The server already has it.
///
/// Ties go to the first candidate.
pub(super) fn address(
    candidates: impl Iterator<Item = IpAddr>,
    current: Option<IpAddr>,
    is_taken: impl Fn(IpAddr) -> bool,
    options: &ResolveOptions,
) -> Option<IpAddr> {
    let mut best: Option<((bool, bool, bool), IpAddr)> = None;
    for ip in candidates {
        let free = !is_taken(ip);
        if !options.allow_duplicates && !free {
            continue;
        }
        let preferred = options.networks.iter().any(|&(network, bits)| network_contains(network, bits, ip));
        let score = (preferred, free, current == Some(ip));
        if best.is_none_or(|(best_score, _)| score > best_score) {
            best = Some((score, ip));
        }
    }
    best.map(|(_, ip)| ip)
}

/// Chooses a server address from the additional A and AAAA records of an SRV response, trying the preferred
/// address family first.
pub(super) fn additional_address(
    service: &Service,
    current: Option<IpAddr>,
    is_taken: impl Fn(IpAddr) -> bool,
    options: &ResolveOptions,
) -> Option<IpAddr> {
    let of_family = |v4: bool| service.addresses.iter().copied().filter(move |ip| ip.is_ipv4() == v4);
    let first = options.prefer_ipv4;
    address(of_family(first), current, &is_taken, options)
        .or_else(|| address(of_family(!first), current, &is_taken, options))
}

/// A change to a server's SRV record assignment. The number is the server's index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Assignment {
    /// The server's record has disappeared.
    Release(usize),
    /// The server is given an SRV record that no other server has.
    Assign(usize, Service),
    /// The server keeps its record, whose weight may have changed.
    Keep(usize, Service),
}

/// A server's assigned SRV target and port, or the time since which the server has had no SRV record.
#[derive(Clone, Debug, Default)]
pub(super) struct SrvSlot {
    pub(super) record: Option<(String, u16)>,
    pub(super) free_since: Option<Instant>,
}

/// A difference between the SRV records and the servers.
enum Difference<'a> {
    /// A record that no server has.
    Added(&'a Service),
    /// The index of a server whose record has disappeared.
    Removed(usize),
}

/// Assigns sorted SRV records to servers. A server keeps its record while that record exists. A new record
/// goes to the server that has been free the longest. Surplus records stay unassigned.
///
/// Added and removed records are processed together, ordered by the hash of their target. A server becomes
/// free only when the removal of its record is processed.
pub(super) fn services(servers: &[SrvSlot], records: &[Service]) -> Vec<Assignment> {
    let mut assignments = Vec::new();
    let mut free: Vec<usize> = Vec::new();
    let mut unassigned: Vec<&Service> = records.iter().collect();
    let mut differences = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        let Some((target, port)) = &server.record else {
            free.push(index);
            continue;
        };
        match unassigned.iter().position(|record| record.target == *target && record.port == *port) {
            Some(found) => assignments.push(Assignment::Keep(index, unassigned.remove(found).clone())),
            None => differences.push((cache::target_sort_key(target), Difference::Removed(index))),
        }
    }
    differences.extend(
        unassigned
            .into_iter()
            .map(|record| (cache::target_sort_key(&record.target), Difference::Added(record))),
    );
    differences.sort_by_key(|(hash, _)| *hash);

    free.sort_by_key(|index| servers.get(*index).and_then(|server| server.free_since));
    let mut free = VecDeque::from(free);
    let mut deferred = Vec::new();
    for (_, difference) in differences {
        match difference {
            Difference::Removed(index) => {
                assignments.push(Assignment::Release(index));
                free.push_back(index);
            }
            Difference::Added(record) => match free.pop_front() {
                Some(index) => assignments.push(Assignment::Assign(index, record.clone())),
                None => deferred.push(record),
            },
        }
    }
    assignments.extend(
        free.into_iter().zip(deferred).map(|(index, record)| Assignment::Assign(index, record.clone())),
    );
    assignments
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    fn ip(last: u8) -> IpAddr {
        [127, 0, 0, last].into()
    }

    #[test]
    fn addresses_are_chosen() {
        let plain = ResolveOptions::default();
        let all = || [ip(1), ip(2), ip(3)].into_iter();
        assert_eq!(address(all(), None, |_| false, &plain), Some(ip(1)));
        assert_eq!(address(all(), Some(ip(2)), |_| false, &plain), Some(ip(2)));
        assert_eq!(address(all(), None, |one| one == ip(1), &plain), Some(ip(2)));
        assert_eq!(address(all(), Some(ip(9)), |_| true, &plain), None);
        let shared = ResolveOptions { allow_duplicates: true, ..plain.clone() };
        assert_eq!(address(all(), None, |_| true, &shared), Some(ip(1)));
        assert_eq!(address(all(), Some(ip(1)), |one| one == ip(1), &shared), Some(ip(2)));
        let near = ResolveOptions { networks: vec![(ip(3), 32)], ..plain };
        assert_eq!(address(all(), Some(ip(1)), |_| false, &near), Some(ip(3)));
    }

    #[test]
    fn addresses_that_came_with_a_record() {
        let any = ResolveOptions::default();
        let four = ResolveOptions { prefer_ipv4: true, ..ResolveOptions::default() };
        let six: IpAddr = "::9".parse().unwrap();
        let service = Service { addresses: vec![ip(1), six, ip(2)], ..record(80) };
        assert_eq!(additional_address(&service, None, |_| false, &any), Some(six));
        assert_eq!(additional_address(&service, None, |_| false, &four), Some(ip(1)));
        assert_eq!(additional_address(&service, Some(ip(2)), |_| false, &four), Some(ip(2)));
        assert_eq!(additional_address(&service, None, |one| one.is_ipv4(), &four), Some(six));
        assert_eq!(additional_address(&record(80), None, |_| false, &any), None);
    }

    fn record(port: u16) -> Service {
        Service { target: format!("h{port}.test"), port, weight: 0, addresses: Vec::new() }
    }

    /// Each case has a number of servers and successive SRV responses, each paired with the assignment that
    /// HAProxy 3.2 made. A letter stands for a target host, and `-` for a server without a record.
    #[test]
    fn srv_assignment_matches_haproxy() {
        for (count, answers) in [
            (3, &[("abcde", "dec"), ("defgh", "deg")][..]),
            (4, &[("abcdef", "deca"), ("defgh", "degf")]),
            (2, &[("abcdefgh", "hd"), ("abcdefg", "ed"), ("abcdefgh", "ed"), ("abc", "ac")]),
            (8, &[("abcd", "dcab----"), ("cdefgh", "dc--hegf")]),
            (3, &[("ab", "ab-"), ("b", "-b-"), ("bc", "-bc")]),
        ] {
            let mut servers = vec![SrvSlot::default(); count];
            for (hosts, expected) in answers {
                let host = |host: char| Service { target: format!("{host}.test"), ..record(80) };
                let mut records: Vec<Service> = hosts.chars().map(host).collect();
                records.sort_by_key(|record| cache::target_sort_key(&record.target));
                for step in services(&servers.clone(), &records) {
                    match step {
                        Assignment::Release(index) => {
                            servers[index] = SrvSlot { record: None, free_since: Some(Instant::now()) };
                        }
                        Assignment::Assign(index, service) => {
                            servers[index].record = Some((service.target, service.port));
                        }
                        Assignment::Keep(..) => {}
                    }
                }
                let found = servers.iter().map(|server| match &server.record {
                    Some((target, _)) => target.chars().next().unwrap(),
                    None => '-',
                });
                assert_eq!(found.collect::<String>(), *expected, "{hosts} of {answers:?}");
            }
        }
    }

    proptest! {
        /// After every update, as many servers as possible have an SRV record, and no two share one. A record
        /// that still exists stays with the same server.
        #[test]
        fn srv_assignment_is_complete_unique_and_stable(rounds in proptest::collection::vec(proptest::collection::btree_set(1..9u16, 0..9), 1..9), count in 1..6usize) {
            let mut servers = vec![SrvSlot::default(); count];
            for ports in rounds {
                let records: Vec<Service> = ports.iter().map(|port| record(*port)).collect();
                let before = servers.clone();
                for step in services(&servers.clone(), &records) {
                    match step {
                        Assignment::Release(index) => servers[index] = SrvSlot { record: None, free_since: Some(Instant::now()) },
                        Assignment::Assign(index, service) => {
                            prop_assert!(servers[index].record.is_none());
                            servers[index].record = Some((service.target, service.port));
                        }
                        Assignment::Keep(index, service) => {
                            prop_assert_eq!(&before[index].record, &Some((service.target, service.port)));
                        }
                    }
                }
                let mut held: Vec<u16> = servers.iter().flat_map(|server| &server.record).map(|(_, port)| *port).collect();
                prop_assert_eq!(held.len(), count.min(records.len()));
                held.sort_unstable();
                held.dedup();
                prop_assert_eq!(held.len(), count.min(records.len()));
                for (old, new) in before.iter().zip(&servers) {
                    if let Some((_, port)) = &old.record && ports.contains(port) {
                        prop_assert_eq!(&old.record, &new.record);
                    }
                }
            }
        }
    }
}
