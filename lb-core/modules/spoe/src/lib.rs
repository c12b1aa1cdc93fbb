//! The stream processing offload engine, which sends data about requests to external agents such as a web
//! application firewall (`filter spoe`; HAProxy's SPOE specification).
//!
//! The filter's state turns checkpoints into events, and waits for the agent's reply to each. Each engine keeps its
//! own connections per thread, because their handshake names it.

mod connection;
mod engine;
mod filter;
pub mod frame;

use lb_proxy::model::module::{FilterSpec, Module};

/// The SPOE module.
pub static MODULE: Module = Module {
    name: "spoe",
    filters: &[FilterSpec { name: "spoe", label: "SPOE", build: engine::build, is_implied: None }],
    actions: &[filter::SEND_GROUP],
    fetches: &[filter::ENGINE_ID],
    ..Module::EMPTY
};
