//! All integration suites in one binary, so that they are compiled and linked once. README.md
//! describes them.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod answers;
mod cluster;
mod compatibility;
mod controllers;
mod conversations;
mod discover;
mod docs;
mod examples;
mod features;
mod filters;
mod health;
mod http2;
mod http_edge_cases;
mod layers;
mod manual;
mod message_path;
mod names;
mod process;
mod prometheus;
mod reloads;
mod reverse;
mod rfc9113;
mod services;
mod shared;
mod stack;
mod statistics;
mod support;
mod tables;
mod tls;
mod traces;
mod transport;
mod vip;
mod wire;
mod workspace;

/// Returns the path of the lb under test.
fn lb() -> &'static str {
    static PATH: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    PATH.get_or_init(|| lb_harness::program_under_test(env!("CARGO_BIN_EXE_lb")))
}
