//! All integration suites in one binary, so that they are compiled and linked once.
//! `tests/README.md` describes them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::too_many_lines)]

mod cluster;
mod conformance;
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

/// Returns the path of the lb under test.
fn lb() -> &'static str {
    static PATH: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    PATH.get_or_init(|| lb_harness::program_under_test(env!("CARGO_BIN_EXE_lb")))
}
