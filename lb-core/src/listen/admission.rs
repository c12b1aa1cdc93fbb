//! Decides whether existing client connections may stay open after a reload.
//!
//! TLS verification and `tcp-request connection|session` rules run only when a connection opens. If a reload
//! changes them, existing connections have not passed the new checks and must close, unless they can repeat them.

use crate::compile::{BindSpec, Plan};
use crate::plan::{canonical_text, fingerprint, keeps_changes, named_environment};
use haproxy_cfg_parser::model::{Proxy, Rule};
use std::collections::HashMap;
use std::sync::Arc;

/// Fingerprints of the `tcp-request connection|session` rules of one compiled configuration.
pub(super) struct Admission<'a> {
    /// Fingerprint of each frontend's `tcp-request connection|session` rules, by name. Frontends without
    /// such rules have no entry.
    rules: HashMap<&'a str, u64>,
    /// The result of [`tracking`] for the same frontends.
    tracking: HashMap<&'a str, Option<u64>>,
}

impl<'a> Admission<'a> {
    pub(super) fn of(plan: &'a Plan) -> Self {
        let has_rules = |proxy: &&Proxy| {
            !proxy.tcp_request_connection.is_empty() || !proxy.tcp_request_session.is_empty()
        };
        let proxies = plan.config.proxies.iter().filter(|proxy| proxy.kind.is_frontend()).filter(has_rules);
        Self {
            tracking: proxies.clone().map(|proxy| (proxy.name.as_str(), tracking(plan, proxy))).collect(),
            rules: proxies.map(|proxy| (proxy.name.as_str(), rules(plan, proxy, |_| true))).collect(),
        }
    }

    /// Returns true if connections accepted by the `bind` line `old` may stay open after a reload replaces it
    /// with `new`. `self` belongs to the old configuration and `next` to the new one.
    ///
    /// Both lines must have the same TLS checks and `tcp-request connection|session` rules, and expect the
    /// same PROXY or NetScaler header.
    pub(super) fn carries_over(&self, old: &BindSpec, next: &Self, new: &BindSpec) -> bool {
        has_same_handshake(old, new) && self.rules.get(&*old.proxy) == next.rules.get(&*new.proxy)
    }

    /// Returns whether only such rules differ as can be evaluated again on an open connection.
    pub(super) fn may_readmit(&self, old: &BindSpec, next: &Self, new: &BindSpec) -> bool {
        let [before, after] = [self.tracking.get(&*old.proxy), next.tracking.get(&*new.proxy)]
            .map(|hash| hash.copied().unwrap_or(Some(0)));
        has_same_handshake(old, new) && before.is_some() && before == after
    }
}

fn has_same_handshake(old: &BindSpec, new: &BindSpec) -> bool {
    let prelude = |spec: &BindSpec| (spec.listener.accept_proxy, spec.listener.accept_netscaler);
    let same_tls = match (&old.listener.tls, &new.listener.tls) {
        (Some(old), Some(new)) => old.admits_like(new),
        (old, new) => old.is_none() && new.is_none(),
    };
    same_tls && prelude(old) == prelude(new)
}

/// Hashes the rules that decide which keys a connection tracks, or returns 0 if it tracks none. Returns `None` if the
/// rules do more than track, accept and refuse, or need a script or the socket.
fn tracking(plan: &Plan, proxy: &Proxy) -> Option<u64> {
    let all = || proxy.tcp_request_connection.iter().chain(&proxy.tcp_request_session);
    let tracks = |rule: &Rule| rule.action.name.starts_with("track-sc");
    let refuses = |rule: &Rule| matches!(rule.action.name, "reject" | "silent-drop");
    let text = rules_text(proxy, |_| true);
    let is_repeatable = all().all(|rule| tracks(rule) || refuses(rule) || rule.action.name == "accept")
        && !text.contains("lua.")
        && !text.contains("\"fc");
    is_repeatable.then(|| if all().any(tracks) { rules(plan, proxy, |rule| !refuses(rule)) } else { 0 })
}

/// Returns the text of the `selected` connection and session rules, and of their ACLs.
fn rules_text(proxy: &Proxy, selected: impl Fn(&Rule) -> bool) -> String {
    let lists = [&proxy.tcp_request_connection, &proxy.tcp_request_session];
    let text = canonical_text(&lists.map(|list| Vec::from_iter(list.iter().filter(|rule| selected(rule)))));
    let acls: Vec<_> = proxy.acls.iter().filter(|acl| text.contains(&format!("{:?}", acl.name))).collect();
    text + &canonical_text(&acls)
}

/// Hashes a frontend's `tcp-request connection|session` rules together with everything that they reference,
/// so that a reload can detect a change and close the connections accepted under the old rules.
///
/// References are found by searching the rules' text for names. A false match is safe: at worst,
/// connections are closed needlessly.
fn rules(plan: &Plan, proxy: &Proxy, selected: impl Fn(&Rule) -> bool) -> u64 {
    let text = rules_text(proxy, selected);
    let mentions = |text: &str, name: &str| text.contains(&name.escape_debug().to_string());
    let files = plan.references.iter().map(|list| list.origin());
    let mut files: Vec<_> =
        files.filter_map(|(file, _, content)| mentions(&text, file?).then_some((file, content))).collect();
    files.sort_unstable();
    // Hash the memory address of each stick table that the rules may use. Editing a `stick-table` line
    // creates a new table at a new address. The hash must then change, because existing connections still
    // track entries in the old table.
    let tables = plan
        .tables
        .all()
        .iter()
        .filter(|table| table.spec.name == proxy.name || mentions(&text, &table.spec.name));
    let tables: Vec<usize> = tables.map(|table| Arc::as_ptr(table).addr()).collect();
    let variables = text.contains("proc.").then_some(plan.variables.config_hash);
    // Every reload can change what a script decides, and with `reload-state file` what a variable holds.
    let is_volatile = text.contains("lua.") || variables.is_some() && !keeps_changes(&plan.config);
    let generation = is_volatile.then_some(plan.generation);
    // The reload may have discarded runtime edits.
    let edited = plan.references.iter().filter(|list| list.is_edited()).map(|list| list.origin());
    let edited = edited.filter(|(file, expression, _)| mentions(&text, file.unwrap_or(expression))).count();
    fingerprint(&(
        text.as_str(),
        files,
        tables,
        variables,
        named_environment(&plan.config, &text),
        generation,
        edited,
    ))
}
