//! In-memory caches for small responses, shared by all threads (HAProxy manual 6.2).

mod object;
mod policy;
mod store;
mod vary;

pub use object::Object;
pub(crate) use policy::{may_store, may_use};

use crate::exchange::Exchange;
use crate::http::message::path_start;
use crate::rule::Message;
use crate::service::{Answer, Service};
use bytes::Bytes;
use haproxy_cfg_parser::model;
use object::{Key, PendingObject};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use store::Store;
use vary::Selectors;

/// Default `max-age`, in seconds.
const DEFAULT_MAX_AGE: u64 = 60;
/// Default `max-secondary-entries`.
const DEFAULT_MAX_VARIANTS: u64 = 10;
/// Object sizes are rounded up to blocks of this many bytes, as in HAProxy.
const BLOCK_SIZE: usize = 1024;

/// A response cache, declared by a `cache` section.
#[derive(Debug)]
pub struct Cache {
    /// Settings from the `cache` section.
    pub spec: model::Cache,
    store: Mutex<Store>,
}

impl Cache {
    /// Creates the caches of a configuration, reusing each previous cache whose settings are
    /// unchanged.
    pub(crate) fn all(config: &model::Config, previous: &[Arc<Self>]) -> Vec<Arc<Self>> {
        let known = |spec: &model::Cache| {
            let same = |known: &&Arc<Self>| {
                let settings = |cache: &model::Cache| {
                    let sizes = (cache.total_max_size, cache.max_object_size, cache.max_secondary_entries);
                    (cache.name.clone(), sizes, cache.max_age, cache.process_vary)
                };
                settings(&known.spec) == settings(spec)
            };
            previous.iter().find(same).cloned()
        };
        let new = |spec: &model::Cache| Arc::new(Self { spec: spec.clone(), store: Mutex::default() });
        config.caches.iter().map(|spec| known(spec).unwrap_or_else(|| new(spec))).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn size(&self) -> usize {
        usize::try_from(self.spec.total_max_size.unwrap_or(0)).unwrap_or(usize::MAX)
    }

    /// Returns the maximum size of a cacheable body.
    pub(crate) fn max_object_size(&self) -> usize {
        let settings = self.spec.max_object_size.and_then(|size| usize::try_from(size).ok());
        settings.unwrap_or(self.size() / 256)
    }

    /// Returns the maximum time that an object may stay cached.
    pub(crate) fn max_age(&self) -> Duration {
        Duration::from_secs(self.spec.max_age.unwrap_or(DEFAULT_MAX_AGE))
    }

    /// Returns whether responses with a `Vary` header are cached (`process-vary`).
    pub(crate) fn varies(&self) -> bool {
        self.spec.process_vary.unwrap_or(false)
    }

    /// Returns a fresh object that matches the exchange's request.
    pub(crate) fn find(&self, key: &Key, exchange: &Exchange) -> Option<Arc<Object>> {
        let now = Instant::now();
        let store = self.lock();
        let fits =
            |object: &&Arc<Object>| object.expires > now && object.vary.matches(&exchange.request.headers);
        store.variants(key).iter().rev().find(fits).cloned()
    }

    /// Stores an object, replacing any with the same key and variant. Evicts the oldest objects if
    /// the cache is full.
    pub(crate) fn put(&self, draft: PendingObject, body: Bytes) {
        let object = draft.finish(body);
        if object.size() > self.size() {
            return;
        }
        let max_variants = usize::try_from(self.spec.max_secondary_entries.unwrap_or(DEFAULT_MAX_VARIANTS))
            .unwrap_or(usize::MAX);
        self.lock().insert(object, max_variants, self.size());
    }

    /// Invalidates all variants of a key after a request has modified the resource.
    pub(crate) fn invalidate(&self, key: &Key) {
        self.lock().remove_if(key, |_| true);
    }

    /// Returns the cached objects and the number of free blocks.
    pub fn content(&self) -> (Vec<Arc<Object>>, usize) {
        let store = self.lock();
        let free = self.size().saturating_sub(store.used()) / BLOCK_SIZE;
        (store.objects().cloned().collect(), free)
    }

    /// Returns how many responses are currently being served from `object`, derived from its `Arc` count.
    /// The references held by the cache and the caller's single reference, obtained from [`Self::content`],
    /// are subtracted.
    #[doc(hidden)]
    pub fn readers(object: &Arc<Object>) -> usize {
        Arc::strong_count(object).saturating_sub(Store::REFERENCES + 1)
    }
}

/// Cache state of one exchange, created by `cache-use`.
#[derive(Debug)]
pub struct Caching {
    pub(crate) cache: Arc<Cache>,
    pub(crate) key: Key,
    /// Whether the request allows its response to be stored.
    pub(crate) is_storable: bool,
    /// Whether the request must bypass all caches, for both lookup and storage.
    pub(crate) is_private: bool,
    /// Response to store once its body is complete.
    pub(crate) draft: Option<Box<PendingObject>>,
    /// Cached object to respond with, unless a later rule intercepts the request.
    pub(crate) hit: Option<Arc<Object>>,
    /// Request headers that select a `Vary` variant, copied at the time of the cache lookup because later
    /// rules may change the request.
    selectors: Selectors,
}

impl Caching {
    /// Captures the cache key of a request. Returns `None` if the request has no host.
    pub(crate) fn new(cache: &Arc<Cache>, exchange: &Exchange) -> Option<Self> {
        let request = &exchange.request;
        // The cache key includes the scheme, because responses may differ between HTTP and HTTPS. As in
        // HAProxy, a request that specifies no scheme counts as `https`.
        let target = request.target();
        let origin = target.get(..path_start(target)).unwrap_or_default();
        let scheme: &[u8] = match memchr::memmem::find(origin, b"://") {
            Some(end) => &origin[..end],
            None if request.is_plain => b"http",
            None => b"https",
        };
        let key = [scheme, b"\0", request.authority()?, b"\0", request.path_and_query()].concat();
        Some(Self {
            cache: Arc::clone(cache),
            key: key.into(),
            is_storable: false,
            is_private: false,
            draft: None,
            hit: None,
            selectors: if cache.varies() { Selectors::of(&request.headers) } else { Selectors::default() },
        })
    }
}

/// Service that sends a cached object.
#[derive(Debug)]
pub(crate) struct Hit(pub(crate) Arc<Object>);

impl Hit {
    /// Service name shown in logs and checked by `res.cache_hit`.
    pub(crate) const NAME: &'static str = "<CACHE>";
}

impl Service for Hit {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn reads_body(&self, _: &Exchange) -> bool {
        false
    }

    fn answer(self: Arc<Self>, exchange: &Exchange, _: Option<&[u8]>) -> Answer {
        let object = &self.0;
        let age = object.age().as_secs().to_string();
        let mut message =
            Message::new(if object.is_not_modified(&exchange.request.headers) { 304 } else { 200 });
        message.headers.clone_from(&object.headers);
        let message = message.header("age", age);
        Answer::Message(match message.status {
            200 => message.body(object.body.clone()),
            _ => message,
        })
    }
}
