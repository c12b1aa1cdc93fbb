//! `filter opentelemetry`: tracing of requests and sessions.
//!
//! A [`Filter`] is compiled from the files that the directive names. It holds the exporter, the sampler and
//! the scopes: lists of instructions that start, annotate and end spans when an event or rule triggers
//! them. Each traced request or session keeps its spans in [`Traces`]. Ended spans go to their filter's
//! queue, from which [`deliver`] exports them on the control thread, which carries no client traffic.

#[doc(hidden)]
pub mod deliver;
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
