//! Index of regular expressions, in which the first match in list order wins.
//!
//! A regex only runs on a text that contains one of its required literals. Past a fixed number,
//! regexes are compiled on demand and the most recently used are cached.

use super::parts::{Parts, Where};
use super::pieces::{pieces, size};
use super::plain;
use crate::acl::pattern::{self, Pattern};
use arc_swap::ArcSwapOption;
use imbl::OrdMap;
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};

/// Number of regexes that are compiled eagerly and never evicted.
const READY: usize = 256;
/// Number of cache slots for regexes compiled on demand.
const KEPT: u64 = 2048;
/// State count above which a regex is compiled eagerly, because only compilation reveals whether it
/// exceeds the size limit.
const LARGE: usize = 5_000;

#[derive(Clone, Debug)]
pub(super) struct Expressions<T> {
    ignore_case: bool,
    by_piece: Parts<Rule<T>>,
    /// Regexes with no required literal, by entry ID.
    others: OrdMap<u64, Rule<T>>,
    count: usize,
    compiled: Arc<Compiled>,
}

#[derive(Clone, Debug)]
struct Rule<T> {
    text: Arc<str>,
    ready: Option<Arc<Pattern>>,
    value: T,
}

/// Cache slot that holds an entry ID and its compiled regex.
type Slot = ArcSwapOption<(u64, Pattern)>;

/// Direct-mapped cache of recently used regexes, indexed by entry ID.
#[derive(Debug, Default)]
struct Compiled(OnceLock<Box<[Slot]>>);

impl Compiled {
    /// Calls the closure with an entry's regex, compiling and caching it on a miss.
    fn ask<R>(
        &self,
        at: u64,
        text: &str,
        ignore_case: bool,
        ask: impl Fn(&Pattern) -> Option<R>,
    ) -> Option<R> {
        let places = self.0.get_or_init(|| (0..KEPT).map(|_| ArcSwapOption::empty()).collect());
        let place = places.get(usize::try_from(at % KEPT).ok()?)?;
        if let Some(known) = place.load().as_deref().filter(|known| known.0 == at) {
            return ask(&known.1);
        }
        let pattern = Pattern::new(text, ignore_case).ok()?;
        let answer = ask(&pattern);
        place.store(Some(Arc::new((at, pattern))));
        answer
    }
}

impl<T: Clone> Expressions<T> {
    pub(super) fn new(ignore_case: bool) -> Self {
        Self {
            ignore_case,
            by_piece: Parts::new(Where::Anywhere, true),
            others: OrdMap::new(),
            count: 0,
            compiled: Arc::default(),
        }
    }

    /// Inserts an entry or updates its value.
    ///
    /// # Errors
    /// Fails if the text is not a valid regex.
    pub(super) fn put(&mut self, text: &Arc<str>, at: u64, value: T) -> Result<(), String> {
        let pieces = self.pieces(text);
        let ready = if pieces.is_none() || self.count < READY {
            Some(Arc::new(Pattern::new(text, self.ignore_case)?))
        } else {
            None
        };
        let pieces = pieces.unwrap_or_default();
        self.forget(&pieces, at);
        let rule = Rule { text: Arc::clone(text), ready, value };
        // Index by the rarest literal, which is the most selective.
        match pieces.iter().min_by_key(|piece| (self.by_piece.count(piece), Reverse(piece.len()))) {
            Some(piece) => self.by_piece.put(piece, at, rule),
            None => drop(self.others.insert(at, rule)),
        }
        self.count += 1;
        Ok(())
    }

    pub(super) fn remove(&mut self, text: &str, at: u64) {
        self.forget(&self.pieces(text).unwrap_or_default(), at);
    }

    /// Returns the regex's required literals, or `None` if it must be compiled to be validated.
    fn pieces(&self, text: &str) -> Option<Vec<Vec<u8>>> {
        plain::pieces(text).or_else(|| {
            let parsed = pattern::parse(text, self.ignore_case).filter(|parsed| size(parsed) <= LARGE);
            parsed.map(|parsed| pieces(&parsed))
        })
    }

    /// Removes the entry, whether it is indexed under one of these literals or unindexed.
    fn forget(&mut self, pieces: &[Vec<u8>], at: u64) {
        match pieces.iter().find(|piece| self.by_piece.has(piece, at)) {
            Some(piece) => self.by_piece.remove(piece, at),
            None if self.others.remove(&at).is_none() => return,
            None => {}
        }
        self.count -= 1;
    }

    /// Returns the ID and result of the first regex for which the closure returns `Some`.
    pub(super) fn find<'a, R>(
        &'a self,
        text: &[u8],
        ask: impl Fn(&Pattern, &'a T) -> Option<R>,
    ) -> Option<(u64, R)> {
        let answer = |at: u64, rule: &'a Rule<T>| {
            let ask = |pattern: &Pattern| ask(pattern, &rule.value);
            let answer = match &rule.ready {
                Some(ready) => ask(ready),
                None => self.compiled.ask(at, &rule.text, self.ignore_case, ask),
            };
            answer.map(|answer| (at, answer))
        };
        let mut likely: SmallVec<[(u64, &Rule<T>); 8]> = SmallVec::new();
        self.by_piece.each(text, &mut |held| {
            likely.extend(held.iter());
            false
        });
        likely.sort_unstable_by_key(|(at, _)| *at);
        likely.dedup_by_key(|(at, _)| *at);
        let first = likely.into_iter().find_map(|(at, rule)| answer(at, rule));
        let before = first.as_ref().map_or(u64::MAX, |(at, _)| *at);
        let other = self.others.range(..before).find_map(|(at, rule)| answer(*at, rule));
        other.or(first)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn first(expressions: &Expressions<()>, text: &str) -> Option<u64> {
        let found =
            expressions.find(text.as_bytes(), |pattern, ()| pattern.is_match(text.as_bytes()).then_some(()));
        found.map(|(at, ())| at)
    }

    #[test]
    fn those_that_a_text_cannot_match_are_not_compiled() {
        let mut expressions = Expressions::new(false);
        let text = |number: u64| format!("^/[a-z]+/item{number}x[0-9]*\\.html$").into();
        for at in 0..5000 {
            expressions.put(&text(at), at, ()).unwrap();
        }
        assert!(expressions.put(&"a(".into(), 9000, ()).is_err());
        assert_eq!(first(&expressions, "/shop/item4321x7.html"), Some(4321));
        assert_eq!(first(&expressions, "/shop/item4321y.html"), None);
        let places = expressions.compiled.0.get().unwrap();
        assert_eq!(places.iter().filter(|place| place.load().is_some()).count(), 1);
        expressions.remove(&text(4321), 4321);
        assert_eq!((first(&expressions, "/shop/item4321x7.html"), expressions.count), (None, 4999));
    }

    #[test]
    fn the_first_in_order_counts() {
        let mut expressions = Expressions::new(false);
        for (at, text) in (0..).zip(["(?i)^/ADMIN", "shop|sale", "/shop/[0-9]+", "^(?!/api)", ".*"]) {
            expressions.put(&text.into(), at, ()).unwrap();
        }
        for (text, at) in [("/admin/shop/1", 0), ("/shop/1", 1), ("/web", 3), ("/api", 4)] {
            assert_eq!(first(&expressions, text), Some(at), "{text}");
        }
        expressions.remove("shop|sale", 1);
        assert_eq!(first(&expressions, "/shop/1"), Some(2));
    }
}
