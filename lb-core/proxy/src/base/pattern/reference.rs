//! Pattern lists of ACLs and maps, which the runtime API can modify (management guide 9.3). A list is loaded
//! from a file or written on an `acl` line.
//!
//! Expressions that name the same file share one list. Each expression uses a [`View`], a lookup structure
//! compiled from the list. A change replaces that structure atomically, so requests read it without locking.
//! A map lookup returns a copy of the value, because the next change may free the original.
//!
//! A list can have several versions (`prepare map`), but lookups use only the current one. Rebuilding a
//! lookup structure takes time proportional to the size of the list. It is therefore best to send many
//! changes in one command.
//!
//! The items named `former_*`, and `position`, reproduce how lb 0.3 and earlier numbered and hashed the lists. They are
//! still needed because a cluster's log may contain edits from those releases, which identify a list in that way.

use super::cache::{FileSource, ListCache};
use super::overlay::{self, Line, Reread, Values};
use super::versions::{Edit, ListEvent, PendingChanges, Versions};
use super::view::{MapView, View};
use super::{ContentHash, ListFile};
use crate::base::sample::Type;
use haproxy_cfg_parser::model;
use haproxy_cfg_parser::raw::list;
use lb_overrides::Order;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};

type LoadVersions = Box<dyn FnOnce() -> Mutex<Versions> + Send>;

/// A pattern list, as shown by `show acl` and `show map`.
pub struct Reference {
    /// Source file; `None` for the inline patterns of an `acl` line.
    pub file: Option<String>,
    /// Sample expression of the `acl` line, for inline patterns.
    title: String,
    pub(crate) place: model::Place,
    /// Cache of `Plan::list_hash`.
    pub(crate) owner: OnceLock<u64>,
    /// Cache of `Plan::key_name`, for an inline list.
    pub(crate) key_name: OnceLock<String>,
    id: AtomicU32,
    /// The ID that the ACL's `-u` flag sets.
    fixed_id: OnceLock<u32>,
    /// The list's first use according to lb 0.3, or `None` if that release does not create the list.
    former_place: Mutex<Option<model::Place>>,
    /// The list's ID according to lb 0.3, which ignores `-u`.
    position: Mutex<Option<u32>>,
    /// The `content_hash` according to lb 0.3, if it can differ.
    pub(crate) former_hash: OnceLock<u64>,
    /// Whether the list belongs to an ACL without patterns, files or `-u`, for which lb 0.6 creates none.
    is_bare: bool,
    is_map: AtomicBool,
    is_acl: AtomicBool,
    is_unused: AtomicBool,
    /// Hash of the entries as loaded from the configuration.
    content_hash: AtomicU64,
    /// Whether the runtime API has modified the list.
    edited: AtomicBool,
    /// Whether a reload has given the list the entries of its predecessor.
    is_inherited: AtomicBool,
    reread: Mutex<Reread>,
    /// Set if the list was loaded through the [`ListCache`].
    pub(super) source: Option<FileSource>,
    /// The configured entries, which are recorded before the first edit.
    configured: OnceLock<Versions>,
    /// Cache of [`Self::loaded`].
    loaded: OnceLock<Arc<[Line]>>,
    /// Serialises writers. Held until a change has been applied to every compiled form (view) of the list.
    write_lock: Mutex<()>,
    /// Lazy, because validation needs no entries of a file that it has checked before.
    versions: LazyLock<Mutex<Versions>, LoadVersions>,
    views: Mutex<Vec<Weak<dyn View>>>,
    observers: Mutex<Vec<Weak<ListObserver>>>,
    marked_keys: Mutex<HashMap<String, bool>>,
}

impl fmt::Debug for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reference").field("file", &self.file).field("title", &self.title).finish()
    }
}

/// A function that records a change to a list's current version. It must not access the list.
pub type ListObserver = dyn Fn(ListEvent) + Send + Sync;

impl Reference {
    /// Reports all further changes to `observer`, until it is dropped.
    pub fn observe(&self, observer: Weak<ListObserver>) {
        self.versions().record_events();
        let mut observers = self.observers.lock();
        observers.retain(|known| known.strong_count() > 0);
        observers.push(observer);
    }

    /// Creates an empty list. `title` is the sample expression of the `acl` line.
    pub(super) fn new(file: Option<&str>, title: &str, place: model::Place) -> Self {
        let empty: LoadVersions = Box::new(Mutex::default);
        Self {
            file: file.map(str::to_owned),
            title: title.to_owned(),
            former_place: Mutex::new(Some(place.clone())),
            place,
            owner: OnceLock::new(),
            key_name: OnceLock::new(),
            id: AtomicU32::new(0),
            fixed_id: OnceLock::new(),
            position: Mutex::default(),
            former_hash: OnceLock::new(),
            is_bare: false,
            is_map: AtomicBool::new(false),
            is_acl: AtomicBool::new(false),
            is_unused: AtomicBool::new(false),
            content_hash: AtomicU64::new(0),
            edited: AtomicBool::new(false),
            is_inherited: AtomicBool::new(false),
            reread: Mutex::default(),
            source: None,
            configured: OnceLock::new(),
            loaded: OnceLock::new(),
            write_lock: Mutex::new(()),
            versions: LazyLock::new(empty),
            views: Mutex::default(),
            observers: Mutex::default(),
            marked_keys: Mutex::default(),
        }
    }

    /// Returns the numeric ID used by runtime API commands.
    pub fn id(&self) -> u32 {
        self.id.load(Ordering::Relaxed)
    }

    fn fixed_id(&self) -> Option<u32> {
        self.fixed_id.get().copied()
    }

    /// Marks the list as one that lb 0.3 would not have created, so that it takes no ID in that release's numbering. A
    /// later use through [`References::file`] removes the mark.
    pub(crate) fn forget_former_use(&self) {
        *self.former_place.lock() = None;
    }

    pub(crate) fn has_former_use(&self) -> bool {
        self.former_place.lock().is_some()
    }

    pub(crate) fn position(&self) -> Option<u32> {
        *self.position.lock()
    }

    /// Returns the name by which a `Change` refers to the list: its file name, `#u<id>` with `-u` or without a
    /// position, or else `#<position>`. Clusters store these names, so their meaning must never change.
    pub fn stored_name(&self) -> String {
        if let Some(file) = &self.file {
            return file.clone();
        }
        match (self.fixed_id(), self.position()) {
            (None, Some(position)) => format!("#{position}"),
            _ => format!("#u{}", self.id()),
        }
    }

    /// Returns the name by which runtime commands refer to the list: its file name, or else `#<id>`.
    pub fn name(&self) -> String {
        self.file.clone().unwrap_or_else(|| format!("#{}", self.id()))
    }

    /// Returns whether the list is used as a map.
    pub fn is_map(&self) -> bool {
        self.is_map.load(Ordering::Relaxed)
    }

    /// Returns whether the list is used by an ACL.
    pub fn is_acl(&self) -> bool {
        self.is_acl.load(Ordering::Relaxed)
    }

    /// Returns whether the ACL that has loaded the file ignores the spaces at the end of its lines.
    pub fn trims_line_ends(&self) -> bool {
        let views = self.all_views();
        views.iter().find_map(|view| view.acl_method()).is_some_and(list::is_scalar)
    }

    /// Returns whether only ACLs that no rule uses refer to the list.
    pub(crate) fn is_unused(&self) -> bool {
        self.is_unused.load(Ordering::Relaxed)
    }

    /// Locks the list's versioned entries for reading.
    pub fn versions(&self) -> MutexGuard<'_, Versions> {
        self.versions.lock()
    }

    /// Locks the keys that `model::written` has marked, each with whether its first write created it.
    pub(crate) fn marked_keys(&self) -> MutexGuard<'_, HashMap<String, bool>> {
        self.marked_keys.lock()
    }

    /// Describes the list's origin and versions in the format of `show map` and `show acl`.
    pub fn describe(&self) -> String {
        let model::Place { file, line, .. } = &self.place;
        let versions = self.versions();
        let numbers = format!(
            "curr_ver={} next_ver={} entry_cnt={}",
            versions.current(),
            versions.next(),
            versions.count()
        );
        let id = self.id();
        match &self.file {
            Some(name) => {
                let kind = if self.is_map() { "map" } else { "acl" };
                format!(
                    "{id} ({name}) pattern loaded from file '{name}' used by {kind} at file '{file}' line {line}. {numbers}"
                )
            }
            None => format!("{id} () acl '{}' file '{file}' line {line}. {numbers}", self.title),
        }
    }

    /// Checks that the entry is valid for every map and ACL that uses this list.
    ///
    /// # Errors
    /// Returns the reason why the key or value is invalid.
    pub fn check(&self, key: &str, value: Option<&str>) -> Result<(), String> {
        self.all_views().iter().try_for_each(|view| view.check(key, value))
    }

    /// Matches the text against each map and ACL that uses this list, and formats the results for `get map`
    /// and `get acl`.
    pub fn find(&self, text: &str) -> Vec<String> {
        self.all_views().iter().filter_map(|view| view.find(text)).collect()
    }

    /// Applies a change to the list and updates the compiled patterns of every map and ACL that uses it.
    ///
    /// # Errors
    /// Returns the reason why the change was rejected.
    pub fn change<T>(&self, change: impl FnOnce(&mut Versions) -> Result<T, String>) -> Result<T, String> {
        let _writing = self.write_lock.lock();
        // Record the configured entries before the first edit.
        self.configured();

        let mut versions = self.versions();
        let result = change(&mut versions);
        let pending = versions.take_pending();
        let events = versions.take_events();
        drop(versions);

        if result.is_ok() {
            self.edited.store(true, Ordering::Relaxed);
        }
        if !events.is_empty() {
            self.notify_observers(&events);
        }
        match pending {
            PendingChanges::Edits(edits) if edits.is_empty() => {}
            PendingChanges::Edits(edits) => {
                for view in &self.all_views() {
                    view.update(self, &edits);
                }
            }
            PendingChanges::All => self.rebuild_views(),
        }
        result
    }

    fn notify_observers(&self, events: &[ListEvent]) {
        let observers: Vec<_> = self.observers.lock().iter().filter_map(Weak::upgrade).collect();
        for event in events {
            for observer in &observers {
                observer(*event);
            }
        }
    }

    fn rebuild_views(&self) {
        for view in &self.all_views() {
            view.rebuild();
        }
    }

    /// Returns whether the runtime API has modified the list.
    pub fn is_edited(&self) -> bool {
        self.edited.load(Ordering::Relaxed)
    }

    /// Returns the configured entries, and records them on the first call. [`Self::versions`] must not be locked.
    pub(crate) fn configured(&self) -> &Versions {
        self.configured.get_or_init(|| self.versions().clone())
    }

    fn has_configured_keys(&self, keys: &[String]) -> bool {
        let current = self.versions();
        let versions = self.configured.get().unwrap_or(&*current);
        versions.entries().map(|entry| &*entry.key).eq(keys.iter().map(String::as_str))
    }

    /// Returns true only if no edit has begun.
    pub(super) fn is_as_configured(&self) -> bool {
        self.configured.get().is_none()
    }

    /// Returns the edits that turn the configured entries into the current ones, or `None` if there are more than `limit`.
    pub(super) fn edits_since_load(&self, limit: usize) -> Option<Vec<Edit>> {
        match self.configured.get() {
            Some(configured) => self.versions().edits_since(configured, limit),
            None => Some(Vec::new()),
        }
    }

    /// Returns whether the entries have no values, as in the file of an ACL.
    pub(crate) fn has_one_column(&self) -> bool {
        if self.is_as_configured() && self.source.as_ref().is_some_and(|source| source.is_map) {
            return false;
        }
        // All entries of a file have the same number of columns.
        self.versions().entries().next().is_some_and(|entry| entry.value.is_none())
    }

    /// Returns the keys and values of the configured entries. [`Self::versions`] must not be locked.
    pub fn loaded(&self) -> &Arc<[Line]> {
        self.loaded.get_or_init(|| self.configured().lines().into())
    }

    /// Returns the values that the file has for `key`. [`Self::versions`] must not be locked.
    pub(crate) fn file_values(&self, key: &str) -> Values {
        let reread = self.reread.lock().keys.get(key).cloned();
        reread.unwrap_or_else(|| match self.configured.get() {
            Some(configured) => configured.values_of(key),
            None => self.versions().values_of(key),
        })
    }

    /// Records the values that the file on the disk has for `key`, while its content has the hash `content`.
    pub(crate) fn set_file_values(&self, content: u64, key: String, mut values: Values) {
        let mut seen = HashSet::new();
        values.retain(|value| seen.insert(value.clone()));
        let mut reread = self.reread.lock();
        reread.content = Some(content);
        reread.keys.insert(key, values);
    }

    /// Locks what [`Self::set_file_values`] has recorded.
    pub(crate) fn reread(&self) -> MutexGuard<'_, Reread> {
        self.reread.lock()
    }

    pub(crate) fn is_inherited(&self) -> bool {
        self.is_inherited.load(Ordering::Relaxed)
    }

    /// Returns whether the current entries or their order differ from the configured ones.
    pub(crate) fn differs_from_file(&self) -> bool {
        let lines = self.is_edited().then(|| self.versions().lines());
        lines.is_some_and(|lines| lines[..] != self.loaded()[..])
    }

    /// Returns whether the current entries have `order`.
    pub(crate) fn is_arranged(&self, order: &Order) -> bool {
        let lines = self.versions().lines();
        lb_overrides::arrange(self.loaded(), &lines, order).is_sorted()
    }

    /// Returns whether this is a map in which the first of several matching keys wins.
    pub(crate) fn is_ordered(&self) -> bool {
        self.all_views().iter().any(|view| view.is_ordered())
    }

    /// Returns the keys that differ from the configured entries, with their values. A deleted key has none.
    pub fn runtime_edits(&self) -> BTreeMap<String, Values> {
        if !self.is_edited() {
            return BTreeMap::new();
        }
        let live = self.versions().lines();
        overlay::edits(self.loaded(), &live)
    }

    /// Returns the values that identify this pattern list across reloads: its file name, the sample
    /// expression of its `acl` line (for inline patterns), and the hash of its content as first loaded.
    pub(crate) fn origin(&self) -> (Option<&str>, &str, u64) {
        (self.file.as_deref(), &self.title, self.content_hash.load(Ordering::Relaxed))
    }

    /// Replaces this list's entries with `versions`, those of the same list in the previous configuration, so
    /// that runtime API changes survive a reload.
    pub(crate) fn inherit(&self, mut versions: Versions) {
        if !self.observers.lock().is_empty() {
            versions.record_events();
        }
        let _writing = self.write_lock.lock();

        // Record the configured entries before they are replaced.
        self.configured();
        *self.versions() = versions;
        self.is_inherited.store(true, Ordering::Relaxed);
        self.edited.store(true, Ordering::Relaxed);
        self.rebuild_views();
    }

    fn store_content_hash(&self) {
        let hash = if self.is_bare {
            // An upgrade must not move the edits of an ACL that has the same owner and only files to this list.
            let mut hasher = ContentHash::default();
            hasher.add("", None);
            for entry in self.versions().entries() {
                hasher.add(&entry.key, entry.value.as_deref());
            }
            hasher.finish()
        } else {
            self.versions().content_hash()
        };
        self.content_hash.store(hash, Ordering::Relaxed);
    }

    fn all_views(&self) -> Vec<Arc<dyn View>> {
        self.views.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the lookup structure already compiled from this map for `matcher` and `output`, if there is
    /// one.
    pub(super) fn find_map_view(&self, matcher: &str, output: Type) -> Option<Arc<MapView>> {
        self.all_views().into_iter().find_map(|view| view.as_map(matcher, output))
    }

    /// Registers `view`, a compiled form of this pattern list used by a map or ACL, so that it is updated
    /// when the list changes.
    pub(crate) fn attach(&self, view: &Arc<impl View + 'static>, is_map: bool) {
        let flag = if is_map { &self.is_map } else { &self.is_acl };
        flag.store(true, Ordering::Relaxed);
        let weak: Weak<dyn View> = Arc::downgrade(view) as Weak<dyn View>;
        let mut views = self.views.lock();
        // Validation drops the view of each backend, and `find_map_view` would visit them all.
        if views.len() == views.capacity() {
            views.retain(|view| view.strong_count() > 0);
        }
        views.push(weak);
    }
}

/// Registry of pattern lists, filled while the configuration is compiled.
#[derive(Debug, Default)]
pub struct References {
    all: Mutex<Vec<Arc<Reference>>>,
    /// The lists of files, by their names without `file@` or `opt@`. A list keeps the spelling of its first use.
    files: Mutex<HashMap<String, Arc<Reference>>>,
    /// For each configuration line, the pattern lists written inline on it, as indices into `all`.
    lines: Mutex<HashMap<model::Place, Vec<usize>>>,
    fixed_ids: Mutex<HashSet<u32>>,
    /// The lists of the running plan, which are reused and never added to `all`.
    running: Vec<Arc<Reference>>,
    pub(crate) cache: Arc<ListCache>,
}

impl References {
    pub(crate) fn with_cache(cache: ListCache) -> Self {
        Self { cache: Arc::new(cache), ..Self::default() }
    }

    /// Creates a registry that reuses the `lists` of the running plan, so that their edits reach an added backend.
    pub(crate) fn sharing(lists: &[Arc<Reference>]) -> Self {
        Self { running: lists.iter().filter(|list| !list.is_unused()).cloned().collect(), ..Self::default() }
    }

    fn running_file(&self, name: &str) -> Option<Arc<Reference>> {
        self.running.iter().find(|list| list.file.as_deref().map(list::without_prefix) == Some(name)).cloned()
    }

    /// Returns the shared pattern list of the file `name`. On first use, calls `read` to load the patterns
    /// and, for a map file, their values.
    ///
    /// # Errors
    /// Propagates the error from `read`.
    pub fn file(
        &self,
        name: &str,
        place: &model::Place,
        read: impl FnOnce() -> Result<Vec<(String, Option<String>)>, String>,
    ) -> Result<Arc<Reference>, String> {
        self.find_or_add_file(name, place, || {
            let reference = Reference::new(Some(name), "", place.clone());
            reference.versions().fill(read()?);
            Ok(reference)
        })
    }

    /// Like [`Self::file`], but reuses the entries if the file is unchanged. On first use, also returns any warning about
    /// the entries.
    pub(crate) fn load_file(
        &self,
        name: &str,
        place: &model::Place,
        read: impl FnOnce() -> Result<ListFile, String>,
    ) -> Result<(Arc<Reference>, Option<String>), String> {
        let mut warning = None;
        let reference = self.find_or_add_file(name, place, || {
            let file = self.cache.load(name, read()?);
            warning = file.warning;
            let entries = file.entries;
            let load: LoadVersions = Box::new(move || Mutex::new(Versions::from_base(entries())));
            let empty = Reference::new(Some(name), "", place.clone());
            Ok(Reference { source: Some(file.source), versions: LazyLock::new(load), ..empty })
        })?;
        Ok((reference, warning))
    }

    fn find_or_add_file(
        &self,
        name: &str,
        place: &model::Place,
        load: impl FnOnce() -> Result<Reference, String>,
    ) -> Result<Arc<Reference>, String> {
        let name = list::without_prefix(name);
        if let Some(running) = self.running_file(name) {
            return Ok(running);
        }
        let mut files = self.files.lock();
        if let Some(existing) = files.get(name) {
            existing.former_place.lock().get_or_insert_with(|| place.clone());
            return Ok(Arc::clone(existing));
        }
        let reference = Arc::new(load()?);
        files.insert(name.to_owned(), Arc::clone(&reference));
        self.all.lock().push(Arc::clone(&reference));
        Ok(reference)
    }

    /// Returns the pattern list loaded from the file `name`, if any expression uses that file.
    pub fn find(&self, name: &str) -> Option<Arc<Reference>> {
        let name = list::without_prefix(name);
        self.running_file(name).or_else(|| self.files.lock().get(name).cloned())
    }

    /// Returns the list that holds an `acl` line's inline patterns, creating it on first use. One line may be
    /// compiled several times, for example for request rules and for response rules. All those copies share
    /// the list.
    pub(crate) fn line(&self, title: &str, place: &model::Place, patterns: &[String]) -> Arc<Reference> {
        self.inline_list(title, place, patterns, false)
    }

    /// Like [`Self::line`], for an ACL without patterns, files or `-u`. Its list takes no position.
    pub(crate) fn bare_line(&self, title: &str, place: &model::Place) -> Arc<Reference> {
        let list = self.inline_list(title, place, &[], true);
        list.forget_former_use();
        list
    }

    fn inline_list(
        &self,
        title: &str,
        place: &model::Place,
        patterns: &[String],
        is_bare: bool,
    ) -> Arc<Reference> {
        let mut all = self.all.lock();
        let mut lines = self.lines.lock();
        let indexes = lines.entry(place.clone()).or_default();
        let is_same = |existing: &&Arc<Reference>| {
            existing.title == title && existing.is_bare == is_bare && existing.has_configured_keys(patterns)
        };
        let running = self.running.iter().filter(|list| list.file.is_none() && list.place == *place);
        let known = indexes.iter().filter_map(|index| all.get(*index)).chain(running).find(is_same);
        if let Some(existing) = known {
            return Arc::clone(existing);
        }

        indexes.push(all.len());
        let reference = Arc::new(Reference { is_bare, ..Reference::new(None, title, place.clone()) });
        reference.versions().fill(patterns.iter().map(|pattern| (pattern.clone(), None)));
        all.push(Arc::clone(&reference));
        reference
    }

    /// Returns whether the configuration line at `place` has a list of inline patterns.
    pub(crate) fn has_line(&self, place: &model::Place) -> bool {
        self.lines.lock().contains_key(place)
    }

    /// Calls `compile`, and marks the lists that it adds as unused. They take no position, and change no other list's.
    pub(crate) fn add_unused(&self, compile: impl FnOnce()) {
        let former_places: Vec<_> =
            self.all.lock().iter().map(|list| list.former_place.lock().clone()).collect();
        compile();

        for (index, list) in self.all.lock().iter().enumerate() {
            list.is_unused.store(index >= former_places.len(), Ordering::Relaxed);
            *list.former_place.lock() = former_places.get(index).cloned().flatten();
        }
    }

    /// Gives `list` the ID of an ACL's `-u` flag.
    pub(crate) fn fix_id(&self, list: &Reference, id: u32) -> Result<(), String> {
        if list.fixed_id.get() == Some(&id) {
            return Ok(());
        }
        if !self.fixed_ids.lock().insert(id) {
            return Err(format!("'-u {id}' : the id is already used"));
        }
        list.fixed_id.set(id).map_err(|_| format!("'-u {id}' : an identical ACL on this line has another id"))
    }

    /// Assigns IDs to the pattern lists without `-u`, in order of first use in the configuration, and
    /// returns all lists in the order of their IDs.
    pub(crate) fn finish(&self) -> Vec<Arc<Reference>> {
        self.cache.finish();
        let mut all = self.all.lock().clone();
        all.sort_by(|one, other| one.place.cmp(&other.place));
        let fixed = self.fixed_ids.lock();
        let mut free = (0..u32::MAX).filter(|id| !fixed.contains(id));
        for reference in &all {
            let id = match reference.fixed_id() {
                Some(id) => id,
                None => free.next().unwrap_or(u32::MAX),
            };
            reference.id.store(id, Ordering::Relaxed);
            // Only a running plan needs the hash, which would require the entries.
            if !self.cache.is_validating {
                reference.store_content_hash();
            }
        }

        // Stored edits name a list by the ID that lb 0.3 gave it.
        let mut former: Vec<_> = all.iter().filter(|reference| reference.has_former_use()).collect();
        former.sort_by_cached_key(|reference| reference.former_place.lock().clone());
        for (reference, position) in former.into_iter().zip(0..) {
            *reference.position.lock() = Some(position);
        }

        all.sort_by_key(|reference| reference.id());
        all
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::sync::atomic::AtomicUsize;

    /// Mock subscriber to a pattern list. Counts the edits and rebuilds it receives.
    #[derive(Default)]
    struct CountingView {
        edits: AtomicUsize,
        rebuilds: AtomicUsize,
    }

    impl View for CountingView {
        fn check(&self, _: &str, _: Option<&str>) -> Result<(), String> {
            Ok(())
        }
        fn update(&self, _: &Reference, edits: &[Edit]) {
            self.edits.fetch_add(edits.len(), Ordering::Relaxed);
        }
        fn rebuild(&self) {
            self.rebuilds.fetch_add(1, Ordering::Relaxed);
        }
        fn find(&self, _: &str) -> Option<String> {
            None
        }
    }

    #[test]
    fn views_get_single_edits_and_one_rebuild_per_commit() {
        let place = model::Place { file: "a.cfg".into(), line: 1 };
        let list = Reference::new(Some("a.map"), "", place);
        list.versions().fill((0..100).map(|number| (format!("k{number}"), Some("v".to_owned()))));
        let view = Arc::new(CountingView::default());
        list.attach(&view, true);
        let seen = || (view.edits.load(Ordering::Relaxed), view.rebuilds.load(Ordering::Relaxed));
        list.change(|versions| versions.set("k7", "w")).unwrap();
        list.change(|versions| versions.add(None, "new", Some("v"), "map")).unwrap();
        list.change(|versions| versions.delete("k8")).unwrap();
        assert!(list.change(|versions| versions.delete("k8")).is_err());
        assert_eq!(seen(), (3, 0));
        list.change(|versions| {
            versions.prepare(1);
            Ok(())
        })
        .unwrap();
        for number in 0..100 {
            list.change(|versions| versions.add(Some(1), &format!("n{number}"), Some("v"), "map")).unwrap();
        }
        assert_eq!(seen(), (3, 0), "a prepared version does not affect lookups");
        list.change(|versions| versions.commit(1)).unwrap();
        assert_eq!(seen(), (3, 1));
    }
}
