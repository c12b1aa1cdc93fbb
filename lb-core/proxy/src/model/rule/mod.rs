//! Rules: actions with optional conditions (HAProxy manual 4.2, `http-request` and related
//! keywords).

pub mod action;
mod replies;
mod room;
mod ruleset;

pub use replies::{Replies, error_reply};
pub use room::Room;
pub use ruleset::{Kind, Reply, Ruleset, Verdict, Wait};

/// Returns whether an action, qualified by its ruleset (`http-request set-header`), is implemented.
pub fn supports(full_name: &str) -> bool {
    full_name.rsplit_once(' ').is_some_and(|(keyword, name)| {
        Kind::of(keyword).is_some_and(|kind| action::row(name, kind).is_some())
    })
}
