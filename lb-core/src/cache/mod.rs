//! Caches of small responses (manual 6.2): in memory, shared by all threads.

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
use object::{Draft, Key};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use store::Store;
use vary::Selectors;

/// `max-age` where the section has none.
const MAX_AGE: u64 = 60;
/// `max-secondary-entries` where the section has none.
const VARIANTS: u64 = 10;
/// Objects take their place in blocks of that size, as in HAProxy.
const BLOCK: usize = 1024;

/// A cache.
#[derive(Debug)]
pub struct Cache {
    /// The section.
    pub spec: model::Cache,
    store: Mutex<Store>,
}

impl Cache {
    /// The caches of a configuration; one whose section says what it said goes on.
    pub(crate) fn all(config: &model::Config, previous: &[Arc<Self>]) -> Vec<Arc<Self>> {
        let known = |spec: &model::Cache| {
            let same = |known: &&Arc<Self>| {
                let said = |cache: &model::Cache| {
                    let sizes = (cache.total_max_size, cache.max_object_size, cache.max_secondary_entries);
                    (cache.name.clone(), sizes, cache.max_age, cache.process_vary)
                };
                said(&known.spec) == said(spec)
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

    /// The longest body that is kept.
    pub(crate) fn largest(&self) -> usize {
        let said = self.spec.max_object_size.and_then(|size| usize::try_from(size).ok());
        said.unwrap_or(self.size() / 256)
    }

    /// How long an object may stay at most.
    pub(crate) fn max_age(&self) -> Duration {
        Duration::from_secs(self.spec.max_age.unwrap_or(MAX_AGE))
    }

    /// Responses that differ by request headers are kept.
    pub(crate) fn varies(&self) -> bool {
        self.spec.process_vary.unwrap_or(false)
    }

    /// The object that answers the exchange's request.
    pub(crate) fn find(&self, key: &Key, exchange: &Exchange) -> Option<Arc<Object>> {
        let now = Instant::now();
        let store = self.lock();
        let fits =
            |object: &&Arc<Object>| object.expires > now && object.vary.fits(&exchange.request.headers);
        store.variants(key).iter().rev().find(fits).cloned()
    }

    /// Keeps an object, in the place of one that answers the same requests. The oldest go where there is no room.
    pub(crate) fn put(&self, draft: Draft, body: Bytes) {
        let object = draft.finish(body);
        if object.size() > self.size() {
            return;
        }
        let most = usize::try_from(self.spec.max_secondary_entries.unwrap_or(VARIANTS)).unwrap_or(usize::MAX);
        self.lock().insert(object, most, self.size());
    }

    /// Forgets what is kept for a key: a request has changed it.
    pub(crate) fn forget(&self, key: &Key) {
        self.lock().remove_if(key, |_| true);
    }

    /// The objects that there are, and the blocks that are free.
    pub fn content(&self) -> (Vec<Arc<Object>>, usize) {
        let store = self.lock();
        let free = self.size().saturating_sub(store.used()) / BLOCK;
        (store.objects().cloned().collect(), free)
    }

    /// Returns how many exchanges are sending an object that [`Self::content`] returned.
    pub(crate) fn readers(object: &Arc<Object>) -> usize {
        Arc::strong_count(object).saturating_sub(Store::REFERENCES + 1)
    }
}

/// Cache state of one exchange, created by `cache-use`.
#[derive(Debug)]
pub struct Caching {
    pub(crate) cache: Arc<Cache>,
    pub(crate) key: Key,
    /// The response may be stored.
    pub(crate) is_plain: bool,
    /// The request may neither use nor fill any cache.
    pub(crate) is_private: bool,
    /// The response, to be kept once its body is whole.
    pub(crate) draft: Option<Box<Draft>>,
    /// The object that answers the request unless a later rule intercepts it.
    pub(crate) hit: Option<Arc<Object>>,
    /// Request headers as the lookup saw them; later rules may change the request.
    selectors: Selectors,
}

impl Caching {
    /// Captures the cache key of a request. Returns `None` if the request names no host.
    pub(crate) fn new(cache: &Arc<Cache>, exchange: &Exchange) -> Option<Self> {
        let request = &exchange.request;
        // Servers may answer each scheme differently. As in HAProxy, a target without one is `https`.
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
            is_plain: false,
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
    /// As logs and `res.cache_hit` know it.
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
        let mut message = Message::new(if object.is_known(&exchange.request.headers) { 304 } else { 200 });
        message.headers.clone_from(&object.headers);
        let message = message.header("age", age);
        Answer::Message(match message.status {
            200 => message.body(object.body.clone()),
            _ => message,
        })
    }
}
