//! Indexes for large pattern sets, with near-constant lookup time and incremental updates.
//!
//! Clones are cheap and share structure with the original, so requests can read one version while
//! the next is built.

mod bucket;
mod exact;
mod networks;
mod numbers;
mod regexes;
mod substrings;
mod trie;

use super::regex::{MatchError, Pattern};
use crate::base::sample::{Sample, Type};
use bucket::Bucket;
use exact::ExactIndex;
use haproxy_cfg_parser::raw;
use networks::Networks;
use numbers::Numbers;
use regexes::RegexIndex;
use std::borrow::Cow;
use std::sync::Arc;
use substrings::{Anchor, SubstringIndex};

/// Entries indexed by pattern. Each entry has an ID, which defines their order.
#[derive(Clone, Debug)]
pub struct Index<T>(IndexKind<T>);

#[derive(Clone, Debug)]
enum IndexKind<T> {
    Exact(ExactIndex<T>),
    Substring(SubstringIndex<T>),
    Networks(Networks<T>),
    Numbers(Numbers<T>),
    Regex(RegexIndex<T>),
}

impl<T: Clone> Index<T> {
    /// Creates an empty index, or returns `None` if the match method cannot be indexed.
    pub(crate) fn new(matcher: &str, ignore_case: bool) -> Option<Self> {
        let substrings = |anchor| IndexKind::Substring(SubstringIndex::new(anchor, ignore_case));
        Some(Self(match matcher {
            "str" => IndexKind::Exact(ExactIndex::new(ignore_case)),
            "beg" => substrings(Anchor::Beginning),
            "end" => substrings(Anchor::End),
            "sub" => substrings(Anchor::Anywhere),
            "dir" => substrings(Anchor::Between(b"/?")),
            "dom" => substrings(Anchor::Between(b"/?.:")),
            "ip" => IndexKind::Networks(Networks::default()),
            "int" => IndexKind::Numbers(Numbers::default()),
            "reg" | "regm" => IndexKind::Regex(RegexIndex::new(ignore_case)),
            _ => return None,
        }))
    }

    /// Inserts an entry or updates its value.
    ///
    /// # Errors
    /// Fails if the text is not a valid pattern.
    pub(crate) fn put(&mut self, text: &Arc<str>, id: u64, value: T) -> Result<(), String> {
        match &mut self.0 {
            IndexKind::Exact(keys) => keys.put(&bytes(text), id, value),
            IndexKind::Substring(keys) => keys.put(&raw::bytes(text), id, value),
            IndexKind::Networks(keys) => keys.put(text, id, value)?,
            IndexKind::Numbers(keys) => keys.put(text, id, value)?,
            IndexKind::Regex(keys) => keys.put(text, id, value)?,
        }
        Ok(())
    }

    /// Returns the error with which [`Self::put`] would reject `text`.
    pub(super) fn check(&self, text: &str) -> Result<(), String> {
        match &self.0 {
            IndexKind::Exact(_) | IndexKind::Substring(_) => Ok(()),
            IndexKind::Networks(_) => networks::check(text),
            IndexKind::Numbers(_) => numbers::check(text),
            IndexKind::Regex(_) => haproxy_cfg_parser::regex::check(text),
        }
    }

    /// Removes the entry with this pattern and ID.
    pub(super) fn remove(&mut self, text: &Arc<str>, id: u64) {
        match &mut self.0 {
            IndexKind::Exact(keys) => keys.remove(&bytes(text), id),
            IndexKind::Substring(keys) => keys.remove(&raw::bytes(text), id),
            IndexKind::Networks(keys) => keys.remove(text, id),
            IndexKind::Numbers(keys) => keys.remove(text, id),
            IndexKind::Regex(keys) => keys.remove(text, id),
        }
    }

    /// Returns the entry that matches the sample. If several do, the longest prefix or most specific
    /// network wins; for other match methods, the first in list order.
    #[inline]
    pub(super) fn find(&self, sample: &Sample<'_>) -> Result<Option<(u64, &T)>, MatchError> {
        Ok(match &self.0 {
            IndexKind::Exact(keys) => text(sample).and_then(|text| keys.find(&text)),
            IndexKind::Substring(keys) => text(sample).and_then(|text| keys.find(&text)),
            IndexKind::Networks(keys) => sample.to_ip().and_then(|address| keys.find(address)),
            IndexKind::Numbers(keys) => sample.to_int().and_then(|number| keys.find(number)),
            IndexKind::Regex(keys) => {
                let Some(text) = text(sample) else { return Ok(None) };
                keys.find(&text, |pattern, value| Ok(pattern.is_match(&text)?.then_some(value)))?
            }
        })
    }

    /// Calls the callback with the ID of every matching entry. Regexes are not run, so the callback also
    /// receives some that do not match. Does nothing for integer indexes.
    pub(crate) fn for_each_match(&self, sample: &Sample<'_>, visit: &mut dyn FnMut(u64)) {
        let mut visit_bucket = |bucket: &Bucket<T>| {
            for (id, _) in bucket.iter() {
                visit(id);
            }
            false // Continue with the next match.
        };
        match &self.0 {
            IndexKind::Exact(keys) => {
                if let Some(bucket) = text(sample).as_deref().and_then(|text| keys.entries(text)) {
                    visit_bucket(bucket);
                }
            }
            IndexKind::Substring(keys) => {
                if let Some(text) = text(sample) {
                    keys.for_each_match(&text, &mut visit_bucket);
                }
            }
            IndexKind::Networks(keys) => {
                if let Some(address) = sample.to_ip() {
                    keys.for_each_match(address, visit);
                }
            }
            IndexKind::Regex(keys) => {
                if let Some(text) = text(sample) {
                    keys.for_each_candidate(&text, visit);
                }
            }
            IndexKind::Numbers(_) => {}
        }
    }

    /// Calls `compose` with each regex that may match the sample, in list order, until it returns `Some`.
    /// Returns that result. Always returns `None` if the patterns are not regexes.
    pub(super) fn compose(
        &self,
        sample: &Sample<'_>,
        compose: impl Fn(&Pattern, &[u8], &T) -> Result<Option<Vec<u8>>, MatchError>,
    ) -> Result<Option<Vec<u8>>, MatchError> {
        let (IndexKind::Regex(keys), Some(text)) = (&self.0, text(sample)) else { return Ok(None) };
        let found = keys.find(&text, |pattern, value| compose(pattern, &text, value))?;
        Ok(found.map(|(_, composed)| composed))
    }

    /// Returns whether `sample` finds an entry whose pattern does not match `other`.
    pub(super) fn finds_new_entry(
        &self,
        sample: &Sample<'_>,
        other: &Sample<'_>,
    ) -> Result<bool, MatchError> {
        if let (IndexKind::Regex(keys), Some(text), Some(other)) = (&self.0, text(sample), text(other)) {
            let is_new = |pattern: &Pattern, _| {
                if pattern.is_match(&text)? { Ok(Some(!pattern.is_match(&other)?)) } else { Ok(None) }
            };
            return Ok(keys.find(&text, is_new)?.is_some_and(|(_, is_new)| is_new));
        }
        let Some((found, _)) = self.find(sample)? else { return Ok(false) };
        let mut is_new = true;
        self.for_each_match(other, &mut |id| is_new &= id != found);
        Ok(is_new)
    }

    /// Like [`Self::matches`], but `test` decides whether a regex matches.
    pub(super) fn matches_with(
        &self,
        sample: &Sample<'_>,
        test: impl Fn(&Pattern, &[u8]) -> Result<bool, MatchError>,
    ) -> Result<bool, MatchError> {
        let (IndexKind::Regex(keys), Some(text)) = (&self.0, text(sample)) else {
            return self.matches(sample);
        };
        Ok(keys.find(&text, |pattern, value| Ok(test(pattern, &text)?.then_some(value)))?.is_some())
    }

    /// Returns whether any pattern matches the sample.
    #[inline]
    pub(super) fn matches(&self, sample: &Sample<'_>) -> Result<bool, MatchError> {
        match &self.0 {
            IndexKind::Substring(keys) => Ok(text(sample).is_some_and(|text| keys.any(&text))),
            _ => Ok(self.find(sample)?.is_some()),
        }
    }
}

fn text<'a>(sample: &'a Sample<'_>) -> Option<Cow<'a, [u8]>> {
    sample.borrow().cast(Type::Str).map(Sample::into_bytes)
}

/// Converts an ACL pattern to raw bytes, decoding the escapes that stand for non-UTF-8 bytes. If there are no
/// such escapes, the result shares the allocation of `text`.
pub(super) fn bytes(text: &Arc<str>) -> Arc<[u8]> {
    match raw::bytes(text) {
        Cow::Borrowed(_) => Arc::clone(text).into(),
        Cow::Owned(bytes) => bytes.into(),
    }
}
