//! Finds the frontends, sections and pattern lists that runtime commands name, without searching the whole plan.

use super::{BindSpec, Plan};
use crate::base::pattern::Reference;
use crate::model::proxy::{Frontend, Listener};
use haproxy_cfg_parser::model::Proxy;
use haproxy_cfg_parser::raw::list::without_prefix;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, OnceLock};
use xxhash_rust::xxh3::xxh3_64;

/// Positions in the vectors of a plan. Each map is built on first use, so a plan without commands has none.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    frontends: OnceLock<HashMap<String, usize>>,
    sections: OnceLock<HashMap<String, Vec<usize>>>,
    /// By the address of the listener in memory.
    binds: OnceLock<HashMap<usize, usize>>,
    list_files: OnceLock<HashMap<String, usize>>,
    list_positions: OnceLock<HashMap<u32, usize>>,
    inline_lists: OnceLock<HashMap<String, usize>>,
    section_hashes: OnceLock<Vec<u64>>,
}

/// Maps each key to the position of the first item that has it.
fn index_by<T, K: Eq + Hash>(items: &[T], key_of: impl Fn(&T) -> Option<K>) -> HashMap<K, usize> {
    let mut positions = HashMap::new();
    for (position, item) in items.iter().enumerate() {
        if let Some(key) = key_of(item) {
            positions.entry(key).or_insert(position);
        }
    }
    positions
}

impl Plan {
    /// Returns the running frontend called `name`.
    pub fn frontend_named(&self, name: &str) -> Option<&Arc<Frontend>> {
        self.frontends.get(self.frontend_position(name)?)
    }

    /// Returns the position in `frontends` of the frontend called `name`.
    pub fn frontend_position(&self, name: &str) -> Option<usize> {
        let build = || index_by(&self.frontends, |frontend| Some(frontend.name.clone()));
        self.directory.indexes.frontends.get_or_init(build).get(name).copied()
    }

    /// Returns the entry of `binds` for `listener`.
    pub fn bind_of(&self, listener: &Arc<Listener>) -> Option<&BindSpec> {
        let build = || index_by(&self.binds, |spec| Some(Arc::as_ptr(&spec.listener).addr()));
        let positions = self.directory.indexes.binds.get_or_init(build);
        self.binds.get(*positions.get(&Arc::as_ptr(listener).addr())?)
    }

    /// Returns the configuration's proxy sections called `name`, in order. A frontend and a backend may share a name.
    pub fn sections_named<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Proxy> + use<'a> {
        let all = self.directory.indexes.sections.get_or_init(|| {
            let mut all: HashMap<String, Vec<usize>> = HashMap::new();
            for (position, section) in self.config.proxies.iter().enumerate() {
                all.entry(section.name.clone()).or_default().push(position);
            }
            all
        });
        let positions = all.get(name).into_iter().flatten();
        positions.filter_map(move |position| self.config.proxies.get(*position))
    }

    /// Returns the map or ACL list that was loaded from `file`.
    pub fn list_from_file(&self, file: &str) -> Option<&Arc<Reference>> {
        self.references.get(*self.list_files().get(file)?)
    }

    /// Returns the list of the file `name`, with or without `file@` or `opt@`, as a rule or a command may spell it.
    pub fn list_named(&self, name: &str) -> Option<&Arc<Reference>> {
        let path = without_prefix(name);
        ["", "file@", "opt@"].iter().find_map(|prefix| self.list_from_file(&format!("{prefix}{path}")))
    }

    /// Returns the maps and ACL lists that have a file, in no particular order.
    pub fn lists_with_files(&self) -> impl Iterator<Item = &Arc<Reference>> {
        self.list_files().values().filter_map(move |position| self.references.get(*position))
    }

    fn list_files(&self) -> &HashMap<String, usize> {
        self.directory.indexes.list_files.get_or_init(|| index_by(&self.references, |list| list.file.clone()))
    }

    /// Returns the maps and ACL lists that have this ID.
    pub fn lists_with_id(&self, id: u32) -> impl Iterator<Item = &Arc<Reference>> {
        let first = self.references.partition_point(|list| list.id() < id);
        self.references.iter().skip(first).take_while(move |list| list.id() == id)
    }

    /// Returns the name of `list` in the keys of overrides. An inline list is named by its line and its patterns, so that
    /// no other edit of the configuration changes the name.
    pub fn key_name<'a>(&self, list: &'a Reference) -> &'a str {
        if list.file.is_none() {
            self.inline_lists();
        }
        list.file.as_ref().or(list.key_name.get()).map_or("", String::as_str)
    }

    /// Returns the inline list with this [`Self::key_name`].
    pub(crate) fn inline_list_named(&self, name: &str) -> Option<&Arc<Reference>> {
        self.references.get(*self.inline_lists().get(name)?)
    }

    fn inline_lists(&self) -> &HashMap<String, usize> {
        self.directory.indexes.inline_lists.get_or_init(|| {
            // Equal lists are numbered in order.
            let mut counts: HashMap<u64, usize> = HashMap::new();
            for list in self.references.iter().filter(|list| list.file.is_none()) {
                let hash = self.list_hash(list) ^ xxh3_64(list.origin().1.as_bytes());
                let count = counts.entry(hash).or_default();
                list.key_name.get_or_init(|| format!("#h{hash:x}.{count}"));
                *count += 1;
            }
            index_by(&self.references, |list| list.key_name.get().cloned())
        })
    }

    /// Returns the hash of each proxy section, in order, which `compute` yields on first use.
    pub(crate) fn cached_section_hashes(&self, compute: impl FnOnce() -> Vec<u64>) -> &[u64] {
        self.directory.indexes.section_hashes.get_or_init(compute)
    }

    /// Returns the list that stored edits call `#<position>`.
    pub(crate) fn list_at_position(&self, position: u32) -> Option<&Arc<Reference>> {
        let build = || index_by(&self.references, |list| list.position());
        let positions = self.directory.indexes.list_positions.get_or_init(build);
        self.references.get(*positions.get(&position)?)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::testing::plan;
    use std::sync::Arc;

    const CONFIG: &str = "\
        frontend first
            mode http
            bind 127.0.0.1:1
            acl fixed path -u 7 /a
            http-request deny if fixed || { path /b } || { path -f virt@paths }
        frontend twin
            bind 127.0.0.1:2
        backend twin\n";

    #[test]
    fn proxies_are_found_by_name() {
        let plan = plan(CONFIG, None).unwrap();
        assert_eq!(plan.frontend_named("twin").unwrap().name, "twin");
        assert!(plan.frontend_named("missing").is_none());

        let kinds: Vec<_> = plan.sections_named("twin").map(|section| section.kind.name()).collect();
        assert_eq!(kinds, ["frontend", "backend"]);
        assert_eq!(plan.sections_named("missing").count(), 0);
    }

    #[test]
    fn each_list_is_found_by_its_id_and_its_stored_name() {
        let plan = plan(CONFIG, None).unwrap();
        // The ACL with a file also has an empty list of inline patterns.
        assert_eq!(plan.references.len(), 4);
        for list in &plan.references {
            assert!(Arc::ptr_eq(plan.lists_with_id(list.id()).next().unwrap(), list));
            assert!(Arc::ptr_eq(crate::change::find_list(&plan, &list.stored_name()).unwrap(), list));
        }
        assert_eq!(plan.lists_with_id(6).count(), 0);
        assert_eq!(plan.lists_with_files().count(), 1);
    }
}
