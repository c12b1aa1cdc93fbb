//! Long runs and measurements (`just vip session-failover`).

use super::RESUMED;
use super::bench::{Bench, PLAIN, PROTECTED, REPLICATION_TIME};
use super::streams::{BUSY, Fate, Kind, QUIET};
use crate::vip::fault::Fault;
use crate::vip::fixture::TIMEOUT;
use crate::vip::outages::env_number;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use std::collections::BTreeMap;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Starts a cluster with the default timers, on a network that loses 2 % of all frames.
fn lossy_bench() -> Option<Bench> {
    let mut bench = Bench::start(3, false, &["-W"], "")?;
    // Their short timeouts do not allow for packet loss.
    bench.site.world.has_local_clients = false;
    bench.site.world.sh(&format!(
        "ip netns exec {} nft 'table bridge loss {{ chain c {{ type filter hook forward priority 0; \
         numgen random mod 100 < 2 drop; }}; }}'",
        bench.site.world.net()
    ));
    Some(bench)
}

#[test]
#[ignore = "takes half an hour; `just vip session-failover` runs it"]
fn power_cuts_corrupt_no_byte_and_leave_no_client_hanging() {
    let Some(mut bench) = lossy_bench() else { return };
    let mut counts = BTreeMap::new();
    for round in 0..env_number("LB_VIP_ROUNDS").unwrap_or(200) {
        let holder = bench.site.holder();
        bench.open(&PLAIN, &[Kind::Waiting]);
        bench.open(&PROTECTED, &[QUIET, BUSY].concat());
        sleep(REPLICATION_TIME);

        bench.cut_power(holder);
        for (number, (kind, fate)) in bench.fates().into_iter().enumerate() {
            assert!(
                fate <= Fate::Reset,
                "round {round}, session {number}: {kind:?} {fate:?}\n{}",
                bench.site.all_logs()
            );
            let protection = if number < PLAIN.len() { "plain" } else { "protected" };
            *counts.entry((protection, kind, fate)).or_insert(0) += 1;
        }
        bench.restore_power(holder);
    }

    for (outcome, count) in &counts {
        println!("{outcome:?}: {count}");
    }
    bench.site.wait_until("the end of the server's protected connections", || {
        bench.streams.served() <= counts[&("plain", Kind::Waiting, Fate::Reset)]
    });
}

#[test]
#[ignore = "takes minutes; `just vip session-failover` runs it"]
fn planned_moves_lose_no_session() {
    let Some(mut bench) = lossy_bench() else { return };
    for _ in 0..env_number("LB_VIP_ROUNDS").unwrap_or(200).div_ceil(10) {
        let mut holder = bench.site.holder();
        bench.open(&PROTECTED, &[QUIET, BUSY].concat());
        for _ in 0..3 {
            holder = bench.site.step_down(holder);
            sleep(REPLICATION_TIME.mul_f32(fastrand::f32()));
        }
        bench.assert_all_survive();
    }
}

#[test]
#[ignore = "a measurement; `just vip session-failover` runs it"]
fn ten_thousand_sessions_resume() {
    let (_, limit) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, limit, limit).unwrap();
    // A session needs two descriptors. Sessions beyond lb's limit would wait in its listen queue forever.
    let count: usize = env_number("LB_VIP_SESSIONS").unwrap_or(10_000);
    let needed = 2 * count as u64 + 400;
    assert!(needed <= limit, "{count} sessions need `ulimit -Hn {needed}`; raise it or set LB_VIP_SESSIONS");

    let Some(mut bench) = Bench::start(3, false, &["-W"], "") else { return };
    let first = bench.site.holder();
    bench.open(&PROTECTED, &vec![Kind::Waiting; count / 2]);
    sleep(REPLICATION_TIME);

    let began = Instant::now();
    Fault::Isolation.inject(&mut bench.site, first, 0);
    bench.site.kill_all(first);
    let has_all = |host: &usize| *host != first && bench.metric(*host, RESUMED) == Some(count);
    let second = bench.site.wait_for_node("all sessions", || (0..3).find(has_all));
    println!("{count} sessions resumed {:.2?} after the power cut", began.elapsed());
    sleep(TIMEOUT / 10);

    let began = Instant::now();
    bench.wait_for_metric(bench.site.step_down(second), RESUMED, count);
    println!("{count} sessions moved {:.2?} after the command", began.elapsed());
    bench.assert_all_survive();
}

#[test]
#[ignore = "needs an idle machine, because frozen sessions expire; `just vip session-failover` runs it"]
fn a_node_reclaims_its_frozen_sessions_when_the_vips_return() {
    let Some(mut bench) = Bench::start(3, true, &[], "") else { return };
    let first = bench.site.holder();
    bench.site.kill_all((first + 1) % 3);
    bench.open(&PROTECTED, &[Kind::Idle; 10]);
    sleep(REPLICATION_TIME);

    // Blocks each connection that sends the only large message, which is the batch of frozen sessions.
    let host = bench.site.world.host(first);
    bench.site.world.sh(&format!(
        "ip netns exec {host} nft 'table inet lost {{
            set ports {{ type inet_service; flags dynamic; }}
            chain out {{
                type filter hook output priority 0
                oifname eth1 meta length > 2500 add @ports {{ tcp sport }}
                oifname eth1 tcp sport @ports drop
            }}
        }}'"
    ));
    let second = bench.site.step_down(first);
    let is_blocked = format!("ip netns exec {host} nft list set inet lost ports | grep -q elements");
    bench
        .site
        .wait_until("the batch", || Command::new("sh").args(["-c", &is_blocked]).status().unwrap().success());

    assert_eq!(bench.site.step_down(second), first);
    bench.wait_for_metric(first, RESUMED, 20);
    assert_eq!(bench.metric(second, RESUMED), Some(0));
    bench.assert_all_survive();
}

#[test]
#[ignore = "needs an idle machine, because a replay is short; `just vip session-failover` runs it"]
fn a_worker_that_hangs_and_dies_loses_only_what_it_had_read() {
    let Some(mut bench) = Bench::start(3, false, &["-W"], "") else { return };
    // The worker dies within its lease, during the takeover, and long after it.
    for hang in [50, 400, 6000].map(Duration::from_millis) {
        let holder = bench.site.holder();
        bench.open(&PROTECTED, &[Kind::Chatty; 10]);
        sleep(REPLICATION_TIME);

        let worker = bench.site.worker(holder);
        kill(worker, Signal::SIGSTOP).unwrap();
        sleep(hang);
        kill(worker, Signal::SIGKILL).unwrap();
        bench.site.reap(holder);

        // The only traffic thread may have stopped between reading a message and writing it.
        let mut lost = bench.fates();
        lost.retain(|(_, fate)| *fate != Fate::Survived);
        assert!(matches!(lost[..], [] | [(_, Fate::Reset)]), "{hang:?}: {lost:?}\n{}", bench.site.all_logs());
        bench.rejoin(holder);
    }
}
