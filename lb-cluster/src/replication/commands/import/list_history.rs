//! Reads the record in which a node of lb 0.8 has kept which edits of its ACL and map files were still in force.

use crate::state::{Entry, NodeId};
use lb_overrides::{Key, Site};
use lb_proxy::change::import::ChangeBase;
use lb_proxy::compile::Plan;
use lb_wire::change::PatternEdit;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The record of each file, by its path. It is stored as JSON.
#[derive(Debug, Default, Deserialize)]
pub(super) struct ListHistory(BTreeMap<String, LoadHistory>);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LoadHistory {
    current: Period,
}

/// The part of the Raft log since the node last loaded a rewritten file.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Period {
    /// The hash of the loaded content.
    hash: u64,
    /// Edits after this index are in force whatever their base.
    #[serde(rename = "since")]
    start_index: Option<u64>,
    /// Edits up to this index have ended.
    #[serde(rename = "ended")]
    discarded_up_to: u64,
    /// The file has replaced the edits up to this index that the node itself has received.
    #[serde(rename = "checked")]
    own_discarded_up_to: u64,
    /// The hashes of the content with which the period began, as 0.8 and 0.3 compute them.
    #[serde(rename = "first")]
    initial_hashes: Option<[u64; 2]>,
    /// The keys that pushes have changed.
    keys: BTreeMap<String, End>,
}

/// The point at which a push has ended the edits of one key.
#[derive(Debug, Deserialize)]
struct End {
    /// The log index of the last edit that has ended.
    index: u64,
    /// The values that a rollback has given the key instead of the file's.
    kept: Option<Vec<Option<String>>>,
}

impl ListHistory {
    /// Returns whether the edit at `index` was in force on the node `me`.
    pub(super) fn is_in_force(&self, plan: &Plan, index: u64, entry: &Entry, me: NodeId) -> bool {
        let matches_file = entry.change.matches_base(plan, entry.base);
        let period = entry.change.as_patterns().and_then(|(list, _)| self.0.get(list));
        let Some(LoadHistory { current: period }) = period else { return matches_file };

        let belongs_to_period = matches_file
            || entry.base == period.hash
            || period.initial_hashes.is_some_and(|hashes| hashes.contains(&entry.base))
            || period.start_index.is_some_and(|start| index > start);
        let has_ended =
            index <= period.discarded_up_to || (entry.id.node == me && index <= period.own_discarded_up_to);
        belongs_to_period && !has_ended
    }

    /// Returns the edits that have the effect of the `edit` at `index`, except on the keys that pushes have ended since.
    pub(super) fn without_ended_keys(
        &self,
        plan: &Plan,
        list: &str,
        index: u64,
        edit: &PatternEdit,
    ) -> Vec<PatternEdit> {
        let Some(ends) = self.0.get(list).map(|history| &history.current.keys) else {
            return vec![edit.clone()];
        };
        let mut keys: Vec<&String> = match edit {
            PatternEdit::Add { version: None, entries } => entries.iter().map(|(key, _)| key).collect(),
            PatternEdit::Set { key, .. }
            | PatternEdit::SetNth { key, .. }
            | PatternEdit::Delete { key }
            | PatternEdit::DeleteNth { key, .. } => vec![key],
            PatternEdit::Clear { .. } | PatternEdit::Commit { .. } => ends.keys().collect(),
            PatternEdit::Add { .. } | PatternEdit::Prepare { .. } => Vec::new(),
        };
        keys.retain(|key| ends.get(*key).is_some_and(|end| index <= end.index));

        let mut edits = vec![edit.clone()];
        for key in keys {
            let in_file = || plan.configured(&Key::entry(list, key)).map(|value| value.entries().to_vec());
            let values = ends.get(key).and_then(|end| end.kept.clone()).or_else(in_file).unwrap_or_default();
            // Unlike deleting and adding, `Set` keeps the entry's position in the map.
            edits.push(match &values[..] {
                [Some(value)] => PatternEdit::Set { key: key.clone(), value: value.clone() },
                _ => PatternEdit::Delete { key: key.clone() },
            });
            let entries = values.into_iter().map(|value| (key.clone(), value)).collect();
            edits.push(PatternEdit::Add { version: None, entries });
        }
        edits
    }
}
