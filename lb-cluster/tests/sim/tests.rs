#![allow(clippy::panic)]

use super::coverage::Coverage;
use super::rule;
use super::scenario::{RunResult, simulate};
use super::world::RunOptions;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub(super) fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs the seeds in parallel on all CPUs. Returns the total coverage and the run with the lowest seed that
/// violates an invariant, if any.
fn run_seeds(seeds: Range<u64>, disabled_rule: Option<u8>) -> (Coverage, Option<(RunOptions, String)>) {
    let next = AtomicU64::new(seeds.start);
    let end = AtomicU64::new(seeds.end);
    let found = Mutex::new((Coverage::default(), None::<(RunOptions, String)>));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end.load(Ordering::Relaxed) {
                        return;
                    }
                    let has_tables = seed.is_multiple_of(SEEDS_PER_TABLE_RUN) && disabled_rule.is_none();
                    let runs = [Some(options(seed, disabled_rule)), has_tables.then(|| table_options(seed))];
                    for run in runs.into_iter().flatten() {
                        let result = simulate(run);
                        let Ok(mut found) = found.lock() else { return };
                        let (coverage, first_failure) = &mut *found;
                        coverage.add(&result.coverage);
                        if let Some(violation) = result.violation {
                            end.fetch_min(seed, Ordering::Relaxed);
                            if first_failure.as_ref().is_none_or(|(lowest, _)| seed < lowest.seed) {
                                *first_failure = Some((run, violation));
                            }
                        }
                    }
                }
            });
        }
    });
    found.into_inner().unwrap_or_default()
}

fn traced(seed: u64, disabled_rule: Option<u8>) -> RunResult {
    simulate(RunOptions { traced: true, ..options(seed, disabled_rule) })
}

/// Returns the options for a seed. The availability check triples a run's duration, so by default only every
/// third seed runs it. If `LB_SIM_COUNT` is set, all seeds do.
fn options(seed: u64, disabled_rule: Option<u8>) -> RunOptions {
    let is_included = seed.is_multiple_of(3) || env_number("LB_SIM_COUNT").is_some();
    RunOptions {
        seed,
        disabled_rule,
        check_availability: is_included && disabled_rule.is_none(),
        // No safety rule depends on the grace.
        pause_grace: if disabled_rule.is_none() { super::pauses::GRACE } else { Duration::ZERO },
        ..RunOptions::default()
    }
}

/// Returns the options for a seed's run with stick tables. It is a run of its own, because the tables' messages would
/// change the course of the other.
fn table_options(seed: u64) -> RunOptions {
    RunOptions { seed, check_tables: true, pause_grace: super::pauses::GRACE, ..RunOptions::default() }
}

/// Repeats a run that has violated an invariant, and panics with the end of its trace.
fn fail_with_trace(options: RunOptions) {
    let result = simulate(RunOptions { traced: true, ..options });
    let lines = if std::env::var_os("LB_SIM_TRACE").is_some() { 100_000 } else { 60 };
    let start = result.trace.len().saturating_sub(lines);
    let violation = result.violation.as_deref().unwrap_or("the violation does not replay");
    panic!("seed {}: {violation}\n{}", options.seed, result.trace[start..].join("\n"));
}

/// One in this many seeds also has a run with stick tables.
const SEEDS_PER_TABLE_RUN: u64 = 16;
/// Number of seeds that run without `--all`.
const FIRST_SEEDS: u64 = 6;
/// Number of further seeds that run with it. `just sim` runs thousands, optimised.
const DEFAULT_SEEDS: u64 = 6;
/// Number of seeds from 0 that together must reach every counted situation.
const COVERING_SEEDS: u64 = 64;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn first_seeds_keep_the_invariants() {
    check_invariants(0, FIRST_SEEDS);
}

/// Checks the invariants on `LB_SIM_COUNT` seeds, starting at `LB_SIM_SEED`.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn nothing_violates_the_invariants_under_random_faults() {
    check_invariants(
        env_number("LB_SIM_SEED").unwrap_or(FIRST_SEEDS),
        env_number("LB_SIM_COUNT").unwrap_or(DEFAULT_SEEDS),
    );
}

/// Replays a seed that has found a fault. A change to the simulated code can give the seed another course.
fn replay(seed: u64) {
    let result = simulate(RunOptions { seed, check_availability: true, ..RunOptions::default() });
    assert_eq!(result.violation, None, "seed {seed}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn leader_that_acquired_the_vips_alone_drains_until_a_takeover() {
    replay(510);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn unhealthy_holder_keeps_the_vips_if_its_successor_fails() {
    replay(554);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_pause_after_a_cancelled_handover_breaks_no_connection() {
    check_invariants(5674, 1);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_second_takeover_from_the_same_node_has_a_full_grace() {
    check_invariants(3572, 1);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_emptied_node_is_added_although_it_has_the_vote_of_a_failed_attempt() {
    check_invariants(8436, 1);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_restarted_node_whose_clock_is_behind_counts_no_request_twice() {
    assert_eq!(simulate(table_options(7440)).violation, None);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn slow_follower_clears_its_backlog() {
    for seed in [8216, 8397] {
        let result = simulate(RunOptions { check_availability: true, ..options(seed, None) });
        assert_eq!(result.violation, None, "seed {seed}");
    }
}

fn check_invariants(first: u64, count: u64) {
    let begun = Instant::now();
    let disabled_rule = env_number("LB_SIM_WITHOUT").and_then(|rule| u8::try_from(rule).ok());
    let (coverage, broken) = run_seeds(first..first + count, disabled_rule);
    let took = begun.elapsed().as_secs_f64();
    println!("{coverage}{count} seeds starting at {first}, {:.1} per second", count as f64 / took);

    if let Some((run, violation)) = broken {
        println!("seed {}: {violation}", run.seed);
        fail_with_trace(run);
    }
    if count >= 200 || first == 0 && count >= COVERING_SEEDS {
        assert_eq!(coverage.missing(), Vec::<&str>::new(), "no seed covered these situations");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn same_seed_gives_the_same_trace() {
    for seed in [3, 11] {
        let one = traced(seed, None).trace;
        let two = traced(seed, None).trace;
        let differs = one.iter().zip(&two).find(|(one, two)| one != two);
        assert_eq!(differs, None);
        assert_eq!(one.len(), two.len());
        assert!(one.len() > 100, "{}", one.len());
    }
}

/// Concurrent reads and writes through all nodes stay linearizable under faults. Runs
/// `LB_SIM_COUNT` seeds (default 5), starting at `LB_SIM_SEED`.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn concurrent_operations_are_linearizable() {
    let first = env_number("LB_SIM_SEED").unwrap_or(5000);
    let count = env_number("LB_SIM_COUNT").unwrap_or(5);
    let mut completed = 0;
    for seed in first..first + count {
        let result = simulate(RunOptions { seed, check_linearizability: true, ..RunOptions::default() });
        assert_eq!(result.violation, None, "seed {seed}");
        completed += result.completed_operations;
    }
    assert!(completed as u64 > count * 30, "{completed} operations in {count} runs");
}

/// Checks I7 on `LB_SIM_COUNT` seeds (default 3), starting at `LB_SIM_SEED`.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn stick_tables_behave_like_one_table_under_faults() {
    let first = env_number("LB_SIM_SEED").unwrap_or(7000);
    for seed in first..first + env_number("LB_SIM_COUNT").unwrap_or(3) {
        if simulate(table_options(seed)).violation.is_some() {
            fail_with_trace(table_options(seed));
        }
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn stick_tables_replay_identically() {
    let trace = || simulate(RunOptions { traced: true, ..table_options(3) }).trace;
    let one = trace();
    let two = trace();
    assert_eq!(one.iter().zip(&two).find(|(one, two)| one != two), None);
    assert_eq!(one.len(), two.len());
    assert!(one.iter().any(|line| line.contains("reads 'rate'")));
}

/// Changing a machine's wall clock has no effect on the trace.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn wall_clock_changes_do_not_affect_the_trace() {
    for seed in 20..22 {
        let changed = simulate(RunOptions { seed, traced: true, ..RunOptions::default() });
        let fixed =
            simulate(RunOptions { seed, traced: true, fixed_wall_clocks: true, ..RunOptions::default() });
        assert_eq!(changed.trace, fixed.trace, "seed {seed}");
    }
}

/// Tests the simulator itself: with safety rule `rule` disabled, some seed must violate an
/// invariant. The search starts at seed `first`. A change to the simulated code can move the first violation, so
/// if a test becomes slow, pass the seed that it prints.
fn assert_violation_without(rule: u8, first: u64) {
    let seeds = first..first + env_number("LB_SIM_COUNT").unwrap_or(1000);
    let (_, broken) = run_seeds(seeds, Some(rule));
    let (run, violation) =
        broken.unwrap_or_else(|| panic!("no seed violates an invariant without rule {rule}"));
    println!("rule {rule}: seed {}, {violation}", run.seed);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_1_holding_without_a_lease_is_detected() {
    assert_violation_without(rule::LEASE, 3);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_2_guard_without_expiry_is_detected() {
    assert_violation_without(rule::GUARD_EXPIRES, 17);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_3_unnoticed_guard_loss_is_detected() {
    assert_violation_without(rule::GUARD_LOSS_DETECTED, 0);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_4_single_announcement_is_detected() {
    assert_violation_without(rule::REPEATED_ANNOUNCEMENTS, 45);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_5_voting_without_quarantine_is_detected() {
    assert_violation_without(rule::QUARANTINE, 2);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_6_transfer_before_release_is_detected() {
    assert_violation_without(rule::RELEASE_BEFORE_TRANSFER, 17);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_7_mismatched_timeouts_are_detected() {
    assert_violation_without(rule::SHORTEST_TIMEOUT, 10);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_8_witness_holding_vips_is_detected() {
    assert_violation_without(rule::WITNESS_NEVER_HOLDS, 0);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_9_reused_node_id_is_detected() {
    assert_violation_without(rule::FRESH_NODE_ID, 248);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rule_10_voting_with_a_reverted_log_is_detected() {
    assert_violation_without(rule::LOG_FLOOR, 1);
}
