//! Identifies the commands that read or modify replicated cluster state.

use super::super::is_named;

/// Commands that read or modify replicated state. The node catches up with the cluster before
/// running them.
const SHARED: &[&[&str]] = &[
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

/// Commands whose output can carry a staleness warning, because it is meant for people or its
/// parsers skip comment lines.
const TELLING: &[&[&str]] = &[&["get"], &["show", "acl"], &["show", "backend"], &["show", "map"]];

/// Returns true if the command reads or modifies replicated state.
pub(in super::super) fn is_shared(said: &[String]) -> bool {
    SHARED.iter().any(|words| is_named(words, said))
}

/// Returns true if a staleness warning may be appended to the command's output.
pub(in super::super) fn says_when_stale(said: &[String]) -> bool {
    TELLING.iter().any(|words| is_named(words, said))
}
