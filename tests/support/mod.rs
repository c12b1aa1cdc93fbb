//! Clients, origin servers and certificates for the suites that need HTTP/2 or TLS.
//!
//! These live here instead of in `lb-harness` so that the harness does not depend on OpenSSL.

pub(crate) mod browser;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod compare;
pub(crate) mod machine;
pub(crate) mod message;
pub(crate) mod origin;
pub(crate) mod pace;
pub(crate) mod pki;
pub(crate) mod program;
pub(crate) mod programs;
pub(crate) mod releases;
pub(crate) mod site;
pub(crate) mod stepwise;
mod sys;
pub(crate) mod visitors;

use lb_harness::{regtest::Build, skip};
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::Runtime;

pub(crate) use lb_harness::wait::TIMEOUT;

/// A message with this header sends its body [`LATE_DELAY`] after its head. Others send both in one write.
pub(crate) const LATE: (&str, &str) = ("x-late", "1");
const LATE_DELAY: Duration = Duration::from_millis(40);

/// Has one thread, so that the frames that a task queues without waiting are written together.
pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
});

/// Returns a campaign's seed or size from the environment variable `name`.
pub(crate) fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// Returns whether the lb under test has HTTP/3. If not, marks the current test as skipped.
#[must_use]
pub(crate) fn require_http3() -> bool {
    static BUILD: LazyLock<Build> = LazyLock::new(|| Build::of(Path::new(crate::lb())).unwrap());
    let has_http3 = BUILD.features.iter().any(|feature| feature == "QUIC");
    if !has_http3 {
        skip::because("this TLS library lacks HTTP/3, which needs OpenSSL 3.5");
    }
    has_http3
}
