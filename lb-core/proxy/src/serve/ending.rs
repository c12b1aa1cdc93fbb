//! The early end of a request, tunnel or TCP session: its termination code in the log, and the abort counters.

use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::proxy::ProxyCounters;
use crate::model::server::KillStatus;
use lb_wire::net::Deadline;

/// An early end. The cause names the party and its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ending {
    pub(super) cause: Cause,
    pub(super) phase: Phase,
}

impl Ending {
    pub(super) fn new(cause: Cause, phase: Phase) -> Self {
        Self { cause, phase }
    }

    /// Returns the end of a session whose `deadline` has reported a kill.
    #[cold]
    pub(crate) fn forced(deadline: &Deadline, phase: Phase) -> Self {
        let cause = deadline.kill_reason().and_then(KillStatus::cause_of);
        Self::new(cause.unwrap_or(Cause::Killed), phase)
    }

    /// Returns whether a command, a stop or a server's state has ended the session. Neither peer is at fault then.
    fn is_forced(self) -> bool {
        matches!(self.cause, Cause::Killed | Cause::Down | Cause::Up)
    }

    /// Sets the termination state, unless an earlier end has done so.
    #[inline]
    pub(super) fn terminate(self, exchange: &mut Exchange) {
        let termination = &mut exchange.termination;
        if termination.cause == Cause::Normal {
            termination.cause = self.cause;
            termination.phase = self.phase;
        }
    }

    /// Sets the termination state of an interrupted transfer, and counts it in `cli_abrt` or `srv_abrt`.
    #[cold]
    pub(super) fn record(self, exchange: &mut Exchange) {
        self.terminate(exchange);
        if self.is_forced() {
            return;
        }

        let count = |counters: &ProxyCounters| match self.cause {
            Cause::Client | Cause::ClientTimeout => counters.cli_abrt.inc(),
            _ => counters.srv_abrt.inc(),
        };
        count(exchange.frontend.stats.counters.mine());
        exchange.session.listener.count(count);
        count_upstream(exchange, count);
    }
}

/// Applies `count` to the counters of the backend and the server, where they have been selected.
#[inline(always)]
pub(super) fn count_upstream(exchange: &Exchange, count: impl Fn(&ProxyCounters)) {
    if let Some(backend) = &exchange.backend {
        count(backend.stats.counters.mine());
    }
    if let Some(server) = &exchange.server {
        count(server.counters.mine());
    }
}
