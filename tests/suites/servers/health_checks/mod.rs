//! Health check tests, compared with HAProxy 3.2 if available: a server killed under load, email
//! alerts, and large numbers of checked servers.

mod email;
mod interim_responses;
mod killed_server;
mod many_servers;
mod mysql;
mod protocols;
mod remembered;
mod timeouts;
mod violations;

use lb_harness::debian;
use std::error::Error;
use std::path::PathBuf;

type TestResult = Result<(), Box<dyn Error>>;

/// Returns the paths of HAProxy, if installed, and lb.
fn binaries() -> (Option<PathBuf>, PathBuf) {
    (debian::reference(), PathBuf::from(crate::lb()))
}
