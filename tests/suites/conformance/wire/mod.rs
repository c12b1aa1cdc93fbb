//! Wire-level tests: the exact bytes that client and server receive for valid, malformed and
//! ambiguous HTTP/1 messages.
//!
//! `records/` holds the cases, recorded from HAProxy 3.2 in the syntax that [`format`] describes.
//! The tests replay each case against lb and require the same bytes, connection states and log
//! fields.
//!
//! | Variable | Effect on `./tests/run --include-ignored conformance::wire::` |
//! |---|---|
//! | `LB_WIRE_RECORD=1` | Re-records all cases from HAProxy; `=new` records only those without a recording |
//! | `LB_WIRE_CASE=text` | Runs only the cases whose name contains the text, including pending ones |
//! | `LB_WIRE_DIFFS=file` | Writes lb's differences to this file |
//! | `LB_PROGRAM=path` | lb binary to test, instead of the one just built |
//! | `HAPROXY_PROGRAM=path` | HAProxy binary to use, instead of the one from `tests/oracle` |
//!
//! `pending.txt` lists the cases that lb does not match yet; all others must match. The entry `%B`
//! excludes the byte counts in log lines from the comparison.

mod case;
mod format;
mod outcome;
mod pending;
mod records;
mod replay;
mod report;

use case::Side;
use lb_harness::debian;
use records::Records;
use replay::{Program, Results};
use std::{collections::HashSet, env, path::PathBuf};

/// Returns the path of HAProxy 3.2, or the binary named by `HAPROXY_PROGRAM`.
fn haproxy_path() -> Option<PathBuf> {
    env::var_os("HAPROXY_PROGRAM").map(PathBuf::from).or_else(|| debian::HAPROXY.require())
}

/// Returns the path of the lb under test, which `LB_PROGRAM` can override.
fn lb() -> PathBuf {
    crate::lb().into()
}

/// Cases in which HAProxy has two possible outcomes, depending on how much of the request it gets in its
/// first read. The recording holds only one of them.
const RACY_CASES: [&str; 3] = ["client-resets-in-body", "limit-chunk-extension", "limit-trailers"];

/// Maximum number of times that a case is replayed when simultaneous events give it another outcome.
const MAX_REPLAYS: usize = 5;

fn env_flag(name: &str) -> bool {
    env::var(name).is_ok_and(|value| !value.is_empty() && value != "0")
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn lb_matches_the_recording() {
    compare(Side::Lb);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn lb_matches_the_recording_with_pingora() {
    compare(Side::Pingora);
}

fn compare(side: Side) {
    if env_flag("LB_WIRE_RECORD") {
        lb_harness::skip::because("the record is being rewritten");
        return;
    }
    let records = Records::load();
    let pending = pending::Pending::load(&records);
    let program = lb();
    let lb = Program { side, path: &program, quiet: replay::RECORD_QUIET };
    let mut results = lb.play(&records, &records.selected(), &|name| pending.contains(name));

    // A client's end normally arrives after lb has connected to the server. If a busy kernel defers the
    // handshake, it arrives before, and lb rightly aborts in an earlier phase than the recording.
    let mut leaving = records.selected();
    leaving.retain(|case| case.client_leaves() && !pending.contains(&case.name));
    replay_mismatches(&lb, &records, &leaving, &mut results);

    let report = report::Report::new(side, records.cases(), &results, !pending.ignores_log_bytes());
    if let Some(path) = env::var_os("LB_WIRE_DIFFS") {
        std::fs::write(path, report.text(|_| true)).expect("writing the file that LB_WIRE_DIFFS names");
    }
    let listed = |name: &str| pending.contains(name) && !env_flag("LB_WIRE_CASE");
    println!("{}", report.summary());
    for name in report.matching().filter(|name| pending.contains(name)) {
        println!("hint: {name} matches now; remove it from tests/suites/conformance/wire/pending.txt");
    }

    // Pingora's task may or may not have sent the valid part of a request when lb rejects the rest.
    let is_racy = |name: &str| side == Side::Pingora && RACY_CASES.contains(&name);
    let failed = report.text(|name| !listed(name) && !is_racy(name));
    assert!(failed.is_empty(), "\n{failed}");
}

/// Replays those of `cases` whose result differs from the recording, until they match or [`MAX_REPLAYS`] is reached.
fn replay_mismatches(program: &Program<'_>, records: &Records, cases: &[&case::Case], results: &mut Results) {
    for _ in 0..MAX_REPLAYS {
        let report = report::Report::new(program.side, records.cases(), results, true);
        let matching: HashSet<&str> = report.matching().collect();
        let mismatches: Vec<_> =
            cases.iter().copied().filter(|case| !matching.contains(&*case.name)).collect();
        if mismatches.is_empty() {
            return;
        }
        results.extend(program.play(records, &mismatches, &|_| false));
    }
}

#[test]
#[ignore = "tests HAProxy itself; runs with .ci/haproxy"]
fn haproxy_matches_the_recording() {
    let record = env_flag("LB_WIRE_RECORD");
    let Some(program) = haproxy_path() else { return };
    let version = replay::haproxy_version(&program).expect("checking or writing the record requires haproxy");
    let mut records = Records::load();
    if record && env::var("LB_WIRE_RECORD").as_deref() != Ok("new") {
        records.clear_recordings();
    }

    let chosen = records.selected().into_iter().filter(|case| !record || case.record.is_none());
    let chosen: Vec<&case::Case> = chosen.collect();
    let haproxy = Program { side: Side::Oracle, path: &program, quiet: replay::RECORD_QUIET };
    let mut results = haproxy.play(&records, &chosen, &|_| false);
    if record {
        records.write(&results, &version);
        return;
    }

    // HAProxy may handle simultaneous events in either order.
    replay_mismatches(&haproxy, &records, &chosen, &mut results);
    let report = report::Report::new(Side::Oracle, records.cases(), &results, true);
    println!("haproxy {version}: {}", report.summary());
    let failed = report.text(|name| !RACY_CASES.contains(&name));
    assert!(failed.is_empty(), "haproxy {version} differs from the record\n{failed}");
}

#[test]
fn every_case_has_a_recording_description_and_config() {
    let records = Records::load();
    for case in records.cases() {
        assert!(env_flag("LB_WIRE_RECORD") || case.record.is_some(), "{} has no record", case.name);
        assert!(!case.doc.is_empty(), "{} has no description", case.name);
        assert!(records.config(&case.config).is_some(), "{}: no configs/{}.cfg", case.name, case.config);
    }
}

#[test]
fn record_files_round_trip() {
    for file in Records::load().files() {
        let text = std::fs::read_to_string(&file.path).unwrap();
        assert_eq!(format::render(file), text, "{}", file.path.display());
    }
}
