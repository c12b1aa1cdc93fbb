//! Rule actions. Each submodule lists a family of actions in a table and implements them.

mod address;
mod attach;
mod auth;
mod capture;
mod connection;
mod counter;
mod deny;
mod early_hint;
mod flow;
pub mod header;
mod limit;
mod list;
mod log;
mod normalize;
mod packet;
mod redirect;
mod replacement;
mod resolve;
mod return_;
mod service;
mod target;
#[cfg(test)]
mod tests;
mod variable;
mod wait;

use crate::model::exchange::Exchange;
use crate::model::rule::Kind;
use crate::model::rule::action::ActionSpec;
use lb_wire::http::Headers;

pub(super) const FAMILIES: &[&[ActionSpec]] = &[
    address::ROWS,
    attach::ROWS,
    auth::ROWS,
    capture::ROWS,
    connection::ROWS,
    counter::ROWS,
    deny::ROWS,
    early_hint::ROWS,
    flow::ROWS,
    header::ROWS,
    limit::ROWS,
    list::ROWS,
    log::ROWS,
    normalize::ROWS,
    packet::ROWS,
    redirect::ROWS,
    resolve::ROWS,
    return_::ROWS,
    service::ROWS,
    target::ROWS,
    variable::ROWS,
    wait::ROWS,
];

const REQUEST: &[Kind] = &[Kind::HttpRequest];

const RESPONSES: &[Kind] = &[Kind::HttpResponse, Kind::HttpAfterResponse];

const REQUEST_RESPONSE: &[Kind] = &[Kind::HttpRequest, Kind::HttpResponse];

const HTTP: &[Kind] = &[Kind::HttpRequest, Kind::HttpResponse, Kind::HttpAfterResponse];

const ALL: &[Kind] = &Kind::ALL;

/// Returns the request or response headers, depending on the ruleset type.
#[inline]
fn headers(kind: Kind, exchange: &mut Exchange) -> &mut Headers {
    if kind.is_response() { &mut exchange.response.headers } else { &mut exchange.request.headers }
}
