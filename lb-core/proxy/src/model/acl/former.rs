//! Records how versions up to 0.3 read each pattern list.
//!
//! An edit that such a version stores in a cluster identifies its list by position and by a hash of the configured
//! entries. Both must be reproduced where the same configuration now gives other lists or entries.

use crate::base::pattern::{ContentHash, Reference};
use crate::model::plan::Context;
use haproxy_cfg_parser::model::AclTest;
use haproxy_cfg_parser::raw;
use std::path::Path;

/// What the first user of a file kept of each line.
#[derive(Clone, Copy)]
pub(crate) enum Columns {
    Line,
    Key,
    KeyAndValue,
}

/// Returns the former patterns of an ACL with a converter in a separate word: all words after the fetch.
fn split_patterns<'a>(test: &AclTest, context: &Context<'a>) -> Option<&'a [String]> {
    let mut known = context.config.modules.split_acls.iter();
    let found = known.find(|(place, text, words)| {
        *place == test.expr.place && *text == test.expr.text && words.ends_with(&test.patterns)
    });
    found.map(|(_, _, words)| words.as_slice())
}

/// Creates an unused list for an ACL that no longer needs one, such as `ssl_fc, not`.
pub(super) fn reserve_position(test: &AclTest, context: &Context<'_>) {
    if split_patterns(test, context).is_some() {
        context.references.line(&test.expr.text, &test.expr.place, &[]);
    }
}

pub(super) fn record_inline(list: &Reference, test: &AclTest, context: &Context<'_>) {
    if let Some(patterns) = split_patterns(test, context) {
        let mut hasher = ContentHash::default();
        patterns.iter().for_each(|pattern| hasher.add(pattern, None));
        list.former_hash.get_or_init(|| hasher.finish());
    } else if test.patterns.is_empty() && test.files.is_empty() {
        list.forget_former_use();
    }
}

/// Records the first use of a file, by the ACL `test`.
pub(super) fn record_file(list: &Reference, test: &AclTest, context: &Context<'_>) {
    if split_patterns(test, context).is_some() {
        list.forget_former_use();
    } else {
        hash_file(list, if test.map { Columns::Key } else { Columns::Line }, context);
    }
}

/// Hashes a cluster node's file without decoding it: only LF ended a line.
pub(crate) fn hash_file(list: &Reference, columns: Columns, context: &Context<'_>) {
    let is_needed = context.config.cluster.is_some() && list.former_hash.get().is_none();
    let Some(name) = list.file.as_deref().filter(|_| is_needed) else { return };
    let path = match name.split_once('@') {
        Some(("virt", _)) => return,
        Some(("opt" | "file", path)) => path,
        _ => name,
    };
    let Ok(content) = context.file(Path::new(path)) else { return };
    let mut hasher = ContentHash::default();
    for line in raw::text(raw::without_mark(&content)).split('\n') {
        let line = match columns {
            Columns::KeyAndValue => line.trim_ascii(),
            _ => line.trim_start_matches([' ', '\t']).trim_end_matches('\r'),
        };
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let kept = match columns {
            Columns::Line => {
                hasher.add(line, None);
                continue;
            }
            Columns::Key => raw::list::key_and_value(line).0.trim_ascii(),
            Columns::KeyAndValue => line,
        };
        let (key, value) = kept.split_once(|c: char| c.is_ascii_whitespace()).unwrap_or((kept, ""));
        hasher.add(key, Some(value.trim_ascii()));
    }
    list.former_hash.get_or_init(|| hasher.finish());
}
