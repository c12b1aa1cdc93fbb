//! The runtime API served on `stats socket` (management guide 9.3), with one file per command
//! family.
//!
//! A command is a pure function of its arguments. It returns text, a `Change` to propose to the
//! [`Authority`], or an action on its own session. Only `session` performs I/O.

pub mod broadcast;
mod command;
mod confirm;
pub(crate) mod console;
mod deletion;
mod execute;
mod hardening;
mod line;
pub mod management;
pub mod remote;
mod render;
mod session;
mod suggest;
pub mod tap;
mod timers;

pub use command::show::servers::ServerRecord;
pub use command::wait::WaitError;
pub use command::wait::until_server_is_removable;
pub use confirm::{Unconfirmed, confirm_table_writes};
pub(crate) use execute::ApiAccessInputs;
pub use execute::{Actor, AdminError, Role, TableValue, audit, execute, execute_on, set_table_entry};
pub(crate) use line::matches_command;
pub use line::words;
pub use line::{commands, escape, payload};
pub use session::REPORT_STATUS;
pub use session::detached::Invocation;
pub(crate) use session::{ClientInfo, End, resume};
pub use suggest::UNKNOWN_COMMAND;
pub use timers::FOR_PREFIX;
pub(crate) use timers::expire_timers;

use crate::extension::Extension;
use crate::stats::Process;
use lb_proxy::change::{ActivePlan, Authority};
use lb_proxy::compile::Plan;
use lb_proxy::model::server::Server;
use lb_wire::sessions::{self, Identity};
use lb_wire::thread::Mailboxes;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// The state that runtime API sessions read and modify.
pub struct Context {
    /// Access to the active plan, which is the compiled configuration that new requests use.
    pub active_plan: Arc<ActivePlan>,
    /// Returns the active compiled configuration, followed by the older ones that sessions may still be using
    /// after a reload.
    pub(crate) plans: Box<dyn Fn() -> Vec<Arc<Plan>> + Send + Sync>,
    /// Mailboxes for running closures on the traffic threads.
    pub(crate) mailboxes: Mailboxes,
    /// Process-wide information and statistics.
    pub process: Arc<Process>,
    /// Commits and applies changes, either locally or through the cluster.
    pub authority: Arc<dyn Authority>,
    /// Idle timeout of a session (`stats timeout`; HAProxy's default is 10 seconds).
    pub(crate) timeout: Duration,
    /// Maximum length of a command line (`tune.bufsize`), until the first reload.
    pub(crate) bufsize: usize,
    /// Commands and statistics added by the program.
    pub(crate) extension: Arc<Extension>,
}

/// The `Requester::socket` of the HTTP API.
pub const HTTP_API: &str = "the HTTP API";

impl Context {
    /// Returns the maximum length of a command line under the active configuration.
    fn max_line(&self) -> usize {
        let plan = self.active_plan.plan();
        if plan.generation == 0 { self.bufsize } else { plan.bufsize }
    }

    /// Terminates all sessions on `servers`. The request is sent to the threads immediately; the
    /// returned future completes once they have handled it.
    pub(crate) fn end_sessions(&self, servers: &[Arc<Server>]) -> impl Future<Output = ()> + Send + 'static {
        let servers: Vec<_> = servers.iter().map(Identity::of).collect();
        let replies = self.mailboxes.query_all(move || sessions::kill(|row| servers.contains(&row.server)));
        async move {
            replies.await;
        }
    }
}

#[cfg(test)]
mod tests;
