//! The relay: an nftables table that keeps connections alive after a VIP handover. It forwards their packets
//! to the previous VIP holder, which still serves them. Only the Ethernet addresses are rewritten.
//!
//! An anti-spoofing filter drops those packets, which [`check`] detects. A tunnel between the nodes' own addresses
//! would pass such a filter, but would break sites that work: firewalls admit only the cluster's port, which the
//! heartbeats occupy, and strict reverse path filtering drops clients' packets that arrive on a tunnel device.
//!
//! Right after the handover, the previous holder's connections are not yet known, because it still accepts
//! new ones. All packets are therefore forwarded, except those of this node's own connections. Once the
//! previous holder has sent its list of connections, only their packets are forwarded.
//!
//! A draining node sends that list to every other node, so any later holder can forward directly to it.
//!
//! A handover thus calls `start_handover`, `relay_connections_to` for each part of the list, `stop_relaying_unlisted`,
//! and finally `stop_relaying_to`.
//!
//! *Local clients* are programs and containers on the nodes themselves. They also need [`containers`] on the new
//! holder, and [`diversion`] on the previous one.

mod check;
mod containers;
mod diversion;
pub(super) mod encoding;
mod local_routes;
pub(crate) mod quic;
mod rules;

pub use check::{RelayCheck, RelayVerdict, reset_connections};
pub(super) use diversion::Diversion;
pub(super) use local_routes::LocalRoutes;

use super::frames::Mac;
use super::netlink::{Message, MessageBuffer};
use super::nftables::{
    ACKNOWLEDGE, CREATE, DYNAMIC, DataType, ELEMENTS_PER_MESSAGE, ElementChange, IpFamily, MARK_TYPE,
    PORT_TYPE, Set, TIMEOUT, Table, batch, in_family, msg_type, octets,
};
pub use crate::messages::handover::{Connection, VipLocation};
use encoding::{delete_table, family_number, needs_repair};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

/// Time allowed for the previous VIP holder to send the list of connections that it still serves. The cluster
/// thread ends the wait earlier unless parts of the list keep arriving.
const CONNECTION_LIST_TIMEOUT: Duration = Duration::from_secs(25);
/// Time in milliseconds for which a connection stays marked as served by this node, so that it is not
/// relayed. Longer than `CONNECTION_LIST_TIMEOUT`.
const OWN_TTL_MS: u64 = 30_000;
/// A client may open a new connection with the same addresses and ports as one that is still being relayed.
/// The new connection is exempt from relaying for this many milliseconds.
const REUSED_PORT_TTL_MS: u64 = 24 * 3600 * 1000;
/// Maximum number of relayed connections, and of local connections tracked during a handover.
pub const MAX_RELAYED_CONNECTIONS: usize = 1 << 18;

/// The type of an Ethernet address.
const MAC: DataType = DataType { id: 9, length: 6 };
/// A port followed by the first four bytes of a connection ID.
const QUIC_SOCKET: DataType = PORT_TYPE.followed_by(MARK_TYPE);

/// Interface on which relayed packets arrive and are sent out again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RelayInterface {
    pub(super) interface: String,
    pub(super) index: u32,
    pub(super) mac: Mac,
    pub(super) vips: BTreeSet<IpAddr>,
}

/// State of the nftables table that relays packets to previous VIP holders. The methods do not change the
/// kernel's table. They return netlink batches for the caller to send.
#[derive(Clone, Debug, Default)]
pub(super) struct Relay {
    table: String,
    installed: bool,
    /// Whether the tables also relay for clients on this node.
    has_local_clients: bool,
    /// The previous VIP holder's MAC address for each VIP.
    locations: Vec<VipLocation>,
    /// Whether this node is still waiting for the previous VIP holder's complete list of open connections.
    awaiting_list: bool,
    relayed: HashMap<Connection, Mac>,
    /// The MAC address of each draining QUIC socket, by the index of the interface that reaches it.
    quic: HashMap<(u32, quic::QuicSocket), Mac>,
}

impl Relay {
    pub(super) fn new(table: String) -> Self {
        Self { table, ..Self::default() }
    }

    pub(super) fn is_installed(&self) -> bool {
        self.installed
    }

    /// Returns the locations of the previous VIP holder, unless it has listed its connections.
    pub(super) fn unlisted_locations(&self) -> Option<Vec<VipLocation>> {
        self.awaiting_list.then(|| self.locations.clone())
    }

    pub(super) fn needs_repair(&self, event: &Message<'_>) -> bool {
        needs_repair(event, &self.table, self.installed)
    }

    /// Returns a batch that creates the empty tables.
    pub(super) fn install(&mut self, interfaces: &[RelayInterface], has_local_clients: bool) -> Vec<u8> {
        self.installed = true;
        self.has_local_clients = has_local_clients;
        self.build(interfaces)
    }

    /// Starts relaying packets to the previous VIP holder, whose MAC addresses are in `locations`, except
    /// those of this node's own connections `own`.
    pub(super) fn start_handover(
        &mut self,
        interfaces: &[RelayInterface],
        locations: &[VipLocation],
        own: Vec<Connection>,
    ) -> Vec<Vec<u8>> {
        let mut batches = Vec::new();
        if self.awaiting_list {
            batches.push(self.stop_relaying_unlisted());
        }
        self.awaiting_list = true;
        self.locations =
            locations.iter().copied().filter(|location| location.quic_socket().is_none()).collect();
        if let Some(batch) = self.add_quic_sockets(interfaces, locations) {
            batches.push(batch);
        }

        let own: Vec<_> =
            own.into_iter().filter(|connection| !self.relayed.contains_key(connection)).collect();
        let table = Table { name: &self.table };
        // Clear the set of own connections from an earlier handover. One of them may since have been transferred to the
        // previous holder, and must then be relayed.
        batches.push(batch_with_ack(&table, |batch| {
            for family in FAMILIES {
                table.flush_set(batch, &own_set_name(family));
            }
        }));
        for chunk in own.chunks(ELEMENTS_PER_MESSAGE) {
            batches.push(batch_with_ack(&table, |batch| {
                for family in FAMILIES {
                    let keys = chunk.iter().filter_map(|connection| key(family, connection));
                    table.elements(batch, ElementChange::Add, &own_set_name(family), keys, None);
                }
            }));
        }

        batches.push(batch_with_ack(&table, |batch| {
            self.relay_unlisted(batch, u64::try_from(CONNECTION_LIST_TIMEOUT.as_millis()).ok());
        }));
        batches
    }

    /// Relays the packets of `connections` to the node whose MAC addresses are in `locations`, even if they
    /// were relayed to another node before.
    pub(super) fn relay_connections_to(
        &mut self,
        interfaces: &[RelayInterface],
        locations: &[VipLocation],
        connections: &[Connection],
    ) -> Vec<Vec<u8>> {
        let mut replaced = Vec::new();
        let mut added = Vec::new();
        let by_vip: HashMap<_, _> = locations.iter().map(|location| (location.ip, location)).collect();
        for connection in connections {
            if self.relayed.len() >= MAX_RELAYED_CONNECTIONS {
                break;
            }
            let Some(location) = by_vip.get(&connection.address.ip().to_canonical()) else { continue };
            let before = self.relayed.insert(*connection, location.mac);
            if before != Some(location.mac) {
                if let Some(mac) = before {
                    replaced.push((*connection, mac));
                }
                added.push((*connection, location.mac));
            }
        }

        let mut batches = self.update_relayed_map(&replaced, ElementChange::Delete);
        batches.extend(self.update_relayed_map(&added, ElementChange::Add));
        if let Some(batch) = self.add_quic_sockets(interfaces, locations) {
            batches.push(batch);
        }
        batches
    }

    /// Starts relaying to the QUIC sockets among `locations`.
    fn add_quic_sockets(
        &mut self,
        interfaces: &[RelayInterface],
        locations: &[VipLocation],
    ) -> Option<Vec<u8>> {
        let mut added = Vec::new();
        for interface in interfaces {
            let Some(vip) = locations.iter().find(|location| interface.vips.contains(&location.ip)) else {
                continue;
            };
            for socket in locations
                .iter()
                .filter(|location| location.mac == vip.mac)
                .filter_map(VipLocation::quic_socket)
            {
                if self.quic.len() >= MAX_RELAYED_CONNECTIONS {
                    break;
                }
                let key = (interface.index, socket);
                if self.quic.insert(key, vip.mac).is_none() {
                    added.push((key, vip.mac));
                }
            }
        }
        self.update_quic_map(&added, ElementChange::Add)
    }

    fn update_quic_map(
        &self,
        sockets: &[((u32, quic::QuicSocket), Mac)],
        change: ElementChange,
    ) -> Option<Vec<u8>> {
        let table = Table { name: &self.table };
        let fill = |batch: &mut MessageBuffer| {
            for ((index, (port, prefix)), mac) in sockets {
                let entry = ([&port.to_be_bytes()[..], &[0; 2], prefix].concat(), Some(mac.to_vec()));
                table.entries(batch, change, &quic_map_name(*index), std::iter::once(entry), None);
            }
        };
        (!sockets.is_empty()).then(|| batch_with_ack(&table, fill))
    }

    /// Stops relaying `connections` to the node whose MAC addresses are in `locations`. A connection that is
    /// relayed to a different node is left unchanged.
    pub(super) fn stop_relaying_connections(
        &mut self,
        locations: &[VipLocation],
        connections: &[Connection],
    ) -> Vec<Vec<u8>> {
        let mut ended = Vec::new();
        for connection in connections {
            let Some(&mac) = self.relayed.get(connection) else { continue };
            if locations.iter().any(|location| location.mac == mac) {
                self.relayed.remove(connection);
                ended.push((*connection, mac));
            }
        }
        self.update_relayed_map(&ended, ElementChange::Delete)
    }

    /// Restores the nftables table and its entries for relayed connections after another process has
    /// changed or deleted it.
    pub(super) fn reinstall(&mut self, interfaces: &[RelayInterface]) -> Vec<Vec<u8>> {
        if !self.installed {
            return Vec::new();
        }
        let relayed: Vec<_> = self.relayed.iter().map(|(connection, mac)| (*connection, *mac)).collect();
        self.quic.retain(|(index, _), _| interfaces.iter().any(|interface| interface.index == *index));
        let sockets: Vec<_> = self.quic.clone().into_iter().collect();

        let mut batches = vec![self.build(interfaces)];
        batches.extend(self.update_relayed_map(&relayed, ElementChange::Add));
        if let Some(batch) = self.update_quic_map(&sockets, ElementChange::Add) {
            batches.push(batch);
        }
        batches
    }

    /// Stops relaying packets of unlisted connections to the previous VIP holder. Called once that node has
    /// sent the complete list of the connections that it still serves.
    pub(super) fn stop_relaying_unlisted(&mut self) -> Vec<u8> {
        self.awaiting_list = false;
        let table = Table { name: &self.table };
        batch_with_ack(&table, |batch| {
            for family in FAMILIES {
                table.flush_set(batch, &unlisted_map_name(family));
                self.for_containers(batch, family, |batch| {
                    table.flush_set(batch, &unlisted_map_name(family))
                });
            }
        })
    }

    /// Stops relaying to the previous VIP holder whose MAC addresses are in `locations`, and deletes the
    /// nftables table if nothing is left to relay.
    pub(super) fn stop_relaying_to(&mut self, locations: &[VipLocation]) -> Vec<Vec<u8>> {
        let is_selected = |mac: &Mac| locations.iter().any(|location| location.mac == *mac);
        let ended: Vec<_> = self.relayed.extract_if(|_, mac| is_selected(mac)).collect();
        let sockets: Vec<_> = self.quic.extract_if(|_, mac| is_selected(mac)).collect();
        if self.relayed.is_empty() && self.quic.is_empty() && !self.awaiting_list {
            return vec![self.uninstall()];
        }
        let mut batches = self.update_relayed_map(&ended, ElementChange::Delete);
        if let Some(batch) = self.update_quic_map(&sockets, ElementChange::Delete) {
            batches.push(batch);
        }
        batches
    }

    /// Returns a batch that deletes the tables, including those left by a previous run.
    pub(super) fn uninstall(&mut self) -> Vec<u8> {
        *self = Self::new(std::mem::take(&mut self.table));
        let table = Table { name: &self.table };
        batch(|batch| {
            for family in FAMILIES {
                in_family(batch, family_number(family), |batch| delete_table(&table, batch));
            }
            table.table_message(batch, msg_type::NEW_TABLE, CREATE);
            table.table_message(batch, msg_type::DELETE_TABLE, ACKNOWLEDGE);
        })
    }

    fn update_relayed_map(&self, connections: &[(Connection, Mac)], change: ElementChange) -> Vec<Vec<u8>> {
        let table = Table { name: &self.table };
        let batches = connections.chunks(ELEMENTS_PER_MESSAGE).map(|chunk| {
            batch_with_ack(&table, |batch| {
                for family in FAMILIES {
                    let entry = |(connection, mac): &(Connection, Mac)| {
                        Some((key(family, connection)?, Some(mac.to_vec())))
                    };
                    let entries: Vec<_> = chunk.iter().filter_map(entry).collect();
                    self.change_map(batch, family, change, &relayed_map_name(family), entries, None);
                }
            })
        });
        batches.collect()
    }

    /// Appends the messages that add the map entries for relaying unlisted connections. While a VIP has such
    /// an entry, packets of unknown connections go to its previous holder.
    fn relay_unlisted(&self, batch: &mut MessageBuffer, millis: Option<u64>) {
        for family in FAMILIES {
            let in_this_family = self.locations.iter().filter(|location| IpFamily::of(location.ip) == family);
            let entries = in_this_family.map(|location| (octets(location.ip), Some(location.mac.to_vec())));
            self.change_map(
                batch,
                family,
                ElementChange::Add,
                &unlisted_map_name(family),
                entries.collect(),
                millis,
            );
        }
    }

    /// Appends the messages that change a map, and the set of its keys in the table for containers.
    fn change_map(
        &self,
        batch: &mut MessageBuffer,
        family: IpFamily,
        change: ElementChange,
        name: &str,
        entries: Vec<(Vec<u8>, Option<Vec<u8>>)>,
        millis: Option<u64>,
    ) {
        let table = Table { name: &self.table };
        self.for_containers(batch, family, |batch| {
            table.elements(batch, change, name, entries.iter().map(|(key, _)| key.clone()), millis);
        });
        table.entries(batch, change, name, entries.into_iter(), millis);
    }

    /// Appends the messages of `fill` for the [`containers`] table of `family`, if there is one.
    fn for_containers(
        &self,
        batch: &mut MessageBuffer,
        family: IpFamily,
        fill: impl FnOnce(&mut MessageBuffer),
    ) {
        if self.has_local_clients {
            in_family(batch, family_number(family), fill);
        }
    }

    fn build(&self, interfaces: &[RelayInterface]) -> Vec<u8> {
        let table = Table { name: &self.table };
        let replace = |batch: &mut MessageBuffer| {
            delete_table(&table, batch);
            table.table_message(batch, msg_type::NEW_TABLE, CREATE);
        };
        // Each set needs an ID that is unique within the batch.
        let mut id = 0;
        let mut declare = |batch: &mut MessageBuffer, name: &str, flags: u32, key, value| {
            let is_dynamic = flags & DYNAMIC != 0;
            let size =
                if is_dynamic { u32::try_from(MAX_RELAYED_CONNECTIONS).unwrap_or(u32::MAX) } else { 0 };
            id += 1;
            table.set(
                batch,
                Set { name, id, flags, key, value, size, lifetime: is_dynamic.then_some(OWN_TTL_MS) },
            );
        };

        batch_with_ack(&table, |batch| {
            replace(batch);
            for family in FAMILIES {
                let address = family.address_type();
                // The main table maps keys to MAC addresses. The table for containers has the same keys, as plain sets.
                let mut declare_lists = |batch: &mut MessageBuffer, value| {
                    declare(batch, &unlisted_map_name(family), TIMEOUT, address, value);
                    declare(batch, &own_set_name(family), TIMEOUT | DYNAMIC, connection_type(family), None);
                    declare(batch, &relayed_map_name(family), 0, connection_type(family), value);
                };
                declare_lists(batch, Some(MAC));
                self.for_containers(batch, family, |batch| {
                    replace(batch);
                    declare_lists(batch, None);
                    containers::append(&table, batch, family, interfaces);
                });

                for interface in interfaces {
                    let name = vip_set_name(family, interface.index);
                    let vips = interface.vips.iter().copied().filter(|ip| IpFamily::of(*ip) == family);
                    declare(batch, &name, 0, address, None);
                    table.elements(batch, ElementChange::Add, &name, vips.map(octets), None);
                }
            }

            for interface in interfaces {
                declare(batch, &quic_map_name(interface.index), 0, QUIC_SOCKET, Some(MAC));
            }
            rules::append(&table, batch, interfaces, self.has_local_clients);
        })
    }
}

pub(super) const FAMILIES: [IpFamily; 2] = [IpFamily::V4, IpFamily::V6];

/// Builds a batch whose last message requests an acknowledgement.
fn batch_with_ack(table: &Table<'_>, fill: impl FnOnce(&mut MessageBuffer)) -> Vec<u8> {
    batch(|batch| {
        fill(batch);
        table.table_message(batch, msg_type::NEW_TABLE, CREATE | ACKNOWLEDGE);
    })
}

/// Encodes a connection as a set key, or returns `None` if it is not of family `family`.
pub(super) fn key(family: IpFamily, connection: &Connection) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    for end in [connection.client, connection.address] {
        let ip = end.ip().to_canonical();
        if IpFamily::of(ip) != family {
            return None;
        }
        key.extend(octets(ip));
        key.extend(end.port().to_be_bytes());
        key.extend([0; 2]);
    }
    Some(key)
}

/// Returns the type of a connection key, which concatenates two pairs of address and port.
pub(super) fn connection_type(family: IpFamily) -> DataType {
    let address = family.address_type();
    address.followed_by(PORT_TYPE).followed_by(address).followed_by(PORT_TYPE)
}

/// Returns the name of the nftables map from each VIP to its previous holder's MAC address. Packets of
/// unknown connections go to that address until the previous holder has listed its connections.
fn unlisted_map_name(family: IpFamily) -> String {
    format!("settling{}", family.version())
}

/// Returns the name of the nftables set of this node's own connections, whose packets must not be relayed.
fn own_set_name(family: IpFamily) -> String {
    format!("own{}", family.version())
}

/// Returns the name of the nftables map from each relayed connection to the MAC address of the node that
/// serves it.
fn relayed_map_name(family: IpFamily) -> String {
    format!("others{}", family.version())
}

/// Returns the name of the nftables set of the VIPs on the interface `index`.
fn vip_set_name(family: IpFamily, index: u32) -> String {
    format!("vips{}_{index}", family.version())
}

/// Returns the name of the nftables map from each QUIC socket behind the interface `index` to its MAC address.
fn quic_map_name(index: u32) -> String {
    format!("quic{index}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn connection(client: &str) -> Connection {
        Connection { client: client.parse().unwrap(), address: "10.0.0.9:80".parse().unwrap() }
    }

    #[test]
    fn relay_lasts_until_all_previous_holders_have_drained() {
        let location = |last| VipLocation { ip: "10.0.0.9".parse().unwrap(), mac: [2, 0, 0, 0, 0, last] };
        let [own, first, second] = ["10.1.0.1:1", "10.1.0.1:2", "10.1.0.1:3"].map(connection);
        let mut relay = Relay::new("test".to_owned());
        relay.install(&[], true);
        relay.start_handover(&[], &[location(1)], Vec::new());
        assert_eq!(relay.relay_connections_to(&[], &[location(1)], &[first]).len(), 1);
        relay.stop_relaying_unlisted();
        relay.start_handover(&[], &[location(2)], vec![own]);
        relay.relay_connections_to(&[], &[location(2)], &[second]);
        relay.stop_relaying_unlisted();
        let known = |connection| relay.relayed.get(&connection).map(|mac| mac[5]);
        assert_eq!([own, first, second].map(known), [None, Some(1), Some(2)]);
        relay.stop_relaying_to(&[location(1)]);
        assert_eq!((relay.relayed.len(), relay.installed), (1, true));
        relay.stop_relaying_to(&[location(2)]);
        assert!(!relay.installed);
    }
}
