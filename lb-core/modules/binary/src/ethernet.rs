//! Fields of an Ethernet frame.

use crate::big_endian;

/// EtherType of an IEEE 802.1Q VLAN tag.
const VLAN_TAG: [u8; 2] = [0x81, 0x00];
const VLAN_TAG_LENGTH: usize = 4;
/// Length of a header without VLAN tags. Its last two bytes are the EtherType.
const FIXED_LENGTH: usize = 14;

/// Returns the header, including its VLAN tags.
pub(crate) fn header(frame: &[u8]) -> Option<&[u8]> {
    let mut length = FIXED_LENGTH;
    while frame.get(length - 2..length)? == VLAN_TAG {
        length += VLAN_TAG_LENGTH;
    }
    frame.get(..length)
}

/// Returns the EtherType of the payload.
pub(crate) fn protocol(frame: &[u8]) -> Option<u32> {
    Some(big_endian(header(frame)?.last_chunk::<2>()?))
}

/// Returns the ID of the innermost VLAN tag. Fails if there is no tag, or its ID is 0.
pub(crate) fn vlan(frame: &[u8]) -> Option<u32> {
    let [high, low, _, _] = *header(frame)?.get(FIXED_LENGTH..)?.last_chunk::<VLAN_TAG_LENGTH>()?;
    Some(big_endian(&[high, low]) & 0xfff).filter(|id| *id != 0)
}
