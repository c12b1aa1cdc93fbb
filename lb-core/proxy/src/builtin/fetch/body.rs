//! Fetches for the buffered part of the request body, such as `req.body` (HAProxy manual 7.3.6).

use super::url::body_param;
use crate::base::sample::Needs::RequestBody;
use crate::base::sample::{Sample, Type};
use crate::model::sample::fetch::{FetchSpec, fetch, plain};
use lb_wire::http::message::Framing;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("req.body", Type::Bin, RequestBody, |_, _| {
        plain(|exchange| {
            exchange.unsettle_body();
            Some(Sample::Bin(exchange.request_payload().into()))
        })
    }),
    fetch("req.body_len", Type::Int, RequestBody, |_, _| {
        plain(|exchange| Some(Sample::int(exchange.request_body.len())))
    }),
    fetch("req.body_size", Type::Int, RequestBody, |_, _| {
        plain(|exchange| {
            Some(match exchange.request.framing {
                Framing::Length(length) => Sample::int(length),
                Framing::Chunked => Sample::int(
                    exchange.inspection.announced_request_size.max(exchange.request_body.len() as u64),
                ),
                _ => Sample::int(exchange.request_body.len()),
            })
        })
    }),
    fetch("req.body_param", Type::Str, RequestBody, |args, _| body_param(args, false)),
    fetch("req.body_param_val", Type::Int, RequestBody, |args, _| body_param(args, true)),
];
