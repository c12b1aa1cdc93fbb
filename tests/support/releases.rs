//! The binary of the oldest release from which lb upgrades without an outage.

use std::path::PathBuf;
use std::process::Command;

/// Builds that release, unless that has been done, and returns the path of its binary.
pub(crate) fn build_earlier_release() -> PathBuf {
    let script = concat!(env!("LB_ROOT"), "/tests/support/earlier");
    let built = Command::new(script).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    String::from_utf8(built.stdout).unwrap().trim().into()
}
