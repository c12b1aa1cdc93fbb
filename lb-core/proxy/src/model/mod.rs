//! The core types that the rest of the proxy works on.
//!
//! A *plan* is a compiled configuration: frontends, backends, servers and their rules. An *exchange* is the state of
//! one HTTP request and its response, or of one TCP session. Samples, ACLs, rules, log formats and filters are compiled
//! into the plan and evaluated against an exchange.
//!
//! These modules form one layer because they depend on each other. Code outside that cycle belongs in another layer.

pub mod acl;
pub mod auth;
pub mod balance;
pub mod check;
pub mod connect;
pub mod exchange;
pub mod filter;
pub mod forwarded;
pub(crate) mod guard;
pub mod log;
pub mod mail;
pub mod module;
pub mod peers;
pub mod plan;
pub mod proxy;
pub mod resolve;
pub mod rule;
pub mod sample;
pub mod server;
pub mod service;
pub mod written;

pub mod recorder;
