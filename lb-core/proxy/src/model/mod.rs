//! The exchange, the compiled configuration, and the machinery of samples, rules, logs and filters.
//!
//! These modules refer to each other. Code that does not need that belongs in another layer.

pub mod acl;
#[doc(hidden)]
pub mod auth;
pub mod balance;
pub mod check;
pub mod connect;
pub mod exchange;
pub mod filter;
pub mod forwarded;
pub mod log;
#[doc(hidden)]
pub mod mail;
pub mod module;
pub mod peers;
#[doc(hidden)]
pub mod plan;
pub mod proxy;
pub mod resolve;
pub mod rule;
pub mod sample;
pub mod server;
pub mod service;

#[doc(hidden)]
pub mod recorder;
