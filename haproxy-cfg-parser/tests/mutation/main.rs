//! Differential test: mutates one word of a real configuration and checks that the parser and
//! HAProxy agree on whether it is valid.
//!
//! Run `cargo test -p haproxy-cfg-parser --test mutation -- CORPUS [COUNT
//! [SEED]]`. CORPUS is a directory of cases, `cases/NAME/haproxy.cfg`, each with the files it
//! references and an optional `env` file of `NAME=value` lines. The corpus is not part of the
//! project; the test is skipped without it or without HAProxy. A given seed always produces the
//! same mutations.
//!
//! Prints each difference with its reason, then the totals. Fails if fewer than 97 % of the
//! verdicts agree or if a difference is unexplained.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod case;
mod mutate;
#[path = "../shared/oracle.rs"]
mod oracle;
mod reason;
mod verdict;

use case::Case;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

/// Minimum share of mutated configurations, per thousand, that the parser and HAProxy must both accept or
/// both reject.
const MIN_AGREEMENT_PER_MILLE: usize = 970;

fn main() -> ExitCode {
    // Some test runners first request the list of tests; this binary has none.
    if std::env::args().any(|word| word == "--list") {
        return ExitCode::SUCCESS;
    }
    let arguments: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let [corpus, rest @ ..] = &arguments[..] else {
        println!("mutation: skipped, no corpus specified");
        return ExitCode::SUCCESS;
    };
    let Some(oracle) = oracle::program() else {
        println!("mutation: skipped, haproxy is not installed");
        return ExitCode::SUCCESS;
    };
    let number = |index: usize, usual| rest.get(index).map_or(usual, |text| text.parse().expect("a number"));
    let (count, seed) = (number(0, 2000), number(1, 1));
    let scratch = tempfile::tempdir().unwrap();
    let cases: Vec<Case> = case::load(Path::new(corpus), scratch.path())
        .into_iter()
        .filter(|case| verdict::by_haproxy(&oracle, case, &case.text).accepted)
        .collect();
    assert!(!cases.is_empty(), "no case of {corpus} is accepted by haproxy");

    let mut rng = mutate::SplitMix64(seed);
    let (mut equal, mut unexplained) = (0, 0);
    let mut reasons: BTreeMap<&str, usize> = BTreeMap::new();
    for index in 0..count as usize {
        let case = &cases[rng.below(cases.len())];
        let mutation = mutate::mutate(&case.text, index, &mut rng);
        let theirs = verdict::by_haproxy(&oracle, case, &mutation.text);
        let ours = verdict::by_parser(case, &mutation.text);
        if theirs.accepted == ours.accepted {
            equal += 1;
            continue;
        }
        let reason = reason::of(&theirs, &ours);
        unexplained += usize::from(reason.is_none());
        let reason = reason.unwrap_or("UNEXPLAINED");
        *reasons.entry(reason).or_default() += 1;
        println!("{}:{} {}", case.name, mutation.line, mutation.kind);
        println!("  was     {}\n  is      {}", mutation.before.trim(), mutation.after.trim());
        println!("  haproxy {}\n  lb      {}\n  reason  {reason}", theirs, ours);
    }
    for (reason, count) in &reasons {
        println!("{count:6} {reason}");
    }
    let count = count as usize;
    println!(
        "mutation: {equal} of {count} verdicts equal ({:.1} %), {unexplained} of {} differences without a reason",
        equal as f64 * 100.0 / count as f64,
        count - equal
    );
    if equal * 1000 >= count * MIN_AGREEMENT_PER_MILLE && unexplained == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
