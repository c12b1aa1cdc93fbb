//! Tests of the backend's queue where the balancer keeps an index of the full servers.

use super::{TestBackend, poll};
use crate::model::server::{LoadLog, Operational, Slot, Turn, Waiting};
use crate::upstream::admission::Admission;
use haproxy_cfg_parser::model::ServerLine;
use std::sync::Barrier;
use std::sync::atomic::Ordering::Relaxed;

const SERVERS: usize = 70;
const FULLCONN: u32 = 500;
const ALGORITHMS: [&str; 6] = ["roundrobin", "leastconn", "first", "random", "ewma", "sticky"];

fn active_backend(algorithm: &'static str, edit: impl Fn(&mut ServerLine)) -> TestBackend {
    let backend = TestBackend::with_fullconn(algorithm, SERVERS, FULLCONN, edit);
    backend.servers[0].pool.activate(&backend.balance, &backend.list);
    backend
}

/// Returns a backend whose servers are all full, with their slots.
fn full_backend(algorithm: &'static str) -> (TestBackend, Vec<Slot>) {
    let backend = active_backend(algorithm, |line| line.maxconn = Some(1));
    let slots = backend.servers.iter().map(Slot::force).collect();
    (backend, slots)
}

/// Moves the slots that queued requests have received to `slots`.
fn collect_slots(waiting: &mut Vec<Waiting>, slots: &mut Vec<Slot>) {
    waiting.retain_mut(|request| match poll(request) {
        Some(Turn::Slot(slot, _)) => {
            slots.push(slot);
            false
        }
        Some(Turn::Again(_)) => false,
        None => true,
    });
}

fn assert_nobody_waits_needlessly(backend: &TestBackend) {
    let has_vacancy = backend.servers.iter().any(|server| server.usable() && server.has_free_slot());
    assert!(!has_vacancy || backend.stats.queued.load(Relaxed) == 0, "{}", backend.balance.name());
}

#[test]
fn queueing_offers_the_request_to_no_full_server() {
    for algorithm in ALGORITHMS {
        let (backend, _slots) = full_backend(algorithm);
        let _first = backend.wait(None);

        // Each offer to a server leaves an entry in this log.
        let log = &backend.servers[0].pool.load_log;
        log.subscribe(LoadLog::DECREASES);
        let mut cursor = None;
        assert!(log.lock().read(&mut cursor).is_none());
        let _second = backend.wait(None);
        let offers = log.lock().read(&mut cursor).map(Iterator::count);
        assert_eq!(offers, Some(0), "{algorithm}");
    }
}

#[test]
fn no_request_waits_while_a_server_has_room() {
    for algorithm in ALGORITHMS {
        let (backend, mut slots) = full_backend(algorithm);
        let mut random = fastrand::Rng::with_seed(1);
        let mut waiting = Vec::new();
        for step in 0..1500 {
            // Arrivals and completions dominate in turn, so that the queue grows and empties.
            let arrivals = if step / 100 % 2 == 0 { 14 } else { 4 };
            let server = &backend.servers[random.usize(..SERVERS)];
            match random.u8(..20) {
                draw if draw < arrivals => match backend.enter(None) {
                    Admission::Slot(slot) => slots.push(slot),
                    Admission::Wait(request) => waiting.push(request),
                    Admission::Refused(refusal) => panic!("{refusal}"),
                },
                18 => server.set_maxconn(random.u32(1..3)),
                19 => {
                    server.set_operational(if server.up() {
                        Operational::Stopped
                    } else {
                        Operational::Running
                    });
                }
                _ if slots.is_empty() => {}
                _ => drop(slots.swap_remove(random.usize(..slots.len()))),
            }
            collect_slots(&mut waiting, &mut slots);
            assert_nobody_waits_needlessly(&backend);
        }
    }
}

#[test]
fn queued_requests_use_the_limits_that_they_raise() {
    for algorithm in ALGORITHMS {
        let backend = active_backend(algorithm, |line| {
            line.minconn = Some(1);
            line.maxconn = Some(4);
        });
        let mut slots = Vec::new();
        let mut waiting = Vec::new();
        for load in 1..=FULLCONN + 100 {
            backend.stats.current.store(load, Relaxed);
            match backend.enter(None) {
                Admission::Slot(slot) => slots.push(slot),
                Admission::Wait(request) => {
                    waiting.push(request);
                    assert_nobody_waits_needlessly(&backend);
                }
                Admission::Refused(refusal) => panic!("{refusal}"),
            }
        }
        collect_slots(&mut waiting, &mut slots);
        assert_eq!(slots.len(), 4 * SERVERS, "{algorithm}");
    }
}

#[test]
fn a_slot_that_is_freed_during_an_arrival_is_found() {
    for algorithm in ["roundrobin", "leastconn", "random"] {
        let (backend, mut slots) = full_backend(algorithm);
        let start = Barrier::new(2);
        for round in 0..200 {
            let slot = slots.swap_remove(round % SERVERS);
            let admission = std::thread::scope(|scope| {
                scope.spawn(|| {
                    start.wait();
                    drop(slot);
                });
                start.wait();
                backend.enter(None)
            });

            match admission {
                Admission::Slot(slot) => slots.push(slot),
                Admission::Wait(request) => collect_slots(&mut vec![request], &mut slots),
                Admission::Refused(refusal) => panic!("{refusal}"),
            }
            assert_eq!(slots.len(), SERVERS, "{algorithm}");
        }
    }
}
