//! Persistent radix trie that finds all prefixes of a text in one traversal. Clones share nodes, so
//! a change copies only the path to its key and does not affect readers of a clone.

use super::held::Held;
use smallvec::SmallVec;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) struct Trie<T>(Arc<Node<T>>);

#[derive(Clone, Debug)]
struct Node<T> {
    /// Bytes on the edge from the parent node.
    label: SmallVec<[u8; 16]>,
    /// Entries whose key ends at this node.
    held: Held<T>,
    /// Child nodes, sorted by the first byte of their label.
    next: Vec<(u8, Arc<Node<T>>)>,
}

impl<T> Default for Trie<T> {
    fn default() -> Self {
        Self(Arc::new(Node::new(&[])))
    }
}

impl<T> Node<T> {
    fn new(label: &[u8]) -> Self {
        Self { label: label.into(), held: Held::default(), next: Vec::new() }
    }

    fn place(&self, first: u8) -> Result<usize, usize> {
        self.next.binary_search_by_key(&first, |(first, _)| *first)
    }

    fn below(&self, first: u8) -> Option<&Self> {
        self.next.get(self.place(first).ok()?).map(|(_, node)| &**node)
    }
}

/// Drops descendants iteratively to avoid a stack overflow: the trie can be as deep as its keys are
/// long.
impl<T> Drop for Node<T> {
    fn drop(&mut self) {
        let mut rest = std::mem::take(&mut self.next);
        while let Some((_, node)) = rest.pop() {
            if let Some(mut node) = Arc::into_inner(node) {
                rest.append(&mut node.next);
            }
        }
    }
}

impl<T> Trie<T> {
    /// Calls `found` with the length and entries of each key that is a prefix of the text, shortest
    /// first. Stops and returns true as soon as `found` does.
    #[inline]
    pub(super) fn beginnings<'a>(
        &'a self,
        mut text: impl Iterator<Item = u8>,
        mut found: impl FnMut(usize, &'a Held<T>) -> bool,
    ) -> bool {
        let mut node = &*self.0;
        let mut length = 0;
        loop {
            if !node.held.is_empty() && found(length, &node.held) {
                return true;
            }
            let Some(below) = text.next().and_then(|first| node.below(first)) else { return false };
            if !below.label.iter().skip(1).all(|byte| text.next() == Some(*byte)) {
                return false;
            }
            length += below.label.len();
            node = below;
        }
    }

    /// Returns the entries stored under this key.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Held<T>> {
        let mut of_key = None;
        self.beginnings(key.iter().copied(), |length, held| {
            of_key = (length == key.len()).then_some(held);
            false
        });
        of_key
    }
}

impl<T: Clone> Trie<T> {
    /// Inserts an entry or updates its value.
    pub(super) fn put(&mut self, key: &[u8], at: u64, value: T) {
        let (mut node, mut rest) = (Arc::make_mut(&mut self.0), key);
        while let Some(first) = rest.first() {
            let place = node.place(*first).unwrap_or_else(|place| {
                node.next.insert(place, (*first, Arc::new(Node::new(rest))));
                place
            });
            let below = Arc::make_mut(&mut node.next[place].1);
            let common = below.label.iter().zip(rest).take_while(|(one, other)| one == other).count();
            if common < below.label.len() {
                below.split(common);
            }
            rest = &rest[common..];
            node = below;
        }
        node.held.put(at, value);
    }

    /// Removes an entry and prunes the nodes that only led to it.
    pub(super) fn remove(&mut self, key: &[u8], at: u64) {
        let Some(held) = self.get(key).filter(|held| held.has(at)) else { return };
        let leaf = held.len() == 1 && self.is_leaf(key);
        // Key offset of the deepest node on the path that is still needed after the removal.
        let keep = if leaf { self.last_fork(key) } else { key.len() };
        let (mut node, mut length) = (Arc::make_mut(&mut self.0), 0);
        while length < keep {
            let Ok(place) = node.place(key[length]) else { return };
            node = Arc::make_mut(&mut node.next[place].1);
            length += node.label.len();
        }
        if !leaf {
            node.held.remove(at);
        } else if let Some(Ok(place)) = key.get(length).map(|first| node.place(*first)) {
            node.next.remove(place);
        } else {
            node.held.remove(at);
        }
    }

    fn is_leaf(&self, key: &[u8]) -> bool {
        self.way(key).last().is_some_and(|(_, node)| node.next.is_empty())
    }

    fn last_fork(&self, key: &[u8]) -> usize {
        let needed = |(length, node): &(usize, &Node<T>)| {
            *length < key.len() && (*length == 0 || !node.held.is_empty() || node.next.len() > 1)
        };
        self.way(key).filter(needed).last().map_or(0, |(length, _)| length)
    }

    /// Iterates over the nodes on the path to an existing key, each with its key offset.
    fn way<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = (usize, &'a Node<T>)> {
        std::iter::successors(Some((0, &*self.0)), |(length, node)| {
            let below = node.below(*key.get(*length)?)?;
            Some((length + below.label.len(), below))
        })
    }
}

impl<T: Clone> Node<T> {
    /// Splits this node into a parent labelled with the first `common` bytes and a child with the
    /// rest.
    fn split(&mut self, common: usize) {
        let (label, rest) = self.label.split_at(common);
        let mut above = Self::new(label);
        let first = rest.first().copied().unwrap_or_default();
        let rest = rest.into();
        std::mem::swap(self, &mut above);
        above.label = rest;
        self.next.push((first, Arc::new(above)));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn finds_what_a_walk_finds(
            edits in proptest::collection::vec(("[ab]{0,5}", 0..4_u64, any::<bool>()), 0..60),
            text in "[ab]{0,7}",
        ) {
            let (mut trie, mut plain) = (Trie::default(), BTreeMap::new());
            let mut copies = Vec::new();
            for (key, at, put) in edits {
                if put {
                    trie.put(key.as_bytes(), at, at);
                    plain.insert((key.clone(), at), at);
                } else {
                    trie.remove(key.as_bytes(), at);
                    plain.remove(&(key.clone(), at));
                }
                copies.push((trie.clone(), plain.clone()));
            }
            for (trie, plain) in copies {
                let mut found = Vec::new();
                trie.beginnings(text.bytes(), |length, held| {
                    found.extend(held.iter().map(|(at, _)| (text[..length].to_owned(), at)));
                    false
                });
                let expected: Vec<_> = plain.into_keys().filter(|(key, _)| text.starts_with(key)).collect();
                prop_assert_eq!(found, expected);
            }
        }
    }

    #[test]
    fn nothing_stays_of_what_is_removed_and_depth_is_no_matter() {
        let deep = || {
            let key = vec![b'a'; 4000];
            let mut trie = Trie::default();
            (1..=key.len()).step_by(2).for_each(|length| trie.put(&key[..length], 1, ()));
            let copy = trie.clone();
            (1..=key.len()).step_by(2).for_each(|length| trie.remove(&key[..length], 1));
            assert!(trie.0.next.is_empty() && copy.get(&key[..1]).is_some());
        };
        // The small stack overflows if any operation is recursive.
        std::thread::Builder::new().stack_size(64 << 10).spawn(deep).unwrap().join().unwrap();
    }
}
