//! Parsers for HAProxy's value syntax: times, sizes, addresses and numbers.

mod address;
mod level;
mod size;
mod time;

pub(crate) use address::{Family, address, is_datagram, is_stream, network, without_quic_prefix};
pub(crate) use level::log_level;
pub(crate) use size::size;
pub use time::parse_time_with_unit;
pub(crate) use time::{TimeError, time, time_and_rest};

/// Returns the first character of `name` that is not allowed in the name of a section, server or
/// ACL.
pub(crate) fn invalid_name_char(name: &str) -> Option<char> {
    name.chars().find(|c| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '.' | ':'))
}

/// Parses an integer like C's `atol`: uses the leading digits, and returns 0 if there are none.
pub(crate) fn lenient_integer(text: &str) -> i64 {
    let text = text.trim_start();
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let rest = unsigned.trim_start_matches(|c: char| c.is_ascii_digit());
    let (number, _) = text.split_at(text.len() - rest.len());
    number.parse().unwrap_or(0)
}

/// Parses an integer in C's notation: hexadecimal after `0x`, octal after `0`, and otherwise decimal.
pub(crate) fn prefixed_integer(text: &str) -> Option<i64> {
    if let Some(digits) = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        return i64::from_str_radix(digits, 16).ok();
    }
    if text.starts_with('0')
        && let Ok(number) = i64::from_str_radix(text, 8)
    {
        return Some(number);
    }
    text.parse().ok()
}

/// Parses a size, such as `64k`, that is stored as text.
pub fn parse_size(text: &str) -> Option<u64> {
    size(text).ok()
}

impl crate::model::ServerLine {
    /// Returns whether the address selects a datagram socket, as `udp@` does.
    pub fn is_datagram(&self) -> bool {
        is_datagram(&self.address_text)
    }

    /// Returns whether the address has a prefix that selects IPv6, as `ipv6@` does.
    pub fn selects_ipv6(&self) -> bool {
        Family::from_prefix(&self.address_text) == Family::V6
    }
}

/// Parses a time that is stored as text. The default unit is milliseconds.
pub fn parse_time(text: &str) -> Option<std::time::Duration> {
    time(text, "ms").ok()
}

/// Returns an error unless `value`, the argument of option `name`, is a TLS version.
pub(crate) fn check_tls_version(name: &str, value: &str) -> Result<(), String> {
    match value {
        "" => Err(format!("'{name}' : missing the ssl/tls version")),
        "SSLv3" | "TLSv1.0" | "TLSv1.1" | "TLSv1.2" | "TLSv1.3" => Ok(()),
        _ => Err(format!("'{value}' : unknown ssl/tls version")),
    }
}

/// Validates the argument of a `bind` or `server` option that is stored as text.
pub(crate) fn check_socket_option(name: &str, value: &str) -> Result<(), String> {
    let expected = match name {
        "idle-ping" if parse_time(value).is_none() => "a time",
        "log-bufsize" if parse_size(value).is_none_or(|size| size == 0) => "a size greater than zero",
        "log-proto" if !matches!(value, "legacy" | "octet-count") => "one of 'legacy' or 'octet-count'",
        "namespace" if value.contains('/') => "the name of a network namespace",
        "tcp-md5sig" if value.len() > 80 => {
            return Err("'tcp-md5sig' : password too long (at most 80 characters expected)".into());
        }
        _ => return Ok(()),
    };
    Err(format!("'{name}' expects {expected} but got '{value}'"))
}
