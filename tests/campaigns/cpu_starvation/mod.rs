//! CPU starvation must not cause a failover.

use crate::vip::fixture::{Failover, Lan};
use crate::vip::lease_metrics::Counts;
use crate::vip::outages::env_number;
use lb_harness::debian;
use nix::sys::signal::Signal;
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::thread::{available_parallelism, sleep};
use std::time::{Duration, Instant};

/// Interval between reloads.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

#[test]
#[ignore = "takes minutes and all cores; `just vip cpu-starvation` runs it"]
fn cpu_starved_nodes_keep_the_vip() {
    if debian::WRK.require().is_none() {
        return;
    }
    let length = Duration::from_secs(env_number("LB_VIP_SECONDS").unwrap_or(60) as u64);
    let lb = Failover::Lb { long_timeouts: false, arguments: &[], more: "", front: "" };
    let Some(site) = Lan::start("s", lb) else { return };
    let holder = site.holder();
    sleep(Duration::from_secs(2));
    let before = Counts::all(&site);

    // Each of the two load generators could saturate all cores by itself.
    let loads: Vec<Load> = (0..2).map(|_| Load::start(&site, length)).collect();
    let begun = Instant::now();
    while begun.elapsed() < length {
        sleep(RELOAD_INTERVAL.min(length.saturating_sub(begun.elapsed())));
        for host in 0..site.world.hosts {
            site.signal(host, Signal::SIGUSR2);
        }
    }

    for mut load in loads {
        let report = load.end();
        println!("{report}");
        assert!(report.contains("Requests/sec"), "no load");
    }

    let after = Counts::all(&site);
    for (host, (after, before)) in after.iter().zip(&before).enumerate() {
        println!("{}: {:?}", Lan::name(host), after.since(*before));
    }
    assert_eq!(site.holder(), holder);
    for (after, before) in after.iter().zip(&before) {
        let since = after.since(*before);
        let moves = (since.leader_changes, since.acquired, since.released);
        assert_eq!(moves, (0.0, 0.0, 0.0), "{}", site.all_logs());
    }
    after[holder].since(before[holder]).assert_margin();
    assert!((0..3).all(|host| site.log(host).contains("Loading success.")), "{}", site.all_logs());
}

/// A wrk process that sends requests through the VIP at full speed. Killed on drop.
struct Load(Child);

impl Load {
    fn start(site: &Lan, length: Duration) -> Self {
        let cores = available_parallelism().map_or(2, usize::from);
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &site.world.client(), "wrk", &format!("-t{cores}")]);
        let connections = format!("-c{}", cores * 100);
        let length = format!("-d{}s", length.as_secs());
        command.args([&connections, &length, "http://10.77.0.100/"]);
        Self(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap())
    }

    /// Waits for wrk to finish and returns its report.
    fn end(&mut self) -> String {
        let mut report = String::new();
        self.0.stdout.take().unwrap().read_to_string(&mut report).unwrap();
        assert!(self.0.wait().unwrap().success(), "{report}");
        report
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
