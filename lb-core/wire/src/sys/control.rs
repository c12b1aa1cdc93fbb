//! Control messages of datagram sockets (`cmsg(3)`), in a buffer of fixed size.

use std::net::IpAddr;

const WORD: usize = size_of::<usize>();

/// Size of a `cmsghdr`: the length, the level and the type.
const HEADER_SIZE: usize = WORD + 8;

/// Room for an `in6_pktinfo` and a segment size.
const CAPACITY: usize = 64;

// Offsets of the addresses in an `in_pktinfo`.
const IPI_SPEC_DST: usize = 4;
const IPI_ADDR: usize = 8;

#[derive(Clone, Copy)]
#[repr(C, align(8))]
pub(super) struct Control {
    pub(super) bytes: [u8; CAPACITY],
    pub(super) length: usize,
}

impl Control {
    const EMPTY: Self = Self { bytes: [0; CAPACITY], length: 0 };

    /// Returns the messages that select a datagram's source address, and that split it into segments.
    pub(super) fn for_sending(source: Option<IpAddr>, segment_size: Option<u16>) -> Self {
        let mut control = Self::EMPTY;
        let mut info = [0; size_of::<libc::in6_pktinfo>()];
        match source {
            Some(IpAddr::V4(ip)) => {
                info[IPI_SPEC_DST..IPI_ADDR].copy_from_slice(&ip.octets());
                control.push(libc::IPPROTO_IP, libc::IP_PKTINFO, &info[..size_of::<libc::in_pktinfo>()]);
            }
            Some(IpAddr::V6(ip)) => {
                info[..16].copy_from_slice(&ip.octets());
                control.push(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, &info);
            }
            None => {}
        }

        if let Some(size) = segment_size {
            control.push(libc::SOL_UDP, libc::UDP_SEGMENT, &size.to_ne_bytes());
        }
        control
    }

    fn push(&mut self, level: i32, kind: i32, data: &[u8]) {
        let length = HEADER_SIZE + data.len();
        if let Some(message) = self.bytes.get_mut(self.length..self.length + length) {
            message[..WORD].copy_from_slice(&length.to_ne_bytes());
            message[WORD..WORD + 4].copy_from_slice(&level.to_ne_bytes());
            message[WORD + 4..HEADER_SIZE].copy_from_slice(&kind.to_ne_bytes());
            message[HEADER_SIZE..].copy_from_slice(data);
        }
        self.length += length.next_multiple_of(WORD);
    }

    fn find(&self, level: i32, kind: i32) -> Option<&[u8]> {
        let mut rest = self.bytes.get(..self.length)?;
        loop {
            let length = usize::from_ne_bytes(*rest.first_chunk()?).max(HEADER_SIZE);
            let (found_level, found_kind) = rest.get(WORD..HEADER_SIZE)?.split_at(4);
            if found_level == level.to_ne_bytes() && found_kind == kind.to_ne_bytes() {
                return rest.get(HEADER_SIZE..length);
            }
            rest = rest.get(length.next_multiple_of(WORD)..)?;
        }
    }

    /// Returns the local address at which a datagram arrived.
    pub(super) fn destination(&self) -> Option<IpAddr> {
        let Some(info) = self.find(libc::IPPROTO_IP, libc::IP_PKTINFO) else {
            let info = self.find(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO)?;
            let octets: [u8; 16] = *info.first_chunk()?;
            return Some(octets.into());
        };

        // `ipi_spec_dst` is usable as a source even for a broadcast, but is 0 for a datagram that was queued before
        // the option was set. The address in the IP header, `ipi_addr`, applies then.
        let local: [u8; 4] = *info.get(IPI_SPEC_DST..)?.first_chunk()?;
        let in_header: [u8; 4] = *info.get(IPI_ADDR..)?.first_chunk()?;
        let octets = if local == [0; 4] { in_header } else { local };
        Some(octets.into())
    }

    /// Returns the size of the datagrams that the kernel has joined.
    pub(super) fn segment_size(&self) -> Option<usize> {
        let size = i32::from_ne_bytes(*self.find(libc::SOL_UDP, libc::UDP_GRO)?.first_chunk()?);
        usize::try_from(size).ok()
    }
}
