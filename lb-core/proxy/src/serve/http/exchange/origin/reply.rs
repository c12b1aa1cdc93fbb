//! Local replies: error pages, the responses of rules, `monitor-uri` and `redir`.

use crate::base::http::location::keep_on_site;
use crate::base::http::message::Message;
use crate::base::table::Event;
use crate::model::exchange::{Cause, Phase};
use crate::model::rule::{Reply, error_reply};
use crate::serve::http::exchange::{Run, Stop};
use crate::upstream::selection::NoConnection;
use std::sync::Arc;

impl Run<'_> {
    /// Sets the termination state and selects the error page for `status`, honouring `errorfile`.
    pub(crate) fn fail(&mut self, cause: Cause, phase: Phase, status: u16) -> Stop {
        self.terminate(cause, phase);
        Stop::Reply(error_reply(&self.exchange, status))
    }

    /// Counts and selects the response that a rule produced, such as `http-request deny` or `return`.
    pub(crate) fn reply(&mut self, reply: Reply) -> Stop {
        self.enter_upgrade_backend();
        if reply.denied {
            self.capture_cookie();
            if reply.phase != Phase::Headers {
                self.read_denied_cookie();
            }
            self.count_denied(reply.phase);
            if reply.phase != Phase::Headers {
                self.exchange.count_tracked(&[(Event::Error, 1)]);
            }
        } else if self.exchange.backend.is_none() && reply.phase != Phase::Headers {
            self.exchange.frontend.stats.counters.mine().intercepted.inc();
        }
        self.terminate(reply.cause, reply.phase);
        self.decide_keep_alive();
        Stop::Reply(reply.message)
    }

    /// Returns whether the request targets `monitor-uri`.
    #[inline(always)]
    pub(crate) fn is_monitor(&self) -> bool {
        let request = &self.exchange.request;
        let monitored = |uri: &[u8]| request.target() == uri || request.path_and_query() == uri;
        self.exchange.frontend.monitor_uri.as_deref().is_some_and(monitored)
    }

    /// Responds to a `monitor-uri` request with 200, or 503 if a `monitor fail` condition matches.
    pub(crate) fn reply_to_monitor(&mut self) -> Stop {
        let frontend = self.frontend;
        let failed = frontend.monitor_fail.iter().any(|condition| condition.holds(&self.exchange));
        if self.exchange.take_failure(None) {
            return self.fail(Cause::Proxy, Phase::Request, 500);
        }
        // Disable logging, like `set-log-level silent`.
        self.exchange.log_level = Some(None);
        self.decide_keep_alive();
        frontend.stats.counters.mine().intercepted.inc();
        self.fail(Cause::Local, Phase::Request, if failed { 503 } else { 200 })
    }

    /// Redirects the client to the selected server's `redir` prefix.
    pub(super) fn redirect_to_server(&mut self) -> Stop {
        let prefix = self.exchange.server.as_ref().and_then(|server| server.config.redir.as_deref());
        let prefix = prefix.filter(|prefix| *prefix != b"/").unwrap_or_default();
        let mut location = [prefix, self.exchange.request.path_and_query()].concat();
        if prefix.is_empty() {
            keep_on_site(&mut location);
        }
        let message =
            Message::new(302).header("cache-control", "no-cache").body("").header("location", location);
        let (cause, phase) = NoConnection::Redirected.termination();
        self.terminate(cause, phase);
        Stop::Reply(Arc::new(message))
    }
}
