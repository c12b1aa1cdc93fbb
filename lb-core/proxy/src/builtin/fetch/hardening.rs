//! Fetches for the checks of an `http-hardening` profile that have rejected a message's head, or deleted a header.

use crate::base::http::error_reason::ErrorReason;
use crate::base::sample::Needs::{Client, Server};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::{FetchSpec, fetch, plain};
use haproxy_cfg_parser::model::HardeningCheck;
use lb_wire::http::defect::Defect;
use lb_wire::http::hardening::has_deleted;
use lb_wire::http::header::Headers;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("fs.hdng.fixed", Type::Int, Client, |_, _| {
        plain(|exchange: &Exchange| {
            Some(Sample::Int(enforced(exchange, &exchange.request.headers, ErrorReason::InvalidRequest)))
        })
    }),
    fetch("bs.hdng.fixed", Type::Int, Server, |_, _| {
        plain(|exchange: &Exchange| {
            exchange.times.connected?;
            Some(Sample::Int(enforced(exchange, &exchange.response.headers, ErrorReason::InvalidResponse)))
        })
    }),
];

/// Returns the mask of the checks that have acted on the message with these `headers`. `rejection` builds the reason
/// for which that message would be rejected.
fn enforced(exchange: &Exchange, headers: &Headers, rejection: fn(Defect) -> ErrorReason) -> i64 {
    let has_acted = |check: HardeningCheck| {
        exchange.error_reason == Some(rejection(Defect::Hardening(check))) || has_deleted(check, headers)
    };
    HardeningCheck::with_sample_bits().filter(|(check, _)| has_acted(*check)).map(|(_, bit)| bit).sum()
}
