//! Measures the resource usage of an idle cluster. Needs an otherwise idle machine.

use crate::cluster::fixture::Nodes;
use std::fs;
use std::time::{Duration, Instant};

/// Number of samples per node, each lasting `SAMPLE_DURATION`.
const ROUNDS: usize = 10;
const SAMPLE_DURATION: Duration = Duration::from_secs(3);

/// Returns a process's CPU time in nanoseconds and its voluntary context switches, summed over all
/// threads.
fn cpu_usage(process: u32) -> (f64, f64) {
    let threads = fs::read_dir(format!("/proc/{process}/task")).unwrap().flatten();
    let mut time = 0.0;
    let mut waits = 0.0;
    for thread in threads {
        let read = |name: &str| fs::read_to_string(thread.path().join(name)).unwrap_or_default();
        let number =
            |text: Option<&str>| text.and_then(|text| text.trim().parse::<f64>().ok()).unwrap_or(0.0);
        time += number(read("schedstat").split(' ').next());
        let status = read("status");
        waits += number(status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")));
    }
    (time, waits)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[test]
#[ignore = "a measurement of a minute: `just bench report LB cluster`"]
fn rest() {
    let mut site = Nodes::new();
    site.append_config("election-timeout 75ms 300ms\n heartbeat 50ms\n");
    for index in 0..3 {
        site.start_node(index);
    }
    let holder = site.holder();
    // Keep startup work out of the measurement: the nodes first perform handshakes and compare their
    // configurations.
    std::thread::sleep(Duration::from_secs(10));

    let processes: Vec<_> = (0..3).map(|index| site.node(index).pid()).collect();
    let mut costs = vec![Vec::new(); 3];
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        let before: Vec<_> = processes.iter().map(|process| cpu_usage(*process)).collect();
        std::thread::sleep(SAMPLE_DURATION);
        for ((process, (time_before, waits_before)), costs) in processes.iter().zip(before).zip(&mut costs) {
            let (time, waits) = cpu_usage(*process);
            let seconds = begun.elapsed().as_secs_f64();
            let cpu_percent = (time - time_before) / seconds / 1e7;
            costs.push((cpu_percent, (waits - waits_before) / seconds));
        }
    }

    for (index, costs) in costs.into_iter().enumerate() {
        let (times, waits) = costs.into_iter().unzip();
        let memory = lb_harness::cpu::Usage::of(processes[index]).unwrap().resident >> 20;
        let role = if index == holder { "holder" } else { "follower" };
        println!(
            "{role}: {:.2} % of a processor, {:.0} wakes a second, {memory} MB",
            median(times),
            median(waits)
        );
    }
}
