//! Plays the fixed seeds and the stored examples of each generator. See
//! `tests/campaigns/generated/README.md`.

use lb_harness::debian::{self, Tool};
use lb_harness::host::Need;
use lb_harness::skip;
use std::process::Command;

const DIRECTORY: &str = concat!(env!("LB_ROOT"), "/tests/campaigns/generated");
const PYTHON: Tool = Tool { program: "python3", package: "python3" };
const OPENSSL: Tool = Tool { program: "openssl", package: "openssl" };
/// A race with two outcomes passes for a difference in at most one of 8,192 runs.
const CONFIRMING_PLAYS: &str = "7";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn framework_confirms_and_shrinks_differences() {
    let Some(python) = PYTHON.require() else { return };
    let mut command = Command::new(python);
    command.args(["-B", "-m", "unittest", "framework.tests"]).current_dir(DIRECTORY);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rules_match_haproxy() {
    compare_with_haproxy("rules");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rules_give_the_same_results_on_four_threads() {
    run(&["rules", "--variant", "threads"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rules_give_the_same_results_over_http3() {
    if !crate::support::require_http3() {
        return;
    }
    run(&["rules", "--variant", "http3"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rules_give_the_same_results_across_reloads() {
    run(&["rules", "--variant", "reload"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn life_of_connections_matches_haproxy() {
    compare_with_haproxy("life");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn life_of_waiting_clients_matches_the_model() {
    run(&["life", "--variant", "waiting"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn servers_match_haproxy() {
    compare_with_haproxy("servers");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn tls_matches_haproxy() {
    compare_with_haproxy("tls");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn mistakes_are_reported_as_by_haproxy() {
    compare_with_haproxy("mistakes");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn modules_match_haproxy() {
    // The generated conditions include `feature(QUIC)`.
    if !crate::support::require_http3() {
        return;
    }
    compare_with_haproxy("modules");
}

#[track_caller]
fn compare_with_haproxy(generator: &str) {
    let Some(haproxy) = debian::HAPROXY.require() else { return };
    run(&[generator, "--haproxy", haproxy.to_str().unwrap()]);
}

#[track_caller]
fn run(arguments: &[&str]) {
    let Some([python, ..]) = debian::require_all([debian::H2_PYTHON, debian::IP, OPENSSL]) else { return };
    if !skip::unless(&[Need::Namespaces]) {
        return;
    }

    let mut command = Command::new(python);
    command.arg("-B").arg(format!("{DIRECTORY}/run")).args(arguments);
    command.args(["--lb", crate::lb(), "--plays", CONFIRMING_PLAYS]);
    let output = command.output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{command:?} failed\n{}", String::from_utf8_lossy(&output.stderr));
}
