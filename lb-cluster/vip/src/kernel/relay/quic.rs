//! Identifies a node's QUIC sockets in handover messages.
//!
//! The relay forwards QUIC packets by the prefix of their connection ID, so it needs no list of connections. A socket
//! travels as a [`VipLocation`] with an address in the discard-only block `100::/64` (RFC 6666), which has no effect
//! on a release that does not relay QUIC.

use super::VipLocation;
use std::collections::BTreeSet;
use std::net::Ipv6Addr;

/// The address `100::`.
const DISCARD_PREFIX: u128 = 1 << 120;
/// Maximum number of QUIC sockets in a list of locations, counted once per MAC address.
pub(crate) const MAX_QUIC_LOCATIONS: usize = 2048;

/// A UDP port, and the first bytes of the connection IDs that one socket on it issues.
pub(crate) type QuicSocket = (u16, [u8; 4]);

/// Appends `sockets` to `locations`, once for each of its MAC addresses.
pub(crate) fn append_quic_sockets(locations: &mut Vec<VipLocation>, sockets: &[QuicSocket]) {
    let macs: BTreeSet<_> = locations.iter().map(|location| location.mac).collect();
    let all = sockets.iter().flat_map(|(port, prefix)| {
        let bits = DISCARD_PREFIX | u128::from(*port) << 32 | u128::from(u32::from_be_bytes(*prefix));
        macs.iter().map(move |mac| VipLocation { ip: Ipv6Addr::from_bits(bits).into(), mac: *mac })
    });
    locations.extend(all.take(MAX_QUIC_LOCATIONS));
}
