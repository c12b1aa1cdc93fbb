//! Long-running test that injects faults of every kind in each cluster layout. The VIP must be served
//! during each fault, and never by two nodes, and no node may lose an acknowledged change.

use crate::vip::acknowledged_changes::Ledger;
use crate::vip::client::Client;
use crate::vip::fault::{ALL, Fault};
use crate::vip::fixture::{Failover, Lan, OBSERVATION_TIME, random};
use crate::vip::outages::env_number;
use crate::vip::storage::{STORAGE_FAULTS, StorageFault};
use crate::vip::world::World;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
enum Round {
    Holder(Fault),
    Storage(StorageFault),
}

impl Round {
    fn name(self) -> String {
        match self {
            Self::Holder(fault) => fault.name().into(),
            Self::Storage(fault) => fault.name(),
        }
    }

    /// Injects the fault and removes it. Returns the end of the period whose outage counts, or `None` if the
    /// fault's own steps take the VIP down.
    fn run(self, site: &mut Lan, ledger: &Arc<Ledger>, cycle: usize) -> Option<Instant> {
        let fault = match self {
            Self::Holder(fault) => fault,
            Self::Storage(fault) => {
                fault.run(site, ledger, cycle);
                return matches!(fault, StorageFault::SlowDisks(_)).then(Instant::now);
            }
        };

        let holder = site.holder();
        let writers = ledger.start_writers(site);
        sleep(Duration::from_millis(u64::from(random() % 103)));
        fault.inject(site, holder, cycle);
        sleep(2 * OBSERVATION_TIME);
        site.holder();
        sleep(OBSERVATION_TIME / 5);

        let healed = Instant::now();
        fault.heal(site, holder);
        writers.stop();
        Some(healed)
    }
}

/// Injects one fault per round, for `LB_VIP_ROUNDS` rounds. Cycles through the storage faults and those that `applies`
/// accepts. `LB_VIP_FAULTS` can narrow them down by name.
fn run(layout: &str, world: World, more: &'static str, applies: impl Fn(Fault) -> bool) {
    let mut site = Lan::start_in(world, Failover::SharedFile { long_timeouts: false, more });
    let selected = std::env::var("LB_VIP_FAULTS").unwrap_or_default();
    let is_selected =
        |kind: &Round| selected.is_empty() || selected.split(',').any(|name| name == kind.name());
    let faults = ALL.into_iter().filter(|fault| applies(*fault) && fault.skip_reason().is_none());
    let kinds: Vec<Round> =
        faults.map(Round::Holder).chain(STORAGE_FAULTS.map(Round::Storage)).filter(is_selected).collect();
    assert!(!kinds.is_empty(), "LB_VIP_FAULTS names no fault of this layout");

    let ledger = Ledger::new(&site);
    ledger.settle(&site);
    let mut outages: BTreeMap<String, Vec<u128>> = BTreeMap::new();
    let rounds = env_number("LB_VIP_ROUNDS").unwrap_or(kinds.len());
    for round in 0..rounds {
        let kind = kinds[round % kinds.len()];
        eprintln!("{layout}, round {round}: {}", kind.name());

        let client = Client::start(&site.world, true);
        let begun = Instant::now();
        sleep(OBSERVATION_TIME / 2);
        let healed = kind.run(&mut site, &ledger, round / kinds.len());
        ledger.settle(&site);
        sleep(OBSERVATION_TIME);

        let seen = client.stop();
        assert_eq!(seen.claims.overlap(), Duration::ZERO, "{layout}, round {round}\n{}", site.all_logs());
        if let Some(healed) = healed {
            outages.entry(kind.name()).or_default().push(seen.http_outage(begun, healed).as_millis());
        }
    }

    for (fault, mut times) in outages {
        times.sort_unstable();
        let rounds = times.len();
        let median = times[rounds / 2];
        let max = times[rounds - 1];
        println!("{layout}, {fault}: {rounds} rounds, outage median {median} ms, maximum {max} ms");
    }
    println!(
        "{layout}: {rounds} rounds, never two holders, and none of {} acknowledged changes lost",
        ledger.count()
    );
}

#[test]
#[ignore = "takes minutes; `just vip faults-by-layout` runs it"]
fn three_nodes() {
    let Some(world) = World::with_spare("r3", 3) else { return };
    run("three nodes", world, "", |_| true);
}

#[test]
#[ignore = "takes minutes; `just vip faults-by-layout` runs it"]
fn two_nodes_and_a_witness() {
    let Some(mut world) = World::with_spare("rw", 3) else { return };
    world.witness = Some(2);
    run("two nodes and a witness", world, "", |_| true);
}

#[test]
#[ignore = "takes minutes; `just vip faults-by-layout` runs it"]
fn pair() {
    let Some(world) = World::with_spare("rp", 2) else { return };
    world.add_default_routes();
    // Skip `Partition`, a documented limit of two-node clusters. Both nodes take the VIP if they can reach
    // the gateway but not each other.
    run("pair", world, " pair on\n", |fault| fault != Fault::Partition);
}
