//! HTTP messages, their codecs and the exchange loop.

pub mod carried;
pub mod client;
mod exchange;
pub(super) mod grpc;
mod multiplex;
mod private;
mod relay;
pub mod work;

pub use private::purge_private;
