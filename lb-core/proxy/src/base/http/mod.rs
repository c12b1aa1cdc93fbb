//! Header grammars, stored messages and other HTTP details above the codecs.

pub(crate) mod captured;
pub(crate) mod case;
pub(crate) mod compression;
pub(crate) mod connection_auth;
pub mod forwarded;
pub(crate) mod h2_io;
pub(crate) mod message;
pub(crate) mod pages;
