//! Sample values and casts between their types (HAProxy manual 7.1.1).

use super::number::{cast_address, parse_int};
use lb_wire::http::Method;
use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr};

/// Type of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// A type that is only known at run time.
    Any,
    /// A boolean.
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// An IPv4 or IPv6 address.
    Ip,
    /// A string.
    Str,
    /// Binary data.
    Bin,
    /// An HTTP method.
    Method,
}

/// A sample value, borrowed from the exchange where possible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sample<'a> {
    /// A boolean.
    Bool(bool),
    /// A signed 64-bit integer.
    Int(i64),
    /// An IPv4 or IPv6 address.
    Ip(IpAddr),
    /// A string.
    Str(Cow<'a, [u8]>),
    /// Binary data.
    Bin(Cow<'a, [u8]>),
    /// An HTTP method and its name.
    Method(Method, Cow<'a, [u8]>),
}

impl<'a> Sample<'a> {
    /// Creates a borrowed string sample.
    #[inline]
    pub fn str(bytes: &'a [u8]) -> Self {
        Self::Str(Cow::Borrowed(bytes))
    }

    /// Creates an owned string sample.
    pub fn owned(bytes: Vec<u8>) -> Self {
        Self::Str(Cow::Owned(bytes))
    }

    /// Creates an integer sample from any integer type. Out-of-range values become `i64::MAX`.
    pub fn int(value: impl TryInto<i64>) -> Self {
        Self::Int(value.try_into().unwrap_or(i64::MAX))
    }

    /// Returns the sample's type.
    pub fn kind(&self) -> Type {
        match self {
            Self::Bool(_) => Type::Bool,
            Self::Int(_) => Type::Int,
            Self::Ip(_) => Type::Ip,
            Self::Str(_) => Type::Str,
            Self::Bin(_) => Type::Bin,
            Self::Method(..) => Type::Method,
        }
    }

    /// Casts to a boolean, which is true for a non-zero number. Returns `None` for an address.
    #[inline]
    pub fn to_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(*value),
            Self::Ip(_) => None,
            _ => self.to_int().map(|value| value != 0),
        }
    }

    /// Casts to an integer. Returns `None` for an IPv6 address, binary data, a method or an empty
    /// string.
    pub fn to_int(&self) -> Option<i64> {
        match self {
            Self::Bool(value) => Some(i64::from(*value)),
            Self::Int(value) => Some(*value),
            Self::Ip(IpAddr::V4(address)) => Some(i64::from(u32::from(*address))),
            Self::Str(text) if !text.is_empty() => Some(parse_int(text)),
            _ => None,
        }
    }

    /// Casts an integer or string to an IP address.
    pub fn to_ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(address) => Some(*address),
            // Like HAProxy, use the integer's low 32 bits as an IPv4 address.
            Self::Int(value) => Some(Ipv4Addr::from(*value as u32).into()),
            Self::Str(text) => cast_address(text),
            _ => None,
        }
    }

    /// Converts to text or raw bytes. Strings, binary data and methods are not copied.
    pub fn into_bytes(self) -> Cow<'a, [u8]> {
        match self {
            Self::Str(bytes) | Self::Bin(bytes) | Self::Method(_, bytes) => bytes,
            Self::Bool(value) => Cow::Borrowed(if value { b"1" } else { b"0" }),
            Self::Int(value) => Cow::Owned(itoa::Buffer::new().format(value).as_bytes().to_vec()),
            Self::Ip(IpAddr::V4(address)) => {
                let mut text = Vec::with_capacity("255.255.255.255".len());
                write_ipv4(address, &mut text);
                Cow::Owned(text)
            }
            Self::Ip(IpAddr::V6(address)) => Cow::Owned(address.to_string().into_bytes()),
        }
    }

    /// Casts to binary, in network byte order: 8 bytes for integers and booleans, 4 or 16 for
    /// addresses.
    pub fn into_bin(self) -> Option<Cow<'a, [u8]>> {
        Some(match self {
            Self::Str(bytes) | Self::Bin(bytes) | Self::Method(_, bytes) => bytes,
            Self::Int(value) => Cow::Owned(value.to_be_bytes().to_vec()),
            Self::Ip(IpAddr::V4(address)) => Cow::Owned(address.octets().to_vec()),
            Self::Ip(IpAddr::V6(address)) => Cow::Owned(address.octets().to_vec()),
            Self::Bool(value) => Cow::Owned(i64::from(value).to_be_bytes().to_vec()),
        })
    }

    /// Appends the sample's text, as `%[...]` prints it before escaping.
    pub fn write_text(&self, out: &mut Vec<u8>) {
        match self {
            Self::Str(bytes) | Self::Bin(bytes) | Self::Method(_, bytes) => out.extend_from_slice(bytes),
            Self::Bool(value) => out.push(if *value { b'1' } else { b'0' }),
            Self::Int(value) => out.extend_from_slice(itoa::Buffer::new().format(*value).as_bytes()),
            Self::Ip(IpAddr::V4(address)) => write_ipv4(*address, out),
            Self::Ip(IpAddr::V6(address)) => {
                use std::io::Write as _;
                // Writing to a vector cannot fail.
                let _ = write!(out, "{address}");
            }
        }
    }

    /// Casts to another type. Returns `None` if there is no such cast or the value is invalid for
    /// it.
    #[inline]
    pub fn cast(self, to: Type) -> Option<Self> {
        match self {
            Self::Bool(value) if to == Type::Int => Some(Self::Int(value.into())),
            same if to == Type::Any || to == same.kind() => Some(same),
            other => other.convert(to),
        }
    }

    fn convert(self, to: Type) -> Option<Self> {
        match to {
            Type::Any => Some(self),
            Type::Bool => self.to_bool().map(Self::Bool),
            Type::Int => self.to_int().map(Self::Int),
            Type::Ip => self.to_ip().map(Self::Ip),
            Type::Str => Some(Self::Str(match self {
                Self::Bin(bytes) => until_nul(bytes),
                other => other.into_bytes(),
            })),
            Type::Bin => self.into_bin().map(Self::Bin),
            Type::Method => Some(Self::method(self.into_bytes())),
        }
    }

    /// Creates a method sample from a method name.
    pub fn method(token: Cow<'a, [u8]>) -> Self {
        Self::Method(Method::of(&token), token)
    }

    /// Converts to a sample that owns its data.
    pub fn into_owned(self) -> Sample<'static> {
        match self {
            Self::Bool(value) => Sample::Bool(value),
            Self::Int(value) => Sample::Int(value),
            Self::Ip(value) => Sample::Ip(value),
            Self::Str(bytes) => Sample::Str(Cow::Owned(bytes.into_owned())),
            Self::Bin(bytes) => Sample::Bin(Cow::Owned(bytes.into_owned())),
            Self::Method(method, bytes) => Sample::Method(method, Cow::Owned(bytes.into_owned())),
        }
    }

    /// Returns a sample that borrows this one's data.
    pub fn borrow(&'a self) -> Self {
        match self {
            Self::Bool(value) => Self::Bool(*value),
            Self::Int(value) => Self::Int(*value),
            Self::Ip(value) => Self::Ip(*value),
            Self::Str(bytes) => Self::Str(Cow::Borrowed(bytes)),
            Self::Bin(bytes) => Self::Bin(Cow::Borrowed(bytes)),
            Self::Method(method, bytes) => Self::Method(*method, Cow::Borrowed(bytes)),
        }
    }
}

impl Type {
    /// Returns whether this type can be cast to `to` (HAProxy manual 7.1.1).
    pub fn casts_to(self, to: Self) -> bool {
        use Type::*;
        self == to
            || matches!(
                (self, to),
                (Any, _)
                    | (_, Any)
                    | (Bool, Int | Str | Bin)
                    | (Int, Bool | Ip | Str | Bin)
                    | (Ip, Int | Str | Bin)
                    | (Str, Bool | Int | Ip | Bin | Method)
                    | (Bin, Str)
                    | (Method, Str | Bin)
            )
    }
}

/// Appends an address in dotted notation, without the cost of `core::fmt`.
#[inline]
pub(crate) fn write_ipv4(ip: Ipv4Addr, out: &mut Vec<u8>) {
    for (index, octet) in ip.octets().into_iter().enumerate() {
        if index > 0 {
            out.push(b'.');
        }
        out.extend_from_slice(itoa::Buffer::new().format(octet).as_bytes());
    }
}

/// Truncates binary data at the first NUL, for the cast to a string.
fn until_nul(bytes: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    let Some(end) = memchr::memchr(0, &bytes) else { return bytes };
    match bytes {
        Cow::Borrowed(bytes) => Cow::Borrowed(bytes.get(..end).unwrap_or_default()),
        Cow::Owned(mut bytes) => {
            bytes.truncate(end);
            Cow::Owned(bytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn casts_follow_haproxy() {
        assert_eq!(Sample::str(b"12abc").cast(Type::Int), Some(Sample::Int(12)));
        assert_eq!(Sample::str(b"").cast(Type::Int), None);
        assert_eq!(
            Sample::Int(16_909_060).cast(Type::Ip),
            Some(Sample::Ip(Ipv4Addr::new(1, 2, 3, 4).into()))
        );
        assert_eq!(Sample::Bin(b"a\xff\x00b"[..].into()).cast(Type::Str), Some(Sample::str(b"a\xff")));
        assert_eq!(Sample::Int(5).cast(Type::Bin), Some(Sample::Bin(b"\0\0\0\0\0\0\0\x05"[..].into())));
        assert_eq!(Sample::Bool(true).cast(Type::Str), Some(Sample::str(b"1")));
        assert_eq!(Sample::Bool(true).cast(Type::Bin), Sample::Int(1).cast(Type::Bin));
        assert_eq!(Sample::Ip(Ipv4Addr::LOCALHOST.into()).cast(Type::Bool), None);
        assert_eq!(Sample::str(b"1.2.3.4:80").to_ip(), Some(Ipv4Addr::new(1, 2, 3, 4).into()));
    }
}
