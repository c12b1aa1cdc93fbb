//! Index that finds the first matching regex in a list.
//!
//! Many regexes contain a fixed substring, such as `.php` in `\.php$`. Such a regex is run only on texts that
//! contain its substring.

use super::substrings::{Anchor, SubstringIndex};
use crate::base::pattern::regex::{MatchError, Pattern, required_literals};
use haproxy_cfg_parser::raw;
use imbl::OrdMap;
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) struct RegexIndex<T> {
    ignore_case: bool,
    by_literal: SubstringIndex<RegexEntry<T>>,
    /// Regexes that cannot be indexed because no literal substring occurs in all their matches, by entry
    /// ID.
    unindexed: OrdMap<u64, RegexEntry<T>>,
}

#[derive(Clone, Debug)]
struct RegexEntry<T> {
    pattern: Arc<Pattern>,
    value: T,
}

impl<T: Clone> RegexIndex<T> {
    pub(super) fn new(ignore_case: bool) -> Self {
        Self {
            ignore_case,
            by_literal: SubstringIndex::new(Anchor::Anywhere, true),
            unindexed: OrdMap::new(),
        }
    }

    /// Inserts an entry or updates its value.
    ///
    /// # Errors
    /// Fails if the text is not a valid regex.
    pub(super) fn put(&mut self, text: &str, id: u64, value: T) -> Result<(), String> {
        let entry = RegexEntry { pattern: Arc::new(Pattern::new(text, self.ignore_case)?), value };
        let literals = required_literals(&raw::bytes(text));
        self.remove_entry(&literals, id);
        // Index the regex under the literal that the fewest other regexes use, because it is the most selective.
        match literals.iter().min_by_key(|literal| (self.by_literal.count(literal), Reverse(literal.len()))) {
            Some(literal) => self.by_literal.put(literal, id, entry),
            None => {
                self.unindexed.insert(id, entry);
            }
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, text: &str, id: u64) {
        self.remove_entry(&required_literals(&raw::bytes(text)), id);
    }

    /// Removes the regex `id` from the index. `literals` are the substrings under which it may be indexed.
    fn remove_entry(&mut self, literals: &[Vec<u8>], id: u64) {
        if let Some(literal) = literals.iter().find(|literal| self.by_literal.has(literal, id)) {
            self.by_literal.remove(literal, id);
        } else {
            self.unindexed.remove(&id);
        }
    }

    /// Calls `visit` once with the ID of every regex that may match `text`.
    pub(super) fn for_each_candidate(&self, text: &[u8], visit: &mut dyn FnMut(u64)) {
        for (id, _) in &self.indexed_candidates(text) {
            visit(*id);
        }
        for id in self.unindexed.keys() {
            visit(*id);
        }
    }

    /// Returns the regexes whose indexed substring occurs in `text`, in list order.
    fn indexed_candidates(&self, text: &[u8]) -> SmallVec<[(u64, &RegexEntry<T>); 8]> {
        let mut candidates: SmallVec<[(u64, &RegexEntry<T>); 8]> = SmallVec::new();
        // A substring that occurs several times in the text yields its bucket each time. Add each bucket only once,
        // identified by the ID of its first entry.
        let mut seen: SmallVec<[u64; 8]> = SmallVec::new();
        self.by_literal.for_each_match(text, &mut |bucket| {
            if let Some((first, _)) = bucket.first()
                && let Err(index) = seen.binary_search(&first)
            {
                seen.insert(index, first);
                candidates.extend(bucket.iter());
            }
            false // Continue with the next match.
        });
        candidates.sort_unstable_by_key(|(id, _)| *id);
        candidates
    }

    /// Returns the ID and result of the first regex for which the closure returns `Some`.
    pub(super) fn find<'a, R>(
        &'a self,
        text: &[u8],
        run: impl Fn(&Pattern, &'a T) -> Result<Option<R>, MatchError>,
    ) -> Result<Option<(u64, R)>, MatchError> {
        // Both lists are merged in order, so that no regex after the first match runs, or fails.
        let mut indexed = self.indexed_candidates(text).into_iter().peekable();
        let mut unindexed = self.unindexed.iter().map(|(id, entry)| (*id, entry)).peekable();
        loop {
            let next_unindexed = unindexed.peek().map_or(u64::MAX, |(id, _)| *id);
            let next = indexed.next_if(|(id, _)| *id < next_unindexed).or_else(|| unindexed.next());
            let Some((id, entry)) = next else { return Ok(None) };
            if let Some(result) = run(&entry.pattern, &entry.value)? {
                return Ok(Some((id, result)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn first(expressions: &RegexIndex<()>, text: &str) -> Option<u64> {
        let text = text.as_bytes();
        let found = expressions.find(text, |pattern, value| Ok(pattern.is_match(text)?.then_some(value)));
        found.unwrap().map(|(id, _)| id)
    }

    #[test]
    fn regexes_that_cannot_match_are_not_run() {
        let mut expressions = RegexIndex::new(false);
        let text = |number: u64| format!("^/[a-z]+/item{number}x[0-9]*\\.html$");
        for id in 0..5000 {
            expressions.put(&text(id), id, ()).unwrap();
        }
        assert!(expressions.put("a(", 9000, ()).is_err());
        assert_eq!(first(&expressions, "/shop/item4321x7.html"), Some(4321));
        assert_eq!(first(&expressions, "/shop/item4321y.html"), None);
        assert!(expressions.indexed_candidates(b"/shop/item4321x7.html").len() <= 3);
        expressions.remove(&text(4321), 4321);
        assert_eq!(first(&expressions, "/shop/item4321x7.html"), None);
    }

    #[test]
    fn first_match_in_list_order_wins() {
        let mut expressions = RegexIndex::new(false);
        for (id, text) in (0..).zip(["(?i)^/ADMIN", "shop|sale", "/shop/[0-9]+", "^(?!/api)", ".*"]) {
            expressions.put(text, id, ()).unwrap();
        }
        for (text, id) in [("/admin/shop/1", 0), ("/shop/1", 1), ("/web", 3), ("/api", 4)] {
            assert_eq!(first(&expressions, text), Some(id), "{text}");
        }
        expressions.remove("shop|sale", 1);
        assert_eq!(first(&expressions, "/shop/1"), Some(2));
    }
}
