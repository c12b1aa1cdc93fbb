//! Clients, origin servers and certificates for the suites that need HTTP/2 or TLS.
//!
//! These live here instead of in `lb-harness` so that the harness does not depend on OpenSSL.
#![allow(dead_code, reason = "each suite uses a part")]

pub(crate) mod client;
pub(crate) mod message;
pub(crate) mod origin;
pub(crate) mod pki;
pub(crate) mod site;
mod sys;

use lb_harness::debian::{self, Tool};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Upper bound for anything that a test waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
});

/// Finds a program. Reports a skipped test if it is missing, or fails under `LB_DEMAND_TOOLS=1`.
pub(crate) fn require(tool: Tool) -> Option<PathBuf> {
    let found = debian::find_all([tool]).inspect_err(|missing| {
        assert!(!debian::demanded(), "{missing}");
        println!("skipped: {missing}");
    });
    found.ok().map(|[path]| path)
}

/// Polls `condition` and fails the test if it does not come true.
#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let paced = || condition() || (std::thread::sleep(Duration::from_millis(20)), false).1;
    assert!(lb_harness::eventually(TIMEOUT, paced), "timed out: {what}");
}
