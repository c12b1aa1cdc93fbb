//! The routes of the [diversion](super::diversion), which sends new connections from programs on a draining node to the
//! new holder. Packets of the connections that this node still serves have a mark, and must be delivered locally.
//!
//! The local route of each VIP moves to a table that only marked packets use. An IPv4 VIP stays on its interface,
//! because its sockets could not send otherwise. An IPv6 VIP is removed, because the kernel would choose it as the
//! source of new connections and ignore the new holder's neighbour advertisements.
//!
//! If lb is killed, its rules and routes remain. They apply only to marked packets, and ARP requests are never marked,
//! so this node does not answer for the VIPs.

use super::diversion::DRAIN_MARK;
use super::encoding::family_number;
use super::{FAMILIES, IpFamily};
use crate::kernel::address::{self, InterfaceAddress};
use crate::kernel::netlink::{MessageBuffer, Socket};
use crate::kernel::nftables::octets;
use lb_wire::process::{self, Severity};
use libc::{
    RT_SCOPE_HOST, RT_SCOPE_UNIVERSE, RTA_DST, RTA_OIF, RTA_PRIORITY, RTA_TABLE, RTN_LOCAL, RTN_UNICAST,
};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};

/// Priority of the routing rule, directly after the kernel's rule for local addresses.
const RULE_PRIORITY: u32 = 1;
/// Lowest number of the routing tables. Each VIP group derives its own from its name.
const FIRST_TABLE: u32 = 0x6c00_0000;
const LOCAL_TABLE: u32 = 255;
const MAIN_TABLE: u32 = 254;
/// Metric of the route that replaces the prefix route of an IPv6 VIP. Routes of other addresses take precedence.
const PREFIX_METRIC: u32 = 0x6c62;
/// Routing protocol number of lb's routes.
const PROTOCOL: u8 = 108;

/// The diverted VIPs of one group.
#[derive(Debug)]
pub(in crate::kernel) struct LocalRoutes {
    table: u32,
    /// Each diverted VIP with its interface's index.
    diverted: BTreeMap<IpAddr, (InterfaceAddress, u32)>,
    /// Whether the rules may exist, if only from a previous run.
    has_rules: bool,
    has_warned: bool,
}

impl LocalRoutes {
    pub(in crate::kernel) fn new(cluster: &str) -> Self {
        let hash = cluster.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        Self {
            table: FIRST_TABLE | hash & 0xff_ffff,
            diverted: BTreeMap::new(),
            has_rules: true,
            has_warned: false,
        }
    }

    /// Diverts `vip`, or repairs its diversion. Returns whether the address must stay off its interface.
    /// `lifetime` is the time in seconds within which this is called again.
    pub(in crate::kernel) fn divert(
        &mut self,
        socket: &mut Socket,
        vip: &InterfaceAddress,
        index: u32,
        lifetime: u32,
    ) -> bool {
        self.has_rules = true;
        self.diverted.insert(vip.ip, (vip.clone(), index));
        let result = self.move_route(socket, vip, index, lifetime);
        if let Err(error) = &result
            && !self.has_warned
        {
            self.has_warned = true;
            let text = format!(
                "cluster: programs on this node cannot connect to {} while it drains, because its route cannot be \
                 changed: {error}",
                vip.ip
            );
            process::report(Severity::Warning, &text);
        }
        result.is_ok() && vip.ip.is_ipv6()
    }

    /// Removes the diverted IPv4 addresses, so that adding them again restores the kernel's own local routes. Only those
    /// are certain to disappear with their addresses.
    pub(in crate::kernel) fn prepare_return(&self, socket: &mut Socket) -> io::Result<()> {
        let mut ipv4 = self.diverted.values().rev().filter(|(vip, _)| vip.ip.is_ipv4());
        ipv4.try_for_each(|(vip, index)| address::remove(socket, vip, *index))
    }

    /// Makes the sockets that are connected to the newly added `vip` look up their route again. The kernel does that only
    /// when the table of their route changes, which an IPv6 address in an existing subnet leaves alone.
    pub(in crate::kernel) fn reroute_sockets(socket: &mut Socket, vip: &InterfaceAddress, index: u32) {
        if let IpAddr::V6(ip) = vip.ip
            && vip.prefix < 128
        {
            // Change the main table by adding a host route that expires after one second.
            // After a failure, those sockets keep their old route until the table next changes.
            let _ = socket.execute(&prefix_route(ip, 128, index, 1));
        }
    }

    /// Deletes the routes of `vips`, and the rules with the last route.
    pub(in crate::kernel) fn clear(&mut self, socket: &mut Socket, vips: &[InterfaceAddress]) {
        if !self.has_rules || vips.is_empty() {
            return;
        }
        for vip in vips {
            let Some((_, index)) = self.diverted.remove(&vip.ip) else { continue };
            // A route that remains has no effect without the mark.
            let _ = socket.execute(&local_route(libc::RTM_DELROUTE, 0, vip.ip, index, self.table));
        }

        if self.diverted.is_empty() {
            self.has_rules = false;
            for family in FAMILIES {
                // The rule may not exist.
                let _ = socket.execute(&self.rule(libc::RTM_DELRULE, 0, family));
            }
        }
    }

    fn move_route(
        &self,
        socket: &mut Socket,
        vip: &InterfaceAddress,
        index: u32,
        lifetime: u32,
    ) -> io::Result<()> {
        let rule = self.rule(libc::RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, IpFamily::of(vip.ip));
        ignoring(libc::EEXIST, socket.execute(&rule))?;
        socket.execute(&local_route(
            libc::RTM_NEWROUTE,
            NLM_F_CREATE | NLM_F_REPLACE,
            vip.ip,
            index,
            self.table,
        ))?;

        let IpAddr::V6(ip) = vip.ip else {
            let deletion = local_route(libc::RTM_DELROUTE, 0, vip.ip, index, LOCAL_TABLE);
            return ignoring(libc::ESRCH, socket.execute(&deletion));
        };
        if vip.prefix < 128 {
            socket.execute(&prefix_route(ip, vip.prefix, index, lifetime + 1))?;
        }
        address::remove(socket, vip, index)
    }

    fn rule(&self, kind: u16, flags: u16, family: IpFamily) -> Vec<u8> {
        const TO_TABLE: u8 = 1;
        const PRIORITY: u16 = 6;
        const MARK: u16 = 10;
        const TABLE: u16 = 15;
        const MASK: u16 = 16;
        let attributes =
            [(PRIORITY, RULE_PRIORITY), (MARK, DRAIN_MARK), (MASK, DRAIN_MARK), (TABLE, self.table)];
        request(kind, flags, [family_number(family), 0, 0, 0, 0, 0, 0, TO_TABLE], None, &attributes)
    }
}

fn ignoring(code: i32, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.raw_os_error() == Some(code) { Ok(()) } else { Err(error) })
}

fn local_route(kind: u16, flags: u16, ip: IpAddr, index: u32, table: u32) -> Vec<u8> {
    let length = if ip.is_ipv4() { 32 } else { 128 };
    let protocol = if table == LOCAL_TABLE { libc::RTPROT_KERNEL } else { PROTOCOL };
    let header = [family_number(IpFamily::of(ip)), length, 0, 0, 0, protocol, RT_SCOPE_HOST, RTN_LOCAL];
    request(kind, flags, header, Some(ip), &[(RTA_OIF, index), (RTA_TABLE, table)])
}

/// Returns the request for a route to the subnet of `ip` that expires after `seconds`.
fn prefix_route(ip: Ipv6Addr, prefix: u8, index: u32, seconds: u32) -> Vec<u8> {
    const EXPIRES: u16 = 23;
    let host_bits = u128::MAX.checked_shr(prefix.into()).unwrap_or(0);
    let network = Ipv6Addr::from_bits(ip.to_bits() & !host_bits);
    let header = [family_number(IpFamily::V6), prefix, 0, 0, 0, PROTOCOL, RT_SCOPE_UNIVERSE, RTN_UNICAST];
    let attributes =
        [(RTA_OIF, index), (RTA_TABLE, MAIN_TABLE), (RTA_PRIORITY, PREFIX_METRIC), (EXPIRES, seconds)];
    request(libc::RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, header, Some(network.into()), &attributes)
}

/// Encodes a request about a route or a rule. `header` omits the flags at the end of `rtmsg` and `fib_rule_hdr`.
fn request(
    kind: u16,
    flags: u16,
    header: [u8; 8],
    destination: Option<IpAddr>,
    numbers: &[(u16, u32)],
) -> Vec<u8> {
    let mut request = MessageBuffer::default();
    request.message(kind, NLM_F_REQUEST | NLM_F_ACK | flags, |body| {
        body.0.extend(header.into_iter().chain([0; 4]));
        if let Some(ip) = destination {
            body.put(RTA_DST, &octets(ip));
        }
        for (attribute, number) in numbers {
            body.put(*attribute, &number.to_ne_bytes());
        }
    });
    request.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_route_masks_the_address_for_any_length() {
        let ip = Ipv6Addr::from_bits(u128::MAX);
        for (prefix, network) in [(0, 0), (64, u128::MAX << 64), (128, u128::MAX)] {
            assert_eq!(prefix_route(ip, prefix, 2, 1)[32..48], network.to_be_bytes());
        }
    }
}
