//! Fetches for raw data that has been received but not yet forwarded (HAProxy manual 7.3.5).

use crate::base::peeked::Peeked;
use crate::base::sample::Needs::{Bytes, RequestBytes, ResponseBytes};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, plain, with};
use lb_wire::http::message::Framing;
use lb_wire::net::Buffer;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("req.len", Type::Int, RequestBytes, |_, _| plain(request_length)),
    fetch("req_len", Type::Int, RequestBytes, |_, _| plain(request_length)),
    fetch("res.len", Type::Int, ResponseBytes, |_, _| {
        plain(|exchange| match &exchange.peeked {
            Some(peeked) => Some(length(peeked, &peeked.response)),
            None => {
                exchange.unsettle_body();
                Some(Sample::int(exchange.response.head_size() + exchange.response_payload().len() as u64))
            }
        })
    }),
    fetch("payload", Type::Bin, Bytes, |args, _| slice(args, args.place.is_response())),
    fetch("req.payload", Type::Bin, RequestBytes, |args, _| slice(args, false)),
    fetch("res.payload", Type::Bin, ResponseBytes, |args, _| slice(args, true)),
    fetch("payload_lv", Type::Bin, Bytes, |args, _| length_prefixed(args, args.place.is_response())),
    fetch("req.payload_lv", Type::Bin, RequestBytes, |args, _| length_prefixed(args, false)),
    fetch("res.payload_lv", Type::Bin, ResponseBytes, |args, _| length_prefixed(args, true)),
];

/// Returns the state of `tcp-request content` or `tcp-response content` inspection, and the buffer of raw
/// request or response bytes. Returns `None` if the traffic was parsed as HTTP instead.
pub(super) fn peeked(exchange: &Exchange, response: bool) -> Option<(&Peeked, &Buffer)> {
    let peeked = exchange.peeked.as_deref()?;
    Some((peeked, if response { &peeked.response } else { &peeked.request }))
}

fn request_length(exchange: &Exchange) -> Option<Sample<'_>> {
    match &exchange.peeked {
        Some(peeked) => Some(length(peeked, &peeked.request)),
        // For an HTTP request, HAProxy reports the size of its internal (HTX) representation, so compute the
        // same number. It is the head, a one-byte end marker and the body received so far. A non-empty
        // chunked body adds a second marker.
        None => {
            exchange.unsettle_body();
            let body = exchange.request_body.len() as u64;
            let end = u64::from(exchange.request.framing == Framing::Chunked && body > 0);
            Some(Sample::int(exchange.request.counted_size() + 1 + body + end))
        }
    }
}

fn length(peeked: &Peeked, buffer: &Buffer) -> Sample<'static> {
    peeked.unsettle();
    Sample::int(buffer.len())
}

/// Compiles `payload(OFFSET,LENGTH)`. A length of 0 extends to the end of the data.
fn slice(args: &Args<'_>, response: bool) -> Built {
    let offset = number(args, 0)?;
    let length = number(args, 1)?;
    with((offset, length), move |(offset, length), exchange| {
        let (peeked, buffer) = peeked(exchange, response)?;
        if *length == 0 {
            peeked.unsettle();
            return buffer.filled().get(*offset..).map(|bytes| Sample::Bin(bytes.into()));
        }
        take(peeked, buffer, *offset, *length)
    })
}

/// Compiles `payload_lv(OFFSET,SIZE[,OFFSET2])`, which extracts a length-prefixed block.
fn length_prefixed(args: &Args<'_>, response: bool) -> Built {
    let offset = number(args, 0)?;
    let size = number(args, 1)?;
    if !(1..=8).contains(&size) {
        return Err("length must be > 0".into());
    }

    let prefix_end = offset + size;
    let start = match args.text(2)?.filter(|text| !text.is_empty()) {
        None => prefix_end,
        Some(text) => {
            let value: i64 = text.parse().map_err(|_| format!("'{text}' is not an integer"))?;
            let relative = text.starts_with(['+', '-']);
            let start = if relative { value.saturating_add_unsigned(prefix_end as u64) } else { value };
            usize::try_from(start).map_err(|_| "offset2 too negative".to_owned())?
        }
    };

    with((offset, size, start), move |(offset, size, start), exchange| {
        let (peeked, buffer) = peeked(exchange, response)?;
        let Some(number) = buffer.filled().get(*offset..offset + size) else {
            peeked.unsettle();
            return None;
        };
        let length = number.iter().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte));
        let length = usize::try_from(length).ok().filter(|length| *length > 0)?;
        take(peeked, buffer, *start, length)
    })
}

/// Returns `length` buffered bytes at `offset` if they have arrived. Otherwise signals that the rule should
/// wait for more data, unless the range could never fit in the buffer.
fn take<'a>(peeked: &Peeked, buffer: &'a Buffer, offset: usize, length: usize) -> Option<Sample<'a>> {
    let end = offset.checked_add(length)?;
    match buffer.filled().get(offset..end) {
        Some(bytes) => Some(Sample::Bin(bytes.into())),
        None => {
            if end <= buffer.capacity() {
                peeked.unsettle();
            }
            None
        }
    }
}

fn number(args: &Args<'_>, index: usize) -> Result<usize, String> {
    let value = args.int(index)?.unwrap_or(0);
    usize::try_from(value).ok().filter(|value| *value < 1 << 30).ok_or_else(|| "must be positive".to_owned())
}
