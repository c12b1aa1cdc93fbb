//! Differential test of stick tables with random commands and requests: HAProxy and lb must give
//! the same responses and end up with the same entries. Operations that trigger HAProxy bugs are
//! not generated: `set table` without arguments clears the table, and with a key that a binary table
//! rejects it still adds the entry.
//!
//! | Variable | Effect |
//! |---|---|
//! | `LB_OPERATIONS=number` | Number of operations (default 4,000) |
//! | `LB_SEED=number` | Random seed, instead of the fixed default |
//! | `LB_PROGRAM=path` | lb binary to test, instead of the one just built |

mod families;
mod generate;
mod run;
mod shards;
mod show;
mod tracking;

use crate::support::env_number;
use generate::Step;
use lb_harness::{Rng, debian};
use run::Stage;

/// Number of operations per batch. Each batch starts with empty tables.
const BATCH: usize = 100;
/// Maximum number of differences between lb and HAProxy that are reduced to a minimal example and reported.
const MAX_REPORTED: usize = 15;
/// Number of times that a difference between lb and HAProxy must occur before the test fails. Rerunning the
/// operations rules out timing effects on a busy machine.
const CONFIRMATION_RUNS: usize = 3;

/// Returns the first pair of outputs that differ between HAProxy and lb, if any.
fn difference(stages: &mut [Stage; 2], steps: &[Step]) -> Option<[String; 2]> {
    let mut found = None;
    for _ in 0..CONFIRMATION_RUNS {
        let [oracle, lb] = stages.each_mut().map(|stage| stage.play(steps).expect("both proxies respond"));
        let pair = oracle.into_iter().zip(lb).find(|(oracle, lb)| oracle != lb)?;
        found = Some(<[String; 2]>::from(pair));
    }
    found
}

/// Minimises a sequence of steps on which lb and HAProxy differ, by removing ever smaller chunks of steps
/// as long as the difference remains.
fn shrink(stages: &mut [Stage; 2], mut steps: Vec<Step>) -> Vec<Step> {
    let mut length = steps.len().div_ceil(2);
    loop {
        let mut at = 0;
        while at < steps.len() {
            let mut shorter = steps.clone();
            shorter.drain(at..(at + length).min(steps.len()));
            if difference(stages, &shorter).is_some() {
                steps = shorter;
            } else {
                at += length;
            }
        }
        if length == 1 {
            return steps;
        }
        length = length.div_ceil(2);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn random_table_operations_match_haproxy() {
    let Some(oracle) = debian::HAPROXY.require() else { return };
    let lb = crate::lb();
    let seed = env_number("LB_SEED", 1);
    let count = env_number("LB_OPERATIONS", 4000) as usize;
    println!("LB_SEED={seed} LB_OPERATIONS={count}");

    let mut stages = [oracle, lb.into()].map(|program| Stage::start(&program).expect("the proxy starts"));
    let mut rng = Rng::new(seed);
    let mut found = Vec::new();
    for _ in 0..count.div_ceil(BATCH) {
        let steps: Vec<Step> = (0..BATCH).map(|_| generate::step(&mut rng)).collect();
        if difference(&mut stages, &steps).is_none() {
            continue;
        }

        let steps = shrink(&mut stages, steps);
        if let Some([oracle, lb]) = difference(&mut stages, &steps) {
            let steps: String = steps.iter().map(|step| format!("{step}\n")).collect();
            found.push(format!("{steps}  haproxy: {oracle}\n  lb:      {lb}\n"));
        }
        if found.len() == MAX_REPORTED {
            break;
        }
    }
    assert!(found.is_empty(), "LB_SEED={seed}: {} differences\n{}", found.len(), found.join("\n"));
}
