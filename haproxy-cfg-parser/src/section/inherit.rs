//! Inheritance of settings from a `defaults` section (manual 4).

use crate::model::rule::Kind;
use crate::model::{Acl, Mode, NamedDefaults, Place, Proxy, ProxyKind, Test};
use crate::value;
use std::collections::HashSet;

impl NamedDefaults {
    /// Creates a backend without servers from this `defaults` section. Used by the runtime API's
    /// `add backend` command (management guide 9.3).
    ///
    /// # Errors
    /// Returns a message if `name` is invalid or the section has frontend-only rules or captures.
    pub fn backend(&self, name: &str, mode: Option<Mode>) -> Result<Proxy, String> {
        if let Some(c) = value::invalid_name_char(name) {
            return Err(format!("character '{c}' is not permitted in backend name '{name}'."));
        }
        let base = &self.base;
        let has_frontend_rules =
            !base.tcp_request_connection.is_empty() || !base.tcp_request_session.is_empty();
        if has_frontend_rules || (self.frontend && base.has_rules()) {
            return Err(format!("Defaults section '{}' has frontend-only rules.", self.name));
        }
        if !(base.request_slots.is_empty() && base.response_slots.is_empty()) {
            return Err(format!("Defaults section '{}' has captures, which are frontend-only.", self.name));
        }

        let mut proxy = Proxy::clone(base);
        inherit(&mut proxy, ProxyKind::Backend, false, self.place.clone());
        name.clone_into(&mut proxy.name);
        if let Some(mode) = mode {
            proxy.mode = mode;
        }
        Ok(proxy)
    }
}

/// Prepares the settings that a new section inherits. `proxy` is a copy of the `defaults` section. This
/// function sets its `kind` and `place`, and clears the settings that are not inherited.
pub(super) fn inherit(proxy: &mut Proxy, kind: ProxyKind, is_defaults: bool, place: Place) {
    proxy.kind = kind;
    proxy.place = place;
    proxy.id = None;
    proxy.description = None;
    proxy.ignore_uninherited_settings();
    if is_defaults {
        // When one `defaults` section inherits from another, rules and ACLs are not passed on.
        for ruleset in Kind::ALL {
            proxy.ruleset_mut(ruleset).clear();
        }
        proxy.acls.clear();
        return;
    }

    namespace_acls(proxy);
    if !kind.is_frontend() {
        proxy.tcp_request_connection.clear();
        proxy.tcp_request_session.clear();
        proxy.default_backend = None;
        proxy.monitor_uri = None;
    }
    if !kind.is_backend() {
        proxy.tcp_response_content.clear();
    }
}

/// Renames the ACLs inherited from `defaults`, so that only rules from `defaults` can reference them. The new
/// names contain spaces, so they cannot clash with the ACLs that the proxy declares.
fn namespace_acls(proxy: &mut Proxy) {
    if proxy.acls.is_empty() {
        return;
    }

    let names: HashSet<String> = proxy.acls.iter().map(|acl| acl.name.clone()).collect();
    let defaults = proxy.name.clone();
    let qualified = |name: &str| format!("defaults {defaults} {name}");
    for Acl { name, .. } in &mut proxy.acls {
        *name = qualified(name);
    }

    for ruleset in Kind::ALL {
        let conditions = proxy.ruleset_mut(ruleset).iter_mut().filter_map(|rule| rule.condition.as_mut());
        for term in conditions.flat_map(|condition| &mut condition.any_of).flatten() {
            if let Test::Named(name) = &mut term.test
                && names.contains(name)
            {
                *name = qualified(name);
            }
        }
    }
}
