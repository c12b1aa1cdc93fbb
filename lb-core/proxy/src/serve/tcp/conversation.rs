//! Decides whether a TCP session or a tunnel serves its client, without knowing its protocol.
//!
//! A session is served when data from the server reaches the client. That counts at most once a second, so that long
//! sessions keep counting but do not outweigh the others. A session is lost if it ends without any such data, or if its
//! client's last data gets no answer although the client waits for one. If the client speaks TLS, the server's data
//! counts only once the client has continued the handshake.

use super::flow::{Flow, FlowProgress};
use crate::model::exchange::{Cause, Exchange};
use crate::model::proxy::deliveries::Delivery;
use crate::serve::delivery::{self, MIN_WAIT};
use lb_wire::clock;
use std::time::{Duration, Instant};

const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// Size of a TLS client's `Finished` message with the shortest cipher suites, which exceeds that of an alert.
const MIN_TLS_FINISHED_SIZE: u64 = 40;

pub(super) struct Conversation {
    /// The time from which data from the server counts again.
    next_count_at: Instant,
    /// The size of the client's TLS hello, once the server has responded to it. Otherwise 0.
    hello_size: u32,
    /// Whether the server has sent data before the client. That counts later, because it is an error in TLS.
    is_greeted: bool,
    is_answered: bool,
    /// Whether the latest data came from the client.
    is_asked: bool,
    /// Whether the client had waited for `MIN_WAIT` before its latest data or its EOF. Many protocols send a last
    /// message just before they close.
    has_waited: bool,
    /// Whether the end has been counted.
    is_concluded: bool,
}

/// The party that has ended a session, and what its client has sent.
#[derive(Clone, Copy)]
pub(super) struct Closure {
    pub(super) cause: Cause,
    /// The time of the client's latest data or EOF.
    pub(super) client_active_at: Instant,
    pub(super) client_bytes: u64,
    pub(super) is_tls: bool,
}

impl Conversation {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            next_count_at: now,
            hello_size: 0,
            is_greeted: false,
            is_answered: false,
            is_asked: false,
            has_waited: false,
            is_concluded: false,
        }
    }

    /// Returns whether the client may be waiting. At the start, it may be waiting for a greeting.
    #[inline]
    pub(super) fn is_pending(&self) -> bool {
        (self.is_asked || !self.is_answered) && !self.is_concluded
    }

    /// Records the client's data or EOF. `previous` is the time of its last activity before `now`.
    #[inline]
    pub(super) fn record_client(
        &mut self,
        progress: FlowProgress,
        previous: Instant,
        now: Instant,
        exchange: &mut Exchange,
    ) {
        if self.is_pending() {
            self.record_pause(progress, previous, now);
        }
        if progress.wrote {
            self.is_asked = true;
            delivery::set_awaited(exchange, true);
        }
    }

    #[inline(never)]
    fn record_pause(&mut self, progress: FlowProgress, previous: Instant, now: Instant) {
        let has_paused = now.saturating_duration_since(previous) >= MIN_WAIT;
        // The pause before the first message is the client's own.
        let is_own_pause = progress.wrote && !self.is_asked;
        self.has_waited = (has_paused && !is_own_pause) || (self.has_waited && !progress.wrote);
    }

    /// Records that data from the server has reached the client.
    #[inline]
    pub(super) fn record_answer(&mut self, client: &Flow, now: Instant, exchange: &mut Exchange) {
        self.is_asked = false;
        self.has_waited = false;
        delivery::set_awaited(exchange, false);
        if now >= self.next_count_at {
            self.count_answer(client, now, exchange);
        }
    }

    #[inline(never)]
    fn count_answer(&mut self, client: &Flow, now: Instant, exchange: &Exchange) {
        if client.bytes_read == 0 && !self.is_greeted {
            self.is_greeted = true;
            return;
        }
        if client.is_tls && !self.is_answered {
            if self.hello_size == 0 {
                self.hello_size = u32::try_from(client.bytes_read).unwrap_or(u32::MAX);
            }
            if !self.has_finished_handshake(client.bytes_read) {
                return;
            }
        }
        if self.is_answered {
            delivery::count_continued(exchange);
        } else {
            delivery::count(exchange, Delivery::Served, 0);
        }
        self.is_answered = true;
        self.next_count_at = now + COUNT_INTERVAL;
    }

    fn has_finished_handshake(&self, client_bytes: u64) -> bool {
        client_bytes >= u64::from(self.hello_size) + MIN_TLS_FINISHED_SIZE
    }

    /// Counts a client that has given up, although a server that hangs may keep the session open.
    #[cold]
    pub(super) fn record_half_close(&mut self, closure: Closure, exchange: &mut Exchange) {
        if closure.cause == Cause::Client && self.is_asked && self.has_waited(closure) {
            self.record_end(closure, exchange);
        }
    }

    /// Counts the end of a session that [`Self::is_pending`].
    #[cold]
    pub(super) fn record_end(&mut self, closure: Closure, exchange: &mut Exchange) {
        self.is_concluded = true;
        delivery::set_awaited(exchange, false);
        let result = if exchange.termination.cause == Cause::Proxy {
            Some(Delivery::Refused)
        } else if self.is_answered {
            self.last_message_result(closure)
        } else {
            let by_rule = exchange.server_connection.delivery;
            by_rule.or_else(|| self.unanswered_result(closure, exchange.server_connection.is_tunnel))
        };
        if let Some(result) = result {
            if !self.is_answered {
                exchange.server_connection.delivery = Some(result);
            }
            // A server may close or ignore a session because it does not understand the client.
            let is_loss = !matches!(result, Delivery::Served | Delivery::Unconfirmed);
            delivery::count(
                exchange,
                if is_loss { delivery::unless_stray(exchange, result) } else { result },
                0,
            );
        }
    }

    fn has_waited(&self, closure: Closure) -> bool {
        self.has_waited || clock::now().saturating_duration_since(closure.client_active_at) >= MIN_WAIT
    }

    /// Judges a session that has been served, but not after its client's last message. That message may need no answer,
    /// such as `QUIT` or an acknowledgement.
    fn last_message_result(&self, closure: Closure) -> Option<Delivery> {
        let is_stalled = match closure.cause {
            Cause::Client => self.has_waited(closure),
            Cause::Server => true,
            _ => false,
        };
        is_stalled.then_some(Delivery::Stalled)
    }

    /// Judges a session that has not been counted as served.
    fn unanswered_result(&self, closure: Closure, is_tunnel: bool) -> Option<Delivery> {
        if self.is_greeted {
            return Some(if closure.is_tls { Delivery::BadHandshake } else { Delivery::Served });
        }
        if self.hello_size > 0
            && let Some(result) = self.handshake_result(closure)
        {
            return Some(result);
        }

        let has_waited = self.has_waited(closure);
        if self.is_asked {
            return match closure.cause {
                Cause::Client if has_waited => Some(Delivery::Abandoned),
                Cause::Client | Cause::ClientTimeout => Some(Delivery::Unconfirmed),
                Cause::Server => Some(Delivery::BadResponse),
                Cause::ServerTimeout => Some(Delivery::Stalled),
                Cause::Proxy => Some(Delivery::Refused),
                _ => None,
            };
        }

        // Neither side has sent anything.
        match closure.cause {
            Cause::Server | Cause::Proxy => Some(Delivery::Refused),
            // The server has accepted the upgrade.
            Cause::Client | Cause::ClientTimeout | Cause::ServerTimeout if is_tunnel => {
                Some(Delivery::Served)
            }
            // The client may have expected a greeting. A probe leaves at once.
            Cause::Client if has_waited => Some(Delivery::Cancelled),
            _ => None,
        }
    }

    /// Judges a session that ends with its TLS handshake. Returns `None` if the handshake was not the cause.
    fn handshake_result(&self, closure: Closure) -> Option<Delivery> {
        let is_finished = self.has_finished_handshake(closure.client_bytes);
        match closure.cause {
            // One side has rejected the other's part.
            Cause::Client | Cause::Server if !is_finished => Some(Delivery::BadHandshake),
            // A client that only tests the handshake leaves before the server's session tickets.
            Cause::Client if !self.has_waited(closure) => Some(Delivery::Served),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELLO_SIZE: u32 = 300;

    fn silent() -> Conversation {
        Conversation::new(clock::now())
    }

    fn asked() -> Conversation {
        Conversation { is_asked: true, ..silent() }
    }

    fn closure(cause: Cause) -> Closure {
        // An activity in the future is never a wait, however slowly the test runs.
        let client_active_at = clock::now() + Duration::from_secs(3600);
        Closure { cause, client_active_at, client_bytes: u64::from(HELLO_SIZE), is_tls: false }
    }

    fn result(conversation: &Conversation, cause: Cause) -> Option<Delivery> {
        conversation.unanswered_result(closure(cause), false)
    }

    #[test]
    fn a_message_without_an_answer_is_never_served() {
        assert_eq!(result(&asked(), Cause::Server), Some(Delivery::BadResponse));
        assert_eq!(result(&asked(), Cause::ServerTimeout), Some(Delivery::Stalled));
        assert_eq!(result(&asked(), Cause::Client), Some(Delivery::Unconfirmed));
        let patient = Conversation { has_waited: true, ..asked() };
        assert_eq!(result(&patient, Cause::Client), Some(Delivery::Abandoned));
    }

    #[test]
    fn a_probe_does_not_count() {
        assert_eq!(result(&silent(), Cause::Client), None);
        assert_eq!(result(&silent(), Cause::Server), Some(Delivery::Refused));
        assert_eq!(silent().unanswered_result(closure(Cause::Client), true), Some(Delivery::Served));
    }

    #[test]
    fn a_greeting_serves_only_a_client_without_tls() {
        let greeted = Conversation { is_greeted: true, ..asked() };
        assert_eq!(result(&greeted, Cause::Client), Some(Delivery::Served));
        let tls = Closure { is_tls: true, ..closure(Cause::Client) };
        assert_eq!(greeted.unanswered_result(tls, false), Some(Delivery::BadHandshake));
    }

    #[test]
    fn a_handshake_needs_the_clients_finished_message() {
        let handshake = Conversation { hello_size: HELLO_SIZE, ..asked() };
        assert_eq!(result(&handshake, Cause::Client), Some(Delivery::BadHandshake));
        let client_bytes = u64::from(HELLO_SIZE) + MIN_TLS_FINISHED_SIZE;
        let finished = Closure { client_bytes, ..closure(Cause::Client) };
        assert_eq!(handshake.unanswered_result(finished, false), Some(Delivery::Served));
    }

    #[test]
    fn a_last_message_needs_no_answer_unless_its_client_waits() {
        assert_eq!(asked().last_message_result(closure(Cause::Client)), None);
        let patient = Conversation { has_waited: true, ..asked() };
        assert_eq!(patient.last_message_result(closure(Cause::Client)), Some(Delivery::Stalled));
    }
}
