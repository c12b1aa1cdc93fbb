//! Health checks at work, beside HAProxy 3.2 where it is there: a server that is killed under load, mails
//! about it, and many servers that are checked. The plain run takes small doses; `just health` the whole.

mod killed;
mod mails;
mod many;

use lb_harness::debian;
use std::error::Error;
use std::path::PathBuf;

type Done = Result<(), Box<dyn Error>>;

/// haproxy, and why there is none; then lb.
fn programs() -> (Option<PathBuf>, PathBuf) {
    (debian::HAPROXY.require(), PathBuf::from(crate::lb()))
}
