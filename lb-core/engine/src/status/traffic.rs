//! Finds the frontends, backends and servers that do not serve their clients.
//!
//! Only the cause is reported. For example, a failing server also makes its backend and frontend lose requests, but
//! those losses are *explained* by the server's problem and are left out. [`Roles`] and [`Demand`] identify servers and
//! backends that are down by design.

use super::demand::Demand;
use super::load::{self, History, Load, Trend};
use super::losses::{self, Loss, Source, Symptom};
use super::roles::{Roles, RoutableBackends, has_declined};
use super::totals::FAILED_CONNECTIONS;
use super::{Settings, describe_shortage};
use crate::judge::Cause;
use lb_proxy::base::check::Outcome;
use lb_proxy::base::problems::{Problem, State, codes};
use lb_proxy::compile::Plan;
use lb_proxy::model::proxy::{Backend, Frontend};
use lb_proxy::model::server::{Operational, Server, admin};
use lb_wire::change::FrontendState;
use lb_wire::process::shortage;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Time for which a resource shortage, or a dropped log line, stays listed.
const SHORTAGE_TIME: Duration = Duration::from_secs(5);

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
        let limit = if is_process_full { None } else { losses::limit_of_frontend(frontend, history) };
        let problem = stopped_problem(frontend).or_else(|| established(limit));
        found.extend(problem.or_else(|| frontend_loss_problem(plan, frontend, history, &faulty_backends)));
    }
    found
}

fn established(loss: Option<Loss>) -> Option<Problem> {
    loss.filter(|loss| loss.is_established).map(|loss| loss.problem)
}

fn stopped_problem(frontend: &Frontend) -> Option<Problem> {
    let state = match frontend.gate.get() {
        FrontendState::Paused => "disabled",
        FrontendState::Shut => "shut down",
        FrontendState::Open => return None,
    };
    let name = &frontend.name;
    Some(Problem::critical(
        codes::FRONTEND_STOPPED,
        name,
        format!("Frontend {name} is {state}, and accepts no client."),
    ))
}

fn process_problems(plan: &Plan, history: &History) -> Vec<Problem> {
    let mut found = Vec::from_iter(established(losses::of_process(plan, history)));
    if history.dropped_log_at.is_some_and(|time| history.now.seconds - time < SHORTAGE_TIME.as_secs_f64()) {
        found.push(Problem::warning(codes::LOGS_DROPPED, "", "A log target does not take all lines."));
    }
    for resource in shortage::recent(SHORTAGE_TIME) {
        let (name, text) = describe_shortage(resource);
        found.push(Problem::critical(codes::RESOURCE_EXHAUSTED, name.replace(' ', "-"), text));
    }
    found
}

/// Describes the first loss of `frontend` that `faulty_backends` do not explain.
fn frontend_loss_problem(
    plan: &Plan,
    frontend: &Frontend,
    history: &History,
    faulty_backends: &HashMap<&str, Load>,
) -> Option<Problem> {
    let load = history.of_frontend(frontend);
    let backends: Vec<&Load> = if faulty_backends.is_empty() || load::has_computed_targets(frontend) {
        faulty_backends.values().collect()
    } else {
        load::targets(frontend).into_iter().filter_map(|target| faulty_backends.get(target)).collect()
    };
    let is_refusing = |load: &Load| load.fault.is_some_and(|fault| fault.loss.cause == Cause::Refused);
    let is_management = Settings::of(plan).is_some_and(|settings| settings.is_management(frontend));
    let is_reported = |loss: &Loss| match (&loss.symptom, &loss.source) {
        (Symptom::Handshakes(_), _) => true,
        _ if is_management => false,
        (Symptom::Requests, _) if is_refusing(&load) => !backends.iter().any(|backend| is_refusing(backend)),
        (Symptom::Requests, _) => {
            backends.iter().map(|backend| backend.error_rate()).sum::<f64>() <= load.error_rate() / 2.0
        }
        // A loss of clients is established before that of requests, which names the backend or the server.
        (_, Source::Backend(name)) => {
            let trend = plan.backends.find(name).and_then(|backend| history.trend_of_section(&backend.stats));
            !faulty_backends.contains_key(name.as_str()) && trend.and_then(Trend::suspected_loss).is_none()
        }
        (Symptom::Timeouts, _) => backends.is_empty(),
        _ => true,
    };
    let mut found = losses::of_frontend(plan, frontend, history, f64::MIN).into_iter();
    established(found.find(|loss| loss.is_established && is_reported(loss)))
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
    match report.filter(|report| report.status.outcome() == Outcome::Failed) {
        Some(report) => report.summary(),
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
            None if servers.iter().any(|server| server.up() && server.weight() == 0) => {
                Some("Those that are healthy have weight 0".to_owned())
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
                format!(
                    "The name of server {} does not resolve, or other servers have all its addresses.",
                    label()
                ),
            ));
        }
    }

    let mut problems = if usable > 0 { backend_loss_problems(plan, backend, history) } else { Vec::new() };
    if let Some(mut queue) = established(losses::queue_of_backend(backend, history)) {
        if queue.code == codes::BACKEND_DOWN.name {
            queue.last_error = problems.drain(..).find_map(|problem| problem.last_error);
        }
        problems.retain(|problem| problem.code != codes::BACKEND_SLOW.name);
        problems.push(queue);
    }
    found.append(&mut problems);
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
    let backend_problem = established(losses::requests_of_backend(backend, history));
    // A server's problem is critical only if its backend's is, because the server may have few clients, or they may
    // be redispatched successfully.
    let max_severity = backend_problem.as_ref().map_or(State::Warning, |problem| problem.severity);
    let mut server_problems = Vec::new();
    for server in backend.servers.load().iter().filter(|server| server.usable()) {
        let Some(trend) = history.trend_of_server(server) else { continue };
        let Some(fault) = trend.fault() else { continue };
        let server_load = history.of_server(server);
        let code = if fault.loss.cause.is_delay() { codes::SERVER_SLOW } else { codes::SERVER_ERRORS };
        let label = format!("{}/{}", backend.name, server.name);
        let mut problem =
            losses::with_evidence(losses::describe(code, "Server", &label, &server_load, &fault.loss), trend);
        problem.severity = problem.severity.min(max_severity);
        server_problems.push(with_vip_hint(problem, plan, backend, &server_load));
    }

    match backend_problem {
        Some(problem) if !load.is_fault_of_servers || server_problems.is_empty() => {
            vec![with_vip_hint(problem, plan, backend, &load)]
        }
        _ => server_problems,
    }
}
