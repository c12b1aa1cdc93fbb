//! Cookie fetches such as `req.cook` and `res.cook` (HAProxy manual 7.3.6).

use super::header::side_at;
use crate::base::sample::Needs::{Message, Request, Response};
use crate::base::sample::{Sample, Type, parse_int};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::header_values::Side;
use crate::model::sample::fetch::{Args, Built, Fetch, FetchSpec, fetch, with};
use lb_wire::http::HeaderId;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("cook", Type::Str, Request, |args, _| values(args, Side::Request, text)),
    fetch("req.cook", Type::Str, Request, |args, _| values(args, Side::Request, text)),
    fetch("res.cook", Type::Str, Response, |args, _| values(args, Side::Response, text)),
    fetch("scook", Type::Str, Response, |args, _| values(args, Side::Response, text)),
    // Legacy name that reads the request or the response, depending on the ruleset.
    fetch("cookie", Type::Str, Message, |args, _| values(args, side_at(args.place), text)),
    fetch("set-cookie", Type::Str, Response, |args, _| values(args, Side::Response, text)),
    fetch("cook_val", Type::Int, Request, |args, _| values(args, Side::Request, integer)),
    fetch("req.cook_val", Type::Int, Request, |args, _| values(args, Side::Request, integer)),
    fetch("res.cook_val", Type::Int, Response, |args, _| values(args, Side::Response, integer)),
    fetch("scook_val", Type::Int, Response, |args, _| values(args, Side::Response, integer)),
    fetch("cook_cnt", Type::Int, Request, |args, _| count(args, Side::Request)),
    fetch("req.cook_cnt", Type::Int, Request, |args, _| count(args, Side::Request)),
    fetch("res.cook_cnt", Type::Int, Response, |args, _| count(args, Side::Response)),
    fetch("scook_cnt", Type::Int, Response, |args, _| count(args, Side::Response)),
    fetch("req.cook_names", Type::Str, Request, |args, _| names(args, Side::Request)),
    fetch("res.cook_names", Type::Str, Response, |args, _| names(args, Side::Response)),
];

fn text(value: &[u8]) -> Sample<'_> {
    Sample::str(value)
}

fn integer(value: &[u8]) -> Sample<'_> {
    Sample::Int(parse_int(value))
}

struct Values {
    /// Cookie name to match; `None` matches every cookie.
    name: Option<Box<[u8]>>,
    side: Side,
    convert: for<'a> fn(&'a [u8]) -> Sample<'a>,
}

impl Values {
    fn new(args: &Args<'_>, side: Side, convert: for<'a> fn(&'a [u8]) -> Sample<'a>) -> Self {
        let name = args.bytes(0).filter(|name| !name.is_empty()).map(|name| name.as_bytes().into());
        Self { name, side, convert }
    }

    fn matching<'a>(&'a self, exchange: &'a Exchange) -> impl Iterator<Item = &'a [u8]> {
        // Like HAProxy, skip a header that is too short to hold the cookie's name, `=` and a one-byte
        // value.
        let min_header_len = self.name.as_ref().map_or(0, |name| name.len()) + 2;
        cookies(self.side, exchange, min_header_len, usize::MAX)
            .filter(|(name, _)| self.name.as_deref().is_none_or(|expected| expected == *name))
            .map(|(_, value)| value)
    }
}

fn values(args: &Args<'_>, side: Side, convert: for<'a> fn(&'a [u8]) -> Sample<'a>) -> Built {
    Ok(Box::new(Values::new(args, side, convert)))
}

impl Fetch for Values {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        let mut found = self.matching(exchange);
        let value = if self.name.is_some() { found.last() } else { found.next() };
        value.map(self.convert)
    }

    fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
        let mut any_value = false;
        for value in self.matching(exchange) {
            any_value = true;
            if test((self.convert)(value)) {
                return Some(true);
            }
        }
        any_value.then_some(false)
    }
}

fn count(args: &Args<'_>, side: Side) -> Built {
    with(Values::new(args, side, text), |values, exchange| {
        Some(Sample::int(values.matching(exchange).count()))
    })
}

fn names(args: &Args<'_>, side: Side) -> Built {
    let delimiter = args.bytes(0).and_then(|text| text.first().copied()).unwrap_or(b',');
    with((side, delimiter), |(side, delimiter), exchange| {
        let mut out = Vec::new();
        // Only the first pair of a `Set-Cookie` header is a cookie.
        let max_per_header = if matches!(side, Side::Request) { usize::MAX } else { 1 };
        for (name, _) in cookies(*side, exchange, 0, max_per_header) {
            if !out.is_empty() {
                out.push(*delimiter);
            }
            out.extend_from_slice(name);
        }
        Some(Sample::owned(out))
    })
}

/// Iterates over the names and values of a message's cookies. Each header yields at most `max_per_header` cookies.
/// Headers shorter than `min_header_len` bytes are skipped. So are names that start with `$`, which are attributes
/// rather than cookies (RFC 2965 3.3.4).
fn cookies(
    side: Side,
    exchange: &Exchange,
    min_header_len: usize,
    max_per_header: usize,
) -> impl Iterator<Item = (&[u8], &[u8])> {
    let (id, attributes) = match side {
        Side::Request => (HeaderId::Cookie, false),
        Side::Response => (HeaderId::SetCookie, true),
    };
    let lines = side.headers(exchange).values_of(id).filter(move |line| line.len() >= min_header_len);
    lines.flat_map(move |line| {
        pairs(line, attributes).filter(|(name, _)| !name.starts_with(b"$")).take(max_per_header)
    })
}

/// Iterates over the `name=value` pairs of a cookie header. Items without `=` are skipped, and a `;` or `,`
/// within the quotes of a value is not a separator.
///
/// Set `attributes` for a `Set-Cookie` header. Attributes such as `Path=/` are then skipped, up to the comma
/// that starts the next cookie.
fn pairs(line: &[u8], attributes: bool) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut rest = line;
    let mut in_attributes = false;
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let end = pair_end(rest);
            let pair = rest.get(..end).unwrap_or_default();
            let ends_cookie = rest.get(end) == Some(&b',');
            rest = rest.get(end + 1..).unwrap_or_default();
            if in_attributes {
                in_attributes = !ends_cookie;
            } else if let Some(equals) = memchr::memchr(b'=', pair) {
                in_attributes = attributes && !ends_cookie;
                let (name, value) = pair.split_at(equals);
                return Some((name.trim_ascii(), value.get(1..).unwrap_or_default().trim_ascii()));
            }
        }
        None
    })
}

fn pair_end(text: &[u8]) -> usize {
    let first = memchr::memchr3(b';', b',', b'"', text).unwrap_or(text.len());
    if text.get(first) != Some(&b'"') {
        return first;
    }

    // A quote in a name is an ordinary character.
    let name_len = memchr::memchr3(b'=', b';', b',', text).unwrap_or(text.len());
    let mut quoted = false;
    let mut escaped = false;
    for (index, byte) in text.iter().enumerate().skip(name_len) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b';' | b',' if !quoted => return index,
            _ => {}
        }
    }
    text.len()
}
