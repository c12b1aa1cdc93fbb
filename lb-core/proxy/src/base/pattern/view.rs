//! Lookup structures ("views") compiled from the entries of an ACL or map, each for one match method. A
//! change to the entries atomically swaps in a new structure, so requests read without locking.
//!
//! The view of a file starts as a clone of an index from the [`cache`]. It keeps that index, so that the next reload
//! can reuse it, and so that a rebuild has to apply only the edits.

use super::cache::{self, Indexed};
use super::cidr::{Hosts, Networks};
use super::index::Index;
use super::matcher::{self, Matcher};
use super::versions::Edit;
use super::{Capitals, Flag, Map, MatchError, Reference};
use crate::base::sample::{Sample, Type};
use arc_swap::{ArcSwap, Guard};
use haproxy_cfg_parser::raw;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;
use std::{fmt, thread};

/// A lookup structure compiled from the entries of an ACL or map.
pub(crate) trait View: Send + Sync {
    /// Checks that the key is a valid pattern for this match method, and that the value is valid for the
    /// output type.
    fn check(&self, key: &str, value: Option<&str>) -> Result<(), String>;
    /// Updates this lookup structure with the `edits` that were made to `list`.
    fn update(&self, list: &Reference, edits: &[Edit]);
    /// Rebuilds this lookup structure from all entries of its pattern lists.
    fn rebuild(&self);
    /// Looks up `text` and formats the result for the `get map` and `get acl` commands. Returns `None` if
    /// this lookup structure does not appear in their output.
    fn find(&self, text: &str) -> Option<String>;
    /// Returns `self` as a [`MapView`] if it is one and has the given match method and output type.
    fn as_map(self: Arc<Self>, _matcher: &str, _output: Type) -> Option<Arc<MapView>> {
        None
    }
    /// Returns whether this is a map in which the first of several matching keys wins.
    fn is_ordered(&self) -> bool {
        false
    }
    /// Returns the match method, if this is an [`AclView`].
    fn acl_method(&self) -> Option<&str> {
        None
    }
}

/// Frees a pattern set that has been replaced. First waits briefly for requests to stop using it. Otherwise a
/// request thread would drop the last reference, and be delayed by freeing a large set.
fn drop_when_unused<T>(mut old: Arc<T>) {
    for _ in 0..20 {
        match Arc::try_unwrap(old) {
            Ok(_) => return,
            Err(used) => old = used,
        }
        thread::sleep(Duration::from_millis(1));
    }
}

/// A pattern list compiled as a map, for one match method and output type.
pub struct MapView {
    matcher: &'static str,
    output: Type,
    reference: Arc<Reference>,
    current: ArcSwap<Map>,
    /// The index of the configured entries, until most of them have been replaced.
    configured: Mutex<Option<Arc<Map>>>,
    /// Whether `current` was left empty, because the plan is only validated.
    is_skipped: AtomicBool,
    /// Set once an access rule looks up a path or host.
    capitals: OnceLock<Option<Arc<Capitals>>>,
}

impl MapView {
    /// Compiles a map's pattern list into a lookup structure. Expressions that use the list with the same
    /// match method and output type share one such structure.
    ///
    /// # Errors
    /// Fails if an entry has an invalid key or value.
    pub fn new(reference: &Arc<Reference>, matcher: &'static str, output: Type) -> Result<Arc<Self>, String> {
        let view = Self::for_traffic(reference, matcher, output)?;
        if view.is_skipped.swap(false, Ordering::Relaxed) {
            view.rebuild();
        }
        Ok(view)
    }

    /// Like [`Self::new`], for a caller that looks nothing up while the configuration loads. The view stays empty if
    /// the plan is only validated.
    pub(crate) fn for_traffic(
        reference: &Arc<Reference>,
        matcher: &'static str,
        output: Type,
    ) -> Result<Arc<Self>, String> {
        if let Some(known) = reference.find_map_view(matcher, output) {
            return Ok(known);
        }
        let indexed = cache::map_index(reference, matcher, output)?;
        let is_skipped = AtomicBool::new(matches!(indexed, Indexed::Skipped));
        let (map, configured) = match indexed {
            Indexed::Shared(map) => (Map::clone(&map), Some(map)),
            Indexed::Own(map) => (map, None),
            Indexed::Skipped => (Map::new(matcher)?, None),
        };

        let view = Arc::new(Self {
            matcher,
            output,
            reference: Arc::clone(reference),
            current: ArcSwap::from_pointee(map),
            configured: Mutex::new(configured),
            is_skipped,
            capitals: OnceLock::new(),
        });
        reference.attach(&view, true);
        Ok(view)
    }

    fn apply(&self, map: &mut Map, edits: &[Edit]) {
        for edit in edits {
            match edit {
                Edit::Put(entry) => {
                    if map.put(entry, self.output).is_err() {
                        // The new content fails to parse, so the old content must not match any longer.
                        map.remove(entry);
                    }
                }
                Edit::Remove(entry) => map.remove(entry),
            }
        }
    }

    /// Derives the current map from the `configured` one. Returns `None` if there are too many edits.
    fn derive(&self, configured: &Map) -> Option<Map> {
        let limit = max_derived_edits(std::slice::from_ref(&self.reference));
        let edits = self.reference.edits_since_load(limit)?;
        let mut map = configured.clone();
        self.apply(&mut map, &edits);
        Some(map)
    }

    /// Returns the value of the key that matches the sample.
    #[inline]
    pub fn value(&self, sample: &Sample<'_>) -> Result<Option<Sample<'static>>, MatchError> {
        Ok(self.current.load().find(sample)?.map(Sample::into_owned))
    }

    /// Indexes the literal keys that have capitals, and sets `flag` once there are any.
    pub(crate) fn index_capitals(&self, flag: &Arc<Flag>) {
        let lists = std::slice::from_ref(&self.reference);
        if let Some(capitals) = self.capitals.get_or_init(|| Capitals::new(lists, self.matcher, true)) {
            capitals.is_needed.add_follower(flag);
        }
    }

    pub(crate) fn has_capitals(&self) -> bool {
        self.capitals
            .get()
            .is_some_and(|capitals| capitals.as_ref().is_some_and(|capitals| !capitals.is_empty()))
    }

    /// Returns a text that finds an entry which matches `normal`, if need be without case, but does not match `sent`.
    pub(crate) fn new_match<'a>(&self, normal: Sample<'a>, sent: &Sample<'_>) -> Option<Sample<'a>> {
        let map = self.current.load();
        // The caller's own lookup reports an error.
        let is_new = |sample: &Sample<'_>| map.index.finds_new_entry(sample, sent).unwrap_or(true);
        if is_new(&normal) {
            return Some(normal);
        }
        let key = self.capitals.get()?.as_ref()?.find(&normal)?;
        Some(Sample::owned(raw::bytes(&key).into_owned())).filter(is_new)
    }
}

impl fmt::Debug for MapView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MapView").field(&self.matcher).finish()
    }
}

impl View for MapView {
    fn check(&self, key: &str, value: Option<&str>) -> Result<(), String> {
        check_key(self.matcher, key)?;
        if let Some(value) = value {
            Map::read(&raw::bytes(value), self.output)?;
        }
        Ok(())
    }

    fn update(&self, _: &Reference, edits: &[Edit]) {
        let mut map = Map::clone(&self.current.load());
        self.apply(&mut map, edits);
        self.current.store(Arc::new(map));
    }

    fn rebuild(&self) {
        let mut configured = self.configured.lock();
        if let Some(map) = configured.as_deref().and_then(|configured| self.derive(configured)) {
            drop_when_unused(self.current.swap(Arc::new(map)));
            return;
        }

        *configured = None;
        let Ok(mut map) = Map::new(self.matcher) else { return };
        for entry in self.reference.versions().entries() {
            // An entry that fails to parse is omitted.
            let _ = map.put(entry, self.output);
        }
        drop_when_unused(self.current.swap(Arc::new(map)));
    }

    fn find(&self, text: &str) -> Option<String> {
        let index = if matches!(self.matcher, "str" | "beg" | "ip") { "tree" } else { "list" };
        let head = format!("type={}, case=sensitive", self.matcher);
        let id = match self.current.load().entry(&Sample::str(&raw::bytes(text))) {
            Ok(id) => id,
            Err(error) => return Some(format!("{head}, error=\"{error}\"")),
        };
        let versions = self.reference.versions();
        Some(match id.and_then(|id| versions.entry(id)) {
            None => format!("{head}, found=no"),
            Some(entry) => {
                let value = entry.value.as_deref().unwrap_or_default();
                format!(
                    "{head}, found=yes, idx={index}, key=\"{}\", value=\"{value}\", type=\"str\"",
                    entry.key
                )
            }
        })
    }

    fn as_map(self: Arc<Self>, matcher: &str, output: Type) -> Option<Arc<MapView>> {
        (self.matcher == matcher && self.output == output).then_some(self)
    }

    fn is_ordered(&self) -> bool {
        !matches!(self.matcher, "str" | "beg" | "ip")
    }
}

/// The patterns of one or more lists, compiled for one ACL.
pub struct AclView {
    matcher: &'static str,
    options: matcher::Options,
    references: Vec<Arc<Reference>>,
    /// The configured patterns, unless they are indexed.
    set: Option<Arc<PatternSet>>,
    current: ArcSwap<Matcher>,
    /// The index of the configured entries, until most of them have been replaced. The lock also serialises updates,
    /// because several lists may change concurrently.
    configured: Mutex<Option<Arc<Index<()>>>>,
}

/// The configured patterns of lists that have no index. All ACLs with the same lists and flags share them.
pub(super) struct PatternSet {
    patterns: Arc<Matcher>,
    /// The addresses of the host names at load time, so that runtime edits do not depend on DNS.
    hosts: Hosts,
}

impl PatternSet {
    /// Returns `None` if the lists are valid, and the plan is only validated.
    fn find_or_compile(
        references: &[Arc<Reference>],
        matcher: &str,
        options: matcher::Options,
    ) -> Result<Option<Arc<Self>>, String> {
        let build = || -> Result<Self, String> {
            let hosts = resolve_hosts(references, matcher, options)?;
            let patterns = Arc::new(compile_lists(references, matcher, options, &hosts)?);
            Ok(Self { patterns, hosts })
        };
        Ok(match cache::acl_set(references, matcher, options, build)? {
            Indexed::Shared(set) => Some(set),
            Indexed::Own(set) => Some(Arc::new(set)),
            Indexed::Skipped => None,
        })
    }
}

/// Maximum size of a small pattern set, which is recompiled after each change instead of being
/// updated incrementally.
pub(crate) const MAX_SMALL_SET: usize = 64;

/// Returns the number of edits up to which applying them to the index of the configured entries is worthwhile. That
/// many edits cannot turn the lists into a small set.
fn max_derived_edits(references: &[Arc<Reference>]) -> usize {
    let count: usize = references.iter().map(|reference| reference.configured().count()).sum();
    count.saturating_sub(MAX_SMALL_SET) / 2
}

/// Combines a list's index and an entry's ID into an ID that is unique across lists.
pub(super) fn combined_id(list: usize, id: u64) -> u64 {
    (list as u64) << 48 | id
}

impl fmt::Debug for AclView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AclView").field(&**self.current.load()).finish()
    }
}

impl AclView {
    /// Compiles the lists' patterns for the given match method.
    ///
    /// # Errors
    /// Fails if a pattern is invalid.
    pub(crate) fn new(
        references: Vec<Arc<Reference>>,
        matcher: &'static str,
        options: matcher::Options,
    ) -> Result<Arc<Self>, String> {
        let indexed = if cache::has_acl_set(&references, matcher, options) {
            None
        } else {
            cache::acl_index(
                &references,
                matcher,
                options.ignore_case,
                || can_index(&references, matcher, options),
                || index(&references, matcher, options),
            )
        };
        let set = match indexed {
            Some(_) => None,
            None => PatternSet::find_or_compile(&references, matcher, options)?,
        };

        let mut configured = None;
        let patterns = match (indexed, &set) {
            (Some(Indexed::Shared(index)), _) => {
                configured = Some(Arc::clone(&index));
                Arc::new(Matcher::Many(Index::clone(&index)))
            }
            (Some(Indexed::Own(index)), _) => Arc::new(Matcher::Many(index)),
            (None, Some(set)) => Arc::clone(&set.patterns),
            (Some(Indexed::Skipped), _) | (None, None) => {
                Arc::new(compile(matcher, &[], options, &Hosts::default())?)
            }
        };

        let current = ArcSwap::new(patterns);
        let configured = Mutex::new(configured);
        let view = Arc::new(Self { matcher, options, references, set, current, configured });
        for reference in &view.references {
            reference.attach(&view, false);
        }
        Ok(view)
    }

    /// Derives the current index from the `configured` one. Returns `None` if there are too many edits.
    fn derive(&self, configured: &Index<()>) -> Option<Index<()>> {
        let mut limit = max_derived_edits(&self.references);
        let mut index = configured.clone();
        for (list_index, reference) in self.references.iter().enumerate() {
            let edits = reference.edits_since_load(limit)?;
            limit -= edits.len();
            apply_to_index(&mut index, list_index, &edits);
        }
        Some(index)
    }

    /// Returns the addresses of the host names. Lists that can be indexed have none.
    fn hosts(&self) -> &Hosts {
        static NO_HOSTS: LazyLock<Hosts> = LazyLock::new(Hosts::default);
        self.set.as_ref().map_or(&*NO_HOSTS, |set| &set.hosts)
    }

    pub(crate) fn method(&self) -> &'static str {
        self.matcher
    }

    /// Returns the match method, unless it ignores case.
    pub(crate) fn case_sensitive_matcher(&self) -> Option<&'static str> {
        (!self.options.ignore_case).then_some(self.matcher)
    }

    pub(crate) fn references(&self) -> &[Arc<Reference>] {
        &self.references
    }

    /// Returns the current compiled patterns.
    #[inline]
    pub fn patterns(&self) -> Guard<Arc<Matcher>> {
        self.current.load()
    }
}

/// Returns the patterns of an ACL's lists.
///
/// Locks one list at a time, because an ACL can name a file twice, and two ACLs can name files in opposite orders.
fn all_keys(references: &[Arc<Reference>]) -> Vec<Arc<str>> {
    let mut keys = Vec::new();
    for reference in references {
        let versions = reference.versions();
        keys.extend(versions.entries().map(|entry| Arc::clone(&entry.key)));
    }
    keys
}

/// Validates an ACL's address patterns, and resolves the host names among them.
fn resolve_hosts(
    references: &[Arc<Reference>],
    matcher: &str,
    options: matcher::Options,
) -> Result<Hosts, String> {
    if matcher != "ip" {
        return Ok(Hosts::default());
    }
    let keys = all_keys(references);
    let patterns: Vec<&str> = keys.iter().map(|key| &**key).collect();
    Hosts::resolve(&patterns, options.resolve)
}

/// Compiles the patterns of an ACL's lists into a set that cannot be updated.
fn compile_lists(
    references: &[Arc<Reference>],
    matcher: &str,
    options: matcher::Options,
    hosts: &Hosts,
) -> Result<Matcher, String> {
    let keys = all_keys(references);
    let patterns: Vec<&str> = keys.iter().map(|key| &**key).collect();
    compile(matcher, &patterns, options, hosts)
}

/// Compiles patterns like [`Matcher::compile`], but takes the addresses of host names from `hosts`.
fn compile(
    matcher: &str,
    patterns: &[&str],
    options: matcher::Options,
    hosts: &Hosts,
) -> Result<Matcher, String> {
    if matcher == "ip" {
        return Ok(Matcher::Ip(Networks::new(patterns, hosts)));
    }
    Matcher::compile(matcher, patterns, options)
}

/// Returns an empty index for the lists, or `None` if they have few patterns or integers. An integer may depend on an
/// operator before it, as in `gt 5`.
fn empty_index(references: &[Arc<Reference>], matcher: &str, options: matcher::Options) -> Option<Index<()>> {
    let mut count = 0;
    for reference in references {
        count += reference.versions().entries().take(MAX_SMALL_SET + 1).count();
    }
    if matcher == "int" || count <= MAX_SMALL_SET {
        return None;
    }
    Index::new(matcher, options.ignore_case)
}

/// The index of only the longest of an ACL's lists. ACLs that combine one file with different patterns share it.
struct PartialIndex {
    /// The position of that list.
    position: usize,
    index: Indexed<Index<()>>,
}

impl PartialIndex {
    /// Returns `None` if the index `empty` cannot parse one of the list's patterns.
    fn new(
        empty: &Index<()>,
        references: &[Arc<Reference>],
        matcher: &str,
        options: matcher::Options,
    ) -> Option<Self> {
        let (position, list) =
            references.iter().enumerate().max_by_key(|(_, list)| list.versions().count())?;
        let build = || with_list(empty.clone(), position, list);
        let index =
            cache::list_index(list, position, matcher, options.ignore_case, || accepts(empty, list), build)?;
        Some(Self { position, index })
    }
}

/// Returns whether [`with_list`] would succeed.
fn accepts(index: &Index<()>, list: &Reference) -> bool {
    list.versions().entries().all(|entry| index.check(&entry.key).is_ok())
}

/// Adds the patterns of the `list` at `position` to an ACL's index. Returns `None` if one cannot be parsed.
fn with_list(mut index: Index<()>, position: usize, list: &Reference) -> Option<Index<()>> {
    for entry in list.versions().entries() {
        index.put(&entry.key, combined_id(position, entry.id), ()).ok()?;
    }
    Some(index)
}

/// Returns whether [`index`] would succeed.
fn can_index(references: &[Arc<Reference>], matcher: &str, options: matcher::Options) -> bool {
    let Some(empty) = empty_index(references, matcher, options) else { return false };
    let Some(partial) = PartialIndex::new(&empty, references, matcher, options) else { return false };
    references
        .iter()
        .enumerate()
        .all(|(position, list)| position == partial.position || accepts(&empty, list))
}

/// Applies the edits of the list at `list_index` to an ACL's index.
fn apply_to_index(index: &mut Index<()>, list_index: usize, edits: &[Edit]) {
    for edit in edits {
        match edit {
            Edit::Put(entry) => {
                // An entry that fails to parse is omitted.
                let _ = index.put(&entry.key, combined_id(list_index, entry.id), ());
            }
            Edit::Remove(entry) => index.remove(&entry.key, combined_id(list_index, entry.id)),
        }
    }
}

/// Builds an index that can be updated one pattern at a time. Returns `None` if [`empty_index`] does, or if the index
/// cannot parse a pattern, such as a host name.
fn index(references: &[Arc<Reference>], matcher: &str, options: matcher::Options) -> Option<Index<()>> {
    let empty = empty_index(references, matcher, options)?;
    let partial = PartialIndex::new(&empty, references, matcher, options)?;
    let mut index = match partial.index {
        Indexed::Shared(index) => Index::clone(&index),
        Indexed::Own(index) => index,
        // A script has edited another list of a plan that is only validated.
        Indexed::Skipped => with_list(empty, partial.position, references.get(partial.position)?)?,
    };
    for (position, list) in references.iter().enumerate() {
        if position != partial.position {
            index = with_list(index, position, list)?;
        }
    }
    Some(index)
}

impl View for AclView {
    fn acl_method(&self) -> Option<&str> {
        Some(self.matcher)
    }

    fn check(&self, key: &str, _: Option<&str>) -> Result<(), String> {
        check_key(self.matcher, key)
    }

    fn update(&self, list: &Reference, edits: &[Edit]) {
        let writing = self.configured.lock();
        let current = Arc::clone(&self.current.load());
        let Matcher::Many(index) = &*current else {
            drop(writing);
            self.rebuild();
            return;
        };
        let mut index = index.clone();
        drop(current);

        for (list_index, reference) in self.references.iter().enumerate() {
            if std::ptr::eq(&**reference, list) {
                apply_to_index(&mut index, list_index, edits);
            }
        }
        self.current.store(Arc::new(Matcher::Many(index)));
    }

    fn rebuild(&self) {
        let mut configured = self.configured.lock();
        let derived = configured.as_deref().and_then(|configured| self.derive(configured));
        if derived.is_none() {
            *configured = None;
        }

        let patterns = match derived.or_else(|| index(&self.references, self.matcher, self.options)) {
            Some(index) => Ok(Matcher::Many(index)),
            None => compile_lists(&self.references, self.matcher, self.options, self.hosts()),
        };
        // Compiling is not expected to fail, because every entry was validated when it was added.
        if let Ok(matcher) = patterns {
            let old = self.current.swap(Arc::new(matcher));
            if matches!(*old, Matcher::Many(_)) {
                drop_when_unused(old);
            }
        }
    }

    fn find(&self, text: &str) -> Option<String> {
        let ignore_case = self.options.ignore_case;
        let index =
            if matches!(self.matcher, "str" | "beg" | "ip") && !ignore_case { "tree" } else { "list" };
        let case = if ignore_case { "insensitive" } else { "sensitive" };
        let head = format!("type={}, case={case}", self.matcher);

        let text = raw::bytes(text);
        let sample = Sample::str(&text);
        // A large set has an index, which yields the combined ID of the match. A small set is scanned.
        let index_result = match &**self.current.load() {
            Matcher::Many(index) => {
                Some(index.find(&sample).map(|found| found.map(|(match_id, ())| match_id)))
            }
            _ => None,
        };

        for (list, reference) in self.references.iter().enumerate() {
            let versions = reference.versions();
            let found = match index_result {
                // A match in another list yields an ID that is out of this list's range, and thus no entry.
                Some(result) => result.map(|match_id| {
                    let entry = versions.entry(match_id?.checked_sub(combined_id(list, 0))?)?;
                    Some(&*entry.key)
                }),
                None => best_match(
                    versions.entries().map(|entry| (&*entry.key, &*entry.key)),
                    self.matcher,
                    ignore_case,
                    self.hosts(),
                    &sample,
                ),
            };
            match found {
                Ok(Some(pattern)) => {
                    return Some(format!("{head}, match=yes, idx={index}, pattern=\"{pattern}\""));
                }
                Ok(None) => {}
                Err(error) => return Some(format!("{head}, error=\"{error}\"")),
            }
        }
        Some(format!("{head}, match=no"))
    }
}

/// Returns the matching entry. If several match, the longest prefix or most specific network wins; for
/// other match methods, the first in list order. Scans linearly, so it is only for runtime API commands.
fn best_match<'a, T>(
    entries: impl Iterator<Item = (&'a str, T)>,
    matcher: &str,
    ignore_case: bool,
    hosts: &Hosts,
    sample: &Sample<'_>,
) -> Result<Option<T>, MatchError> {
    let options = matcher::Options { ignore_case, resolve: false };
    let mut best: Option<(usize, T)> = None;
    for (key, entry) in entries {
        let Ok(compiled) = compile(matcher, &[key], options, hosts) else { continue };
        if !compiled.matches(sample.clone())? {
            continue;
        }
        let rank = match matcher {
            "beg" => key.len(),
            "ip" => key.split_once('/').map_or(128, |(_, bits)| bits.parse().unwrap_or(0)),
            _ => return Ok(Some(entry)),
        };
        if best.as_ref().is_none_or(|(best_rank, _)| rank > *best_rank) {
            best = Some((rank, entry));
        }
    }
    Ok(best.map(|(_, entry)| entry))
}

/// Checks that the key is a valid pattern for the match method.
fn check_key(matcher: &str, key: &str) -> Result<(), String> {
    let matcher = if matcher == "regm" { "reg" } else { matcher };
    let options = matcher::Options { ignore_case: false, resolve: false };
    Matcher::compile(matcher, &[key], options).map(|_| ()).map_err(|reason| match matcher {
        "int" | "len" => format!("'{key}' is not a number."),
        "ip" => format!("'{key}' is not a valid IPv4 or IPv6 address."),
        _ => format!("{reason}."),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::model::Place;
    use proptest::prelude::*;

    const MATCHERS: &[&str] = &["str", "beg", "end", "sub", "dir", "dom", "reg", "ip", "int"];

    fn list() -> Arc<Reference> {
        Arc::new(Reference::new(Some("a.map"), "", Place { file: "a.cfg".into(), line: 1 }))
    }

    #[test]
    fn acl_can_name_a_list_twice() {
        for size in [1, MAX_SMALL_SET + 1] {
            let list = list();
            list.versions().fill((0..size).map(|number| (number.to_string(), None)));
            let lists = vec![Arc::clone(&list), Arc::clone(&list)];
            let view = AclView::new(lists, "str", matcher::Options::default()).unwrap();
            assert!(view.patterns().matches(Sample::str(b"0")).unwrap());

            list.change(|versions| versions.delete("0")).unwrap();
            assert!(!view.patterns().matches(Sample::str(b"0")).unwrap());
        }
    }

    #[test]
    fn acls_share_a_list_without_an_index_and_follow_its_edits() {
        let references = crate::base::pattern::References::default();
        let read = || Ok(crate::base::pattern::ListFile::patterns(&["80".to_owned(), "443".to_owned()]));
        let (list, _) = references.load_file("ports", &Place::default(), read).unwrap();
        let compile = || AclView::new(vec![Arc::clone(&list)], "int", matcher::Options::default()).unwrap();
        let views = [compile(), compile()];
        assert!(Arc::ptr_eq(&views[0].patterns(), &views[1].patterns()));

        list.change(|versions| versions.delete("80")).unwrap();
        for view in views.iter().chain([&compile()]) {
            assert!(!view.patterns().matches(Sample::str(b"80")).unwrap());
            assert!(view.patterns().matches(Sample::str(b"443")).unwrap());
        }
    }

    #[test]
    fn edits_keep_the_loaded_addresses_and_resolve_nothing() {
        let list = list();
        list.versions().fill(["localhost", "010.0.0.1", "192.0.2.1"].map(|key| (key.to_owned(), None)));
        let options = matcher::Options { ignore_case: false, resolve: true };
        let view = AclView::new(vec![Arc::clone(&list)], "ip", options).unwrap();
        let holds = |address: &str| view.patterns().matches(Sample::str(address.as_bytes())).unwrap();

        // Simulate a DNS failure: a name with a NUL byte fails to resolve, without sending a query.
        list.change(|versions| versions.add(None, "host\0", None, "acl")).unwrap();
        list.change(|versions| versions.add(None, "192.0.2.2", None, "acl")).unwrap();
        list.change(|versions| versions.delete("192.0.2.1")).unwrap();
        assert!(holds("192.0.2.2"));
        assert!(!holds("192.0.2.1"));
        assert!(holds("127.0.0.1"));
        assert!(holds("8.0.0.1"));
        assert!(view.find("127.0.0.1").unwrap().ends_with("pattern=\"localhost\""));

        list.change(|versions| versions.delete("localhost")).unwrap();
        assert!(!holds("127.0.0.1"));
    }

    /// Generates random edits of a pattern list. The keys are digit strings, which every match method
    /// accepts.
    fn edits() -> impl Strategy<Value = Vec<(u8, String, String)>> {
        proptest::collection::vec((0..4_u8, "[12]{1,3}", "[a-d]"), 0..30)
    }

    proptest! {
        #[test]
        #[ignore = "runs with ./tests/run --all"]
        fn incremental_updates_match_a_full_rebuild(
            edits in edits(), texts in proptest::collection::vec("[12./]{1,8}", 1..8), many: bool,
        ) {
            let lines = list();
            let list = list();
            if many {
                let more = (0..MAX_SMALL_SET).map(|number| (format!("9{number}"), Some("v".to_owned())));
                list.versions().fill(more);
            }
            let maps = |list: &Arc<Reference>| -> Vec<_> {
                MATCHERS.iter().filter_map(|matcher| MapView::new(list, matcher, Type::Str).ok()).collect()
            };
            let acls = |list: &Arc<Reference>| -> Vec<_> {
                let options = matcher::Options { ignore_case: true, resolve: false };
                let lists = vec![Arc::clone(list), Arc::clone(&lines)];
                MATCHERS.iter().filter_map(|matcher| AclView::new(lists.clone(), matcher, options).ok()).collect()
            };
            let changed_maps = maps(&list);
            let changed_acls = acls(&list);
            for (operation, key, value) in edits {
                let _ = list.change(|versions| match operation {
                    0 => versions.set(&key, &value),
                    1 => versions.delete(&key),
                    _ => versions.add(None, &key, Some(&value), "map"),
                });
            }
            let rebuilt = self::list();
            rebuilt.inherit(list.versions().clone());
            for text in &texts {
                let sample = Sample::str(text.as_bytes());
                for (changed, read) in changed_maps.iter().zip(maps(&rebuilt)) {
                    prop_assert_eq!(changed.value(&sample), read.value(&sample), "{} {}", read.matcher, text);
                }
                for (changed, read) in changed_acls.iter().zip(acls(&rebuilt)) {
                    let holds = |view: &AclView| view.patterns().matches(sample.clone());
                    prop_assert_eq!(holds(changed), holds(&read), "{} {}", read.matcher, text);
                    let patterns: Vec<_> =
                        list.versions().entries().map(|entry| entry.key.to_string()).collect();
                    let patterns: Vec<_> = patterns.iter().map(String::as_str).collect();
                    let plain = Matcher::compile(read.matcher, &patterns, read.options).unwrap();
                    prop_assert_eq!(holds(&read), plain.matches(sample.clone()), "{} {}", read.matcher, text);
                }
            }
        }
    }
}
