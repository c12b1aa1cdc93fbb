//! Reads the values of a header, for the header fetches and for `usesrc hdr_ip()`.

use super::{Fetch, pick};
use crate::base::sample::Sample;
use crate::base::sample::number::ipv4_at_start;
use crate::model::exchange::Exchange;
use haproxy_cfg_parser::raw;
use lb_wire::http::header::ListSyntax;
use lb_wire::http::{HeaderKey, Headers};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// The message whose headers a fetch reads.
#[derive(Clone, Copy)]
pub(crate) enum Side {
    Request,
    Response,
}

impl Side {
    pub(crate) fn headers(self, exchange: &Exchange) -> &Headers {
        match self {
            Self::Request => &exchange.request.headers,
            Self::Response => &exchange.response.headers,
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Split {
    /// Each comma-separated element of a header line is one value.
    Elements,
    /// Like `Elements`, but quotes are ordinary characters, because a list of addresses has no quoted strings.
    Addresses,
    /// Each header line is one value, even if it contains commas.
    Lines,
}

pub(crate) type Convert = for<'a> fn(&'a [u8]) -> Option<Sample<'a>>;

/// Parses an address as proxies write it: IPv4 with an optional port, or IPv6 with optional
/// brackets.
pub(crate) fn address(value: &[u8]) -> Option<Sample<'_>> {
    if let Some((ip, rest)) = ipv4_at_start(value) {
        let is_valid = rest.is_empty() || rest.strip_prefix(b":").is_some_and(is_port);
        return is_valid.then_some(Sample::Ip(ip.into()));
    }

    let unbracketed = match value.strip_prefix(b"[") {
        Some(rest) => rest.strip_suffix(b"]")?,
        None => value,
    };
    let ip: Ipv6Addr = std::str::from_utf8(unbracketed).ok()?.parse().ok()?;
    Some(Sample::Ip(ip.into()))
}

fn is_port(text: &[u8]) -> bool {
    std::str::from_utf8(text).is_ok_and(|port| !port.starts_with('+') && port.parse::<u16>().is_ok())
}

/// A fetch of the values of one header or, without a `key`, of all headers.
pub(crate) struct Values {
    pub(crate) key: Option<HeaderKey>,
    pub(crate) side: Side,
    pub(crate) split: Split,
    /// Occurrence to select. With 0, ACLs test all occurrences and expressions yield the last.
    pub(crate) occurrence: i64,
    pub(crate) convert: Convert,
}

impl Values {
    /// Iterates over the values as text, in the order of the message.
    #[inline]
    pub(crate) fn pieces<'a>(
        &'a self,
        exchange: &'a Exchange,
    ) -> ValueIter<'a, impl Iterator<Item = &'a [u8]>> {
        let headers = self.side.headers(exchange);
        let lines = match &self.key {
            Some(key) => HeaderLines::Named(headers.values(key)),
            None => HeaderLines::All(headers.iter().map(|(_, value)| value)),
        };
        ValueIter { lines, rest: None, syntax: ListSyntax::Plain, split: self.split }
    }
}

/// Iterator over the lines of one header, or of all headers.
enum HeaderLines<N, A> {
    Named(N),
    All(A),
}

impl<N: Iterator, A: Iterator<Item = N::Item>> Iterator for HeaderLines<N, A> {
    type Item = N::Item;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Named(lines) => lines.next(),
            Self::All(lines) => lines.next(),
        }
    }
}

/// Iterator over header lines or their list elements. Empty elements are kept, because HAProxy
/// counts them.
pub(crate) struct ValueIter<'a, I> {
    lines: I,
    rest: Option<&'a [u8]>,
    /// The syntax of the line of which `rest` is a part.
    syntax: ListSyntax,
    split: Split,
}

impl<'a, I: Iterator<Item = &'a [u8]>> Iterator for ValueIter<'a, I> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let text = match self.rest.take() {
            Some(text) => text,
            None => {
                let line = self.lines.next()?;
                if matches!(self.split, Split::Elements) {
                    // Without a comma, quotes make no difference.
                    if memchr::memchr(b',', line).is_none() {
                        return Some(line.trim_ascii());
                    }
                    self.syntax = ListSyntax::of(line);
                }
                line
            }
        };
        if matches!(self.split, Split::Lines) {
            // A value set by a rule may have surrounding whitespace.
            return Some(text.trim_ascii());
        }
        let end = self.syntax.element_end(text);
        self.rest = text.get(end + 1..);
        Some(text.get(..end).unwrap_or_default().trim_ascii())
    }
}

impl Fetch for Values {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        let value = pick(self.occurrence, self.pieces(exchange))?;
        (self.convert)(value)
    }

    fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
        if self.occurrence != 0 {
            return self.eval(exchange).map(test);
        }

        let mut any_value = false;
        for sample in self.pieces(exchange).filter_map(self.convert) {
            any_value = true;
            if test(sample) {
                return Some(true);
            }
        }
        if any_value { Some(false) } else { None }
    }
}

/// Reads an address from a request header, for `usesrc hdr_ip(NAME,OCCURRENCE)`.
pub(crate) struct HeaderAddress(Values);

impl HeaderAddress {
    /// Selects an occurrence of a header: 1 is the first, -1 the last, and 0 selects none.
    pub(crate) fn new(name: &str, occurrence: i64) -> Self {
        let key = Some(HeaderKey::new(&raw::bytes(name)));
        Self(Values { key, side: Side::Request, split: Split::Addresses, occurrence, convert: address })
    }

    /// Returns the IP address in the selected request header.
    pub(crate) fn of(&self, exchange: &Exchange) -> Option<IpAddr> {
        if self.0.occurrence == 0 {
            return None;
        }
        match self.0.eval(exchange)? {
            Sample::Ip(ip) => Some(ip),
            _ => None,
        }
    }
}

impl fmt::Debug for HeaderAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HeaderAddress").field(&self.0.key).field(&self.0.occurrence).finish()
    }
}
