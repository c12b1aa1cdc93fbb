//! Computes medians and ratios from benchmark rounds, checks them against the performance goals, and prints
//! the result tables.

use std::fmt::{self, Write as _};

use crate::scenario::{Goal, Scenario, TOLERANCE};
use crate::wrk::LoadReport;

/// Measurements of one proxy in one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    /// CPU seconds per request.
    pub(crate) cpu: f64,
    /// User-mode CPU seconds per request.
    pub(crate) user: f64,
    /// CPU seconds per second of load: near 1 when the proxy was the bottleneck.
    pub(crate) busy: f64,
    /// Results reported by the load generator.
    pub(crate) load: LoadReport,
}

/// lb's result relative to a scenario's goal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    /// The result is at or below the goal.
    Met(f64),
    /// The result is above the goal but within [`TOLERANCE`].
    Missed(f64),
    /// The result exceeds the goal by more than the tolerance.
    FarBeyond(f64),
    /// There was no other proxy to compare with.
    NoBaseline,
    /// The scenario has no threshold.
    Reported,
    /// The measurement failed.
    Failed,
}

impl Verdict {
    fn of(figure: f64, goal: f64) -> Verdict {
        match figure {
            met if met <= goal => Verdict::Met(figure),
            near if near <= goal * TOLERANCE => Verdict::Missed(figure),
            _ => Verdict::FarBeyond(figure),
        }
    }

    /// Returns whether this verdict lets the benchmark pass.
    pub(crate) fn acceptable(self) -> bool {
        !matches!(self, Verdict::FarBeyond(_) | Verdict::Failed)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Met(_) => "met",
            Verdict::Missed(_) => "missed",
            Verdict::FarBeyond(_) => "FAR BEYOND",
            Verdict::NoBaseline => "no baseline",
            Verdict::Reported => "reported",
            Verdict::Failed => "FAILED",
        })
    }
}

/// Prints a table of CPU benchmark results. Each element of `rounds` holds one measurement per proxy, in
/// the order of `names`. The first proxy is lb; `goal` applies to its ratio to the second.
pub(crate) fn print_cpu(scenario: &str, names: &[&str], rounds: &[Vec<Round>], goal: f64) -> Verdict {
    println!(
        "  {:8} {:>10} {:>7} {:>11} {:>6} {:>8}",
        "", "us/request", "user", "requests/s", "busy", "bytes"
    );
    for (index, name) in names.iter().enumerate() {
        let of = |value: fn(&Round) -> f64| median(rounds.iter().map(|round| value(&round[index])).collect());
        println!(
            "  {:8} {:10.2} {:7.2} {:11.0} {:6.2} {:8.0}",
            name,
            of(|round| round.cpu) * 1e6,
            of(|round| round.user) * 1e6,
            of(|round| round.load.per_second),
            of(|round| round.busy),
            of(|round| round.load.bytes.unwrap_or(f64::NAN)),
        );
    }
    // Ratios are taken within each round, so that changes in machine speed cancel out.
    let ratios = |index: usize| rounds.iter().map(|round| round[0].cpu / round[index].cpu).collect();
    for (index, name) in names.iter().enumerate().skip(1) {
        println!("  {scenario}: lb / {name} = {}", median_with_interval(ratios(index)));
    }
    if names.len() > 1 { Verdict::of(median(ratios(1)), goal) } else { Verdict::NoBaseline }
}

/// Returns the median throughput of the slowest proxy.
pub(crate) fn lowest_peak(rounds: &[Vec<Round>]) -> f64 {
    let peak = |index: usize| median(rounds.iter().map(|round| round[index].load.per_second).collect());
    (0..rounds.first().map_or(0, Vec::len)).map(peak).fold(f64::INFINITY, f64::min)
}

/// Prints percentiles of the latency. Each element of `rounds` holds the latencies of each proxy.
pub(crate) fn print_latency(names: &[&str], rounds: &[Vec<Vec<f64>>], rate: f64) {
    println!("  milliseconds at {rate:.0} requests/s\n  {:8} {:26} {:26} p99.9", "", "p50", "p99");
    for (index, name) in names.iter().enumerate() {
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| {
            median_with_interval(rounds.iter().map(|round| percentile(&round[index], share) * 1e3).collect())
        });
        println!("  {name:8} {p50:26} {p99:26} {p999}");
    }
}

/// Prints the gain from a second thread. Each round lists the proxies with one thread and then with two.
pub(crate) fn print_scaling(names: &[&str], rounds: &[Vec<Round>]) {
    for (index, name) in names.iter().enumerate() {
        let gain =
            |round: &Vec<Round>| round[names.len() + index].load.per_second / round[index].load.per_second;
        println!(
            "  {name:8} two threads / one = {}",
            median_with_interval(rounds.iter().map(gain).collect())
        );
    }
}

/// Prints a table of bytes per idle connection. Each element of `rounds` holds one measurement per proxy,
/// in the order of `names`.
pub(crate) fn print_idle(names: &[&str], rounds: &[Vec<f64>], goal: f64) -> Verdict {
    println!("  {:8} {:>16}   per round", "", "bytes/connection");
    let mut verdict = Verdict::NoBaseline;
    for (index, name) in names.iter().enumerate() {
        let own: Vec<f64> = rounds.iter().filter_map(|round| round.get(index).copied()).collect();
        let middle = median(own.clone());
        let each: Vec<String> = own.iter().map(|bytes| format!("{bytes:.0}")).collect();
        println!("  {name:8} {middle:16.0}   {}", each.join(" "));
        if index == 0 {
            verdict = Verdict::of(middle, goal);
        }
    }
    verdict
}

/// Formats the summary table with each scenario's result and goal.
pub(crate) fn summary(verdicts: &[(&Scenario, Verdict)]) -> String {
    let mut table = format!("{:12} {:>8} {:>8}   verdict\n", "scenario", "figure", "goal");
    for (scenario, verdict) in verdicts {
        let (Goal::CpuRatio(goal) | Goal::IdleBytes(goal)) = scenario.goal else { continue };
        let show = |value: f64| match scenario.goal {
            Goal::IdleBytes(_) => format!("{value:.0} B"),
            _ => format!("{value:.3}"),
        };
        let figure = match verdict {
            Verdict::Met(figure) | Verdict::Missed(figure) | Verdict::FarBeyond(figure) => show(*figure),
            Verdict::NoBaseline | Verdict::Reported | Verdict::Failed => "-".into(),
        };
        let _ = writeln!(table, "{:12} {:>8} {:>8}   {verdict}", scenario.name, figure, show(goal));
    }
    table
}

/// Returns the median, or NaN if `values` is empty.
fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match (values.len() % 2, values.get(middle.wrapping_sub(1)), values.get(middle)) {
        (1, _, Some(value)) => *value,
        (0, Some(lower), Some(upper)) => (lower + upper) / 2.0,
        _ => f64::NAN,
    }
}

/// Returns the smallest value that is at least as large as a `share` of `values`, or NaN if there are none.
fn percentile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(((sorted.len() as f64 * share).ceil() as usize).saturating_sub(1)).copied().unwrap_or(f64::NAN)
}

/// Formats the median with its 95 % confidence interval, which assumes no distribution: the number of values below
/// the true median is binomial. With fewer than six values, the interval is their range and is less certain.
fn median_with_interval(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let count = values.len();
    // `tail` is the probability that at most `outside` values lie below the true median.
    let mut term = 0.5_f64.powf(count as f64);
    let (mut outside, mut tail) = (0, term);
    while outside < count / 2 {
        term *= (count - outside) as f64 / (outside + 1) as f64;
        tail += term;
        if tail > 0.025 {
            break;
        }
        outside += 1;
    }
    let (low, high) = (values[outside], values[count - 1 - outside]);
    format!("{:.3} ({low:.3} to {high:.3})", median(values))
}
