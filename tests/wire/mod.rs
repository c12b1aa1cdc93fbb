//! The wire record: what client and server see of raw HTTP/1 messages, ordinary, malformed and ambiguous.
//!
//! `records/` holds the cases, written down from HAProxy 3.2; [`format`] says how to read them. The tests
//! replay each case against lb and want the same bytes, the same connection ends, the same log fields.
//!
//! | environment | effect on `./tests/run --test wire` |
//! |---|---|
//! | `LB_WIRE_RECORD=1` | writes the record anew from haproxy; `=new`: only for cases that have none |
//! | `LB_WIRE_CASE=text` | runs only the cases whose name contains the text, pending ones too |
//! | `LB_WIRE_DIFFS=file` | writes the differences of lb into this file |
//! | `LB_WIRE_MUTANTS=number` | with `--ignored`: how many mutated cases haproxy and lb are compared on (500) |
//! | `LB_WIRE_SEED=number` | chance begins here; without it, at the time |
//! | `LB_PROGRAM=path` | takes this lb instead of the one just built |
//! | `HAPROXY_PROGRAM=path` | takes this haproxy instead of that of `tests/oracle` |
//!
//! `pending.txt` names the cases that lb does not match yet. A case that is not named there must match. The name `%B` there
//! says that the byte counts of log lines are not compared yet.

mod case;
mod format;
mod mutants;
mod outcome;
mod pending;
mod play;
mod records;
mod report;

use case::Side;
use lb_harness::debian;
use play::Program;
use records::Records;
use std::{collections::HashSet, env, path::PathBuf};

/// HAProxy 3.2, or what `HAPROXY_PROGRAM` names.
fn oracle() -> Option<PathBuf> {
    env::var_os("HAPROXY_PROGRAM").map(PathBuf::from).or_else(|| debian::HAPROXY.require())
}

/// The program under test, or what `LB_PROGRAM` names.
fn lb() -> PathBuf {
    crate::lb().into()
}

/// Cases in which haproxy's answer depends on how much of the request its first read finds: the record has one of two.
const RACES: [&str; 3] = ["client-resets-in-body", "limit-chunk-extension", "limit-trailers"];

/// How often haproxy may try again to do what the record says.
const ROUNDS: usize = 5;

fn switch(name: &str) -> bool {
    env::var(name).is_ok_and(|value| !value.is_empty() && value != "0")
}

#[test]
fn lb_does_what_the_record_says() {
    if switch("LB_WIRE_RECORD") {
        return lb_harness::skip::because("the record is being rewritten");
    }
    let records = Records::load();
    let pending = pending::Pending::load(&records);
    let program = lb();
    let lb = Program { side: Side::Lb, path: &program, quiet: play::RECORD_QUIET };
    let results = lb.play(&records, &records.chosen(), &|name| pending.contains(name));
    let report = report::Report::new(Side::Lb, records.cases(), &results, !pending.log_bytes());
    if let Some(path) = env::var_os("LB_WIRE_DIFFS") {
        std::fs::write(path, report.text(|_| true)).expect("writing the file that LB_WIRE_DIFFS names");
    }
    let listed = |name: &str| pending.contains(name) && !switch("LB_WIRE_CASE");
    println!("{}", report.summary());
    for name in report.matching().filter(|name| pending.contains(name)) {
        println!("hint: {name} matches now: take it out of tests/wire/pending.txt");
    }
    let failed = report.text(|name| !listed(name));
    assert!(failed.is_empty(), "\n{failed}");
}

#[test]
fn haproxy_still_gives_the_record() {
    let record = switch("LB_WIRE_RECORD");
    let Some(program) = oracle() else { return };
    let version =
        play::haproxy_version(&program).expect("haproxy must be there to check or write the record");
    let mut records = Records::load();
    if record && env::var("LB_WIRE_RECORD").as_deref() != Ok("new") {
        records.forget();
    }
    let chosen = records.chosen().into_iter().filter(|case| !record || case.record.is_none());
    let chosen: Vec<&case::Case> = chosen.collect();
    let haproxy = Program { side: Side::Oracle, path: &program, quiet: play::RECORD_QUIET };
    let mut results = haproxy.play(&records, &chosen, &|_| false);
    if record {
        records.write(&results, &version);
        return;
    }
    // Where two things happen at once haproxy itself takes now the one first, now the other.
    for _ in 0..ROUNDS {
        let report = report::Report::new(Side::Oracle, records.cases(), &results, true);
        let matching: HashSet<&str> = report.matching().collect();
        let unlike: Vec<_> = chosen.iter().copied().filter(|case| !matching.contains(&*case.name)).collect();
        if unlike.is_empty() {
            break;
        }
        results.extend(haproxy.play(&records, &unlike, &|_| false));
    }
    let report = report::Report::new(Side::Oracle, records.cases(), &results, true);
    println!("haproxy {version}: {}", report.summary());
    let failed = report.text(|name| !RACES.contains(&name));
    assert!(failed.is_empty(), "haproxy {version} does not do what the record says\n{failed}");
}

#[test]
#[ignore = "a campaign with a new seed each time"]
fn lb_and_haproxy_agree_on_mutants() {
    let Some(oracle) = oracle() else { return };
    let number = env::var("LB_WIRE_MUTANTS").map_or(500, |text| text.parse().unwrap());
    let differences = mutants::differences(&Records::load(), &oracle, &lb(), number, mutants::seed());
    assert!(differences.is_empty(), "\n{differences}");
}

#[test]
fn the_record_has_no_gaps() {
    let records = Records::load();
    for case in records.cases() {
        assert!(switch("LB_WIRE_RECORD") || case.record.is_some(), "{} has no record", case.name);
        assert!(!case.doc.is_empty(), "{} has no line that says what it is about", case.name);
        assert!(records.config(&case.config).is_some(), "{}: no configs/{}.cfg", case.name, case.config);
    }
}

#[test]
fn the_record_is_written_as_it_is_read() {
    for file in Records::load().files() {
        let text = std::fs::read_to_string(&file.path).unwrap();
        assert_eq!(format::render(file), text, "{}", file.path.display());
    }
}
