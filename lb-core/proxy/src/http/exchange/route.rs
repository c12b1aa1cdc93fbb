//! Request routing: the frontend's rules, `use_backend`, then the backend's rules.

use super::buffering::Buffered;
use super::{After, RequestBody, Run, Skipped};
use crate::clock;
use crate::exchange::{Cause, Phase};
use crate::filter;
use crate::proxy::{Backend, ForwardFor, InBackend, Page, Rules};
use crate::rule::{Kind, Reply, Room, Ruleset, Verdict, Wait, error_reply};
use crate::sample::{Sample, VarKey};
use crate::service::Choice;
use crate::table::Event;
use haproxy_cfg_parser::model::{Mode, UnusualNames};
use std::future::poll_fn;
use std::io::Write;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// Result of routing a request.
pub(super) enum Route {
    /// Forward the request to a server of this backend.
    Backend(Arc<Backend>),
    /// The request has already been handled.
    Done(After),
}

impl Run<'_> {
    /// Runs the frontend's rules, selects the backend and runs the backend's rules.
    pub(super) async fn route(&mut self) -> Route {
        self.count_request();
        self.capture_request();
        let head = usize::try_from(self.exchange.bytes_in).unwrap_or(usize::MAX);
        self.set_request_room(head);
        let frontend = Arc::clone(self.frontend());
        self.exchange.start_filters(&frontend.filters);
        if self.is_monitor() {
            return Route::Done(self.respond_to_monitor().await);
        }
        if frontend.options.http_buffer_request
            && let Some(after) = self.wait_for_body(None, 0).await
        {
            return Route::Done(after);
        }
        if let Some(after) = self.request_rules(&frontend.rules, frontend.page.as_ref()).await {
            return Route::Done(after);
        }
        self.exchange.fire(&[filter::Event::SwitchingRulesRequest]);
        let selected = match &self.skipped {
            Skipped::Fork(fork) if fork.backend.is_some() => fork.backend.clone(),
            _ => frontend.switch(&self.exchange),
        };
        let Some(backend) = selected else {
            self.exchange.times.request = None;
            self.terminate(Cause::Server, Phase::Connect);
            self.decide_keep_alive();
            return Route::Done(self.respond_with_status(503).await);
        };
        self.exchange.enter(Arc::clone(&backend));
        if backend.mode != Mode::Http {
            // The request selected a backend that is not in HTTP mode. This can happen for a later request on
            // a connection that was upgraded from TCP to HTTP.
            return Route::Done(self.misrouted());
        }
        self.in_backend = Some(InBackend::new(Arc::clone(&backend)));
        if let Some(entry) = &self.entry {
            entry.in_backend(&backend);
        }
        let counters = backend.stats.counters.mine();
        counters.sess_tot.inc();
        counters.req_tot.inc();
        counters.sess_rate.add(1, clock::at(self.exchange.times.first_byte));
        self.exchange.start_backend_filters(backend.id, &backend.filters);
        if backend.options.http_buffer_request
            && !frontend.options.http_buffer_request
            && let Some(after) = self.wait_for_body(None, 0).await
        {
            return Route::Done(after);
        }
        if let Some(after) = self.request_rules(&backend.rules, backend.page.as_ref()).await {
            return Route::Done(after);
        }
        self.decide_keep_alive();
        self.add_unique_id();
        self.add_forwarded();
        self.exchange.fire(&[
            filter::Event::ProcessServerRulesRequest,
            filter::Event::HttpProcessRequest,
            filter::Event::TcpRdpCookieRequest,
            filter::Event::ProcessStickingRulesRequest,
            filter::Event::HttpHeadersRequest,
        ]);
        Route::Backend(backend)
    }

    /// Runs the request rules of a frontend or backend. `page` is that proxy's statistics page, which is
    /// checked after the `http-request` rules. Returns `Some` if the request was answered or rejected and
    /// must not be forwarded.
    async fn request_rules(&mut self, rules: &Rules, page: Option<&Arc<Page>>) -> Option<After> {
        let is_frontend = self.exchange.backend.is_none();
        if let Skipped::Fork(fork) = &self.skipped
            && (is_frontend || fork.backend.is_some())
        {
            self.exchange.limits = fork.limits;
            // This request is a background copy. The original had not yet reached the statistics page and
            // `redirect` lines of the proxy in which it was copied, so run only those.
            let was_made_here = is_frontend == fork.backend.is_none();
            return if was_made_here { Box::pin(self.final_rules(rules, page)).await } else { None };
        }
        let already_ran = is_frontend && matches!(self.skipped, Skipped::ContentRules);
        let has_checkpoints = self.exchange.has_checkpoints();
        if has_checkpoints
            && !already_ran
            && let Some(after) = Box::pin(self.request_checkpoint(filter::Checkpoint::ContentRequest)).await
        {
            return Some(after);
        }
        if !rules.tcp_request_content.is_empty()
            && !already_ran
            && let Some(after) = self.run_content_rules(&rules.tcp_request_content).await
        {
            return Some(after);
        }
        if is_frontend {
            self.exchange.count_tracked(&[(Event::Request, 1)]);
        }
        self.exchange.fire_http_request();
        if has_checkpoints
            && let Some(after) = Box::pin(self.request_checkpoint(filter::Checkpoint::HttpRequest)).await
        {
            return Some(after);
        }
        if !rules.http_request.is_empty()
            && let Some(after) = self.run_request_rules(&rules.http_request).await
        {
            return Some(after);
        }
        if rules.unusual_names != UnusualNames::Preserve
            && let Some(after) = self.restrict_names(rules.unusual_names).await
        {
            return Some(after);
        }
        // Run filters after all access rules. Otherwise a filter's response, such as a cache hit, could
        // bypass a `deny`.
        if self.exchange.filters.is_some()
            && let Some(after) = self.offer_to_filters().await
        {
            return Some(after);
        }
        if page.is_none() && rules.redirect.is_empty() {
            return None;
        }
        self.final_rules(rules, page).await
    }

    /// Runs a proxy's last request steps, which come after its filters: the statistics page, then `redirect`
    /// lines.
    async fn final_rules(&mut self, rules: &Rules, page: Option<&Arc<Page>>) -> Option<After> {
        if let Some(page) = page.filter(|page| page.is_asked(&self.exchange.request)) {
            return Some(self.show_page(page).await);
        }
        self.run_request_rules(&rules.redirect).await
    }

    /// Applies `option http-restrict-req-hdr-names`. Returns `Some` if the request was rejected.
    async fn restrict_names(&mut self, names: UnusualNames) -> Option<After> {
        let unusual = |name: &[u8]| !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
        let headers = &mut self.exchange.request.headers;
        match names {
            UnusualNames::Preserve => None,
            UnusualNames::Delete => {
                headers.remove_if(|name, _| unusual(name));
                None
            }
            UnusualNames::Reject if headers.iter().any(|(name, _)| unusual(name)) => {
                let reply = Reply::denied(error_reply(&self.exchange, 403), Kind::HttpRequest);
                self.apply_verdict(Verdict::Reply(reply)).await
            }
            UnusualNames::Reject => None,
        }
    }

    /// Serves the statistics page if its rules and authentication allow it.
    async fn show_page(&mut self, page: &Arc<Page>) -> After {
        if let Some(after) = self.run_request_rules(&page.rules).await {
            return after;
        }
        if let Some(challenge) = page.challenge(&self.exchange) {
            self.exchange.service = Some(Page::NAME);
            self.decide_keep_alive();
            return self.respond_with_reply(&challenge).await;
        }
        self.serve(&Choice::Page(Arc::clone(page))).await
    }

    /// Buffers the request body for `option http-buffer-request` or `wait-for-body`. Stops early when the
    /// buffer is full or, if `at_least` is not 0, holds that many bytes. Returns `Some` if the exchange timed
    /// out or was killed.
    pub(super) async fn wait_for_body(&mut self, time: Option<Duration>, at_least: usize) -> Option<After> {
        match self.buffer_body(time, at_least).await {
            Buffered::TimedOut if self.was_killed() => {
                self.exchange.times.request = None;
                return Some(self.finish_killed());
            }
            Buffered::TimedOut => {
                self.close = true;
                self.exchange.times.request = None;
                self.terminate(Cause::ClientTimeout, Phase::Request);
                return Some(self.respond_with_status(408).await);
            }
            // The client has disconnected, but keep running the rules so that the log shows the selected
            // backend.
            Buffered::Ended => self.body = RequestBody::Aborted,
            // An invalid body is rejected later, when it is forwarded.
            Buffered::Whole | Buffered::Part | Buffered::Broken => {}
        }
        // The request time includes the wait for the body.
        self.exchange.times.request = Some(clock::now());
        self.expose_request_body();
        let head = self.exchange.request.counted_size();
        self.set_request_room(usize::try_from(head).unwrap_or(usize::MAX));
        None
    }

    /// Computes how many bytes rules may add to a request head whose current size is `head` bytes.
    fn set_request_room(&mut self, head: usize) {
        let plan = &self.client.plan;
        self.exchange.request_room = Room::new(plan.bufsize, plan.maxrewrite, head, self.work.client.len());
    }

    /// Runs `tcp-request content` rules. A request that they reject is logged as if it had never been read,
    /// because these rules conceptually run before HTTP parsing.
    async fn run_content_rules(&mut self, rules: &Ruleset) -> Option<After> {
        match self.run_rules(rules).await {
            Ok(verdict) => {
                if matches!(verdict, Verdict::Reject | Verdict::SilentDrop { .. }) {
                    self.exchange.request.clear();
                }
                self.apply_verdict(verdict).await
            }
            Err(after) => Some(after),
        }
    }

    /// Runs request rules and applies their verdict. Returns `None` if processing continues.
    async fn run_request_rules(&mut self, rules: &Ruleset) -> Option<After> {
        match self.run_rules(rules).await {
            Ok(verdict) => self.apply_verdict(verdict).await,
            Err(after) => Some(after),
        }
    }

    /// Evaluates `rules` until they reach a verdict, pausing whenever an action has to wait, for example
    /// for a DNS lookup. Returns an error if the exchange ended during such a pause.
    #[inline]
    pub(super) async fn run_rules(&mut self, rules: &Ruleset) -> Result<Verdict, After> {
        let mut next = 0;
        loop {
            let verdict = match rules.resume(&mut next, &mut self.exchange) {
                // Boxed so that waiting does not enlarge every exchange future.
                Verdict::Wait(wait) => match Box::pin(self.wait_in_rule(wait, rules, next)).await? {
                    Verdict::Continue => continue,
                    verdict => verdict,
                },
                verdict => verdict,
            };
            self.client.link.mark(std::mem::take(&mut self.exchange.marking));
            return Ok(verdict);
        }
    }

    /// Performs the wait of the rule before `next`. If the exchange ends meanwhile, `waiting_entity` reports it.
    async fn wait_in_rule(&mut self, wait: Wait, rules: &Ruleset, next: usize) -> Result<Verdict, After> {
        let rule = rules.waiting_rule(next).map(|place| Sample::owned(place.into_bytes()));
        self.exchange.vars.set(VarKey::WAITING_RULE, rule);
        let verdict = self.wait(wait).await?;
        self.exchange.vars.set(VarKey::WAITING_RULE, None);
        Ok(verdict)
    }

    /// Applies the verdict of request rules. Returns `None` if processing continues.
    pub(super) async fn apply_verdict(&mut self, verdict: Verdict) -> Option<After> {
        match verdict {
            Verdict::Continue | Verdict::Accept | Verdict::Wait(_) | Verdict::Close | Verdict::Http => None,
            Verdict::Reply(reply) => {
                self.decide_keep_alive();
                Some(self.respond_with_reply(&reply).await)
            }
            Verdict::Tarpit(reply) => {
                let wait = self.exchange.tarpit_timeout().unwrap_or(Duration::ZERO);
                let deadline = &mut self.client.deadline;
                deadline.after(clock::now(), Some(wait));
                poll_fn(|cx| {
                    if deadline.at().is_none() || deadline.poll(cx) { Poll::Ready(()) } else { Poll::Pending }
                })
                .await;
                if self.was_killed() {
                    return Some(self.finish_killed());
                }
                // As in HAProxy, log the request time as -1 and the tarpit delay as queue time.
                self.exchange.times.request = None;
                self.exchange.times.dequeued = Some(clock::now());
                self.decide_keep_alive();
                self.terminate(Cause::Proxy, Phase::Tarpit);
                Some(self.respond_with_reply(&reply).await)
            }
            Verdict::Service(service) => Some(self.serve(&service).await),
            Verdict::Reject => {
                self.client.link.expel();
                Some(self.reject())
            }
            Verdict::SilentDrop { ttl } => {
                let after = self.reject();
                self.client.link.vanish(ttl);
                Some(after)
            }
        }
    }

    /// Logs an internal error and closes the connection, for a request routed to a non-HTTP
    /// backend.
    fn misrouted(&mut self) -> After {
        self.exchange.times.request = None;
        self.exchange.response.status = 500;
        self.terminate(Cause::Internal, Phase::Request);
        self.log();
        self.close = true;
        After::Close
    }

    /// Closes the connection without a response.
    fn reject(&mut self) -> After {
        self.exchange.times.request = None;
        self.terminate(Cause::Proxy, Phase::Request);
        self.count_denied(Phase::Request);
        self.log();
        self.close = true;
        After::Close
    }

    /// Adds the header configured by `unique-id-header`.
    fn add_unique_id(&mut self) {
        let exchange = &mut self.exchange;
        let Some((_, Some(header))) = &exchange.frontend.unique_id else { return };
        if let Some(id) = crate::log::unique_id(exchange).map(<[u8]>::to_vec) {
            exchange.request.headers.append_key(header, &id);
        }
    }

    /// Adds the headers for `option forwarded`, `option forwardfor` and `option originalto`.
    fn add_forwarded(&mut self) {
        let frontend = Arc::clone(self.frontend());
        let backend = self.exchange.backend.clone();
        let backend = backend.as_deref();
        if let Some(forwarded) = backend.and_then(|backend| backend.forwarded.as_ref()) {
            let mut value = Vec::with_capacity(64);
            forwarded.write(&self.exchange, &mut value);
            self.exchange.request.headers.append(b"forwarded", &value);
        }
        let src = self.exchange.src().map(|src| src.ip());
        self.add_address(frontend.forwardfor.as_ref(), backend.and_then(|one| one.forwardfor.as_ref()), src);
        if frontend.originalto.is_some() || backend.is_some_and(|one| one.originalto.is_some()) {
            let dst = self.exchange.dst().map(|dst| dst.ip());
            self.add_address(
                frontend.originalto.as_ref(),
                backend.and_then(|one| one.originalto.as_ref()),
                dst,
            );
        }
    }

    /// Adds the header for `option forwardfor` or `option originalto` if the frontend or backend enables
    /// that option. The backend's header name takes precedence, and the `except` networks of both apply.
    fn add_address(
        &mut self,
        frontend: Option<&ForwardFor>,
        backend: Option<&ForwardFor>,
        address: Option<IpAddr>,
    ) {
        let (Some(chosen), Some(address)) = (backend.or(frontend), address) else { return };
        let excepted = [frontend, backend]
            .into_iter()
            .flatten()
            .any(|option| option.except.iter().any(|(net, bits)| contains(*net, *bits, address)));
        // If both the frontend and the backend set `option forwardfor` (or both set `option originalto`),
        // `if-none` only applies if both specify it.
        let if_none = [frontend, backend].into_iter().flatten().all(|option| option.if_none);
        if excepted || (if_none && self.exchange.request.headers.contains(&chosen.header)) {
            return;
        }
        let mut text = [0_u8; 48];
        self.exchange.request.headers.append_key(&chosen.header, format_address(address, &mut text));
    }
}

/// Formats `address` into `text`. IPv4 avoids `core::fmt`, which would take 5 % of a request's instructions.
fn format_address(address: IpAddr, text: &mut [u8; 48]) -> &[u8] {
    let mut length = 0;
    match address {
        IpAddr::V4(address) => {
            for octet in address.octets() {
                let digits = [b'0' + octet / 100, b'0' + octet / 10 % 10, b'0' + octet % 10, b'.'];
                for digit in &digits[usize::from(octet < 100) + usize::from(octet < 10)..] {
                    text[length] = *digit;
                    length += 1;
                }
            }
            length -= 1;
        }
        IpAddr::V6(address) => {
            let mut cursor = std::io::Cursor::new(&mut text[..]);
            // The longest address has 45 characters.
            _ = write!(cursor, "{address}");
            length = cursor.position() as usize;
        }
    }
    &text[..length]
}

/// Returns whether `address` is in the network `net`/`bits`.
fn contains(net: IpAddr, bits: u8, address: IpAddr) -> bool {
    let (net, address, width) = match (net, address) {
        (IpAddr::V4(net), IpAddr::V4(address)) => {
            (u128::from(net.to_bits()), u128::from(address.to_bits()), 32)
        }
        (IpAddr::V6(net), IpAddr::V6(address)) => (net.to_bits(), address.to_bits(), 128),
        _ => return false,
    };
    let shift = width - u32::from(bits).min(width);
    shift >= 128 || (net >> shift) == (address >> shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_formatted_as_by_the_standard_library() {
        let v4 = (0..=255).map(|octet| IpAddr::from([octet, 255 - octet, 255, octet]));
        for address in v4.chain([IpAddr::from([0xffff_u16; 8]), IpAddr::from([0_u16; 8])]) {
            assert_eq!(format_address(address, &mut [0; 48]), address.to_string().as_bytes());
        }
    }

    #[test]
    fn network_contains_addresses_by_prefix() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap_or(IpAddr::V4(0.into()));
        assert!(contains(ip("10.0.0.0"), 8, ip("10.1.2.3")));
        assert!(!contains(ip("10.0.0.0"), 8, ip("11.1.2.3")));
        assert!(contains(ip("0.0.0.0"), 0, ip("11.1.2.3")));
        assert!(contains(ip("::1"), 128, ip("::1")));
        assert!(!contains(ip("::1"), 128, ip("127.0.0.1")));
    }
}
