//! Opens what each release has stored. A failure means that an upgrade would lose data.
//!
//! `recorded/FORMAT` has an archive for each scenario, and the facts that the release itself showed after it had
//! started on that archive. Never edit either. The script `run` describes the scenarios, and `just record-format` adds a
//! format. The tests of `examples/db` open the recorded databases.
//!
//! | Format | Commit | Format | Commit |
//! |---|---|---|---|
//! | 1 | ff331d1 (0.1) | 7 | 157c3a90 (before 0.6) |
//! | 2 | 4525bb8 (0.2) | 8 | 3a8c16d37 (0.7) |
//! | 3 | b1ff2f0f (0.3) | 9 | 560fb2597 (before 0.8) |
//! | 4 | efb92b9e (0.4) | 10 | 06c2e7394 (before 0.8) |
//! | 5 | 10cc358e (0.5) | 11 | b4cbfe4cf (0.8) |
//! | 6 | 279bfe6d (before 0.6) | 12 | e8c58e1b8 (before 0.9) |
//!
//! Formats 9, 10 and 12 have only the recordings of what they have changed: `listed` for format 9, `history` and
//! `invited` for format 10, and all but `files` for format 12.

use lb_harness::wait;
use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::thread;
use std::time::Duration;

const DIRECTORY: &str = concat!(env!("LB_ROOT"), "/tests/suites/formats");
/// Number of formats that a test opens at once. Each Raft log reserves 16 MiB of the temporary directory.
const MAX_CONCURRENT_FORMATS: usize = 4;
/// How long another test may run a scenario on all formats, which exceeds the usual limit of a wait on a busy machine.
const MAX_SCENARIO_TIME: Duration = Duration::from_secs(600);

#[test]
fn data_directories_of_listed_nodes_open() {
    run_on_all_formats("open", "listed");
}

#[test]
fn data_directories_of_invited_nodes_open() {
    run_on_all_formats("open", "invited");
}

#[test]
fn the_history_of_a_single_node_opens() {
    run_on_all_formats("open", "history");
}

#[test]
fn state_stats_ring_and_acme_files_open() {
    run_on_all_formats("open", "files");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rollbacks_and_pushes_keep_the_stored_bans_of_a_cluster() {
    run_on_all_formats("exercise", "invited");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rollbacks_and_pushes_keep_the_stored_bans_of_a_single_node() {
    run_on_all_formats("exercise", "history");
}

fn run_on_all_formats(action: &str, scenario: &str) {
    // A scenario has fixed addresses, so no other test may run it at the same time, even from another checkout.
    let name = SocketAddr::from_abstract_name(format!("lb-test-formats-{scenario}")).unwrap();
    let mut lock = None;
    let has_lock = wait::eventually(MAX_SCENARIO_TIME, || {
        lock = UnixDatagram::bind_addr(&name).ok();
        lock.is_some()
    });
    assert!(has_lock, "another test keeps the scenario's addresses");

    let directories = fs::read_dir(format!("{DIRECTORY}/recorded")).unwrap();
    let formats: Vec<_> =
        directories.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    assert!(!formats.is_empty());
    for group in formats.chunks(MAX_CONCURRENT_FORMATS) {
        thread::scope(|scope| {
            for format in group {
                scope.spawn(move || run(action, format, scenario));
            }
        });
    }
}

fn run(action: &str, format: &str, scenario: &str) {
    let mut command = Command::new(format!("{DIRECTORY}/run"));
    let output = command.args([action, format, crate::lb(), scenario]).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "format {format}:\n{}", String::from_utf8_lossy(&text));
}
