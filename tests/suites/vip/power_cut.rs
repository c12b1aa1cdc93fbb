//! Runs `examples/power-cut`, which verifies its own result.

use crate::vip::world::World;
use lb_harness::{debian, skip};
use std::process::Command;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_transaction_survives_the_power_cut_of_the_example() {
    let mut versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    if !versions.any(|version| version.path().join("bin/initdb").is_file()) {
        return skip::missing_tool("not installed: initdb (apt-get install postgresql)");
    }
    // The script builds its own network. This one only checks the privileges and the kernel's features.
    if debian::CURL.require().is_none() || World::new("pc", 2).is_none() {
        return;
    }
    let output = Command::new(concat!(env!("LB_ROOT"), "/examples/power-cut"))
        .env("LB_PROGRAM", crate::lb())
        .env("LB_ELECTION_TIMEOUT", "1s 3s")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && stdout.contains("the transaction survived"), "{stdout}{stderr}");
}
