//! The extension points of a module that runs scripts, whose keywords are only known once the scripts are loaded.

use crate::model::plan::{Context, Plan};
use crate::model::proxy::{Backend, Frontend, Listener};
use crate::model::rule::Kind;
use crate::model::server::Server;
use crate::model::service::{AppletIo, Service};
use crate::model::written::Cause;
use std::sync::Arc;
use std::task::{self, Poll};

/// A service, or the reason why the rule cannot use it.
pub type FoundService = Result<Arc<dyn Service>, String>;

/// The words of a runtime API command, and its line for `help`.
pub type CommandHelp = (Vec<String>, String);

/// A running command. Each call advances it, until it succeeds or yields an error message.
pub type RunningCommand =
    Box<dyn FnMut(&mut task::Context<'_>, &mut AppletIo) -> Poll<Result<(), String>> + Send>;

/// Marks the `dns-01` records of a certificate and domain as deployed. Returns how many of the certificate's records
/// remain, or `None` if there is no such challenge.
pub type ConfirmChallenge = fn(&Plan, &str, &str) -> Option<usize>;

/// An event of a module, to which scripts can subscribe.
pub struct ModuleEvent {
    /// The name in HAProxy's Lua API, such as `ACME_DEPLOY`.
    pub kind: &'static str,
    /// The attributes that a handler receives.
    pub fields: Vec<(&'static str, String)>,
}

impl ModuleEvent {
    /// Queues the event for the scripts of `plan`.
    pub fn publish(&self, plan: &Plan) {
        for hooks in super::all().iter().filter_map(|module| module.scripted.as_ref()) {
            (hooks.notify)(plan, self);
        }
    }
}

/// The hooks of a scripting module.
pub struct ScriptHooks {
    /// Creates the service `name` for a `use-service` rule, if the name belongs to this module.
    pub service: fn(&str, Kind, &mut Context<'_>) -> Option<FoundService>,
    /// Lists the runtime API commands of a configuration.
    pub commands: fn(&Plan) -> Vec<CommandHelp>,
    /// Starts the runtime API command that the words invoke, if there is one.
    pub command: fn(&Plan, &[String], Cause) -> Option<RunningCommand>,
    /// Runs when all proxies are compiled. Errors are recorded in the context and fail the configuration.
    pub link: fn(&Plan, &mut Context<'_>),
    /// Runs when a reload can no longer fail, before the configuration carries traffic.
    pub prepare: fn(&Plan),
    /// Receives the events of other modules.
    pub notify: fn(&Plan, &ModuleEvent),
}

/// What the scripts of a configuration need from the compiler.
#[derive(Debug, Default)]
pub struct ScriptNeeds {
    /// Whether a script can call fetches. It may compute their names, so the data of all fetches must be collected.
    pub calls_fetches: bool,
    /// Whether a script sends the email alerts instead of lb.
    pub sends_alerts: bool,
}

/// An object that has a row in `show stat`.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    Frontend(&'a Frontend),
    Listener(&'a Frontend, &'a Arc<Listener>),
    Backend(&'a Arc<Backend>),
    Server(&'a Arc<Backend>, &'a Arc<Server>),
}

/// The fields of a `show stat` row or of `show info`, without the empty ones. Numbers are `Ok`.
pub type Fields = Vec<(&'static str, Result<i64, String>)>;

/// Access to the running process from any thread.
pub trait Console: Send + Sync {
    /// Applies a `Change` on this node. That type belongs to a higher layer, so it is erased here. `cause` determines
    /// whether a changed TLS file is copied to the other nodes.
    ///
    /// # Errors
    /// Returns the message that the runtime API would print. Also fails unless `generation` is that of the active plan.
    fn apply(&self, generation: u64, change: &dyn std::any::Any, cause: Cause) -> Result<(), String>;

    /// Returns the fields of `show info`.
    fn info(&self) -> Fields;

    /// Terminates all sessions on `servers`.
    fn end_sessions(&self, servers: &[Arc<Server>]);

    /// Returns the running configuration, unless the process is stopping.
    fn plan(&self) -> Option<Arc<Plan>>;
}
