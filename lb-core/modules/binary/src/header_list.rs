//! HAProxy's binary header lists: `req.hdrs_bin`, `res.hdrs_bin` and the `*-headers-bin` actions.
//!
//! A list holds the name and value of each header as length-prefixed strings, and ends with two empty strings.
//! Lengths use the variable-length integers of the SPOE protocol.

use haproxy_cfg_parser::model::ActionArg;
use lb_proxy::base::sample::{Needs, Sample, Type};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::module::{ActionBuilder, ActionSpec, BuildResult, act, action};
use lb_proxy::model::rule::{Kind, Verdict};
use lb_proxy::model::sample::Expr;
use lb_proxy::model::sample::fetch::{FetchSpec, fetch, plain};
use lb_wire::http::header::is_token;
use lb_wire::http::{HeaderId, HeaderKey, Headers};

pub(crate) const REQUEST: FetchSpec = fetch("req.hdrs_bin", Type::Bin, Needs::Request, |_, _| {
    plain(|exchange| Some(Sample::Bin(encode(&exchange.request.headers).into())))
});

pub(crate) const RESPONSE: FetchSpec = fetch("res.hdrs_bin", Type::Bin, Needs::Response, |_, _| {
    plain(|exchange| Some(Sample::Bin(encode(&exchange.response.headers).into())))
});

const KINDS: &[Kind] = &[Kind::HttpRequest, Kind::HttpResponse, Kind::HttpAfterResponse];

pub(crate) const ACTIONS: &[ActionSpec] = &[
    action("add-headers-bin", KINDS, |build| insert(build, append_header)),
    action("set-headers-bin", KINDS, |build| insert(build, Exchange::set_header)),
    action("del-headers-bin", KINDS, delete),
];

/// Default of `tune.http.maxhdr`, which also limits the number of entries in a list.
const DEFAULT_MAX_HEADERS: usize = 101;

/// Headers that control the connection or the message's framing. The actions skip them in a list.
const PROTECTED: [&[u8]; 10] = [
    b"connection",
    b"content-length",
    b"expect",
    b"keep-alive",
    b"proxy-authenticate",
    b"proxy-authorization",
    b"proxy-connection",
    b"trailer",
    b"transfer-encoding",
    b"upgrade",
];

fn is_protected(name: &[u8]) -> bool {
    PROTECTED.iter().any(|protected| protected.eq_ignore_ascii_case(name))
}

fn encode(headers: &Headers) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in headers.iter() {
        put_string(name, &mut out);
        put_string(value, &mut out);
    }
    out.extend([0, 0]);
    out
}

/// Appends `text` after its length. A length below 240 takes one byte. Otherwise the first byte carries four bits, and
/// each further byte carries seven, with its top bit set if another follows.
pub(crate) fn put_string(text: &[u8], out: &mut Vec<u8>) {
    let mut length = text.len();
    if length >= 240 {
        out.push(length as u8 | 240);
        length = (length - 240) >> 4;
        while length >= 128 {
            out.push(length as u8 | 128);
            length = (length - 128) >> 7;
        }
    }
    out.push(length as u8);
    out.extend_from_slice(text);
}

/// Removes one length-prefixed string from the front of `rest`. Returns `None` if it is truncated.
pub(crate) fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut length = usize::from(*rest.split_off_first()?);
    if length >= 240 {
        // Three more bytes cover every length that a sample can have.
        for shift in [4, 11, 18] {
            let byte = *rest.split_off_first()?;
            length += usize::from(byte) << shift;
            if byte < 128 {
                break;
            }
        }
    }
    rest.split_off(..length)
}

/// Decodes a list of names and values. Returns `None` if it is truncated or holds an invalid header, which could
/// otherwise inject a line into the message.
pub(crate) fn decode(mut rest: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let mut headers = Vec::new();
    loop {
        let name = take_string(&mut rest)?;
        let value = take_string(&mut rest)?;
        if name.is_empty() && value.is_empty() {
            return Some(headers);
        }
        if !is_token(name) || value.iter().any(|byte| matches!(byte, 0 | b'\r' | b'\n')) {
            return None;
        }
        headers.push((name, value));
    }
}

fn keyed_bytes<'b>(build: &ActionBuilder<'b, '_>, key: &str) -> &'b [u8] {
    match build.keyed(key) {
        Some(ActionArg::Str(text)) => text,
        _ => b"",
    }
}

fn evaluate(expr: &Expr, exchange: &Exchange) -> Option<Vec<u8>> {
    Some(expr.eval(exchange)?.into_bin()?.into_owned())
}

fn headers(kind: Kind, exchange: &mut Exchange) -> &mut Headers {
    if kind.is_response() { &mut exchange.response.headers } else { &mut exchange.request.headers }
}

fn append_header(exchange: &mut Exchange, kind: Kind, key: &HeaderKey, value: &[u8]) {
    headers(kind, exchange).append_computed(key, value);
}

/// Compiles `add-headers-bin` or `set-headers-bin`. `put` adds one header.
fn insert(build: &mut ActionBuilder<'_, '_>, put: fn(&mut Exchange, Kind, &HeaderKey, &[u8])) -> BuildResult {
    let prefix = keyed_bytes(build, "prefix").to_vec();
    let kind = build.kind;
    let max_headers = build.context.config.global.tune.http_maxhdr.unwrap_or(DEFAULT_MAX_HEADERS);

    act(build.expr(0)?, move |expr, exchange| {
        let Some(bytes) = evaluate(expr, exchange) else { return Verdict::Continue };
        let Some(mut list) = decode(&bytes).filter(|list| list.len() <= max_headers) else {
            return exchange.rewrite_failed(kind);
        };

        list.retain(|(name, _)| name.starts_with(&prefix) && !is_protected(name));
        let size = list.iter().map(|(name, value)| name.len() + value.len()).sum();
        if !exchange.reserve_rewrite_space(kind, size) {
            return exchange.rewrite_failed(kind);
        }

        for (name, value) in list {
            let key = HeaderKey::new(name);
            if key.id() == HeaderId::Host && !kind.is_response() {
                // A request has one host, so that later rules and the server cannot read different ones.
                exchange.request.headers.set(&key, value);
                exchange.request.follow_host();
            } else {
                put(exchange, kind, &key, value);
                exchange.guard_computed_header(kind, &key);
            }
        }
        Verdict::Continue
    })
}

/// Compiles `del-headers-bin`. Its list holds only names, and ends with an empty one.
fn delete(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let matches: fn(&[u8], &[u8]) -> bool = match keyed_bytes(build, "-m") {
        b"beg" => <[u8]>::starts_with,
        b"end" => <[u8]>::ends_with,
        b"sub" => |name, part| name.windows(part.len()).any(|window| window == part),
        _ => |name, pattern| name == pattern,
    };
    let kind = build.kind;
    act(build.expr(0)?, move |expr, exchange| {
        let Some(bytes) = evaluate(expr, exchange) else { return Verdict::Continue };
        let mut rest = &bytes[..];
        loop {
            let pattern = match take_string(&mut rest) {
                None => return exchange.rewrite_failed(kind),
                Some(b"") => return Verdict::Continue,
                Some(pattern) => pattern.to_ascii_lowercase(),
            };
            exchange.remove_headers_if(kind, |name| matches(name, &pattern) && !is_protected(name));
        }
    })
}
