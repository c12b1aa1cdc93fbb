//! Sample fetches (HAProxy manual 7.3). Each submodule lists a family of fetches in a table and
//! implements them.

pub(crate) mod absent;
mod address;
mod auth;
mod body;
pub(crate) mod capture;
mod certificate;
mod client;
mod constant;
mod cookie;
pub(crate) mod counter;
mod hardening;
pub(crate) mod header;
mod hello;
mod kernel;
mod named_acl;
mod payload;
mod proxy;
pub(crate) mod proxy_state;
pub mod random;
mod rdp;
mod request;
mod response;
mod response_body;
mod server_connection;
mod session;
mod streams;
mod time;
mod tls;
mod url;
mod variable;

use crate::model::sample::fetch::FetchSpec;

/// All fetch definitions, grouped by family.
pub(super) const FAMILIES: &[&[FetchSpec]] = &[
    absent::ROWS,
    address::ROWS,
    auth::ROWS,
    body::ROWS,
    capture::ROWS,
    certificate::OF_CLIENT,
    certificate::OF_SERVER,
    certificate::OF_FRONTEND,
    certificate::ROWS,
    client::ROWS,
    constant::ROWS,
    cookie::ROWS,
    counter::ARRAYS,
    counter::OTHERS,
    counter::ROWS,
    proxy_state::ROWS,
    hardening::ROWS,
    header::ROWS,
    hello::ROWS,
    kernel::ROWS,
    named_acl::ROWS,
    payload::ROWS,
    proxy::ROWS,
    random::ROWS,
    rdp::ROWS,
    request::ROWS,
    response::ROWS,
    response_body::ROWS,
    server_connection::ROWS,
    streams::ROWS,
    time::ROWS,
    session::CLIENT,
    session::ROWS,
    session::SERVER,
    tls::CLIENT,
    tls::ROWS,
    tls::SERVER,
    url::ROWS,
    variable::ROWS,
];
