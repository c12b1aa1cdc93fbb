//! Applies DNS results and failures to the servers that use a name.
//!
//! A *follower* is a server whose address follows a DNS name. An SRV name takes two steps. First a record assigns a
//! target name and a port to the server. The target's address then comes from the response's additional section, or
//! else from a separate lookup, which a [`TargetChange`] requests from the caller.
//!
//! In a cluster, each node resolves the names itself. A server takes the record that the leader has given it, if this
//! node has that record too, so that its name means the same machine after a failover. A node that starts without DNS
//! *borrows* the leader's addresses until its own resolution succeeds or its `hold` period ends.

use super::assign::{self, Assignment, SrvSlot};
use super::cache::RecordCache;
use super::message::Priorities;
use super::resolution::QueryKind;
use haproxy_cfg_parser::setting;
use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::base::tiers::{Listing, is_auto};
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::resolve::{Families, Service, set_hostname};
use lb_proxy::model::server::{Server, admin, report};
use lb_proxy::model::written::{self, DnsSlot};
use lb_wire::net::ServerAddress;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

/// How the log describes the origin of a borrowed address.
const LEADER_SOURCE: &str = "the cluster's leader";

/// A server whose address is resolved through DNS.
#[derive(Clone, Debug)]
pub(super) struct ResolvedServer {
    pub(super) backend: Arc<Backend>,
    pub(super) server: Arc<Server>,
    /// The address assigned to the server from DNS responses.
    assigned_ip: Option<IpAddr>,
    /// The SRV record assigned to the server.
    slot: SrvSlot,
    /// The server's weight according to that record.
    weight: u32,
    priority: Option<u16>,
    /// Whether the address came from the SRV response's additional section, so that it needs no
    /// query of its own.
    is_from_additional: bool,
}

impl ResolvedServer {
    pub(super) fn new(backend: &Arc<Backend>, server: &Arc<Server>) -> Self {
        // The server may have its SRV target from the previous configuration or a state file.
        let target = if server.service().is_some() { server.hostname() } else { None };
        let record = target.map(|target| (target.to_string(), server.address().port()));
        Self {
            backend: Arc::clone(backend),
            server: Arc::clone(server),
            assigned_ip: None,
            // No lookup of an inherited target is running yet. The flag makes `resolve_srv_target` start one if needed.
            is_from_additional: record.is_some(),
            slot: SrvSlot { record, free_since: None },
            weight: 1,
            priority: None,
        }
    }

    /// Returns whether this entry refers to `server`.
    pub(super) fn is(&self, server: &Arc<Server>) -> bool {
        Arc::ptr_eq(&self.server, server)
    }

    fn leader_slot(&self) -> Option<DnsSlot> {
        written::dns_slot(&self.backend.name, &self.server.name)
    }

    fn share_slot(&self, slot: Option<DnsSlot>) {
        written::share_dns_slot(&self.backend.name, &self.server.name, slot);
    }

    /// Returns the server's SRV record in the form in which the leader shares it.
    fn service_slot(&self) -> Option<DnsSlot> {
        let (target, port) = self.slot.record.clone()?;
        Some(match self.server.address().ip() {
            Some(ip) => {
                DnsSlot::ResolvedService { target, port, ip, weight: self.weight, priority: self.priority }
            }
            None => DnsSlot::Service(target, port),
        })
    }

    /// Returns whether the server has an address from another source than this task, such as `init-addr`.
    fn has_other_address(&self) -> bool {
        self.server.address().ip().is_some_and(|ip| Some(ip) != self.assigned_ip)
    }

    /// Gives the server the address that it has on the leader, unless it has one from another source. The server's name
    /// must not have been resolved yet.
    pub(super) fn borrow_address(&mut self, families: Families) {
        match self.leader_slot() {
            Some(DnsSlot::Address(ip)) if families.accepts(ip) && !self.has_other_address() => {
                self.assign_ip(ip, LEADER_SOURCE);
            }
            _ => self.drop_borrowed_address("No IP for server "),
        }
    }

    /// Like [`Self::borrow_address`], for a server that follows an SRV name.
    pub(super) fn borrow_service(&mut self, families: Families) {
        match self.leader_slot() {
            Some(DnsSlot::ResolvedService { target, port, ip, weight, priority })
                if families.accepts(ip) && !self.has_other_address() =>
            {
                set_hostname(&self.server, Some(&target));
                self.slot.record = Some((target, port));
                // The target has no lookup of its own.
                self.is_from_additional = true;
                self.set_srv_values(weight, priority);
                self.assign_address(SocketAddr::new(ip, port), LEADER_SOURCE);
            }
            _ => self.drop_borrowed_address("entry removed from SRV record"),
        }
    }

    /// Undoes [`Self::borrow_address`] or [`Self::borrow_service`].
    pub(super) fn drop_borrowed_address(&mut self, cause: &str) {
        if self.assigned_ip.is_none() || self.assigned_ip != self.server.address().ip() {
            return;
        }
        if self.slot.record.is_some() {
            // A borrowed record has no lookup to end.
            release_srv_record(self, cause);
        } else {
            self.mark_unresolved(cause);
        }
    }

    /// Gives the server the tier and the weight of its SRV record, as far as its options allow.
    fn set_srv_values(&mut self, weight: u32, priority: Option<u16>) {
        self.weight = weight;
        self.priority = priority;
        if is_auto(&self.server.config, setting::TIER) {
            self.server.set_listing(&Listing { tier: priority, ..Listing::default() });
        }
        if !self.server.config.resolve.ignore_weight {
            self.server.set_weight(weight);
        }
    }

    /// Puts the server in maintenance until its name resolves again.
    pub(super) fn mark_unresolved(&mut self, cause: &str) {
        self.assigned_ip = None;
        let port = self.server.address().port();
        self.server.set_admin_for(admin::RESOLUTION_MAINT, 0, &format!(" ({cause})"));
        self.server.set_address(ServerAddress::Unresolved(port));
    }

    /// Sets the server's IP address and returns whether it changed. `source` names the origin of the
    /// address in the log message.
    fn assign_ip(&mut self, ip: IpAddr, source: &str) -> bool {
        let port = self.server.address().port();
        self.assign_address(SocketAddr::new(ip, port), source)
    }

    /// Sets the server's address and port, and returns whether they changed.
    fn assign_address(&mut self, address: SocketAddr, source: &str) -> bool {
        self.assigned_ip = Some(address.ip());
        let before = self.server.address();
        let has_changed = self.server.set_address(ServerAddress::Inet(address));
        if has_changed {
            report::address_changed(&self.backend, &self.server, &before, address, source);
        }
        if self.server.set_admin(0, admin::RESOLUTION_MAINT) {
            report::resolves_again(&self.backend, &self.server);
        }
        has_changed
    }
}

/// Assigns the addresses of one host name to the servers that use that name, and returns how many servers
/// changed address. A server keeps its address while DNS still returns it; the remaining servers get
/// addresses in round-robin order. `source` names the origin of the addresses in log messages.
pub(super) fn assign_addresses(
    followers: &mut [ResolvedServer],
    cache: &mut RecordCache,
    source: &str,
) -> u64 {
    let mut changed = take_leader_addresses(followers, cache, source);

    // The number of servers that have each address, per backend.
    let mut users: HashMap<(*const Backend, IpAddr), usize> = HashMap::new();
    for resolved in followers.iter() {
        if let Some(ip) = resolved.assigned_ip {
            *users.entry((Arc::as_ptr(&resolved.backend), ip)).or_default() += 1;
        }
    }

    for (index, resolved) in followers.iter_mut().enumerate() {
        let current = resolved.server.address().ip();
        // Leave the server alone while DNS still returns the address that it last assigned. This preserves an
        // address that an operator has since set through the runtime API.
        if current.is_some()
            && resolved.assigned_ip.is_some_and(|assigned| cache.addresses().any(|ip| ip == assigned))
        {
            continue;
        }

        let backend = Arc::as_ptr(&resolved.backend);
        if let Some(count) = resolved.assigned_ip.and_then(|ip| users.get_mut(&(backend, ip))) {
            *count -= 1;
        }
        let is_taken = |ip: IpAddr| users.get(&(backend, ip)).is_some_and(|count| *count > 0);
        let chosen = assign::address(cache.addresses(), current, is_taken, &resolved.server.config.resolve);
        match chosen {
            Some(ip) => {
                *users.entry((backend, ip)).or_default() += 1;
                cache.advance_past(ip);
                // Only the first server is logged with the name server as its source. The others reuse the cached
                // response.
                let source = if index == 0 { source } else { "DNS cache" };
                let has_changed = resolved.assign_ip(ip, source);
                if has_changed {
                    changed += 1;
                }
            }
            // HAProxy's message has the trailing space too.
            None => resolved.mark_unresolved("No IP for server "),
        }
    }

    // The slot of a server that follows an SRV name is its SRV record.
    for resolved in followers.iter().filter(|resolved| resolved.server.service().is_none()) {
        resolved.share_slot(resolved.assigned_ip.map(DnsSlot::Address));
    }
    changed
}

/// Gives each server the address that it has on the cluster's leader, and takes that address from the other servers.
/// Returns how many servers changed address.
fn take_leader_addresses(followers: &mut [ResolvedServer], cache: &RecordCache, source: &str) -> u64 {
    let mut changed = 0;
    let mut taken = HashSet::new();
    let mut others = Vec::new();
    for resolved in followers {
        let is_unique = !resolved.server.config.resolve.allow_duplicates;
        match resolved.leader_slot() {
            // While the leader's slots are arriving, two servers can have the same one.
            Some(DnsSlot::Address(ip))
                if cache.addresses().any(|known| known == ip)
                    && (taken.insert((Arc::as_ptr(&resolved.backend), ip)) || !is_unique) =>
            {
                let has_changed = resolved.assigned_ip != Some(ip) && resolved.assign_ip(ip, source);
                changed += u64::from(has_changed);
            }
            _ if is_unique => others.push(resolved),
            _ => {}
        }
    }

    for resolved in others {
        let backend = Arc::as_ptr(&resolved.backend);
        resolved.assigned_ip.take_if(|ip| taken.contains(&(backend, *ip)));
    }
    changed
}

/// Returns a problem for each backend whose `server-template` has fewer servers than the name has `records`.
pub(super) fn find_shortages(followers: &[ResolvedServer], kind: QueryKind, records: usize) -> Vec<Problem> {
    let mut by_backend = BTreeMap::<&str, Vec<&Arc<Server>>>::new();
    for follower in followers {
        // The target of an SRV record gets one server, however many addresses it has.
        if kind == QueryKind::Service || follower.server.service().is_none() {
            by_backend.entry(follower.backend.name.as_str()).or_default().push(&follower.server);
        }
    }

    let mut found = Vec::new();
    for (backend, servers) in by_backend {
        let slots = servers.len();
        if slots < records && servers.iter().any(|server| server.config.template.is_some()) {
            let text =
                format!("DNS lists {records} servers for backend {backend}, which has room for {slots}.");
            found.push(Problem::warning(codes::SERVERS_OMITTED, backend, text));
        }
    }
    found
}

/// An instruction to start or stop resolving an SRV target's host name for a server.
#[derive(Debug)]
pub(super) enum TargetChange {
    /// Start resolving this SRV target's host name for the server.
    Begin(ResolvedServer, String),
    /// Stop resolving this SRV target's host name for the server.
    End(Arc<Server>, String),
}

/// How the log describes the origin of an address taken from an SRV response's additional section.
const ADDITIONAL_RECORD_SOURCE: &str = "DNS additional record";

/// Gives a server the address of its SRV target, if the SRV response included one. Otherwise, requests a
/// separate DNS lookup of the target. `had_record` is true if the server already had this SRV record.
fn resolve_srv_target(
    follower: &mut ResolvedServer,
    service: &Service,
    had_record: bool,
) -> Option<TargetChange> {
    let server = Arc::clone(&follower.server);
    // Servers may share an address, because several SRV records can name one host with different ports.
    let is_taken = |_: IpAddr| false;
    let from_additional =
        assign::additional_address(service, server.address().ip(), is_taken, &server.config.resolve);
    let has_own_lookup = had_record && !follower.is_from_additional;
    follower.is_from_additional = from_additional.is_some();

    match from_additional {
        Some(ip) => {
            follower.assign_address(SocketAddr::new(ip, service.port), ADDITIONAL_RECORD_SOURCE);
            // The SRV response included the target's address, so stop any separate DNS queries for the
            // target.
            has_own_lookup.then(|| TargetChange::End(server, service.target.clone()))
        }
        // The target is already being resolved.
        None if has_own_lookup => None,
        None => {
            if !had_record {
                server.set_address(ServerAddress::Unresolved(service.port));
            }
            Some(TargetChange::Begin(ResolvedServer::new(&follower.backend, &server), service.target.clone()))
        }
    }
}

/// Assigns SRV records to servers, independently for each backend. Returns the target names that
/// the caller must start or stop resolving.
pub(super) fn assign_srv_records(
    followers: &mut [ResolvedServer],
    records: &[Service],
    priorities: &Priorities,
) -> Vec<TargetChange> {
    let priority = |service: &Service| priorities.get(&(service.target.clone(), service.port)).copied();
    let weighted: HashSet<Option<u16>> =
        records.iter().filter(|service| service.weight > 0).map(priority).collect();
    let mut changes = Vec::new();
    let mut backends: Vec<Arc<Backend>> = Vec::new();
    for follower in followers.iter() {
        if !backends.iter().any(|known| Arc::ptr_eq(known, &follower.backend)) {
            backends.push(Arc::clone(&follower.backend));
        }
    }

    for backend in backends {
        let mut group: Vec<&mut ResolvedServer> =
            followers.iter_mut().filter(|follower| Arc::ptr_eq(&follower.backend, &backend)).collect();
        changes.extend(take_leader_services(&mut group, records));
        let slots: Vec<_> = group.iter().map(|follower| follower.slot.clone()).collect();
        let mut records = records.to_vec();
        if records.len() > group.len()
            && group.iter().any(|follower| is_auto(&follower.server.config, setting::TIER))
        {
            // There are more records than servers, so keep those with the best (lowest) priority. Among records of
            // equal priority, prefer those that are already assigned to a server.
            records.sort_by_cached_key(|service| {
                let record = Some((service.target.clone(), service.port));
                (priority(service), !slots.iter().any(|slot| slot.record == record))
            });
            records.truncate(group.len());
        }

        for assignment in assign::services(&slots, &records) {
            let (Assignment::Keep(index, _) | Assignment::Release(index) | Assignment::Assign(index, _)) =
                assignment;
            let Some(follower) = group.get_mut(index) else { continue };
            let change = match assignment {
                Assignment::Keep(_, service) => {
                    apply_srv_values(follower, &service, priority(&service), &weighted);
                    resolve_srv_target(follower, &service, true)
                }
                Assignment::Release(_) => release_srv_record(follower, "entry removed from SRV record"),
                Assignment::Assign(_, service) => {
                    apply_srv_values(follower, &service, priority(&service), &weighted);
                    take_srv_record(follower, &service)
                }
            };
            if let Some(change) = change {
                changes.push(change);
            }
        }

        for follower in group {
            follower.share_slot(follower.service_slot());
        }
    }
    changes
}

/// Gives each server of one backend the SRV record that it has on the cluster's leader, and takes that record from the
/// other servers.
fn take_leader_services(group: &mut [&mut ResolvedServer], records: &[Service]) -> Vec<TargetChange> {
    let mut taken = HashSet::new();
    let mut wanted = Vec::new();
    for follower in group.iter() {
        let service = match follower.leader_slot() {
            Some(DnsSlot::Service(target, port) | DnsSlot::ResolvedService { target, port, .. }) => {
                records.iter().find(|record| record.target == target && record.port == port)
            }
            _ => None,
        };
        wanted.push(service.filter(|service| taken.insert((service.target.clone(), service.port))));
    }

    let mut changes = Vec::new();
    for (follower, wanted) in group.iter_mut().zip(wanted) {
        let must_release = follower.slot.record.as_ref().is_some_and(|record| match wanted {
            Some(service) => service.target != record.0 || service.port != record.1,
            None => taken.contains(record),
        });
        if must_release {
            changes.extend(release_srv_record(follower, "SRV record moved to another server"));
        }
        if let Some(service) = wanted
            && follower.slot.record.is_none()
        {
            changes.extend(take_srv_record(follower, service));
        }
    }
    changes
}

/// Gives a free server the target of `service`.
fn take_srv_record(follower: &mut ResolvedServer, service: &Service) -> Option<TargetChange> {
    let before = follower.server.hostname();
    if set_hostname(&follower.server, Some(&service.target)) {
        let before = before.as_deref().map_or("(null)", String::as_str);
        report::renamed(&follower.backend, &follower.server, before, &service.target, "'SRV record'");
    }
    follower.slot.record = Some((service.target.clone(), service.port));
    resolve_srv_target(follower, service, false)
}

/// Removes a server's SRV record and puts the server in maintenance.
pub(super) fn release_srv_record(follower: &mut ResolvedServer, cause: &str) -> Option<TargetChange> {
    let (target, _) = follower.slot.record.take()?;
    follower.slot.free_since = Some(Instant::now());
    follower.mark_unresolved(cause);
    follower.server.set_address(ServerAddress::Unresolved(0));
    follower.server.set_hostname(None);
    let had_own_lookup = !std::mem::take(&mut follower.is_from_additional);
    had_own_lookup.then(|| TargetChange::End(Arc::clone(&follower.server), target))
}

/// Sets the server's tier and weight. `weighted` has the priorities of the records whose weight is not 0.
fn apply_srv_values(
    follower: &mut ResolvedServer,
    service: &Service,
    priority: Option<u16>,
    weighted: &HashSet<Option<u16>>,
) {
    let has_tier = is_auto(&follower.server.config, setting::TIER);
    // Servers that all have weight 0 are equal (RFC 2782).
    let has_weights = if has_tier { weighted.contains(&priority) } else { !weighted.is_empty() };
    follower.set_srv_values(if has_weights { service.server_weight() } else { 1 }, priority);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_proxy::model::resolve::Record;
    use std::time::Duration;

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([127, 0, 0, last])
    }

    fn answer(followers: &mut [ResolvedServer], cache: &mut RecordCache, ips: &[u8]) -> u64 {
        let records = ips.iter().map(|last| Record::Address(ip(*last))).collect();
        cache.update(records, Instant::now(), Duration::ZERO);
        assign_addresses(followers, cache, "d")
    }

    #[test]
    fn only_a_template_is_expected_to_cover_all_records() {
        let text = "resolvers dns
                nameserver d 127.0.0.1:53
            backend single
                server s a.test:80 resolvers dns init-addr none
            backend pool
                server-template s 2 a.test:80 resolvers dns init-addr none\n";
        let plan = lb_proxy::testing::plan(text, None).unwrap();
        let mut followers = Vec::new();
        for backend in plan.backends.load().iter() {
            followers
                .extend(backend.servers.load().iter().map(|server| ResolvedServer::new(backend, server)));
        }
        assert!(find_shortages(&followers, QueryKind::Ipv4First, 2).is_empty());
        let found = find_shortages(&followers, QueryKind::Ipv4First, 3);
        assert!(matches!(&found[..], [problem] if problem.object == "pool"), "{found:?}");
    }

    /// As in HAProxy 3.2, an address set through the runtime API lasts until the server's previous address
    /// disappears from DNS.
    #[test]
    fn manual_address_is_kept_until_dns_changes() {
        let text = "backend b
                server s a.test:80 resolvers dns init-addr none
            resolvers dns
                nameserver d 127.0.0.1:53\n";
        let plan = lb_proxy::testing::plan(text, None).unwrap();
        let backend = Arc::clone(&plan.backends.load()[0]);
        let server = Arc::clone(&backend.servers.load()[0]);
        let mut followers = [ResolvedServer::new(&backend, &server)];
        let mut cache = RecordCache::default();
        let mut answer = |last| answer(&mut followers, &mut cache, &[last]);
        assert_eq!((answer(1), server.address().ip()), (1, Some(ip(1))));
        server.set_address(ServerAddress::Inet((ip(9), 80).into()));
        assert_eq!((answer(1), server.address().ip()), (0, Some(ip(9))));
        assert_eq!((answer(2), server.address().ip()), (1, Some(ip(2))));
    }

    /// Each case lists the backends, a series of DNS responses, and the address that HAProxy 3.2 gave every
    /// server after each response (0 for none).
    #[test]
    fn servers_of_one_name_are_spread_over_its_addresses() {
        type Answer = (&'static [u8], &'static [u8]);
        let own = "";
        let any = "resolve-opts allow-dup-ip";
        let near = "resolve-net 127.0.0.4/32";
        let near_any = "resolve-opts allow-dup-ip resolve-net 127.0.0.4/32";
        let alone: &[&str] = &[own];
        let three: &[&str] = &[own; 3];
        let cases: &[(&[&[&str]], &[Answer])] = &[
            (&[&[any; 5]], &[(&[1, 2, 3], &[2, 1, 3, 2, 1]), (&[2, 4, 5], &[2, 5, 4, 2, 2])]),
            (&[&[any; 4]], &[(&[1, 2, 3], &[2, 1, 3, 2]), (&[3, 4, 5], &[5, 4, 3, 3])]),
            (&[&[any; 4]], &[(&[1], &[1, 1, 1, 1]), (&[1, 2], &[1, 1, 1, 1]), (&[7, 8], &[7, 8, 7, 8])]),
            (&[alone; 5], &[(&[3, 2, 1], &[2, 1, 3, 2, 1]), (&[3, 5, 11, 4], &[3, 5, 3, 11, 4])]),
            (
                &[alone; 9],
                &[(&[1, 2, 3], &[2, 1, 3, 2, 1, 3, 2, 1, 3]), (&[2, 4, 5], &[2, 2, 5, 2, 4, 2, 2, 5, 4])],
            ),
            (
                &[three; 4],
                &[
                    (&[1, 2], &[2, 1, 0, 2, 1, 0, 2, 1, 0, 2, 1, 0]),
                    (&[1, 2, 3, 4, 5], &[2, 1, 3, 2, 1, 5, 2, 1, 4, 2, 1, 3]),
                ],
            ),
            (&[&[own, any, any], &[any], &[any; 2]], &[(&[1, 2, 3, 4], &[2, 1, 3, 4, 2, 1])]),
            (&[&[any, own, any, own, any]], &[(&[1, 2], &[2, 1, 2, 0, 1]), (&[2, 1], &[2, 1, 2, 0, 1])]),
            (&[&[own], &[near], &[own], &[own], &[own]], &[(&[1, 2, 3, 4], &[2, 4, 2, 1, 3])]),
            (&[&[own, near_any, near_any, any]], &[(&[1, 2, 3, 4], &[2, 4, 4, 1])]),
            (&[&[near]], &[(&[3], &[3]), (&[3, 4], &[3]), (&[5, 4], &[4]), (&[5, 6], &[6])]),
        ];
        for (backends, answers) in cases {
            let mut text = "resolvers dns\n nameserver d 127.0.0.1:53\n".to_owned();
            for (number, servers) in backends.iter().enumerate() {
                text.push_str(&format!("backend b{number}\n"));
                for (number, options) in servers.iter().enumerate() {
                    text.push_str(&format!(
                        " server s{number} a.test:80 resolvers dns init-addr none {options}\n"
                    ));
                }
            }
            let plan = lb_proxy::testing::plan(&text, None).unwrap();
            let mut followers = Vec::new();
            for backend in plan.backends.load().iter() {
                followers
                    .extend(backend.servers.load().iter().map(|server| ResolvedServer::new(backend, server)));
            }
            let mut cache = RecordCache::default();
            for (ips, expected) in *answers {
                answer(&mut followers, &mut cache, ips);
                let found = followers.iter().map(|follower| match follower.server.address().ip() {
                    Some(IpAddr::V4(ip)) => ip.octets()[3],
                    _ => 0,
                });
                assert_eq!(&found.collect::<Vec<_>>(), expected, "{backends:?} {ips:?}");
            }
        }
    }
}
