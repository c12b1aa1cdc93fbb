//! Index and eviction order of one cache. Every operation takes constant time.

use super::object::{Key, Object};
use foldhash::fast::RandomState;
use lru::LruCache;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// The objects of a cache.
#[derive(Debug)]
pub(super) struct Store {
    /// The cached responses for each key, one per `Vary` variant. No list is empty.
    variants: HashMap<Key, Vec<Arc<Object>>, RandomState>,
    /// Eviction order: every cached object, keyed by its memory address, oldest first.
    order: LruCache<usize, Arc<Object>, RandomState>,
    /// Sum of the objects' sizes in bytes.
    used: usize,
}

impl Default for Store {
    fn default() -> Self {
        let order = LruCache::unbounded_with_hasher(RandomState::default());
        Self { variants: HashMap::default(), order, used: 0 }
    }
}

impl Store {
    /// Number of `Arc` references that the store holds to each object.
    pub(super) const REFERENCES: usize = 2;

    pub(super) fn used(&self) -> usize {
        self.used
    }

    pub(super) fn variants(&self, key: &Key) -> &[Arc<Object>] {
        self.variants.get(key).map_or(&[], Vec::as_slice)
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.variants.values().flatten()
    }

    /// Inserts an object, replacing an equivalent one, then evicts the oldest objects until the
    /// total size is within `capacity` bytes. Drops the object if its key already has
    /// `max_variants` other variants.
    pub(super) fn insert(&mut self, object: Object, max_variants: usize, capacity: usize) {
        let now = Instant::now();
        self.remove_if(&object.key, |other| other.expires <= now || other.vary == object.vary);
        if self.variants(&object.key).len() >= max_variants {
            return;
        }
        let object = Arc::new(object);
        self.used += object.size();
        self.variants.entry(object.key.clone()).or_default().push(Arc::clone(&object));
        self.order.put(Arc::as_ptr(&object).addr(), object);
        while self.used > capacity
            && let Some((_, oldest)) = self.order.pop_lru()
        {
            self.remove_if(&oldest.key, |other| std::ptr::eq(other, &*oldest));
        }
    }

    /// Removes the variants of `key` that match `condition`.
    pub(super) fn remove_if(&mut self, key: &Key, condition: impl Fn(&Object) -> bool) {
        let Some(variants) = self.variants.get_mut(key) else { return };
        for removed in variants.extract_if(.., |object| condition(object)) {
            self.used -= removed.size();
            self.order.pop(&Arc::as_ptr(&removed).addr());
        }
        if variants.is_empty() {
            self.variants.remove(key);
        }
    }
}
