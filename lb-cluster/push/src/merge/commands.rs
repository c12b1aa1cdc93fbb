//! The runtime edits ("commands") of one ACL or map list.
//!
//! For example, a map file has `bob user`, and `set map` changes that to `admin` in memory. A version that writes the key
//! `bob` *ends* the command, so that the file decides again.

use super::list::Entries;
use haproxy_cfg_parser::raw;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Upper bound on the bytes that the encoding adds to a key or a value.
const ITEM_OVERHEAD: usize = 8;

/// The net effect of runtime API commands, such as `add map` and `del acl`, on one list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Commands {
    /// The values of the keys that differ from the loaded file. A deleted key has an empty list, and an ACL's pattern
    /// has the value `None`.
    pub(crate) by_key: BTreeMap<String, Vec<Option<String>>>,
}

/// Commands by the name of their list.
pub(crate) type CommandsByList = BTreeMap<String, Commands>;

impl Commands {
    /// Returns an upper bound of the encoded size in bytes.
    pub(crate) fn size(&self) -> usize {
        let keys = self.by_key.keys().map(String::len);
        let values = self.by_key.values().flatten().map(|value| value.as_ref().map_or(0, String::len));
        keys.chain(values).map(|length| length + ITEM_OVERHEAD).sum()
    }

    pub(crate) fn select(&self, has_key: impl Fn(&[u8]) -> bool) -> Self {
        let mut selected = self.clone();
        selected.by_key.retain(|key, _| has_key(&raw::bytes(key)));
        selected
    }

    /// Returns whether the command for `key` gives it the values that it has in `entries`, or `None` if there is none.
    pub(crate) fn agrees(&self, key: &[u8], entries: &Entries<'_>) -> Option<bool> {
        let values = self.by_key.get(&*raw::text(key))?;
        let live = values.iter().map(|value| raw::bytes(value.as_deref().unwrap_or_default()));
        Some(live.eq(entries.get(key).into_iter().flatten().copied()))
    }

    /// Returns the commands that `entries` contradict, as lines of a list. A deleted key becomes a comment.
    pub(crate) fn describe_contradicted(&self, entries: &Entries<'_>) -> Vec<u8> {
        let mut lines = Vec::new();
        for (key, values) in &self.by_key {
            if self.agrees(&raw::bytes(key), entries) == Some(true) {
                continue;
            }
            if values.is_empty() {
                lines.push(format!("# deleted: {key}"));
            }
            lines
                .extend(values.iter().map(|value| format!("{key} {}", value.as_deref().unwrap_or_default())));
        }
        // A rule such as `http-request set-map` can store text from a client, which must not inject further lines.
        lines.retain(|line| !line.contains(['\n', '\r', '\0']));
        let text: String = lines.iter().flat_map(|line| [line.trim_ascii_end(), "\n"]).collect();
        raw::bytes(&text).into_owned()
    }
}
