//! Takes one HTTP request through the cache, from the `cache-use` lookup to storing the response.
//!
//! A `Lookup` is the state of the cache's filter for one request. A stored response is an *object*. A fresh object
//! answers the request at once. Otherwise the request is a `Miss`, which does one of the following:
//!
//! - It receives the expired (*stale*) object while a background request *refreshes* it (`stale-while-revalidate`).
//! - It waits for another request that is fetching the same URL (`collapse-requests`).
//! - It goes to the server, with the stale object's validators if it *revalidates* that object. Its response may then
//!   be stored, which is called a *fill*. Other requests wait on its `FillLock` meanwhile.
//!
//! All of that happens only once the request has passed all rules, and its `RouteId` is known. The lookup at `cache-use` is
//! provisional, and is repeated then if its object came from another route.

mod refresh;
mod response;

use crate::cache::{Cache, IncomingBody};
use crate::chain::Chains;
use crate::collapse::{self, Fill, FillLock, Role};
use crate::conditional::take_validators;
use crate::fetch::{Fetch, Version};
use crate::head::{self, StoredHeaders};
use crate::key::Key;
use crate::object::{Draft, Object};
use crate::policy::{self, Permissions};
use crate::range::RANGE;
use crate::vary;
use lb_proxy::model::exchange::{Cause, Exchange};
use lb_proxy::model::filter::{
    Access, Boundary, Chunk, FilterId, FilterState, Flow, LocalResponse, Routing, ServerOutcome, Side,
};
use lb_proxy::model::proxy::{ProxyCounters, RouteId};
use lb_proxy::model::rule::Verdict;
use lb_wire::clock;
use lb_wire::http::message::Framing;
use lb_wire::http::{Headers, Method};
use pingora_cache::lock::{LockStatus, ReadLock};
use refresh::Refresh;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Name that logs show instead of a server for a response from a cache.
pub(crate) const SERVICE_NAME: &str = "<CACHE>";
/// Maximum number of times that a cache miss waits for another request to fetch the same URL. One wait may
/// not be enough, because that request can fail or fetch a different variant.
const MAX_WAITS: u8 = 3;

/// The cache lookup of one request, and its result.
pub(crate) struct Lookup {
    pub(crate) cache: Arc<Cache>,
    key: Key,
    filter: FilterId,
    permissions: Permissions,
    /// Whether stored `103 Early Hints` may still be sent to the client.
    sends_hints: bool,
    /// The chained sections, if there are any. Only `set_route` needs them.
    chains: Option<Arc<Chains>>,
    /// The route of the request. It is valid once `has_route` is set, before any object is served or stored.
    route: RouteId,
    has_route: bool,
    /// The object to respond with, unless a later rule intercepts the request.
    hit: Option<Arc<Object>>,
    /// Set if the lookup found no fresh response. Boxed so that cache hits do not allocate space for it.
    miss: Option<Box<Miss>>,
}

/// The state of a request for which the cache has no fresh object.
struct Miss {
    /// The request headers that select a variant, as they were at the lookup. Later rules may change them.
    selectors: Headers,
    /// Orders this request against purges and other requests for the URL, so that an outdated response is not stored.
    fetch: Fetch,
    /// The expired cached response that matches this request, if any.
    stale: Option<Arc<Object>>,
    /// Number of times that this request may still wait for another request to fetch the same URL.
    waits_left: u8,
    /// Deadline for waiting on other requests that fetch the same URL.
    wait_until: Option<Instant>,
    /// Whether the server failed the request for which this one has waited.
    has_server_failed: bool,
    /// The client's `If-None-Match` and `If-Modified-Since`, if the cache withheld them from the server.
    validators: Option<Headers>,
    /// The header names in the response's `Connection` header, which a rule may delete before `cache-store`.
    connection_options: Vec<Vec<u8>>,
    /// Present if other misses for the URL must wait for this request.
    lock: Option<FillLock>,
    /// Present if this request is a background refresh, without a client.
    refresh: Option<Refresh>,
    stage: Stage,
    /// The response headers as the server sent them, before any rule changed them. Kept for revalidation.
    original: Option<StoredHeaders>,
    /// The response to store, once for each cache that a `cache-store` rule has named.
    copies: Vec<PendingCopy>,
}

/// A response on its way into one cache.
struct PendingCopy {
    draft: Draft,
    cache: Arc<Cache>,
    /// Present while the body is arriving and fits into the cache.
    body: Option<IncomingBody>,
}

/// Progress of a request that missed the cache. The first two stages precede the server's response. The next three
/// classify a response that has yet to be applied to the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The server has not responded yet, and the request is not a revalidation.
    AwaitingResponse,
    /// The request carries the validators of the expired object.
    Revalidating,
    /// The server answered 304, so the expired cached response is still valid and is being served.
    Revalidated,
    /// The server sent a new response, cacheable or not. It supersedes any older object for the request.
    NewResponse,
    /// The server answered 404 or 410.
    Gone,
    /// Either the cache has finished with the response, or the status (such as 429 or 500) gives no reason to
    /// replace the cached copy.
    NothingToApply,
}

impl Stage {
    /// Returns whether the server's response decides what is cached for the URL from now on.
    fn is_definitive(self) -> bool {
        matches!(self, Self::NewResponse | Self::Gone | Self::Revalidated)
    }
}

impl Miss {
    fn new(fetch: Fetch, selectors: Headers, stale: Option<Arc<Object>>) -> Self {
        Self {
            selectors,
            fetch,
            stale,
            waits_left: 0,
            wait_until: None,
            has_server_failed: false,
            validators: None,
            connection_options: Vec::new(),
            lock: None,
            refresh: None,
            stage: Stage::AwaitingResponse,
            original: None,
            copies: Vec::new(),
        }
    }

    fn is_collecting_body(&self) -> bool {
        self.copies.iter().any(|copy| copy.body.is_some())
    }

    /// Suspends the request until another one releases `lock`. All waits together last at most `timeout`.
    fn wait_for(
        &mut self,
        filter: FilterId,
        lock: ReadLock,
        timeout: Duration,
        now: Instant,
        exchange: &mut Exchange,
    ) -> Routing {
        self.waits_left -= 1;
        let deadline = *self.wait_until.get_or_insert(now + timeout);
        let wait = async move {
            lock.wait().await;
            lock.lock_status()
        };

        Routing::Apply(exchange.suspend(deadline - now, wait, move |status, exchange| {
            exchange.with_filter_state(filter, |lookup: &mut Lookup, _| {
                if let Some(miss) = &mut lookup.miss {
                    miss.end_wait(status);
                }
            });
            Verdict::Continue
        }))
    }

    /// Continues after a wait for another request, whose lock ended with `status`. `None` is a timeout.
    fn end_wait(&mut self, status: Option<LockStatus>) {
        let has_timed_out = matches!(status, None | Some(LockStatus::AgeTimeout | LockStatus::WaitTimeout));
        self.has_server_failed = self.fetch.has_server_failed(has_timed_out);
        if !matches!(status, Some(LockStatus::Done | LockStatus::TransientError)) {
            self.waits_left = 0;
        }
    }
}

/// Returns whether the request is a GET without `Range`. Only such a request fetches the whole body, which
/// the cache needs.
fn fetches_full_body(exchange: &Exchange) -> bool {
    exchange.request.method() == Method::Get && !exchange.request.headers.contains(&RANGE)
}

fn has_body(exchange: &Exchange) -> bool {
    !matches!(exchange.request.framing, Framing::None | Framing::Length(0))
}

/// Discards an object that was stored for anonymous clients if the request is authenticated.
fn withhold_if_authenticated(object: &mut Option<Arc<Object>>, exchange: &Exchange) {
    object.take_if(|object| !object.lifetime.is_shared_with(exchange));
}

impl Lookup {
    /// Looks up the request in `cache`. Returns `None` if the request has no host.
    pub(crate) fn start(
        cache: &Arc<Cache>,
        filter: FilterId,
        sends_hints: bool,
        chains: Option<Arc<Chains>>,
        exchange: &Exchange,
    ) -> Option<Box<Self>> {
        let key = Key::from_request(&exchange.request)?;
        let permissions = policy::permissions(&exchange.request);
        let mut lookup = Box::new(Self {
            cache: Arc::clone(cache),
            key,
            filter,
            permissions,
            sends_hints,
            chains,
            route: RouteId::default(),
            has_route: false,
            hit: None,
            miss: None,
        });
        lookup.search(exchange);
        if permissions.lookup {
            exchange.count(|counters| {
                counters.cache_lookups.inc();
                if lookup.is_hit() {
                    counters.cache_hits.inc();
                }
            });
        }
        Some(lookup)
    }

    /// Sets `hit` or `miss`. Until the route is known, an object from any route will do.
    #[inline]
    fn search(&mut self, exchange: &Exchange) {
        let Self { cache, key, permissions, .. } = &*self;
        let headers = &exchange.request.headers;
        let now = clock::now();
        let is_route = |route| !self.has_route || route == self.route;
        let mut found = if permissions.lookup { cache.find_where(key, is_route, headers, now) } else { None };
        withhold_if_authenticated(&mut found, exchange);
        let hit = found.take_if(|object| object.is_fresh(now));

        if hit.is_none() {
            let selectors =
                if cache.settings.process_vary { vary::selectors(headers) } else { Headers::default() };
            let may_collapse = permissions.lookup && permissions.store && cache.settings.hints_percent < 100;
            let fetch = cache.fetches.start(key);
            let stale = if cache.settings.uses_expired() { found } else { None };
            let waits_left = if may_collapse { MAX_WAITS } else { 0 };
            self.miss = Some(Box::new(Miss { waits_left, ..Miss::new(fetch, selectors, stale) }));
        }
        self.hit = hit;
    }

    pub(crate) fn is_hit(&self) -> bool {
        self.hit.is_some()
    }

    /// Returns whether later `cache-use` rules must keep this lookup, because it is a hit or the request bypasses all
    /// caches.
    pub(crate) fn is_final(&self) -> bool {
        self.is_hit() || (!self.permissions.lookup && !self.permissions.store)
    }

    /// Records the route of the request, and replaces an object from another route.
    fn set_route(&mut self, exchange: &mut Exchange) {
        self.has_route = true;
        let is_guarded = self.chains.as_ref().is_some_and(|chains| chains.is_guarded(exchange));
        let route = if is_guarded { None } else { exchange.route() };
        let Some(route) = route else {
            self.permissions = Permissions::NONE;
            self.hit = None;
            if let Some(miss) = &mut self.miss {
                miss.stale = None;
            }
            return;
        };

        // A rule after `cache-use` may give some clients another URL, and so another page.
        let request = &exchange.request;
        let [_, host, path] = self.key.parts();
        let new_host = request.authority().unwrap_or_default();
        let route = if new_host == host && request.path_and_query() == path {
            route
        } else {
            route.rewritten_to(new_host).rewritten_to(request.path_and_query())
        };
        // A server may respond differently over TLS, and the key has only the scheme that the request claims.
        let route = if exchange.session.tls.is_some() { route.over_tls() } else { route };
        self.route = route;
        let is_foreign = |object: &Arc<Object>| object.route != route;
        if self.hit.as_ref().is_some_and(is_foreign) {
            self.search(exchange);
        } else if let Some(miss) = &mut self.miss
            && miss.stale.as_ref().is_some_and(is_foreign)
        {
            miss.stale = self.cache.find(&self.key, route, &miss.selectors, clock::now());
        }
    }

    /// Returns the object to serve instead of a server error, and counts it (RFC 5861 4).
    fn substitute_for_error(&self, exchange: &Exchange) -> Option<Arc<Object>> {
        let miss = self.miss.as_ref()?;
        if !self.permissions.lookup || miss.refresh.is_some() {
            return None;
        }

        let now = Instant::now();
        // Since the lookup, the object may have been replaced, invalidated or merely evicted.
        let object = match self.cache.find(&self.key, self.route, &miss.selectors, now) {
            Some(object) => object,
            None => {
                let evicted = miss.stale.as_ref()?;
                if self.cache.is_outdated(&self.key, &miss.fetch) {
                    return None;
                }
                Arc::clone(evicted)
            }
        };
        if !object.lifetime.is_shared_with(exchange)
            || !object.serves_on_error(policy::accepted_staleness(&exchange.request), now)
        {
            return None;
        }

        self.cache.counters.mine().stale.inc();
        Some(object)
    }

    fn respond(&self, object: &Object, exchange: &mut Exchange) -> LocalResponse {
        let ranges = self.cache.settings.range_requests;
        let body = object.respond(&exchange.request, &mut exchange.response, ranges, clock::now());
        object.add_trailers(exchange);
        LocalResponse { name: SERVICE_NAME, body }
    }

    /// Responds with `object` instead of forwarding the request.
    #[inline]
    fn serve(&self, object: &Object, exchange: &mut Exchange) -> Routing {
        exchange.supply_server_head(|head| object.write_server_head(head));
        Routing::Respond(self.respond(object, exchange))
    }

    /// Decides how to continue with a request that found no fresh object.
    fn route_miss(&mut self, exchange: &mut Exchange) -> Routing {
        if let Some(miss) = &mut self.miss
            && miss.has_server_failed
        {
            miss.has_server_failed = false;
            if let Some(stale) = self.substitute_for_error(exchange) {
                return self.serve_late_hit(&stale, exchange);
            }
        }

        let Some(miss) = self.miss.as_mut().filter(|miss| miss.refresh.is_none()) else {
            return Routing::Continue;
        };
        let now = Instant::now();
        // The URL may have been purged or invalidated while a rule waited.
        if miss.stale.is_some() && self.cache.is_outdated(&self.key, &miss.fetch) {
            miss.stale = None;
        }
        withhold_if_authenticated(&mut miss.stale, exchange);
        if let Some(stale) = miss.stale.take_if(|object| object.serves_while_revalidating(now)) {
            self.start_refresh(&stale, exchange);
            self.cache.counters.mine().stale.inc();
            return self.serve_late_hit(&stale, exchange);
        }

        let sends_hints = std::mem::take(&mut self.sends_hints) && self.permissions.lookup;
        if sends_hints && let Some(hints) = self.cache.find_hints(&self.key, self.route) {
            hints.write(&mut exchange.response);
            count_late(exchange, |counters| counters.cache_hint_hits.inc());
            return Routing::Inform;
        }
        self.collapse_miss(now, exchange)
    }

    /// Applies `collapse-requests`: the request either fills the cache, or waits for another one that does.
    fn collapse_miss(&mut self, now: Instant, exchange: &mut Exchange) -> Routing {
        let Some(miss) = &mut self.miss else { return Routing::Continue };
        let Some(timeout) = self.cache.settings.collapse else { return Routing::Continue };
        if miss.lock.is_some() || !self.permissions.lookup {
            return Routing::Continue;
        }

        miss.fetch.version = Version::next();
        // Concurrent misses for one URL wait for the first of them. Exclude a request that has a body,
        // because its client could stall all the others by withholding that body.
        let may_collapse = miss.waits_left > 0 && fetches_full_body(exchange) && !has_body(exchange);
        let role =
            if may_collapse { collapse::join(&self.cache, &self.key, self.route) } else { Role::Independent };

        // Look again, because another request may have stored the object since the last lookup.
        miss.stale = self.cache.find(&self.key, self.route, &miss.selectors, now);
        withhold_if_authenticated(&mut miss.stale, exchange);
        if let Some(fresh) = miss.stale.take_if(|object| object.is_fresh(now)) {
            if let Role::Filler(lock) = role {
                lock.release(Fill::Stored);
            }
            return self.serve_late_hit(&fresh, exchange);
        }

        match role {
            Role::Filler(lock) => {
                miss.fetch.set_unanswered(true);
                miss.lock = Some(lock);
            }
            Role::Independent => miss.waits_left = 0,
            Role::Waiter(lock) => {
                if miss.wait_until.is_none() {
                    self.cache.counters.mine().collapsed.inc();
                }
                return miss.wait_for(self.filter, lock, timeout, now, exchange);
            }
        }
        Routing::Continue
    }

    /// Serves `object` to a request whose first lookup missed, and counts a cache hit.
    fn serve_late_hit(&mut self, object: &Object, exchange: &mut Exchange) -> Routing {
        count_late(exchange, |counters| counters.cache_hits.inc());
        self.miss = None;
        self.serve(object, exchange)
    }

    /// Removes the client's `If-None-Match` and `If-Modified-Since` if the response is needed to fill the
    /// cache. To revalidate an expired cached response, adds that response's validators instead.
    fn prepare_request(&mut self, exchange: &mut Exchange) {
        let Some(miss) = &mut self.miss else { return };
        if exchange.service.is_some() || !fetches_full_body(exchange) {
            return;
        }

        withhold_if_authenticated(&mut miss.stale, exchange);
        // A failed revalidation is repeated without validators, which is impossible once a body has been sent.
        let revalidates = self.cache.settings.revalidate && self.permissions.store && !has_body(exchange);
        let stale = if revalidates { miss.stale.as_ref() } else { None };
        if stale.is_some() || miss.lock.is_some() || miss.refresh.is_some() {
            // The client's own validators could produce a 304, which would not fill the cache.
            let headers = &mut exchange.request.headers;
            miss.validators = Some(take_validators(headers));
            let Some(stale) = stale else { return };
            let is_conditional = stale.add_preconditions(headers);
            if is_conditional {
                miss.stage = Stage::Revalidating;
            }
        }
    }
}

/// Counts in the proxies that have counted the lookup, although a backend may have been selected since.
fn count_late(exchange: &Exchange, count: impl Fn(&ProxyCounters)) {
    if exchange.is_deferred_by_frontend() {
        count(exchange.frontend.stats.counters.mine());
    } else {
        exchange.count(count);
    }
}

impl FilterState for Lookup {
    fn on_request(&mut self, exchange: &mut Exchange) -> Routing {
        if !self.has_route {
            self.set_route(exchange);
        }
        // A rule after `cache-use` may have authenticated the request.
        withhold_if_authenticated(&mut self.hit, exchange);
        match &self.hit {
            Some(object) => self.serve(object, exchange),
            None => self.route_miss(exchange),
        }
    }

    fn needs_full_response(&mut self, exchange: &mut Exchange) -> bool {
        self.remove_if_304_mismatches(exchange)
    }

    fn on_server(&mut self, outcome: ServerOutcome, exchange: &mut Exchange) -> Option<LocalResponse> {
        let miss = self.miss.as_mut()?;
        // Put back the client's own validators, which `prepare_request` has removed.
        if let Some(validators) = &miss.validators {
            let request = &mut exchange.request.headers;
            take_validators(request);
            for (name, value) in validators.iter() {
                request.append(name, value);
            }
        }

        if outcome == ServerOutcome::Failure || matches!(exchange.response.status, 500 | 502..=504) {
            return self.handle_failure(exchange);
        }
        if miss.lock.is_some() {
            miss.fetch.set_unanswered(false);
        }
        self.handle_response(exchange)
    }

    fn on_head(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        match side {
            Side::Request => {
                self.prepare_request(exchange);
                Access::None
            }
            Side::Response if self.miss.is_none() => Access::None,
            Side::Response => {
                let access = self.prepare_response(exchange);
                self.apply_validators(exchange);
                access
            }
        }
    }

    fn on_stream(&mut self, _: Side, _: &mut Exchange) -> Access {
        self.finish_fill(|_| None);
        Access::None
    }

    fn on_data(&mut self, chunk: Chunk<'_>, _: &mut Vec<u8>, _: &mut Exchange) -> Flow {
        let Some(miss) = &mut self.miss else { return Flow::Pass };
        if !miss.is_collecting_body() {
            return Flow::Pass;
        }

        for copy in &mut miss.copies {
            if copy.body.as_mut().is_some_and(|body| !body.append(chunk.data)) {
                copy.body = None;
            }
        }
        if chunk.boundary == Boundary::End || !miss.is_collecting_body() {
            self.finish_fill(|body| body.map(IncomingBody::finish));
        }
        Flow::Pass
    }

    fn poll_data(
        &mut self,
        _: &mut Context<'_>,
        chunk: Chunk<'_>,
        trailers: &mut Vec<u8>,
        out: &mut Vec<u8>,
        exchange: &mut Exchange,
    ) -> Poll<Flow> {
        if chunk.boundary == Boundary::End
            && !trailers.is_empty()
            && let Some(miss) = &mut self.miss
            && !miss.copies.is_empty()
        {
            for copy in &mut miss.copies {
                copy.draft.trailers = Some(trailers.as_slice().into());
            }
            let lines = trailers.split(|byte| *byte == b'\n');
            if lines.filter_map(|line| line.split(|byte| *byte == b':').next()).any(head::sets_cookie) {
                miss.copies.clear();
                self.finish_fill(|_| None);
            }
        }
        Poll::Ready(self.on_data(chunk, out, exchange))
    }

    fn on_end(&mut self, exchange: &mut Exchange) {
        let Some(miss) = &mut self.miss else { return };
        if miss.lock.is_some() && matches!(exchange.termination.cause, Cause::Server | Cause::ServerTimeout) {
            miss.fetch.record_failure();
        }
        // If a rule replaced the server's response, the expired object is outdated nevertheless.
        if !miss.is_collecting_body() && miss.stage.is_definitive() {
            miss.copies.clear();
            self.finish_fill(|_| None);
        }
        // Release the lock on this URL now, to wake the requests that wait for it. Draining the client's
        // connection may still take a while.
        self.miss = None;
    }
}
