//! Prefilter for long rule lists: conditions that test the same sample in the same way share a
//! single lookup.
//!
//! A selector only excludes conditions that cannot be true. The remaining candidates must still be
//! evaluated.
//!
//! For example, a hundred `use_backend` rules may each test `hdr(host)` against another name. Their ACLs form one
//! *group*, whose index maps the request's host to the few rules that can match. A rule *requires* a set of ACLs if its
//! condition is false unless one of them matches.

use super::condition::Condition;
use super::lines::Lines;
use super::test::Acl;
use crate::base::access::Reads;
use crate::base::pattern::Reference;
use crate::base::pattern::index::Index;
use crate::base::pattern::lookup_key::LookupKey;
use crate::base::pattern::versions::Edit;
use crate::base::pattern::view::View;
use crate::model::exchange::Exchange;
use crate::model::guard::Forms;
use crate::model::plan::Context;
use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

/// Minimum number of ACLs on the same sample and match method that justifies a shared index.
const MIN_GROUP_SIZE: usize = 8;

/// Index over a list of conditions, grouped by sample expression and match method.
pub struct Selector {
    groups: Box<[Arc<Group>]>,
    /// Positions of the rules that the prefilter cannot rule out, in ascending order. Their conditions are
    /// always evaluated.
    ungrouped: Box<[u32]>,
    rule_count: u32,
}

/// ACLs that differ only in their patterns.
struct Group {
    key: LookupKey,
    /// The ACLs that share this index.
    members: Vec<Member>,
    /// Combined index of the patterns of all these ACLs. A match identifies the ACL that the pattern belongs
    /// to. `None` if any pattern cannot be indexed.
    index: ArcSwapOption<Index<()>>,
    /// Held while the index is rebuilt.
    write_lock: Mutex<()>,
}

/// The lines of one ACL that belong to a group.
struct Member {
    lines: Vec<Arc<Acl>>,
    /// Positions of the rules that require the ACL.
    rules: Arc<[u32]>,
}

/// An ACL, with the positions of the rules that require it.
struct AclUsage<'a> {
    acl: &'a Lines,
    rules: Vec<u32>,
}

/// The result of [`Condition::required_acls`] for one rule. `None` if the rule must always be evaluated.
type RequiredAcls<'a> = Option<Vec<&'a Lines>>;

/// Converts `required`, which lists the ACLs of each rule, into a list of the rules of each ACL.
fn usage_by_acl<'a>(required: &[RequiredAcls<'a>]) -> Vec<AclUsage<'a>> {
    let mut indexes = HashMap::new();
    let mut usages: Vec<AclUsage<'_>> = Vec::new();
    for (position, acls) in (0..).zip(required) {
        let Some(acls) = acls else { continue };
        for &acl in acls {
            let index = *indexes.entry(std::ptr::from_ref(acl)).or_insert(usages.len());
            match usages.get_mut(index) {
                Some(usage) => usage.rules.push(position),
                None => usages.push(AclUsage { acl, rules: vec![position] }),
            }
        }
    }
    usages
}

/// Marks a rule as always evaluated if one of its ACLs has a key that is too rare for a group.
fn exclude_rare_keys(required: &mut [RequiredAcls<'_>]) {
    let usages = usage_by_acl(required);
    let mut counts: HashMap<&LookupKey, usize> = HashMap::new();
    for usage in &usages {
        for (key, _) in keyed_lines(usage.acl) {
            *counts.entry(key).or_default() += usage.rules.len();
        }
    }
    counts.retain(|_, count| *count >= MIN_GROUP_SIZE);

    for usage in &usages {
        if keyed_lines(usage.acl).all(|(key, _)| counts.contains_key(key)) {
            continue;
        }
        for &position in &usage.rules {
            required[position as usize] = None;
        }
    }
}

fn group_by_key(required: &[RequiredAcls<'_>]) -> Box<[Arc<Group>]> {
    let mut groups: HashMap<&LookupKey, Vec<Member>> = HashMap::new();
    for usage in usage_by_acl(required) {
        let rules: Arc<[u32]> = usage.rules.into();
        for (key, line) in keyed_lines(usage.acl) {
            let members = groups.entry(key).or_default();
            match members.last_mut() {
                // An earlier line of this ACL has the same key.
                Some(member) if Arc::ptr_eq(&member.rules, &rules) => member.lines.push(Arc::clone(line)),
                _ => members.push(Member { lines: vec![Arc::clone(line)], rules: Arc::clone(&rules) }),
            }
        }
    }
    groups.into_iter().map(|(key, members)| Group::new(key.clone(), members)).collect()
}

fn keyed_lines(acl: &Lines) -> impl Iterator<Item = (&LookupKey, &Arc<Acl>)> {
    acl.all.iter().filter_map(|line| Some((line.lookup_key()?, line)))
}

/// Caches the prefilter's result during one pass over a rule list.
#[derive(Debug, Default)]
pub(crate) struct Walk {
    /// Positions of the rules whose conditions may be true, in ascending order. `None` means that they must
    /// be looked up on the next use.
    candidates: Option<SmallVec<[u32; 16]>>,
}

impl Walk {
    /// Discards the cached list of conditions that may be true. Call this whenever sample values may have
    /// changed.
    #[inline]
    pub(crate) fn forget(&mut self) {
        self.candidates = None;
    }
}

impl fmt::Debug for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<_> = self.groups.iter().map(|group| (&group.key, group.members.len())).collect();
        f.debug_struct("Selector").field("groups", &groups).field("others", &self.ungrouped.len()).finish()
    }
}

impl Selector {
    /// Builds a prefilter for a rule list. `conditions` yields each rule's condition, in rule order. Returns
    /// `None` if the prefilter would save no work, as in a plan that is only validated.
    pub(crate) fn new<'a>(
        conditions: impl Iterator<Item = Option<&'a Condition>>,
        context: &Context<'_>,
    ) -> Option<Box<Self>> {
        if context.is_validating {
            return None;
        }

        let mut required: Vec<RequiredAcls<'_>> =
            conditions.map(|condition| condition.and_then(Condition::required_acls)).collect();
        if required.len() < MIN_GROUP_SIZE {
            return None;
        }

        exclude_rare_keys(&mut required);
        let groups = group_by_key(&required);
        if groups.is_empty() {
            return None;
        }

        let mut ungrouped = Vec::new();
        for (position, acls) in (0..).zip(&required) {
            if acls.is_none() {
                ungrouped.push(position);
            }
        }
        Some(Box::new(Self {
            groups,
            ungrouped: ungrouped.into(),
            rule_count: u32::try_from(required.len()).ok()?,
        }))
    }

    /// Returns the position of the first rule, at or after `from`, whose condition may be true for
    /// `exchange`.
    fn next(&self, from: usize, walk: &mut Walk, exchange: &Exchange) -> Option<usize> {
        let candidates = walk.candidates.get_or_insert_with(|| self.find(exchange));
        let next_in = |positions: &[u32]| {
            let first = positions.partition_point(|position| (*position as usize) < from);
            positions.get(first).map(|position| *position as usize)
        };
        match (next_in(candidates), next_in(&self.ungrouped)) {
            (Some(grouped), Some(ungrouped)) => Some(grouped.min(ungrouped)),
            (grouped, ungrouped) => grouped.or(ungrouped),
        }
    }

    /// Prepares `walk` for a list with guards, which `reads` these parts in all readings of the request.
    #[inline]
    pub(crate) fn find_in_all_readings(
        &self,
        reads: Reads,
        walk: &mut Walk,
        forms: &mut Forms,
        exchange: &mut Exchange,
    ) {
        let reads = reads & Reads::SPELLED;
        if walk.candidates.is_none() && !forms.is_plain(reads, exchange) {
            walk.candidates = Some(self.find_for_each_reading(reads, forms, exchange));
        }
    }

    #[cold]
    fn find_for_each_reading(
        &self,
        reads: Reads,
        forms: &mut Forms,
        exchange: &mut Exchange,
    ) -> SmallVec<[u32; 16]> {
        // Any test of such a path may match.
        if forms.unknown(reads, exchange) != Reads::NOTHING {
            return (0..self.rule_count).collect();
        }
        let mut candidates = self.find(exchange);
        for reading in forms.readings(reads, exchange) {
            candidates.extend(forms.read(reading, reads, exchange, |exchange| self.find(exchange)));
        }
        candidates.sort_unstable();
        candidates
    }

    fn find(&self, exchange: &Exchange) -> SmallVec<[u32; 16]> {
        let mut candidates = SmallVec::new();
        for group in &self.groups {
            group.find(exchange, &mut candidates);
        }
        candidates.sort_unstable();
        candidates.dedup();
        candidates
    }
}

/// Returns the position of the next rule to evaluate in a list of `length` rules, starting at `from`. If
/// there is a `selector`, it skips rules whose conditions cannot be true.
#[inline]
pub(crate) fn next(
    selector: Option<&Selector>,
    from: usize,
    length: usize,
    walk: &mut Walk,
    exchange: &Exchange,
) -> Option<usize> {
    match selector {
        Some(selector) if exchange.may_skip_rules() => selector.next(from, walk, exchange),
        _ => (from < length).then_some(from),
    }
}

impl Group {
    fn new(key: LookupKey, members: Vec<Member>) -> Arc<Self> {
        let group = Self { key, members, index: ArcSwapOption::empty(), write_lock: Mutex::new(()) };
        group.index.store(group.build_index());
        let group = Arc::new(group);
        for list in group.members.iter().flat_map(|member| &member.lines).flat_map(|line| line.lists()) {
            // The runtime API can modify any ACL's patterns, even those written inline. Subscribe to each
            // pattern list, so that the group's combined index stays up to date. `false` means that it is not a map.
            list.attach(&group, false);
        }
        group
    }

    fn build_index(&self) -> Option<Arc<Index<()>>> {
        let has_capitals =
            self.members.iter().flat_map(|member| &member.lines).any(|line| line.has_capitals());
        let mut index = Index::new(self.key.matcher, self.key.ignore_case || has_capitals)?;
        let mut count = 0_u32;
        for (position, member) in (0_u64..).zip(&self.members) {
            for list in member.lines.iter().flat_map(|line| line.lists()) {
                for entry in list.versions().entries() {
                    // Match methods that strip delimiters would leave nothing of this pattern to index.
                    if entry.key.trim_matches(['/', '?', '.', ':']).is_empty() && self.key.trims_delimiters()
                    {
                        return None;
                    }
                    // Encode the ACL's position in the high 32 bits of the pattern's ID, so that a match
                    // identifies its ACL. The counter in the low 32 bits makes the ID unique.
                    index.put(&entry.key, position << 32 | u64::from(count), ()).ok()?;
                    count += 1;
                }
            }
        }
        Some(Arc::new(index))
    }

    fn find(&self, exchange: &Exchange, candidates: &mut SmallVec<[u32; 16]>) {
        let Some(first) = self.members.first().and_then(|member| member.lines.first()) else { return };
        match &*self.index.load() {
            // Without an index, no rule can be excluded.
            None => {
                for member in &self.members {
                    candidates.extend_from_slice(&member.rules);
                }
            }
            // All members have the same sample expression.
            Some(index) => first.for_each_sample(exchange, &mut |sample| {
                index.for_each_match(&sample, &mut |pattern_id| {
                    let member = &self.members[(pattern_id >> 32) as usize];
                    for &position in member.rules.iter() {
                        candidates.push(position);
                    }
                });
            }),
        }
    }
}

/// A group subscribes to its pattern lists only to rebuild its index. The ACLs' own views validate and look up
/// patterns.
impl View for Group {
    fn check(&self, _: &str, _: Option<&str>) -> Result<(), String> {
        Ok(())
    }

    fn update(&self, _: &Reference, _: &[Edit]) {
        self.rebuild();
    }

    fn rebuild(&self) {
        let _writing = self.write_lock.lock();
        self.index.store(self.build_index());
    }

    fn find(&self, _: &str) -> Option<String> {
        None
    }
}
