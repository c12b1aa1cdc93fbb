//! Locates the reference HAProxy 3.2, vtest and HAProxy's regression tests, which `tests/oracle`
//! fetches.

use std::env;
use std::path::{Path, PathBuf};

/// Path of the script that fetches HAProxy and vtest.
pub const SCRIPT: &str = "tests/oracle";

/// Returns the directory of the reference HAProxy: `LB_ORACLE` if set, otherwise `target/oracle`.
#[must_use]
pub fn directory() -> PathBuf {
    let usual = || Path::new(env!("LB_ROOT")).join("target/oracle");
    env::var_os("LB_ORACLE").map_or_else(usual, PathBuf::from)
}

/// Returns the directory of HAProxy's regression tests.
///
/// # Errors
/// If the tests are missing, returns a message that names the script to fetch them.
pub fn regression_tests() -> Result<PathBuf, String> {
    let tests = directory().join("source/reg-tests");
    if tests.is_dir() { Ok(tests) } else { Err(format!("{} is missing ({SCRIPT})", tests.display())) }
}
