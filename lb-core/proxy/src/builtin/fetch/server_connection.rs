//! Fetches for the server connection, such as `bc_rtt` (HAProxy manual 7.3.3).

use crate::base::sample::Needs::{Client, Server};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::{Exchange, ServerConnection};
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, plain, with};
use lb_wire::net::Fault;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("bc_rtt", Type::Int, Client, |args, _| time(args, |connection| connection.rtt)),
    fetch("bc_rttvar", Type::Int, Client, |args, _| time(args, |connection| connection.rtt_variance)),
    fetch("bc_reused", Type::Bool, Server, |_, _| {
        plain(|exchange| Some(Sample::Bool(exchange.server_connection.reused)))
    }),
    fetch("bc_err", Type::Int, Server, |_, _| {
        plain(|exchange| fault(exchange).map(|fault| Sample::int(fault.map_or(0, |fault| fault.code))))
    }),
    fetch("bc_err_name", Type::Str, Server, |_, _| {
        plain(|exchange| fault(exchange)?.map(|fault| Sample::str(fault.name().as_bytes())))
    }),
    fetch("bc_err_str", Type::Str, Server, |_, _| {
        plain(|exchange| {
            fault(exchange).map(|fault| Sample::str(fault.map_or("Success", |fault| fault.text).as_bytes()))
        })
    }),
];

/// Returns the outcome of connecting to the server: `Some(Some(error))` for a failure, `Some(None)` for
/// success and `None` if it is unknown.
fn fault(exchange: &Exchange) -> Option<Option<&'static Fault>> {
    match &exchange.server_connection.unopened {
        Some(unopened) => unopened.fault.map(Some),
        None => exchange.times.connected.map(|_| None),
    }
}

/// Compiles a time fetch, in milliseconds unless the argument is `us`.
fn time(args: &Args<'_>, field: fn(&ServerConnection) -> Option<u32>) -> Built {
    let divisor = super::kernel::micros_per_unit(args)?;
    with((field, divisor), |(field, divisor), exchange| {
        field(&exchange.server_connection).map(|micros| Sample::int(micros / *divisor))
    })
}
