//! Checks on a few generated sites and faults that the status and trials agree with the clients. See
//! `tests/campaigns/generated_outages/README.md`.

use lb_harness::debian::{self, Tool};
use lb_harness::host::Need;
use lb_harness::skip;
use std::process::Command;

const RUN: &str = concat!(env!("LB_ROOT"), "/tests/campaigns/generated_outages/run");
const OPENSSL: Tool = Tool { program: "openssl", package: "openssl" };
/// A busy machine can spoil one play of a seed, but hardly each.
const PLAYS: &str = "3";

/// The seeds, which run side by side and cover each protocol and kind of fault. `run --show --seed N` describes one.
const SEEDS: &[u32] = &[
    1001, 1011, 1022, 1029, 1047, 1049, 1064, 1075, 1079, 1124, 1003, 1061, 1070, 1082, 2054, 50063, 50114,
    50130, 50216, 50394, 50421, 50458, 50491,
];

#[test]
#[ignore = "runs with ./tests/run --all"]
fn status_and_trials_agree_with_the_clients() {
    if !skip::unless(&[Need::Root, Need::Namespaces]) || !crate::support::require_http3() {
        return;
    }
    let Some([python, ..]) = debian::require_all([debian::AIOQUIC_PYTHON, debian::NFT, OPENSSL]) else {
        return;
    };

    let mut command = Command::new(python);
    command.arg(RUN).args(["--lb", crate::lb(), "--plays", PLAYS, "--seed"]);
    command.args(SEEDS.iter().map(u32::to_string));
    let output = command.output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{command:?} failed\n{}", String::from_utf8_lossy(&output.stderr));
}
