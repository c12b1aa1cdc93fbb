//! Tests of servers' connection limits, queues and initial states.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod large_backends;

use super::*;
use crate::model::balance::Balance;
use crate::model::proxy::ProxyStats;
use crate::upstream::admission::admit_with;
use crate::upstream::admission::{Admission, Refusal};
use lb_wire::change::ServerState;
use proptest::prelude::*;
use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

struct TestBackend {
    stats: Arc<ProxyStats>,
    balance: Balance,
    servers: Vec<Arc<Server>>,
    list: Arc<ServerList>,
    priority: Priority,
}

impl TestBackend {
    fn new(algorithm: &'static str, count: usize, edit: impl Fn(&mut model::ServerLine)) -> Self {
        Self::with_fullconn(algorithm, count, 0, edit)
    }

    fn with_fullconn(
        algorithm: &'static str,
        count: usize,
        fullconn: u32,
        edit: impl Fn(&mut model::ServerLine),
    ) -> Self {
        let stats = Arc::new(ProxyStats::new(1));
        // Pretend that the backend has running requests. With none, the balancer would consider the queue
        // stuck and let new requests skip it.
        stats.current.store(1000, Ordering::Relaxed);
        let pool = ServerPool::new(stats.clone(), fullconn, true);
        let servers = testing::servers_of(&pool, &vec![1; count], edit);
        let mut proxy = testing::proxy();
        proxy.balance = Some(model::Balance { algorithm, args: vec![], expr: None, place: testing::place() });
        let balance = Balance::new(&proxy, &servers, None).unwrap();
        let list = Arc::new(ServerList::new(servers.clone()));
        Self { stats, balance, servers, list, priority: Priority::default() }
    }

    fn enter(&self, direct: Option<usize>) -> Admission {
        let direct = direct.map(|index| &self.servers[index]);
        admit_with(&self.balance, &self.list, || None, direct, None, true, self.priority)
    }

    fn slot(&self) -> Slot {
        match self.enter(None) {
            Admission::Slot(slot) => slot,
            other => panic!("{other:?}"),
        }
    }

    fn wait(&self, direct: Option<usize>) -> Waiting {
        match self.enter(direct) {
            Admission::Wait(waiting) => waiting,
            other => panic!("{other:?}"),
        }
    }

    fn queued(&self) -> (u32, Vec<u32>) {
        let length = |server: &Arc<Server>| server.queued.load(Ordering::Relaxed);
        (self.stats.queued.load(Ordering::Relaxed), self.servers.iter().map(length).collect())
    }
}

fn poll(waiting: &mut Waiting) -> Option<Turn> {
    match pin!(async { waiting.turn().await.unwrap() }).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(turn) => Some(turn),
        Poll::Pending => None,
    }
}

fn granted(waiting: &mut Waiting) -> Option<(Slot, u32)> {
    match poll(waiting)? {
        Turn::Slot(slot, position) => Some((slot, position)),
        Turn::Again(_) => panic!("unexpected redispatch"),
    }
}

#[test]
fn the_oldest_of_both_queues_goes_first() {
    let backend = TestBackend::new("roundrobin", 1, |line| line.maxconn = Some(1));
    let slot = backend.slot();
    let mut any_1 = backend.wait(None);
    let mut own_2 = backend.wait(Some(0));
    let mut any_3 = backend.wait(None);
    assert_eq!(backend.queued(), (2, vec![1]));
    drop(slot);
    assert!(granted(&mut own_2).is_none() && granted(&mut any_3).is_none());
    let (slot, position) = granted(&mut any_1).unwrap();
    assert_eq!(position, 1);
    drop(slot);
    let (slot, position) = granted(&mut own_2).unwrap();
    assert_eq!(position, 1);
    drop(slot);
    let (slot, position) = granted(&mut any_3).unwrap();
    assert_eq!((position, backend.queued()), (2, (0, vec![0])));
    drop(slot);
    assert_eq!(backend.servers[0].served.load(Ordering::Relaxed), 0);
}

#[test]
fn client_port_is_used_until_a_port_is_set() {
    let edit = |ip: std::net::IpAddr| {
        move |line: &mut model::ServerLine| {
            line.address = model::Address::Inet { host: model::Host::Ip(ip), ports: (0, 0), offset: None };
        }
    };
    let at = |address: &str| ServerAddress::Inet(address.parse().unwrap());
    let dst = Some("127.0.0.7:70".parse().unwrap());
    let server = testing::servers(&[1], edit([127, 0, 0, 1].into())).remove(0);
    server.set_address(at("127.0.0.1:0"));
    assert!(server.destination(dst) == at("127.0.0.1:70") && server.restricts_reuse());
    server.set_address(at("127.0.0.1:9001"));
    assert!(server.destination(dst) == at("127.0.0.1:9001") && !server.restricts_reuse());
    let anywhere = testing::servers(&[1], edit([0, 0, 0, 0].into())).remove(0);
    anywhere.set_address(at("0.0.0.0:0"));
    assert!(anywhere.destination(dst) == at("127.0.0.7:70") && anywhere.restricts_reuse());
    anywhere.set_address(at("127.0.0.2:9001"));
    assert!(anywhere.destination(dst) == at("127.0.0.2:9001") && !anywhere.restricts_reuse());
}

#[test]
fn aborted_request_passes_its_slot_on() {
    let backend = TestBackend::new("roundrobin", 1, |line| line.maxconn = Some(1));
    let slot = backend.slot();
    let first = backend.wait(None);
    let mut second = backend.wait(None);
    let third = backend.wait(None);
    assert_eq!(third.position(), 1);
    drop(slot);
    // One request was dequeued while `third` waited. HAProxy 2.6.12 logs that count plus one as the queue
    // position of an aborted request.
    assert_eq!(third.position(), 2);
    drop(third);
    // Only `second` is still queued: `third` was aborted, and `first` was given the server's only `maxconn`
    // slot. Aborting `first` must pass that slot on to `second`.
    assert_eq!(backend.queued(), (1, vec![0]));
    drop(first);
    assert!(granted(&mut second).is_some());
    assert_eq!(backend.queued(), (0, vec![0]));
}

#[test]
fn a_full_queue_refuses_or_redispatches() {
    let backend = TestBackend::new("roundrobin", 2, |line| {
        line.maxconn = Some(1);
        line.maxqueue = Some(1);
    });
    let _slot = backend.slot();
    let _waiting = backend.wait(Some(0));
    assert!(matches!(backend.enter(Some(0)), Admission::Slot(slot) if slot.server().unwrap().name == "s2"));
    let direct = admit_with(
        &backend.balance,
        &backend.list,
        || None,
        Some(&backend.servers[0]),
        None,
        false,
        backend.priority,
    );
    assert!(matches!(direct, Admission::Refused(Refusal::QueueFull)));
}

#[test]
fn queue_of_a_failed_server_is_redispatched() {
    let backend = TestBackend::new("roundrobin", 2, |line| line.maxconn = Some(1));
    let _slots = (backend.slot(), backend.slot());
    let mut waiting = backend.wait(Some(0));
    backend.servers[0].set_admin(admin::FORCED_MAINT, 0);
    assert!(matches!(poll(&mut waiting), Some(Turn::Again(1))));
    assert_eq!(backend.queued(), (0, vec![0, 0]));
}

#[test]
fn recovered_server_serves_the_backend_queue() {
    let backend = TestBackend::new("roundrobin", 2, |line| line.maxconn = Some(1));
    backend.servers[1].set_operational(Operational::Stopped);
    let _slot = backend.slot();
    let mut waiting = backend.wait(None);
    assert!(granted(&mut waiting).is_none());
    backend.servers[1].set_operational(Operational::Running);
    assert_eq!(granted(&mut waiting).unwrap().0.server().unwrap().name, "s2");
}

#[test]
fn a_raised_limit_is_used_at_once() {
    let backend = TestBackend::new("first", 1, |line| line.maxconn = Some(1));
    let _slot = backend.slot();
    let mut waiting = backend.wait(None);
    backend.servers[0].set_maxconn(2);
    assert!(granted(&mut waiting).is_some());
}

#[test]
fn minconn_grows_with_the_load() {
    let stats = Arc::new(ProxyStats::new(1));
    let pool = ServerPool::new(stats.clone(), 100, false);
    let servers = testing::servers_of(&pool, &[1], |line| {
        line.minconn = Some(5);
        line.maxconn = Some(50);
    });
    for (load, limit) in [(0, 5), (10, 5), (20, 10), (99, 49), (100, 50), (500, 50)] {
        stats.current.store(load, Ordering::Relaxed);
        assert_eq!(servers[0].limit(), limit, "{load}");
    }
}

#[test]
fn without_servers_there_is_no_queue() {
    let backend = TestBackend::new("roundrobin", 0, |_| {});
    assert!(matches!(backend.enter(None), Admission::Refused(Refusal::NoServer)));
    let backend = TestBackend::new("leastconn", 1, |line| line.disabled = true);
    assert!(matches!(backend.enter(None), Admission::Refused(Refusal::NoServer)));
}

proptest! {
    /// For any sequence of request arrivals, completions and aborts: no server exceeds its `maxconn`, no
    /// request waits while a connection slot is free, and each queue is served in order.
    #[test]
    fn queues_are_fair(
        steps in prop::collection::vec((0u8..4, any::<prop::sample::Index>()), 1..200),
        algorithm in prop::sample::select(&["roundrobin", "leastconn", "first", "random"][..]),
    ) {
        let backend = TestBackend::new(algorithm, 2, |line| line.maxconn = Some(2));
        let mut slots: Vec<Slot> = Vec::new();
        let mut waiting: Vec<Waiting> = Vec::new();
        for (step, index) in steps {
            match step {
                0 | 1 => match backend.enter((step == 1).then(|| index.index(2))) {
                    Admission::Slot(slot) => slots.push(slot),
                    Admission::Wait(request) => waiting.push(request),
                    Admission::Refused(refusal) => prop_assert!(false, "{refusal}"),
                },
                2 if !slots.is_empty() => drop(slots.swap_remove(index.index(slots.len()))),
                3 if !waiting.is_empty() => drop(waiting.remove(index.index(waiting.len()))),
                _ => {}
            }
            // A request that gets a slot must be the oldest in its queue.
            let mut stuck = [false; 3];
            let mut rest = Vec::new();
            for mut request in waiting {
                let queue = request.server().map_or(2, |server| server.id as usize - 1);
                match granted(&mut request) {
                    Some((slot, _)) => {
                        prop_assert!(!stuck[queue]);
                        slots.push(slot);
                    }
                    None => {
                        stuck[queue] = true;
                        rest.push(request);
                    }
                }
            }
            waiting = rest;
            for server in &backend.servers {
                let served = server.served.load(Ordering::Relaxed);
                prop_assert!(served <= 2);
                let (backend_queue, own) = backend.queued();
                prop_assert!(served == 2 || (backend_queue == 0 && own[server.id as usize - 1] == 0));
            }
        }
        drop((slots, waiting));
        prop_assert_eq!(backend.queued(), (0, vec![0, 0]));
        prop_assert!(backend.servers.iter().all(|server| server.served.load(Ordering::Relaxed) == 0));
    }
}

/// With concurrent threads, the limit is never exceeded and every request completes.
#[test]
fn threads_share_slots() {
    let backend = Arc::new(TestBackend::new("leastconn", 2, |line| line.maxconn = Some(2)));
    let threads: Vec<_> = (0..4)
        .map(|_| {
            let backend = backend.clone();
            std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
                runtime.block_on(async {
                    for _ in 0..2000 {
                        let slot = match backend.enter(None) {
                            Admission::Slot(slot) => slot,
                            Admission::Wait(mut waiting) => match waiting.turn().await.unwrap() {
                                Turn::Slot(slot, _) => slot,
                                Turn::Again(_) => panic!(),
                            },
                            Admission::Refused(refusal) => panic!("{refusal}"),
                        };
                        assert!(slot.server().unwrap().served.load(Ordering::SeqCst) <= 2);
                        std::thread::yield_now();
                        drop(slot);
                    }
                });
            })
        })
        .collect();
    for thread in threads {
        thread.join().unwrap();
    }
    assert_eq!(backend.queued(), (0, vec![0, 0]));
}

/// `set-priority-class` and `set-priority-offset`: lower classes go first, then earlier arrival
/// time plus offset.
#[test]
fn queue_is_ordered_by_class_then_time() {
    let mut backend = TestBackend::new("roundrobin", 1, |line| line.maxconn = Some(1));
    let mut slot = Some(backend.slot());
    let mut waiting = Vec::new();
    for (name, class, offset) in [
        ("plain", 0, 0),
        ("late", 0, 500),
        ("soon", 0, -500),
        ("second", 0, 0),
        ("low", 5, -9999),
        ("high", -5, 9999),
    ] {
        backend.priority = Priority { class, offset };
        waiting.push((name, backend.wait(None)));
    }
    let mut order = Vec::new();
    while !waiting.is_empty() {
        drop(slot.take());
        let (index, turn) = waiting
            .iter_mut()
            .enumerate()
            .find_map(|(index, (_, request))| Some((index, poll(request)?)))
            .expect("a queued request gets the slot");
        match turn {
            Turn::Slot(next, position) => {
                assert_eq!(position as usize, order.len() + 1);
                slot = Some(next);
            }
            other => panic!("{other:?}"),
        }
        order.push(waiting.remove(index).0);
    }
    assert_eq!(order, ["high", "soon", "plain", "second", "late", "low"]);
}

/// `init-state` sets a server's health at startup and when it leaves maintenance.
#[test]
fn init_state_applies_at_start_and_after_maintenance() {
    use model::InitState::{Down, FullyDown, FullyUp, Up};
    for (initial, state, failures) in [
        (FullyUp, Operational::Running, 3),
        (Up, Operational::Running, 1),
        (Down, Operational::Stopped, 0),
        (FullyDown, Operational::Stopped, 0),
    ] {
        let servers = testing::servers(&[1], |line| {
            line.check.enabled = true;
            line.check.initial = initial;
        });
        let server = &servers[0];
        for round in 0..2 {
            assert_eq!(server.state(), state, "{initial:?} {round}");
            let health = server.check.as_ref().unwrap().last().health;
            assert_eq!(health.is_full(), initial == FullyUp);
            assert_eq!(health.value() == 0, initial == FullyDown);
            let mut failing = health;
            for _ in 0..failures {
                assert!(failing.is_up(), "{initial:?}");
                assert!(failing.fail(), "{initial:?}");
            }
            assert!(!failing.is_up(), "{initial:?}");

            server.set_admin(admin::FORCED_MAINT, 0);
            assert_eq!(server.state(), Operational::Stopped);
            server.set_admin(0, admin::FORCED_MAINT);
        }
    }
}

#[test]
fn drain_does_not_repeat_a_finished_slow_start() {
    let servers = testing::servers(&[1], |line| {
        line.slowstart = Some(std::time::Duration::from_secs(3600));
        line.maxconn = Some(100);
    });
    let server = &servers[0];
    server.administer(ServerState::Maint);
    server.administer(ServerState::Ready);
    assert_eq!(server.state(), Operational::Starting);
    server.changed.store(lb_wire::clock::ago(7_200_000), Ordering::Relaxed);

    for state in [ServerState::Drain, ServerState::Ready] {
        server.administer(state);
        assert_eq!(server.state(), Operational::Running, "{state:?}");
        assert_eq!(server.limit(), 100, "{state:?}");
    }
}

/// Recorded from HAProxy 3.2.26.
#[test]
fn drain_and_weight_zero_keep_the_time_of_the_last_change() {
    for state in [Operational::Starting, Operational::Stopping, Operational::Stopped] {
        let servers =
            testing::servers(&[1], |line| line.slowstart = Some(std::time::Duration::from_secs(3600)));
        let server = &servers[0];
        server.set_operational(Operational::Stopped);
        server.set_operational(state);
        let changed = lb_wire::clock::ago(1_800_000);
        server.changed.store(changed, Ordering::Relaxed);
        let assert_unchanged = |step: &str| {
            assert_eq!(server.state(), state, "{step}");
            assert_eq!(server.changed.load(Ordering::Relaxed), changed, "{state:?}, {step}");
        };

        server.administer(ServerState::Drain);
        assert_unchanged("drain");
        server.administer(ServerState::Ready);
        assert_unchanged("ready");
        server.set_weight(0);
        assert_unchanged("weight 0");
        server.set_weight(1);
        assert_unchanged("weight 1");
    }
}
