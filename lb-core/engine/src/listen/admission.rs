//! Decides whether existing client connections may stay open after a reload.
//!
//! TLS verification and `tcp-request connection|session` rules run only when a connection opens. If a reload
//! changes them, existing connections have not passed the new checks and must close, unless they can repeat them.
//! The same holds for the rules of a TCP frontend that relays to another frontend, and for rules that leave their
//! verdict in a `sess.` variable.
//!
//! To detect a change, each kind of check is hashed together with the ACLs and files that it depends on, and the hashes
//! of the old and the new configuration are compared. For example, after adding `tcp-request connection reject if
//! { src 192.0.2.1 }`, open connections are *readmitted*: they run the new rules, and close only if those reject them.

use haproxy_cfg_parser::model::{AclTest, Mode, Proxy, Rule, Test};
use haproxy_cfg_parser::pinned::{self, Pinned};
use lb_proxy::compile::{BindSpec, Plan};
use lb_proxy::model::plan::{Dependencies, DependencyIndex, Routes, connects};
use std::collections::{HashMap, HashSet};

/// The checks of one compiled configuration, by frontend.
pub(super) struct Admission<'a> {
    routes: Routes<'a>,
    frontends: HashMap<&'a str, (&'a Proxy, CheckHashes)>,
}

/// Hashes of a frontend's checks and of the ACLs and files that they read (`Dependencies::state`). A hash of 0 means
/// that the frontend has no check of that kind.
#[derive(Clone, Copy, Default)]
struct CheckHashes {
    /// The connection and session rules.
    rules: u64,
    /// The subset of `rules` that decides which stick-table keys a connection tracks. `None` if the rules cannot be run
    /// again on an open connection, because they do more than track, accept and reject, or need a script or the socket.
    tracking: Option<u64>,
    /// The sections on the frontend's routes that set `sess.` variables during requests.
    session_variables: u64,
    /// In `mode tcp`, the content rules and the routes.
    relay: u64,
}

/// Returns the checks of a single section, with only `session_variables` and `relay` set.
fn section_hashes(index: &DependencyIndex<'_>, proxy: &Proxy) -> CheckHashes {
    let mut checks = CheckHashes::default();
    if sets_session_variables(proxy) {
        checks.session_variables = index.of_message_handling(proxy).state;
    }
    if proxy.mode == Mode::Tcp {
        let routing = (&proxy.tcp_request_content, &proxy.use_backend, &proxy.default_backend);
        checks.relay = index.of(proxy, &routing).state;
    }
    checks
}

/// Combines the hashes of the checks that are present. Returns 0 if all are absent.
fn combine(hashes: impl Iterator<Item = u64>) -> u64 {
    let present: Vec<u64> = hashes.filter(|hash| *hash != 0).collect();
    if present.is_empty() { 0 } else { pinned::hash(&present) }
}

impl<'a> Admission<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        let index = DependencyIndex::new(plan);
        let routes = Routes::of(&plan.config);
        let proxies = || plan.config.proxies.iter().filter(|proxy| !proxy.disabled);
        let hashes: HashMap<_, _> = proxies()
            .map(|proxy| (&proxy.place, section_hashes(&index, proxy)))
            .filter(|(_, checks)| checks.session_variables != 0 || checks.relay != 0)
            .collect();

        let mut frontends = HashMap::new();
        for proxy in proxies().filter(|proxy| proxy.kind.is_frontend()) {
            // Most HTTP configurations have no such checks, and following 10,000 routes is slow.
            let backends = if hashes.is_empty() { Vec::new() } else { routes.backends(proxy) };
            let on_route = backends.into_iter().chain([proxy]);
            let on_route: Vec<_> = on_route.filter_map(|section| hashes.get(&section.place)).collect();
            let checks = CheckHashes {
                session_variables: combine(on_route.iter().map(|section| section.session_variables)),
                relay: combine(on_route.iter().map(|section| section.relay)),
                ..connection_rule_hashes(&index, proxy)
            };
            frontends.insert(proxy.name.as_str(), (proxy, checks));
        }
        Self { routes, frontends }
    }

    fn checks(&self, frontend: &str) -> CheckHashes {
        self.frontends
            .get(frontend)
            .map_or(CheckHashes { tracking: Some(0), ..CheckHashes::default() }, |known| known.1)
    }

    /// Returns true if connections accepted by the `bind` line `old` may stay open after a reload replaces it
    /// with `new`. `self` belongs to the old configuration and `next` to the new one.
    pub(super) fn has_unchanged_checks(&self, old: &BindSpec, next: &Self, new: &BindSpec) -> bool {
        let before = self.checks(&old.proxy);
        let after = next.checks(&new.proxy);
        has_same_handshake(old, new) && before.rules == after.rules && before.keeps_variables(&after)
    }

    /// Returns whether open connections can be checked by running the new rules on them, instead of being closed.
    pub(super) fn may_readmit(&self, old: &BindSpec, next: &Self, new: &BindSpec) -> bool {
        let before = self.checks(&old.proxy);
        let after = next.checks(&new.proxy);
        let has_same_keys = before.tracking.is_some() && before.tracking == after.tracking;
        has_same_handshake(old, new) && has_same_keys && before.keeps_variables(&after)
    }

    /// Returns the inner frontends to which an outer TCP frontend with changed checks relays, directly or indirectly.
    /// A TCP session has no safe point at which to close, but closing its connection at the inner frontend also ends
    /// it. `changed_handshakes` are the frontends whose TLS checks or PROXY settings have changed.
    pub(super) fn behind_changed_relays(
        &self,
        next: &Self,
        changed_handshakes: &HashSet<&str>,
    ) -> HashSet<&'a str> {
        let has_changed = |(proxy, before): &&(&Proxy, CheckHashes)| {
            let after = next.checks(&proxy.name);
            (before.rules, before.relay) != (after.rules, after.relay)
                || changed_handshakes.contains(&*proxy.name)
        };
        let mut pending = Vec::from_iter(self.frontends.values().filter(has_changed).map(|known| known.0));
        let mut found = HashSet::new();
        while let Some(outer) = pending.pop() {
            let relays = self.routes.backends(outer).into_iter().chain([outer]);
            for backend in relays.filter(|backend| backend.mode == Mode::Tcp && !backend.servers.is_empty()) {
                for &(inner, _) in self.frontends.values() {
                    if connects(backend, inner) && !found.contains(inner.name.as_str()) {
                        found.insert(inner.name.as_str());
                        pending.push(inner);
                    }
                }
            }
        }
        found
    }
}

impl CheckHashes {
    /// Returns whether the `sess.` variables that were set under these checks are valid under `next`.
    fn keeps_variables(&self, next: &Self) -> bool {
        self.session_variables == 0 || self.session_variables == next.session_variables
    }
}

/// Returns whether both lines have the same TLS checks, and expect the same PROXY or NetScaler header.
pub(super) fn has_same_handshake(old: &BindSpec, new: &BindSpec) -> bool {
    let expected_headers = |spec: &BindSpec| (spec.listener.accept_proxy, spec.listener.accept_netscaler);
    let same_tls = match (&old.listener.tls, &new.listener.tls) {
        (Some(old), Some(new)) => old.has_same_admission(new),
        (old, new) => old.is_none() && new.is_none(),
    };
    same_tls && expected_headers(old) == expected_headers(new)
}

fn sets_session_variables(proxy: &Proxy) -> bool {
    let rulesets = [
        &proxy.tcp_request_content,
        &proxy.tcp_response_content,
        &proxy.http_request,
        &proxy.http_response,
        &proxy.http_after_response,
    ];
    if proxy.acls.is_empty() && rulesets.iter().all(|rules| rules.is_empty()) {
        return false;
    }

    let actions = rulesets.into_iter().flatten().map(|rule| &rule.action);
    if names_session_variable(proxy, &Vec::from_iter(actions)) {
        return true;
    }

    // A converter in a condition can set a variable too.
    let conditions = rulesets.into_iter().flatten().filter_map(|rule| rule.condition.as_ref());
    let terms = conditions.flat_map(|condition| condition.any_of.iter().flatten());
    let anonymous = terms.filter_map(|term| match &term.test {
        Test::Anonymous(test) => Some(test),
        Test::Named(_) => None,
    });
    let tests: Vec<&AclTest> = anonymous.chain(proxy.acls.iter().map(|acl| &acl.test)).collect();
    let mut converters = tests.iter().flat_map(|test| &test.expr.converters);
    converters.any(|call| call.name == "set-var") && names_session_variable(proxy, &tests)
}

fn names_session_variable(proxy: &Proxy, part: &dyn Pinned) -> bool {
    Dependencies::in_section(proxy, part).words.iter().any(|word| word.starts_with("sess."))
}

/// Returns the checks with only `rules` and `tracking` set.
fn connection_rule_hashes(index: &DependencyIndex<'_>, proxy: &Proxy) -> CheckHashes {
    let lists = [&proxy.tcp_request_connection, &proxy.tcp_request_session];
    let all = || lists.into_iter().flatten();
    if all().next().is_none() {
        return CheckHashes { tracking: Some(0), ..CheckHashes::default() };
    }

    let tracks = |rule: &Rule| rule.action.name.starts_with("track-sc");
    let refuses = |rule: &Rule| matches!(rule.action.name, "reject" | "silent-drop");
    let rules = index.of(proxy, &lists);
    // The `fc_*` fetches read the socket, which is not available when the rules are repeated.
    let is_repeatable = all().all(|rule| tracks(rule) || refuses(rule) || rule.action.name == "accept")
        && !rules.has_script()
        && !rules.words.iter().any(|word| word.starts_with("fc"));

    // Refusing rules do not affect the keys that an admitted connection tracks, so they are left out of this hash.
    let tracking = || {
        let kept = lists.map(|list| Vec::from_iter(list.iter().filter(|rule| !refuses(rule))));
        if all().any(tracks) { index.of(proxy, &kept).state } else { 0 }
    };
    CheckHashes { rules: rules.state, tracking: is_repeatable.then(tracking), ..CheckHashes::default() }
}

#[cfg(test)]
mod tests {
    use super::sets_session_variables;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    #[test]
    fn actions_and_converters_set_session_variables() {
        for (line, expected) in [
            ("http-request set-var(sess.a) path", true),
            ("http-request deny if { path,set-var(sess.a) -m found }", true),
            ("acl stored path,set-var(sess.a) -m found", true),
            ("http-request deny if { path,set-var(txn.a) -m found }", false),
            ("http-request deny if { var(sess.a) -m found }", false),
        ] {
            let text = format!("backend b\n mode http\n {line}\n");
            let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
            assert_eq!(sets_session_variables(&config.proxies[0]), expected, "{line}");
        }
    }
}
