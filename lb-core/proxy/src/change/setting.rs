//! Identifies the setting that a runtime change overrides, such as the weight of one server.
//!
//! A cluster stores changes and replays them on a newly loaded plan (compiled configuration). It must skip those
//! whose effect the plan has already inherited from its predecessor.

use super::{ChangeBase, find};
use crate::model::plan::{Plan, Setting};
use crate::model::server::{Server, ServerSetting, admin};
use haproxy_cfg_parser::pinned;
use lb_wire::change::{Change, FrontendState};
use std::sync::atomic::Ordering::Relaxed;

/// The runtime setting that a [`Change`] overrides.
pub trait ChangeSetting {
    /// Returns whether the reload that created `plan` carried over the runtime value of this change's setting. That
    /// value includes the effect of all earlier changes, so none of them may be applied again.
    fn is_inherited(&self, plan: &Plan) -> bool;

    /// Returns the name of the setting that this change overrides, such as `server b/s weight`, and a hash of its
    /// current value. Lists and variables have no hash, because they may be large or secret.
    ///
    /// Returns `None` for a change that is not replicated, or that the next health check overrides.
    fn setting(&self, plan: &Plan) -> Option<(String, Option<u64>)>;
}

impl ChangeSetting for Change {
    fn is_inherited(&self, plan: &Plan) -> bool {
        let server_inherited =
            |setting| read_server(self, plan, |server| server.history.has_inherited(setting)) == Some(true);
        let plan_inherited = |setting| plan.inheritance().settings.contains(&setting);

        match self {
            Self::Weight { .. } => server_inherited(ServerSetting::Weight),
            Self::State { .. } => server_inherited(ServerSetting::State),
            Self::Health { .. } | Self::Agent { .. } => server_inherited(ServerSetting::Health),
            Self::ServerMaxconn { .. } => server_inherited(ServerSetting::Maxconn),
            Self::Address { .. } | Self::Fqdn { .. } => server_inherited(ServerSetting::Address),
            Self::Checks { agent: false, .. } => server_inherited(ServerSetting::CheckEnabled),
            Self::Checks { agent: true, .. } => server_inherited(ServerSetting::AgentEnabled),
            Self::Aim { .. } => server_inherited(ServerSetting::CheckTargets),
            Self::GlobalMaxconn { .. } => plan_inherited(Setting::GlobalMaxconn),
            Self::RateLimit { sessions: false, .. } => plan_inherited(Setting::ConnectionRate),
            Self::RateLimit { sessions: true, .. } => plan_inherited(Setting::SessionRate),
            Self::Variable { .. } => plan_inherited(Setting::Variables),
            Self::FrontendMaxconn { frontend, .. } => {
                plan_inherited(Setting::FrontendMaxconn(frontend.clone()))
            }
            // A reload reopens such a frontend.
            Self::Frontend { entrance: FrontendState::Shut, .. } => false,
            Self::Frontend { frontend, .. } => plan_inherited(Setting::FrontendState(frontend.clone())),
            Self::Publish { backend, .. } => plan_inherited(Setting::Published(backend.clone())),
            Self::Patterns { list, .. } => plan_inherited(Setting::List(
                super::find_list(plan, list).map(|list| list.name()).unwrap_or_default(),
            )),
            _ => false,
        }
    }

    fn setting(&self, plan: &Plan) -> Option<(String, Option<u64>)> {
        let server_setting = |name: &str, read: &dyn Fn(&Server) -> u64| {
            let (backend, server) = self.server()?;
            Some((
                format!("server {backend}/{server} {name}"),
                Some(read_server(self, plan, read).unwrap_or(0)),
            ))
        };
        let number = |name: &str, value: u32| Some((name.to_owned(), Some(u64::from(value))));

        match self {
            Self::Weight { .. } => server_setting("weight", &|server| server.weight().into()),
            Self::State { .. } => server_setting("state", &|server| {
                (server.admin_state() & (admin::FORCED_MAINT | admin::FORCED_DRAIN)).into()
            }),
            Self::Health { .. } if !self.is_transient(plan) => {
                server_setting("health", &|server| server.up().into())
            }
            Self::ServerMaxconn { .. } => server_setting("maxconn", &|server| server.maxconn().into()),
            Self::Address { .. } => server_setting("addr", &|server| pinned::hash(&server.address())),
            Self::Fqdn { .. } => server_setting("fqdn", &|server| pinned::hash(&server.hostname())),
            Self::Checks { agent, .. } => server_setting(if *agent { "agent" } else { "check" }, &|server| {
                let probe = if *agent { &server.agent } else { &server.check };
                probe.as_ref().is_some_and(|probe| probe.enabled.load(Relaxed)).into()
            }),
            Self::Aim { agent, .. } => {
                server_setting(if *agent { "agent-target" } else { "check-target" }, &|server| {
                    let probe = if *agent { &server.agent } else { &server.check };
                    pinned::hash(&probe.as_ref().map(|probe| probe.target().clone()))
                })
            }
            Self::AddServer { .. } | Self::DeleteServer { .. } => {
                server_setting("presence", &|server| pinned::hash(&server.added_with))
            }
            Self::GlobalMaxconn { .. } => number("global maxconn", plan.connections.max()),
            Self::RateLimit { sessions: false, .. } => {
                number("global maxconnrate", plan.connection_rate.max())
            }
            Self::RateLimit { sessions: true, .. } => number("global maxsessrate", plan.session_rate.max()),
            Self::FrontendMaxconn { frontend: name, .. } => {
                number(&format!("frontend {name} maxconn"), plan.frontend_named(name)?.connections.max())
            }
            Self::Frontend { frontend: name, .. } => {
                number(&format!("frontend {name} state"), plan.frontend_named(name)?.gate.is_open().into())
            }
            Self::Publish { backend, .. } => number(
                &format!("backend {backend} state"),
                plan.backends.find(backend)?.is_published().into(),
            ),
            Self::Variable { name, .. } => Some((format!("variable {name}"), None)),
            Self::Patterns { list, .. } => {
                Some((format!("list {}", super::find_list(plan, list).ok()?.name()), None))
            }
            _ => None,
        }
    }
}

fn read_server<T>(change: &Change, plan: &Plan, read: impl FnOnce(&Server) -> T) -> Option<T> {
    let (backend, server) = change.server()?;
    find(plan, backend, server).ok().map(|server| read(&server))
}
