//! `filter opentelemetry`: tracing of requests and sessions.
//!
//! A filter is compiled from the files that the directive names. It holds the exporter, the sampler and the
//! scopes: lists of instructions that start, annotate and end spans when an event or rule triggers them. Ended
//! spans go to their filter's queue, from which `deliver` exports them on the control thread, which carries no
//! client traffic.
//!
//! This crate is internal to lb, and its items may change in any release.

mod action;
mod command;
mod compile;
mod deliver;
mod encode;
mod export_config;
mod filter;
mod names;
mod propagation;
mod queue;
mod sampler;
mod scope;
mod setup;
mod span;
mod stream;
#[cfg(test)]
mod tests;
mod trace;

use filter::Filter;
use lb_proxy::filter::Event;
use lb_proxy::module::{FilterSpec, Module, TaskSpec};
use scope::Scope;

/// The OpenTelemetry module.
pub static MODULE: Module = Module {
    name: "otel",
    filters: &[FilterSpec { name: "opentelemetry", label: "OTEL", build: compile::build, is_implied: None }],
    actions: &[action::GROUP],
    commands: &[command::STATUS],
    task: Some(TaskSpec { is_needed: deliver::is_needed, start: |_| Box::<deliver::Tasks>::default() }),
    ..Module::EMPTY
};
