//! Finds what rules and scripts have written in a worker without a cluster, which keeps no record of it.
//!
//! Such a worker does not record who has changed a value. All variables therefore count as written, and so do the edits
//! of each list that the configuration can write.

use super::Override;
use crate::base::pattern::Reference;
use crate::model::plan::Plan;
use haproxy_cfg_parser::model::{ActionArg, Config, Proxy};
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::raw::list::without_prefix;
use lb_overrides::Key;
use std::collections::HashSet;

/// The lists that rules or scripts can write.
pub(super) struct WritableLists {
    files: HashSet<String>,
    /// A script can write any list.
    has_scripts: bool,
}

impl WritableLists {
    pub(super) fn new(config: &Config) -> Self {
        let mut files = HashSet::new();
        for rule in config.proxies.iter().flat_map(Proxy::rules) {
            if matches!(rule.action.name, "add-acl" | "del-acl" | "set-map" | "del-map")
                && let Some(ActionArg::Str(file)) = rule.action.args.first()
            {
                files.insert(without_prefix(&raw::text(file)).to_owned());
            }
        }
        let script = config.uses.first(|word| matches!(word.name, "lua-load" | "lua-load-per-thread"));
        Self { files, has_scripts: script.is_some() }
    }

    pub(super) fn contains(&self, list: &Reference) -> bool {
        self.has_scripts || list.file.as_ref().is_some_and(|file| self.files.contains(without_prefix(file)))
    }
}

impl Plan {
    /// Returns the keys that rules or scripts may have written. Each comes with whether the write has created it. The
    /// active plan must be locked.
    pub fn written_keys(&self) -> Vec<(Key, bool)> {
        let writable = WritableLists::new(&self.config);
        let mut keys = Vec::new();
        for list in self.references.iter().filter(|list| list.is_edited() && writable.contains(list)) {
            for key in list.runtime_edits().into_keys() {
                keys.push((Key::entry(self.key_name(list), &key), list.file_values(&key).is_empty()));
            }
        }

        for item in self.variable_overrides() {
            if let Override::Permanent(change) = item {
                keys.extend(Key::of(&change).map(|key| (key, false)));
            }
        }
        keys
    }
}
