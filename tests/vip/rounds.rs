//! Long-running test that injects faults of every kind in each cluster layout. The VIP must be served
//! during each fault, and never by two nodes.

use crate::vip::client::Client;
use crate::vip::fault::{ALL, Fault};
use crate::vip::fixture::{Failover, Lan, OBSERVATION_TIME, random};
use crate::vip::outages::env_number;
use crate::vip::world::World;
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Injects one fault per round, for `LB_VIP_ROUNDS` rounds. Cycles through the faults that `applies`
/// accepts. `LB_VIP_FAULTS` can narrow those down by name.
fn run(layout: &str, world: World, more: &'static str, applies: impl Fn(Fault) -> bool) {
    let mut site =
        Lan::start_in(world, Failover::Lb { long_timeouts: false, arguments: &[], more, front: "" });
    let wanted = std::env::var("LB_VIP_FAULTS").unwrap_or_default();
    let is_wanted = |fault: &Fault| wanted.is_empty() || wanted.split(',').any(|name| name == fault.name());
    let faults = ALL.into_iter().filter(|fault| applies(*fault) && fault.skip_reason().is_none());
    let faults: Vec<Fault> = faults.filter(is_wanted).collect();
    let mut outages: BTreeMap<&str, Vec<u128>> = BTreeMap::new();
    for round in 0..env_number("LB_VIP_ROUNDS").unwrap_or(70) {
        let (fault, holder) = (faults[round % faults.len()], site.holder());
        let (client, begun) = (Client::start(&site.world, true), Instant::now());
        sleep(OBSERVATION_TIME / 2 + Duration::from_millis(u64::from(random() % 103)));
        fault.inject(&mut site, holder, round / faults.len());
        sleep(2 * OBSERVATION_TIME);
        site.holder();
        sleep(OBSERVATION_TIME / 5);
        let healed = Instant::now();
        fault.heal(&mut site, holder);
        (0..site.world.hosts).for_each(|host| site.wait_until_following(host));
        sleep(OBSERVATION_TIME);
        let seen = client.stop();
        assert_eq!(seen.claims.overlap(), Duration::ZERO, "{fault:?}, round {round}\n{}", site.all_logs());
        outages.entry(fault.name()).or_default().push(seen.http_outage(begun, healed).as_millis());
    }
    for (fault, mut times) in outages {
        times.sort_unstable();
        let (rounds, median, max) = (times.len(), times[times.len() / 2], times[times.len() - 1]);
        println!("{layout}, {fault}: {rounds} rounds, outage median {median} ms, maximum {max} ms");
    }
}

#[test]
#[ignore = "takes minutes; `just rounds` runs it"]
fn three_nodes() {
    let Some(world) = World::new("r3", 3) else { return };
    run("three nodes", world, "", |_| true);
}

#[test]
#[ignore = "takes minutes; `just rounds` runs it"]
fn two_nodes_and_a_witness() {
    let Some(mut world) = World::new("rw", 3) else { return };
    world.witness = Some(2);
    run("two nodes and a witness", world, "", |_| true);
}

#[test]
#[ignore = "takes minutes; `just rounds` runs it"]
fn pair() {
    let Some(world) = World::new("rp", 2) else { return };
    world.add_default_routes();
    // Skip `Partition`, a documented limit of two-node clusters. Both nodes take the VIP if they can reach
    // the gateway but not each other.
    run("pair", world, " pair on\n", |fault| fault != Fault::Partition);
}
