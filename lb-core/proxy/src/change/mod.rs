//! Validates and applies the changes made through the runtime API, such as `set weight`.
//!
//! `Change` is defined in lb-wire, because lb-consensus stores it without depending on this crate. The traits of this
//! module add the operations that need a plan.

mod apply;
mod authority;
mod check;
mod clear;
pub mod deploy;
mod file;
mod overrides;
pub mod peers;
mod replicated;
mod setting;
mod temporary;
pub mod written;

pub use apply::ApplyChange;
pub use authority::{ActivePlan, Applied, Authority, Local};
pub use authority::{COMMIT_TIMEOUT, CommitError};
pub use check::CheckChange;
pub use file::ChangeBase;
pub use overrides::Override;
pub use replicated::{SettleChange, added_servers, renumber_patterns, settle_edit, settle_patterns};
pub use setting::ChangeSetting;
pub use temporary::{CANNOT_BE_UNDONE, TemporaryChange, UndoTimer, apply_with_timers};
pub use written::ChangeKeys;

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

/// Finds a map or ACL pattern list by its name in `Change::Patterns`.
pub fn find_list<'a>(plan: &'a Plan, name: &str) -> Result<&'a Arc<Reference>, String> {
    let number = |prefix: &str| name.strip_prefix(prefix).and_then(|digits| digits.parse::<u32>().ok());
    let found = if let Some(position) = number("#") {
        plan.list_at_position(position)
    } else if let Some(id) = number("#u") {
        plan.lists_with_id(id).find(|reference| reference.stored_name() == name)
    } else {
        plan.list_from_file(name)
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
