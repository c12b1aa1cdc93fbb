//! Indexes for large pattern sets, with near-constant lookup time and incremental updates.
//!
//! Clones are cheap and share structure with the original, so requests can read one version while
//! the next is built.

mod expressions;
mod held;
mod networks;
mod numbers;
mod parts;
mod pieces;
mod plain;
mod trie;
mod whole;

use super::pattern::Pattern;
use crate::sample::{Sample, Type};
use expressions::Expressions;
use haproxy_cfg_parser::raw;
use held::Held;
use networks::Networks;
use numbers::Numbers;
use parts::{Parts, Where};
use std::borrow::Cow;
use std::sync::Arc;
use whole::Whole;

/// Entries indexed by pattern. Each entry has an ID, which defines their order.
#[derive(Clone, Debug)]
pub struct Index<T>(Keys<T>);

#[derive(Clone, Debug)]
enum Keys<T> {
    Whole(Whole<T>),
    Parts(Parts<T>),
    Networks(Networks<T>),
    Numbers(Numbers<T>),
    Expressions(Expressions<T>),
}

impl<T: Clone> Index<T> {
    /// Creates an empty index, or returns `None` if the match method cannot be indexed.
    pub(super) fn new(matcher: &str, ignore_case: bool) -> Option<Self> {
        let parts = |place| Keys::Parts(Parts::new(place, ignore_case));
        Some(Self(match matcher {
            "str" => Keys::Whole(Whole::new(ignore_case)),
            "beg" => parts(Where::Beginning),
            "end" => parts(Where::End),
            "sub" => parts(Where::Anywhere),
            "dir" => parts(Where::Between(b"/?")),
            "dom" => parts(Where::Between(b"/?.:")),
            "ip" => Keys::Networks(Networks::default()),
            "int" => Keys::Numbers(Numbers::default()),
            "reg" | "regm" => Keys::Expressions(Expressions::new(ignore_case)),
            _ => return None,
        }))
    }

    /// Inserts an entry or updates its value.
    ///
    /// # Errors
    /// Fails if the text is not a valid pattern.
    pub(super) fn put(&mut self, text: &Arc<str>, at: u64, value: T) -> Result<(), String> {
        match &mut self.0 {
            Keys::Whole(keys) => keys.put(&bytes(text), at, value),
            Keys::Parts(keys) => keys.put(&raw::bytes(text), at, value),
            Keys::Networks(keys) => return keys.put(text, at, value),
            Keys::Numbers(keys) => return keys.put(text, at, value),
            Keys::Expressions(keys) => return keys.put(text, at, value),
        }
        Ok(())
    }

    /// Removes the entry with this pattern and ID.
    pub(super) fn remove(&mut self, text: &Arc<str>, at: u64) {
        match &mut self.0 {
            Keys::Whole(keys) => keys.remove(&bytes(text), at),
            Keys::Parts(keys) => keys.remove(&raw::bytes(text), at),
            Keys::Networks(keys) => keys.remove(text, at),
            Keys::Numbers(keys) => keys.remove(text, at),
            Keys::Expressions(keys) => keys.remove(text, at),
        }
    }

    /// Returns the matching entry: the longest prefix or most specific network, otherwise the
    /// first.
    #[inline]
    pub(super) fn find(&self, sample: &Sample<'_>) -> Option<(u64, &T)> {
        match &self.0 {
            Keys::Whole(keys) => keys.find(&text(sample)?),
            Keys::Parts(keys) => keys.find(&text(sample)?),
            Keys::Networks(keys) => keys.find(sample.to_ip()?),
            Keys::Numbers(keys) => keys.find(sample.to_int()?),
            Keys::Expressions(keys) => {
                let text = text(sample)?;
                keys.find(&text, |pattern, value| pattern.is_match(&text).then_some(value))
            }
        }
    }

    /// Calls the callback with the ID of every matching entry. Does nothing for regex and integer
    /// indexes.
    pub(super) fn each(&self, sample: &Sample<'_>, see: &mut dyn FnMut(u64)) {
        let mut all = |held: &Held<T>| {
            held.iter().for_each(|(at, _)| see(at));
            false
        };
        match &self.0 {
            Keys::Whole(keys) => {
                if let Some(held) = text(sample).as_deref().and_then(|text| keys.entries(text)) {
                    all(held);
                }
            }
            Keys::Parts(keys) => {
                if let Some(text) = text(sample) {
                    keys.each(&text, &mut all);
                }
            }
            Keys::Networks(keys) => {
                if let Some(address) = sample.to_ip() {
                    keys.each(address, see);
                }
            }
            Keys::Numbers(_) | Keys::Expressions(_) => {}
        }
    }

    /// Applies `compose` to the candidate regexes in order and returns the first result.
    pub(super) fn compose(
        &self,
        sample: &Sample<'_>,
        compose: impl Fn(&Pattern, &[u8], &T) -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let Keys::Expressions(keys) = &self.0 else { return None };
        let text = text(sample)?;
        keys.find(&text, |pattern, value| compose(pattern, &text, value)).map(|(_, composed)| composed)
    }

    /// Returns whether any pattern matches the sample.
    #[inline]
    pub(super) fn matches(&self, sample: &Sample<'_>) -> bool {
        match &self.0 {
            Keys::Parts(keys) => text(sample).is_some_and(|text| keys.any(&text)),
            _ => self.find(sample).is_some(),
        }
    }
}

fn text<'a>(sample: &'a Sample<'_>) -> Option<Cow<'a, [u8]>> {
    sample.borrow().cast(Type::Str).map(Sample::into_bytes)
}

/// Returns the bytes of an entry's text, sharing the allocation unless raw bytes must be decoded.
pub(super) fn bytes(text: &Arc<str>) -> Arc<[u8]> {
    match raw::bytes(text) {
        Cow::Borrowed(_) => Arc::clone(text).into(),
        Cow::Owned(bytes) => bytes.into(),
    }
}
