//! Measures the CPU cost of checking many servers and how evenly the checks are spread over the
//! interval.

use super::{TestResult, binaries};
use lb_harness::cpu::Usage;
use lb_harness::{Launch, loopback};
use parking_lot::Mutex;
use std::error::Error;
use std::io::Read;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// Interval between checks of one server.
const INTERVAL: Duration = Duration::from_secs(2);
/// Number of histogram buckets per check interval.
const BUCKETS: usize = 20;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn checking_300_servers_is_cheap_and_evenly_spread() -> TestResult {
    // Health-checking 300 servers takes only a few clock ticks of CPU time, too little to measure
    // precisely. The CPU limit asserted below is therefore loose and catches only gross regressions.
    let (ours, theirs) = compare(300, 2)?;
    assert!(ours.cpu <= theirs.cpu * 3 + Duration::from_millis(150), "lb {ours:?}, haproxy {theirs:?}");
    Ok(())
}

/// CPU time and check statistics of one run.
#[derive(Debug)]
struct Measurement {
    cpu: Duration,
    checks: usize,
    /// Burstiness of the health checks: the number of checks in the busiest time bucket, divided by the
    /// mean per bucket.
    peak: f64,
}

/// Measures lb and HAProxy and returns both results. Without HAProxy, lb is measured twice.
fn compare(servers: usize, intervals: u32) -> Result<(Measurement, Measurement), Box<dyn Error>> {
    let (haproxy, lb) = binaries();
    let theirs = measure(haproxy.as_deref().unwrap_or(&lb), servers, intervals)?;
    let ours = measure(&lb, servers, intervals)?;
    println!("{servers} servers: haproxy {theirs:?}\nlb {ours:?}");
    let expected = servers * intervals as usize;
    assert!(ours.checks * 10 >= expected * 7, "{} checks, expected {expected}", ours.checks);
    assert!(ours.peak < 3.0_f64.max(theirs.peak * 1.5), "unevenly spread: lb {ours:?}, haproxy {theirs:?}");
    Ok((ours, theirs))
}

fn measure(program: &Path, servers: usize, intervals: u32) -> Result<Measurement, Box<dyn Error>> {
    let listener = TcpListener::bind((loopback::own_address(), 0))?;
    let at = listener.local_addr()?;
    let times = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&times);
    // This mock server thread is never joined; it accepts health check connections until the test process
    // exits.
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            seen.lock().push(Instant::now());
            let _ = stream.set_read_timeout(Some(Duration::from_secs(1)));
            let _ = stream.read(&mut [0; 16]);
        }
    });

    let front = loopback::free_port()?;
    let mut config = format!(
        "global
             nbthread 1
             maxconn 1000
         defaults
             mode tcp
             balance roundrobin
             timeout connect 2s
             timeout client 5s
             timeout server 5s
         frontend f
             bind {front}
         backend b
             option tcp-check
             tcp-check send x
             default-server inter {}ms\n",
        INTERVAL.as_millis()
    );
    for server in 0..servers {
        config.push_str(&format!(" server s{server} {at} check\n"));
    }
    let proxy = Launch::new(program).config(&config).listening_on(front).start()?;

    // Skip the startup, and the interval in which lb returns to the schedule after its first checks.
    thread::sleep(INTERVAL * 2);
    let from = Instant::now();
    let before = Usage::of_tree(proxy.pid())?;
    thread::sleep(INTERVAL * intervals);
    let cpu = Usage::of_tree(proxy.pid())?.total() - before.total();

    let mut buckets = [0_usize; BUCKETS];
    for time in times.lock().iter() {
        if let Some(since) = time.checked_duration_since(from).filter(|since| *since < INTERVAL * intervals) {
            let bucket = since.as_millis() % INTERVAL.as_millis() * BUCKETS as u128 / INTERVAL.as_millis();
            buckets[bucket as usize] += 1;
        }
    }
    let checks: usize = buckets.iter().sum();
    let fullest = buckets.iter().copied().max().unwrap_or_default();
    Ok(Measurement { cpu, checks, peak: fullest as f64 * BUCKETS as f64 / checks.max(1) as f64 })
}
