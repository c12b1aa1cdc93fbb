//! Carries the runtime edits of pattern lists over to the plan of a reload, and holds the rest of what that plan inherits.
//!
//! A *list* is a map or the patterns of an ACL, from a file or written *inline* in a rule. If its source is unchanged, the
//! new plan *inherits* its entries. If its file has changed, the edits are *rebased*: the changed keys come from the file,
//! and all others keep their running values. An [`Overlay`] holds the old list's loaded and edited entries for that.
//!
//! All of this happens during the plan's *preparation*, after its compilation and before it carries traffic. The owner of
//! the overrides then corrects the keys for which something else is in force.

use super::Plan;
use crate::base::pattern::overlay::{KeyChange, Overlay, Reread};
use crate::base::pattern::{Reference, Versions};
use crate::model::server::ServerRecord;
use haproxy_cfg_parser::model::{Condition, Config, Place, Proxy};
use haproxy_cfg_parser::setting;
use lb_wire::change::Timer;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, HashMap, VecDeque};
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

/// The state that a plan has inherited at a reload. It is empty for the plan with which lb starts.
#[derive(Debug, Default)]
pub struct Inheritance {
    /// Whether the plan is being prepared, and so carries no traffic yet.
    pub(crate) is_preparing: bool,
    /// During preparation, the previous configuration's added and discovered servers, by backend and name.
    pub(crate) dynamic_servers: BTreeMap<(String, String), Arc<ServerRecord>>,
    /// During preparation, the servers that `del server` had removed from each backend, with hashes of their addresses.
    pub(crate) deleted_servers: HashMap<String, HashMap<String, u64>>,
    /// During preparation, the previous configuration's edited pattern files whose edits were not inherited.
    pub(crate) overlays: HashMap<String, Overlay>,
    /// The pattern files and TLS files whose runtime edits this reload has discarded.
    pub discarded_lists: Vec<String>,
    /// The servers from `add server` that this plan could not keep, as `backend/server (reason)`.
    pub(crate) removed_servers: Vec<String>,
    /// The servers, by backend and name, whose runtime changes were dropped because the name denotes another machine.
    pub(crate) reassigned_servers: Vec<(String, String)>,
    /// The previous worker's owner of the overrides. One of lb 0.8 has only `timers`.
    pub overrides: Option<lb_overrides::Inherited>,
    pub timers: Vec<Timer>,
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

    /// Carries runtime edits over to the pattern lists whose source is unchanged. A list that this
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
            if !list.is_edited() {
                inherit(list, edits);
            }
        }
    }

    /// Returns a number that differs if the file of `list` was written before it was loaded again.
    pub(crate) fn list_stamp(&self, list: &Reference) -> u64 {
        list.file.as_ref().map_or(0, |file| self.inputs.stamp(file))
    }

    /// Gives `list` the `versions` of a predecessor that was loaded with the same content and the [`Self::list_stamp`]
    /// `stamp`. If the file had gained some of those edits since, the load may have removed them, so they are rebased
    /// instead. A refresh does not read that file again.
    pub(crate) fn inherit_list(&self, list: &Reference, versions: Versions, reread: Reread, stamp: u64) {
        if reread.keys.is_empty() || stamp == self.list_stamp(list) {
            list.inherit(versions);
            *list.reread() = reread;
        }
    }

    /// Keeps the previous state of the edited list `file` for [`Self::rebase_lists`], unless it was inherited.
    pub(crate) fn save_overlay(&self, file: &str, overlay: impl FnOnce() -> Overlay) {
        if !self.list_from_file(file).is_some_and(|list| list.is_inherited()) {
            self.inheritance().overlays.insert(file.to_owned(), overlay());
        }
    }

    /// Applies the runtime edits again to the pattern files that have changed, and returns their changed keys by file.
    /// With `reports_losses`, [`Self::take_discarded_lists`] reports the files whose changes have ended an edit.
    pub(crate) fn rebase_lists(&self, reports_losses: bool) -> Vec<(String, Vec<KeyChange>)> {
        let mut overlays = std::mem::take(&mut self.inheritance().overlays);
        let mut changed = Vec::new();
        overlays.retain(|file, overlay| {
            let Some(list) = self.list_from_file(file) else { return true };
            if !keeps_changes(&self.config) || list.is_edited() {
                return true;
            }

            let (lines, changes) = overlay.rebase(list.loaded());
            // A version number that `prepare map` or `prepare acl` has allocated also counts as an edit.
            if lines[..] != list.loaded()[..] || overlay.live.next() > 0 {
                list.inherit(overlay.live.clone().with_lines(&lines));
            }
            changed.push((file.clone(), changes));
            reports_losses
        });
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

    /// Locks the record of this plan's preparation.
    pub fn inheritance(&self) -> MutexGuard<'_, Inheritance> {
        self.inheritance.lock()
    }
}
