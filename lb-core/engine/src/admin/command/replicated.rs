//! Identifies the commands that read or modify replicated cluster state.

use super::super::matches_command;

/// Commands that read or modify state that is replicated across the cluster, such as maps and server weights.
/// Before running one, the node applies the changes that the cluster has already committed.
const REPLICATED: &[&[&str]] = &[
    &["add"],
    &["clear", "acl"],
    &["clear", "map"],
    &["commit"],
    &["del"],
    &["disable"],
    &["enable"],
    &["get"],
    &["new", "ssl"],
    &["prepare"],
    &["publish"],
    &["purge"],
    &["set", "map"],
    &["set", "maxconn"],
    &["set", "rate-limit"],
    &["set", "server"],
    &["set", "ssl"],
    &["set", "var"],
    &["set", "weight"],
    &["show", "acl"],
    &["show", "backend"],
    &["show", "changes"],
    &["show", "map"],
    &["show", "servers"],
    &["show", "stat"],
    &["unpublish"],
    &["wait"],
];

/// Commands that append a warning line to their output when this node lags behind the cluster. The extra line
/// is safe for these commands, because their output is read by people or by parsers that skip comments.
const WARN_IF_STALE: &[&[&str]] =
    &[&["get"], &["show", "acl"], &["show", "backend"], &["show", "changes"], &["show", "map"]];

/// Returns true if the command reads or modifies state that is replicated across the cluster, such as maps
/// and server weights.
pub(in super::super) fn is_shared(input: &[String]) -> bool {
    REPLICATED.iter().any(|words| matches_command(words, input))
}

/// Returns true if a staleness warning may be appended to the command's output.
pub(in super::super) fn warns_if_stale(input: &[String]) -> bool {
    WARN_IF_STALE.iter().any(|words| matches_command(words, input))
}
