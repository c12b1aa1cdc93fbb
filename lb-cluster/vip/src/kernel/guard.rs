//! The guard: an nftables table that drops packets to and from the VIPs unless this node holds the lease.
//!
//! The kernel must end the lease even if lb stalls or dies. nftables has no timers, but set elements can expire. A
//! *timer* here is therefore a set of the three guarded EtherTypes (IPv4, ARP and IPv6), each with a timeout. While it
//! runs, looking up a packet's EtherType succeeds. A renewal thus costs the same for any number of VIPs.
//!
//! An operator may save the ruleset on the holder and load it later with `nft -f`, which would restart the timers. A
//! timer that admits packets is therefore checked only in its *gate*: a chain of the same name, whose rules also
//! compare the wall clock with the deadline. Both checks must pass, so a step of that clock can only shorten a lease.
//! The lease's gate usually makes both in one lookup, its [shortcut].
//!
//! Netlink transactions start and stop the timers. In between, frames on the loopback interface [renew](renewal) them.
//!
//! The table uses the `ingress` and `egress` hooks of the `netdev` family, because frames of packet sockets bypass all
//! other hooks. On a kernel without the egress hook, two more tables use the output hooks of `inet` and `arp`. Tables
//! cannot share sets, so each has its own timers, and one batch changes them all.

mod handshakes;
mod renewal;
mod rules;
mod scale;
mod shortcut;
mod virtual_mac;

pub(super) use handshakes::SAMPLE_INTERVAL;
pub(super) use renewal::Renewer;

use super::InterfaceAddress;
use super::frames::{ARP, Mac};
use super::netlink::{Message, MessageBuffer, Socket};
use super::nftables::{
    ACCEPT, ACKNOWLEDGE, ARP_FAMILY, CREATE, DYNAMIC, DataType, ElementChange, Hook, INET, IPV4, IPV6,
    IpFamily, NETDEV, Set, TIMEOUT, Table, batch, changes_table_in, deliver_locally, in_family, jump,
    match_time_before, msg_type, octets, verdict, wall_clock,
};
use super::unanswered::Sample;
use renewal::{Renewable, Renewal, Renewals};
use scale::Scale;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Netfilter hook priority of the VIP packet filter, which runs ahead of other chains on the interface.
pub(super) const GUARD_PRIORITY: u32 = -500_i32 as u32;

/// Timer during which all VIP traffic passes.
pub(super) const LEASE: &str = "lease";
/// Timer during which only TCP and QUIC pass, so that open connections can finish.
pub(super) const DRAIN: &str = "drain";
/// Timer during which frames to a virtual MAC address are delivered.
pub(super) const VIRTUAL_MAC: &str = "virtual_mac";
/// Timers that enable the guard. Once both have expired, it drops nothing, so that a killed lb does not block the VIPs
/// for ever. There are two, renewed alternately, because a lookup can miss an element while it is being replaced.
pub(super) const ARMED: [&str; 2] = ["armed_a", "armed_b"];

/// The elements of a running timer.
const PROTOCOLS: [u16; 3] = [IPV4, ARP, IPV6];
/// The timers that have a gate.
const GATED: [&str; 3] = [LEASE, DRAIN, VIRTUAL_MAC];
/// Chain that delivers and accepts a frame to a virtual MAC address if the lease's [shortcut] admits it. It is emptied
/// with the lease's gate, and reached only from the gate of [`VIRTUAL_MAC`].
const MAC_SHORTCUT: &str = "virtual_mac_shortcut";
/// Chain for the packets of a VIP. It drops those that no timer admits.
const FENCE: &str = "fence";
/// Chain that accepts what may pass during a drain.
const DRAINING: &str = "draining";
/// Families of the tables that replace the egress hook.
const OUTPUT_FAMILIES: [u8; 2] = [INET, ARP_FAMILY];

/// Name, without the IP version, of the sets of all VIPs.
const ADDRESSES: &str = "addresses";
/// Name of the nftables map from each IPv6 VIP to the interface's own address. While a released VIP drains,
/// neighbour solicitations are sent from that address instead of the VIP.
const SOLICITATION_SOURCES: &str = "solicitation_sources";

const ETHER_TYPE: DataType = DataType { id: 10, length: 2 };

/// The longest times for which the agent opens the guard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    pub(super) lease: Duration,
    pub(super) drain: Duration,
}

/// Builder of the nftables batches that guard a set of VIPs on their interfaces.
#[derive(Clone, Debug, Default)]
pub(super) struct Guard {
    table: String,
    /// Whether the kernel lacks the egress hook.
    pub(super) uses_output_hooks: bool,
    /// Each interface with its virtual MAC addresses.
    interfaces: BTreeMap<String, BTreeSet<Mac>>,
    /// The VIPs of each address set.
    sets: BTreeMap<String, Vec<IpAddr>>,
    renewals: Renewals,
}

impl Guard {
    pub(super) fn new(cluster: &str) -> Self {
        Self { table: format!("lb_{cluster}"), ..Self::default() }
    }

    /// Sets the VIPs of the next [`Self::build`].
    pub(super) fn configure(&mut self, addresses: &[InterfaceAddress], macs: &BTreeMap<IpAddr, Mac>) {
        self.interfaces.clear();
        self.sets = [(ADDRESSES.to_owned(), addresses.iter().map(|vip| vip.ip).collect())].into();
        for vip in addresses {
            let on_interface = self.interfaces.entry(vip.interface.clone()).or_default();
            if let Some(mac) = macs.get(&vip.ip) {
                on_interface.insert(*mac);
                self.sets.entry(virtual_mac::set_name(*mac)).or_default().push(vip.ip);
            }
        }
    }

    /// Makes the next [`Self::build`] include the rules that apply the frames of `renewer`. A frame restarts one of the
    /// [`ARMED`] timers for `armed_time`, and the other timers for at most their `limits`.
    pub(super) fn accept_renewals(&mut self, renewer: &Renewer, limits: Limits, armed_time: Duration) {
        let mut scales = vec![(LEASE, Scale::up_to(limits.lease)), (DRAIN, Scale::up_to(limits.drain))];
        scales.extend(ARMED.map(|timer| (timer, Scale::exactly(armed_time))));
        if !self.all_macs().is_empty() {
            scales.push((VIRTUAL_MAC, Scale::up_to(limits.lease)));
        }
        let timers = scales.into_iter().zip(1..).map(|((name, scale), id)| Renewable { name, id, scale });
        self.renewals = Renewals { mark: renewer.mark, timers: timers.collect() };
    }

    /// Returns the virtual MAC addresses of `interface`, or `None` if it carries no VIP.
    pub(super) fn macs(&self, interface: &str) -> Option<&BTreeSet<Mac>> {
        self.interfaces.get(interface)
    }

    /// Returns an nftables batch that fails with `EOPNOTSUPP` if the kernel lacks the egress hook, and leaves no
    /// state behind.
    pub(super) fn probe_egress_hook(&self) -> Vec<u8> {
        let table = Table { name: &format!("{}_egress_trial", self.table) };
        batch(|batch| {
            table.table_message(batch, msg_type::NEW_TABLE, CREATE);
            table.chain(batch, "out0", Hook::Egress.number(), GUARD_PRIORITY, "lo");
            table.table_message(batch, msg_type::DELETE_TABLE, ACKNOWLEDGE);
        })
    }

    /// Returns an nftables batch that tests whether the kernel supports the VIP packet filter, leaving no
    /// state behind. It uses the loopback interface, because the others may not exist yet.
    pub(super) fn probe(&self) -> Vec<u8> {
        let interfaces = [("lo".to_owned(), self.all_macs())].into();
        let test_guard = Self { table: format!("{}_trial", self.table), interfaces, ..self.clone() };
        batch(|batch| {
            test_guard.for_each_table(batch, |table, batch, family| {
                test_guard.write(table, batch, family);
                for timer in GATED {
                    test_guard.set_timer(table, batch, family, timer, wall_clock(), Duration::from_secs(1));
                }
            });
            test_guard.delete_tables(batch);
        })
    }

    /// Returns an nftables batch that installs the VIP packet filter, blocking all VIP traffic for `armed_time`.
    /// It replaces any existing table.
    pub(super) fn build(&self, armed_time: Duration) -> Vec<u8> {
        self.batch_for_all_tables(|table, batch, family| {
            delete_table(table, batch, 0);
            self.write(table, batch, family);
            for timer in ARMED {
                self.set_timer(table, batch, family, timer, wall_clock(), armed_time);
            }
        })
    }

    /// Returns the batches that delete the output tables if this kernel does not need them. A ruleset that was saved
    /// under an older kernel restores them. Each batch may fail alone, because the kernel may lack its family.
    pub(super) fn delete_unused_tables(&self) -> Vec<Vec<u8>> {
        if self.uses_output_hooks {
            return Vec::new();
        }
        let delete = |family: u8| {
            let table = Table { name: &self.name(family) };
            batch(|batch| in_family(batch, family, |batch| delete_table(&table, batch, ACKNOWLEDGE)))
        };
        OUTPUT_FAMILIES.into_iter().map(delete).collect()
    }

    /// Returns an nftables batch that deletes the tables of the VIP packet filter.
    pub(super) fn uninstall(&self) -> Vec<u8> {
        batch(|batch| self.delete_tables(batch))
    }

    /// Returns an nftables batch that restarts each of the `timers` at the wall-clock time `now`, or stops it if its
    /// time is zero.
    pub(super) fn set_timers(&self, now: Duration, timers: &[(&str, Duration)]) -> Vec<u8> {
        self.batch_for_all_tables(|table, batch, family| {
            for &(timer, time) in timers {
                self.set_timer(table, batch, family, timer, now, time);
            }
        })
    }

    /// Restarts `timers` at the wall-clock time `now` without a transaction. The gate of a stopped timer stays closed.
    ///
    /// # Errors
    /// Fails if a time is outside the range that the rules support for its timer, if the [shortcut] would outlast the
    /// lease, or if the kernel has not applied a frame.
    pub(super) fn renew(
        &self,
        renewer: &mut Renewer,
        filter: &mut Socket,
        now: Duration,
        timers: &[(&str, Duration)],
    ) -> io::Result<()> {
        for &(name, time) in timers {
            let timer = *self.renewals.timer(name).ok_or(io::ErrorKind::Unsupported)?;
            let renewal = Renewal { timer, now, time };
            for family in self.families().filter(|family| is_timer_in_family(name, *family)) {
                renewer.renew(filter, &Table { name: &self.name(family) }, family, &renewal)?;
            }
        }
        Ok(())
    }

    /// Returns an nftables batch that sets the source addresses for IPv6 neighbour
    /// solicitations. Each pair in `sources` is a VIP and the address to use instead. A solicitation from the
    /// released VIP would make the neighbour send the VIP's traffic to this node again.
    pub(super) fn prepare_drain(&self, sources: &[(Ipv6Addr, Ipv6Addr)]) -> Vec<u8> {
        self.batch_for_all_tables(|table, batch, _| {
            let entries =
                sources.iter().map(|(vip, own)| (vip.octets().to_vec(), Some(own.octets().to_vec())));
            table.flush_set(batch, SOLICITATION_SOURCES);
            table.entries(batch, ElementChange::Add, SOLICITATION_SOURCES, entries, None);
        })
    }

    /// Returns the recent TCP [handshakes] on the VIPs. Without the egress hook, the guard records none.
    pub(super) fn read_handshakes(&self, filter: &mut Socket) -> io::Result<Sample> {
        if self.uses_output_hooks {
            return Ok(Sample::default());
        }
        handshakes::read(&Table { name: &self.table }, filter)
    }

    /// Returns whether `event` reports a change to an nftables table of the VIP packet filter, made by a
    /// netlink socket whose port ID is not `port`.
    pub(super) fn is_external_change(&self, event: &Message<'_>, port: u32) -> bool {
        changes_table_in(event, NETDEV, &self.table, port)
            || OUTPUT_FAMILIES.iter().any(|family| {
                event.body.first() == Some(family)
                    && changes_table_in(event, *family, &self.name(*family), port)
            })
    }

    fn name(&self, family: u8) -> String {
        if family == NETDEV { self.table.clone() } else { format!("{}_output", self.table) }
    }

    fn all_macs(&self) -> BTreeSet<Mac> {
        self.interfaces.values().flatten().copied().collect()
    }

    fn families(&self) -> impl Iterator<Item = u8> {
        let output: &[u8] = if self.uses_output_hooks { &OUTPUT_FAMILIES } else { &[] };
        output.iter().copied().chain([NETDEV])
    }

    /// Calls `fill` with each table and its family. The `netdev` table comes last.
    fn for_each_table(&self, batch: &mut MessageBuffer, fill: impl Fn(&Table<'_>, &mut MessageBuffer, u8)) {
        for family in self.families() {
            in_family(batch, family, |batch| fill(&Table { name: &self.name(family) }, batch, family));
        }
    }

    /// Returns a batch with the messages of `fill` for each table.
    fn batch_for_all_tables(&self, fill: impl Fn(&Table<'_>, &mut MessageBuffer, u8)) -> Vec<u8> {
        batch(|batch| {
            self.for_each_table(batch, fill);
            // Only the last message requests an acknowledgement, which confirms the whole batch.
            Table { name: &self.table }.table_message(batch, msg_type::NEW_TABLE, CREATE | ACKNOWLEDGE);
        })
    }

    fn delete_tables(&self, batch: &mut MessageBuffer) {
        self.for_each_table(batch, |table, batch, family| {
            delete_table(table, batch, if family == NETDEV { ACKNOWLEDGE } else { 0 });
        });
    }

    fn write(&self, table: &Table<'_>, batch: &mut MessageBuffer, family: u8) {
        table.table_message(batch, msg_type::NEW_TABLE, CREATE);
        self.write_sets(table, batch);
        self.renewals.write(table, batch, family, !self.uses_output_hooks);

        for chain in GATED.into_iter().chain([MAC_SHORTCUT, FENCE, DRAINING]) {
            table.regular_chain(batch, chain);
        }
        rules::append_fence(table, batch);
        if family != ARP_FAMILY {
            rules::append_draining(table, batch);
        }

        if family != NETDEV {
            let hook = if family == INET { Hook::IpOutput } else { Hook::ArpOutput };
            table.output_chain(batch, "out0", hook, GUARD_PRIORITY);
            append_rules(table, batch, "out0", hook, &self.all_macs());
            return;
        }

        let mut hooks = vec![("in", Hook::Ingress)];
        if !self.uses_output_hooks {
            hooks.push(("out", Hook::Egress));
            handshakes::write(table, batch);
        }
        for (number, (interface, macs)) in self.interfaces.iter().enumerate() {
            for &(prefix, hook) in &hooks {
                let chain = format!("{prefix}{number}");
                table.chain(batch, &chain, hook.number(), GUARD_PRIORITY, interface);
                if !self.uses_output_hooks {
                    handshakes::append_rule(table, batch, &chain, hook);
                }
                append_rules(table, batch, &chain, hook, macs);
            }
        }
    }

    fn write_sets(&self, table: &Table<'_>, batch: &mut MessageBuffer) {
        let mut id = 0;
        let mut declare = |batch: &mut MessageBuffer, name: &str, flags, key, value| {
            id += 1;
            table.set(batch, Set { name, id, flags, key, value, size: 0, lifetime: None });
        };

        for timer in GATED.into_iter().chain(ARMED) {
            declare(batch, &timer_set(timer), TIMEOUT | DYNAMIC, ETHER_TYPE, None);
        }
        let ipv6 = IpFamily::V6.address_type();
        declare(batch, SOLICITATION_SOURCES, 0, ipv6, Some(ipv6));
        for (name, vips) in &self.sets {
            for family in [IpFamily::V4, IpFamily::V6] {
                let name = format!("{name}{}", family.version());
                let keys = vips.iter().copied().filter(|ip| IpFamily::of(*ip) == family).map(octets);
                declare(batch, &name, 0, family.address_type(), None);
                table.elements(batch, ElementChange::Add, &name, keys, None);
            }
        }
    }

    fn set_timer(
        &self,
        table: &Table<'_>,
        batch: &mut MessageBuffer,
        family: u8,
        timer: &str,
        now: Duration,
        time: Duration,
    ) {
        if !is_timer_in_family(timer, family) {
            return;
        }
        let set = timer_set(timer);
        let keys = || PROTOCOLS.into_iter().map(|protocol| protocol.to_be_bytes().to_vec());
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let is_gated = GATED.contains(&timer);

        // Adding an existing set element does not reset its timeout, so it must be deleted and added again.
        // Deleting a missing element fails, so the sequence is add, delete, add.
        table.elements(batch, ElementChange::Add, &set, keys(), Some(millis.max(1)));
        table.elements(batch, ElementChange::Delete, &set, keys(), None);
        if is_gated {
            table.flush_chain(batch, timer);
        }
        if timer == LEASE {
            table.flush_chain(batch, MAC_SHORTCUT);
        }
        if millis == 0 {
            return;
        }

        // Declare the longest timeout that a renewal can set, because `nft -f` rejects a saved element whose remaining
        // time exceeds its declared timeout.
        let longest = self.renewals.timer(timer).map_or(0, |timer| timer.scale.longest_millis());
        for key in keys() {
            table.add_element_with_expiry(batch, &set, &key, longest.max(millis), millis);
        }
        if is_gated {
            self.write_gate(table, batch, timer, now + time);
        }
        if timer == LEASE && family == NETDEV {
            self.write_mac_shortcut(table, batch);
        }
    }

    /// Appends the rule that stands for the gates of both [`VIRTUAL_MAC`] and [`LEASE`]. The lease's spans suffice,
    /// because every start or renewal of the lease runs the other timer for the same time.
    fn write_mac_shortcut(&self, table: &Table<'_>, batch: &mut MessageBuffer) {
        if self.renewals.timer(VIRTUAL_MAC).is_some()
            && let Some(shortcut) = self.renewals.timer(LEASE).and_then(Renewable::shortcut)
        {
            table.rule(batch, MAC_SHORTCUT, |list| {
                shortcut.require_span(list);
                deliver_locally(list);
                verdict(list, ACCEPT);
            });
        }
    }

    /// Appends the rules that admit packets while `timer` runs. The wall clock must also be before `deadline`, or
    /// before the deadline of a later [renewal], which is stored as a set of time slots.
    fn write_gate(&self, table: &Table<'_>, batch: &mut MessageBuffer, timer: &str, deadline: Duration) {
        let admit = |list: &mut MessageBuffer| {
            rules::match_timer(list, timer, true);
            match timer {
                LEASE => verdict(list, ACCEPT),
                DRAIN => jump(list, DRAINING),
                _ => deliver_locally(list),
            }
        };

        if timer == VIRTUAL_MAC {
            table.rule(batch, timer, |list| jump(list, MAC_SHORTCUT));
        }
        if let Some(renewable) = self.renewals.timer(timer) {
            if let Some(shortcut) = renewable.shortcut() {
                // The spans of earlier renewals could outlast `deadline`.
                table.flush_set(batch, shortcut::SPANS);
                table.rule(batch, timer, |list| {
                    shortcut.require_span(list);
                    verdict(list, ACCEPT);
                });
            }
            table.rule(batch, timer, |list| {
                renewable.require_slot(list);
                admit(list);
            });
        }
        table.rule(batch, timer, |list| {
            match_time_before(list, deadline);
            admit(list);
        });
    }
}

fn append_rules(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, hook: Hook, macs: &BTreeSet<Mac>) {
    if hook == Hook::Ingress {
        for mac in macs {
            virtual_mac::ingress(table, batch, chain, *mac);
        }
    } else if !macs.is_empty() {
        if hook != Hook::ArpOutput {
            rules::admit_tcp_during_lease(table, batch, chain);
        }
        let chain = rules::chain_while(table, batch, chain, LEASE);
        for mac in macs {
            virtual_mac::egress(table, batch, &chain, *mac, hook);
        }
    }
    rules::append(table, batch, chain, hook);
}

/// Appends the messages that delete `table`, whether or not it exists.
fn delete_table(table: &Table<'_>, batch: &mut MessageBuffer, flags: u16) {
    table.table_message(batch, msg_type::NEW_TABLE, CREATE);
    table.table_message(batch, msg_type::DELETE_TABLE, flags);
}

/// Returns the name of the set of `timer`. The suffix avoids a conflict with rulesets that were saved under lb 0.5,
/// which declare a set of the timer's own name with other flags.
fn timer_set(timer: &str) -> String {
    format!("{timer}_timer")
}

fn is_timer_in_family(timer: &str, family: u8) -> bool {
    timer != VIRTUAL_MAC || family == NETDEV
}

#[cfg(test)]
mod tests {
    use super::super::nftables::SUBSYSTEM;
    use super::*;

    fn event(kind: u16, port: u32, table: &str) -> (u16, u32, Vec<u8>) {
        let mut body = MessageBuffer::default();
        body.0.extend_from_slice(&[NETDEV, 0, 0, 0]);
        body.text(1, table);
        (SUBSYSTEM << 8 | kind, port, body.0)
    }

    #[test]
    fn external_changes_are_distinguished_from_own_and_timeouts() {
        let guard = Guard::new("edge");
        let touched = |(kind, port, body): (u16, u32, Vec<u8>)| {
            guard.is_external_change(&Message { kind, port, body: &body, raw: &[] }, 7)
        };
        assert!(touched(event(msg_type::DELETE_TABLE, 8, "lb_edge")));
        assert!(touched(event(msg_type::DELETE_TABLE, 0, "lb_edge")), "the interface was deleted");
        assert!(touched(event(msg_type::DELETE_ELEMENT, 8, "lb_edge")));
        assert!(!touched(event(msg_type::DELETE_ELEMENT, 0, "lb_edge")), "the element expired");
        assert!(!touched(event(msg_type::DELETE_TABLE, 7, "lb_edge")));
        assert!(!touched(event(msg_type::DELETE_TABLE, 8, "lb_edge2")));
        assert!(!touched(event(msg_type::NEW_GENERATION, 8, "lb_edge")));
    }
}
