//! Cached responses, and the response heads that are built from them.

use crate::cache::BLOCK_SIZE;
use crate::conditional::{self, MODIFIED_SINCE, NONE_MATCH};
use crate::fetch;
use crate::head::{self, StoredHeaders};
use crate::key::Key;
use crate::memory::{BODY_OVERHEAD, Charge};
use crate::policy::{AGE, Lifetime, parse_http_date};
use crate::range::{self, Selected};
use crate::store::{ENTRY_OVERHEAD, Entry, allocated};
use crate::vary::Vary;
use bytes::Bytes;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::proxy::RouteId;
use lb_wire::http::{Headers, Method, Request, Response, Version};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A cacheable response whose body is still being received.
pub(crate) struct Draft {
    pub(crate) key: Key,
    pub(crate) route: RouteId,
    pub(crate) vary: Vary,
    pub(crate) reason: Option<Box<[u8]>>,
    pub(crate) headers: StoredHeaders,
    pub(crate) original: Option<StoredHeaders>,
    pub(crate) trailers: Option<Arc<[u8]>>,
    pub(crate) lifetime: Lifetime,
    pub(crate) version: fetch::Version,
    pub(crate) received_at: Instant,
}

/// A response in a cache.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) key: Key,
    /// The route of the request that fetched the response. Only requests on the same route receive it.
    pub(crate) route: RouteId,
    pub(crate) vary: Vary,
    /// The reason phrase, unless it is `OK`.
    reason: Option<Box<[u8]>>,
    /// The headers as they were when the `cache-store` rule ran.
    pub(crate) headers: StoredHeaders,
    /// The headers as the server sent them, without `Set-Cookie`. After a 304, the response is rebuilt from
    /// this copy, so that `http-response` rules are not applied twice. A backend's rules also check hits against it.
    original: Option<StoredHeaders>,
    pub(crate) body: Bytes,
    /// The trailers, as HTTP/1 lines.
    pub(crate) trailers: Option<Arc<[u8]>>,
    /// The sequence number of the request that fetched the response. A higher one was requested later.
    pub(crate) version: fetch::Version,
    /// The arrival of the response head. The response ages from then on, however long its body takes.
    received_at: Instant,
    expires_at: Instant,
    pub(crate) lifetime: Lifetime,
    /// Whether a background request is renewing the object.
    pub(crate) is_refreshing: AtomicBool,
    /// Whether the server has since sent a different response, so that this one must not be served stale.
    is_superseded: AtomicBool,
    /// The object's size apart from the body, which has its own charge. Set when the object is stored.
    pub(crate) charge: Option<Charge>,
}

impl Draft {
    pub(crate) fn finish(self, body: Bytes) -> Object {
        let Self { key, route, vary, reason, headers, original, trailers, lifetime, version, received_at } =
            self;
        let expires_at = received_at + lifetime.ttl;
        Object {
            key,
            route,
            vary,
            reason,
            headers,
            original,
            body,
            trailers,
            received_at,
            expires_at,
            lifetime,
            version,
            is_refreshing: AtomicBool::new(false),
            is_superseded: AtomicBool::new(false),
            charge: None,
        }
    }
}

impl Entry for Object {
    fn key(&self) -> &Key {
        &self.key
    }

    fn size(&self) -> usize {
        let headers = self.headers.size() + self.original.as_ref().map_or(0, StoredHeaders::size);
        // An `Arc` adds 16 bytes for its reference counts.
        let fixed = ENTRY_OVERHEAD + allocated(size_of::<Self>() + 16) + allocated(self.key.as_bytes().len());
        let body = BODY_OVERHEAD + allocated(self.body.len());
        let trailers = self.trailers.as_ref().map_or(0, |lines| allocated(lines.len() + 16));
        let reason = self.reason.as_ref().map_or(0, |reason| allocated(reason.len()));
        (fixed + self.vary.size() + reason + headers + body + trailers).next_multiple_of(BLOCK_SIZE)
    }
}

/// Overwrites `response` with an empty head.
pub(crate) fn start_response(response: &mut Response, status: u16, reason: &[u8]) {
    response.clear();
    response.version = Version::Http11;
    response.set_status(status, reason);
}

impl Object {
    #[inline]
    fn reason(&self) -> &[u8] {
        self.reason.as_deref().unwrap_or(b"OK")
    }

    /// Returns whether a stale period of `grace` lets the object be served at `now`.
    fn may_serve_within(&self, grace: Duration, now: Instant) -> bool {
        now.saturating_duration_since(self.expires_at) < grace && !self.is_superseded()
    }

    /// Marks the object as superseded by a newer response. This does not remove it from the cache.
    pub(crate) fn forbid_stale_use(&self) {
        self.is_superseded.store(true, Relaxed);
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.is_superseded.load(Relaxed)
    }

    #[inline]
    pub(crate) fn is_fresh(&self, now: Instant) -> bool {
        now < self.expires_at
    }

    /// Returns whether the object may be served while it is being refreshed (RFC 5861 3).
    pub(crate) fn serves_while_revalidating(&self, now: Instant) -> bool {
        self.may_serve_within(self.lifetime.stale_while_revalidate, now)
    }

    /// Returns whether the object may be served instead of a server error (RFC 5861 4).
    pub(crate) fn serves_on_error(&self, accepted_staleness: Duration, now: Instant) -> bool {
        self.may_serve_within(self.lifetime.stale_if_error.min(accepted_staleness), now)
    }

    pub(crate) fn body_length(&self) -> usize {
        self.body.len()
    }

    /// Returns the number of seconds until the object expires, which is negative if it has expired.
    pub(crate) fn seconds_left(&self, now: Instant) -> i64 {
        let ahead = self.expires_at.saturating_duration_since(now).as_secs().cast_signed();
        ahead - now.saturating_duration_since(self.expires_at).as_secs().cast_signed()
    }

    /// Writes the head of the response to `request` and returns its body. `ranges` enables partial responses.
    #[inline]
    pub(crate) fn respond(
        &self,
        request: &Request,
        response: &mut Response,
        ranges: bool,
        now: Instant,
    ) -> Bytes {
        let length = self.body.len();
        let is_not_modified = conditional::is_not_modified(&request.headers, |name| self.headers.get(name));
        let selected = if is_not_modified {
            None
        } else if ranges && request.method() == Method::Get {
            Some(range::select(&request.headers, &self.headers, length))
        } else {
            Some(Selected::Whole)
        };

        let (status, reason, body): (u16, &[u8], Bytes) = match &selected {
            None => (304, b"Not Modified", Bytes::new()),
            Some(Selected::Whole) => (200, self.reason(), self.body.clone()),
            Some(Selected::Part(part)) => (206, b"Partial Content", self.body.slice(part.clone())),
            Some(Selected::Unsatisfiable) => {
                start_response(response, 416, b"Range Not Satisfiable");
                response.headers.append(b"content-range", format!("bytes */{length}").as_bytes());
                return Bytes::new();
            }
        };

        start_response(response, status, reason);
        let headers = &mut response.headers;
        self.headers.append_to(headers);
        let age = self.lifetime.age + now.saturating_duration_since(self.received_at);
        headers.append_key(&AGE, itoa::Buffer::new().format(age.as_secs()).as_bytes());
        if let Some(Selected::Part(part)) = selected {
            headers.append(
                b"content-range",
                format!("bytes {}-{}/{length}", part.start, part.end - 1).as_bytes(),
            );
        } else if ranges && self.headers.get(b"accept-ranges").is_none() {
            headers.append(b"accept-ranges", b"bytes");
        }
        body
    }

    /// Writes the head as the server sent it.
    pub(crate) fn write_server_head(&self, response: &mut Response) {
        start_response(response, 200, self.reason());
        self.original.as_ref().unwrap_or(&self.headers).append_to(&mut response.headers);
        response.headers.append(b"content-length", itoa::Buffer::new().format(self.body.len()).as_bytes());
    }

    /// Adds the trailers to the response whose head is in `exchange`, if it carries the whole body.
    #[inline]
    pub(crate) fn add_trailers(&self, exchange: &mut Exchange) {
        if let Some(trailers) = &self.trailers
            && exchange.response.status == 200
        {
            exchange.set_local_trailers(Arc::clone(trailers));
        }
    }

    /// Adds this object's validators to a request (RFC 9111 4.3.1). Returns `false` if it has none.
    pub(crate) fn add_preconditions(&self, request: &mut Headers) -> bool {
        let Some(original) = &self.original else { return false };
        let etag = original.get(b"etag");
        if let Some(etag) = etag {
            request.append_key(&NONE_MATCH, etag);
        }
        let modified = original.get(b"last-modified");
        if let Some(modified) = modified {
            request.append_key(&MODIFIED_SINCE, modified);
        }
        etag.is_some() || modified.is_some()
    }

    /// Returns whether the validators of a server's `response` identify another version than this object's.
    pub(crate) fn differs_from(&self, response: &Headers) -> bool {
        let own = self.original.as_ref().unwrap_or(&self.headers);
        if let Some(tag) = head::first(response, b"etag") {
            return !own.get(b"etag").is_some_and(|own| conditional::is_same_tag(tag, own));
        }
        let stored_date = own.get(b"last-modified").and_then(parse_http_date);
        let new_date = head::first(response, b"last-modified").and_then(parse_http_date);
        stored_date.is_some() && new_date.is_some() && stored_date != new_date
    }

    /// Turns the server's 304 `response` into a 200 response with this object's stored headers. A header in
    /// the 304 replaces the stored header of the same name (RFC 9111 3.2).
    pub(crate) fn renew(&self, response: &mut Response) {
        // A 304 must not override these headers, because they describe the stored body, which has not
        // changed.
        let is_fixed = |name: &[u8]| {
            matches!(name, b"content-encoding" | b"content-length" | b"content-range" | b"etag")
        };
        let updates = StoredHeaders::new(response.headers.iter().filter(|(name, _)| !is_fixed(name)));

        start_response(response, 200, self.reason());
        if let Some(original) = &self.original {
            for (name, value) in original.iter().filter(|(name, _)| updates.get(name).is_none()) {
                response.headers.append(name, value);
            }
        }
        updates.append_to(&mut response.headers);
    }
}
