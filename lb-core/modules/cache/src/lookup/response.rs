//! Applies the server's response, or its failure, to the cache.
//!
//! An *object* is a stored response, and it is *stale* once it has expired. A *fill* is the attempt to store a
//! response, for which other requests may wait. The steps run in this order:
//!
//! 1. `handle_response` classifies the status, before any `http-response` rule runs.
//! 2. `store_in` runs for a `cache-store` rule, and copies the head into a `Draft` if it is cacheable.
//! 3. `prepare_response` starts collecting the body.
//! 4. `finish_fill` stores the object or supersedes older ones, and wakes the requests that wait for it.
//!
//! A response can affect existing objects in two ways. A successful unsafe request, such as a POST, *invalidates* the
//! URL, which removes all its objects. A newer response to a read *supersedes* the matching objects: they are never
//! served stale again, but a fresh one may stay until it expires. A response is *definitive* if its status shows the
//! current state of the resource, as 200 and 404 do, but 429 and 500 do not.

use super::{Lookup, Miss, PendingCopy, SERVICE_NAME, Stage};
use crate::cache::{Cache, IncomingBody};
use crate::collapse::Fill;
use crate::conditional;
use crate::head::{self, StoredHeaders};
use crate::key::Key;
use crate::object::{Draft, Object};
use crate::policy::{self, Permissions};
use crate::vary::Vary;
use bytes::Bytes;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::{Access, LocalResponse};
use lb_proxy::model::proxy::RouteId;
use lb_wire::http::message::Framing;
use lb_wire::http::{HeaderId, Headers, Method};
use std::sync::Arc;
use std::time::Instant;

impl Lookup {
    /// Returns the stale response that replaces a server error, if there is one.
    pub(super) fn handle_failure(&mut self, exchange: &mut Exchange) -> Option<LocalResponse> {
        let miss = self.miss.as_mut()?;
        miss.stage = Stage::NothingToApply;
        if let Some(lock) = miss.lock.take() {
            miss.fetch.record_failure();
            lock.release(Fill::Failed);
        }
        let stale = self.substitute_for_error(exchange)?;
        Some(self.respond(&stale, exchange))
    }

    /// Classifies the server's response. Returns the stored body if the server has confirmed it.
    pub(super) fn handle_response(&mut self, exchange: &mut Exchange) -> Option<LocalResponse> {
        // The first condition is only a shortcut, because a read never invalidates.
        if !self.permissions.is_anonymous_read && policy::invalidates(exchange) {
            self.cache.invalidate(&self.key);
        }
        // NTLM and Negotiate authenticate a connection, so its later requests are personal without `Authorization`.
        if exchange.server_connection.is_authenticated {
            self.permissions = Permissions::NONE;
        }

        let miss = self.miss.as_mut()?;
        let response = &mut exchange.response;
        let was_revalidating = miss.stage == Stage::Revalidating;
        // This stage remains unless the status below is definitive.
        miss.stage = Stage::NothingToApply;
        miss.connection_options = head::connection_options(&response.headers);

        let mut renewed = None;
        match response.status {
            304 if was_revalidating => {
                let stale = miss.stale.as_ref()?;
                miss.stage = Stage::Revalidated;
                stale.renew(response);
                renewed = Some(LocalResponse { name: SERVICE_NAME, body: stale.body.clone() });
                self.cache.counters.mine().revalidated.inc();
            }
            200 if self.permissions.store => miss.stage = Stage::NewResponse,
            200 | 206 | 304 if self.permissions.is_anonymous_read => {
                miss.remove_if_validators_differ(&self.cache, &self.key, self.route, &response.headers);
            }
            // These statuses do not show that the resource has changed, so keep any cached copy.
            ..200 | 206 | 304 | 400 | 405 | 406 | 408 | 411..=417 | 421 | 425 | 429 | 431 | 500.. => {}
            404 | 410 => miss.stage = Stage::Gone,
            _ => miss.stage = Stage::NewResponse,
        }

        let checks_hits = exchange.backend.as_ref().is_some_and(|backend| backend.may_refuse_responses());
        if (self.cache.settings.revalidate || checks_hits) && response.status == 200 {
            miss.original = Some(StoredHeaders::of_response(&response.headers, &miss.connection_options));
        }
        if renewed.is_some()
            && let Some(stale) = &miss.stale
        {
            stale.add_trailers(exchange);
        }
        renewed
    }

    /// Returns whether the server answered a revalidation with a 304 for another version, which must not renew
    /// the stored one (RFC 9111 4.3.4). Removes the stored version in that case.
    pub(super) fn remove_if_304_mismatches(&mut self, exchange: &Exchange) -> bool {
        let response = &exchange.response;
        let Some(miss) = &mut self.miss else { return false };
        if miss.stage != Stage::Revalidating || response.status != 304 {
            return false;
        }
        let Some(stale) = miss.stale.take_if(|stale| stale.differs_from(&response.headers)) else {
            return false;
        };

        miss.stage = Stage::AwaitingResponse;
        stale.forbid_stale_use();
        self.cache.objects.remove(&self.key, |object| std::ptr::eq(object, &*stale));
        true
    }

    /// Runs a `cache-store` rule for `cache`.
    pub(crate) fn store_in(&mut self, cache: &Arc<Cache>, exchange: &Exchange) {
        let Some(miss) = &mut self.miss else { return };
        // Do not store a response that lb produced itself, such as the stats page or a cache hit. The
        // exception is a cached response that the server has just revalidated.
        if exchange.service.is_some() && miss.stage != Stage::Revalidated {
            return;
        }

        // If this rule names another cache than `cache-use` did, remove what the response makes outdated there too.
        if !Arc::ptr_eq(cache, &self.cache) {
            if self.permissions.is_anonymous_read {
                if miss.stage.is_definitive() {
                    // The response is not known to be cacheable yet, so pass `false` for `is_cacheable`.
                    miss.supersede_older_objects(cache, &self.key, self.route, false);
                }
            } else if policy::invalidates(exchange) {
                cache.invalidate(&self.key);
            }
        }
        if !self.permissions.store || miss.copies.iter().any(|copy| Arc::ptr_eq(&copy.cache, cache)) {
            return;
        }

        let response = &exchange.response;
        // A response that sets a cookie is for one client, and its body may depend on that cookie. A 304 has no body, so
        // it renews the stored response, which does not keep the cookie.
        if miss.stage != Stage::Revalidated
            && response.headers.iter().any(|(name, _)| head::sets_cookie(name))
        {
            return;
        }
        let Some(lifetime) = policy::lifetime_of(&exchange.request, response, &cache.settings) else {
            return;
        };
        if !lifetime.is_shared_with(exchange) {
            return;
        }

        // A response with `Vary` needs `process-vary` in both the `cache-use` and the `cache-store` cache.
        // Without it, `cache-use` does not save the request headers that `Vary` refers to.
        let may_vary = cache.settings.process_vary && self.cache.settings.process_vary;
        let Some(vary) = Vary::from_headers(&miss.selectors, &response.headers) else { return };
        if !may_vary && vary != Vary::default() {
            return;
        }

        miss.connection_options.extend(head::connection_options(&response.headers));
        let trailers = match &miss.stale {
            Some(stale) if miss.stage == Stage::Revalidated => stale.trailers.clone(),
            _ => None,
        };

        let original = match miss.copies.first() {
            Some(first) => first.draft.original.as_ref().map(|headers| StoredHeaders::new(headers.iter())),
            None => miss.original.take(),
        };

        let draft = Draft {
            key: self.key.clone(),
            route: self.route,
            vary,
            reason: match response.reason() {
                b"" | b"OK" => None,
                reason => Some(reason.into()),
            },
            headers: StoredHeaders::of_response(&response.headers, &miss.connection_options),
            original,
            trailers,
            lifetime,
            version: miss.fetch.version,
            received_at: exchange.times.response.unwrap_or_else(Instant::now),
        };
        miss.copies.push(PendingCopy { draft, cache: Arc::clone(cache), body: None });
    }

    /// Starts storing the response, if a `cache-store` rule has accepted it.
    pub(super) fn prepare_response(&mut self, exchange: &Exchange) -> Access {
        let Some(miss) = &mut self.miss else { return Access::None };
        let body = match exchange.response.framing {
            _ if miss.stage == Stage::Revalidated => miss.stale.as_ref().map(|stale| stale.body.clone()),
            // The response has no body. Cache it as empty only if the request is still a GET: a rule may have
            // changed the method to HEAD.
            Framing::None => (exchange.request.method() == Method::Get).then(Bytes::new),
            framing => {
                for PendingCopy { cache, body, .. } in &mut miss.copies {
                    let limit = cache.settings.max_object_size as u64;
                    let is_too_large = matches!(framing, Framing::Length(length) if length > limit);
                    if !is_too_large && cache.objects.capacity() > 0 {
                        *body = Some(IncomingBody::new(Arc::clone(cache)));
                    }
                }
                if miss.is_collecting_body() {
                    return Access::Read;
                }
                None
            }
        };
        self.finish_fill(|_| body.clone());
        Access::None
    }

    /// Evaluates the client's validators, which the server did not receive (RFC 9111 4.3.2). The response rules
    /// have run by now, so they prepare the same copy for the cache with and without validators.
    pub(super) fn apply_validators(&self, exchange: &mut Exchange) {
        let Some(miss) = &self.miss else { return };
        let Some(validators) = &miss.validators else { return };
        let response = &mut exchange.response;
        // After a 304 to the client, lb still reads the server's body to its end, which delays the client's next request.
        // Therefore send a 304 only if the size of that body is bounded.
        let is_bounded = match response.framing {
            Framing::None => true,
            Framing::Length(length) => length <= self.cache.settings.max_object_size as u64,
            Framing::Chunked | Framing::UntilClose => {
                miss.is_collecting_body() || exchange.service == Some(SERVICE_NAME)
            }
        };

        if response.status == 200
            && is_bounded
            && conditional::is_not_modified(validators, |name| head::first(&response.headers, name))
        {
            response.set_status(304, b"Not Modified");
            response.headers.remove_of(HeaderId::ContentLength);
            response.headers.remove_of(HeaderId::TransferEncoding);
        }
    }

    /// Stores each copy of the response. `complete` turns what a copy has collected into its whole body, or into `None`
    /// if the copy cannot be stored.
    pub(super) fn finish_fill(&mut self, complete: impl Fn(Option<IncomingBody>) -> Option<Bytes>) {
        let Some(miss) = &mut self.miss else { return };
        let mut outcome = None;
        for PendingCopy { draft, cache, body } in std::mem::take(&mut miss.copies) {
            let fill = self.store_copy(Some((draft, cache)), complete(body));
            if !matches!(outcome, Some(Fill::Stored)) {
                outcome = Some(fill);
            }
        }
        let fill = outcome.unwrap_or_else(|| self.store_copy(None, None));

        let Some(miss) = &mut self.miss else { return };
        if let Some(lock) = miss.lock.take() {
            lock.release(fill);
        }
        miss.stage = Stage::NothingToApply;
        miss.stale = None;
    }

    /// Stores `copy` with its complete `body`. Without either, supersedes the older objects.
    fn store_copy(&self, copy: Option<(Draft, Arc<Cache>)>, body: Option<Bytes>) -> Fill {
        let Some(miss) = &self.miss else { return Fill::Failed };
        let is_definitive = miss.stage.is_definitive();
        match (copy, body) {
            (Some((draft, cache)), Some(body)) => {
                cache.store(draft.finish(body), &miss.fetch);
                self.cache.collapser.record_cacheable(&self.key, self.route);
                if is_definitive && let Some(stale) = &miss.stale {
                    self.cache.objects.remove(&self.key, |object| std::ptr::eq(object, &**stale));
                }
                Fill::Stored
            }
            (draft, _) => {
                if is_definitive && self.permissions.is_anonymous_read {
                    miss.supersede_older_objects(&self.cache, &self.key, self.route, draft.is_some());
                }
                if let Some((draft, cache)) = draft {
                    // The body could not be stored, but the `Link` headers can still serve as `103 Early Hints`.
                    cache.store_hints(&draft.finish(Bytes::new()), Some(&miss.fetch));
                }
                if is_definitive { Fill::Uncacheable } else { Fill::Failed }
            }
        }
    }
}

impl Miss {
    /// Supersedes the older objects for `key` on `route`, after a response that is not stored in their place.
    ///
    /// An uncacheable response, such as a redirect to a login page, may be meant for one client only. Fresh
    /// objects therefore stay until they expire, unless the new response `is_cacheable` or the resource is gone.
    fn supersede_older_objects(&self, cache: &Cache, key: &Key, route: RouteId, is_cacheable: bool) {
        let is_gone = self.stage == Stage::Gone;
        let now = Instant::now();
        if is_gone {
            self.fetch.reject_earlier_responses();
        }

        // Mark every superseded object, whether it stays or not: running requests may still hold a removed one.
        cache.objects.remove(key, |object| {
            // A cacheable response that is too large in one content coding may still fit in another.
            let matches = if is_cacheable { Vary::matches } else { Vary::matches_client };
            let is_superseded = object.route == route
                && object.version < self.fetch.version
                && matches(&object.vary, &self.selectors);
            if is_superseded {
                object.forbid_stale_use();
            }
            is_superseded && (is_gone || is_cacheable || !object.is_fresh(now))
        });
        cache.remove_hints(key, self.fetch.version);
    }

    /// Removes the older responses whose validators differ from those of a `response` that cannot replace them,
    /// such as one to a HEAD or range request (RFC 9111 4.3.5).
    fn remove_if_validators_differ(&self, cache: &Cache, key: &Key, route: RouteId, response: &Headers) {
        cache.objects.remove(key, |object: &Object| {
            let is_superseded = object.route == route
                && object.version < self.fetch.version
                && object.differs_from(response)
                && Vary::from_headers(&self.selectors, response).as_ref() == Some(&object.vary);
            if is_superseded {
                object.forbid_stale_use();
            }
            is_superseded
        });
    }
}
