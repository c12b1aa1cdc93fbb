//! The `cache-use` and `cache-store` actions (HAProxy manual 6.2.2).

use super::{ActionBuilder, ActionSpec, Error, REQUEST, act, action};
use crate::cache::{Cache, Caching, may_store, may_use};
use crate::exchange::Exchange;
use crate::http::message::Method;
use crate::rule::{Kind, Verdict};
use std::sync::Arc;

pub(super) const ROWS: &[ActionSpec] = &[
    action("cache-use", REQUEST, |build| act(named(build)?, look_up)),
    action("cache-store", &[Kind::HttpResponse], |build| act(named(build)?, store)),
];

fn named(build: &ActionBuilder<'_, '_>) -> Result<Arc<Cache>, Error> {
    let name = build.text(0)?;
    let found = build.context.caches.iter().find(|cache| cache.spec.name == name);
    found.cloned().ok_or_else(|| Error::Text(format!("unable to find the cache '{name}'")))
}

/// Looks up the request in `cache` and, on a hit, selects the cached response instead of a server. The
/// remaining rules still run and may intercept the request.
fn look_up(cache: &Arc<Cache>, exchange: &mut Exchange) -> Verdict {
    // The first hit wins, and a request that has bypassed one cache bypasses all of them.
    if exchange.caching.as_ref().is_some_and(|earlier| earlier.hit.is_some() || earlier.is_private) {
        return Verdict::Continue;
    }
    let permissions = may_use(exchange);
    let Some(mut caching) = Caching::new(cache, exchange) else { return Verdict::Continue };
    caching.is_storable = permissions.store;
    caching.is_private = !permissions.store && !permissions.lookup;
    if permissions.lookup {
        caching.hit = cache.find(&caching.key, exchange);
        exchange.count_cache_lookup(caching.hit.is_some());
    }
    exchange.caching = Some(Box::new(caching));
    Verdict::Continue
}

fn store(cache: &Arc<Cache>, exchange: &mut Exchange) -> Verdict {
    // Do not store responses that lb generated itself through a service, which includes responses from the
    // cache.
    if exchange.service.is_some() {
        return Verdict::Continue;
    }
    let Some(mut caching) = exchange.caching.take() else { return Verdict::Continue };
    let is_safe =
        matches!(exchange.request.method, Method::Get | Method::Head | Method::Options | Method::Trace);
    if caching.is_storable && caching.draft.is_none() {
        caching.draft = may_store(cache, &caching, exchange).map(Box::new);
        caching.cache = Arc::clone(cache);
    } else if !is_safe && (200..400).contains(&exchange.response.status) {
        // A successful unsafe request invalidates its target (RFC 9111 4.4).
        cache.invalidate(&caching.key);
    }
    exchange.caching = Some(caching);
    Verdict::Continue
}
