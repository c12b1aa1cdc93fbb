//! Reports to `balance ewma` and `outlier-ejection` what a connection or a response head does not show about a
//! server.

use crate::model::exchange::Exchange;
use lb_wire::clock;

impl Exchange {
    /// Reports a failure after the response head, or after the connection in TCP mode, to the balancing algorithm.
    #[cold]
    pub(crate) fn revoke_success(&self) {
        if let (Some(backend), Some(server)) = (&self.backend, &self.server)
            && backend.balance.uses_latency()
        {
            server.latency.revoke_success(clock::millis());
        }
    }

    /// Like [`Self::revoke_success`], for a failure that the server's error counters omit.
    #[cold]
    pub(crate) fn count_late_failure(&self) {
        self.revoke_success();
        if let Some(server) = &self.server {
            server.count_other_failure();
        }
    }
}
