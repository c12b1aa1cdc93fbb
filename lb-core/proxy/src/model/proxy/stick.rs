//! Session persistence through stick tables, which map request or response keys to servers (HAProxy
//! manual 4.2, `stick match` and `stick on`).

use super::Backend;
use crate::base::sample::Place;
use crate::base::table::{Data, Entry, Key, Table, of_sample, sample_type};
use crate::model::acl::Condition;
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::Expr;
use crate::model::server::Server;
use haproxy_cfg_parser::model::{self, Mode, StickKind, StickRule};
use haproxy_cfg_parser::setting;
use std::sync::Arc;

/// A compiled `stick` line.
#[derive(Debug)]
pub struct Stick {
    kind: StickKind,
    key: Expr,
    table: Arc<Table>,
    condition: Option<Condition>,
}

impl Stick {
    /// Compiles a backend's `stick` rules.
    pub(crate) fn compile_all(proxy: &model::Proxy, context: &mut Context<'_>) -> Vec<Self> {
        proxy.stick.iter().filter_map(|rule| Self::compile(rule, proxy, context)).collect()
    }

    /// Compiles one `stick` rule. On failure, records the errors in `context` and returns `None`.
    fn compile(rule: &StickRule, proxy: &model::Proxy, context: &mut Context<'_>) -> Option<Self> {
        let place = match rule.kind {
            StickKind::StoreResponse if proxy.mode == Mode::Http => Place::HttpResponse,
            StickKind::StoreResponse => Place::TcpResponse,
            _ => Place::HttpRequestBackend,
        };
        let key = Expr::compile(&rule.key, context, place)?;
        let condition = match &rule.condition {
            Some(condition) => Some(Condition::compile(condition, context, place)?),
            None => None,
        };

        let name = rule.table.as_ref().unwrap_or(&proxy.name);
        let Some(table) = context.tables.get(name) else {
            context.alert(format!("Proxy '{}': unable to find stick-table '{name}'.", proxy.name));
            return None;
        };
        if !key.output().casts_to(sample_type(table.spec.key)) {
            let text = format!(
                "Proxy '{}': type of fetch not usable with type of stick-table '{name}'.",
                proxy.name
            );
            context.alert(text);
            return None;
        }
        Some(Self { kind: rule.kind, key, table, condition })
    }

    fn key(&self, exchange: &Exchange) -> Option<Key> {
        if let Some(condition) = &self.condition
            && !condition.holds(exchange)
        {
            return None;
        }
        of_sample(&self.table.spec, self.key.eval(exchange)?)
    }

    /// Remembers `key` for a later write to the stick table. Once the request's server has responded, that
    /// server is stored under the key.
    fn queue_store(&self, key: Key, exchange: &mut Exchange) {
        exchange.sticky.push((Arc::clone(&self.table), key));
    }
}

fn is_queued(table: &Arc<Table>, stores: &[(Arc<Table>, Key)]) -> bool {
    stores.iter().any(|(queued, _)| Arc::ptr_eq(queued, table))
}

impl Backend {
    /// Applies the `stick` rules to a request. Returns `assigned` if a server has already been chosen, and
    /// otherwise the server found in a stick table. Also saves the request's keys, so that its server can be
    /// stored under them later.
    #[inline]
    pub(crate) fn sticky_server(
        &self,
        assigned: Option<Arc<Server>>,
        exchange: &mut Exchange,
    ) -> Option<Arc<Server>> {
        if self.stick.is_empty() { assigned } else { self.apply_request_stick_rules(assigned, exchange) }
    }

    fn apply_request_stick_rules(
        &self,
        mut assigned: Option<Arc<Server>>,
        exchange: &mut Exchange,
    ) -> Option<Arc<Server>> {
        for rule in self.stick.iter().filter(|rule| rule.kind != StickKind::StoreResponse) {
            // Only the first storing rule of a table applies, but every `stick match` does.
            if rule.kind != StickKind::Match && is_queued(&rule.table, &exchange.sticky) {
                continue;
            }
            let Some(key) = rule.key(exchange) else { continue };
            if matches!(rule.kind, StickKind::Match | StickKind::On)
                && let Some(entry) = rule.table.find(&key)
            {
                if assigned.is_none() {
                    assigned = self.stored_server(&rule.table, &entry, exchange);
                }
                rule.table.touch(&entry);
            }
            if rule.kind != StickKind::Match {
                rule.queue_store(key, exchange);
            }
        }
        assigned
    }

    /// Returns the server stored in an entry, if it may serve persistent sessions. A draining server may.
    fn stored_server(&self, table: &Table, entry: &Entry, exchange: &Exchange) -> Option<Arc<Server>> {
        let servers = self.servers.load();
        let has_key = |server: &Server, key: &str| {
            if table.spec.by_address { server.address().to_string() == key } else { server.name == key }
        };

        // The server's name or address takes precedence over its numeric ID.
        let by_key = table.server(entry).and_then(|key| servers.iter().find(|server| has_key(server, &key)));
        let server = match by_key {
            Some(server) => server,
            None => {
                let id = table.read(entry, Data::ServerId, 0)?;
                servers.iter().find(|server| u64::from(server.id) == id)?
            }
        };

        let may_serve = server.is_up_or_in_panic() || self.uses_down_servers(exchange);
        may_serve.then(|| Arc::clone(server))
    }

    /// Returns whether the backend has a `stick store-response` rule.
    pub(crate) fn has_store_response(&self) -> bool {
        self.stick.iter().any(|rule| rule.kind == StickKind::StoreResponse)
    }

    /// Stores the server that responded in the backend's stick tables.
    #[inline]
    pub(crate) fn store_sticky_server(&self, exchange: &mut Exchange) {
        if !self.stick.is_empty() {
            self.store(exchange);
        }
    }

    fn store(&self, exchange: &mut Exchange) {
        // A table takes one key from the response in addition to one from the request.
        let request_keys = exchange.sticky.len();
        for rule in self.stick.iter().filter(|rule| rule.kind == StickKind::StoreResponse) {
            if !is_queued(&rule.table, &exchange.sticky[request_keys..])
                && let Some(key) = rule.key(exchange)
            {
                rule.queue_store(key, exchange);
            }
        }

        let queued = std::mem::take(&mut exchange.sticky);
        let Some(server) = &exchange.server else { return };
        if server.config.has(setting::NON_STICK) {
            return;
        }

        for (table, key) in queued {
            let Some(entry) = table.enter(&key) else { continue };
            if table.spec.by_address {
                table.bind(&entry, &server.address().to_string(), server.id);
            } else {
                table.bind(&entry, &server.name, server.id);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use crate::testing::{exchange, http_frontend};
    use lb_wire::change::ServerState;
    use std::sync::Arc;

    /// Drain mode and weight 0 were checked on HAProxy 3.2.
    #[test]
    fn a_draining_server_keeps_its_sticky_clients() {
        let frontend = http_frontend(
            "stick-table type ip size 10
             stick on src
             server s 127.0.0.1:81",
        );
        let backend = frontend.default_backend.get().unwrap();
        let server = backend.servers.find("s").unwrap();
        let request = || exchange(Arc::clone(&frontend), b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        let sticks = || backend.sticky_server(None, &mut request()).is_some();

        let mut first = request();
        assert!(backend.sticky_server(None, &mut first).is_none());
        first.server = Some(Arc::clone(&server));
        backend.store_sticky_server(&mut first);
        assert!(sticks());

        server.administer(ServerState::Drain);
        assert!(sticks());

        server.administer(ServerState::Ready);
        server.set_weight(0);
        assert!(sticks());

        server.administer(ServerState::Maint);
        assert!(!sticks());
    }
}
