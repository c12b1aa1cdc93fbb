//! All who change a running site: editors, fail2ban, certbot, runtime commands, pushes and rollbacks.
//!
//! `tests/campaigns/files_and_commands` compares lb with a model of the rules in `docs/changing-configuration.md`.
//! `just proxy files-and-commands` runs many more sequences, also on three nodes.

mod fleet;
mod scenarios;
mod versions;

use lb_harness::debian::Tool;
use lb_harness::loopback::Network;
use std::process::Command;

const PYTHON: Tool = Tool { program: "python3", package: "python3" };
const OPENSSL: Tool = Tool { program: "openssl", package: "openssl" };

/// Runs one seed for each set of files in `generator.py`.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn random_steps_follow_the_four_rules() {
    assert_model_holds(&["--seeds", "5", "--jobs", "5", "--steps", "20"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_pushed_bundle_keeps_the_newer_crl_of_its_second_issuer() {
    let steps = "upload 1 certs/crls.pem +staff=9; checkout 1 certs/crls.pem +staff2=2; push 1";
    assert_model_holds(&["--replay", steps]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_withdraws_a_ca_that_has_a_later_date_than_its_namesake() {
    assert_model_holds(&["--replay", "edit 1 certs/cas.pem staff2; push 1 in-place; push 1"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn lists_in_different_encodings_merge_by_key() {
    let steps = "edit 1 lists/banned +c utf-8-bom; checkout 1 lists/banned -b utf-16-le-bom; push 1";
    assert_model_holds(&["--replay", steps]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn store_refuses_an_expired_crl_and_an_older_one() {
    let expired = "upload 1 certs/crls.pem +staff2=6";
    let older = "upload 1 certs/crls.pem +staff=5; upload 1 certs/crls.pem +staff=4";
    assert_model_holds(&["--replay", &format!("{expired}; {older}")]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_rollback_keeps_what_was_written_and_committed_before_its_push() {
    let hooks = "hook 1 certs/site.pem; hook 1 certs/cas.pem staff2; hook 1 certs/crls.pem +staff=5";
    assert_model_holds(&["--replay", &format!("{hooks}; push 1; rollback 1 1")]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_edit_from_before_the_first_push_never_counts_as_pushed() {
    for steps in [
        "edit 1 maps/roles +zoë=admin; reload 1; push 1 in-place; push 1; rollback 1 2",
        "edit 1 lists/banned +c; reload 1; push 1 --force; rollback 1 1; push 1",
    ] {
        assert_model_holds(&["--seeds", "1", "--replay", steps]);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_version_has_the_renewal_that_its_push_has_kept() {
    let round = "renew 1; push 1; push 1; rollback 1 1 --force";
    assert_model_holds(&["--replay", &format!("{round}; {round}")]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_ban_from_before_the_first_push_outlasts_a_forced_rollback() {
    let steps = "edit 1 lists/banned +c; reload 1; push 1; rollback 1 1 --force; push 1";
    assert_model_holds(&["--replay", steps]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn storing_the_loaded_ca_file_withdraws_one_that_was_written_and_committed() {
    assert_model_holds(&["--replay", "hook 1 certs/cas.pem staff2; upload 1 certs/cas.pem staff"]);
}

/// The steps are fixed, because each must be safe to repeat after an election.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_reload_on_one_of_three_nodes_ends_and_saves_its_own_commands() {
    let steps = "command 1 lists/banned +c; fail2ban 2 lists/banned +zoë; edit 1 lists/banned -a; reload 1";
    assert_model_holds(&["--nodes", "3", "--replay", steps]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_checkout_that_copies_an_older_crl_from_the_node_does_not_replace_the_stored_one() {
    let steps =
        "upload 1 certs/crls.pem +staff=7; hook 1 certs/crls.pem +staff=3; pull 1 certs/crls.pem; push 1";
    assert_model_holds(&["--replay", steps]);
}

fn assert_model_holds(options: &[&str]) {
    let Some(python) = PYTHON.require() else { return };
    let Some(_) = OPENSSL.require() else { return };
    let network = Network::reserve().unwrap().host(0).to_string();
    let output = Command::new(python)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/campaigns/files_and_commands/run"))
        .arg(crate::lb())
        .args(options)
        .args(["--logs", "--network", network.strip_suffix(".0").unwrap()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
