//! The prefix `--for TIME`, and the task that ends the changes that were made with it.
//!
//! Each node of a cluster ends a temporary change by its own clock, so that needs no quorum.

use super::audit::{Origin, Record};
use super::execute::{Actor, Role};
use super::{Context, matches_command, render};
use haproxy_cfg_parser::parse_time_with_unit;
use lb_overrides::{Key, Site, Value};
use lb_proxy::change::CANNOT_BE_UNDONE;
use lb_proxy::change::timers::changes_between;
use lb_proxy::model::plan::Plan;
use lb_wire::change::Requester;
use std::sync::Weak;
use std::time::Duration;

/// The prefix that makes a command's change temporary.
pub const FOR_PREFIX: &str = "--for";

/// The commands that may follow the prefix. Their handlers have no side effects, so their changes can still be refused.
const TEMPORARY_COMMANDS: &[&[&str]] = &[
    &["add", "acl"],
    &["add", "map"],
    &["disable", "server"],
    &["enable", "server"],
    &["set", "map"],
    &["set", "server"],
    &["set", "weight"],
];

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between the attempts to delete a server that still has connections.
const DELETE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Splits `--for TIME` from the start of a command. `is_one_of_many` is true if the command is limited to this node of a
/// cluster.
pub(super) fn split_prefix(
    words: &[String],
    is_one_of_many: bool,
) -> Result<(Option<Duration>, &[String]), &'static str> {
    const USAGE: &str = "'--for' expects a time with a unit, such as 90s, 30m, 1h or 7d, and a command.";
    if words.first().is_none_or(|word| word != FOR_PREFIX) {
        return Ok((None, words));
    }
    let [_, time, command @ ..] = words else { return Err(USAGE) };
    let has_unit = time.ends_with(char::is_alphabetic);
    let lifetime =
        parse_time_with_unit(time, "s").filter(|lifetime| has_unit && !lifetime.is_zero()).ok_or(USAGE)?;

    if !TEMPORARY_COMMANDS.iter().any(|name| matches_command(name, command)) {
        return Err(CANNOT_BE_UNDONE);
    }
    if is_one_of_many {
        return Err("Nothing was changed: '--for' cannot be limited to one node.");
    }
    Ok((Some(lifetime), command))
}

/// Ends temporary changes when they are due, for as long as the engine exists. Also completes delayed deletions, and on
/// a single machine commits the edits that are not on trial.
pub(crate) async fn expire_timers(context: Weak<Context>) {
    let mut interval = ROUND_INTERVAL;
    loop {
        tokio::time::sleep(interval).await;
        let Some(context) = context.upgrade() else { return };
        let authority = &context.authority;
        interval = context.active_plan.with_owner(|owner, plan| {
            let due = owner.due(plan);
            let before: Vec<_> = due.iter().map(|key| plan.read(key)).collect();
            owner.advance(plan);
            for (key, before) in due.iter().zip(before) {
                if let Some(before) = before {
                    audit_end(plan, key, &before);
                }
            }
            if !authority.is_shared() {
                let is_on_trial = || authority.config_store().is_some_and(|store| store.is_on_trial());
                owner.commit_alone(plan, owner.queue_length() > 0 && is_on_trial());
                owner.take_refusals();
            }
            if owner.has_delayed_deletions() { DELETE_RETRY_INTERVAL } else { ROUND_INTERVAL }
        });
    }
}

/// Records the command that would have had the same effect as the end of the temporary value `before`.
fn audit_end(plan: &Plan, key: &Key, before: &Value) {
    let Some(after) = plan.read(key).filter(|after| after != before) else { return };
    let changes = changes_between(key, before, &after);
    let Some(words) = changes.iter().find_map(|change| render::commands(plan, change).pop()) else { return };

    let by = Requester { socket: "a timer".to_owned(), peer: format!("end of {FOR_PREFIX}") };
    let origin = Origin::Command { words: &words, name_length: 2 };
    if let Some(record) =
        Record::new(plan, &Actor { by: &by, origin, role: Role::Admin, is_local: false }, &changes)
    {
        record.write(plan);
    }
}
