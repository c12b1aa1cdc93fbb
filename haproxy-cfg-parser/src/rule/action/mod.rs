//! Table of rule actions. Each entry has the action's parser and the rule sets that allow it. See manual
//! section 4.3, or 4.4 in recent HAProxy versions.

mod connection;
mod http;
mod shared;

use super::Reader;
use crate::extension::{self, Word};
use crate::model::ActionArg;
use crate::model::rule::Kind;
use std::collections::HashMap;
use std::sync::LazyLock;

const CONNECTION: u8 = Kind::TcpConnection.bit();
const SESSION: u8 = Kind::TcpSession.bit();
const CONTENT: u8 = Kind::TcpContent.bit();
const TCP_RESPONSE: u8 = Kind::TcpResponse.bit();
const TCP: u8 = CONNECTION | SESSION | CONTENT;
const REQUEST: u8 = Kind::HttpRequest.bit();
const RESPONSE: u8 = Kind::HttpResponse.bit();
const AFTER: u8 = Kind::HttpAfterResponse.bit();
const HTTP: u8 = REQUEST | RESPONSE | AFTER;

type Parse = fn(&mut Reader<'_, '_, '_>) -> Result<Vec<ActionArg>, String>;

/// Table entry for an action. `rulesets` is a bit mask of the rule sets that allow the action.
struct ActionSpec {
    name: &'static str,
    rulesets: u8,
    usage: &'static str,
    parse: Parse,
    doc: &'static str,
    example: &'static str,
}

const fn action(
    name: &'static str,
    rulesets: u8,
    usage: &'static str,
    parse: Parse,
    doc: &'static str,
    example: &'static str,
) -> ActionSpec {
    ActionSpec { name, rulesets, usage, parse, doc, example }
}

/// An action as used in one rule set, e.g. `set-header` in `http-request`.
pub struct Action {
    /// Rule set and action name, e.g. `http-request set-header`. [`crate::model::Use`] records this name.
    pub full_name: &'static str,
    /// Action name without numeric suffix or parentheses, e.g. `track-sc` or `sc-inc-gpc`.
    pub name: &'static str,
    /// Rule set in which the action is used.
    pub ruleset: Kind,
    /// Whether the name is followed by arguments in parentheses.
    pub parens: bool,
    /// Synopsis of the arguments, e.g. `NAME FORMAT`.
    pub usage: &'static str,
    /// One-line description.
    pub doc: &'static str,
    /// A valid example line.
    pub example: String,
    pub(crate) parse: Parse,
}

static ACTIONS: LazyLock<Vec<Action>> = LazyLock::new(|| {
    let builtin = [shared::ACTION_SPECS, http::ACTION_SPECS, connection::ACTION_SPECS].into_iter().flatten();
    let mut extensions = Vec::new();
    for word in extension::words() {
        if let Word::Action(name, ruleset) = word
            && builtin.clone().all(|row| row.name != name)
        {
            extensions.push(action(
                name,
                ruleset.bit(),
                "[ARG...]",
                super::simple::words,
                extension::DOC,
                name,
            ));
        }
    }

    let mut actions = Vec::new();
    for row in builtin.chain(&extensions) {
        for ruleset in Kind::ALL.into_iter().filter(|ruleset| row.rulesets & ruleset.bit() != 0) {
            actions.push(Action {
                // The table is built once per process, so the leak is bounded.
                full_name: Box::leak(format!("{} {}", ruleset.keyword(), row.name).into_boxed_str()),
                name: row.name,
                ruleset,
                parens: row.usage.starts_with('('),
                usage: row.usage,
                doc: row.doc,
                example: format!("{} {}", ruleset.keyword(), row.example),
                parse: row.parse,
            });
        }
    }
    actions
});

/// Returns an iterator over all actions, with one entry per rule set that allows the action.
pub fn all() -> impl Iterator<Item = &'static Action> {
    ACTIONS.iter()
}

/// Returns the actions allowed in a rule set.
pub fn of(ruleset: Kind) -> impl Iterator<Item = &'static Action> {
    all().filter(move |action| action.ruleset == ruleset)
}

/// Looks up the action named by `word`. Also returns the text in its parentheses, if any.
pub(crate) fn find(ruleset: Kind, word: &str) -> Option<(&'static Action, Option<&str>)> {
    static INDEX: LazyLock<HashMap<(Kind, &str), &Action>> =
        LazyLock::new(|| all().map(|action| ((action.ruleset, action.name), action)).collect());
    let (name, paren) = match word.split_once('(') {
        Some((name, rest)) => (name, Some(rest.strip_suffix(')').unwrap_or(rest))),
        None if word.starts_with("lua.") => ("lua", None),
        None => (word, None),
    };
    if name != "track-sc"
        && let Some(row) = INDEX.get(&(ruleset, name))
        && (row.parens || paren.is_none())
    {
        return Some((row, paren));
    }

    // In `track-sc0`, the counter number is part of the action word.
    let counter = word.strip_prefix("track-sc")?;
    if !counter.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    Some((INDEX.get(&(ruleset, "track-sc"))?, paren))
}
