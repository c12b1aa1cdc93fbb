//! `filter opentelemetry`: tracing of requests and sessions.
//!
//! A [`Filter`] is compiled from the directive's files: the scopes for each event, the exporter and
//! the sampler. A traced exchange holds [`Traces`], in which events and rules run scopes that
//! start, annotate and end spans. Ended spans go to their filter's queue, from which [`deliver`]
//! exports them on the control thread.

pub(crate) mod deliver;
mod encode;
mod export_config;
mod filter;
mod names;
mod propagation;
mod queue;
mod sampler;
mod scope;
pub(crate) mod setup;
mod span;
mod stream;
#[cfg(test)]
mod tests;
mod trace;

pub use filter::Filter;
pub(crate) use scope::Scope;
pub use stream::Traces;

pub(crate) use haproxy_cfg_parser::model::OtelEvent as Event;
