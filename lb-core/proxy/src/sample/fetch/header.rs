//! Fetches for request and response headers (HAProxy manual 7.3.6, 7.3.7).

use super::{Args, Built, Fetch, FetchSpec, fetch, never, pick, with};
use crate::exchange::Exchange;
use crate::http::{HeaderKey, Headers};
use crate::sample::Needs::{Message, Request, Response};
use crate::sample::number::ipv4_at_start;
use crate::sample::{Place, Sample, Type, parse_int};
use haproxy_cfg_parser::raw;
use memchr::memchr;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("hdr", Type::Str, Message, |args, _| values(args, side(args), Split::Elements, text)),
    fetch("req.hdr", Type::Str, Request, |args, _| values(args, Side::Request, Split::Elements, text)),
    fetch("res.hdr", Type::Str, Response, |args, _| values(args, Side::Response, Split::Elements, text)),
    fetch("req.fhdr", Type::Str, Request, |args, _| values(args, Side::Request, Split::Lines, text)),
    fetch("res.fhdr", Type::Str, Response, |args, _| values(args, Side::Response, Split::Lines, text)),
    fetch("hdr_val", Type::Int, Message, |args, _| values(args, side(args), Split::Elements, integer)),
    fetch("req.hdr_val", Type::Int, Request, |args, _| values(args, Side::Request, Split::Elements, integer)),
    fetch("res.hdr_val", Type::Int, Response, |args, _| {
        values(args, Side::Response, Split::Elements, integer)
    }),
    fetch("hdr_ip", Type::Ip, Message, |args, _| values(args, side(args), Split::Elements, address)),
    fetch("req.hdr_ip", Type::Ip, Request, |args, _| values(args, Side::Request, Split::Elements, address)),
    fetch("res.hdr_ip", Type::Ip, Response, |args, _| values(args, Side::Response, Split::Elements, address)),
    fetch("hdr_cnt", Type::Int, Message, |args, _| count(args, side(args), Split::Elements)),
    fetch("req.hdr_cnt", Type::Int, Request, |args, _| count(args, Side::Request, Split::Elements)),
    fetch("res.hdr_cnt", Type::Int, Response, |args, _| count(args, Side::Response, Split::Elements)),
    fetch("req.fhdr_cnt", Type::Int, Request, |args, _| count(args, Side::Request, Split::Lines)),
    fetch("res.fhdr_cnt", Type::Int, Response, |args, _| count(args, Side::Response, Split::Lines)),
    fetch("req.hdr_names", Type::Str, Request, |args, _| names(args, Side::Request)),
    fetch("res.hdr_names", Type::Str, Response, |args, _| names(args, Side::Response)),
    // Legacy names of the response header fetches.
    fetch("shdr", Type::Str, Response, |args, _| values(args, Side::Response, Split::Elements, text)),
    fetch("shdr_val", Type::Int, Response, |args, _| values(args, Side::Response, Split::Elements, integer)),
    fetch("shdr_ip", Type::Ip, Response, |args, _| values(args, Side::Response, Split::Elements, address)),
    fetch("shdr_cnt", Type::Int, Response, |args, _| count(args, Side::Response, Split::Elements)),
    fetch("req.hdrs", Type::Str, Request, |_, _| block(Side::Request)),
    fetch("res.hdrs", Type::Str, Response, |_, _| block(Side::Response)),
];

/// The message whose headers a fetch reads.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Request,
    Response,
}

impl Side {
    pub(super) fn headers(self, exchange: &Exchange) -> &Headers {
        match self {
            Self::Request => &exchange.request.headers,
            Self::Response => &exchange.response.headers,
        }
    }
}

fn side(args: &Args<'_>) -> Side {
    side_at(args.place)
}

/// Returns whether a fetch without a `req.` or `res.` prefix, such as `hdr`, reads the request or the
/// response when used at `place`.
pub(super) fn side_at(place: Place) -> Side {
    if place.is_response() { Side::Response } else { Side::Request }
}

#[derive(Clone, Copy)]
enum Split {
    /// Each comma-separated element of a header line is one value.
    Elements,
    /// Each header line is one value, even if it contains commas.
    Lines,
}

type Convert = for<'a> fn(&'a [u8]) -> Option<Sample<'a>>;

fn text(value: &[u8]) -> Option<Sample<'_>> {
    Some(Sample::str(value))
}

fn integer(value: &[u8]) -> Option<Sample<'_>> {
    Some(Sample::Int(parse_int(value)))
}

/// Parses an address as proxies write it: IPv4 with an optional port, or IPv6 with optional
/// brackets.
fn address(value: &[u8]) -> Option<Sample<'_>> {
    if let Some((ip, rest)) = ipv4_at_start(value) {
        let port = |port: &[u8]| {
            std::str::from_utf8(port).is_ok_and(|port| !port.starts_with('+') && port.parse::<u16>().is_ok())
        };
        let whole = rest.is_empty() || rest.strip_prefix(b":").is_some_and(port);
        return whole.then_some(Sample::Ip(ip.into()));
    }
    let inner = value.strip_prefix(b"[").map_or(Some(value), |rest| rest.strip_suffix(b"]"))?;
    std::str::from_utf8(inner).ok()?.parse::<Ipv6Addr>().ok().map(|ip| Sample::Ip(ip.into()))
}

struct Values {
    key: Option<HeaderKey>,
    side: Side,
    split: Split,
    /// Occurrence to select. With 0, ACLs test all occurrences and expressions yield the last.
    occurrence: i64,
    convert: Convert,
}

fn values(args: &Args<'_>, side: Side, split: Split, convert: Convert) -> Built {
    let occurrence = args.int(1)?.unwrap_or(0);
    let key = args.header(0);
    // A fetch with neither a header name nor an occurrence number never yields a value.
    if key.is_none() && occurrence == 0 {
        return Ok(never());
    }
    if occurrence < -10 {
        return Err("the occurrence must not be less than -10".into());
    }
    Ok(Box::new(Values { key, side, split, occurrence, convert }))
}

impl Values {
    #[inline]
    fn pieces<'a>(&'a self, exchange: &'a Exchange) -> ValueIter<'a, impl Iterator<Item = &'a [u8]>> {
        let headers = self.side.headers(exchange);
        let lines = match &self.key {
            Some(key) => either(Some(headers.values(key)), None),
            None => either(None, Some(headers.iter().map(|(_, value)| value))),
        };
        ValueIter { lines, rest: None, split: self.split }
    }
}

fn either<'a>(
    some: Option<impl Iterator<Item = &'a [u8]>>,
    other: Option<impl Iterator<Item = &'a [u8]>>,
) -> impl Iterator<Item = &'a [u8]> {
    some.into_iter().flatten().chain(other.into_iter().flatten())
}

/// Iterator over header lines or their list elements. Empty elements are kept, because HAProxy
/// counts them.
struct ValueIter<'a, I> {
    lines: I,
    rest: Option<&'a [u8]>,
    split: Split,
}

impl<'a, I: Iterator<Item = &'a [u8]>> Iterator for ValueIter<'a, I> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let text = match self.rest.take() {
            Some(text) => text,
            None => self.lines.next()?,
        };
        if matches!(self.split, Split::Lines) {
            // A value set by a rule may have surrounding whitespace.
            return Some(text.trim_ascii());
        }
        let end = element_end(text);
        self.rest = text.get(end + 1..);
        Some(text.get(..end).unwrap_or_default().trim_ascii())
    }
}

/// Returns the end of the first list element: the first comma outside quotes, or the end of the
/// text.
pub(super) fn element_end(text: &[u8]) -> usize {
    if memchr(b'"', text).is_none() {
        return memchr(b',', text).unwrap_or(text.len());
    }
    let (mut quoted, mut escaped) = (false, false);
    for (index, byte) in text.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b',' if !quoted => return index,
            _ => {}
        }
    }
    text.len()
}

impl Fetch for Values {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        (self.convert)(pick(self.occurrence, self.pieces(exchange))?)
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
        any_value.then_some(false)
    }
}

/// Reads an address from a request header, for `usesrc hdr_ip(NAME,OCCURRENCE)`.
pub struct HeaderAddress(Values);

impl HeaderAddress {
    /// Selects an occurrence of a header: 1 is the first, -1 the last, and 0 selects none.
    pub fn new(name: &str, occurrence: i64) -> Self {
        let key = Some(HeaderKey::new(&raw::bytes(name)));
        Self(Values { key, side: Side::Request, split: Split::Elements, occurrence, convert: address })
    }

    /// Returns the IP address in the selected request header.
    pub fn of(&self, exchange: &Exchange) -> Option<IpAddr> {
        match self.0.eval(exchange).filter(|_| self.0.occurrence != 0)? {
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

fn count(args: &Args<'_>, side: Side, split: Split) -> Built {
    let values = Values { key: args.header(0), side, split, occurrence: 0, convert: text };
    with(values, |values, exchange| Some(Sample::int(values.pieces(exchange).count())))
}

fn names(args: &Args<'_>, side: Side) -> Built {
    let delimiter = args.text(0).and_then(|text| raw::bytes(text).first().copied()).unwrap_or(b',');
    with((side, delimiter), |(side, delimiter), exchange| {
        let mut out = Vec::new();
        for (name, _) in side.headers(exchange).iter() {
            if !out.is_empty() {
                out.push(*delimiter);
            }
            out.extend_from_slice(name);
        }
        Some(Sample::owned(out))
    })
}

fn block(side: Side) -> Built {
    with(side, |side, exchange| {
        let mut out = Vec::new();
        side.headers(exchange).write_lines(&mut out);
        out.extend_from_slice(b"\r\n");
        Some(Sample::owned(out))
    })
}
