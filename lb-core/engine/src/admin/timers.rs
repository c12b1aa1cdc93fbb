//! The prefix `--for TIME`, and the task that undoes the changes that were made with it.
//!
//! Every node of a cluster has all timers. The leader ends one when it is due. Another node does so a little later, which
//! covers a node that serves without a quorum, and a leader whose own configuration has overridden the change.

use super::audit::Origin;
use super::execute::{Actor, AdminError, Role, execute_until};
use super::{Context, matches_command, render};
use haproxy_cfg_parser::parse_time_with_unit;
use lb_proxy::change::{CANNOT_BE_UNDONE, COMMIT_TIMEOUT, UndoTimer};
use lb_wire::change::{Change, Requester, Target, Timer};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::{Duration, Instant};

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
/// Number of rounds for which a node leaves a due timer to the leader.
const ROUNDS_FOR_LEADER: u32 = 3;
/// Number of rounds for which a node leaves a due timer to the nodes on which its change is still in force.
const ROUNDS_FOR_OTHERS: u32 = 60;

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

/// Undoes temporary changes when they are due, for as long as the engine exists.
pub(crate) async fn expire_timers(context: Weak<Context>) {
    let mut rounds_waited = BTreeMap::new();
    loop {
        tokio::time::sleep(ROUND_INTERVAL).await;
        let Some(context) = context.upgrade() else { return };
        rounds_waited = run_round(&context, &rounds_waited).await;
    }
}

/// Ends the due timers. Returns the others that are due, with the number of rounds for which they have been waiting.
async fn run_round(context: &Context, rounds_waited: &BTreeMap<Target, u32>) -> BTreeMap<Target, u32> {
    let authority = &context.authority;
    let due = context.active_plan.plan().timers.select(|timer| timer.remaining().is_zero());
    let mut waiting = BTreeMap::new();
    if due.is_empty() || authority.catch_up(Instant::now() + COMMIT_TIMEOUT).await.is_err() {
        return waiting;
    }
    let nodes = authority.peers().map(|peers| peers.nodes()).unwrap_or_default();
    let is_witness = nodes.iter().any(|node| node.is_local && node.is_witness);

    for timer in due {
        let min_rounds = if is_witness || !authority.is_shared() {
            0
        } else if !context.active_plan.with(|plan| timer.is_in_force(plan)) {
            ROUNDS_FOR_OTHERS
        } else if authority.speaks() {
            0
        } else {
            ROUNDS_FOR_LEADER
        };
        let rounds = rounds_waited.get(&timer.target).copied().unwrap_or(0);
        if rounds < min_rounds {
            waiting.insert(timer.target.clone(), rounds + 1);
            continue;
        }

        // A witness has no proxies, and so cannot determine what is to be undone.
        if !is_witness && matches!(expire(context, &timer).await, Err(AdminError::Unavailable(_))) {
            break;
        }
        context.active_plan.with(|plan| plan.timers.remove(&timer));
        tokio::task::yield_now().await;
    }
    waiting
}

async fn expire(context: &Context, timer: &Timer) -> Result<(), AdminError> {
    let undo = || context.active_plan.with(|plan| timer.undo(plan));
    let mut changes = undo();
    changes.insert(0, Change::Expiry(Box::new(timer.clone())));
    match submit(context, changes).await {
        // This node has now applied any command that has cancelled the timer. If the timer is in force nevertheless, the
        // cluster has never stored it.
        Err(AdminError::Invalid(_)) => submit(context, undo()).await,
        result => result,
    }
}

async fn submit(context: &Context, changes: Vec<Change>) -> Result<(), AdminError> {
    let plan = context.active_plan.plan();
    let command = changes.iter().find_map(|change| render::commands(&plan, change).pop());
    let origin = match &command {
        Some(words) => Origin::Command { words, name_length: 2 },
        None => Origin::Request,
    };
    let by = Requester { socket: "a timer".to_owned(), peer: format!("end of {FOR_PREFIX}") };
    let actor = Actor { by: &by, origin, role: Role::Admin, is_local: false };
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    execute_until(&context.active_plan, &*context.authority, &actor, changes, None, deadline).await
}
