//! The `show servers state` and `show servers conn` commands.

use super::{Call, Command, Outcome};
use crate::admin::command::ids;
use haproxy_cfg_parser::model::Level;
use lb_proxy::compile::Saved;
use lb_proxy::model::check::{CheckSpec, DEFAULT_RISE, Probe};
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::Server;
use lb_proxy::upstream::pool;
use lb_wire::net::ServerAddress;
use std::collections::HashMap;
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(in super::super) const STATE: Command = Command {
    words: &["show", "servers", "state"],
    usage: "show servers state [<backend>]",
    doc: "dump volatile server information (all or for a single backend)",
    level: Level::User,
    run: state,
};

pub(in super::super) const CONN: Command = Command {
    words: &["show", "servers", "conn"],
    usage: "show servers conn [<backend>]",
    doc: "dump server connections status (all or for a single backend)",
    level: Level::User,
    run: conn,
};

const NO_BACKEND: &str = "Can't find backend.";

/// Returns the backend that the first argument names, or all without an argument.
fn requested_backends(call: &Call<'_>) -> Option<Vec<Arc<Backend>>> {
    match call.arg(0) {
        "" => Some(call.plan.backends.load().to_vec()),
        name => Some(vec![call.plan.backends.find(&ids::backend_name(call.plan, name))?]),
    }
}

/// Implements `show servers conn`. HAProxy counts idle connections in `idle_sess`, `safe_nb` and `unsafe_nb`.
/// lb reports all of them in `safe_nb`; `http-reuse` still governs their reuse.
fn conn(call: &Call<'_>) -> Outcome {
    let Some(backends) = requested_backends(call) else { return Outcome::Error(NO_BACKEND.into()) };
    let mut out = format!(
        "# bkname/svname bkid/svid addr port - purge_delay served used_cur used_max need_est idle_sess unsafe_nb \
         safe_nb idle_lim idle_cur idle_per_thr[{}]\n",
        call.plan.threads
    );

    for backend in &backends {
        for server in backend.servers.load().iter() {
            let address = server.address();
            let ip = address.ip().map_or_else(|| "-".to_owned(), |ip| ip.to_string());
            let used = server.served.load(Ordering::Relaxed);
            let max_used = server.served_max.load(Ordering::Relaxed);
            let idle = server.idle.load(Ordering::Relaxed);
            let delay = server.config.pool_purge_delay.unwrap_or(pool::PURGE_DELAY).as_millis();
            let idle_per_thread = server.idle_connections.by_thread(call.plan.threads);
            let idle_per_thread = idle_per_thread.iter().map(usize::to_string).collect::<Vec<_>>().join(" ");
            // Writing to a string cannot fail.
            let _ = writeln!(
                out,
                "{}/{} {}/{} {ip} {} - {delay} {used} {used} {max_used} {max_used} 0 0 {idle} {} {idle} {idle_per_thread}",
                backend.name,
                server.name,
                backend.id,
                server.id,
                Saved::port_column(server),
                server.config.pool_max_conn.unwrap_or(-1),
            );
        }
    }
    Outcome::Dump(out)
}

/// Version 1 of the format of server state files (management guide 9.3 "show servers state").
const HEADER: &str = "1\n# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight \
srv_iweight srv_time_since_last_change srv_check_status srv_check_result srv_check_health srv_check_state \
srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord srv_use_ssl srv_check_port \
srv_check_addr srv_agent_addr srv_agent_port\n";

fn state(call: &Call<'_>) -> Outcome {
    let Some(backends) = requested_backends(call) else { return Outcome::Error(NO_BACKEND.into()) };
    let mut out = String::from(HEADER);
    for backend in &backends {
        let has_forced_id = call.plan.sections_named(&backend.name).any(|proxy| proxy.id == Some(backend.id));
        for (server, record) in ServerRecord::all(backend) {
            line(backend, has_forced_id, &server, &record, &mut out);
        }
    }
    Outcome::Dump(out)
}

/// The state of a server, with the field names of the Data Plane API.
#[derive(serde::Serialize)]
pub struct ServerRecord {
    address: Option<IpAddr>,
    port: u16,
    uweight: u64,
    iweight: u64,
    last_time_change: u64,
    check_status: u8,
    check_result: u8,
    check_health: u64,
    check_state: u8,
    agent_state: u8,
    forced_id: u8,
    fqdn: Option<String>,
    check_port: u16,
    check_addr: Option<IpAddr>,
    agent_addr: Option<IpAddr>,
    agent_port: u16,
}

impl ServerRecord {
    /// Reads the state of each server of `backend`.
    pub fn all(backend: &Backend) -> Vec<(Arc<Server>, Self)> {
        let watches = backend.watches.load();
        let checks = watches.iter().map(|check| ((check.server.uid, check.agent), &**check)).collect();
        backend.servers.load().iter().map(|server| (Arc::clone(server), Self::new(server, &checks))).collect()
    }

    /// Reads the state of one server of `backend`.
    pub fn of(backend: &Backend, server: &Arc<Server>) -> Self {
        let own = backend.checks_of(server);
        let checks = own.iter().map(|check| ((server.uid, check.agent), &**check)).collect();
        Self::new(server, &checks)
    }

    /// Reads the state of `server`. The keys of `checks` are a server's UID and whether the check is an agent check.
    fn new(server: &Server, checks: &HashMap<(usize, bool), &CheckSpec>) -> Self {
        let since = lb_wire::clock::since(&server.changed) / 1000;
        let check = server.check.as_deref();
        let agent = server.agent.as_deref();
        let last = check.map(|probe| probe.last());
        // For a server without checks, report the health counter that HAProxy would: `rise`, or 0 in
        // maintenance.
        let rise = server.config.check.rise.unwrap_or(DEFAULT_RISE);
        let health = last.as_ref().map_or(if server.up() { rise } else { 0 }, |last| last.health.value());
        let check_spec = checks.get(&(server.uid, false));
        let agent_spec = checks.get(&(server.uid, true));

        Self {
            address: server.address().ip(),
            port: server.address().port(),
            uweight: server.weight().into(),
            iweight: server.config.weight.into(),
            last_time_change: since,
            check_status: last.as_ref().map_or(1, |last| last.report.status as u8),
            check_result: last.as_ref().map_or(0, |last| last.outcome as u8),
            check_health: health.into(),
            check_state: check.map_or(if server.config.disabled { PAUSED } else { 0 }, bits),
            agent_state: agent.map_or(0, |agent| bits(agent) | AGENT),
            forced_id: server.config.id.is_some().into(),
            fqdn: server.hostname().as_deref().cloned(),
            check_port: check_spec.and_then(|spec| spec.port).or(server.config.check.port).unwrap_or(0),
            check_addr: check_spec.and_then(|spec| spec.address.as_ref()).and_then(ServerAddress::ip),
            agent_addr: agent_spec.and_then(|spec| spec.address.as_ref()).and_then(ServerAddress::ip),
            agent_port: agent_spec.and_then(|spec| spec.port).or(server.config.check.agent.port).unwrap_or(0),
        }
    }
}

fn line(backend: &Backend, has_forced_id: bool, server: &Server, record: &ServerRecord, out: &mut String) {
    let ServerRecord {
        uweight,
        iweight,
        last_time_change,
        check_status,
        check_result,
        check_health,
        check_state,
        agent_state,
        forced_id,
        check_port,
        agent_port,
        ..
    } = record;
    let [address, check_addr, agent_addr] = [record.address, record.check_addr, record.agent_addr]
        .map(|ip| ip.map_or_else(|| "-".to_owned(), |ip| ip.to_string()));
    let port = Saved::port_column(server);
    let marks = Saved::marks_column(server).map(|marks| format!(" {marks}")).unwrap_or_default();
    let _ = writeln!(
        out,
        "{} {} {} {} {address} {} {} {uweight} {iweight} {last_time_change} {check_status} {check_result} {check_health} \
         {check_state} {agent_state} {} {forced_id} {} {port} {} {} {check_port} {check_addr} {agent_addr} \
         {agent_port}{marks}",
        backend.id,
        backend.name,
        server.id,
        server.name,
        server.state() as u8,
        server.admin_state(),
        u8::from(has_forced_id),
        record.fqdn.as_deref().unwrap_or("-"),
        server.service().unwrap_or("-"),
        server.transport.ssl_state_code().unwrap_or(-i8::from(server.config.no_ssl)),
    );
}

/// This constant and the next four are the bits of the `srv_check_state` and `srv_agent_state` columns.
const RUNNING: u8 = 1;
const CONFIGURED: u8 = 2;
const ENABLED: u8 = 4;
const PAUSED: u8 = 8;
const AGENT: u8 = 16;

fn bits(probe: &Probe) -> u8 {
    let bit = |flag: &std::sync::atomic::AtomicBool, bit| if flag.load(Ordering::Relaxed) { bit } else { 0 };
    CONFIGURED | bit(&probe.running, RUNNING) | bit(&probe.enabled, ENABLED) | bit(&probe.paused, PAUSED)
}
