//! Content rules, which are re-evaluated as data arrives until they reach a verdict (manual 4.2
//! "tcp-request content").
//!
//! The data under inspection is in `exchange.peeked`. A Lua action can queue further bytes there: `injected` for the
//! client, and `forwarded` for the server. A *checkpoint* lets the filters act or wait before the rules run.

use super::relay::Relay;
use super::session::TcpSession;
use super::wait::Source;
use crate::model::exchange::{Cause, Phase};
use crate::model::proxy::Backend;
use crate::model::proxy::deliveries::Delivery;
use crate::model::rule::{Ruleset, Verdict};
use lb_wire::net::{Buffer, Io};
use std::time::{Duration, Instant};

/// Outcome of a session's content rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inspected {
    /// The session continues in TCP mode.
    Passed,
    /// The session is upgraded to HTTP.
    Http,
    /// The session was rejected or handled by a service, and the counters are already updated.
    Ended,
}

impl TcpSession {
    /// Runs content rules on the client's data, waiting up to `delay` for more. If `reads_http` is set, the data is
    /// also parsed as an HTTP request, for the proxy's HTTP fetches.
    pub(super) async fn inspect(
        &mut self,
        rules: &Ruleset,
        delay: Option<Duration>,
        reads_http: bool,
    ) -> Inspected {
        if rules.is_empty() && !reads_http && !self.exchange.has_checkpoints() {
            return Inspected::Passed;
        }
        self.try_read_client();
        let Some(verdict) = self.run_rules(rules, delay, reads_http, &mut Source::Client).await else {
            if self.deadline.was_killed() {
                self.terminate(Cause::Killed, Phase::Done);
            } else {
                self.count_if_client_aborted();
            }
            return Inspected::Ended;
        };

        match verdict {
            Verdict::Continue | Verdict::Accept => Inspected::Passed,
            Verdict::Service(service) => {
                self.restore_forwarded();
                Box::pin(self.serve_applet(&service)).await;
                Inspected::Ended
            }
            Verdict::Http => Inspected::Http,
            // A script has ended the session.
            Verdict::Close => {
                self.terminate(Cause::Local, Phase::Request);
                Inspected::Ended
            }
            verdict => {
                if let Verdict::SilentDrop { ttl } = verdict {
                    self.io.close_silently(ttl);
                }
                self.refuse_request();
                Inspected::Ended
            }
        }
    }

    /// Runs response rules on the server's data, which is held back until the verdict. The client's
    /// data is still forwarded meanwhile.
    pub(super) async fn inspect_response(&mut self, backend: &Backend, relay: &mut Relay, server: &mut Io) {
        let rules = &backend.rules.tcp_response_content;
        let Some(peeked) = &mut self.exchange.peeked else { return };
        peeked.response = relay.down.flow.take_buffer();
        peeked.has_ended = false;
        relay.down.flow.is_paused = true;
        self.client.last_activity = Instant::now();

        let verdict =
            self.run_rules(rules, backend.response_delay, false, &mut Source::Server(relay, server)).await;
        if matches!(verdict, Some(Verdict::Continue | Verdict::Accept)) {
            backend.store_sticky_server(&mut self.exchange);
        }
        if let Some(peeked) = &mut self.exchange.peeked {
            relay.down.flow.put_back(std::mem::replace(&mut peeked.response, Buffer::none()));
        }
        relay.release_response();

        let Some(verdict) = verdict else {
            relay.up.kill();
            relay.down.kill();
            return;
        };
        match verdict {
            Verdict::Continue | Verdict::Accept => {}
            // `close` still forwards the data already received. Without any, the client is not served.
            Verdict::Close => self.exchange.server_connection.delivery = Some(Delivery::Refused),
            verdict => {
                if let Verdict::SilentDrop { ttl } = verdict {
                    self.io.close_silently(ttl);
                }
                relay.down.kill();
                self.terminate(Cause::Proxy, Phase::Data);
                self.count(|counters| counters.dresp.inc());
            }
        }
    }

    /// Lets the filters act, and evaluates `rules` until they reach a verdict. Returns `None` if the session ends
    /// meanwhile. The waits are boxed so that they do not enlarge every session.
    async fn run_rules(
        &mut self,
        rules: &Ruleset,
        delay: Option<Duration>,
        reads_http: bool,
        source: &mut Source<'_>,
    ) -> Option<Verdict> {
        let mut verdict = None;
        if self.exchange.has_checkpoints() {
            verdict = match Box::pin(self.checkpoint(source)).await? {
                Verdict::Continue => None,
                Verdict::Close => Some(Verdict::Close),
                _ => Some(Verdict::Reject),
            };
        }

        let mut now = Instant::now();
        let mut next_rule = 0;
        let until = delay.filter(|delay| !delay.is_zero()).and_then(|delay| now.checked_add(delay));
        while verdict.is_none() {
            let peeked = self.exchange.peeked.as_mut()?;
            peeked.deadline = until;
            // On the last evaluation, no more data can arrive, so conditions must decide with what they have.
            peeked.last =
                until.is_none_or(|until| until <= now) || peeked.has_ended || source.is_full(peeked);
            if reads_http {
                peeked.read_http(self.plan.max_headers, &mut self.exchange.request);
            }

            verdict = rules.inspect(&mut next_rule, &mut self.exchange);
            match verdict {
                // An action is suspended. If it finishes with `Continue`, the evaluation resumes.
                Some(Verdict::Wait(wait)) => {
                    let result = Box::pin(self.wait(wait, source)).await?;
                    rules.finish_suspended_rule(next_rule, &result, &mut self.exchange);
                    verdict = (!matches!(result, Verdict::Continue)).then_some(result);
                }
                Some(_) => break,
                // A condition needs more data.
                None => Box::pin(self.await_data(until, source)).await?,
            }
            now = Instant::now();
        }

        if let Some(verdict) = &verdict
            && let Source::Server(relay, _) = &mut *source
            && !matches!(verdict, Verdict::Continue | Verdict::Accept)
        {
            // The session is ending. Stop the relay, so that the flush below writes only the output of scripts.
            relay.up.kill();
            relay.down.flow.ended = true;
        }

        // Set the socket options that rules such as `set-mark` and `set-tos` have requested.
        std::mem::take(&mut self.exchange.marking).apply(&self.io);
        let peeked = self.exchange.peeked.as_mut()?;
        peeked.deadline = None;
        // Other rules, such as `use_backend`, cannot wait, and decide with the data that has arrived.
        peeked.last = true;
        if !peeked.injected.is_empty() || !peeked.forwarded.is_empty() {
            Box::pin(self.flush(source)).await?;
        }
        verdict
    }

    /// Puts the bytes that scripts have forwarded back in front of the client's data, once no rule will inspect it.
    pub(super) fn restore_forwarded(&mut self) {
        if let Some(peeked) = self.exchange.peeked.as_mut().filter(|peeked| !peeked.forwarded.is_empty()) {
            let mut bytes = std::mem::take(&mut peeked.forwarded);
            bytes.extend_from_slice(peeked.request.filled());
            peeked.request.clear();
            peeked.request.fill(&bytes);
        }
    }

    fn refuse_request(&mut self) {
        self.exchange.termination = Default::default();
        self.terminate(Cause::Proxy, Phase::Request);
        // As in HAProxy, a denied request is counted on the frontend and listener, never on the backend.
        self.exchange.frontend.stats.counters.mine().dreq.inc();
        self.exchange.session.listener.count(|counters| counters.dreq.inc());
    }
}
