//! String sets for exact, prefix and substring matching.

use aho_corasick::{AhoCorasick, AhoCorasickBuilder};
use haproxy_cfg_parser::raw;
use smallvec::SmallVec;
use std::collections::HashSet;
use std::ops::Deref;

/// Largest pattern count for which a linear scan beats a hash set.
const MAX_LINEAR_SCAN: usize = 8;

/// Lowercased or reversed copy of a lookup key, kept on the stack when short.
pub(super) struct FoldedText(SmallVec<[u8; 128]>);

impl Deref for FoldedText {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl FoldedText {
    pub(super) fn lower(text: &[u8]) -> Self {
        let mut folded = Self(SmallVec::from_slice(text));
        folded.0.make_ascii_lowercase();
        folded
    }

    /// Returns the last `max_len` bytes in reverse order.
    pub(super) fn reversed(text: &[u8], max_len: usize) -> Self {
        Self(text.iter().rev().take(max_len).copied().collect())
    }
}

/// Set of strings for exact matching.
#[derive(Debug)]
pub struct Exact {
    /// The patterns, if there are at most `MAX_LINEAR_SCAN`. Otherwise they are all in `many`.
    few: Vec<Box<[u8]>>,
    many: HashSet<Box<[u8]>>,
    ignore_case: bool,
    longest: usize,
}

impl Exact {
    /// Builds the set from its patterns.
    pub(super) fn new(patterns: Vec<Vec<u8>>, ignore_case: bool) -> Self {
        let longest = patterns.iter().map(Vec::len).max().unwrap_or(0);
        let mut patterns: Vec<Box<[u8]>> = patterns.into_iter().map(Vec::into_boxed_slice).collect();
        if patterns.len() <= MAX_LINEAR_SCAN {
            return Self { few: patterns, many: HashSet::new(), ignore_case, longest };
        }
        if ignore_case {
            for pattern in &mut patterns {
                pattern.make_ascii_lowercase();
            }
        }
        Self { few: Vec::new(), many: patterns.into_iter().collect(), ignore_case, longest }
    }

    /// Returns whether the text equals any pattern.
    #[inline]
    pub(super) fn contains(&self, text: &[u8]) -> bool {
        if self.many.is_empty() {
            return self.few.iter().any(|pattern| {
                if self.ignore_case { pattern.eq_ignore_ascii_case(text) } else { **pattern == *text }
            });
        }
        // Check the length first, so that text longer than the longest pattern is never lowercased.
        if text.len() > self.longest {
            return false;
        }
        if self.ignore_case {
            self.many.contains(&*FoldedText::lower(text))
        } else {
            self.many.contains(text)
        }
    }
}

/// Sorted set of patterns for prefix matching. No pattern is a prefix of another, so at most one can match a
/// text. A binary search finds the only candidate: the greatest pattern that is `<=` the text.
#[derive(Debug)]
pub struct Prefixes {
    sorted: Box<[Box<[u8]>]>,
    ignore_case: bool,
    longest: usize,
}

impl Prefixes {
    /// Builds the set without redundant patterns. For example, `/api/v1` is dropped if `/api` is present.
    pub(super) fn new(mut patterns: Vec<Vec<u8>>, ignore_case: bool) -> Self {
        if ignore_case {
            for pattern in &mut patterns {
                pattern.make_ascii_lowercase();
            }
        }
        patterns.sort_unstable();
        let mut sorted: Vec<Box<[u8]>> = Vec::with_capacity(patterns.len());
        for pattern in patterns {
            if !sorted.last().is_some_and(|last| pattern.starts_with(last)) {
                sorted.push(pattern.into());
            }
        }
        let longest = sorted.iter().map(|pattern| pattern.len()).max().unwrap_or(0);
        Self { sorted: sorted.into(), ignore_case, longest }
    }

    /// Returns the length of the longest prefix.
    pub(super) fn longest(&self) -> usize {
        self.longest
    }

    /// Returns whether the text starts with any of the prefixes.
    #[inline]
    pub(super) fn any_prefix_of(&self, text: &[u8]) -> bool {
        if let [only] = &*self.sorted {
            let Some(start) = text.get(..only.len()) else { return false };
            return if self.ignore_case { start.eq_ignore_ascii_case(only) } else { *start == **only };
        }
        let start = text.get(..self.longest).unwrap_or(text);
        if self.ignore_case { self.search(&FoldedText::lower(start)) } else { self.search(start) }
    }

    fn search(&self, text: &[u8]) -> bool {
        let after = self.sorted.partition_point(|pattern| **pattern <= *text);
        after > 0 && self.sorted.get(after - 1).is_some_and(|pattern| text.starts_with(pattern))
    }
}

/// Set of strings for substring matching.
#[derive(Debug)]
pub struct Substrings {
    /// The searcher for a single case-sensitive pattern. In all other cases, `many` is set instead.
    one: Option<memchr::memmem::Finder<'static>>,
    many: Option<AhoCorasick>,
}

impl Substrings {
    /// Builds the set. Fails if the patterns exceed the limits of the Aho-Corasick automaton.
    pub(super) fn new(patterns: &[&str], ignore_case: bool) -> Result<Self, String> {
        if !ignore_case && let [only] = patterns {
            return Ok(Self {
                one: Some(memchr::memmem::Finder::new(&*raw::bytes(only)).into_owned()),
                many: None,
            });
        }
        let many = AhoCorasickBuilder::new()
            .ascii_case_insensitive(ignore_case)
            .build(patterns.iter().map(|pattern| raw::bytes(pattern)))
            .map_err(|error| format!("cannot compile the patterns: {error}"))?;
        Ok(Self { one: None, many: Some(many) })
    }

    /// Returns whether the text contains any of the substrings.
    #[inline]
    pub(super) fn any_in(&self, text: &[u8]) -> bool {
        match (&self.one, &self.many) {
            (Some(one), _) => one.find(text).is_some(),
            (None, Some(many)) => many.is_match(text),
            (None, None) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    fn patterns() -> impl Strategy<Value = Vec<String>> {
        proptest::collection::vec("[abAB]{0,4}", 0..20)
    }

    proptest! {
        #[test]
        fn sets_agree_with_linear_search(patterns in patterns(), text in "[abAB]{0,6}", ignore_case: bool) {
            let fold = |text: &str| if ignore_case { text.to_ascii_lowercase() } else { text.to_owned() };
            let bytes: Vec<Vec<u8>> = patterns.iter().map(|pattern| pattern.as_bytes().to_vec()).collect();
            let text = fold(&text);
            let folded: Vec<String> = patterns.iter().map(|pattern| fold(pattern)).collect();
            let exact = Exact::new(bytes.clone(), ignore_case);
            prop_assert_eq!(exact.contains(text.as_bytes()), folded.contains(&text));
            let prefixes = Prefixes::new(bytes, ignore_case);
            prop_assert_eq!(prefixes.any_prefix_of(text.as_bytes()), folded.iter().any(|p| text.starts_with(p)));
            let references: Vec<&str> = patterns.iter().map(String::as_str).collect();
            let substrings = Substrings::new(&references, ignore_case).unwrap();
            prop_assert_eq!(substrings.any_in(text.as_bytes()), folded.iter().any(|p| text.contains(p.as_str())));
        }
    }
}
