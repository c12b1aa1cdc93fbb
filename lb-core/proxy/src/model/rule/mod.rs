//! Rules: actions with optional conditions (HAProxy manual 4.2, `http-request` and related
//! keywords).

pub mod action;
mod replies;
mod room;
mod ruleset;

pub use haproxy_cfg_parser::model::rule::Kind;
pub use replies::{Replies, error_reply};
pub use room::Room;
#[doc(hidden)]
pub use ruleset::refuse;
pub(crate) use ruleset::reply_phase;
pub use ruleset::{BodyWait, Reply, Ruleset, Verdict, Wait};

/// Returns whether an action, qualified by its ruleset (`http-request set-header`), is implemented.
pub fn supports(full_name: &str) -> bool {
    let Some((keyword, name)) = full_name.rsplit_once(' ') else { return false };
    Kind::of(keyword).is_some_and(|kind| action::row(name, kind).is_some())
}
