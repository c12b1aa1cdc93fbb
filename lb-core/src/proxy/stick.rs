//! Stickiness: servers that tables remember by keys of requests and responses (manual 4.2 "stick match", "stick on").

use super::Backend;
use crate::acl::Condition;
use crate::exchange::Exchange;
use crate::plan::Context;
use crate::sample::{Expr, Place, Sample};
use crate::server::Server;
use crate::table::{Data, Entry, Key, Table, of_sample, sample_type};
use haproxy_cfg_parser::model::{self, Mode, StickKind, StickRule};
use std::collections::HashSet;
use std::sync::Arc;

/// Tables in which one exchange may have its server remembered, as in HAProxy.
const MAX_STORES: usize = 8;

/// A compiled `stick` line.
#[derive(Debug)]
pub struct Stick {
    kind: StickKind,
    key: Expr,
    table: Arc<Table>,
    condition: Option<Condition>,
}

impl Stick {
    /// Compiles the `stick` lines of a backend, and reports those beyond [`MAX_STORES`].
    pub(crate) fn compile_all(proxy: &model::Proxy, context: &mut Context<'_>) -> Vec<Self> {
        let tables = |is_counted: fn(&StickRule) -> bool| {
            let stores = proxy.stick.iter().filter(|rule| rule.kind != StickKind::Match && is_counted(rule));
            stores.map(|rule| rule.table.as_ref().unwrap_or(&proxy.name)).collect::<HashSet<_>>().len()
        };
        let text = format!(
            "Proxy '{}': one request can be stored in at most {MAX_STORES} stick-tables.",
            proxy.name
        );
        if tables(|rule| rule.condition.is_none()) > MAX_STORES {
            context.error(&proxy.place, text);
        } else if tables(|_| true) > MAX_STORES {
            context.warning(&proxy.place, text);
        }
        proxy.stick.iter().filter_map(|rule| Self::compile(rule, proxy, context)).collect()
    }
    /// Compiles a line; on errors, records them and gives none.
    pub(crate) fn compile(rule: &StickRule, proxy: &model::Proxy, context: &mut Context<'_>) -> Option<Self> {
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
        let holds = self.condition.as_ref().is_none_or(|condition| condition.holds(exchange));
        let sample: Option<Sample<'_>> = if holds { self.key.eval(exchange) } else { None };
        of_sample(&self.table.spec, sample?)
    }

    /// Has the table remember the exchange's server in the end, unless an earlier line does.
    fn note(&self, key: Key, exchange: &mut Exchange) {
        if exchange.sticky.len() < MAX_STORES {
            exchange.sticky.push((Arc::clone(&self.table), key));
        }
    }
}

fn is_noted(table: &Arc<Table>, exchange: &Exchange) -> bool {
    exchange.sticky.iter().any(|(noted, _)| Arc::ptr_eq(noted, table))
}

impl Backend {
    /// The server that the request is bound to: the one that it has by other means, else the one that a table remembers. What
    /// is to be remembered of the request is noted.
    #[inline]
    pub(crate) fn stuck_server(
        &self,
        direct: Option<Arc<Server>>,
        exchange: &mut Exchange,
    ) -> Option<Arc<Server>> {
        if self.stick.is_empty() { direct } else { self.look_up(direct, exchange) }
    }

    fn look_up(&self, mut direct: Option<Arc<Server>>, exchange: &mut Exchange) -> Option<Arc<Server>> {
        for rule in self.stick.iter().filter(|rule| rule.kind != StickKind::StoreResponse) {
            if is_noted(&rule.table, exchange) {
                continue;
            }
            let Some(key) = rule.key(exchange) else { continue };
            if matches!(rule.kind, StickKind::Match | StickKind::On)
                && let Some(entry) = rule.table.find(&key)
            {
                direct = direct.or_else(|| self.remembered(&rule.table, &entry));
                rule.table.touch(&entry);
            }
            if rule.kind != StickKind::Match {
                rule.note(key, exchange);
            }
        }
        direct
    }

    /// The server that an entry names, if it may be used.
    fn remembered(&self, table: &Table, entry: &Entry) -> Option<Arc<Server>> {
        let servers = self.servers.load();
        let named = table.server(entry).and_then(|name| {
            let found = servers.iter().find(|server| match table.spec.by_address {
                true => server.address().to_string() == *name,
                false => server.name == *name,
            });
            found.cloned()
        });
        let by_id = || {
            let id = table.read(entry, Data::ServerId, 0)?;
            servers.iter().find(|server| u64::from(server.id) == id).cloned()
        };
        named.or_else(by_id).filter(|server| server.usable() || self.options.persist)
    }

    /// Tables remember servers by what they answer.
    pub(crate) fn sticks_to_answers(&self) -> bool {
        self.stick.iter().any(|rule| rule.kind == StickKind::StoreResponse)
    }

    /// Has tables remember the server that has answered.
    #[inline]
    pub(crate) fn remember(&self, exchange: &mut Exchange) {
        if !self.stick.is_empty() {
            self.store(exchange);
        }
    }

    fn store(&self, exchange: &mut Exchange) {
        for rule in self.stick.iter().filter(|rule| rule.kind == StickKind::StoreResponse) {
            if !is_noted(&rule.table, exchange)
                && let Some(key) = rule.key(exchange)
            {
                rule.note(key, exchange);
            }
        }
        let noted = std::mem::take(&mut exchange.sticky);
        let Some(server) = &exchange.server else { return };
        let words = server.config.others.iter().rev().map(|(name, _)| *name);
        if words.into_iter().find(|name| matches!(*name, "stick" | "non-stick")) == Some("non-stick") {
            return;
        }
        for (table, key) in noted {
            let Some(entry) = table.enter(&key) else { continue };
            match table.spec.by_address {
                true => table.bind(&entry, &server.address().to_string(), server.id),
                false => table.bind(&entry, &server.name, server.id),
            }
        }
    }
}
