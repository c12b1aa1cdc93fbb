//! Plays a few generated histories on a disturbed cluster and on one undisturbed HAProxy. See
//! `tests/campaigns/generated_histories/README.md`.

use lb_harness::debian::{self, Tool};
use lb_harness::host::Need;
use lb_harness::skip;
use std::process::Command;

const RUN: &str = concat!(env!("LB_ROOT"), "/tests/campaigns/generated_histories/run");
const OPENSSL: Tool = Tool { program: "openssl", package: "openssl" };
const UNSHARE: Tool = Tool { program: "unshare", package: "util-linux" };
/// Chance, such as the loss of several packets in a row, can cause a difference in one play, but hardly in each.
const CONFIRMING_PLAYS: &str = "3";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn three_nodes_match_one_haproxy() {
    compare_group("38590");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn spread_vips_match_one_haproxy() {
    compare_group("7450");
}

/// Plays the five seeds from `first`, which share one cluster.
#[track_caller]
fn compare_group(first: &str) {
    if !skip::unless(&[Need::Root, Need::Namespaces, Need::NetRaw]) || !crate::support::require_http3() {
        return;
    }
    let tools = [debian::AIOQUIC_PYTHON, debian::HAPROXY, debian::IP, debian::NFT, OPENSSL, UNSHARE];
    let Some([python, haproxy, ..]) = debian::require_all(tools) else { return };

    let mut command = Command::new(python);
    command.arg(RUN).arg("--haproxy").arg(haproxy).args(["--lb", crate::lb()]);
    command.args(["--first", first, "--seeds", "5", "--plays", CONFIRMING_PLAYS]);
    let output = command.output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{command:?} failed\n{}", String::from_utf8_lossy(&output.stderr));
}
