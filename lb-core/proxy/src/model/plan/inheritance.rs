//! Carries runtime changes, above all edits of pattern lists, over to the plan of a reload, and records which ones
//! were inherited.
//!
//! A *list* is a map or the patterns of an ACL, from a file or written *inline* in a rule. Commands such as `add acl`
//! edit it in memory. A reload treats these edits in one of three ways:
//!
//! - If the list's source is unchanged, the new plan *inherits* them.
//! - If a push (a configuration change that the cluster distributes) has rewritten the file, they are *rebased*:
//!   applied again on top of the new contents. An [`Overlay`] holds the old list's loaded and edited entries for that.
//! - Otherwise they are *discarded*, and reported to the operator.
//!
//! All of this happens during the plan's *preparation*, after its compilation and before it carries traffic.

use super::Plan;
use crate::base::pattern::Reference;
use crate::base::pattern::overlay::{ChangedKeys, Overlay};
use crate::model::server::ServerRecord;
use haproxy_cfg_parser::model::{Condition, Config, Place, Proxy};
use haproxy_cfg_parser::setting;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The environment variable that supplies the default of `reload-state`.
const RELOAD_STATE_ENV: &str = "LB_RELOAD_STATE";

/// The source of the settings after a reload (`reload-state`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReloadState {
    /// A runtime change lasts until the configured value changes.
    Runtime,
    /// The configuration and the server state file decide, as in HAProxy.
    File,
}

impl ReloadState {
    /// Reads the `global` setting, or else the environment variable. Without either, the program's name decides,
    /// because tools that were written for HAProxy reload it in order to apply its files again.
    ///
    /// # Errors
    /// Fails if the variable has an unknown value. The parser has checked the setting.
    pub(crate) fn from_config(config: &Config) -> Result<Self, String> {
        let variable = || {
            config
                .environment
                .iter()
                .find(|(name, _)| name == RELOAD_STATE_ENV)
                .map(|(_, value)| value.as_str())
        };
        match config.global.get(setting::RELOAD_STATE).or_else(variable) {
            None | Some("") if config.runs_as_haproxy => Ok(Self::File),
            None | Some("" | "runtime") => Ok(Self::Runtime),
            Some("file") => Ok(Self::File),
            Some(other) => {
                Err(format!("config : {RELOAD_STATE_ENV} must be 'runtime' or 'file', not '{other}'."))
            }
        }
    }
}

/// Returns whether a reload to `config` keeps runtime changes.
pub fn keeps_changes(config: &Config) -> bool {
    config.is_refresh || ReloadState::from_config(config) != Ok(ReloadState::File)
}

/// A setting that the runtime API can change, other than those of servers. A `String` names the proxy or list.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Setting {
    GlobalMaxconn,
    ConnectionRate,
    SessionRate,
    Variables,
    FrontendMaxconn(String),
    FrontendState(String),
    Published(String),
    List(String),
}

/// The state that a plan has inherited at a reload. It is empty for the plan with which lb starts.
#[derive(Debug, Default)]
pub struct Inheritance {
    /// Whether the plan is being prepared, and so carries no traffic yet.
    pub(crate) is_preparing: bool,
    /// The settings whose runtime values were carried over.
    pub(crate) settings: HashSet<Setting>,
    /// During preparation, the previous configuration's added and discovered servers, by backend and name.
    pub(crate) dynamic_servers: BTreeMap<(String, String), Arc<ServerRecord>>,
    /// During preparation, the servers that `del server` had removed from each backend, with hashes of their addresses.
    pub(crate) deleted_servers: HashMap<String, HashMap<String, u64>>,
    /// The pattern files that have been written since the previous configuration read them.
    pub rewritten_lists: HashSet<String>,
    /// During preparation, the previous configuration's edited pattern files whose edits were not inherited.
    pub(crate) overlays: HashMap<String, Overlay>,
    /// The pattern files and TLS files whose runtime edits this reload has discarded.
    pub discarded_lists: Vec<String>,
    /// The servers from `add server` that this plan could not keep, as `backend/server (reason)`.
    pub(crate) removed_servers: Vec<String>,
    /// Opaque state that the previous process exported from its `Authority`, the engine's interface to the cluster.
    pub authority: Vec<u8>,
}

/// Identifies a pattern list across reloads, by its file, its sample expression and a hash.
pub(crate) type ListKey<'a> = (Option<&'a str>, &'a str, u64);

/// Returns the lines of `proxy` that can have inline patterns, each with a description that identifies the line
/// across reloads. The descriptions are hashed and stored, so their format must not change.
fn pattern_lines(proxy: &Proxy) -> Vec<(&Place, String)> {
    let rules = proxy.rules().map(|rule| (rule.action.name, rule.condition.as_ref()));
    let conditions = rules
        .chain(proxy.use_backend.iter().map(|rule| ("use_backend", rule.condition.as_ref())))
        .chain(proxy.use_server.iter().map(|rule| ("use-server", rule.condition.as_ref())))
        .chain(proxy.monitor_fail.iter().map(|condition| ("monitor", Some(condition))));

    let mut lines = Vec::new();
    for (action, condition) in conditions {
        let Some(Condition { place, unless, text, .. }) = condition else { continue };
        let keyword = if *unless { "unless" } else { "if" };
        lines.push((place, format!("{} {action} {keyword} {text}", proxy.name)));
    }
    for acl in &proxy.acls {
        // An `acl` line has no `if` or `unless`, which leaves two spaces.
        lines.push((&acl.test.expr.place, format!("{} acl  {}", proxy.name, acl.name)));
    }
    lines
}

impl Plan {
    /// Returns the pattern lists with their keys.
    pub(crate) fn keyed_lists(&self) -> impl Iterator<Item = (ListKey<'_>, &Arc<Reference>)> {
        self.references.iter().map(|list| {
            let (_, expression, _) = list.origin();
            let key = (list.file.as_deref(), expression, self.list_hash(list));
            (key, list)
        })
    }

    /// Returns the hash that identifies `list` across reloads. A cluster stores it, so it must not change.
    ///
    /// The hash covers the configured patterns. For an inline list it also covers the *owner*, the ACL or rule that
    /// contains the list. A runtime edit could otherwise move to another ACL that has the same patterns.
    pub fn list_hash(&self, list: &Reference) -> u64 {
        if list.file.is_none() && list.owner.get().is_none() {
            self.assign_list_owners();
        }
        let (_, _, content_hash) = list.origin();
        content_hash ^ list.owner.get().unwrap_or(&0)
    }

    /// Stores in each inline list a hash of the line to which it belongs.
    fn assign_list_owners(&self) {
        let mut owners = HashMap::new();
        // In reverse, so that a line that several proxies inherit belongs to the first of them.
        for proxy in self.config.proxies.iter().rev() {
            owners.extend(pattern_lines(proxy));
        }

        for list in self.references.iter().filter(|list| list.file.is_none()) {
            let hash = match owners.get(&list.place) {
                Some(description) => xxh3_64(description.as_bytes()),
                None => xxh3_64(list.place.line.to_string().as_bytes()),
            };
            list.owner.get_or_init(|| hash);
        }
    }

    /// Returns the modification time of each pattern file for which it is known.
    pub fn list_stamps(&self) -> HashMap<String, u64> {
        let files = self.references.iter().filter_map(|list| list.file.as_ref());
        files.map(|file| (file.clone(), self.inputs.stamp(file))).filter(|(_, stamp)| *stamp != 0).collect()
    }

    /// Records the pattern files whose modification times differ from the `previous` ones. Their contents may be the same, as
    /// after a line was appended and later deleted.
    pub(crate) fn note_rewritten_lists(&self, previous: &HashMap<String, u64>) {
        let mut stamps = self.list_stamps();
        stamps.retain(|file, stamp| previous.get(file).is_some_and(|before| before != stamp));
        self.inheritance().rewritten_lists = stamps.into_keys().collect();
    }

    /// Carries runtime edits over to the pattern lists whose source has not been rewritten. A list that this
    /// plan's scripts have already edited keeps those contents.
    ///
    /// `previous` yields each old list's key with its edits, if it has any. `inherit` applies those to a new list.
    pub(crate) fn inherit_lists<'a, T>(
        &'a self,
        previous: impl Iterator<Item = (ListKey<'a>, Option<T>)>,
        inherit: impl Fn(&Reference, T),
    ) {
        // Lists with equal keys are paired in order.
        let mut edits_by_key: HashMap<_, VecDeque<_>> = HashMap::new();
        for (key, edits) in previous {
            edits_by_key.entry(key).or_default().push_back(edits);
        }

        for (key, list) in self.keyed_lists() {
            let Some(queue) = edits_by_key.get_mut(&key) else { continue };
            let Some(Some(edits)) = queue.pop_front() else { continue };
            let is_rewritten =
                list.file.as_ref().is_some_and(|file| self.inheritance().rewritten_lists.contains(file));
            if !list.is_edited() && !is_rewritten {
                inherit(list, edits);
                self.inheritance().settings.insert(Setting::List(list.name()));
            }
        }
    }

    /// Keeps the previous state of the edited list `file` for [`Self::rebase_lists`], unless it was inherited.
    pub(crate) fn save_overlay(&self, file: &str, overlay: impl FnOnce() -> Overlay) {
        let mut inheritance = self.inheritance();
        if !inheritance.settings.contains(&Setting::List(file.to_owned())) {
            inheritance.overlays.insert(file.to_owned(), overlay());
        }
    }

    /// Applies the runtime edits again to the pattern files that a push has rewritten. If both the file and an edit
    /// have changed a key, the file takes precedence unless `edits_win`. Returns the changed keys by file.
    pub fn rebase_lists(&self, edits_win: bool) -> HashMap<String, ChangedKeys> {
        let mut overlays = std::mem::take(&mut self.inheritance().overlays);
        let mut changed = HashMap::new();
        for list in self.references.iter() {
            let Some(file) = &list.file else { continue };
            let Some(overlay) = overlays.remove(file) else { continue };
            let (lines, keys) = overlay.rebase(list.loaded(), edits_win);
            changed.insert(list.name(), keys);

            // A version number that `prepare map` or `prepare acl` has allocated also counts as an edit.
            let has_edits = lines[..] != list.loaded()[..] || overlay.live.next() > 0;
            if has_edits && keeps_changes(&self.config) && !list.is_edited() {
                list.inherit(overlay.live.with_lines(&lines));
                self.inheritance().settings.insert(Setting::List(list.name()));
            } else if has_edits {
                // The edits were not applied, so leave them for `take_discarded_lists` to report.
                overlays.insert(list.name(), overlay);
            }
        }
        self.inheritance().overlays = overlays;
        changed
    }

    /// Records the pattern files that have lost runtime edits in this plan's preparation, and returns each with its
    /// previous entries as text.
    pub fn take_discarded_lists(&self) -> BTreeMap<String, String> {
        let overlays = std::mem::take(&mut self.inheritance().overlays);
        let mut discarded = BTreeMap::new();
        for (file, overlay) in overlays {
            let list = self.references.iter().find(|list| list.file.as_ref() == Some(&file));
            let lines = list.map(|list| list.versions().lines()).unwrap_or_default();
            if !overlay.is_kept_in(&lines) {
                discarded.insert(file, overlay.text());
            }
        }
        self.inheritance().discarded_lists.extend(discarded.keys().cloned());
        discarded
    }

    /// Drops the edits that `list` has inherited, so that a cluster can replay its stored ones.
    pub fn discard_inherited_edits(&self, list: &Reference) {
        let was_inherited = self.inheritance().settings.remove(&Setting::List(list.name()));
        if was_inherited {
            list.inherit(list.configured().clone());
        }
    }

    /// Locks the record of this plan's preparation.
    pub fn inheritance(&self) -> MutexGuard<'_, Inheritance> {
        self.inheritance.lock()
    }
}
