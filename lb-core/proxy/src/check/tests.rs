#![allow(clippy::unwrap_used)]

use super::driver::Drivers;
use super::{CheckContext, Event, ProbePolicy, Report, Status, Wake};
use crate::clock;
use crate::compile::Plan;
use crate::server::testing::servers;
use crate::server::{Operational, Server};
use crate::testing::plan;
use haproxy_cfg_parser::model::{Observe, OnError};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

/// Creates a server that a single traffic error marks down.
fn observed_server() -> Arc<Server> {
    let edit = |line: &mut haproxy_cfg_parser::model::ServerLine| {
        line.check.enabled = true;
        line.check.observe = Some(Observe::Layer7);
        line.check.error_limit = Some(1);
        line.check.on_error = Some(OnError::MarkDown);
    };
    servers(&[1], edit).remove(0)
}

/// Waits for the next millisecond.
fn tick() {
    let before = clock::millis();
    while clock::millis() == before {
        sleep(Duration::from_micros(100));
    }
}

#[test]
fn shared_observe_results_are_deferred_to_the_policy() {
    let server = observed_server();
    let probe = server.check.as_deref().unwrap();
    probe.set_shared(true);
    server.observe(Event::BadResponse);
    assert_eq!(server.state(), Operational::Running);
    assert_eq!(probe.take_observed().map(|report| report.status), Some(Status::Observed));
    assert_eq!(probe.take_observed(), None);
    probe.set_shared(false);
    server.observe(Event::BadResponse);
    assert_eq!(server.state(), Operational::Stopped);
}

#[test]
fn latest_traffic_event_wins() {
    let server = observed_server();
    let probe = server.check.as_deref().unwrap();
    server.observe(Event::GoodResponse);
    assert_eq!((server.answered(), server.unreached()), (None, None), "tracked only with shared health");
    probe.set_shared(true);
    server.observe(Event::GoodResponse);
    assert!(
        server.answered().is_some() && server.unreached().is_none() && !probe.take_wake_request(Wake::Look)
    );
    tick();
    server.observe(Event::NotConnected);
    assert!(server.answered().is_none() && server.unreached().is_some());
    assert!(probe.take_wake_request(Wake::Look) && !probe.take_wake_request(Wake::Look));
    tick();
    server.observe(Event::GoodResponse);
    assert!(server.answered().is_some() && server.unreached().is_none());
}

#[test]
fn agreed_state_is_adopted_with_its_report() {
    let server = observed_server();
    let probe = server.check.as_deref().unwrap();
    assert!(server.adopt(probe, Operational::Stopped, &Report::new(Status::L4Connect, "refused")));
    assert_eq!((server.state(), probe.last().health.value()), (Operational::Stopped, 0));
    assert_eq!(probe.last().report.status, Status::L4Connect);
    assert!(!server.adopt(probe, Operational::Stopped, &Report::default()), "the state is unchanged");
    assert!(server.adopt(probe, Operational::Running, &Report::new(Status::L4Ok, "")));
    assert!(server.state() == Operational::Running && probe.last().health.is_full());
}

/// Policy that requests another check as soon as one ends, until `checks` have run.
struct BackToBackPolicy {
    checks: AtomicUsize,
    /// For each health check: whether it counted towards `rise` or `fall`, and the server's health counter
    /// afterwards.
    found: Mutex<Vec<(bool, u32)>>,
    done: tokio::sync::Notify,
}

impl ProbePolicy for BackToBackPolicy {
    fn found(&self, asked: CheckContext<'_>, report: &Report) {
        asked.server.checked(asked.probe, report);
        self.found.lock().unwrap().push((!report.early, asked.probe.last().health.value()));
        if self.checks.fetch_sub(1, Relaxed) > 1 {
            asked.probe.ask(Wake::Now);
        } else {
            self.done.notify_one();
        }
    }
}

/// Runs `checks` back-to-back checks on one server whose counter starts at `health`.
fn run_back_to_back(port: u16, health: u32, checks: usize) -> (Arc<Server>, Vec<(bool, u32)>) {
    let text = format!("backend b\n server s 127.0.0.1:{port} check inter 1h rise 2 fall 3\n");
    let plan = Arc::new(plan(&text, None).unwrap());
    let server = Arc::clone(&plan.backends.load()[0].servers.load()[0]);
    server.check.as_deref().unwrap().set_health(|counter| counter.set(health));
    (server, run_checks(&plan, checks))
}

/// Runs `checks` checks on a plan's servers and returns the recorded results.
fn run_checks(plan: &Arc<Plan>, checks: usize) -> Vec<(bool, u32)> {
    let policy = Arc::new(BackToBackPolicy {
        checks: AtomicUsize::new(checks),
        found: Mutex::default(),
        done: tokio::sync::Notify::new(),
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut drivers = Drivers::new(Arc::clone(&policy) as Arc<dyn ProbePolicy>);
        drivers.serve(plan);
        policy.done.notified().await;
    });
    std::mem::take(&mut *policy.found.lock().unwrap())
}

#[test]
fn agent_reply_is_applied_before_the_connection_closes() {
    let agent = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = agent.local_addr().unwrap().port();
    let words = format!("weight 100 agent-check agent-port {port} agent-inter 1h");
    let text = format!("backend b\n balance roundrobin\n server s 127.0.0.1:1 {words}\n");
    let plan = Arc::new(plan(&text, None).unwrap());
    let server = Arc::clone(&plan.backends.load()[0].servers.load()[0]);
    let weight_at_the_end = std::thread::spawn(move || {
        let (mut wire, _) = agent.accept().unwrap();
        wire.write_all(b"75%\n").unwrap();
        let _ = wire.read(&mut [0]);
        server.weight.load(Relaxed)
    });
    run_checks(&plan, 1);
    assert_eq!(weight_at_the_end.join().unwrap(), 75);
}

#[test]
fn early_checks_do_not_count_towards_rise_or_fall() {
    // A bound socket that is not listening reserves the port and refuses connections.
    let refuses = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    refuses.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let port = refuses.local_addr().unwrap().as_socket_ipv4().unwrap().port();
    let (server, found) = run_back_to_back(port, 4, 5);
    assert_eq!(found, [(true, 3), (false, 3), (false, 3), (false, 3), (false, 3)]);
    assert_eq!(server.state(), Operational::Running, "only scheduled checks count towards `fall`");
    refuses.listen(9).unwrap();
    let (_, found) = run_back_to_back(port, 0, 3);
    assert_eq!(found, [(true, 1), (false, 1), (false, 1)], "extra checks do not count towards `rise`");
}
