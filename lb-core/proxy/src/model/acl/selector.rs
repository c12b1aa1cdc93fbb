//! Prefilter for long rule lists: conditions that test the same sample in the same way share a
//! single lookup.
//!
//! A selector only excludes conditions that cannot be true. The remaining candidates must still be
//! evaluated.

use super::condition::Condition;
use super::test::Acl;
use crate::base::pattern::Reference;
use crate::base::pattern::index::Index;
use crate::base::pattern::lookup_key::LookupKey;
use crate::base::pattern::versions::Edit;
use crate::base::pattern::view::View;
use crate::model::exchange::Exchange;
use arc_swap::ArcSwapOption;
use smallvec::SmallVec;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// Minimum number of ACLs on the same sample and match method that justifies a shared index.
const MIN_GROUP_SIZE: usize = 8;

/// Index over a list of conditions, grouped by sample expression and match method.
pub struct Selector {
    groups: Box<[Arc<Group>]>,
    /// Positions of the rules that the prefilter cannot rule out, in ascending order. Their conditions are
    /// always evaluated.
    ungrouped: Box<[u32]>,
}

/// ACLs that differ only in their patterns.
struct Group {
    key: LookupKey,
    /// The ACLs that share this index, each with the position of its condition in the rule list.
    tests: Vec<(u32, Arc<Acl>)>,
    /// Combined index of the patterns of all these ACLs. A match identifies the rule that the pattern belongs
    /// to. `None` if any pattern cannot be indexed.
    index: ArcSwapOption<Index<()>>,
    /// Held while the index is rebuilt.
    write_lock: Mutex<()>,
}

/// Caches the prefilter's result during one pass over a rule list.
#[derive(Debug, Default)]
pub struct Walk {
    /// Positions of the rules whose conditions may be true, in ascending order. `None` means that they must
    /// be looked up on the next use.
    found: Option<SmallVec<[u32; 16]>>,
}

impl Walk {
    /// Discards the cached list of conditions that may be true. Call this whenever sample values may have
    /// changed.
    #[inline]
    pub fn forget(&mut self) {
        self.found = None;
    }
}

impl fmt::Debug for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<_> = self.groups.iter().map(|group| (&group.key, group.tests.len())).collect();
        f.debug_struct("Selector").field("groups", &groups).field("others", &self.ungrouped.len()).finish()
    }
}

impl Selector {
    /// Builds a prefilter for a rule list. `conditions` yields each rule's condition, in rule order. Returns
    /// `None` if the prefilter would save no work.
    pub fn new<'a>(conditions: impl Iterator<Item = Option<&'a Condition>>) -> Option<Box<Self>> {
        let tests: Vec<Option<Vec<&Arc<Acl>>>> =
            conditions.map(|condition| condition.and_then(Condition::required_acls)).collect();
        if tests.len() < MIN_GROUP_SIZE {
            return None;
        }
        let mut counts: HashMap<&LookupKey, usize> = HashMap::new();
        for question in tests.iter().flatten().flatten().filter_map(|test| test.lookup_key()) {
            *counts.entry(question).or_default() += 1;
        }
        counts.retain(|_, count| *count >= MIN_GROUP_SIZE);
        let mut groups: HashMap<&LookupKey, Vec<(u32, Arc<Acl>)>> = HashMap::new();
        let mut others = Vec::new();
        for (position, tests) in (0..).zip(&tests) {
            let known = |test: &&Arc<Acl>| test.lookup_key().is_some_and(|asked| counts.contains_key(asked));
            match tests.as_ref().filter(|tests| tests.iter().all(known)) {
                None => others.push(position),
                Some(tests) => tests.iter().for_each(|test| {
                    if let Some(question) = test.lookup_key() {
                        groups.entry(question).or_default().push((position, Arc::clone(test)));
                    }
                }),
            }
        }
        if groups.is_empty() {
            return None;
        }
        let groups =
            groups.into_iter().map(|(question, tests)| Group::new(question.clone(), tests)).collect();
        Some(Box::new(Self { groups, ungrouped: others.into() }))
    }

    /// Returns the position of the first rule, at or after `from`, whose condition may be true for
    /// `exchange`.
    pub fn next(&self, from: usize, walk: &mut Walk, exchange: &Exchange) -> Option<usize> {
        let found = walk.found.get_or_insert_with(|| self.find(exchange));
        let after = |positions: &[u32]| {
            let first = positions.partition_point(|position| (*position as usize) < from);
            positions.get(first).map(|position| *position as usize)
        };
        match (after(found), after(&self.ungrouped)) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        }
    }

    fn find(&self, exchange: &Exchange) -> SmallVec<[u32; 16]> {
        let mut found = SmallVec::new();
        for group in &self.groups {
            group.find(exchange, &mut found);
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// Returns the position of the next rule to evaluate in a list of `length` rules, starting at `from`. If
/// there is a `selector`, it skips rules whose conditions cannot be true.
#[inline]
pub fn next(
    selector: Option<&Selector>,
    from: usize,
    length: usize,
    walk: &mut Walk,
    exchange: &Exchange,
) -> Option<usize> {
    match selector.filter(|_| exchange.may_skip_rules()) {
        None => (from < length).then_some(from),
        Some(selector) => selector.next(from, walk, exchange),
    }
}

impl Group {
    fn new(key: LookupKey, tests: Vec<(u32, Arc<Acl>)>) -> Arc<Self> {
        let group = Self { key, tests, index: ArcSwapOption::empty(), write_lock: Mutex::new(()) };
        group.index.store(group.build_index());
        let group = Arc::new(group);
        for list in group.tests.iter().flat_map(|(_, test)| test.lists()) {
            // The runtime API can modify any ACL's patterns, even those written inline. Subscribe to each
            // pattern list, so that the group's combined index stays up to date.
            list.attach(&group, false);
        }
        group
    }

    fn build_index(&self) -> Option<Arc<Index<()>>> {
        let mut index = Index::new(self.key.matcher, self.key.ignore_case)?;
        let mut count = 0_u32;
        for (position, test) in &self.tests {
            for list in test.lists() {
                for entry in list.versions().entries() {
                    if entry.key.trim_matches(['/', '?', '.', ':']).is_empty() && self.key.trims_delimiters()
                    {
                        return None;
                    }
                    // Encode the rule's position in the high 32 bits of the pattern's ID, so that a match
                    // identifies its rule. The counter in the low 32 bits makes the ID unique.
                    index.put(&entry.key, u64::from(*position) << 32 | u64::from(count), ()).ok()?;
                    count += 1;
                }
            }
        }
        Some(Arc::new(index))
    }

    fn find(&self, exchange: &Exchange, found: &mut SmallVec<[u32; 16]>) {
        let Some((_, first)) = self.tests.first() else { return };
        match &*self.index.load() {
            None => found.extend(self.tests.iter().map(|(position, _)| *position)),
            Some(index) => first.for_each_sample(exchange, &mut |sample| {
                index.for_each_match(&sample, &mut |at| found.push((at >> 32) as u32));
            }),
        }
    }
}

impl View for Group {
    fn check(&self, _: &str, _: Option<&str>) -> Result<(), String> {
        Ok(())
    }

    fn update(&self, _: &Reference, _: &[Edit]) {
        self.rebuild();
    }

    fn rebuild(&self) {
        let _writing = self.write_lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.index.store(self.build_index());
    }

    fn find(&self, _: &str) -> Option<String> {
        None
    }
}
