//! Index for exact matching: a plain hash map with an overlay of later changes.

use super::held::Held;
use crate::acl::strings::Fold;
use foldhash::fast::RandomState;
use std::collections::HashMap;
use std::sync::Arc;

/// Persistent hash map, whose clones share structure.
type Changes<T> = imbl::GenericHashMap<Arc<[u8]>, Held<T>, RandomState, imbl::shared_ptr::DefaultSharedPtr>;

/// Minimum size that the overlay reaches before it is merged into the base map.
const CHANGES: usize = 1024;

#[derive(Clone, Debug)]
pub(super) struct Whole<T> {
    /// Base map, which the overlay overrides. Modified in place as long as no clone shares it.
    base: Arc<HashMap<Arc<[u8]>, Held<T>, RandomState>>,
    /// Overlay of keys whose entries have changed. An empty bucket marks a deleted key.
    changes: Changes<T>,
    ignore_case: bool,
    /// Length of the longest key ever inserted.
    longest: usize,
}

impl<T: Clone> Whole<T> {
    pub(super) fn new(ignore_case: bool) -> Self {
        Self { base: Arc::default(), changes: Changes::default(), ignore_case, longest: 0 }
    }

    /// Inserts an entry or updates its value.
    pub(super) fn put(&mut self, key: &Arc<[u8]>, at: u64, value: T) {
        self.longest = self.longest.max(key.len());
        self.change(key, |held| held.put(at, value));
    }

    pub(super) fn remove(&mut self, key: &Arc<[u8]>, at: u64) {
        self.change(key, |held| held.remove(at));
    }

    fn change(&mut self, key: &Arc<[u8]>, change: impl FnOnce(&mut Held<T>)) {
        let key = if self.ignore_case { key.to_ascii_lowercase().into() } else { Arc::clone(key) };
        if self.changes.is_empty()
            && let Some(base) = Arc::get_mut(&mut self.base)
        {
            return change(base.entry(key).or_default());
        }
        let mut held = self.held(&key).cloned().unwrap_or_default();
        change(&mut held);
        self.changes.insert(key, held);
        // A threshold proportional to the base map amortises the cost of copying it.
        if self.changes.len() > CHANGES.max(self.base.len() / 4) {
            let mut base = HashMap::clone(&self.base);
            base.extend(std::mem::take(&mut self.changes));
            base.retain(|_, held| !held.is_empty());
            self.base = Arc::new(base);
        }
    }

    #[inline]
    fn held(&self, key: &[u8]) -> Option<&Held<T>> {
        let changed = if self.changes.is_empty() { None } else { self.changes.get(key) };
        changed.or_else(|| self.base.get(key))
    }

    /// Returns the entries whose key equals the text.
    #[inline]
    pub(super) fn entries(&self, text: &[u8]) -> Option<&Held<T>> {
        if text.len() > self.longest {
            return None;
        }
        if self.ignore_case { self.held(&Fold::lower(text)) } else { self.held(text) }
    }

    #[inline]
    pub(super) fn find(&self, text: &[u8]) -> Option<(u64, &T)> {
        self.entries(text)?.first()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_leave_copies_alone_and_are_joined() {
        let key = |number: u64| -> Arc<[u8]> { number.to_string().as_bytes().into() };
        let mut now = Whole::new(false);
        (0..100).for_each(|at| now.put(&key(at), at, at));
        assert!(now.changes.is_empty());
        let first = now.clone();
        for at in 0..5000 {
            now.put(&key(at), at, at + 1);
            now.remove(&key(at / 2), at / 2);
            assert!(now.changes.len() <= CHANGES.max(now.base.len() / 4));
        }
        let found = |keys: &Whole<u64>, at| keys.find(&key(at)).map(|(_, value)| *value);
        assert_eq!((found(&first, 7), found(&now, 7), found(&now, 4999)), (Some(7), None, Some(5000)));
        assert!(now.base.len() + now.changes.len() < 5000);
    }
}
