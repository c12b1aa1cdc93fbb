//! Runtime API, statistics, metrics and logs.

mod api;
mod changes;
mod controllers;
mod counters;
mod ctl;
mod diff;
mod error_reason;
mod generated_outages;
mod halog;
mod input_files;
mod logging;
mod monitoring;
mod operation;
mod problems;
mod prometheus;
mod pushes;
pub(crate) mod rehearsal;
mod runtime_commands;
mod secrets;
mod servers;
mod statistics;
mod untrusted_text;
