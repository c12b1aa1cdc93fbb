//! Warns about rules that write to an ACL or map in a cluster, which does not replicate such writes.

use super::names::advisory;
use crate::Diagnostic;
use crate::context::Cx;
use crate::model::{Class, Word};

const WRITING_ACTIONS: [&str; 4] = ["add-acl", "del-acl", "set-map", "del-map"];

pub(super) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    if cx.config.cluster.is_none() {
        return Vec::new();
    }

    // The name of an action starts with its ruleset, as in `http-request add-acl`.
    let writes = |word: &Word| {
        word.class == Class::Action
            && word.name.split_once(' ').is_some_and(|(_, action)| WRITING_ACTIONS.contains(&action))
    };
    let mut diagnostics = Vec::new();
    for rule in cx.config.uses.of(writes) {
        let text = format!(
            "[{}] : '{}' changes the list on one node only, so a failover loses the change. To share it, use a \
             stick table with 'cluster' instead.",
            rule.place, rule.word.name
        );
        diagnostics.push(advisory(&rule.place, &text));
    }
    diagnostics
}
