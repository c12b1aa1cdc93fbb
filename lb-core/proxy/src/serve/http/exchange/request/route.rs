//! Request routing: the frontend's rules, `use_backend`, then the backend's rules.
//!
//! A step returns `Err` as soon as the request turns out not to go to a server. That need not be a failure: the
//! [`Target`] in it is whatever responds instead, such as a service, a cache or a redirect.
//!
//! Two kinds of request skip rules that have already run ([`Skipped`]). A *fork* is a background copy of another
//! request, such as a cache refresh. The first request after an *upgrade* from `mode tcp` continues a TCP session,
//! which may already have selected a backend, the `upgrade_backend`.

use super::Target;
use crate::base::http::error_reason::ErrorReason;
use crate::base::table::Event;
use crate::model::exchange::{Cause, Phase};
use crate::model::filter::{Checkpoint, FilterId, Routing};
use crate::model::guard::Detour;
use crate::model::proxy::deliveries::Delivery;
use crate::model::proxy::{Backend, Frontend, InBackend, Page, Rules};
use crate::model::rule::{BodyWait, Kind, Reply, Ruleset, Verdict, error_reply};
use crate::model::service::Choice;
use crate::serve::delivery;
use crate::serve::http::exchange::stage::Stage;
use crate::serve::http::exchange::{RequestBody, Run, Skipped, Stop};
use haproxy_cfg_parser::model::{Mode, UnusualNames};
use lb_wire::http::message::Framing;
use lb_wire::process::shortage::{self, Memory};
use lb_wire::{clock, sessions};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// Number of sessions that a thread admits even if memory is short. Long-lived state may have caused the shortage, and
/// rejecting every request would not end it.
const MIN_SESSIONS: usize = 8;

impl Run<'_> {
    /// Runs the frontend's rules, selects the backend and runs the backend's rules.
    pub(crate) async fn route(&mut self) -> Result<Arc<Backend>, Target> {
        self.capture_request();
        match self.skipped {
            // A fork is counted now. Other requests are counted after the frontend's content rules, which a fork skips.
            Skipped::Fork(_) => self.count_request(),
            _ => self.exchange.request.headers.mark_received(),
        }
        self.exchange.request_room = self.room(self.exchange.bytes_in, &self.work.client);
        if self.client.plan.shows_bodies && self.exchange.request.framing != Framing::None {
            self.update_body_view(None).await;
        }

        let frontend = self.frontend;
        self.exchange.start_filters(&frontend.filters);
        // Shed load while memory is short, but keep responding to `monitor-uri`.
        if shortage::memory() != Memory::Sufficient
            && sessions::count().0 > MIN_SESSIONS
            && !self.is_monitor()
        {
            self.count_request();
            self.close = true;
            // Do not drain the body, because the request would hold its buffers meanwhile.
            self.body = RequestBody::Read;
            return Err(self.fail(Cause::Resource, Phase::Request, 503).into());
        }

        if let Err(target) = self.run_proxy_rules(&frontend.rules, frontend.page.as_ref()).await {
            self.enter_upgrade_backend();
            return Err(target);
        }

        self.enter(Stage::Switching);
        let mut backend = self.select_backend(frontend);
        if let (Some(guard), Some(selected)) = (&frontend.route_guard, &mut backend) {
            match guard.detour(frontend, selected, &mut self.exchange) {
                Detour::None => {}
                detour => *selected = Box::pin(self.take_detour(detour, Arc::clone(selected))).await?,
            }
        }
        if self.exchange.take_failure(None) {
            return Err(self.fail(Cause::Proxy, Phase::Request, 500).into());
        }
        let Some(backend) = backend else {
            self.discard_request_time();
            self.decide_keep_alive();
            return Err(self.fail(Cause::Server, Phase::Connect, 503).into());
        };
        self.exchange.enter(Arc::clone(&backend));
        if backend.mode != Mode::Http {
            // The request selected a backend that is not in HTTP mode. This can happen for a later request on
            // a connection that was upgraded from TCP to HTTP.
            return Err(self.fail_non_http_backend().into());
        }
        if frontend.rules.header_names.is_some() || backend.rules_for(frontend).header_names.is_some() {
            self.exchange.guard_headers();
        }
        // A backend does not count a request that it merely admits to the frontend's cache.
        let postpones_count = self.exchange.has_deferred_response();
        if !postpones_count {
            self.count_in_backend(&backend);
        }
        self.exchange.start_backend_filters(backend.id, &backend.filters);

        // As in HAProxy, a backend waits for the body before its content rules, and a frontend after them.
        // It also reads a document that only its own rules need.
        if (backend.options.http_buffer_request && !frontend.options.http_buffer_request)
            || (self.exchange.is_document_cut() && self.exchange.tests_documents())
        {
            self.wait_for_request_body(None, BodyWait::default()).await?;
        }
        // The page of a `listen` section has already been checked with the frontend's rules.
        let page = if backend.id == frontend.id { None } else { backend.page.as_ref() };
        let mut outcome = self.run_proxy_rules(backend.rules_for(frontend), page).await;
        if let Some(id) = self.exchange.deferred_filter()
            && outcome.is_ok()
        {
            outcome = self.offer_to_filter(id).await;
        }
        if postpones_count && !matches!(outcome, Err(Target::Stored(_))) {
            self.count_in_backend(&backend);
        }
        outcome?;

        self.decide_keep_alive();
        self.add_unique_id();
        self.add_forwarded(frontend, &backend);
        self.enter(Stage::Forwarding);
        if self.body == RequestBody::Aborted {
            self.count_client_abort();
            self.close = true;
            self.exchange.error_reason = Some(ErrorReason::IncompleteRequest);
            return Err(self.fail(Cause::Client, Phase::Request, 400).into());
        }
        Ok(backend)
    }

    /// Runs the `use_backend` rules, unless the request has inherited its backend.
    #[inline(always)]
    fn select_backend(&mut self, frontend: &Frontend) -> Option<Arc<Backend>> {
        match &self.skipped {
            Skipped::Fork(fork) if fork.backend.is_some() => fork.backend.clone(),
            Skipped::ContentRules => {
                self.exchange.upgrade_backend = None;
                frontend.switch(&self.exchange)
            }
            Skipped::Switching if self.exchange.upgrade_backend.is_some() => {
                self.exchange.upgrade_backend.take()
            }
            _ => frontend.switch(&self.exchange),
        }
    }

    #[inline(always)]
    pub(super) fn count_in_backend(&mut self, backend: &Arc<Backend>) {
        self.in_backend = Some(InBackend::enter(backend));
        if let Some(entry) = &self.entry {
            entry.in_backend(backend);
        }
        let counters = backend.stats.counters.mine();
        counters.sess_tot.inc();
        counters.req_tot.inc();
        counters.sess_rate.add(1, clock::at(self.exchange.times.first_byte));
    }

    /// Assigns a request that ends in the frontend to the backend that its TCP session had selected, if any. As in
    /// HAProxy, that backend's counters and response rules then apply.
    #[inline]
    pub(crate) fn enter_upgrade_backend(&mut self) {
        if let Some(backend) = self.exchange.upgrade_backend.take() {
            self.exchange.enter(Arc::clone(&backend));
            self.count_in_backend(&backend);
            self.exchange.start_backend_filters(backend.id, &backend.filters);
        }
    }

    /// Runs the request rules of a frontend or backend. `page` is that proxy's statistics page, which is
    /// checked after the `http-request` rules.
    async fn run_proxy_rules(&mut self, rules: &Rules, page: Option<&Arc<Page>>) -> Result<(), Target> {
        let is_frontend = self.exchange.backend.is_none();
        if let Skipped::Fork(fork) = &self.skipped
            && (is_frontend || fork.backend.is_some())
        {
            self.exchange.limits = fork.limits;
            // This request is a background copy. The original had not yet reached the statistics page and
            // `redirect` lines of the proxy in which it was copied, so run only those.
            // A fork has a backend if it was copied there, and none if it was copied in the frontend.
            let was_forked_in_this_proxy = is_frontend == fork.backend.is_none();
            return if was_forked_in_this_proxy {
                Box::pin(self.run_stats_and_redirects(rules, page)).await
            } else {
                Ok(())
            };
        }

        if !(is_frontend && matches!(self.skipped, Skipped::ContentRules | Skipped::Switching)) {
            if let Some(checkpoint) = self.enter(Stage::ContentRequest) {
                Box::pin(self.request_checkpoint(checkpoint)).await?;
            }
            if !rules.tcp_request_content.is_empty() {
                self.inspect_request(&rules.tcp_request_content).await?;
            }
        }
        if is_frontend {
            self.count_request();
            self.exchange.count_tracked(&[(Event::Request, 1)]);
            if self.is_monitor() {
                return Err(self.reply_to_monitor().into());
            }
            if self.frontend.options.http_buffer_request {
                self.wait_for_request_body(None, BodyWait::default()).await?;
            }
        }

        if let Some(checkpoint) = self.enter(Stage::HttpRequest) {
            Box::pin(self.request_checkpoint(checkpoint)).await?;
        }
        if !rules.http_request.is_empty() {
            let outcome = self.run_request_rules(&rules.http_request).await;
            // A service also receives the headers, so restrict them before returning it as the target.
            if matches!(outcome, Err(Target::Service(_))) {
                self.restrict_header_names(rules.unusual_names)?;
            }
            outcome?;
        }
        if rules.unusual_names != UnusualNames::Preserve {
            self.restrict_header_names(rules.unusual_names)?;
        }

        // Run filters after all access rules. Otherwise a filter's response could bypass a `deny`.
        if self.exchange.has_undeferred_filters() {
            for id in self.exchange.filters_in_request_order() {
                self.offer_to_filter(id).await?;
            }
        }
        if page.is_none() && rules.redirect.is_empty() {
            return Ok(());
        }
        self.run_stats_and_redirects(rules, page).await
    }

    /// Runs a proxy's last request steps, which come after its filters: the statistics page, then `redirect`
    /// lines.
    async fn run_stats_and_redirects(
        &mut self,
        rules: &Rules,
        page: Option<&Arc<Page>>,
    ) -> Result<(), Target> {
        let Some(page) = page.filter(|page| page.is_requested(&self.exchange.request)) else {
            return self.run_request_rules(&rules.redirect).await;
        };
        self.run_request_rules(&page.rules).await?;
        if let Some(challenge) = page.challenge(&self.exchange) {
            self.exchange.service = Some(Page::NAME);
            return Err(self.reply(challenge).into());
        }
        Err(Target::Service(Choice::Page(Arc::clone(page))))
    }

    /// Applies `option http-restrict-req-hdr-names`.
    fn restrict_header_names(&mut self, names: UnusualNames) -> Result<(), Stop> {
        let unusual = |name: &[u8]| !lb_wire::http::header::is_usual_name(name);
        let headers = &mut self.exchange.request.headers;
        match names {
            UnusualNames::Delete => headers.remove_if(|name, _| unusual(name)),
            UnusualNames::Reject if headers.iter().any(|(name, _)| unusual(name)) => {
                self.terminate(Cause::Proxy, Phase::Request);
                return Err(self.reply(Reply::denied(error_reply(&self.exchange, 403), Kind::HttpRequest)));
            }
            UnusualNames::Preserve | UnusualNames::Reject => {}
        }
        Ok(())
    }

    /// Runs `tcp-request content` rules. A request that the frontend's rules reject is logged as if it had never
    /// been read, because they conceptually run before HTTP parsing.
    async fn inspect_request(&mut self, rules: &Ruleset) -> Result<(), Target> {
        let delay = match &self.exchange.backend {
            Some(backend) => backend.inspect_delay,
            None => self.frontend.inspect_delay,
        };
        // Remember the sticky counters in which the frontend has already counted this request. Those that the
        // backend's `track-sc` rules add are updated below.
        let counted = self.exchange.backend.is_some().then(|| self.exchange.own_counters());
        let verdict = self.run_content_rules(rules, delay, None).await?;

        if matches!(verdict, Verdict::Reject | Verdict::SilentDrop { .. }) {
            if self.exchange.backend.is_none() {
                self.count_unread_body();
                self.exchange.request.clear();
                self.discard_header_captures();
                self.exchange.times.request = None;
            } else {
                self.discard_request_time();
            }
            // As in HAProxy, `tcp-request content reject` does not increase the backend's `dreq` counter.
            if matches!(verdict, Verdict::Reject) {
                return Err(self.close_rejected(&verdict).into());
            }
        } else if let Some(counted) = counted {
            self.exchange.count_request_except(&counted);
        } else if delay.is_some() && self.exchange.request.framing != Framing::None {
            self.check_inspected_body().await?;
        }
        self.apply_verdict(verdict).await
    }

    async fn run_request_rules(&mut self, rules: &Ruleset) -> Result<(), Target> {
        let verdict = self.run_rules(rules, None).await?;
        self.apply_verdict(verdict).await
    }

    /// Lets the filters act on the request at `checkpoint`, and applies their verdict.
    pub(crate) async fn request_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), Target> {
        let verdict = self.checkpoint(checkpoint, None).await?;
        self.apply_verdict(verdict).await
    }

    /// Passes the request to a filter, which may respond to it or reject it.
    async fn offer_to_filter(&mut self, id: FilterId) -> Result<(), Target> {
        // A filter is called again after it has sent a 1xx response or finished waiting.
        loop {
            let routing = self.exchange.filter_request(id);
            if let Some(fork) = self.exchange.take_fork() {
                self.start_fork(*fork);
            }
            match routing {
                Routing::Continue => return Ok(()),
                Routing::Respond(response)
                    if self.exchange.is_deferred_by_frontend()
                        && self.exchange.deferred_filter() == Some(id) =>
                {
                    return Err(Target::Stored(response));
                }
                Routing::Respond(response) => return Err(Target::Filter(response)),
                Routing::Inform => self.send_hints().await?,
                Routing::Apply(Verdict::Wait(wait)) => match Box::pin(self.wait(wait, None)).await? {
                    Verdict::Continue => {}
                    verdict => return self.apply_verdict(verdict).await,
                },
                Routing::Apply(verdict) => return self.apply_verdict(verdict).await,
            }
        }
    }

    /// Applies the verdict of request rules.
    pub(super) async fn apply_verdict(&mut self, verdict: Verdict) -> Result<(), Target> {
        let stop = match verdict {
            Verdict::Continue | Verdict::Accept | Verdict::Wait(_) | Verdict::Close | Verdict::Http => {
                return Ok(());
            }
            Verdict::Service(_) if self.exchange.request.headers.has_overflowed() => {
                self.fail(Cause::Proxy, Phase::Request, 500)
            }
            Verdict::Service(service) => return Err(Target::Service(service)),
            Verdict::Reply(reply) => self.reply(reply),
            Verdict::Tarpit(reply) => self.tarpit(reply).await,
            Verdict::Reject | Verdict::SilentDrop { .. } => self.reject(&verdict),
        };
        Err(Target::Stop(stop))
    }

    /// Delays `reply` by `timeout tarpit`.
    async fn tarpit(&mut self, reply: Reply) -> Stop {
        self.enter_upgrade_backend();
        let wait = self.exchange.tarpit_timeout().unwrap_or(Duration::ZERO);
        let deadline = &mut self.client.deadline;
        deadline.after(clock::now(), Some(wait));
        poll_fn(
            |cx| {
                if deadline.at().is_none() || deadline.poll(cx) { Poll::Ready(()) } else { Poll::Pending }
            },
        )
        .await;
        if self.was_killed() {
            return self.finish_killed();
        }

        // As in HAProxy, log the tarpit delay as queue time.
        self.discard_request_time();
        self.exchange.times.dequeued = Some(clock::now());
        self.terminate(Cause::Proxy, Phase::Tarpit);
        self.reply(reply)
    }

    /// Makes `%TR` -1 for a request that is not forwarded, unless `option http-buffer-request` has stopped that timer.
    fn discard_request_time(&mut self) {
        let is_buffered = self.frontend.options.http_buffer_request
            || self.exchange.backend.as_ref().is_some_and(|backend| backend.options.http_buffer_request);
        if !is_buffered {
            self.exchange.times.request = None;
        }
    }

    /// Logs an internal error and closes the connection, for a request routed to a non-HTTP
    /// backend.
    fn fail_non_http_backend(&mut self) -> Stop {
        self.exchange.times.request = None;
        self.exchange.response.status = 500;
        self.terminate(Cause::Internal, Phase::Request);
        delivery::count(&self.exchange, Delivery::ErrorStatus, 0);
        self.log();
        self.close = true;
        Stop::Closed
    }

    /// Closes the connection without a response.
    pub(super) fn reject(&mut self, verdict: &Verdict) -> Stop {
        self.enter_upgrade_backend();
        if let Some(backend) = self.exchange.responding_backend() {
            backend.stats.counters.mine().dreq.inc();
        }
        self.close_rejected(verdict)
    }

    /// Like [`Self::reject`], but counts the denial only for the frontend and the listener.
    fn close_rejected(&mut self, verdict: &Verdict) -> Stop {
        self.discard_request_time();
        self.terminate(Cause::Proxy, Phase::Request);
        self.exchange.frontend.stats.counters.mine().dreq.inc();
        self.exchange.session.listener.count(|counters| counters.dreq.inc());
        self.count_unread_body();
        self.finish();
        match verdict {
            Verdict::SilentDrop { ttl } => self.client.link.close_silently(*ttl),
            _ => self.client.link.reject_connection(),
        }
        self.close = true;
        Stop::Closed
    }
}
