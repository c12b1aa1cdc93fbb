//! Recognises a client that gives up, although its request continues.
//!
//! Without `option abortonclose`, a close does not end a request, because the client may have closed only its sending
//! side. Such a client closes as soon as it has sent the request. One that closes later has given up, which
//! `lb status`, `outlier-ejection` and `balance ewma` must learn before `timeout server` expires.

use super::Run;
use crate::model::proxy::deliveries::Delivery;
use crate::model::server::RequestKey;
use crate::serve::delivery;
use crate::upstream::judgement::record_abandoned;
use std::time::{Duration, Instant};

/// Time after the end of a request within which a close counts as a half-close.
pub(super) const MAX_HALF_CLOSE_DELAY: Duration = Duration::from_millis(500);

impl Run<'_> {
    /// Returns whether the client has closed, and [`Self::record_close`] is still due.
    #[inline]
    pub(super) fn has_new_close(&self) -> bool {
        self.client_half_closed && !self.is_close_recorded
    }

    /// Records the close of a client that has waited from `since` for a response head. `awaits_server` means that the
    /// selected server had to act next.
    #[cold]
    pub(super) fn record_close(&mut self, since: Instant, awaits_server: bool) {
        self.is_close_recorded = true;
        if since.elapsed() < MAX_HALF_CLOSE_DELAY {
            return;
        }
        if awaits_server
            && let Some(backend) = &self.exchange.backend
            && let Some(server) = &self.exchange.server
        {
            record_abandoned(backend, server, RequestKey::of(&self.exchange), since);
        }
        self.count_departure(delivery::of_departure(since));
    }

    /// Counts the request as lost now, instead of counting its result when it ends.
    pub(super) fn count_departure(&mut self, loss: Delivery) {
        let exchange = &mut self.exchange;
        exchange.server_connection.delivery = Some(loss);
        exchange.server_connection.is_abandoned = true;
        delivery::set_awaited(exchange, false);
        delivery::count(exchange, loss, 0);
    }
}
