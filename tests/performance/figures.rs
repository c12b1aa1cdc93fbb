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
            Verdict::Failed => "FAILED",
        })
    }
}

/// Prints a table of CPU benchmark results. Each element of `rounds` holds one measurement per proxy, in
/// the order of `names`. The first proxy is lb; the second is the baseline against which ratios are
/// computed.
pub(crate) fn print_cpu(names: &[&str], rounds: &[Vec<Round>], goal: f64) -> Verdict {
    println!(
        "  {:8} {:>10} {:>7} {:>11} {:>6} {:>9} {:>9} {:>6} {:>6}   ratio per round",
        "", "us/request", "user", "requests/s", "busy", "p50 ms", "p99 ms", "ratio", "best"
    );
    let mut verdict = Verdict::NoBaseline;
    for (index, name) in names.iter().enumerate() {
        let own = || rounds.iter().filter_map(move |round| round.get(index));
        let of = |value: fn(&Round) -> f64| median(own().map(value).collect());
        // Compare each proxy with the baseline proxy's run in the same benchmark round, so that changes in
        // machine speed cancel out.
        let rival = || rounds.iter().filter_map(|round| round.get(1));
        let ratios: Vec<f64> = own().zip(rival()).map(|(own, rival)| own.cpu / rival.cpu).collect();
        let ratio = (!ratios.is_empty()).then(|| median(ratios.clone()));
        let cheapest = |cpu: &mut dyn Iterator<Item = f64>| cpu.fold(f64::INFINITY, f64::min);
        let best =
            cheapest(&mut own().map(|round| round.cpu)) / cheapest(&mut rival().map(|round| round.cpu));
        println!(
            "  {:8} {:10.2} {:7.2} {:11.0} {:6.2} {:9.2} {:9.2} {:>6} {:>6}   {}",
            name,
            of(|round| round.cpu) * 1e6,
            of(|round| round.user) * 1e6,
            of(|round| round.load.per_second),
            of(|round| round.busy),
            of(|round| round.load.p50.map_or(f64::NAN, |time| time.as_secs_f64())) * 1e3,
            of(|round| round.load.p99.map_or(f64::NAN, |time| time.as_secs_f64())) * 1e3,
            ratio.map_or("-".into(), |ratio| format!("{ratio:.3}")),
            ratio.map_or("-".into(), |_| format!("{best:.3}")),
            if index == 1 { String::new() } else { format_ratios(&ratios) },
        );
        if let (0, Some(ratio)) = (index, ratio) {
            verdict = Verdict::of(ratio, goal);
        }
    }
    verdict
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
        let show = |value: f64| match scenario.goal {
            Goal::CpuRatio(_) => format!("{value:.3}"),
            Goal::IdleBytes(_) => format!("{value:.0} B"),
        };
        let (Goal::CpuRatio(goal) | Goal::IdleBytes(goal)) = scenario.goal;
        let figure = match verdict {
            Verdict::Met(figure) | Verdict::Missed(figure) | Verdict::FarBeyond(figure) => show(*figure),
            Verdict::NoBaseline | Verdict::Failed => "-".into(),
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

fn format_ratios(ratios: &[f64]) -> String {
    let each: Vec<String> = ratios.iter().map(|ratio| format!("{ratio:.2}")).collect();
    each.join(" ")
}
