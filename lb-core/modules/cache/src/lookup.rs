//! Takes one HTTP request through the cache, from the `cache-use` lookup to storing the response.

use crate::cache::{Cache, IncomingBody};
use crate::collapse::{self, Fill, FillLock, Role};
use crate::head::StoredHeaders;
use crate::key::Key;
use crate::object::{Draft, MODIFIED_SINCE, NONE_MATCH, Object};
use crate::policy::{self, Permissions};
use crate::purge::Version;
use crate::range::{IF_RANGE, RANGE};
use crate::vary::{self, Vary};
use bytes::Bytes;
use lb_proxy::exchange::Exchange;
use lb_proxy::filter::{
    Access, Boundary, Chunk, FilterId, FilterState, Flow, Fork, LocalResponse, Routing, ServerOutcome, Side,
};
use lb_proxy::http::message::Framing;
use lb_proxy::http::{Headers, Method};
use lb_proxy::rule::Verdict;
use lb_wire::clock;
use pingora_cache::lock::LockStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Name that logs show instead of a server for a response from a cache.
pub(crate) const SERVICE_NAME: &str = "<CACHE>";
/// Maximum number of times that a cache miss waits for another request to fetch the same URL. One wait may
/// not be enough, because that request can fail or fetch a different variant.
const MAX_WAITS: u8 = 3;
/// Maximum number of concurrent background refreshes in the process. Each uses three file descriptors.
const MAX_REFRESHES: usize = 64;
/// Maximum duration of a background refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(60);
/// Allowance for the response headers, in bytes, in the size limit of a background refresh. The limit is
/// twice `max-object-size` plus this value.
const REFRESH_HEAD_SIZE: u64 = 64 << 10;

/// The cache lookup of one request, and its result.
pub(crate) struct Lookup {
    pub(crate) cache: Arc<Cache>,
    key: Key,
    permissions: Permissions,
    /// The object to respond with, unless a later rule intercepts the request.
    hit: Option<Arc<Object>>,
    /// Set if the lookup found no fresh response. Boxed so that cache hits do not allocate space for it.
    miss: Option<Box<Miss>>,
}

/// The state of a request for which the cache has no fresh object.
struct Miss {
    filter: FilterId,
    /// The request headers that select a variant, as they were at the lookup. Later rules may change them.
    selectors: Headers,
    /// The purge counter before the request went to the server. If the URL is purged after that, the response
    /// is not stored.
    version: Version,
    /// The expired cached response that matches this request, if any.
    stale: Option<Arc<Object>>,
    sends_hints: bool,
    /// Number of times that this request may still wait for another request to fetch the same URL.
    waits_left: u8,
    /// Deadline for waiting on other requests that fetch the same URL.
    wait_until: Option<Instant>,
    lock: Option<FillLock>,
    refresh: Option<Refresh>,
    stage: Stage,
    /// The response headers as the server sent them, before any rule changed them. Kept for revalidation.
    original: Option<StoredHeaders>,
    /// The response to store, and the cache that `cache-store` named.
    draft: Option<(Draft, Arc<Cache>)>,
    body: Option<IncomingBody>,
}

/// Progress of a request that missed the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Routing,
    /// The request carries the validators of the expired object.
    Revalidating,
    /// The server answered 304, so the expired cached response is still valid and is being served.
    Revalidated,
    /// The server sent a response that supersedes the expired object, whether it is cacheable or not.
    Superseded,
    /// Either the cache has finished with the response, or the status (such as 429 or 500) gives no reason to
    /// replace the cached copy.
    Done,
}

impl Stage {
    /// Returns whether the server's response decides what is cached for the URL from now on.
    fn is_definitive(self) -> bool {
        matches!(self, Self::Superseded | Self::Revalidated)
    }
}

/// Marks an expired cached response as being refreshed in the background. Dropping this value clears the
/// mark.
struct Refresh(Arc<Object>);

static REFRESHES: AtomicUsize = AtomicUsize::new(0);

impl Refresh {
    /// Returns `None` if the object is already being refreshed, or too many others are.
    fn start(object: &Arc<Object>) -> Option<Self> {
        if object.is_refreshing.swap(true, Relaxed) {
            return None;
        }
        let refresh = Self(Arc::clone(object));
        (REFRESHES.fetch_add(1, Relaxed) < MAX_REFRESHES).then_some(refresh)
    }
}

impl Drop for Refresh {
    fn drop(&mut self) {
        REFRESHES.fetch_sub(1, Relaxed);
        self.0.is_refreshing.store(false, Relaxed);
    }
}

impl Miss {
    fn new(filter: FilterId, selectors: Headers, stale: Option<Arc<Object>>) -> Self {
        Self {
            filter,
            selectors,
            version: Version::current(),
            stale,
            sends_hints: false,
            waits_left: 0,
            wait_until: None,
            lock: None,
            refresh: None,
            stage: Stage::Routing,
            original: None,
            draft: None,
            body: None,
        }
    }
}

/// Returns whether the request is a GET without `Range`. Only such a request fetches the whole body, which
/// the cache needs.
fn fetches_whole(exchange: &Exchange) -> bool {
    exchange.request.method == Method::Get && !exchange.request.headers.contains(&RANGE)
}

impl Lookup {
    /// Looks up the request in `cache`. Returns `None` if the request has no host.
    pub(crate) fn start(
        cache: &Arc<Cache>,
        filter: FilterId,
        sends_hints: bool,
        exchange: &Exchange,
    ) -> Option<Box<Self>> {
        let (key, permissions) = (Key::of(&exchange.request)?, policy::permissions(&exchange.request));
        let (headers, now) = (&exchange.request.headers, clock::now());
        let mut found = if permissions.lookup { cache.find(&key, headers, now) } else { None };
        let hit = found.take_if(|object| object.is_fresh(now));
        if permissions.lookup {
            count_lookup(exchange, hit.is_some());
        }
        let miss = hit.is_none().then(|| {
            let selectors =
                if cache.settings.process_vary { vary::selectors(headers) } else { Headers::default() };
            let may_collapse =
                permissions.lookup && permissions.store && cache.settings.options.hints_percent < 100;
            Box::new(Miss {
                sends_hints: sends_hints && permissions.lookup,
                waits_left: if may_collapse { MAX_WAITS } else { 0 },
                ..Miss::new(filter, selectors, found.filter(|_| cache.settings.uses_expired()))
            })
        });
        Some(Box::new(Self { cache: Arc::clone(cache), key, permissions, hit, miss }))
    }

    /// Handles a `cache-use` rule for a request that an earlier `cache-use` rule has already looked up.
    /// Returns `true` to keep the earlier lookup, or `false` if the caller must start a new one.
    pub(crate) fn repeat(&mut self, cache: &Arc<Cache>, exchange: &Exchange) -> bool {
        // Keep the earlier lookup if it was a hit. Also keep it if the request bypassed that cache, because
        // the request then bypasses all caches.
        let Some(miss) = self.miss.as_ref().filter(|_| self.permissions.lookup || self.permissions.store)
        else {
            return true;
        };
        let is_unchanged = || {
            Key::of(&exchange.request).as_ref() == Some(&self.key)
                && policy::permissions(&exchange.request) == self.permissions
        };
        if miss.refresh.is_some() {
            // This request is a background refresh. If a rule has changed its URL or added credentials, its
            // response must not be stored under the original key.
            self.permissions.store &= is_unchanged();
            return true;
        }
        // If other requests are waiting for this one to fetch the URL, keep the lock that they wait on. A new
        // lookup would release the lock and compete with them for it.
        let keeps_lock = miss.lock.is_some() && Arc::ptr_eq(cache, &self.cache) && is_unchanged();
        if keeps_lock {
            count_lookup(exchange, false);
        }
        keeps_lock
    }

    /// Runs a `cache-store` rule for `cache`.
    pub(crate) fn store_in(&mut self, cache: &Arc<Cache>, exchange: &Exchange) {
        let Some(miss) = &mut self.miss else { return };
        // Do not store a response that lb produced itself, such as the stats page or a cache hit. The
        // exception is a cached response that the server has just revalidated.
        if exchange.service.is_some() && miss.stage != Stage::Revalidated {
            return;
        }
        let response = &exchange.response;
        let is_safe =
            matches!(exchange.request.method, Method::Get | Method::Head | Method::Options | Method::Trace);
        if !is_safe && !self.permissions.store && (200..400).contains(&response.status) {
            // A successful unsafe request invalidates its target (RFC 9111 4.4).
            cache.objects.remove(&self.key, |_| true);
            cache.remove_hints(&self.key);
        }
        // NTLM and Negotiate authenticate a connection, so its later requests are personal without `Authorization`.
        self.permissions.store &= !exchange.server_connection.is_authenticated;
        if !self.permissions.store || miss.draft.is_some() {
            return;
        }
        // A response with `Vary` needs `process-vary` in both the `cache-use` and the `cache-store` cache.
        // Without it, `cache-use` does not save the request headers that `Vary` refers to.
        let may_vary = cache.settings.process_vary && self.cache.settings.process_vary;
        let storable = policy::lifetime_of(response, &cache.settings).and_then(|lifetime| {
            let vary = Vary::of(&miss.selectors, &response.headers)?;
            (may_vary || vary == Vary::default()).then_some((lifetime, vary))
        });
        if storable.as_ref().is_some_and(|(_, vary)| !vary.depends_on_client()) {
            cache.store_hints(&self.key, &response.headers, miss.version);
        } else if miss.stage.is_definitive() {
            cache.remove_hints(&self.key);
        }
        let Some((lifetime, vary)) = storable else { return };
        // When a cached response is revalidated or refreshed, do not store `Set-Cookie`. That cookie is meant
        // only for the client whose request triggered the refresh.
        let is_renewal = miss.stage == Stage::Revalidated || miss.refresh.is_some();
        let headers =
            StoredHeaders::of_response(&response.headers, if is_renewal { b"set-cookie" } else { b"" });
        let draft = Draft { key: self.key.clone(), vary, headers, original: miss.original.take(), lifetime };
        miss.draft = Some((draft, Arc::clone(cache)));
    }

    fn respond(&self, object: &Object, exchange: &mut Exchange) -> LocalResponse {
        let ranges = self.cache.settings.options.range_requests;
        let body = object.respond(&exchange.request, &mut exchange.response, ranges, clock::now());
        LocalResponse { name: SERVICE_NAME, body }
    }

    /// Decides how to continue with a request that found no fresh object.
    fn route_miss(&mut self, exchange: &mut Exchange) -> Routing {
        let Some(miss) = self.miss.as_mut().filter(|miss| miss.refresh.is_none()) else {
            return Routing::Continue;
        };
        let now = Instant::now();
        if let Some(stale) = miss.stale.take_if(|object| object.serves_while_revalidating(now)) {
            self.start_refresh(&stale, exchange);
            self.cache.counters.mine().stale.inc();
            return self.serve_late_hit(&stale, exchange);
        }
        if std::mem::take(&mut miss.sends_hints)
            && let Some(hints) = self.cache.hints.find(&self.key, |_| Some(()))
        {
            hints.write(&mut exchange.response);
            exchange.count(|counters| counters.cache_hint_hits.inc());
            return Routing::Inform;
        }
        let Some(timeout) = self.cache.settings.options.collapse else { return Routing::Continue };
        if miss.lock.is_some() || !self.permissions.lookup {
            return Routing::Continue;
        }

        // Concurrent misses for one URL wait for the first of them. Exclude a request that has a body,
        // because its client could stall all the others by withholding that body.
        let has_body = !matches!(exchange.request.framing, Framing::None | Framing::Length(0));
        let role = match miss.waits_left > 0 && fetches_whole(exchange) && !has_body {
            true => collapse::join(&self.cache, &self.key),
            false => Role::Independent,
        };
        // Look again, because another request may have stored the object since the last lookup.
        miss.version = Version::current();
        miss.stale = self.cache.find(&self.key, &miss.selectors, now);
        if let Some(fresh) = miss.stale.take_if(|object| object.is_fresh(now)) {
            if let Role::Filler(lock) = role {
                lock.release(Fill::Stored);
            }
            return self.serve_late_hit(&fresh, exchange);
        }
        match role {
            Role::Filler(lock) => miss.lock = Some(lock),
            Role::Independent => miss.waits_left = 0,
            Role::Waiter(lock) => {
                if miss.wait_until.is_none() {
                    self.cache.counters.mine().collapsed.inc();
                }
                miss.waits_left -= 1;
                let (filter, timeout) = (miss.filter, *miss.wait_until.get_or_insert(now + timeout) - now);
                let wait = async move {
                    lock.wait().await;
                    lock.lock_status()
                };
                return Routing::Apply(exchange.suspend(timeout, wait, move |status, exchange| {
                    if !matches!(status, Some(LockStatus::Done | LockStatus::TransientError)) {
                        let stop = |lookup: &mut Self, _: &mut Exchange| {
                            lookup.miss.as_mut().map(|miss| miss.waits_left = 0)
                        };
                        exchange.with_filter_state(filter, stop);
                    }
                    Verdict::Continue
                }));
            }
        }
        Routing::Continue
    }

    /// Serves `object` to a request whose first lookup missed, and counts a cache hit.
    fn serve_late_hit(&mut self, object: &Object, exchange: &mut Exchange) -> Routing {
        exchange.count(|counters| counters.cache_hits.inc());
        self.miss = None;
        Routing::Respond(self.respond(object, exchange))
    }

    /// Starts a background request for the expired object `stale`, unless one is running.
    fn start_refresh(&self, stale: &Arc<Object>, exchange: &mut Exchange) {
        let Some((miss, refresh)) = self.miss.as_ref().zip(Refresh::start(stale)) else { return };
        let mut request = (*exchange.request).clone();
        request.set_method(b"GET");
        for name in [&*RANGE, &*IF_RANGE] {
            request.headers.remove(name);
        }
        let permissions = policy::permissions(&request);
        if !permissions.store {
            return;
        }
        let copy = Miss {
            refresh: Some(refresh),
            ..Miss::new(miss.filter, miss.selectors.clone(), Some(Arc::clone(stale)))
        };
        let (cache, key) = (Arc::clone(&self.cache), self.key.clone());
        let state = Box::new(Self { cache, key, permissions, hit: None, miss: Some(Box::new(copy)) });
        let max_bytes = 2 * self.cache.settings.max_object_size as u64 + REFRESH_HEAD_SIZE;
        exchange.fork(Fork { request, state: (miss.filter, state), max_bytes, timeout: REFRESH_TIMEOUT });
    }

    /// Removes the client's `If-None-Match` and `If-Modified-Since` if the response is needed to fill the
    /// cache. To revalidate an expired cached response, adds that response's validators instead.
    fn prepare_request(&mut self, exchange: &mut Exchange) {
        let Some(miss) = self.miss.as_mut().filter(|_| exchange.service.is_none() && fetches_whole(exchange))
        else {
            return;
        };
        let stale =
            miss.stale.as_ref().filter(|_| self.cache.settings.options.revalidate && self.permissions.store);
        if stale.is_some() || miss.lock.is_some() || miss.refresh.is_some() {
            // The client's own validators could produce a 304, which would not fill the cache.
            let headers = &mut exchange.request.headers;
            headers.remove(&NONE_MATCH);
            headers.remove(&MODIFIED_SINCE);
            if stale.is_some_and(|stale| stale.add_preconditions(headers)) {
                miss.stage = Stage::Revalidating;
            }
        }
    }

    /// Starts storing the response, if a `cache-store` rule has accepted it.
    fn prepare_response(&mut self, exchange: &Exchange) -> Access {
        let Some(miss) = &mut self.miss else { return Access::None };
        let body = match (&miss.draft, exchange.response.framing) {
            (None, _) => None,
            (Some(_), _) if miss.stage == Stage::Revalidated => {
                miss.stale.as_ref().map(|stale| stale.body.clone())
            }
            // The response has no body. Cache it as empty only if the request is still a GET: a rule may have
            // changed the method to HEAD.
            (Some(_), Framing::None) => (exchange.request.method == Method::Get).then(Bytes::new),
            (Some((_, cache)), Framing::Length(length)) if length > cache.settings.max_object_size as u64 => {
                None
            }
            (Some((_, cache)), _) if cache.objects.capacity() == 0 => None,
            (Some((_, cache)), _) => {
                miss.body = Some(IncomingBody::new(Arc::clone(cache)));
                return Access::Read;
            }
        };
        self.conclude(body);
        Access::None
    }

    /// Stores the response with its complete `body`, or records that it cannot be stored.
    fn conclude(&mut self, body: Option<Bytes>) {
        let Some(miss) = &mut self.miss else { return };
        let is_definitive = miss.stage.is_definitive();
        if is_definitive && self.permissions.store && miss.draft.is_none() {
            self.cache.remove_hints(&self.key);
        }
        let fill = match (miss.draft.take(), body) {
            (Some((draft, cache)), Some(body)) => {
                cache.store(draft.finish(body), miss.version);
                self.cache.collapser.record_cacheable(&self.key);
                Fill::Stored
            }
            _ if is_definitive => Fill::Uncacheable,
            _ => Fill::Failed,
        };
        if let Some(stale) = miss.stale.take().filter(|_| is_definitive && self.permissions.store) {
            self.cache.objects.remove(&self.key, |object| std::ptr::eq(object, &*stale));
        }
        if let Some(lock) = miss.lock.take() {
            lock.release(fill);
        }
        (miss.stage, miss.body) = (Stage::Done, None);
    }
}

fn count_lookup(exchange: &Exchange, is_hit: bool) {
    exchange.count(|counters| {
        counters.cache_lookups.inc();
        counters.cache_hits.add(is_hit.into());
    });
}

impl FilterState for Lookup {
    fn on_request(&mut self, exchange: &mut Exchange) -> Routing {
        match &self.hit {
            Some(object) => Routing::Respond(self.respond(object, exchange)),
            None => self.route_miss(exchange),
        }
    }

    fn on_server(&mut self, outcome: ServerOutcome, exchange: &mut Exchange) -> Option<LocalResponse> {
        let miss = self.miss.as_mut()?;
        let was_revalidating = std::mem::replace(&mut miss.stage, Stage::Done) == Stage::Revalidating;
        let mut renewed = None;
        match exchange.response.status {
            status if outcome == ServerOutcome::Failure || matches!(status, 500 | 502..=504) => {
                let stale = miss.stale.clone().filter(|stale| stale.serves_on_error(Instant::now()))?;
                // Do not serve the stale response to a background refresh, or if the URL has been purged
                // since the lookup.
                if miss.refresh.is_some() || self.cache.purges.covers(&self.key, miss.version) {
                    return None;
                }
                if was_revalidating {
                    // Remove the conditional headers that the cache added for revalidation. Otherwise the
                    // client would get a 304 that it did not request.
                    exchange.request.headers.remove(&NONE_MATCH);
                    exchange.request.headers.remove(&MODIFIED_SINCE);
                }
                self.cache.counters.mine().stale.inc();
                return Some(self.respond(&stale, exchange));
            }
            304 if was_revalidating => {
                let stale = miss.stale.as_ref()?;
                if stale.is_confirmed_by(&exchange.response.headers) {
                    miss.stage = Stage::Revalidated;
                } else {
                    // The server has a different version, so the next request must fetch it (RFC 9111 4.3.4).
                    self.cache.objects.remove(&self.key, |object| std::ptr::eq(object, &**stale));
                    self.permissions.store = false;
                }
                stale.renew(&mut exchange.response);
                renewed = Some(LocalResponse { name: SERVICE_NAME, body: stale.body.clone() });
                self.cache.counters.mine().revalidated.inc();
            }
            // These statuses do not show that the resource has changed, so keep any cached copy.
            ..200 | 206 | 304 | 400 | 408 | 412..=417 | 421 | 425 | 429 | 431 | 500.. => return None,
            _ => miss.stage = Stage::Superseded,
        }
        if self.cache.settings.options.revalidate && exchange.response.status == 200 {
            miss.original = Some(StoredHeaders::of_response(&exchange.response.headers, b"set-cookie"));
        }
        renewed
    }

    fn on_head(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        match side {
            Side::Request => {
                self.prepare_request(exchange);
                Access::None
            }
            Side::Response => self.prepare_response(exchange),
        }
    }

    fn on_stream(&mut self, _: Side, _: &mut Exchange) -> Access {
        self.conclude(None);
        Access::None
    }

    fn on_data(&mut self, chunk: Chunk<'_>, _: &mut Vec<u8>, _: &mut Exchange) -> Flow {
        let Some(slot) = self.miss.as_mut().map(|miss| &mut miss.body) else { return Flow::Pass };
        match slot.as_mut().map(|body| body.append(chunk.data)) {
            Some(false) => self.conclude(None),
            Some(true) if chunk.boundary == Boundary::End => {
                let body = slot.take().map(IncomingBody::finish);
                self.conclude(body);
            }
            Some(true) | None => {}
        }
        Flow::Pass
    }

    fn on_end(&mut self, _: &mut Exchange) {
        // If a rule replaced the server's response, the expired object is outdated nevertheless.
        if self.miss.as_ref().is_some_and(|miss| miss.body.is_none() && miss.stage.is_definitive()) {
            self.conclude(None);
        }
        // Release the lock on this URL now, to wake the requests that wait for it. Draining the client's
        // connection may still take a while.
        self.miss = None;
    }
}
