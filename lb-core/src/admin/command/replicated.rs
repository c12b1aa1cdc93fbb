//! Identifies the commands that read or modify replicated cluster state.

use super::super::matches_command;

/// Commands that read or modify replicated state. The node catches up with the cluster before
/// running them.
const REPLICATED: &[&[&str]] = &[
    &["add"],
    &["clear", "acl"],
    &["clear", "map"],
    &["commit"],
    &["del"],
    &["disable"],
    &["enable"],
    &["get"],
    &["prepare"],
    &["publish"],
    &["set", "map"],
    &["set", "maxconn"],
    &["set", "rate-limit"],
    &["set", "server"],
    &["set", "var"],
    &["set", "weight"],
    &["show", "acl"],
    &["show", "backend"],
    &["show", "map"],
    &["show", "servers"],
    &["show", "stat"],
    &["unpublish"],
    &["wait"],
];

/// Commands whose output may get a warning that this node's replicated state is stale. The extra line is
/// harmless because the output is read by people, or by parsers that skip comment lines.
const WARN_IF_STALE: &[&[&str]] = &[&["get"], &["show", "acl"], &["show", "backend"], &["show", "map"]];

/// Returns true if the command reads or modifies replicated state.
pub(in super::super) fn is_shared(input: &[String]) -> bool {
    REPLICATED.iter().any(|words| matches_command(words, input))
}

/// Returns true if a staleness warning may be appended to the command's output.
pub(in super::super) fn warns_if_stale(input: &[String]) -> bool {
    WARN_IF_STALE.iter().any(|words| matches_command(words, input))
}
