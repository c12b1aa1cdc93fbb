//! Soak test: random faults of every kind in quick succession, under traffic and replicated changes.

use crate::vip::acknowledged_changes::Ledger;
use crate::vip::client::Client;
use crate::vip::fault::{ALL, Fault};
use crate::vip::fixture::{Failover, Lan, OBSERVATION_TIME, random};
use crate::vip::outages::env_number;
use crate::vip::storage::STORAGE_FAULTS;
use crate::vip::world::World;
use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Maximum size of a node's data directory, in bytes.
const MAX_DATA_DIR_BYTES: u64 = 64 << 20;
const MAX_RESIDENT_BYTES: u64 = 256 << 20;

#[test]
#[ignore = "takes minutes; `just vip soak` runs it"]
fn three_nodes() {
    soak("t", 3);
}

#[test]
#[ignore = "takes minutes; `just vip soak` runs it"]
fn five_nodes() {
    soak("u", 5);
}

fn below(limit: u32) -> u32 {
    random() % limit
}

fn soak(name: &str, hosts: usize) {
    let length = Duration::from_secs(env_number("LB_VIP_SECONDS").unwrap_or(60) as u64);
    let Some(world) = World::with_spare(name, hosts) else { return };
    let mut site = Lan::start_in(world, Failover::SharedFile { long_timeouts: false, more: "" });
    let ledger = Ledger::new(&site);
    let faults: Vec<Fault> = ALL.into_iter().filter(|fault| fault.skip_reason().is_none()).collect();

    let begun = Instant::now();
    let mut fault_count = 0;
    let mut sizes = Vec::new();
    while begun.elapsed() < length {
        let client = Client::start(&site.world, true);
        let round_start = Instant::now();
        let writers = ledger.start_writers(&site);
        while round_start.elapsed() < Duration::from_secs(30) && begun.elapsed() < length {
            let fault = faults[below(u32::try_from(faults.len()).unwrap()) as usize];
            // Usually inject the fault on the host that holds the VIP, where it has the most effect.
            let holder = site.holder();
            let host = if below(3) == 0 { below(u32::try_from(hosts).unwrap()) as usize } else { holder };
            fault.inject(&mut site, host, fault_count);
            sleep(Duration::from_millis(below(3000).into()));
            if below(4) == 0 {
                // Simulate an operator's step-down in the middle of a fault.
                let _ = site.command(below(u32::try_from(hosts).unwrap()) as usize, "cluster step-down");
            }
            fault.heal(&mut site, host);
            fault_count += 1;
            sleep(Duration::from_millis(below(1500).into()));
        }

        // With all faults removed, some node must hold the VIP again. Measure how long that takes.
        let healed = Instant::now();
        site.holder();
        let recovery_time = healed.elapsed();
        writers.stop();
        ledger.settle(&site);

        STORAGE_FAULTS[random() as usize % STORAGE_FAULTS.len()].run(&mut site, &ledger, fault_count);
        fault_count += 1;
        ledger.settle(&site);
        sleep(OBSERVATION_TIME);

        let seen = client.stop();
        assert_eq!(seen.claims.overlap(), Duration::ZERO, "{}", site.all_logs());
        let size = (0..hosts).map(|host| size(&site.data_dir(host))).max().unwrap_or(0);
        let memory =
            site.running().into_iter().filter_map(|host| memory(site.worker(host))).max().unwrap_or(0);
        println!(
            "{fault_count} faults, {:?}: back after {recovery_time:?}, data-dir {size}, memory {memory}",
            begun.elapsed()
        );
        // Zero means that nothing was measured.
        assert!((1..MAX_DATA_DIR_BYTES).contains(&size) && (1..MAX_RESIDENT_BYTES).contains(&memory));
        sizes.push((size, memory));
    }

    assert_terms(&site.all_logs());
    println!("{hosts} nodes, {fault_count} faults in {:?}: {sizes:?}", begun.elapsed());
}

/// Asserts that no two nodes held the VIPs in the same term.
fn assert_terms(logs: &str) {
    let mut holders: HashMap<&str, usize> = HashMap::new();
    for line in logs.lines().filter(|line| line.contains("this node holds the VIPs. [election term=")) {
        let process = line.split(['(', ')']).nth(1).unwrap_or_default();
        let term = line.rsplit("term=").next().unwrap_or_default();
        let holder: usize = process.parse().unwrap();
        assert_eq!(*holders.entry(term).or_insert(holder), holder, "term {term}\n{logs}");
    }
    assert!(!holders.is_empty());
}

fn size(path: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(path) else { return fs::metadata(path).map_or(0, |file| file.len()) };
    entries.flatten().map(|entry| size(&entry.path())).sum()
}

/// Returns the resident memory of a process, in bytes.
fn memory(process: nix::unistd::Pid) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok().map(|kib| kib << 10)
}
