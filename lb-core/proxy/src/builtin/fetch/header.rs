//! Fetches for request and response headers (HAProxy manual 7.3.6, 7.3.7).

use crate::base::sample::Needs::{Message, Request, Response};
use crate::base::sample::{Place, Sample, Type, parse_int};
use crate::model::sample::fetch::header_values::{Convert, Side, Split, Values, address};
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, never, with};
use lb_wire::http::{HeaderId, HeaderKey};

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("hdr", Type::Str, Message, |args, _| values(args, side(args), Split::Elements, text)),
    fetch("req.hdr", Type::Str, Request, |args, _| values(args, Side::Request, Split::Elements, text)),
    fetch("res.hdr", Type::Str, Response, |args, _| values(args, Side::Response, Split::Elements, text)),
    fetch("req.fhdr", Type::Str, Request, |args, _| values(args, Side::Request, Split::Lines, text)),
    fetch("res.fhdr", Type::Str, Response, |args, _| values(args, Side::Response, Split::Lines, text)),
    fetch("hdr_val", Type::Int, Request, |args, _| values(args, Side::Request, Split::Elements, integer)),
    fetch("req.hdr_val", Type::Int, Request, |args, _| values(args, Side::Request, Split::Elements, integer)),
    fetch("res.hdr_val", Type::Int, Response, |args, _| {
        values(args, Side::Response, Split::Elements, integer)
    }),
    fetch("hdr_ip", Type::Ip, Request, |args, _| values(args, Side::Request, Split::Addresses, address)),
    fetch("req.hdr_ip", Type::Ip, Request, |args, _| values(args, Side::Request, Split::Addresses, address)),
    fetch("res.hdr_ip", Type::Ip, Response, |args, _| {
        values(args, Side::Response, Split::Addresses, address)
    }),
    fetch("hdr_cnt", Type::Int, Request, |args, _| count(args, Side::Request, Split::Elements)),
    fetch("req.hdr_cnt", Type::Int, Request, |args, _| count(args, Side::Request, Split::Elements)),
    fetch("res.hdr_cnt", Type::Int, Response, |args, _| count(args, Side::Response, Split::Elements)),
    fetch("req.fhdr_cnt", Type::Int, Request, |args, _| count(args, Side::Request, Split::Lines)),
    fetch("res.fhdr_cnt", Type::Int, Response, |args, _| count(args, Side::Response, Split::Lines)),
    fetch("req.hdr_names", Type::Str, Request, |args, _| names(args, Side::Request)),
    fetch("res.hdr_names", Type::Str, Response, |args, _| names(args, Side::Response)),
    // Legacy names of the response header fetches.
    fetch("shdr", Type::Str, Response, |args, _| values(args, Side::Response, Split::Elements, text)),
    fetch("shdr_val", Type::Int, Response, |args, _| values(args, Side::Response, Split::Elements, integer)),
    fetch("shdr_ip", Type::Ip, Response, |args, _| values(args, Side::Response, Split::Addresses, address)),
    fetch("shdr_cnt", Type::Int, Response, |args, _| count(args, Side::Response, Split::Elements)),
    fetch("req.hdrs", Type::Str, Request, |_, _| block(Side::Request)),
    fetch("res.hdrs", Type::Str, Response, |_, _| block(Side::Response)),
];

fn side(args: &Args<'_>) -> Side {
    side_at(args.place)
}

/// Returns whether a fetch without a `req.` or `res.` prefix, such as `hdr`, reads the request or the
/// response when used at `place`.
pub(super) fn side_at(place: Place) -> Side {
    if place.is_response() { Side::Response } else { Side::Request }
}

fn text(value: &[u8]) -> Option<Sample<'_>> {
    Some(Sample::str(value))
}

fn integer(value: &[u8]) -> Option<Sample<'_>> {
    Some(Sample::Int(parse_int(value)))
}

/// Makes every fetch split `X-Forwarded-For` as servers do.
fn split_for(key: Option<&HeaderKey>, split: Split) -> Split {
    match (key.map(HeaderKey::id), split) {
        (Some(HeaderId::XForwardedFor), Split::Elements) => Split::Addresses,
        _ => split,
    }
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
    let split = split_for(key.as_ref(), split);
    Ok(Box::new(Values { key, side, split, occurrence, convert }))
}

fn count(args: &Args<'_>, side: Side, split: Split) -> Built {
    let key = args.header(0);
    let split = split_for(key.as_ref(), split);
    let values = Values { key, side, split, occurrence: 0, convert: text };
    with(values, |values, exchange| Some(Sample::int(values.pieces(exchange).count())))
}

fn names(args: &Args<'_>, side: Side) -> Built {
    let delimiter = args.bytes(0).and_then(|text| text.first().copied()).unwrap_or(b',');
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
