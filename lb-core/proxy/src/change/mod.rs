//! Validates and applies the changes made through the runtime API, such as `set weight`.
//!
//! `Change` is defined in lb-wire, and lb-overrides decides how long each lasts. This module adds what needs a plan:
//!
//! - `check` validates a change, and `apply` carries it out.
//! - `site` reads and assigns the values that the owner of the overrides decides.
//! - `active_plan` holds that owner, and `load` tells it about new files.
//! - `overrides` lists the differences between a plan and its files.
//! - `purge` validates and cancels the deletions that wait for connections to end.
//! - `import` has the hashes with which releases up to 0.8 have stored commands.

mod active_plan;
mod apply;
mod authority;
mod check;
mod clear;
pub mod deploy;
mod edit;
pub mod import;
mod load;
mod overrides;
pub mod peers;
pub mod purge;
mod scope;
mod site;
pub mod timers;
mod tls;

pub use active_plan::ActivePlan;
pub use apply::ApplyChange;
pub use authority::{Applied, Authority, Local, Request};
pub use authority::{COMMIT_TIMEOUT, CommitError};
pub use check::CheckChange;
pub use edit::{settle_edit, without_ids};
pub use overrides::Override;
pub use scope::concerns_own_copy;
pub use timers::CANNOT_BE_UNDONE;
pub use tls::TlsCommand;

use crate::base::pattern::Reference;
use crate::base::sample::Sample;
use crate::model::plan::Plan;
use crate::model::proxy::Backend;
use crate::model::server::Server;
use lb_wire::change::Value;
use std::sync::Arc;

impl From<Sample<'_>> for Value {
    fn from(sample: Sample<'_>) -> Self {
        match sample {
            Sample::Bool(on) => Self::Bool(on),
            Sample::Int(number) => Self::Int(number),
            Sample::Ip(ip) => Self::Ip(ip),
            Sample::Str(text) | Sample::Method(_, text) => Self::Str(text.into_owned()),
            Sample::Bin(bytes) => Self::Bin(bytes.into_owned()),
        }
    }
}

impl From<&Value> for Sample<'static> {
    fn from(value: &Value) -> Self {
        match value {
            Value::Bool(on) => Self::Bool(*on),
            Value::Int(number) => Self::Int(*number),
            Value::Ip(ip) => Self::Ip(*ip),
            Value::Str(text) => Self::owned(text.clone()),
            Value::Bin(bytes) => Self::Bin(bytes.clone().into()),
        }
    }
}

/// Finds a map or ACL pattern list by its name in `Change::Patterns` or in a key.
pub fn find_list<'a>(plan: &'a Plan, name: &str) -> Result<&'a Arc<Reference>, String> {
    let number = |prefix: &str| name.strip_prefix(prefix).and_then(|digits| digits.parse::<u32>().ok());
    let found = if let Some(position) = number("#") {
        plan.list_at_position(position)
    } else if let Some(id) = number("#u") {
        plan.lists_with_id(id).find(|reference| reference.stored_name() == name)
    } else {
        plan.list_from_file(name).or_else(|| plan.inline_list_named(name))
    };
    found.ok_or_else(|| "No such ACL or map.".to_owned())
}

/// Start of the error for a missing backend or server. It must not change: nodes of all versions report the result of
/// `wait` as text, in which the requesting node detects this prefix.
pub const NOT_FOUND_PREFIX: &str = "No such ";

/// Finds a backend by name.
pub fn backend(plan: &Plan, name: &str) -> Result<Arc<Backend>, String> {
    plan.backends.find(name).ok_or_else(|| format!("{NOT_FOUND_PREFIX}backend."))
}

/// Finds a server by backend name and server name.
pub fn find(plan: &Plan, backend_name: &str, server: &str) -> Result<Arc<Server>, String> {
    backend(plan, backend_name)?.servers.find(server).ok_or_else(|| format!("{NOT_FOUND_PREFIX}server."))
}

/// Returns the arguments of the `add server` command that has created a server.
pub fn added_server(plan: &Plan, backend_name: &str, server: &str) -> Option<Vec<String>> {
    let server = find(plan, backend_name, server).ok().filter(|server| server.is_added())?;
    Some(server.added_with.to_vec())
}
