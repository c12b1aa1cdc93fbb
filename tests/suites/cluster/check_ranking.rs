//! Nodes are ranked by their number of failing checks.

use crate::cluster::fixture::Nodes;
use nix::sys::signal::Signal;
use std::fs;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_check_that_fails_everywhere_hides_no_other() {
    let mut site = Nodes::new();
    let directory = site.directory().display().to_string();
    site.append_config(&format!(
        " track-script /bin/false interval 200ms timeout 20s\n \
         track-script \"/usr/bin/test ! -e {directory}/%WORK%\" interval 200ms timeout 20s\n"
    ));
    site.start_all();
    for _ in 0..2 {
        let holder = site.holder();
        fs::write(site.path(&site.work(holder).to_string()), "").unwrap();
        site.holder_among(|index| !site.path(&site.work(index).to_string()).exists());
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_status_names_the_reason_for_which_a_node_does_not_serve() {
    let mut site = Nodes::new();
    let directory = site.directory().display().to_string();
    site.append_config(&format!(
        " track-script \"/usr/bin/test ! -e {directory}/%WORK%\" interval 200ms timeout 20s\n"
    ));
    site.start_all();
    let first = site.holder();
    let name = Nodes::name(first);
    assert!(!site.command(first, "show cluster").contains("withheld"));

    let flag = site.path(&site.work(first).to_string());
    fs::write(&flag, "").unwrap();
    let second = site.holder_among(|index| index != first);
    let sentence = format!("{name} does not serve, because a track-script fails on it.");
    site.wait_for_output(second, "show problems", &sentence);
    fs::remove_file(&flag).unwrap();
    site.wait_for_status(first, "withheld: another node leads\n");

    for index in site.running().into_iter().filter(|index| *index != first) {
        site.stop_node(index, Signal::SIGKILL);
    }
    let sentence = format!("{name} does not serve, because it has no quorum.");
    site.wait_for_output(first, "show problems", &sentence);
}
