//! Runs requests through a configuration offline, for `lb explain`, `lb test`, `lb diff` and `lb lint`.
//!
//! A rehearsal uses the real compiler and the real connection loops, between two in-process socket pairs. `isolate`
//! removes what would reach the network, and `stand_in` replaces what needs a running process. It shares static state
//! with the engine, so it needs a process of its own.
#![doc(hidden)]

mod absent;
mod acme;
mod cache;
mod cases;
mod chain;
mod client;
mod counters;
mod derive;
mod diff;
mod explanation;
mod files;
mod isolate;
mod lint;
mod listener;
mod live;
mod missing;
mod request;
mod simulate;
mod stand_in;
mod subject;
mod tiers;
mod written;

pub use cases::test;
pub use diff::{Comparison, Reload, diff};
pub use explanation::explain;
pub use lint::lint;
pub use request::{Request, Version, basic};
pub use subject::Subject;

/// The result of a command, for people and for programs.
#[derive(serde::Serialize)]
pub struct Report {
    /// Whether a case has not passed, the configurations differ or a check has a finding.
    #[serde(skip)]
    pub has_findings: bool,
    pub text: String,
    #[serde(flatten)]
    pub json: serde_json::Value,
}
