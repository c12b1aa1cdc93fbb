//! Rarely used settings of frontends and backends. A proxy that uses none of them has no [`Extras`], so its
//! requests only pay for a null check.

use super::{Backend, Frontend};
use crate::model::acl::Condition;
use crate::model::connect::Engine;
use crate::model::exchange::Exchange;
use crate::model::log::{Format, Steps};
use haproxy_cfg_parser::model::LogForward;
use lb_wire::http::HeaderKey;
use std::sync::Arc;

/// The action of a `quic-initial` rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialAction {
    /// Starts the handshake.
    Accept,
    /// Ignores the datagram.
    Drop,
    /// Responds with `CONNECTION_REFUSED`.
    Reject,
    /// Validates the client's address first.
    Retry,
}

/// The rarely used settings of a frontend or backend.
#[derive(Debug, Default)]
pub struct Extras {
    /// `force-persist` and `ignore-persist` lines, in order.
    pub(crate) persist_rules: Vec<(Persist, Condition)>,
    /// Conditions of the `force-be-switch` lines.
    pub(crate) force_switch: Vec<Condition>,
    /// `quic-initial` lines, in order.
    pub(crate) quic_rules: Vec<(InitialAction, Option<Condition>)>,
    /// `http-send-name-header`: request header that receives the server's name.
    pub(crate) name_header: Option<HeaderKey>,
    /// `max-keep-alive-queue`: queue length at which `option prefer-last-server` gives up a full server.
    pub(crate) max_keep_alive_queue: Option<u32>,
    /// `log-format-sd`: format of the RFC 5424 structured data.
    pub(crate) structured_data: Option<Format>,
    /// `log-steps`: the steps at which the frontend logs.
    pub(crate) log_steps: Option<Steps>,
    /// The `log-forward` section that this frontend stands for.
    pub log_forward: Option<Box<LogForward>>,
    /// `max-session-srv-conns`: number of idle server connections that one client connection may keep.
    pub(crate) max_private_connections: Option<usize>,
    /// `option session-failover`: the VIPs from which sessions connect to their servers.
    pub(crate) failover_sources: Option<lb_wire::lease::Sources>,
    /// `option adaptive-lifo`: serve the newest requests of a long queue first.
    pub(crate) has_adaptive_lifo: bool,
    /// `option wait-for-server`: queue requests while no server is usable.
    pub(crate) waits_for_server: bool,
    /// `engine pingora`.
    pub(crate) engine: Option<Arc<dyn Engine>>,
    /// `option checkcache`: block cacheable responses that set a cookie.
    pub(crate) checks_cache: bool,
    /// Whether the configuration has a cache, and a response rule of this backend can withhold a response.
    pub(crate) may_refuse_responses: bool,
    /// `option http-drop-request-trailers` in a backend, `option http-drop-response-trailers` in a frontend.
    pub(crate) drops_trailers: bool,
    /// `be-unpublished`: switching rules skip the backend until `publish backend`.
    pub(crate) starts_unpublished: bool,
    /// The modules' observers. Those of a `listen` section belong to its frontend.
    pub(crate) observers: Vec<crate::model::module::Observer>,
}

/// How a request treats persistence, as decided by `force-persist` and `ignore-persist`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Persist {
    /// Follow persistence if its server is up.
    #[default]
    Normal,
    /// Follow persistence even if its server is down, and never redispatch.
    Forced,
    /// Neither read nor set the persistence cookie.
    Ignored,
}

impl Extras {
    /// Returns whether the section has `option session-failover`.
    pub fn has_session_failover(&self) -> bool {
        self.failover_sources.is_some()
    }

    /// Evaluates the `force-persist` and `ignore-persist` lines. The first match decides.
    pub(crate) fn persist(&self, exchange: &Exchange) -> Persist {
        let matched = self.persist_rules.iter().find(|(_, condition)| condition.holds(exchange));
        matched.map_or(Persist::Normal, |(persist, _)| *persist)
    }
}

impl Backend {
    /// Returns the engine that forwards requests in place of lb's own.
    #[inline]
    pub(crate) fn engine(&self) -> Option<&Arc<dyn Engine>> {
        self.extras.as_ref()?.engine.as_ref()
    }

    /// Returns whether a cache must keep what this backend's response rules need in order to refuse a hit.
    #[inline]
    pub fn may_refuse_responses(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.may_refuse_responses)
    }

    /// Returns whether the backend has `option wait-for-server`.
    #[inline]
    pub fn waits_for_server(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.waits_for_server)
    }

    /// Returns whether persistence may send `exchange` to a server that is down.
    #[inline]
    pub(crate) fn uses_down_servers(&self, exchange: &Exchange) -> bool {
        self.options.persist || exchange.persist == Persist::Forced
    }
}

impl Frontend {
    /// Returns whether this frontend's switching rules may select `backend` for `exchange`.
    #[inline]
    pub(crate) fn may_select(&self, backend: &Backend, exchange: &Exchange) -> bool {
        // A `listen` section can always use its own backend side.
        if backend.is_published() || backend.id == self.id {
            return true;
        }
        let Some(extras) = &self.extras else { return false };
        extras.force_switch.iter().any(|condition| condition.holds(exchange))
    }
}
