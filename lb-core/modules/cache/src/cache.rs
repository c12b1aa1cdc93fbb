//! One `cache` section: its settings and contents.
//!
//! A stored response is an *object*. Its *version* is the sequence number of the request that fetched it, which orders
//! it against other responses, purges and invalidations (see `fetch`). *Hints* are the links for `103 Early Hints`.

use crate::chain::Chains;
use crate::collapse::Collapser;
use crate::fetch::{Cutoff, Fetch, Fetches, Version};
use crate::hints::Hints;
use crate::key::{Key, SCHEMES};
use crate::memory::{Memory, TrimOnDrop};
use crate::metrics::Counters;
use crate::object::Object;
use crate::purge::PurgeLog;
use crate::store::{Entry, Store};
use haproxy_cfg_parser::model;
use lb_proxy::compile::Context;
use lb_proxy::model::filter::FilterId;
use lb_proxy::model::module::{Setup, State};
use lb_proxy::model::proxy::RouteId;
use lb_wire::http::Headers;
use lb_wire::process::shortage;
use lb_wire::thread::PerThread;
use parking_lot::RwLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Default `max-age`, in seconds.
const DEFAULT_MAX_AGE: u64 = 60;
/// Default `max-secondary-entries`.
const DEFAULT_MAX_VARIANTS: u64 = 10;
/// Object sizes are rounded up to blocks of this many bytes, as in HAProxy.
pub(crate) const BLOCK_SIZE: usize = 1024;

/// The caches of a configuration.
pub(crate) struct Caches {
    pub(crate) all: Vec<Arc<Cache>>,
    /// The filter ID under which each request stores the result of its cache lookup.
    pub(crate) filter: FilterId,
    /// The routes on which another section of this configuration may authenticate or refuse a request; see `chain`.
    pub(crate) chains: Option<Arc<Chains>>,
}

impl Caches {
    /// Creates the caches of a configuration, reusing each previous cache whose settings are unchanged.
    pub(crate) fn compile(context: &mut Context<'_>, setup: &Setup<'_>) -> State {
        let previous = setup.previous.and_then(|plan| plan.modules.get::<Self>());
        let config = context.config;
        let mut all = Vec::new();
        for section in &config.caches {
            let settings = Settings::new(section);
            let cache = match previous.as_ref().and_then(|caches| caches.find(&section.name)) {
                Some(known) if known.settings == settings => known,
                replaced => Cache::new(settings, setup.threads, replaced.as_deref()),
            };
            all.push(cache);
        }

        let chains = Chains::find(context).map(Arc::new);
        Arc::new(Self { all, chains, filter: previous.map_or_else(FilterId::unique, |caches| caches.filter) })
    }

    pub(crate) fn find(&self, name: &str) -> Option<Arc<Cache>> {
        self.all.iter().find(|cache| cache.settings.name == name).cloned()
    }
}

/// The settings of a `cache` section, with defaults applied.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) name: String,
    size: usize,
    pub(crate) max_object_size: usize,
    pub(crate) max_age: Duration,
    max_variants: usize,
    pub(crate) process_vary: bool,
    pub(crate) collapse: Option<Duration>,
    pub(crate) stale_while_revalidate: Duration,
    pub(crate) stale_if_error: Duration,
    pub(crate) is_stale_while_revalidate_explicit: bool,
    pub(crate) is_stale_if_error_explicit: bool,
    pub(crate) revalidate: bool,
    pub(crate) range_requests: bool,
    pub(crate) hints_percent: u8,
}

impl Settings {
    pub(crate) fn new(section: &model::Cache) -> Self {
        let bytes = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let size = bytes(section.total_max_size.unwrap_or(0));
        Self {
            name: section.name.clone(),
            size,
            max_object_size: section.max_object_size.map_or(size / 256, bytes),
            max_age: Duration::from_secs(section.max_age.unwrap_or(DEFAULT_MAX_AGE).min(u32::MAX.into())),
            max_variants: bytes(section.max_secondary_entries.unwrap_or(DEFAULT_MAX_VARIANTS)),
            process_vary: section.process_vary.unwrap_or(false),
            collapse: section.collapse,
            stale_while_revalidate: section.stale_while_revalidate,
            stale_if_error: section.stale_if_error,
            is_stale_while_revalidate_explicit: section.is_stale_while_revalidate_explicit,
            is_stale_if_error_explicit: section.is_stale_if_error_explicit,
            revalidate: section.revalidate,
            range_requests: section.range_requests,
            hints_percent: section.hints_percent,
        }
    }

    /// Returns whether the cache has a use for expired responses: revalidating them or serving them stale.
    pub(crate) fn uses_expired(&self) -> bool {
        self.revalidate || !self.stale_while_revalidate.is_zero() || !self.stale_if_error.is_zero()
    }
}

/// A response cache.
pub(crate) struct Cache {
    pub(crate) settings: Settings,
    pub(crate) objects: Store<Object>,
    pub(crate) hints: Store<Hints>,
    pub(crate) collapser: Collapser,
    pub(crate) purges: PurgeLog,
    /// The version at which the whole cache was last emptied. Older objects are invalid, even if not freed yet.
    pub(crate) discarded: Cutoff,
    pub(crate) fetches: Fetches,
    /// The caches of this name in all configurations, including this one. A request that began before a reload
    /// must also invalidate the cache that replaced its own.
    generations: Arc<RwLock<Vec<Weak<Cache>>>>,
    pub(crate) counters: PerThread<Counters>,
    /// Whether the cache has ever stored a key with an uppercase letter in its host, or with a scheme other
    /// than `http` and `https`. A purge by URL must then scan the whole cache.
    pub(crate) has_irregular_keys: AtomicBool,
    /// Bytes of the bodies that are being received.
    incoming: AtomicUsize,
    /// Memory of the stored objects, and of removed ones that requests still use.
    memory: Memory,
    _trim: TrimOnDrop,
}

impl Cache {
    fn new(settings: Settings, threads: usize, replaced: Option<&Self>) -> Arc<Self> {
        let for_hints = settings.size / 100 * usize::from(settings.hints_percent);
        let for_objects = if settings.hints_percent == 100 { 0 } else { settings.size - for_hints };
        let cache = Arc::new(Self {
            objects: Store::new(for_objects),
            hints: Store::new(for_hints),
            collapser: Collapser::new(settings.collapse),
            purges: PurgeLog::default(),
            discarded: Cutoff::default(),
            counters: PerThread::new(threads),
            has_irregular_keys: AtomicBool::new(false),
            incoming: AtomicUsize::new(0),
            memory: Memory::default(),
            fetches: Fetches::new(),
            generations: replaced.map(|cache| Arc::clone(&cache.generations)).unwrap_or_default(),
            _trim: TrimOnDrop(settings.size),
            settings,
        });

        let mut generations = cache.generations.write();
        generations.retain(|cache| cache.strong_count() > 0);
        generations.push(Arc::downgrade(&cache));
        drop(generations);
        cache
    }

    /// Returns the newest object for `key` from `route` that suits a request with these headers, preferring one that is
    /// fresh at `now`.
    pub(crate) fn find(
        &self,
        key: &Key,
        route: RouteId,
        request: &Headers,
        now: Instant,
    ) -> Option<Arc<Object>> {
        self.find_where(key, |other| other == route, request, now)
    }

    /// Like [`Self::find`], for all routes that `is_route` accepts.
    #[inline]
    pub(crate) fn find_where(
        &self,
        key: &Key,
        is_route: impl Fn(RouteId) -> bool,
        request: &Headers,
        now: Instant,
    ) -> Option<Arc<Object>> {
        self.objects.find(key, |object| {
            let is_usable = is_route(object.route)
                && object.vary.matches(request)
                && !self.discarded.covers(object.version);
            is_usable.then_some((object.is_fresh(now), object.version))
        })
    }

    /// Returns whether `key` has been purged, invalidated or replaced since `fetch` began.
    pub(crate) fn is_outdated(&self, key: &Key, fetch: &Fetch) -> bool {
        fetch.is_outdated() || self.discarded.covers(fetch.version) || self.purges.covers(key, fetch.version)
    }

    /// Removes all responses for the URL of `key`, and keeps those that are on their way from being stored.
    pub(crate) fn invalidate(&self, key: &Key) {
        // The scheme in a key depends on the client's HTTP version, so one resource can be stored under both.
        let [_, host, path] = key.parts();
        let host = host.to_ascii_lowercase();
        let canonical = SCHEMES.map(|scheme| Key::new(scheme, &host, path));

        let generations = self.generations.read();
        for cache in generations.iter().filter_map(Weak::upgrade) {
            for canonical_key in &canonical {
                cache.invalidate_key(canonical_key);
            }
            if !key.is_canonical() {
                cache.invalidate_key(key);
            }
        }
    }

    fn invalidate_key(&self, key: &Key) {
        // In this order, a response that is being stored concurrently is either rejected or removed.
        self.fetches.outdate(key);
        self.objects.remove(key, |_| true);
        self.remove_hints(key, Version::next());
    }

    /// Stores the response to `fetch`, replacing an older copy of the same `Vary` variant. Nothing is stored if
    /// the response is outdated, or if its URL already has `max-secondary-entries` other variants on its route.
    pub(crate) fn store(&self, mut object: Object, fetch: &Fetch) {
        self.remove_hints(&object.key, object.version);
        if object.size() > self.objects.capacity() {
            self.store_hints(&object, Some(fetch));
            return;
        }

        object.charge = Some(self.memory.charge(object.size() - object.body.len()));
        self.flag_irregular_key(&object.key);
        let now = Instant::now();
        let max = self.settings.max_variants;
        self.objects.insert(object, |new, variants| {
            let is_same_variant = |other: &Object| other.route == new.route && other.vary == new.vary;
            if self.is_outdated(&new.key, fetch)
                || variants.iter().any(|other| other.version > new.version && is_same_variant(other))
            {
                return false;
            }
            if !self.settings.process_vary {
                // Without `process-vary`, a URL has only one variant. Reject the responses to earlier requests for it, even if
                // they arrive after this one has been evicted.
                fetch.reject_earlier_responses();
            }

            variants.retain(|other| !is_same_variant(other));
            let has_room =
                |all: &[Arc<Object>]| all.iter().filter(|other| other.route == new.route).count() < max;
            if !has_room(variants) || !self.settings.uses_expired() {
                variants.retain(|other| other.is_fresh(now));
            }
            has_room(variants)
        });
        self.make_room();
    }

    /// Evicts the oldest objects until the cache is within its size. Returns `false` if that is impossible,
    /// because clients are still downloading the evicted bodies.
    fn make_room(&self) -> bool {
        if shortage::memory() != shortage::Memory::Sufficient {
            // Close to the process's memory limit, each attempt to grow shrinks the cache instead.
            self.objects.evict_oldest();
            return false;
        }

        while self.memory.used().max(self.objects.used()) + self.incoming.load(Relaxed)
            > self.objects.capacity()
        {
            let Some(evicted) = self.objects.evict_oldest() else { return false };
            self.store_hints(&evicted, None);
        }
        true
    }

    /// Returns the early hints for `key`, from its newest response or from an entry of their own.
    pub(crate) fn find_hints(&self, key: &Key, route: RouteId) -> Option<Arc<Hints>> {
        let standalone = self.hints.find(key, |hints| (hints.route == route).then_some(hints.version));
        match self.objects.find(key, |object| (object.route == route).then_some(object.version)) {
            Some(object)
                if standalone.as_ref().is_none_or(|standalone| standalone.version < object.version) =>
            {
                Hints::from_object(&object).map(Arc::new)
            }
            _ => standalone,
        }
    }

    /// Keeps the early hints of a response that was evicted, or of the response to `fetch` that does not fit.
    pub(crate) fn store_hints(&self, object: &Object, fetch: Option<&Fetch>) {
        if self.hints.capacity() == 0 {
            return;
        }
        let Some(hints) = Hints::from_object(object) else { return };
        self.flag_irregular_key(&object.key);
        self.hints.insert(hints, |new, others| {
            others.retain(|other| other.version > new.version);
            others.is_empty() && !fetch.is_some_and(|fetch| self.is_outdated(&object.key, fetch))
        });

        while self.hints.used() > self.hints.capacity() {
            if self.hints.evict_oldest().is_none() {
                break;
            }
        }
    }

    pub(crate) fn remove_hints(&self, key: &Key, before: Version) {
        if self.hints.capacity() > 0 {
            self.hints.remove(key, |hints| hints.version < before);
        }
    }

    /// Returns the size of the stored responses and early hints, in bytes.
    pub(crate) fn used(&self) -> usize {
        self.objects.used() + self.hints.used()
    }

    fn flag_irregular_key(&self, key: &Key) {
        if !key.is_canonical() {
            self.has_irregular_keys.store(true, std::sync::atomic::Ordering::SeqCst);
        }
    }

    pub(crate) fn free_blocks(&self) -> usize {
        self.objects.capacity().saturating_sub(self.objects.used()) / BLOCK_SIZE
    }
}

/// A response body that is still being received. Stored responses are evicted to make room for it. All
/// incomplete bodies together may use at most half of the cache.
pub(crate) struct IncomingBody {
    cache: Arc<Cache>,
    bytes: Vec<u8>,
    reserved: usize,
}

impl IncomingBody {
    pub(crate) fn new(cache: Arc<Cache>) -> Self {
        Self { cache, bytes: Vec::new(), reserved: 0 }
    }

    /// Appends `data`. Returns `false` if the body exceeds `max-object-size`, or if the cache has no room for
    /// it at the moment.
    pub(crate) fn append(&mut self, data: &[u8]) -> bool {
        let Cache { settings, incoming, objects, .. } = &*self.cache;
        self.reserved += data.len();
        let total = incoming.fetch_add(data.len(), Relaxed) + data.len();
        if self.reserved > settings.max_object_size || total > objects.capacity().min(settings.size / 2) {
            return false;
        }

        let has_room = self.cache.make_room();
        if has_room {
            self.bytes.extend_from_slice(data);
        }
        has_room
    }

    /// Returns the complete body, which keeps counting towards the cache's size.
    pub(crate) fn finish(self) -> bytes::Bytes {
        self.cache.memory.body(&self.bytes)
    }
}

impl Drop for IncomingBody {
    fn drop(&mut self) {
        self.cache.incoming.fetch_sub(self.reserved, Relaxed);
    }
}
