//! All integration suites in one binary, so that they are compiled and linked once.
//! `tests/README.md` describes them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::too_many_lines)]

mod cluster;
mod conformance;
mod examples;
mod formats;
mod http;
mod management;
mod modules;
mod process;
mod project;
mod reloads;
mod rules;
mod servers;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod vip;

use support::programs::{built, lb};
