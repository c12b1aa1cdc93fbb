//! Fetches for the stream counts and protocol glitches of HTTP/2 connections, such as `fc_glitches`
//! (HAProxy manual 7.3.3). An HTTP/1 connection counts as one stream.

use crate::base::sample::Needs::{Client, Server};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::{Built, FetchSpec, fetch, plain};
use lb_wire::http::h2::{Connection, Shared};

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("fc_glitches", Type::Int, Client, |_, _| of_client(None, Connection::glitches)),
    fetch("fc_nb_streams", Type::Int, Client, |_, _| of_client(Some(1), Connection::streams)),
    fetch("fc_settings_streams_limit", Type::Int, Client, |_, _| of_client(Some(1), Connection::max_streams)),
    fetch("bc_glitches", Type::Int, Server, |_, _| of_server(None, Connection::glitches)),
    fetch("bc_nb_streams", Type::Int, Server, |_, _| of_server(Some(1), Connection::streams)),
    fetch("bc_settings_streams_limit", Type::Int, Server, |_, _| of_server(Some(1), Connection::max_streams)),
];

type Number = fn(&Connection) -> u32;

/// Reads a statistic of an HTTP/2 connection, such as its stream count. Returns the default value `plain` if
/// the connection is not HTTP/2.
fn number(shared: Option<&Shared>, number: Number, plain: Option<i64>) -> Option<Sample<'static>> {
    shared.map_or(plain, |shared| Some(number(&shared.lock()).into())).map(Sample::Int)
}

fn of_client(without: Option<i64>, of: Number) -> Built {
    plain(move |exchange: &Exchange| number(exchange.session.shared.as_ref(), of, without))
}

fn of_server(without: Option<i64>, of: Number) -> Built {
    plain(move |exchange: &Exchange| {
        exchange.times.connected?;
        number(exchange.server_connection.shared.as_ref(), of, without)
    })
}
