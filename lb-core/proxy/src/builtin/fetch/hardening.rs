//! Fetches for the `http-hardening` checks whose condition a message meets, and for those that have acted on it.

use crate::base::sample::Needs::{Client, Server};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::{FetchSpec, fetch, plain};
use haproxy_cfg_parser::model::{Hardening, HardeningCheck};
use lb_wire::http::hardening::Screen;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("fs.hdng.fixed", Type::Int, Client, |_, _| {
        plain(|exchange: &Exchange| Some(mask(exchange.inspection.request_screen.as_deref(), Screen::fixed)))
    }),
    fetch("fs.hdng.found", Type::Int, Client, |_, _| {
        plain(|exchange: &Exchange| Some(mask(exchange.inspection.request_screen.as_deref(), Screen::found)))
    }),
    fetch("bs.hdng.fixed", Type::Int, Server, |_, _| {
        plain(|exchange: &Exchange| {
            exchange.times.connected?;
            Some(mask(exchange.inspection.response_screen.as_deref(), Screen::fixed))
        })
    }),
    fetch("bs.hdng.found", Type::Int, Server, |_, _| {
        plain(|exchange: &Exchange| {
            exchange.times.connected?;
            Some(mask(exchange.inspection.response_screen.as_deref(), Screen::found))
        })
    }),
];

/// Returns the checks that `select` takes from `screen`, with HAProxy's bits.
fn mask<'a>(screen: Option<&Screen>, select: fn(&Screen) -> Hardening) -> Sample<'a> {
    let checks = screen.map(select).unwrap_or_default();
    let bits = HardeningCheck::with_sample_bits().filter(|(check, _)| checks.has(*check));
    Sample::Int(bits.map(|(_, bit)| bit).sum())
}
