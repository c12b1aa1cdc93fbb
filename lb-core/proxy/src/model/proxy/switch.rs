//! Content switching: evaluation of `use_backend` and `use-server` rules.

use super::{Backend, Frontend, SwitchTarget, UseServer};
use crate::model::acl::selector::{self, Walk};
use crate::model::exchange::Exchange;
use crate::model::server::Server;
use haproxy_cfg_parser::model::Mode;
use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

impl Frontend {
    /// Returns the backends named by `default_backend` and by the `use_backend` rules with a constant name.
    pub fn fixed_backends(&self) -> impl Iterator<Item = &Arc<Backend>> {
        let named = self.switching.iter().filter_map(|switch| match &switch.target {
            SwitchTarget::Fixed(backend, _) => backend.get(),
            SwitchTarget::Computed(_) => None,
        });
        named.chain(self.default_backend.get())
    }

    /// Returns whether a `use_backend` rule has a computed name, and so may select any backend.
    pub fn has_computed_backend(&self) -> bool {
        self.switching.iter().any(|switch| matches!(switch.target, SwitchTarget::Computed(_)))
    }

    /// Returns the backend of the first matching `use_backend` rule, or else the default backend.
    pub fn switch(&self, exchange: &Exchange) -> Option<Arc<Backend>> {
        let selector = self.switch_selector.as_deref();
        let mut walk = Walk::default();
        let mut next = 0;
        while let Some(position) = selector::next(selector, next, self.switching.len(), &mut walk, exchange) {
            next = position + 1;
            let Some(switch) = self.switching.get(position) else { break };
            match &switch.condition {
                Some(condition) if !condition.holds(exchange) => continue,
                Some(_) => {}
                None => self.record_unconditional(position, exchange),
            }

            match &switch.target {
                SwitchTarget::Fixed(backend, _) => match backend.get() {
                    Some(backend) if self.may_select(backend, exchange) => return Some(Arc::clone(backend)),
                    // The backend is unpublished or disabled.
                    _ => continue,
                },
                SwitchTarget::Computed(format) => {
                    let name = format.text(exchange);
                    let name = String::from_utf8_lossy(&name);
                    let Some(backends) = self.backends.get() else { break };
                    match backends.find(&name) {
                        // The name may come from the client, which must not reach an SPOE agent.
                        Some(backend) if backend.mode == Mode::Other("spop") => break,
                        Some(backend) if self.may_select(&backend, exchange) => return Some(backend),
                        Some(_) => continue,
                        None if backends.is_disabled(&name) => continue,
                        // An unknown name selects the default backend.
                        None => break,
                    }
                }
            }
        }

        self.record_unconditional(self.switching.len(), exchange);
        self.default_backend.get().filter(|backend| self.may_select(backend, exchange)).cloned()
    }

    /// Records that the exchange has reached the line at `position` in `switch_places`. Conditions record themselves.
    #[inline]
    fn record_unconditional(&self, position: usize, exchange: &Exchange) {
        if let Some(recorder) = &exchange.recorder
            && let Some(place) = self.switch_places.get(position)
        {
            recorder.reach(place);
        }
    }
}

impl Backend {
    /// Returns the server of the first matching `use-server` rule whose server is up. A computed name that no server has
    /// ends the search, as in HAProxy.
    pub(crate) fn server_by_rules(&self, exchange: &Exchange) -> Option<Arc<Server>> {
        let selector = self.server_selector.as_deref();
        let mut walk = Walk::default();
        let mut next = 0;
        while let Some(position) = selector::next(selector, next, self.use_server.len(), &mut walk, exchange)
        {
            next = position + 1;
            let Some(UseServer { condition, target }) = self.use_server.get(position) else { break };
            if condition.as_ref().is_some_and(|condition| !condition.holds(exchange)) {
                continue;
            }

            let server = match target {
                Ok(server) => Arc::clone(server),
                Err(format) => {
                    let name = format.text(exchange);
                    self.servers.load().iter().find(|server| server.name.as_bytes() == name).cloned()?
                }
            };
            if server.is_up_or_in_panic() || self.uses_down_servers(exchange) {
                return Some(server);
            }
        }
        None
    }

    /// Adds to `hash` the names of the servers of all matching `use-server` rules, whatever their health.
    fn hash_server_rules(&self, mut hash: u64, exchange: &Exchange) -> u64 {
        let selector = self.server_selector.as_deref();
        let mut walk = Walk::default();
        let mut next = 0;
        while let Some(position) = selector::next(selector, next, self.use_server.len(), &mut walk, exchange)
        {
            next = position + 1;
            let Some(UseServer { condition, target }) = self.use_server.get(position) else { break };
            if condition.as_ref().is_some_and(|condition| !condition.holds(exchange)) {
                continue;
            }

            hash = match target {
                Ok(server) => xxh3_64_with_seed(server.name.as_bytes(), hash),
                Err(format) => {
                    let name = format.text(exchange);
                    if !self.servers.load().iter().any(|server| server.name.as_bytes() == name) {
                        break;
                    }
                    xxh3_64_with_seed(&name, hash)
                }
            };
        }
        hash
    }
}

/// Identifies the backend and the servers that the switching rules have selected for a request. It is the same after a
/// reload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteId(u64);

impl RouteId {
    /// Returns the route of the requests that rules have rewritten to `url`.
    #[must_use]
    pub fn rewritten_to(self, url: &[u8]) -> Self {
        Self(xxh3_64_with_seed(url, self.0))
    }

    /// Returns the route of the requests that have arrived over TLS.
    #[must_use]
    pub fn over_tls(self) -> Self {
        Self(!self.0)
    }

    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_ne_bytes()
    }
}

impl Exchange {
    /// Returns the route of the request. Returns `None` if there is no backend, or if an application's hooks decide on
    /// the request while it is forwarded.
    #[doc(hidden)]
    pub fn route(&mut self) -> Option<RouteId> {
        let backend = self.backend.as_ref()?;
        if backend.engine().is_some_and(|engine| engine.has_hooks()) {
            return None;
        }
        let hash = xxh3_64(backend.name.as_bytes());
        if backend.use_server.is_empty() {
            return Some(RouteId(hash));
        }

        // A trace shows the rules once, when they select the server.
        let recorder = self.recorder.take();
        let hash = backend.hash_server_rules(hash, self);
        self.recorder = recorder;
        Some(RouteId(hash))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::testing::{exchange, http_frontend};

    #[test]
    fn use_server_skips_the_rule_of_a_server_that_is_down() {
        for (target, expected) in
            [("down", Some("up")), ("%[str(down)]", Some("up")), ("%[str(unknown)]", None)]
        {
            let frontend = http_frontend(&format!(
                "use-server {target} if TRUE
                use-server up if TRUE
                server down 127.0.0.1:1 disabled
                server up 127.0.0.1:2"
            ));
            let exchange = exchange(frontend.clone(), b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");

            let server = frontend.default_backend.get().unwrap().server_by_rules(&exchange);
            assert_eq!(server.as_ref().map(|server| server.name.as_str()), expected, "{target}");
        }
    }
}
