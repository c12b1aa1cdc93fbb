//! Fetches for the buffered part of the request body, such as `req.body` (HAProxy manual 7.3.6).

use crate::base::sample::Needs::RequestBody;
use crate::base::sample::{Sample, Type, parse_int};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::{Args, Built, Fetch, FetchSpec, fetch, plain};
use lb_wire::http::message::Framing;
use std::borrow::Cow;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("req.body", Type::Bin, RequestBody, |_, _| {
        plain(|exchange| {
            exchange.unsettle_body();
            Some(Sample::Bin(exchange.request_payload().into()))
        })
    }),
    fetch("req.body_len", Type::Int, RequestBody, |_, _| {
        plain(|exchange| Some(Sample::int(exchange.buffered_request_len())))
    }),
    fetch("req.body_size", Type::Int, RequestBody, |_, _| {
        plain(|exchange| {
            Some(match exchange.request.framing {
                Framing::Length(length) => Sample::int(length),
                Framing::Chunked => Sample::int(
                    exchange.inspection.announced_request_size.max(exchange.buffered_request_len() as u64),
                ),
                _ => Sample::int(exchange.buffered_request_len()),
            })
        })
    }),
    fetch("req.body_param", Type::Str, RequestBody, |args, _| body_param(args, false)),
    fetch("req.body_param_val", Type::Int, RequestBody, |args, _| body_param(args, true)),
];

/// Compiles `req.body_param([NAME[,i]])`. As in a query, an ACL tests every parameter of that name.
fn body_param(args: &Args<'_>, is_integer: bool) -> Built {
    let name = args.bytes(0).map(|name| name.as_bytes().to_vec()).unwrap_or_default();
    let decoded_name = decode(&name).into_owned();
    Ok(Box::new(FormField { name, decoded_name, ignores_case: args.text(1)? == Some("i"), is_integer }))
}

/// A field of a form. Where access rules test fields, it is also found in the spellings that applications accept.
struct FormField {
    /// The name, or nothing for every field.
    name: Vec<u8>,
    decoded_name: Vec<u8>,
    ignores_case: bool,
    is_integer: bool,
}

impl FormField {
    /// Iterates over the undecoded values of the field, in a form whose fields end at one of `separators`.
    fn values<'a>(
        &'a self,
        exchange: &'a Exchange,
        separators: &'static [u8],
    ) -> impl Iterator<Item = &'a [u8]> {
        let decodes_names = exchange.tests_documents();
        exchange.request_payload().split(move |byte| separators.contains(byte)).filter_map(move |field| {
            let equals = memchr::memchr(b'=', field)?;
            let name = field.get(..equals)?;
            let is_match = self.has_name(name) || (decodes_names && self.has_decoded_name(name));
            if is_match { field.get(equals + 1..) } else { None }
        })
    }

    fn has_name(&self, sent: &[u8]) -> bool {
        self.name.is_empty()
            || self.name == sent
            || (self.ignores_case && self.name.eq_ignore_ascii_case(sent))
    }

    /// Compares names without their escapes. PHP also skips leading spaces, stops at a NUL, and reads some characters
    /// as `_`.
    fn has_decoded_name(&self, sent: &[u8]) -> bool {
        let decoded = decode(sent);
        let name = decoded.split(|byte| *byte == 0).next().unwrap_or_default().trim_ascii_start();
        name.len() == self.decoded_name.len()
            && name.iter().zip(&self.decoded_name).all(|(byte, expected)| {
                byte == expected
                    || (self.ignores_case && byte.eq_ignore_ascii_case(expected))
                    || (*expected == b'_' && matches!(*byte, b' ' | b'.' | b'['))
            })
    }

    fn sample<'a>(&self, value: &'a [u8]) -> Sample<'a> {
        if self.is_integer { Sample::Int(parse_int(value)) } else { Sample::str(value) }
    }
}

impl Fetch for FormField {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        self.values(exchange, b"&;").next().map(|value| self.sample(value))
    }

    fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
        let mut has_value = false;
        for value in self.values(exchange, b"&;") {
            has_value = true;
            if test(self.sample(value)) {
                return Some(true);
            }
        }
        if exchange.tests_documents() {
            // Applications decode a value, and do not end it at a semicolon.
            for value in self.values(exchange, b"&") {
                let is_read_differently = memchr::memchr3(b'%', b'+', b';', value).is_some();
                if is_read_differently && test(self.sample(&decode(value))) {
                    return Some(true);
                }
            }
        }
        has_value.then_some(false)
    }
}

/// Decodes a name or value of a form. An invalid escape stays as it is.
fn decode(text: &[u8]) -> Cow<'_, [u8]> {
    if memchr::memchr2(b'%', b'+', text).is_none() {
        return Cow::Borrowed(text);
    }
    let spaced: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    Cow::Owned(percent_encoding::percent_decode(&spaced).collect())
}
