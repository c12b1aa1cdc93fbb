//! Applies runtime API changes to the running compiled configuration (the plan).

use super::clear::{clear, clear_server};
use super::{Applied, find, find_list};
use crate::base::pattern::Versions;
use crate::compile;
use crate::model::log::LEVEL_WARNING;
use crate::model::plan::Plan;
use crate::model::proxy::{Backend, Frontend};
use crate::model::sample::VarKey;
use crate::model::server::ServerSetting;
use crate::model::server::{Cause, Operational, Server, admin, report};
use crate::upstream::check::retarget::apply_targets;
use haproxy_cfg_parser::Severity;
use lb_wire::change::{Change, FrontendState, PatternEdit, VERSION_CONFLICT};
use lb_wire::net::ServerAddress;
use lb_wire::process;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The application of a [`Change`] to a plan.
pub trait ApplyChange {
    /// Applies the change on this node. Applying it twice leaves the same state, although the
    /// second call may fail, for example because an added server already exists.
    ///
    /// # Errors
    /// Fails if the target does not exist or the change is not allowed.
    fn apply(&self, plan: &Plan) -> Applied;
}

impl ApplyChange for Change {
    fn apply(&self, plan: &Plan) -> Applied {
        // Signal that this thread is alive, because a long series of changes could be mistaken for a hang.
        lb_wire::thread::Progress::advance();
        let derivable = derivable_setting(self, plan);
        let _operator_change =
            derivable.as_ref().map(|(server, setting)| server.begin_operator_change(*setting));
        match self {
            Self::Weight { backend, server, weight } => find(plan, backend, server)?.set_weight(*weight),
            Self::State { backend, server, state } => {
                find(plan, backend, server)?.administer(*state);
            }
            Self::Health { backend, server, health } => {
                let server = find(plan, backend, server)?;
                // A server in maintenance has no health state until it leaves maintenance.
                if !server.in_maintenance() {
                    server.set_operational(Operational::of(*health));
                }
            }
            Self::ServerMaxconn { backend, server, maxconn } => {
                find(plan, backend, server)?.set_maxconn(*maxconn);
            }
            Self::FrontendMaxconn { frontend, maxconn } => {
                find_frontend(plan, frontend)?.connections.set_max(*maxconn)
            }
            Self::RateLimit { sessions: true, max } => plan.session_rate.set_max(*max),
            Self::RateLimit { sessions: false, max } => plan.connection_rate.set_max(*max),
            Self::Variable { name, value } => match VarKey::parse(name) {
                Some(key) => key.set_process(value.into()),
                None => return Err("Variable not found.".into()),
            },
            Self::GlobalMaxconn { maxconn } => plan.connections.set_max(*maxconn),
            Self::Address { backend, server, ip, port } => {
                let backend = super::backend(plan, backend)?;
                let server = find(plan, &backend.name, server)?;
                set_server_address(&backend, &server, *ip, *port)?;
            }
            Self::AddBackend { backend, defaults, http, guid } => {
                compile::add_backend(plan, backend, defaults, *http, guid.as_deref())?;
            }
            Self::DeleteBackend { backend } => compile::delete_backend(plan, backend)?,
            Self::AddServer { backend, server, words } => {
                compile::add_server(plan, &*super::backend(plan, backend)?, server, words)?;
            }
            Self::DeleteServer { backend, server } => {
                compile::delete_server(plan, &*super::backend(plan, backend)?, server)?;
            }
            Self::Checks { backend, server, agent, enabled } => {
                let server = find(plan, backend, server)?;
                let probe = if *agent { &server.agent } else { &server.check };
                if let Some(probe) = probe {
                    probe.enabled.store(*enabled, Ordering::Relaxed);
                }
            }
            Self::Frontend { frontend, entrance } => {
                set_frontend_state(plan, find_frontend(plan, frontend)?, *entrance);
            }
            Self::Publish { backend, published } => {
                super::backend(plan, backend)?.published.store(*published, Ordering::Relaxed);
            }
            // `set server ... check-addr`, `check-port`, `agent-addr`, `agent-port` or `agent-send`.
            Self::Aim { backend, server, agent, aim } => {
                let server = find(plan, backend, server)?;
                let probe = if *agent { &server.agent } else { &server.check };
                if let Some(probe) = probe {
                    probe.target().merge(aim);
                }
                apply_targets(&*super::backend(plan, backend)?);
                plan.revise_server(&server);
            }
            Self::Agent { backend, server, up } => {
                let server = find(plan, backend, server)?;
                if let Some(probe) = &server.agent
                    && probe.enabled.load(Ordering::Relaxed)
                {
                    probe.set_health(|health| health.set(if *up { health.top() } else { 0 }));
                    let state = if *up { Operational::Running } else { Operational::Stopped };
                    server.turn(state, Cause::Reason("changed from CLI"));
                }
            }
            Self::Fqdn { backend, server, name } => {
                set_server_fqdn(plan, backend, &find(plan, backend, server)?, name)?;
            }
            Self::Patterns { list, edit } => {
                let reference = find_list(plan, list)?;
                let kind = if reference.is_map() { "map" } else { "acl" };
                reference.change(|versions| apply_edit(edit, versions, kind))?;
            }
            Self::Tls(edit) => {
                // `true` applies the edit; `false` would be a dry run.
                plan.store.edit(edit, true)?;
            }
            Self::ClearServer { backend, server } => clear_server(&*find(plan, backend, server)?),
            Self::ClearCounters { all } => clear(plan, *all),
            Self::Encryption { backend, server, encrypted } => {
                find(plan, backend, server)?.set_encrypted(*encrypted);
            }
            // Only the journal of lb 0.8 has these.
            Self::Timer(_) | Self::Expiry(_) => {}
        }
        Ok(())
    }
}

/// Returns the server and the setting that `change` sets, if an agent or `add server` can also set it.
fn derivable_setting(change: &Change, plan: &Plan) -> Option<(Arc<Server>, ServerSetting)> {
    let setting = match change {
        Change::Weight { .. } => ServerSetting::Weight,
        Change::State { .. } => ServerSetting::State,
        Change::ServerMaxconn { .. } => ServerSetting::Maxconn,
        Change::Checks { agent: false, .. } => ServerSetting::CheckEnabled,
        Change::Checks { agent: true, .. } => ServerSetting::AgentEnabled,
        _ => return None,
    };
    let (backend, server) = change.server()?;
    Some((find(plan, backend, server).ok()?, setting))
}

pub(super) fn apply_edit(edit: &PatternEdit, versions: &mut Versions, kind: &str) -> Applied {
    match edit {
        PatternEdit::Add { version, entries } => {
            for (key, value) in entries {
                versions.add(*version, key, value.as_deref(), kind)?;
            }
            Ok(())
        }
        PatternEdit::Set { key, value } => versions.set(key, value),
        PatternEdit::Delete { key } => versions.delete(key),
        PatternEdit::Clear { version } => {
            versions.clear(*version);
            Ok(())
        }
        PatternEdit::Prepare { version } if *version <= versions.next() => Err(VERSION_CONFLICT.into()),
        PatternEdit::Prepare { version } => {
            versions.prepare(*version);
            Ok(())
        }
        PatternEdit::Commit { version } => versions.commit(*version),
        PatternEdit::SetNth { key, nth, value } => versions.set_nth(key, *nth, value),
        PatternEdit::DeleteNth { key, nth } => versions.delete_nth(key, *nth),
    }
}

fn find_frontend<'a>(plan: &'a Plan, name: &str) -> Result<&'a Arc<Frontend>, &'static str> {
    plan.frontend_named(name).ok_or("No such frontend.")
}

/// Changes the host name that a server's `resolvers` section resolves.
fn set_server_fqdn(plan: &Plan, backend: &str, server: &Arc<Server>, name: &str) -> Applied {
    const NO_RESOLUTION: &str = "set server <b>/<s> fqdn failed because no resolution is configured.";
    let section = server.config.resolve.resolvers.as_ref().ok_or(NO_RESOLUTION)?;
    let resolvers =
        plan.resolvers.iter().find(|resolvers| resolvers.config.name == *section).ok_or(NO_RESOLUTION)?;
    if !resolvers.rename(backend.to_owned(), server, name) {
        return Err(NO_RESOLUTION.to_owned());
    }
    Ok(())
}

/// Resumes, pauses or stops a frontend and logs the transition.
fn set_frontend_state(plan: &Plan, frontend: &Frontend, state: FrontendState) {
    if frontend.gate.get() == state {
        return;
    }
    frontend.gate.set(state);

    let name = &frontend.name;
    let text = match state {
        FrontendState::Open => format!("Resumed frontend {name}."),
        FrontendState::Paused => format!("Paused frontend {name}."),
        FrontendState::Shut => {
            let frontend_connections = frontend.stats.counters.sum(|counters| counters.conn_tot.get());
            let backend = plan.backends.find(name);
            let backend_sessions =
                backend.map_or(0, |backend| backend.stats.counters.sum(|counters| counters.sess_tot.get()));
            format!(
                "Proxy {name} stopped (cumulated conns: FE: {frontend_connections}, BE: {backend_sessions})."
            )
        }
    };
    process::report(Severity::Warning, &text);
    if let Some(logger) = &frontend.log.logger {
        logger.send(LEVEL_WARNING, text.as_bytes());
    }
}

/// Changes a server's address, and ends any maintenance state caused by a failed DNS resolution.
fn set_server_address(
    backend: &Backend,
    server: &Arc<Server>,
    ip: Option<IpAddr>,
    port: Option<u16>,
) -> Applied {
    let before = server.address();
    let Some(new_ip) = ip.or(before.ip()) else { return Err("The server has no address yet.".into()) };
    let address = SocketAddr::new(new_ip, port.unwrap_or(before.port()));
    server.set_address(ServerAddress::Inet(address));
    server.history.mark_readdressed();
    // Set no flag, and clear `RESOLUTION_MAINT`.
    if server.set_admin(0, admin::RESOLUTION_MAINT) {
        report::resolves_again(backend, server);
    }
    Ok(())
}
