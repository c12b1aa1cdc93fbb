//! Stick tables after operations made up by chance, in HAProxy and in lb: commands and requests. Both must give the same answers, and hold the same entries
//! afterwards. What is HAProxy's own fault is not made up; `tests/versions.md` lists it.
//!
//! | environment | |
//! |---|---|
//! | `LB_OPERATIONS=number` | so many, in place of 4,000 |
//! | `LB_SEED=number` | other ones than those that each run of the tests has |
//! | `LB_PROGRAM=path` | with this lb instead of the one just built |

mod invent;
mod shards;
mod stage;

use invent::Step;
use lb_harness::{Chance, debian};
use stage::Stage;
use std::env;

/// How many operations begin with empty tables.
const BATCH: usize = 100;
/// How many differences are shown, each made small.
const SHOWN: usize = 15;
/// How often a batch differs before it counts: a delay on a busy machine does not happen twice.
const TIMES: usize = 3;

fn number(name: &str, usual: u64) -> u64 {
    env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(usual)
}

/// What the two said that is not the same; none: all is.
fn difference(stages: &mut [Stage; 2], steps: &[Step]) -> Option<[String; 2]> {
    let mut found = None;
    for _ in 0..TIMES {
        let [oracle, lb] = stages.each_mut().map(|stage| stage.play(steps).expect("both answer"));
        found = oracle.into_iter().zip(lb).find(|(oracle, lb)| oracle != lb).map(<[String; 2]>::from);
        found.as_ref()?;
    }
    found
}

/// Leaves out what the difference does not need: half of the steps, a quarter, and so on.
fn shrink(stages: &mut [Stage; 2], mut steps: Vec<Step>) -> Vec<Step> {
    let mut length = steps.len().div_ceil(2);
    loop {
        let mut at = 0;
        while at < steps.len() {
            let mut less = steps.clone();
            less.drain(at..(at + length).min(steps.len()));
            if difference(stages, &less).is_some() {
                steps = less;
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
fn tables_hold_what_haproxys_hold() {
    let Some(oracle) = debian::HAPROXY.require() else { return };
    let lb = crate::lb();
    let (seed, count) = (number("LB_SEED", 1), number("LB_OPERATIONS", 4000) as usize);
    println!("LB_SEED={seed} LB_OPERATIONS={count}");
    let mut stages = [oracle, lb.into()].map(|program| Stage::start(&program).expect("it runs"));
    let (mut chance, mut found) = (Chance::new(seed), Vec::new());
    for _ in 0..count.div_ceil(BATCH) {
        let steps: Vec<Step> = (0..BATCH).map(|_| invent::step(&mut chance)).collect();
        if difference(&mut stages, &steps).is_none() {
            continue;
        }
        let steps = shrink(&mut stages, steps);
        if let Some([oracle, lb]) = difference(&mut stages, &steps) {
            let steps: String = steps.iter().map(|step| format!("{step}\n")).collect();
            found.push(format!("{steps}  haproxy: {oracle}\n  lb:      {lb}\n"));
        }
        if found.len() == SHOWN {
            break;
        }
    }
    assert!(found.is_empty(), "LB_SEED={seed}: {} differences\n{}", found.len(), found.join("\n"));
}
