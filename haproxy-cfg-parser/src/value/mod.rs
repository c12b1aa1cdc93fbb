//! Parsers for HAProxy's value syntax: times, sizes, addresses and numbers.

mod address;
mod level;
mod regex;
mod size;
mod time;

pub(crate) use address::{address, is_datagram, network};
/// Returns an error unless `value`, the argument of option `name`, is a TLS version.
pub(crate) fn check_tls_version(name: &str, value: &str) -> Result<(), String> {
    match value {
        "" => Err(format!("'{name}' : missing the ssl/tls version")),
        "SSLv3" | "TLSv1.0" | "TLSv1.1" | "TLSv1.2" | "TLSv1.3" => Ok(()),
        _ => Err(format!("'{value}' : unknown ssl/tls version")),
    }
}

pub(crate) use level::log_level;
pub(crate) use regex::{check_regex, invalid as invalid_regex, pattern_problem, regex_problem};
pub(crate) use size::size;
pub(crate) use time::{TimeError, time, time_and_rest};

/// Returns the first character of `name` that is not allowed in the name of a section, server or
/// ACL.
pub(crate) fn invalid_name_char(name: &str) -> Option<char> {
    name.chars().find(|c| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '.' | ':'))
}

/// Parses an integer like C's `atol`: uses the leading digits, and returns 0 if there are none.
pub(crate) fn lenient_integer(text: &str) -> i64 {
    let digits = text.trim_start();
    let sign = usize::from(digits.starts_with(['-', '+']));
    let end = digits
        .char_indices()
        .skip(sign)
        .find(|(_, c)| !c.is_ascii_digit())
        .map_or(digits.len(), |(index, _)| index);
    digits.get(..end).and_then(|digits| digits.parse().ok()).unwrap_or(0)
}
