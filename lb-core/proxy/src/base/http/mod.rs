//! Header grammars, stored messages and other HTTP details above the codecs.

pub mod captured;
pub mod case;
pub mod compression;
pub(crate) mod connection_auth;
pub mod error_reason;
pub mod forwarded;
pub mod h2_io;
pub(crate) mod header_names;
pub(crate) mod location;
pub mod message;
pub(crate) mod pages;
