//! All who change a running site: editors, fail2ban, certbot, runtime commands, pushes and rollbacks.
//!
//! `tests/campaigns/files_and_commands` compares lb with a model of the rules in `docs/changing-configuration.md`.
//! `just proxy files-and-commands` runs many more histories.

mod fleet;
mod scenarios;
mod versions;

use lb_harness::debian::Tool;
use lb_harness::loopback::Network;
use std::process::Command;

const PYTHON: Tool = Tool { program: "python3", package: "python3" };
const OPENSSL: Tool = Tool { program: "openssl", package: "openssl" };

/// Even seeds have only unattended writers, and odd seeds add people.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn random_histories_on_one_node_agree_with_the_model() {
    assert_model_holds(&["--nodes", "1", "--count", "4", "--jobs", "4", "--steps", "10"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_random_history_on_three_nodes_agrees_with_the_model() {
    assert_model_holds(&["--nodes", "3", "--first", "1", "--steps", "6"]);
}

/// No node is killed during a step, because the rest of the history would then depend on the timing.
fn assert_model_holds(options: &[&str]) {
    let Some(python) = PYTHON.require() else { return };
    let Some(_) = OPENSSL.require() else { return };
    let network = Network::reserve().unwrap().host(0).to_string();
    let output = Command::new(python)
        .arg(concat!(env!("LB_ROOT"), "/tests/campaigns/files_and_commands/run"))
        .arg(crate::lb())
        .args(options)
        .args(["--crashes", "0", "--logs", "--network", network.strip_suffix(".0").unwrap()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
