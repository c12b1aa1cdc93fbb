//! Detects redirect loops from the redirects alone, so that no other response pays for it.
//!
//! When a client is redirected from `/a` to `/b`, a hash table stores a *chain* of length 1 under that client and `/b`.
//! If its request for `/b` is redirected too, the chain moves to the new location with length 2, and so on. A chain
//! that reaches [`LOOP_LENGTH`] counts as a loop.

use super::visit::original_target;
use crate::model::exchange::Exchange;
use crate::model::proxy::visits::ClientId;
use lb_wire::http::HeaderId;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of consecutive redirects that count as a loop.
const LOOP_LENGTH: u64 = 5;
/// Interval at which all chains are forgotten. The response that ends a chain is not observed, so a client's separate
/// visits would otherwise add up to a loop.
const PERIOD_MILLIS: u64 = 10_000;
const SLOT_COUNT: usize = 1024;
/// The bits of a slot that hold the length of a chain. The others identify a client and a URL.
const LENGTH_MASK: u64 = 0xff;

/// One table for the process, because a chain of redirects can pass through several threads and frontends.
static CHAINS: Chains = Chains::new();

/// Records an exchange that has finished with `status`. Returns whether it is a redirect in a loop.
#[inline]
pub(crate) fn is_in_loop(exchange: &Exchange, status: u16) -> bool {
    matches!(status, 301..=303 | 307 | 308)
        && CHAINS.record(exchange, lb_wire::clock::at(exchange.times.first_byte))
}

/// The number of redirects that have led each client to a URL. A collision only restarts a chain.
struct Chains([AtomicU64; SLOT_COUNT]);

impl Chains {
    const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; SLOT_COUNT])
    }

    /// Records a redirect. Returns whether it leads to the requested URL, or continues a long chain.
    #[cold]
    fn record(&self, exchange: &Exchange, now_millis: u64) -> bool {
        let request = &exchange.request;
        let response = &exchange.response;
        let Some(location) = response.headers.first_of(HeaderId::Location) else { return false };
        let period = now_millis / PERIOD_MILLIS;
        let from = hash_url(exchange, original_target(exchange), period);
        let to = hash_url(exchange, location, period);

        // A submitted form and a first cookie change the next request, even if it has the same URL.
        let is_get = request.original_line().starts_with(b"GET ");
        let keeps_method = is_get || matches!(exchange.status(), 307 | 308);
        let sets_cookie = response.headers.first_of(HeaderId::SetCookie).is_some();
        let sets_first_cookie = sets_cookie && request.headers.first_of(HeaderId::Cookie).is_none();
        let earlier = self.take(from);
        let length = if keeps_method && !sets_first_cookie { LOOP_LENGTH.min(earlier + 1) } else { 1 };
        self.slot(to).store((to & !LENGTH_MASK) | length, Relaxed);

        let repeats_request = from == to && is_get && !sets_cookie && exchange.status() != 303;
        repeats_request || length == LOOP_LENGTH
    }

    /// Removes the chain that ends at `key`, and returns its length.
    fn take(&self, key: u64) -> u64 {
        let entry = self.slot(key).load(Relaxed);
        if entry & !LENGTH_MASK != key & !LENGTH_MASK {
            return 0;
        }
        self.slot(key).store(0, Relaxed);
        entry & LENGTH_MASK
    }

    fn slot(&self, key: u64) -> &AtomicU64 {
        &self.0[key as usize % SLOT_COUNT]
    }
}

/// Hashes the client together with the absolute form of `url`.
fn hash_url(exchange: &Exchange, url: &[u8], period: u64) -> u64 {
    let (is_https, host, path) = split_absolute(url).unwrap_or_else(|| {
        let host = exchange.request.headers.first_of(HeaderId::Host).unwrap_or_default();
        (exchange.session.tls.is_some(), host, url)
    });
    let scheme: &[u8] = if is_https { b"https" } else { b"http" };

    let mut hash = (period << u32::BITS) | u64::from(ClientId::of(exchange.src()).0);
    for part in [scheme, host, path] {
        hash = xxh3_64_with_seed(part, hash);
    }
    hash
}

/// Returns whether an absolute URL uses HTTPS, and its authority and path.
fn split_absolute(url: &[u8]) -> Option<(bool, &[u8], &[u8])> {
    let secure = url.strip_prefix(b"https://");
    let rest = secure.or_else(|| url.strip_prefix(b"http://"))?;
    match rest.iter().position(|byte| *byte == b'/') {
        Some(slash) => Some((secure.is_some(), &rest[..slash], &rest[slash..])),
        None => Some((secure.is_some(), rest, b"/")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{exchange, http_frontend};

    fn redirect(request: &str, location: &str) -> Exchange {
        let head = format!("{request} HTTP/1.1\r\nhost: a\r\n\r\n");
        let mut exchange = exchange(http_frontend(""), head.as_bytes());
        exchange.response.status = 302;
        exchange.response.headers.append(b"location", location.as_bytes());
        exchange
    }

    /// Repeats `redirects`, and returns the index of the first that counts as a loop.
    fn first_loop(redirects: &[Exchange], step_millis: u64) -> Option<usize> {
        let chains = Chains::new();
        (0..20).zip(redirects.iter().cycle()).position(|(step, next)| chains.record(next, step * step_millis))
    }

    #[test]
    fn only_a_quick_cycle_is_a_loop() {
        assert_eq!(first_loop(&[redirect("GET /", "http://a/")], 1), Some(0));
        assert_eq!(first_loop(&[redirect("GET /", "https://a/")], 1), None);

        let cycle = [redirect("GET /a", "/b"), redirect("GET /b", "http://a/a")];
        assert_eq!(first_loop(&cycle, 1), Some(4));
        assert_eq!(first_loop(&cycle, 5000), None);
    }

    #[test]
    fn forms_and_first_cookies_may_return_to_their_url() {
        assert_eq!(first_loop(&[redirect("POST /", "/")], 1), None);

        let mut welcome = redirect("GET /", "/");
        welcome.response.headers.append(b"set-cookie", b"id=1");
        assert_eq!(first_loop(&[welcome], 1), None);
    }
}
