//! Reloads and handovers under steady load: failed requests, latency and resource leaks.
//!
//! The default run is small; `just proxy reloads-under-load` runs the full size at 5,000 requests per second and
//! prints its measurements.

mod appended_lines;
mod derived_state;
mod files_and_commands;
mod handover;
mod large;
mod load;
mod new_worker;
pub(crate) mod process;
mod random;
mod sockets;
mod state;
mod state_files;
mod store_command;

use crate::support::site::Site;
use large::Footprint;
use lb_harness::OkServer;
use load::{Load, LoadProfile};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// Parameters of one reload test run.
struct Workload {
    rate: usize,
    reloads: usize,
    /// Number of unused backends, which only make the configuration larger.
    backends: usize,
    /// Whether lb's allocator returns freed memory to the kernel immediately, for accurate memory
    /// measurements.
    measure_memory: bool,
    /// Pause between reloads.
    pause: Duration,
    /// How long the clients run before the first reload, and again after the last.
    steady: Duration,
}

/// Results of one reload test run.
struct Measured {
    /// 99th percentile request latency before the first reload and after the last.
    steady: Duration,
    /// 99th percentile latency of requests that were due during a reload.
    during: Duration,
    /// Resource usage, paired with the number of reloads done so far.
    footprints: Vec<(usize, Footprint)>,
}

impl Measured {
    /// Returns the peak resident memory over a range of reloads. Fragmentation makes single samples
    /// vary by about 10%.
    fn memory(&self, reloads: RangeInclusive<usize>) -> u64 {
        let within = self.footprints.iter().filter(|(number, _)| reloads.contains(number));
        within.map(|(_, footprint)| footprint.memory).max().unwrap()
    }

    /// Returns the worker's number of open descriptors, excluding client and server connections, as
    /// measured after ten reloads and after the last reload.
    fn sockets(&self) -> (usize, usize) {
        let early = self.footprints.iter().find(|(number, _)| *number >= 10).unwrap();
        (early.1.sockets, self.footprints.last().unwrap().1.sockets)
    }
}

/// Reloads repeatedly under load and asserts that no request fails and no process is leaked.
fn reload_under_load(workload: &Workload) -> Measured {
    let server = OkServer::start().unwrap().address();
    let mut site = Site::new();
    large::configure(&site, server, workload.backends, 0);
    site.start_as_written(|launch| {
        if workload.measure_memory { launch.env("MIMALLOC_PURGE_DELAY", "0") } else { launch }
    });

    let before = large::processes(&site);
    let load = Load::start(LoadProfile {
        to: site.at[0],
        keep_alive_clients: 8,
        one_shot_clients: 4,
        rate: workload.rate,
    });
    std::thread::sleep(workload.steady);

    let began = Instant::now();
    let mut spans = Vec::new();
    let mut footprints = Vec::new();
    for number in 1..=workload.reloads {
        large::configure(&site, server, workload.backends, number);
        let from = Instant::now();
        let output = site.master("reload");
        assert!(output.starts_with("Success=1\n"), "{output}");
        spans.push((from, Instant::now()));
        std::thread::sleep(workload.pause);
        // Measure resource usage only after every third reload and the last, because each measurement waits
        // for the old configurations to be freed.
        if number % 3 == 0 || number == workload.reloads {
            footprints.push((number, large::footprint(&site)));
        }
    }

    let ended = Instant::now();
    std::thread::sleep(workload.steady);
    let answered = load.answered();
    let outcome = load.finish();
    let failures = &outcome.failures;
    assert!(
        failures.is_empty(),
        "{} of {answered} failed: {:?}",
        failures.len(),
        &failures[..failures.len().min(9)]
    );
    assert!(answered > 0);
    assert_eq!(large::processes(&site), before, "processes");

    let within = |at: Instant| spans.iter().any(|(from, to)| (*from..=*to).contains(&at));
    let steady = outcome.p99(|at| at < began || at > ended);
    let during = outcome.p99(within);
    let reloading: Duration = spans.iter().map(|(from, to)| *to - *from).sum();
    let per_second = answered as f64 / (ended - began + 2 * workload.steady).as_secs_f64();
    println!(
        "{} reloads with {} backends, {answered} requests ({per_second:.0}/s): p99 {steady:?}, during reloads {during:?}; \
         {:?} each; memory {:?} kB",
        workload.reloads,
        workload.backends,
        reloading / u32::try_from(workload.reloads).unwrap(),
        footprints.iter().map(|(_, footprint)| footprint.memory).collect::<Vec<_>>(),
    );
    Measured { steady, during, footprints }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn no_request_fails_and_no_socket_leaks() {
    let workload = Workload {
        rate: 400,
        reloads: 20,
        backends: 30,
        measure_memory: false,
        pause: Duration::from_millis(10),
        steady: Duration::from_millis(300),
    };
    let (early, late) = reload_under_load(&workload).sockets();
    assert!(late <= early + 8, "{early} sockets, then {late}");
}

#[test]
#[ignore = "takes a minute and the whole machine: `just proxy reloads-under-load`"]
fn a_hundred_reloads_leak_no_memory() {
    let workload = Workload {
        rate: 5_000,
        reloads: 100,
        backends: 1_000,
        measure_memory: true,
        pause: Duration::from_millis(100),
        steady: Duration::from_secs(3),
    };
    let measured = reload_under_load(&workload);
    let before = measured.memory(10..=40);
    let after = measured.memory(70..=100);
    assert!(after <= before * 105 / 100, "{before} kB, then {after} kB");
    let (early, late) = measured.sockets();
    assert!(late <= early + 8, "{early} sockets, then {late}");
}

#[test]
#[ignore = "takes a minute and the whole machine: `just proxy reloads-under-load`"]
fn reloading_ten_thousand_backends_barely_affects_latency() {
    let workload = Workload {
        rate: 5_000,
        reloads: 10,
        backends: 10_000,
        measure_memory: false,
        pause: Duration::from_secs(1),
        steady: Duration::from_secs(10),
    };
    let Measured { steady, during, .. } = reload_under_load(&workload);
    assert!(during <= 2 * steady, "{during:?} during a reload, {steady:?} without");
}
