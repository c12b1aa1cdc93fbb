//! Evaluation of rulesets whose rules may wait for a delay, an asynchronous action or a body.
//!
//! The same code runs request and response rules. `source` is `None` until there is a response. During every wait, the
//! body keeps being read into its *view*, the copy that `req.body` and `res.body` return (see `arrived`).

use super::origin::Source;
use super::{Run, Skipped, Stop};
use crate::base::sample::Sample;
use crate::model::exchange::Phase;
use crate::model::rule::{Ruleset, Verdict, Wait};
use crate::model::sample::VarKey;
use crate::serve::delivery;
use lb_wire::clock;
use lb_wire::http::link::PeerState;
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

impl Run<'_> {
    /// Evaluates `rules` until they reach a verdict.
    #[inline]
    pub(super) async fn run_rules(
        &mut self,
        rules: &Ruleset,
        mut source: Option<&mut Source>,
    ) -> Result<Verdict, Stop> {
        let mut next = 0;
        loop {
            let verdict = match rules.resume(&mut next, &mut self.exchange) {
                // Boxed so that waiting does not enlarge every exchange future.
                Verdict::Wait(wait) => {
                    match Box::pin(self.wait_in_rule(wait, rules, next, source.as_deref_mut())).await? {
                        Verdict::Continue => continue,
                        verdict => verdict,
                    }
                }
                verdict => verdict,
            };
            // Apply any packet mark or TOS that the rules have set.
            self.client.link.mark(std::mem::take(&mut self.exchange.marking));
            return Ok(verdict);
        }
    }

    /// Evaluates content rules. Until their inspect `delay` has passed, a condition whose result may still change,
    /// such as `WAIT_END` or a test of an incomplete body, waits for more data.
    pub(super) async fn run_content_rules(
        &mut self,
        rules: &Ruleset,
        delay: Option<Duration>,
        mut source: Option<&mut Source>,
    ) -> Result<Verdict, Stop> {
        let Some(end) = delay.and_then(|delay| clock::now().checked_add(delay)) else {
            return self.run_rules(rules, source).await;
        };
        let mut next = 0;
        loop {
            let awaits_body =
                poll_fn(|cx| Poll::Ready(self.poll_body_view(cx, source.as_deref_mut()).is_pending())).await;
            let buffer = if source.is_some() { &self.work.server } else { &self.work.client };
            let has_closed = source.is_none() && self.client_half_closed;
            // Conditions may stay undecided only while more data can arrive. Otherwise this pass is final.
            if clock::now() < end && !buffer.is_full() && !has_closed {
                self.exchange.inspection.open(awaits_body);
            }
            let verdict = rules.inspect(&mut next, &mut self.exchange);
            self.exchange.inspection.close();

            let verdict = match verdict {
                // A condition needs more data.
                None => {
                    Box::pin(self.wait_for_data(end, awaits_body, source.as_deref_mut())).await?;
                    continue;
                }
                Some(Verdict::Wait(wait)) => {
                    match Box::pin(self.wait_in_rule(wait, rules, next, source.as_deref_mut())).await? {
                        Verdict::Continue => continue,
                        verdict => verdict,
                    }
                }
                Some(verdict) => verdict,
            };
            self.client.link.mark(std::mem::take(&mut self.exchange.marking));
            return Ok(verdict);
        }
    }

    /// Waits until `end`, until the view of the body changes, or until the client closes its sending side.
    async fn wait_for_data(
        &mut self,
        end: Instant,
        awaits_body: bool,
        source: Option<&mut Source>,
    ) -> Result<(), Stop> {
        let state = |run: &Self| {
            (run.exchange.request_body.len(), run.exchange.response_body.len(), run.client_half_closed)
        };
        let before = state(self);
        let is_request = source.is_none();

        self.client.deadline.set(Some(end));
        let has_changed = |run: &mut Self, _: &mut Context<'_>, can_grow| {
            if state(run) != before || can_grow != awaits_body {
                Poll::Ready(Verdict::Continue)
            } else {
                Poll::Pending
            }
        };
        self.wait_until(source, has_changed).await?;
        // HAProxy's response time includes the inspect delay.
        if !is_request {
            self.exchange.times.response = Some(clock::now());
        }
        Ok(())
    }

    /// Performs the wait that the rule at index `next - 1` has requested. The `waiting_entity` fetch reports that rule if
    /// the exchange ends meanwhile, and `last_entity` does if the wait ends the ruleset.
    async fn wait_in_rule(
        &mut self,
        wait: Wait,
        rules: &Ruleset,
        next: usize,
        source: Option<&mut Source>,
    ) -> Result<Verdict, Stop> {
        let rule = rules.waiting_rule(next).map(|place| Sample::owned(place.into_bytes()));
        self.exchange.vars.set(VarKey::WAITING_RULE, rule);
        let result = self.wait(wait, source).await;
        if matches!(result, Err(Stop::Reply(_))) {
            rules.record_as_last_rule(next, &mut self.exchange);
        }
        let verdict = result?;
        self.exchange.vars.set(VarKey::WAITING_RULE, None);
        rules.finish_suspended_rule(next, &verdict, &mut self.exchange);
        Ok(verdict)
    }

    /// Performs the wait that a rule or filter has requested, and repeats while its result is another wait. Returns
    /// the final verdict.
    pub(super) async fn wait(
        &mut self,
        mut wait: Wait,
        mut source: Option<&mut Source>,
    ) -> Result<Verdict, Stop> {
        loop {
            let mut verdict = Verdict::Continue;
            match (wait, source.as_deref_mut()) {
                // An `early-hint` rule has prepared a 103 response.
                (Wait::Lookup, None) if self.exchange.response.status == 103 => self.send_hints().await?,
                // Despite its name, `Lookup` stands for any asynchronous action, such as a script or a DNS query.
                (Wait::Lookup, source) => {
                    self.client.deadline.set(None);
                    verdict = self.wait_until(source, |run, cx, _| run.exchange.poll_suspended(cx)).await?;
                }
                (Wait::Pause(time), source) => {
                    self.client.deadline.after(clock::now(), Some(time));
                    if self.client.deadline.at().is_some() {
                        self.wait_until(source, |_, _, _| Poll::Pending).await?;
                    }
                }
                (Wait::Body { time, options }, None) => {
                    self.wait_for_request_body(Some(time), options).await?
                }
                (Wait::Body { time, options }, Some(source)) => {
                    self.wait_for_response_body(time, options, source).await?
                }
            }
            match verdict {
                Verdict::Wait(next) => wait = next,
                verdict => return Ok(verdict),
            }
        }
    }

    /// Keeps reading the bodies until `poll` has a verdict, the deadline expires or the client disconnects. The
    /// last argument of `poll` is whether the view of the body can still grow.
    async fn wait_until(
        &mut self,
        mut source: Option<&mut Source>,
        mut poll: impl FnMut(&mut Self, &mut Context<'_>, bool) -> Poll<Verdict>,
    ) -> Result<Verdict, Stop> {
        let exchange = &self.exchange;
        let options =
            exchange.backend.as_ref().map_or(&exchange.frontend.options, |backend| &backend.options);
        let aborts_on_close = options.abortonclose == Some(true);
        let since = clock::now();

        // `None` means that the client has disconnected.
        let verdict = poll_fn(|cx| {
            let is_gone = self.poll_client_gone(cx, aborts_on_close);
            let can_grow = self.poll_body_view(cx, source.as_deref_mut()).is_pending();
            if self.client.deadline.poll(cx) {
                return Poll::Ready(Some(Verdict::Continue));
            }
            match poll(self, cx, can_grow) {
                Poll::Ready(verdict) => Poll::Ready(Some(verdict)),
                Poll::Pending if is_gone => Poll::Ready(None),
                Poll::Pending => {
                    if self.has_new_close() {
                        self.record_close(since, false);
                    }
                    self.exchange.poll_filters(cx, since);
                    Poll::Pending
                }
            }
        })
        .await;

        // The time in request rules belongs to `%TR`, not to the queue.
        if source.is_none() {
            self.exchange.times.request = Some(clock::now());
        }
        if self.was_killed() {
            return Err(self.finish_killed());
        }
        match verdict {
            Some(verdict) => Ok(verdict),
            None => {
                self.exchange.server_connection.delivery = Some(delivery::of_departure(since));
                Err(self.finish_aborted(if source.is_some() { Phase::Headers } else { Phase::Request }))
            }
        }
    }

    /// Returns whether the client has gone. After a half-close it may still read a response, so that counts only if
    /// `aborts_on_close`. A reset or a cancellation always counts.
    #[inline]
    pub(super) fn poll_client_gone(&mut self, cx: &mut Context<'_>, aborts_on_close: bool) -> bool {
        // Skip the check while a long upload has borrowed a large buffer. The check reads from the socket, and could
        // take in more of a pipelined request than fits back into the regular buffer.
        if self.work.client.capacity() > self.client.plan.bufsize
            && !self.release_document()
            && !self.client.link.is_multiplexed()
        {
            return false;
        }
        match self.client.link.watch_peer(cx, &mut self.work.client, &mut self.client_half_closed) {
            PeerState::Connected => return false,
            // A background request is closed only to abort it.
            PeerState::Ended => self.client_failed |= matches!(self.skipped, Skipped::Fork(_)),
            PeerState::Failed => self.client_failed = true,
        }
        self.client_failed || aborts_on_close
    }
}
