//! Finds what a *part* of the configuration, such as a ruleset or a proxy, depends on. A reload keeps derived state,
//! such as an admitted connection or a cached response, only while the dependencies of its part are unchanged.
//!
//! The search ignores syntax: every string in the part, called a *word*, is looked up as the name of an ACL, list,
//! table, section, file and variable. For example, `http-request deny if blocked` depends on the ACL `blocked`, and on
//! the contents of any file that this ACL reads. A false match only discards state, and a new keyword needs no support
//! here.

use super::inputs::base_name;
use super::{Plan, keeps_changes};
use crate::base::pattern::Reference;
use haproxy_cfg_parser::model::{Acl, Proxy, ServerLine, Timeouts};
use haproxy_cfg_parser::pinned::{self, Pinned};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The dependencies of one part.
#[derive(Debug, Default)]
pub struct Dependencies {
    /// A hash of the part and of the configured values that it reads. The hash is *pinned*: it uses a fixed encoding,
    /// and so is the same in every process.
    pub hash: u64,
    /// A hash of `hash` and of runtime state, such as the identity of each stick table that the part uses. Values from
    /// different processes cannot be compared.
    pub state: u64,
    /// The strings in the part and in its ACLs.
    pub words: BTreeSet<String>,
}

impl Dependencies {
    /// Returns the dependencies of `part` within `proxy` alone: the hashes omit lists, tables and other sections.
    pub fn in_section(proxy: &Proxy, part: &dyn Pinned) -> Self {
        let (hashes, words) = follow_acls(proxy, part);
        let hash = pinned::hash(&hashes);
        Self { hash, state: hash, words }
    }

    /// Returns the words, and any arguments in parentheses within them. The parser leaves a module's arguments as text,
    /// so a word such as `%[src,map(a.map)]` also names `a.map`.
    fn names(&self) -> impl Iterator<Item = &str> {
        let inner = self.words.iter().flat_map(|word| word.split(['(', ')']).skip(1));
        let arguments = inner.flat_map(|list| list.split(',')).map(|name| name.trim_matches(['"', '\'']));
        self.words.iter().map(String::as_str).chain(arguments)
    }

    /// Returns whether the part calls a script. The inputs of a script are unknown.
    pub fn has_script(&self) -> bool {
        self.words.iter().any(|word| word.contains("lua."))
    }
}

/// Returns the hashes and the strings of `part`, and of the ACLs that it names directly or through other ACLs.
fn follow_acls(proxy: &Proxy, part: &dyn Pinned) -> (Vec<u64>, BTreeSet<String>) {
    let (hash, mut words) = pinned::hash_and_words(part);
    let mut hashes = vec![hash];
    let mut unvisited: HashMap<&str, Vec<&Acl>> = HashMap::new();
    for acl in &proxy.acls {
        unvisited.entry(&acl.name).or_default().push(acl);
    }

    let mut pending: Vec<String> = words.iter().cloned().collect();
    while let Some(word) = pending.pop() {
        let Some(acls) = unvisited.remove(word.trim_start_matches('!')) else { continue };
        let (acl_hash, acl_words) = pinned::hash_and_words(&acls);
        hashes.push(acl_hash);
        for acl_word in acl_words {
            if words.insert(acl_word.clone()) {
                pending.push(acl_word);
            }
        }
    }
    (hashes, words)
}

/// A plan's lists, tables and environment by name.
pub struct DependencyIndex<'a> {
    plan: &'a Plan,
    /// The maps and ACL pattern lists, by the [`base_name`] of their file or, without a file, by their expression.
    lists: HashMap<&'a str, Vec<&'a Reference>>,
    /// The memory address of each stick table.
    tables: HashMap<&'a str, usize>,
    environment: HashMap<&'a str, &'a str>,
    /// A hash of all files that the plan has read.
    all_files_hash: u64,
}

impl<'a> DependencyIndex<'a> {
    pub fn new(plan: &'a Plan) -> Self {
        let mut lists: HashMap<_, Vec<_>> = HashMap::new();
        // Skip unedited inline lists. Their patterns are written in a rule, so the hash of that rule covers them.
        for list in plan.references.iter().filter(|list| list.file.is_some() || list.is_edited()) {
            let (file, expression, _) = list.origin();
            lists.entry(base_name(file.unwrap_or(expression))).or_default().push(&**list);
        }

        // A table is identified by its memory address. Editing a `stick-table` line allocates a new table, while open
        // connections keep using the old one.
        let tables = plan.tables.all().iter().map(|table| (&table.spec.name[..], Arc::as_ptr(table).addr()));
        let environment = plan.config.environment.iter().map(|(name, value)| (&name[..], &value[..]));
        let all_files_hash = plan.inputs.hash_of_all();
        Self { plan, lists, tables: tables.collect(), environment: environment.collect(), all_files_hash }
    }

    /// Returns the dependencies of `part`, which belongs to `proxy`.
    pub fn of(&self, proxy: &Proxy, part: &dyn Pinned) -> Dependencies {
        // A script's inputs are unknown, so use the plan's generation, which changes with every reload.
        self.with_script_inputs(proxy, part, self.plan.generation)
    }

    /// Returns the files of the lists that `dependencies` may name.
    pub fn list_files(&self, dependencies: &Dependencies) -> BTreeSet<String> {
        let lists = dependencies.names().filter_map(|name| self.lists.get(base_name(name))).flatten();
        lists.filter_map(|list| list.file.clone()).collect()
    }

    /// Returns the stick tables that `dependencies` may name, and that of `proxy`, which is the default.
    pub fn table_names(&self, proxy: &Proxy, dependencies: &Dependencies) -> BTreeSet<String> {
        let names = dependencies.names().chain([proxy.name.as_str()]);
        names.filter(|name| self.tables.contains_key(*name)).map(str::to_owned).collect()
    }

    /// Returns the dependencies of `part`. If it calls a script, the caller's `script_inputs` is hashed in place of
    /// the script's unknown inputs.
    fn with_script_inputs(&self, proxy: &Proxy, part: &dyn Pinned, script_inputs: u64) -> Dependencies {
        let (mut config_hashes, words) = follow_acls(proxy, part);
        let mut runtime_hashes = Vec::new();
        for word in words.iter().chain([&proxy.name]) {
            self.add_hashes_for_name(word, &mut config_hashes, &mut runtime_hashes);
        }

        let reads_variables = words.iter().any(|word| word.contains("proc."));
        if reads_variables {
            config_hashes.push(self.plan.variables.config_hash);
        }
        let mut dependencies = Dependencies { hash: pinned::hash(&config_hashes), state: 0, words };
        if dependencies.has_script() {
            runtime_hashes.push(script_inputs);
        }

        // With `reload-state file`, every reload can change what a variable holds.
        if reads_variables && !keeps_changes(&self.plan.config) {
            runtime_hashes.push(self.plan.generation);
        }
        dependencies.state = pinned::hash(&(dependencies.hash, runtime_hashes));
        dependencies
    }

    /// Adds a hash for each object that `word` may name: to `config_hashes` for its definition, and to
    /// `runtime_hashes` for its runtime state.
    fn add_hashes_for_name(&self, word: &str, config_hashes: &mut Vec<u64>, runtime_hashes: &mut Vec<u64>) {
        match self.lists.get(base_name(word)) {
            Some(lists) => {
                for list in lists {
                    if list.file.is_some() {
                        let (_, _, content_hash) = list.origin();
                        config_hashes.push(content_hash);
                    }
                    // An edited list also depends on its file's modification time, because rewriting the file discards the
                    // runtime edits even if the contents are the same.
                    if list.is_edited() {
                        runtime_hashes
                            .push(list.file.as_ref().map_or(0, |file| self.plan.inputs.stamp(file)));
                    }
                }
            }
            None => config_hashes.extend(self.plan.inputs.hashes(word)),
        }

        if let Some(&address) = self.tables.get(word) {
            runtime_hashes.push(address as u64);
        }
        if let Some(value) = self.environment.get(word) {
            config_hashes.push(pinned::hash(value));
        }
        if !word.is_empty()
            && let Some(section) = self.plan.config.digests.by_name.get(word)
        {
            config_hashes.push(section.hash);
            config_hashes.extend(section.paths.iter().flat_map(|path| self.plan.inputs.hashes(path)));
        }
    }

    /// Returns the dependencies of what `proxy` does to requests and responses, and of where it sends them. A setting
    /// counts unless it is known to be irrelevant. A script is assumed to depend on all files that the plan has read, so
    /// that a reload without any change keeps the derived state.
    pub fn of_message_handling(&self, proxy: &Proxy) -> Dependencies {
        let addresses: Vec<_> = proxy.servers.iter().map(|line: &Arc<ServerLine>| &line.address).collect();
        // Clear the settings that cannot affect a message. `follow_acls` adds the ACLs that are actually used.
        let mut relevant = proxy.clone();
        relevant.binds.clear();
        relevant.servers.clear();
        relevant.acls.clear();
        relevant.maxconn = None;
        relevant.fullconn = None;
        relevant.timeouts = Timeouts::default();
        relevant.checks = Default::default();
        relevant.logs.clear();
        relevant.log_format = None;
        self.with_script_inputs(proxy, &(&relevant, addresses), self.all_files_hash)
    }
}
