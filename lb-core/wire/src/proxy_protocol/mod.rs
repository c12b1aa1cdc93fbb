//! The PROXY protocol, versions 1 and 2 (HAProxy's `doc/proxy-protocol.txt`), and NetScaler's
//! Client IP header. Both pass the original client's addresses to the next hop. Only `receive`
//! performs I/O.

mod netscaler;
mod parse;
mod receive;
#[cfg(test)]
mod recorded;
mod write;

pub use parse::{Refused, parse};
pub use receive::receive;
pub use write::{MAX_HEADER_LEN, Style, write};

use crate::net::Fault;
use std::net::SocketAddr;

/// Contents of a PROXY header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// Original source and destination. `None` means that the connection's own addresses apply.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
    /// TLVs as type and value, in wire order.
    pub tlvs: Vec<(u8, Vec<u8>)>,
}

impl Header {
    /// Returns the value of the first TLV of type `kind`.
    pub fn tlv(&self, kind: u8) -> Option<&[u8]> {
        self.tlvs.iter().find(|(found, _)| *found == kind).map(|(_, value)| value.as_slice())
    }
}

/// TLV types supported by HAProxy.
pub mod tlv {
    /// Application protocol negotiated by ALPN.
    pub const ALPN: u8 = 0x01;
    /// Host name requested by the client.
    pub const AUTHORITY: u8 = 0x02;
    /// CRC-32C checksum of the header.
    pub const CRC32C: u8 = 0x03;
    /// Unique ID of the connection.
    pub const UNIQUE_ID: u8 = 0x05;
    /// Details of the client's TLS session.
    pub const SSL: u8 = 0x20;
    /// Name of the network namespace.
    pub const NETNS: u8 = 0x30;
}

/// Signature at the start of a version 2 header.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// Length of a version 2 header before its addresses.
const V2_PREFIX_LEN: usize = 16;

// The byte after the signature has the version in its upper half, and the command in its lower half.
const VERSION_2: u8 = 0x20;
const COMMAND_LOCAL: u8 = 0;
const COMMAND_PROXY: u8 = 1;

// The next byte names the address family and the transport protocol.
const UNSPEC: u8 = 0x00;
const TCP_OVER_IPV4: u8 = 0x11;
const TCP_OVER_IPV6: u8 = 0x21;

/// Type of header expected at the start of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A PROXY protocol header.
    Proxy,
    /// A NetScaler Client IP header with this magic number.
    NetScaler(u32),
}

impl Kind {
    /// Parses the header at the start of `bytes` and returns it with its length.
    ///
    /// # Errors
    /// Returns the reason if the header is missing, incomplete or invalid.
    fn parse(self, bytes: &[u8]) -> Result<(Header, usize), Refused> {
        match self {
            Self::Proxy => parse(bytes),
            Self::NetScaler(magic) => netscaler::parse(bytes, magic),
        }
    }
}

/// Reason why an expected header was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The connection closed before any data arrived.
    Closed,
    /// Reading from the connection failed.
    Failed,
    /// No data arrived before the timeout.
    TimedOut,
    /// The header is incomplete.
    Truncated,
    /// The data does not start with the expected header.
    NoHeader,
    /// The header is malformed.
    Invalid,
    /// The header describes a protocol other than TCP.
    Unhandled,
}

impl Refusal {
    /// Returns HAProxy's log message for this error.
    pub fn log_message(self, kind: Kind) -> &'static str {
        self.fault(kind).text
    }

    /// Returns HAProxy's error code and message.
    #[rustfmt::skip]
    pub fn fault(self, kind: Kind) -> &'static Fault {
        match (kind, self) {
            (Kind::Proxy, Self::Closed) => &Fault { code: 11, text: "Connection closed while waiting for PROXY protocol header" },
            (Kind::Proxy, Self::Failed) => &Fault { code: 12, text: "Connection error while waiting for PROXY protocol header" },
            (Kind::Proxy, Self::TimedOut) => &Fault { code: 13, text: "Timeout while waiting for PROXY protocol header" },
            (Kind::Proxy, Self::Truncated) => &Fault { code: 14, text: "Truncated PROXY protocol header received" },
            (Kind::Proxy, Self::NoHeader) => &Fault { code: 15, text: "Received something which does not look like a PROXY protocol header" },
            (Kind::Proxy, Self::Invalid) => &Fault { code: 16, text: "Received an invalid PROXY protocol header" },
            (Kind::Proxy, Self::Unhandled) => &Fault { code: 17, text: "Received an unhandled protocol in the PROXY protocol header" },
            (_, Self::Closed) => &Fault { code: 18, text: "Connection closed while waiting for NetScaler Client IP header" },
            (_, Self::Failed) => &Fault { code: 19, text: "Connection error while waiting for NetScaler Client IP header" },
            (_, Self::TimedOut) => &Fault { code: 20, text: "Timeout while waiting for a NetScaler Client IP header" },
            (_, Self::Truncated) => &Fault { code: 21, text: "Truncated NetScaler Client IP header received" },
            (_, Self::NoHeader) => &Fault { code: 22, text: "Received an invalid NetScaler Client IP magic number" },
            (_, Self::Invalid | Self::Unhandled) => &Fault { code: 23, text: "Received an unhandled protocol in the NetScaler Client IP header" },
        }
    }

    /// Returns whether the client sent no data, for `option dontlognull`.
    pub fn is_silent(self) -> bool {
        matches!(self, Self::Closed | Self::Failed | Self::TimedOut)
    }
}
