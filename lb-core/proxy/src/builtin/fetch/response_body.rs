//! Fetches for the buffered part of the response body, such as `res.body` (HAProxy manual 7.3.6).

use crate::base::sample::Needs::Response;
use crate::base::sample::{Sample, Type};
use crate::model::sample::fetch::{FetchSpec, fetch, plain};
use lb_wire::http::message::Framing;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("res.body", Type::Bin, Response, |_, _| {
        plain(|exchange| {
            exchange.unsettle_body();
            Some(Sample::Bin(exchange.response_payload().into()))
        })
    }),
    fetch("res.body_len", Type::Int, Response, |_, _| {
        plain(|exchange| Some(Sample::int(exchange.response_payload().len())))
    }),
    fetch("res.body_size", Type::Int, Response, |_, _| {
        plain(|exchange| {
            Some(match exchange.response.framing {
                Framing::Length(length) => Sample::int(length),
                Framing::Chunked => Sample::int(
                    exchange.inspection.announced_response_size.max(exchange.response_payload().len() as u64),
                ),
                _ => Sample::int(exchange.response_payload().len()),
            })
        })
    }),
];
