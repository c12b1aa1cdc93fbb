#![allow(clippy::unwrap_used)]

use super::CheckTasks;
use lb_proxy::base::check::Report;
use lb_proxy::change::ApplyChange;
use lb_proxy::compile::Plan;
use lb_proxy::model::check::{CheckContext, ProbePolicy, Wake};
use lb_proxy::model::plan::Revision;
use lb_proxy::model::server::{Operational, Server};
use lb_proxy::testing::plan;
use lb_wire::change::Change;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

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
            asked.probe.signal(Wake::Now);
        } else {
            self.done.notify_one();
        }
    }
}

/// Runs `checks` health checks back to back on one server. `health` is the initial value of its `rise`/`fall`
/// counter.
fn run_back_to_back(port: u16, health: u32, checks: usize) -> (Arc<Server>, Vec<(bool, u32)>) {
    let text = format!("backend b\n server s 127.0.0.1:{port} check inter 1h rise 2 fall 3\n");
    let plan = Arc::new(plan(&text, None).unwrap());
    let server = Arc::clone(&plan.backends.load()[0].servers.load()[0]);
    server.check.as_deref().unwrap().set_health(|counter| counter.set(health));
    (server, run_checks(&plan, checks))
}

/// Runs `checks` health checks on the servers configured in `plan` and returns the results.
fn run_checks(plan: &Arc<Plan>, checks: usize) -> Vec<(bool, u32)> {
    let policy = Arc::new(BackToBackPolicy {
        checks: AtomicUsize::new(checks),
        found: Mutex::default(),
        done: tokio::sync::Notify::new(),
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut drivers = CheckTasks::new(Arc::clone(&policy) as Arc<dyn ProbePolicy>);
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
        server.weight()
    });
    run_checks(&plan, 1);
    assert_eq!(weight_at_the_end.join().unwrap(), 75);
}

#[test]
fn reload_during_an_agents_reply_discards_its_weight_with_the_agent() {
    let config = |words| format!("backend b\n balance roundrobin\n server s 127.0.0.1:1 weight 10 {words}\n");
    let server_of = |plan: &Plan| Arc::clone(&plan.backends.load()[0].servers.load()[0]);
    let old = plan(&config("agent-check agent-port 1"), None).unwrap();
    let new = plan(&config(""), Some(&old)).unwrap();

    let server = server_of(&old);
    std::thread::scope(|scope| {
        server.track_agent_changes(|| {
            server.set_weight(5);
            scope.spawn(|| lb_proxy::compile::succeed(&old, &new));
            // Imitates a preempted thread.
            std::thread::sleep(Duration::from_millis(100));
        });
    });
    assert_eq!(server_of(&new).weight(), 10);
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

#[test]
fn reload_ends_the_wait_for_downinter() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let text = format!("backend b\n server s {address} check inter 1h fastinter 1ms downinter 1h\n");
    let old = plan(&text, None).unwrap();
    let new = Arc::new(plan(&text, Some(&old)).unwrap());

    let server = Arc::clone(&new.backends.load()[0].servers.load()[0]);
    server.set_operational(Operational::Stopped);
    server.check.as_deref().unwrap().set_due(Instant::now() + Duration::from_secs(3600));
    assert_eq!(run_checks(&new, 1), [(true, 1)]);
}

#[test]
fn a_revision_starts_and_stops_only_the_checks_of_its_servers() {
    let text = "backend b\n balance roundrobin\n server s 127.0.0.1:1 check\n";
    let plan = Arc::new(plan(text, None).unwrap());
    let policy = Arc::new(BackToBackPolicy {
        checks: AtomicUsize::new(0),
        found: Mutex::default(),
        done: tokio::sync::Notify::new(),
    });
    let words = ["127.0.0.1:2", "check"].map(str::to_owned).to_vec();
    let changes = [
        (Change::AddServer { backend: "b".into(), server: "new".into(), words }, "new s"),
        (Change::DeleteServer { backend: "b".into(), server: "new".into() }, "s"),
    ];

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut tasks = CheckTasks::new(policy);
        tasks.serve(&plan);
        for (change, expected) in changes {
            change.apply(&plan).unwrap();
            let Revision::Servers(servers) = plan.take_revision() else { panic!("{change:?} revises all") };
            tasks.update_servers(&plan, &servers);

            let mut names: Vec<_> = tasks.running.values().map(|task| task.server.name.as_str()).collect();
            names.sort_unstable();
            assert_eq!(names.join(" "), expected);
        }
    });
}
