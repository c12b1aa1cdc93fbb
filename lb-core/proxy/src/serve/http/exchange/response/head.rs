//! Applies captures, rules and limits to a response head. As in HAProxy, the steps depend on who produced the response.
//! A *local reply* is one that lb generates from a rule or an error, such as a redirect or a 503 page.
//!
//! | Step | Server | Cache, service | Statistics page | Local reply |
//! |---|---|---|---|---|
//! | `tcp-response content`, header captures, filters | yes | yes | yes | no |
//! | `http-response`, cookie capture, `option checkcache` | yes | yes | no | no |
//! | Persistence cookie | yes | no | no | no |
//! | `http-after-response` | yes | yes | yes | yes |

use crate::base::http::error_reason::ErrorReason;
use crate::base::http::message::Message;
use crate::model::exchange::{Cause, Phase};
use crate::model::filter::ResponseCheck;
use crate::model::proxy::Rules;
use crate::model::rule::{Room, Verdict};
use crate::serve::http::exchange::origin::{Origin, Source};
use crate::serve::http::exchange::stage::Stage;
use crate::serve::http::exchange::{Run, Stop};
use crate::serve::http::relay::FilteredBody;
use lb_wire::http::message::{Framing, Method};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

impl Run<'_> {
    /// Processes the response head of any origin but a local reply. Returns the filters of the body.
    pub(crate) async fn process_head(
        &mut self,
        origin: Origin,
        source: &mut Source,
    ) -> Result<Option<Box<FilteredBody>>, Stop> {
        if origin != Origin::Server {
            self.work.server.clear();
            self.exchange.response.set_head_size(self.exchange.response.counted_size());
        }
        self.exchange.vars.end_request();
        self.original_header_count = self.exchange.response.headers.len() as u16;
        self.exchange.response_room = self.room(self.exchange.response.head_size(), &self.work.server);
        // Copy the start of the body only if the configuration uses a fetch such as `res.body`.
        if self.client.plan.shows_answers {
            self.update_body_view(Some(source)).await;
        }

        if origin == Origin::Service
            && let Some(check) = self.exchange.take_response_check()
        {
            Box::pin(self.check_stored_response(check, source)).await?;
        }

        // Entering a stage returns a checkpoint if a filter must run before that stage's rules.
        if let Some(checkpoint) = self.enter(Stage::ContentResponse) {
            let verdict = Box::pin(self.checkpoint(checkpoint, Some(source))).await?;
            self.apply_to_response(verdict, source)?;
        }
        if let Some(backend) = self
            .exchange
            .responding_backend()
            .filter(|backend| !backend.rules.tcp_response_content.is_empty())
            .cloned()
        {
            let rules = &backend.rules.tcp_response_content;
            match self.run_content_rules(rules, backend.response_delay, Some(source)).await? {
                // `tcp-response content` rules cannot send an HTTP response, so close the connection instead.
                Verdict::Reply(_) => self.apply_to_response(Verdict::Reject, source)?,
                Verdict::Close => Box::pin(self.close_server(&backend, source)).await?,
                verdict => self.apply_to_response(verdict, source)?,
            }
        }

        self.capture_response();
        if let Some(checkpoint) = self.enter(Stage::HttpResponse) {
            let verdict = Box::pin(self.checkpoint(checkpoint, Some(source))).await?;
            self.apply_to_response(verdict, source)?;
        }
        let runs_rules = origin != Origin::ServiceWithoutRules;
        if runs_rules && self.has_rules(|rules| !rules.http_response.is_empty()) {
            let backend = self.exchange.backend.clone();
            let frontend = self.frontend;
            // An `allow` action in the backend's rules ends only that ruleset; the frontend's rules still run.
            for rules in [
                backend.as_ref().map(|backend| &backend.rules_for(frontend).http_response),
                Some(&frontend.rules.http_response),
            ] {
                let Some(rules) = rules.filter(|rules| !rules.is_empty()) else { continue };
                let verdict = self.run_rules(rules, Some(source)).await?;
                self.apply_to_response(verdict, source)?;
            }
        }

        if let Some(checkpoint) = self.enter(Stage::ResponseHead) {
            let verdict = Box::pin(self.checkpoint(checkpoint, Some(source))).await?;
            self.apply_to_response(verdict, source)?;
        }
        if runs_rules {
            self.process_cookies(source)?;
        }
        let rules_succeeded = !self.exchange.take_failure(None) && self.run_after_response_rules();
        let response = &self.exchange.response;
        let max_size = self.client.plan.bufsize;
        if !rules_succeeded
            || response.headers.has_overflowed()
            || (response.headers.stored() > max_size && response.counted_size() > max_size as u64)
        {
            // A rule has failed, or the rules need a head that is larger than `tune.bufsize`.
            return Err(self.fail(Cause::Proxy, Phase::Headers, 500));
        }

        if self.feigns_upgrade() {
            self.exchange.error_reason = Some(ErrorReason::InvalidUpgrade);
            return Err(self.fail(Cause::Proxy, Phase::Headers, 502));
        }

        self.enter(Stage::Sending);
        let mut filters = None;
        let mut unfiltered_size = None;
        if !self.confirm_upgrade(source) && self.exchange.filters.is_some() {
            // `option logasap` logs the size received so far, so measure it before the filters consume the buffer.
            unfiltered_size = self.frontend.options.logasap.then(|| self.arrived_response_size());
            filters = poll_fn(|cx| Poll::Ready(self.filter_response(cx, source))).await;
            if let Some(verdict) = self.exchange.take_abort_verdict() {
                // The filters have consumed an unknown part of the body, so the server connection cannot be reused.
                self.apply_to_response(Verdict::Close, source)?;
                self.apply_to_response(verdict, source)?;
            }
        }
        if self.exchange.frontend.options.logasap {
            let size = unfiltered_size.unwrap_or_else(|| self.arrived_response_size());
            self.log_early(size);
        }
        Ok(filters)
    }

    /// Lets a backend's response rules refuse a response from its frontend's cache. They run on the head that the server
    /// sent, and their edits are discarded, because the stored head already has them.
    async fn check_stored_response(
        &mut self,
        check: Box<ResponseCheck>,
        source: &mut Source,
    ) -> Result<(), Stop> {
        let ResponseCheck { backend, mut head } = *check;
        head.framing = self.exchange.response.framing;
        head.set_head_size(head.counted_size());
        let stored_head = std::mem::replace(&mut self.exchange.response, head);
        self.exchange.backend = Some(Arc::clone(&backend));

        let rules = &backend.rules.tcp_response_content;
        match self.run_content_rules(rules, backend.response_delay, Some(source)).await? {
            Verdict::Reply(_) => self.apply_to_response(Verdict::Reject, source)?,
            verdict => self.apply_to_response(verdict, source)?,
        }
        let rules = &backend.rules_for(self.frontend).http_response;
        let verdict = self.run_rules(rules, Some(source)).await?;
        self.apply_to_response(verdict, source)?;

        self.exchange.backend = None;
        self.exchange.response = stored_head;
        Ok(())
    }

    /// Returns whether the exchange becomes a tunnel. If the server switched protocols but rules changed the status,
    /// the data that follows becomes a close-delimited body instead.
    #[inline]
    fn confirm_upgrade(&mut self, source: &mut Source) -> bool {
        let Source::Server(server) = source else { return false };
        let response = &mut self.exchange.response;
        if server.connection.upgrade
            && response.status != 101
            && !(self.original_method == Method::Connect && (200..300).contains(&response.status))
        {
            response.framing = Framing::UntilClose;
            server.framing = Framing::UntilClose;
            server.connection.upgrade = false;
            server.connection.close = true;
        }
        server.connection.upgrade
    }

    /// Returns whether an HTTP/2 client would take an ordinary response for an open WebSocket, as it does with any 2xx
    /// status (RFC 8441 5).
    #[inline]
    fn feigns_upgrade(&self) -> bool {
        self.connection.upgrade
            && self.client.link.is_multiplexed()
            && (200..300).contains(&self.exchange.response.status)
    }

    /// Processes the head of a local reply, which is already in `exchange.response`. Returns `false` if the reply must
    /// be withheld, because a rule could not be evaluated or the client would misread the status.
    pub(super) fn process_reply_head(&mut self, message: &Message) -> bool {
        self.exchange.vars.end_request();
        self.exchange.response_room = Room::default();
        if self.client.plan.shows_answers {
            if let Some(replaced) = &mut self.exchange.inspection.large_response {
                replaced.is_large_buffer = false;
            }
            self.exchange.response_body.clear();
            self.exchange.response_body.extend(message.body.iter().take(self.client.plan.bufsize));
        }
        self.enter(Stage::Reply);
        // The reply is still sent after a rewrite that does not fit.
        let has_failed =
            !self.run_after_response_rules() && self.exchange.error_reason == Some(ErrorReason::RuleFailed);
        if has_failed || self.feigns_upgrade() {
            self.terminate(Cause::Proxy, Phase::Headers);
            return false;
        }
        self.enter(Stage::Sending);
        true
    }

    #[inline]
    fn has_rules(&self, test: impl Fn(&Rules) -> bool) -> bool {
        test(&self.frontend.rules)
            || self.exchange.backend.as_ref().is_some_and(|backend| test(backend.rules_for(self.frontend)))
    }

    /// Runs the `http-after-response` rules. Returns `false` if a rewrite failed.
    #[inline]
    fn run_after_response_rules(&mut self) -> bool {
        if !self.has_rules(|rules| !rules.http_after_response.is_empty()) {
            return true;
        }
        let backend = self.exchange.backend.clone();
        let frontend = self.frontend;
        let mut run =
            |rules: &Rules| !matches!(rules.http_after_response.run(&mut self.exchange), Verdict::Reply(_));
        if let Some(backend) = backend {
            let has_succeeded = run(backend.rules_for(frontend));
            if !has_succeeded {
                return false;
            }
        }
        run(&frontend.rules)
    }

    /// Applies the verdict of a rule or filter on the response.
    fn apply_to_response(&mut self, verdict: Verdict, source: &mut Source) -> Result<(), Stop> {
        match (verdict, source) {
            (Verdict::Reply(reply) | Verdict::Tarpit(reply), _) => return Err(self.reply(reply)),
            (Verdict::Reject, source) => return Err(self.reject_response(source)),
            (Verdict::SilentDrop { ttl }, source) => {
                self.client.link.close_silently(ttl);
                return Err(self.reject_response(source));
            }
            // The server connection closes after the response.
            (Verdict::Close, Source::Server(server)) => server.connection.close = true,
            _ => {}
        }
        Ok(())
    }

    /// Closes both connections without sending anything.
    fn reject_response(&mut self, source: &mut Source) -> Stop {
        // Release the server connection before logging, so that the logged connection counts exclude this
        // exchange.
        self.release_server(source, false);
        self.exchange.times.response = None;
        self.exchange.bytes_out += self.exchange.response.head_size() + self.work.server.len() as u64;
        self.terminate(Cause::Proxy, Phase::Data);
        self.count_denied(Phase::Headers);
        self.finish();
        self.close = true;
        Stop::Closed
    }
}
