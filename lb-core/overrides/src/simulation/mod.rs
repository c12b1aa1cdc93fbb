//! Plays random histories against [`Owner`](crate::Owner) and [`Table`](crate::Table), and compares the nodes with a model.
//!
//! - `history` chooses the steps, `model` predicts their results, and `check` has the invariants.
//! - `files` is the configuration, and `site` and `list` are the proxy that runs it.
//! - `node` and `network` call the owners as lb-proxy and lb-cluster do.
//!
//! `LB_SIM_SEED` is the first seed, and `LB_SIM_COUNT` the number of seeds. A failure prints the first seed that
//! fails, and the steps that it needs for that.

#![allow(clippy::unwrap_used)]

mod check;
mod files;
mod history;
mod list;
mod model;
mod network;
mod node;
mod site;

use history::{ATTEMPT_COUNT, History, Scope};
use std::panic::{AssertUnwindSafe, catch_unwind};

const DEFAULT_SEED_COUNT: u64 = 500;

struct Failure {
    steps: Vec<String>,
    message: String,
}

#[test]
fn nodes_follow_the_plain_model() {
    play_seeds(Scope::Plain);
}

#[test]
fn nodes_follow_the_extended_model() {
    play_seeds(Scope::Extended);
}

#[test]
fn write_outlasts_an_older_edit_that_a_returning_node_commits_first() {
    let attempts = Vec::from_iter(0..ATTEMPT_COUNT);
    assert_eq!(play(204_927, Scope::Extended, &attempts).err().map(|failure| failure.message), None);
}

fn play_seeds(scope: Scope) {
    let first = env_number("LB_SIM_SEED").unwrap_or(0);
    let count = env_number("LB_SIM_COUNT").unwrap_or(DEFAULT_SEED_COUNT);
    let attempts = Vec::from_iter(0..ATTEMPT_COUNT);
    let failed: Vec<u64> =
        (first..first + count).filter(|seed| play(*seed, scope, &attempts).is_err()).collect();
    if let Some(seed) = failed.first() {
        let Failure { steps, message } = shrink(*seed, scope, attempts);
        panic!(
            "{} of {count} histories fail. LB_SIM_SEED={seed} LB_SIM_COUNT=1 has these steps:\n  {}\n{message}",
            failed.len(),
            steps.join("\n  ")
        );
    }
}

fn play(seed: u64, scope: Scope, attempts: &[u64]) -> Result<(), Failure> {
    let mut history = History::new(seed, scope);
    catch_unwind(AssertUnwindSafe(|| history.play(attempts))).map_err(|panic| Failure {
        steps: history.steps,
        message: panic.downcast_ref::<String>().cloned().unwrap_or_default(),
    })
}

/// Leaves out the steps that a history does not need in order to fail.
fn shrink(seed: u64, scope: Scope, mut attempts: Vec<u64>) -> Failure {
    for length in [16, 4, 2, 1, 1] {
        for start in (0..attempts.len()).step_by(length).rev() {
            let mut fewer = attempts.clone();
            fewer.drain(start..attempts.len().min(start + length));
            if play(seed, scope, &fewer).is_err() {
                attempts = fewer;
            }
        }
    }
    play(seed, scope, &attempts).unwrap_err()
}

fn env_number(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().unwrap())
}
