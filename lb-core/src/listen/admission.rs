//! Decides whether existing client connections may stay open after a reload.
//!
//! TLS verification and `tcp-request connection|session` rules run only when a connection opens. If a reload
//! changes them, existing connections have not passed the new checks and must close.

use crate::compile::{BindSpec, Plan};
use crate::plan::{canonical_text, fingerprint, keeps_changes, named_environment};
use haproxy_cfg_parser::model::Proxy;
use std::collections::HashMap;
use std::sync::Arc;

/// Fingerprints of the `tcp-request connection|session` rules of one compiled configuration.
pub(super) struct Admission<'a> {
    /// Fingerprint of each frontend's `tcp-request connection|session` rules, by name. Frontends without
    /// such rules have no entry.
    rules: HashMap<&'a str, u64>,
}

impl<'a> Admission<'a> {
    pub(super) fn of(plan: &'a Plan) -> Self {
        let has_rules = |proxy: &&Proxy| {
            !proxy.tcp_request_connection.is_empty() || !proxy.tcp_request_session.is_empty()
        };
        let proxies = plan.config.proxies.iter().filter(|proxy| proxy.kind.is_frontend()).filter(has_rules);
        Self { rules: proxies.map(|proxy| (proxy.name.as_str(), rules(plan, proxy))).collect() }
    }

    /// Returns true if connections accepted by the `bind` line `old` may stay open after a reload replaces it
    /// with `new`. `self` belongs to the old configuration and `next` to the new one.
    ///
    /// Both lines must have the same TLS checks and `tcp-request connection|session` rules, and expect the
    /// same PROXY or NetScaler header.
    pub(super) fn carries_over(&self, old: &BindSpec, next: &Self, new: &BindSpec) -> bool {
        let prelude = |spec: &BindSpec| (spec.listener.accept_proxy, spec.listener.accept_netscaler);
        let same_tls = match (&old.listener.tls, &new.listener.tls) {
            (Some(old), Some(new)) => old.admits_like(new),
            (old, new) => old.is_none() && new.is_none(),
        };
        same_tls && prelude(old) == prelude(new) && self.rules.get(&*old.proxy) == next.rules.get(&*new.proxy)
    }
}

/// Hashes a frontend's `tcp-request connection|session` rules together with everything that they reference,
/// so that a reload can detect a change and close the connections accepted under the old rules.
///
/// References are found by searching the rules' text for names. A false match is safe: at worst,
/// connections are closed needlessly.
fn rules(plan: &Plan, proxy: &Proxy) -> u64 {
    let mut text = canonical_text(&(&proxy.tcp_request_connection, &proxy.tcp_request_session));
    let mentions = |text: &str, name: &str| text.contains(&name.escape_debug().to_string());
    let acls: Vec<_> = proxy.acls.iter().filter(|acl| text.contains(&format!("{:?}", acl.name))).collect();
    text += &canonical_text(&acls);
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
