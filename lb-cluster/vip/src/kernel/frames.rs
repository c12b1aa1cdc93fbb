//! Builds gratuitous ARP frames (RFC 5227, section 3) and unsolicited neighbour advertisements (RFC
//! 4861, section 7.2.6), and parses them to detect address conflicts. No I/O.

use socket2::SockFilter;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

/// An Ethernet address.
pub(super) type Mac = [u8; 6];

// EtherType values that identify the protocol in an Ethernet frame.
pub(crate) const ARP: u16 = 0x0806;
pub(crate) const IPV6: u16 = 0x86dd;

const BROADCAST: Mac = [0xff; 6];
/// MAC address of the IPv6 all-nodes multicast group (RFC 2464, section 7).
const ALL_NODES: Mac = [0x33, 0x33, 0, 0, 0, 1];
const ICMPV6: u8 = 58;

/// The EtherType of ARP, followed by the types and lengths of Ethernet and IPv4 addresses (RFC 826).
const ARP_PREFIX: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];
const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;

// Positions in a frame.
const SOURCE_MAC: Range<usize> = 6..12;
const ETHER_TYPE: Range<usize> = 12..14;
const ARP_SENDER_MAC: Range<usize> = 22..28;
const ARP_SENDER_IP: Range<usize> = 28..32;
/// The sender's IP address and both addresses of the target.
const ARP_TAGGED_PART: Range<usize> = 28..42;
const NEXT_HEADER: usize = 20;
const ICMPV6_TYPE: usize = 54;
const ADVERTISED_IP: Range<usize> = 62..78;
const FIRST_OPTION: Range<usize> = 78..86;

/// Builds the frames that announce `ip`, with their EtherTypes. IPv4 gets both an ARP request and a
/// reply, because some devices accept only one.
pub(super) fn announcements(mac: Mac, ip: IpAddr) -> Vec<(u16, Vec<u8>)> {
    match ip {
        IpAddr::V4(ip) => {
            vec![(ARP, gratuitous_arp(ARP_REQUEST, mac, ip)), (ARP, gratuitous_arp(ARP_REPLY, mac, ip))]
        }
        IpAddr::V6(ip) => vec![(IPV6, advertisement(mac, ip))],
    }
}

/// Builds a frame that queries whether any host has `ip`, with its EtherType. It has no sender
/// address, so it changes no neighbour cache (RFC 5227, section 2.1.1; RFC 4862, section 5.4.2).
pub(crate) fn probe(mac: Mac, ip: IpAddr) -> (u16, Vec<u8>) {
    match ip {
        IpAddr::V4(ip) => (ARP, arp_request(mac, Ipv4Addr::UNSPECIFIED, None, ip)),
        IpAddr::V6(ip) => (IPV6, neighbour_solicitation(mac, Ipv6Addr::UNSPECIFIED, None, ip)),
    }
}

/// Builds an ARP probe for address 0.0.0.0, which other hosts ignore, with `tag` as the target MAC address.
/// In a two-node cluster, the tag signals to the peer that this node holds the VIPs or intends to acquire
/// them.
pub(crate) fn tagged(mac: Mac, tag: Mac) -> Vec<u8> {
    let ip = Ipv4Addr::UNSPECIFIED;
    arp_frame(ARP_REQUEST, BROADCAST, Host { mac, ip }, Host { mac: tag, ip })
}

/// Returns whether `frame` was built by [`tagged`] with this tag.
pub(crate) fn has_tag(frame: &[u8], tag: Mac) -> bool {
    frame.get(ARP_TAGGED_PART) == tagged(Mac::default(), tag).get(ARP_TAGGED_PART)
        && frame.get(ETHER_TYPE) == Some(&ARP.to_be_bytes())
}

/// The addresses of a frame's sender or target.
struct Host<Ip> {
    mac: Mac,
    ip: Ip,
}

/// Builds an ARP request from `own` for `ip`, sent to `to` or else broadcast.
pub(crate) fn arp_request(mac: Mac, own: Ipv4Addr, to: Option<Mac>, ip: Ipv4Addr) -> Vec<u8> {
    arp_frame(ARP_REQUEST, to.unwrap_or(BROADCAST), Host { mac, ip: own }, Host { mac: Mac::default(), ip })
}

fn gratuitous_arp(operation: u8, mac: Mac, ip: Ipv4Addr) -> Vec<u8> {
    arp_frame(operation, BROADCAST, Host { mac, ip }, Host { mac: BROADCAST, ip })
}

fn arp_frame(operation: u8, destination: Mac, sender: Host<Ipv4Addr>, target: Host<Ipv4Addr>) -> Vec<u8> {
    let mut frame = [destination, sender.mac].concat();
    frame.extend(ARP_PREFIX);
    frame.extend([0, operation]);
    for host in [sender, target] {
        frame.extend(host.mac);
        frame.extend(host.ip.octets());
    }
    frame
}

/// Builds a neighbour solicitation from `own` for `ip`, sent to `to` or else multicast (RFC 4861, section 4.3).
pub(crate) fn neighbour_solicitation(mac: Mac, own: Ipv6Addr, to: Option<Mac>, ip: Ipv6Addr) -> Vec<u8> {
    let mut message = vec![SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    message.extend(ip.octets());
    if !own.is_unspecified() {
        message.extend(SOURCE_ADDRESS);
        message.extend(mac);
    }

    let destination = match to {
        Some(mac) => Host { mac, ip },
        None => solicited_node_group(ip),
    };
    icmpv6_frame(Host { mac, ip: own }, destination, message)
}

/// Returns the multicast group on which the owner of `ip` listens (RFC 4291, section 2.7.1).
fn solicited_node_group(ip: Ipv6Addr) -> Host<Ipv6Addr> {
    let [.., a, b, c] = ip.octets();
    Host {
        mac: [0x33, 0x33, 0xff, a, b, c],
        ip: Ipv6Addr::from([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c]),
    }
}

fn advertisement(mac: Mac, ip: Ipv6Addr) -> Vec<u8> {
    const OVERRIDE: u8 = 0x20;
    let mut message = vec![ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0];
    message.extend(ip.octets());
    message.extend(TARGET_ADDRESS);
    message.extend(mac);

    let all_nodes = Host { mac: ALL_NODES, ip: Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1) };
    icmpv6_frame(Host { mac, ip }, all_nodes, message)
}

/// Fills in the checksum of a short ICMPv6 `message`, and prepends the Ethernet and IPv6 headers.
fn icmpv6_frame(source: Host<Ipv6Addr>, destination: Host<Ipv6Addr>, mut message: Vec<u8>) -> Vec<u8> {
    const VERSION: u8 = 0x60;
    const HOP_LIMIT: u8 = 255;
    const CHECKSUM: Range<usize> = 2..4;

    let length = message.len() as u8;
    let addresses = [source.ip.octets(), destination.ip.octets()].concat();
    let with_pseudo_header = [&addresses[..], &[0, 0, 0, length, 0, 0, 0, ICMPV6], &message].concat();
    message.splice(CHECKSUM, checksum(&with_pseudo_header).to_be_bytes());

    let mut frame = [destination.mac, source.mac].concat();
    frame.extend(IPV6.to_be_bytes());
    frame.extend([VERSION, 0, 0, 0, 0, length, ICMPV6, HOP_LIMIT]);
    frame.extend(addresses);
    frame.extend(message);
    frame
}

/// Computes the Internet checksum (RFC 1071) of an even number of bytes.
pub(crate) fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.as_chunks::<2>().0.iter().map(|word| u32::from(u16::from_be_bytes(*word)));
    let carried = |sum: u32| (sum & 0xffff) + (sum >> 16);
    !u16::try_from(carried(carried(words.sum()))).unwrap_or_default()
}

/// ICMPv6 type of a neighbour solicitation.
const SOLICITATION: u8 = 135;
/// ICMPv6 type of a neighbour advertisement.
const ADVERTISEMENT: u8 = 136;
/// Type and length of the source link-layer address option.
const SOURCE_ADDRESS: [u8; 2] = [1, 1];
/// Type and length of the target link-layer address option.
const TARGET_ADDRESS: [u8; 2] = [2, 1];

/// Returns a classic BPF filter that accepts only neighbour advertisements, so that other IPv6
/// traffic causes no wake-ups.
pub(crate) fn advertisements_only() -> [SockFilter; 8] {
    const BPF_LOAD_HALF: u16 = 0x28;
    const BPF_LOAD_BYTE: u16 = 0x30;
    const BPF_JUMP_IF_EQUAL: u16 = 0x15;
    const BPF_RETURN: u16 = 0x06;
    [
        SockFilter::new(BPF_LOAD_HALF, 0, 0, ETHER_TYPE.start as u32),
        SockFilter::new(BPF_JUMP_IF_EQUAL, 0, 5, IPV6.into()),
        SockFilter::new(BPF_LOAD_BYTE, 0, 0, NEXT_HEADER as u32),
        SockFilter::new(BPF_JUMP_IF_EQUAL, 0, 3, ICMPV6.into()),
        SockFilter::new(BPF_LOAD_BYTE, 0, 0, ICMPV6_TYPE as u32),
        SockFilter::new(BPF_JUMP_IF_EQUAL, 0, 1, ADVERTISEMENT.into()),
        SockFilter::new(BPF_RETURN, 0, 0, u32::MAX),
        SockFilter::new(BPF_RETURN, 0, 0, 0),
    ]
}

/// Parses an ARP frame or neighbour advertisement and returns the MAC address and the IP address claimed
/// for it.
pub(crate) fn parse_claim(frame: &[u8]) -> Option<(Mac, IpAddr)> {
    parse_arp_claim(frame).or_else(|| parse_advertisement(frame))
}

/// Parses a neighbour advertisement. Without a link-layer address option, the frame's source MAC
/// address is used.
fn parse_advertisement(frame: &[u8]) -> Option<(Mac, IpAddr)> {
    let is_advertisement = frame.get(ETHER_TYPE)? == IPV6.to_be_bytes()
        && frame.get(NEXT_HEADER) == Some(&ICMPV6)
        && frame.get(ICMPV6_TYPE) == Some(&ADVERTISEMENT);
    if !is_advertisement {
        return None;
    }

    let ip: [u8; 16] = frame.get(ADVERTISED_IP)?.try_into().ok()?;
    let target_mac = frame.get(FIRST_OPTION).and_then(|option| option.strip_prefix(&TARGET_ADDRESS));
    let mac = target_mac.or_else(|| frame.get(SOURCE_MAC))?.try_into().ok()?;
    Some((mac, ip.into()))
}

fn parse_arp_claim(frame: &[u8]) -> Option<(Mac, IpAddr)> {
    if !frame.get(ETHER_TYPE.start..)?.starts_with(&ARP_PREFIX) {
        return None;
    }
    let mac = frame.get(ARP_SENDER_MAC)?.try_into().ok()?;
    let ip: [u8; 4] = frame.get(ARP_SENDER_IP)?.try_into().ok()?;
    Some((mac, ip.into()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 9];

    #[test]
    fn gratuitous_arp_round_trips() {
        let ip = Ipv4Addr::new(10, 0, 0, 100);
        let frames = announcements(MAC, ip.into());
        assert_eq!(frames.len(), 2);
        for (kind, frame) in frames {
            assert_eq!((kind, frame.len()), (ARP, 42));
            assert_eq!(parse_claim(&frame), Some((MAC, ip.into())));
            assert_eq!(parse_claim(&frame[..30]), None);
        }
    }

    #[test]
    fn neighbour_advertisement_round_trips() {
        let ip: Ipv6Addr = "2001:db8::64".parse().unwrap();
        let (_, frame) = announcements(MAC, ip.into()).remove(0);
        assert_eq!(frame.len(), 14 + 40 + 32);
        let message = &frame[54..];
        let pseudo = [&frame[22..54], &[0, 0, 0, 32, 0, 0, 0, ICMPV6], message].concat();
        assert_eq!(checksum(&pseudo), 0, "a valid checksum sums to zero");
        assert_eq!(message[8..24], ip.octets());
        assert_eq!(parse_claim(&frame), Some((MAC, ip.into())));
        assert_eq!(parse_claim(&frame[..70]), None);
        // A solicited advertisement may omit the link-layer address option.
        assert_eq!(parse_claim(&frame[..78]), Some((MAC, ip.into())));
        let solicitation = [&frame[..54], &[135][..], &frame[55..]].concat();
        assert_eq!(parse_claim(&solicitation), None);
    }
}
