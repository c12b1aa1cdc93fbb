//! HTTP messages, their codecs and the exchange loop.

#[doc(hidden)]
pub mod carried;
mod case;
pub mod client;
pub(crate) mod connection_auth;
mod exchange;
mod multiplex;
mod private;
mod relay;
#[doc(hidden)]
pub mod subrequest;
pub mod work;

pub use case::Cases;
pub(crate) use lb_wire::http::link::PeerState;
pub(crate) use lb_wire::http::reason;
pub(crate) use lb_wire::http::{End, Link};
pub use lb_wire::http::{
    HeaderId, HeaderKey, Headers, Method, Request, Response, Version, h1, h2, header, message,
};
