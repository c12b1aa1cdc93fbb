//! Fetches for the request target, such as `path`, `url`, `base` and `url_param` (HAProxy manual
//! 7.3.6).

use crate::base::hash;
use crate::base::sample::Needs::Request;
use crate::base::sample::number::cast_address;
use crate::base::sample::{Sample, Type, parse_int};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::{Built, Fetch, FetchSpec, fetch, plain};
use std::borrow::Cow;
use std::net::IpAddr;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("path", Type::Str, Request, |_, _| plain(|exchange| path(exchange).map(Sample::str))),
    fetch("pathq", Type::Str, Request, |_, _| {
        plain(|exchange| non_empty(exchange.request.path_and_query()).map(Sample::str))
    }),
    fetch("url", Type::Str, Request, |_, _| plain(|exchange| Some(Sample::str(exchange.request.target())))),
    fetch("query", Type::Str, Request, |args, context| match args.text(0)? {
        Some("with_qm") => plain(|exchange| {
            let query = exchange.request.query()?;
            Some(if query.is_empty() {
                Sample::str(query)
            } else {
                Sample::Str([b"?", query].concat().into())
            })
        }),
        option => {
            if let Some(option) = option {
                context.warning(
                    &context.here.clone(),
                    format!("'query' ignores '{option}'; its only option is 'with_qm'."),
                );
            }
            plain(|exchange| exchange.request.query().map(Sample::str))
        }
    }),
    fetch("base", Type::Str, Request, |_, _| {
        plain(|exchange| base(exchange, path(exchange)).map(Sample::Str))
    }),
    fetch("baseq", Type::Str, Request, |_, _| {
        plain(|exchange| base(exchange, non_empty(exchange.request.path_and_query())).map(Sample::Str))
    }),
    fetch("base32", Type::Int, Request, |_, _| plain(|exchange| base32(exchange).map(Sample::int))),
    fetch("base32+src", Type::Bin, Request, |_, _| {
        plain(|exchange| Some(Sample::Bin(with_source(base32(exchange)?, exchange)?.into())))
    }),
    fetch("url32", Type::Int, Request, |_, _| plain(|exchange| url32(exchange).map(Sample::int))),
    fetch("url32+src", Type::Bin, Request, |_, _| {
        plain(|exchange| Some(Sample::Bin(with_source(url32(exchange)?, exchange)?.into())))
    }),
    fetch("url_ip", Type::Ip, Request, |_, _| {
        plain(|exchange| url_address(exchange).map(|(ip, _)| Sample::Ip(ip)))
    }),
    fetch("url_port", Type::Int, Request, |_, _| {
        plain(|exchange| url_address(exchange).map(|(_, port)| Sample::Int(port)))
    }),
    fetch("url_param", Type::Str, Request, |args, _| param(args, false)),
    fetch("urlp", Type::Str, Request, |args, _| param(args, false)),
    fetch("urlp_val", Type::Int, Request, |args, _| param(args, true)),
];

fn non_empty(bytes: &[u8]) -> Option<&[u8]> {
    (!bytes.is_empty()).then_some(bytes)
}

fn path(exchange: &Exchange) -> Option<&[u8]> {
    match exchange.request.path() {
        // A target with only a query has an empty path, not a missing one.
        b"" => non_empty(exchange.request.path_and_query()).map(|_| &b""[..]),
        path => Some(path),
    }
}

/// Returns the first `Host` header concatenated with the path.
fn base<'a>(exchange: &'a Exchange, path: Option<&'a [u8]>) -> Option<Cow<'a, [u8]>> {
    let path = path.filter(|path| path.first() == Some(&b'/'));
    match exchange.request.headers.first_of(lb_wire::http::HeaderId::Host) {
        Some(host) => Some(Cow::Owned([host, path.unwrap_or_default()].concat())),
        None => path.map(Cow::Borrowed),
    }
}

fn base32(exchange: &Exchange) -> Option<u32> {
    base(exchange, path(exchange)).map(|base| hash::avalanche(hash::sdbm(&base)))
}

fn url32(exchange: &Exchange) -> Option<u32> {
    base(exchange, non_empty(exchange.request.path_and_query()))
        .map(|base| hash::avalanche(hash::sdbm(&base)))
}

/// Returns `hash` in network byte order followed by the client's IP address, for `base32+src` and
/// `url32+src`.
fn with_source(hash: u32, exchange: &Exchange) -> Option<Vec<u8>> {
    let mut out = hash.to_be_bytes().to_vec();
    match exchange.src()?.ip() {
        IpAddr::V4(address) => out.extend_from_slice(&address.octets()),
        IpAddr::V6(address) => out.extend_from_slice(&address.octets()),
    }
    Some(out)
}

/// Returns the address and port of an absolute HTTP(S) target whose host is an IPv4 address.
fn url_address(exchange: &Exchange) -> Option<(IpAddr, i64)> {
    let target = exchange.request.target();
    let colon = memchr::memchr(b':', target)?;
    let (scheme, rest) = target.split_at(colon);
    let default_port = match scheme {
        scheme if scheme.eq_ignore_ascii_case(b"http") => 80,
        scheme if scheme.eq_ignore_ascii_case(b"https") => 443,
        _ => return None,
    };

    let rest = rest.strip_prefix(b"://")?;
    let authority = rest.get(..memchr::memchr2(b'/', b'?', rest).unwrap_or(rest.len()))?;
    let (host, port) = match memchr::memrchr(b':', authority) {
        Some(colon) => (authority.get(..colon)?, authority.get(colon + 1..).map_or(0, parse_int)),
        None => (authority, default_port),
    };
    cast_address(host).filter(IpAddr::is_ipv4).map(|ip| (ip, port))
}

struct Param {
    /// Parameter name to match; `None` matches any parameter.
    name: Option<Box<[u8]>>,
    /// Character that separates the path from the parameters.
    delimiter: u8,
    ignore_case: bool,
    integer: bool,
}

fn param(args: &crate::model::sample::fetch::Args<'_>, integer: bool) -> Built {
    let name = args.bytes(0).filter(|name| !name.is_empty()).map(|name| name.as_bytes().into());
    let delimiter = args.bytes(1).and_then(|text| text.first().copied()).unwrap_or(b'?');
    let ignore_case = match args.text(2)? {
        None | Some("") => false,
        Some("i") => true,
        Some(other) => return Err(format!("unknown flag '{other}'; use 'i'")),
    };
    Ok(Box::new(Param { name, delimiter, ignore_case, integer }))
}

impl Param {
    fn values<'a>(&'a self, exchange: &'a Exchange) -> impl Iterator<Item = &'a [u8]> {
        let target = exchange.request.target();
        let text =
            memchr::memchr(self.delimiter, target).and_then(|at| target.get(at + 1..)).unwrap_or_default();
        params(text, self.delimiter).filter(|(name, _)| self.matches_name(name)).map(|(_, value)| value)
    }

    fn matches_name(&self, name: &[u8]) -> bool {
        match &self.name {
            None => true,
            Some(expected) if self.ignore_case => expected.eq_ignore_ascii_case(name),
            Some(expected) => **expected == *name,
        }
    }

    fn sample<'a>(&self, value: &'a [u8]) -> Sample<'a> {
        if self.integer { Sample::Int(parse_int(value)) } else { Sample::str(value) }
    }
}

impl Fetch for Param {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        self.values(exchange).next().map(|value| self.sample(value))
    }

    fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
        let mut any_value = false;
        for value in self.values(exchange) {
            any_value = true;
            if test(self.sample(value)) {
                return Some(true);
            }
        }
        any_value.then_some(false)
    }
}

/// Iterates over the `name=value` pairs of a query or form, skipping items without `=`.
fn params(text: &[u8], delimiter: u8) -> impl Iterator<Item = (&[u8], &[u8])> {
    text.split(move |byte| matches!(byte, b'&' | b';') || *byte == delimiter).filter_map(|pair| {
        let equals = memchr::memchr(b'=', pair)?;
        Some((pair.get(..equals)?, pair.get(equals + 1..)?))
    })
}
