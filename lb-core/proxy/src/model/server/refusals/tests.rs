//! Tests of the queue of a backend whose servers refuse connections.
#![allow(clippy::unwrap_used)]

use super::{MAX_PROBE_WAIT, PROBE_INTERVAL, probe_interval};
use crate::compile::{self, Plan};
use crate::model::server::{Operational, Priority, Server, Slot, Turn, Waiting};
use crate::testing;
use std::sync::Arc;

/// Returns the running plan of a backend with two active servers and a backup, and those servers.
fn backend() -> (Plan, Vec<Arc<Server>>) {
    let text = "
        backend b
            option wait-for-server
            server first 127.0.0.1:1
            server second 127.0.0.1:2
            server spare 127.0.0.1:3 backup\n";
    let plan = testing::plan(text, None).unwrap();
    compile::activate(&plan);
    let servers = plan.backends.load().named("b").unwrap().servers.load().to_vec();
    (plan, servers)
}

fn queue_requests(server: &Server, count: usize) -> Vec<Waiting> {
    (0..count).map(|_| server.pool.wait_for_current_server(Priority::default())).collect()
}

async fn slot(request: &mut Waiting) -> Slot {
    match tokio::time::timeout(60 * MAX_PROBE_WAIT, async { request.turn().await.unwrap() }).await {
        Ok(Turn::Slot(slot, _)) => slot,
        other => panic!("{other:?}"),
    }
}

#[test]
fn many_refusing_servers_share_the_rate_of_probes() {
    let millis = [1, 16, 17, 160, 10_000].map(|servers| probe_interval(servers).as_millis());
    assert_eq!(millis, [20, 20, 40, 200, 1000]);
}

#[tokio::test]
async fn a_refusing_server_takes_one_request_until_it_accepts() {
    let (_plan, servers) = backend();
    servers[1].set_operational(Operational::Stopped);
    servers[0].record_refusal();
    let mut requests = queue_requests(&servers[0], 3);
    assert_eq!(servers[0].pool.waiting(), 3);

    let _probe = slot(&mut requests[0]).await;
    assert_eq!(servers[0].pool.waiting(), 2);

    servers[0].record_acceptance();
    assert_eq!(servers[0].pool.waiting(), 0);
}

#[tokio::test]
async fn a_backup_takes_the_queue_once_the_refusing_servers_are_down() {
    let (_plan, servers) = backend();
    for server in &servers[..2] {
        server.record_refusal();
    }
    let mut requests = queue_requests(&servers[0], 5);
    tokio::time::sleep(2 * PROBE_INTERVAL).await;

    for server in &servers[..2] {
        server.set_operational(Operational::Stopped);
    }
    let last = slot(&mut requests[4]).await;
    assert_eq!(last.server().unwrap().name, "spare");
}

#[tokio::test]
async fn the_remembered_search_follows_every_change() {
    let (_plan, servers) = backend();
    let pool = &servers[0].pool;
    let mut random = fastrand::Rng::with_seed(1);
    let mut outages = 0;
    for step in 0..5000 {
        let server = &servers[random.usize(..servers.len())];
        match random.u8(..7) {
            0 | 1 => server.record_refusal(),
            2 => server.record_acceptance(),
            3 => _ = server.set_operational(Operational::Stopped),
            4 => _ = server.set_operational(Operational::Running),
            5 => server.set_weight(0),
            _ => server.set_weight(1),
        }

        let expected = servers.iter().any(|server| server.is_accepting());
        assert_eq!(pool.has_accepting_server(), expected, "step {step}");
        outages += usize::from(!expected);
    }
    assert!((500..4500).contains(&outages), "{outages}");
}
