//! Finds the frontends, backends and servers that do not serve their clients.
//!
//! Only the cause is reported. For example, a failing server also makes its backend and frontend lose requests, but
//! those losses are *explained* by the server's problem and are left out. A [`Fault`] is a lasting loss of requests
//! that [`History`] has detected. [`Roles`] and [`Demand`] identify servers and backends that are down by design.

use super::demand::Demand;
use super::load::{self, History, Load};
use super::roles::{Roles, RoutableBackends, has_declined};
use super::totals::FAILED_CONNECTIONS;
use super::{Settings, describe_shortage};
use crate::judge::{Cause, Fault, Lockout};
use lb_proxy::base::lease::FrontendState;
use lb_proxy::base::problems::{Code, Problem, State, codes};
use lb_proxy::compile::Plan;
use lb_proxy::model::proxy::{Backend, Frontend};
use lb_proxy::model::server::{Operational, Server, admin};
use lb_wire::process::shortage;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Number of consecutive samples in which a limit must be reached. A shorter peak is normal.
const FULL_SAMPLES: u8 = 2;
const QUEUE_SAMPLES: u8 = 3;
/// The share of its `rate-limit sessions` from which a frontend is at that limit.
const RATE_LIMIT_THRESHOLD: f64 = 0.85;
/// Time for which a resource shortage stays listed.
const SHORTAGE_TIME: Duration = Duration::from_secs(5);
/// Number of samples for which dropped log lines stay listed.
const DROPPED_SAMPLES: u8 = 3;

/// How the frontends of one plan use its backends. Only a reload changes that.
pub(super) struct Routing {
    pub(super) generation: u64,
    routable_backends: RoutableBackends,
    demand: Demand,
}

impl Routing {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            generation: plan.generation,
            routable_backends: RoutableBackends::new(plan),
            demand: Demand::new(plan),
        }
    }
}

pub(super) fn find(plan: &Plan, routing: &Routing, history: &History) -> Vec<Problem> {
    let mut found = process_problems(plan, history);
    let is_process_full = found.iter().any(|problem| problem.code == codes::PROCESS_FULL.name);
    let backends = plan.backends.snapshot();
    let roles = Roles::new(plan, &routing.routable_backends);
    let demand = &routing.demand;

    // The loads of the backends that have a problem.
    let mut faulty_backends = HashMap::new();
    for backend in backends.iter().filter(|backend| backend.is_published()) {
        let previous_len = found.len();
        add_backend_problems(plan, backend, history, &roles, demand, &mut found);
        if found.len() > previous_len {
            faulty_backends.insert(backend.name.as_str(), history.of_backend(backend));
            // An ACME client's backend is down between renewals. It explains the frontend's errors, but is not
            // reported.
            if demand.is_occasional(&backend.name) {
                found.truncate(previous_len);
            }
        }
    }

    let settings = Settings::of(plan);
    for frontend in &plan.frontends {
        if settings.as_ref().is_some_and(|settings| settings.is_api(frontend)) {
            continue;
        }
        if let Some(problem) = accept_problem(frontend, &history.of_frontend(frontend), is_process_full) {
            found.push(problem);
        } else if !Settings::is_only_monitoring(plan, frontend) || history.worst_listener(frontend).is_some()
        {
            found.extend(frontend_loss_problem(frontend, history, &faulty_backends));
        }
    }
    found
}

/// Describes the state or limit that keeps `frontend` from accepting clients.
fn accept_problem(frontend: &Frontend, load: &Load, is_process_full: bool) -> Option<Problem> {
    let name = &frontend.name;
    let stopped = match frontend.gate.get() {
        FrontendState::Paused => Some("disabled"),
        FrontendState::Shut => Some("shut down"),
        FrontendState::Open => None,
    };
    if let Some(state) = stopped {
        let text = format!("Frontend {name} is {state}, and accepts no client.");
        return Some(Problem::critical(codes::FRONTEND_STOPPED, name, text));
    }

    if load.congested_samples >= FULL_SAMPLES && load::is_full(frontend) && !is_process_full {
        let count = frontend.connections.current();
        let text =
            format!("Frontend {name} is at its maxconn with {count} connections, so new clients wait.");
        return Some(Problem::critical(codes::FRONTEND_FULL, name, text));
    }

    let limit = frontend.rate_limit;
    if limit > 0 && load.session_rate() >= RATE_LIMIT_THRESHOLD * f64::from(limit) {
        let text = format!("Frontend {name} is at its rate limit of {limit} sessions per second.");
        return Some(Problem::warning(codes::FRONTEND_FULL, name, text));
    }
    None
}

fn process_problems(plan: &Plan, history: &History) -> Vec<Problem> {
    let mut found = Vec::new();
    if history.full_samples >= FULL_SAMPLES && plan.connections.is_full() {
        let text =
            format!("The process is at its maxconn of {}, so new clients wait.", plan.connections.max());
        found.push(Problem::critical(codes::PROCESS_FULL, "", text));
    }
    if history.dropped_logs_age.is_some_and(|age| age < DROPPED_SAMPLES) {
        found.push(Problem::warning(codes::LOGS_DROPPED, "", "A log target does not take all lines."));
    }
    for resource in shortage::recent(SHORTAGE_TIME) {
        let (name, text) = describe_shortage(resource);
        found.push(Problem::critical(codes::RESOURCE_EXHAUSTED, name.replace(' ', "-"), text));
    }
    found
}

/// Describes the failed handshakes of `frontend`, or else the losses that `faulty_backends` do not explain.
fn frontend_loss_problem(
    frontend: &Frontend,
    history: &History,
    faulty_backends: &HashMap<&str, Load>,
) -> Option<Problem> {
    let name = &frontend.name;
    if let Some((address, fault)) = history.worst_listener(frontend) {
        let percent = fault.loss.share() * 100.0;
        let text = format!(
            "Frontend {name} loses {percent:.0} % of its connections to {address} to failed TLS handshakes. Check \
             its certificates, TLS settings and limits."
        );
        return Some(Problem {
            severity: severity(&fault),
            ..Problem::warning(codes::FRONTEND_ERRORS, name, text)
        });
    }

    let load = history.of_frontend(frontend);
    let backends: Vec<&Load> = if faulty_backends.is_empty() || load::has_computed_targets(frontend) {
        faulty_backends.values().collect()
    } else {
        load::targets(frontend).into_iter().filter_map(|target| faulty_backends.get(target)).collect()
    };
    let Some(fault) = load.fault else {
        return if backends.is_empty() { Some(lockout_problem(name, load.lockout?)) } else { None };
    };
    let is_explained = if fault.loss.cause == Cause::Refused {
        backends.iter().any(|backend| {
            backend.fault.is_some_and(|backend_fault| backend_fault.loss.cause == Cause::Refused)
        })
    } else {
        backends.iter().map(|backend| backend.error_rate()).sum::<f64>() > load.error_rate() / 2.0
    };
    if is_explained {
        return None;
    }

    let mut problem = fault_problem(codes::FRONTEND_ERRORS, "Frontend", name, &load, &fault);
    if fault.loss.cause == Cause::Refused && load::expects_proxy_header(frontend) {
        problem.text.push_str(" With 'accept-proxy', that includes connections without a PROXY header.");
    }
    if fault.loss.cause == Cause::Refused && frontend.default_backend.get().is_none() {
        problem.text.push_str(" Requests that match no backend count too.");
    }
    Some(problem)
}

fn lockout_problem(name: &str, Lockout { shut_out, regulars }: Lockout) -> Problem {
    let text = format!("Frontend {name} no longer serves {shut_out} of its {regulars} regular clients.");
    let severity = if 2 * shut_out > regulars { State::Critical } else { State::Warning };
    Problem { severity, ..Problem::warning(codes::FRONTEND_ERRORS, name, text) }
}

fn is_delay(fault: &Fault) -> bool {
    fault.loss.cause.is_delay()
}

/// Returns `Critical` for an outage. Slow responses are only a warning, because the clients are still served.
fn severity(fault: &Fault) -> State {
    if fault.is_outage && !is_delay(fault) { State::Critical } else { State::Warning }
}

fn fault_problem(code: &Code, kind: &str, name: &str, load: &Load, fault: &Fault) -> Problem {
    let share = format!("{:.0} % of its requests", fault.loss.share() * 100.0);
    let symptom = match (fault.loss.cause, load.latest_latency) {
        (Cause::Slow, Some(millis)) => {
            let time =
                if millis < 1000.0 { format!("{millis:.0} ms") } else { format!("{:.1} s", millis / 1000.0) };
            format!("is unusually slow for {share}, and takes {time} to respond on average")
        }
        (Cause::Slow | Cause::Waiting, _) => format!("keeps {share} waiting"),
        (Cause::Refused, _) if fault.loss.kept == 0.0 => {
            format!("refuses {share} with denials or 4xx responses")
        }
        (Cause::Refused, _) => {
            format!("refuses {share} with denials or 4xx responses, and serves fewer than before")
        }
        _ => format!("fails {share}, mostly with {}", load.cause()),
    };
    Problem { severity: severity(fault), ..Problem::warning(code, name, format!("{kind} {name} {symptom}.")) }
}

/// Appends a hint to `problem` if the failing connections have a VIP as their source address. A firewall that allows
/// only the nodes' own addresses blocks such connections, while the health checks still pass.
fn with_vip_hint(mut problem: Problem, plan: &Plan, backend: &Backend, load: &Load) -> Problem {
    if load.cause() == FAILED_CONNECTIONS && connects_from_vip(plan, backend) {
        problem.text.push_str(
            " With 'option session-failover' they come from a VIP, which the servers' firewalls must admit.",
        );
    }
    problem
}

/// Returns whether `backend`, or a frontend that can select it, has `option session-failover`.
fn connects_from_vip(plan: &Plan, backend: &Backend) -> bool {
    if backend.extras.as_ref().is_some_and(|extras| extras.has_session_failover()) {
        return true;
    }
    plan.frontends
        .iter()
        .filter(|frontend| frontend.extras.as_ref().is_some_and(|extras| extras.has_session_failover()))
        .any(|frontend| {
            load::has_computed_targets(frontend) || load::targets(frontend).contains(backend.name.as_str())
        })
}

/// Describes why a server is down.
fn down_reason(server: &Server) -> String {
    if server.is_ejected() && server.state() != Operational::Stopped {
        return "it was ejected as an outlier".to_owned();
    }

    let report = server.check.as_ref().map(|probe| probe.last().report.clone());
    match report.filter(|report| report.status.outcome() == lb_proxy::base::check::Outcome::Failed) {
        Some(report) if report.code != 0 => format!("{}, {}", report.status.text(), report.code),
        Some(report) => report.status.text().to_owned(),
        None if server.tracked().is_some() => "the server that it tracks is down".to_owned(),
        None => "an agent, a command or another node has marked it so".to_owned(),
    }
}

/// Adds the problems of `backend` and of its servers to `found`.
fn add_backend_problems(
    plan: &Plan,
    backend: &Backend,
    history: &History,
    roles: &Roles<'_>,
    demand: &Demand,
    found: &mut Vec<Problem>,
) {
    let name = &backend.name;
    let servers = backend.servers.load();
    let load = history.of_backend(backend);
    if servers.is_empty() && !backend.discoveries.is_empty() {
        found.extend(no_server_problem(
            backend,
            &load,
            demand,
            Some("Service discovery has found none".to_owned()),
        ));
        return;
    }

    let is_unresolved = |server: &Server| server.admin_state() & admin::MAINT == admin::RESOLUTION_MAINT;
    let is_down = |server: &Server| !server.up() && !server.in_maintenance();
    let declines_in_check_only_backend = |server: &Server| {
        has_declined(backend, server) && roles.is_check_only(backend) && !roles.fails_every_role(server)
    };

    let usable = servers.iter().filter(|server| server.usable()).count();
    // A backend whose servers are all disabled in the file is deliberate: it serves a maintenance page.
    let is_enabled = |server: &Arc<Server>| !server.config.disabled && server.config.weight > 0;
    if usable == 0
        && servers.iter().any(is_enabled)
        && !servers.iter().any(|server| declines_in_check_only_backend(server))
    {
        let cause = match servers.iter().find(|server| is_down(server)) {
            Some(server) => Some(format!("{} is down: {}", server.name, down_reason(server))),
            None if servers.iter().any(|server| is_unresolved(server)) => {
                Some("Their names do not resolve".to_owned())
            }
            None => None,
        };
        found.extend(no_server_problem(backend, &load, demand, cause));
        return;
    }

    let has_other_role = |server: &Server| {
        declines_in_check_only_backend(server)
            || has_declined(backend, server) && roles.has_other_role(server, usable)
            || roles.is_standby(backend, server, usable)
    };
    for server in servers.iter() {
        let label = || format!("{name}/{}", server.name);
        if is_down(server) && !has_other_role(server) {
            found.push(Problem::warning(
                codes::SERVER_DOWN,
                label(),
                format!("Server {} is down: {}.", label(), down_reason(server)),
            ));
        } else if is_unresolved(server) && server.config.template.is_none() {
            found.push(Problem::warning(
                codes::SERVER_UNRESOLVED,
                label(),
                format!("The name of server {} does not resolve.", label()),
            ));
        }
    }

    let mut losses = if usable > 0 { backend_loss_problems(plan, backend, history) } else { Vec::new() };
    let queued = if load.congested_samples >= QUEUE_SAMPLES { load::queued(backend) } else { 0 };
    if queued > 0 && backend.waits_for_server() && !backend.pool.has_accepting_server() {
        let text = format!("No server of {name} accepts connections, so its requests wait.");
        losses = vec![Problem::critical(codes::BACKEND_DOWN, name, text)];
    } else if queued > 0 {
        losses.retain(|problem| problem.code != codes::BACKEND_SLOW.name);
        let text = format!("{queued} requests wait for a server of {name}.");
        losses.push(Problem::warning(codes::BACKEND_QUEUE, name, text));
    }
    found.append(&mut losses);
}

/// Describes a backend without a usable server. `failure` is `None` if an operator has taken them all out of service.
fn no_server_problem(
    backend: &Backend,
    load: &Load,
    demand: &Demand,
    failure: Option<String>,
) -> Option<Problem> {
    let name = &backend.name;
    let cause = failure.as_deref().unwrap_or("All are in maintenance or draining");
    let text = format!("No server is up in {name}. {cause}.");
    if backend.pool.waiting() > 0 || load.has_recent_failures() || demand.is_essential(name) {
        return Some(Problem::critical(codes::BACKEND_DOWN, name, text));
    }
    if failure.is_some() { Some(Problem::warning(codes::BACKEND_DOWN, name, text)) } else { None }
}

/// Describes the servers that have a fault, or the backend if the fault is not theirs alone.
fn backend_loss_problems(plan: &Plan, backend: &Backend, history: &History) -> Vec<Problem> {
    let load = history.of_backend(backend);
    // A server's problem is critical only if its backend's is, because the server may have few clients, or they may
    // be redispatched successfully.
    let max_severity = load.fault.as_ref().map_or(State::Warning, severity);
    let mut server_problems = Vec::new();
    for server in backend.servers.load().iter().filter(|server| server.usable()) {
        let server_load = history.of_server(server);
        let Some(fault) = server_load.fault else { continue };
        let code = if is_delay(&fault) { codes::SERVER_SLOW } else { codes::SERVER_ERRORS };
        let mut problem =
            fault_problem(code, "Server", &format!("{}/{}", backend.name, server.name), &server_load, &fault);
        problem.severity = problem.severity.min(max_severity);
        server_problems.push(with_vip_hint(problem, plan, backend, &server_load));
    }

    let Some(fault) = load.fault else { return server_problems };
    if load.is_fault_of_servers && !server_problems.is_empty() {
        return server_problems;
    }
    let code = if is_delay(&fault) { codes::BACKEND_SLOW } else { codes::BACKEND_ERRORS };
    vec![with_vip_hint(fault_problem(code, "Backend", &backend.name, &load, &fault), plan, backend, &load)]
}
