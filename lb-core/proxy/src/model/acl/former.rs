//! Records how versions up to 0.3 read each pattern list.
//!
//! An edit that such a version stores in a cluster identifies its list by position and by a hash of the configured
//! entries. Both must be reproduced where the same configuration now gives other lists or entries.

use crate::base::pattern::{ContentHash, Reference};
use crate::model::plan::Context;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::AclTest;
use haproxy_cfg_parser::raw;

/// The part of each line that version 0.3 stored, which depended on the first ACL or map that named the file.
#[derive(Clone, Copy)]
pub(crate) enum Columns {
    Line,
    Key,
    KeyAndValue,
}

/// Returns the patterns that version 0.3 read for an ACL with a space before a converter, such as `path, lower /a`. That
/// version took all words after the fetch as patterns. Returns `None` for any other ACL.
fn split_patterns<'a>(test: &AclTest, context: &Context<'a>) -> Option<&'a [String]> {
    let mut split_acls = context.config.modules.split_acls.iter();
    let found = split_acls.find(|(place, text, words)| {
        *place == test.expr.place && *text == test.expr.text && words.ends_with(&test.patterns)
    });
    found.map(|(_, _, words)| words.as_slice())
}

/// Returns whether version 0.3 had a list for the ACL `test`, which has no patterns now, such as `ssl_fc, not`.
pub(super) fn had_patterns(test: &AclTest, context: &Context<'_>) -> bool {
    split_patterns(test, context).is_some()
}

/// Records how version 0.3 read the inline patterns of the ACL `test`, if that differs from `list`.
pub(super) fn record_inline(list: &Reference, test: &AclTest, context: &Context<'_>) {
    if let Some(patterns) = split_patterns(test, context) {
        let mut hasher = ContentHash::default();
        for pattern in patterns {
            hasher.add(pattern, None);
        }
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

/// Records the hash that version 0.3 computed for the file of `list`, on cluster nodes only. That version did not
/// decode the file, and ended lines only at LF.
pub(crate) fn hash_file(list: &Reference, columns: Columns, context: &Context<'_>) {
    if context.config.cluster.is_none() || list.former_hash.get().is_some() {
        return;
    }
    let Some(name) = list.file.as_deref() else { return };
    let path = match name.split_once('@') {
        Some(("virt", _)) => return,
        Some(("opt" | "file", path)) => path,
        _ => name,
    };
    let Ok(content) = context.file(ByteString::from(path).as_path()) else { return };
    let hash =
        context.references.cache.former_hash(&content, columns as u8, || hash_content(&content, columns));
    list.former_hash.get_or_init(|| hash);
}

fn hash_content(content: &[u8], columns: Columns) -> u64 {
    let mut hasher = ContentHash::default();
    for line in raw::text(raw::without_mark(content)).split('\n') {
        let line = match columns {
            Columns::KeyAndValue => line.trim_ascii(),
            _ => line.trim_start_matches([' ', '\t']).trim_end_matches('\r'),
        };
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let entry = match columns {
            Columns::Line => {
                hasher.add(line, None);
                continue;
            }
            Columns::Key => raw::list::key_and_value(line).0.trim_ascii(),
            Columns::KeyAndValue => line,
        };
        let (key, value) = entry.split_once(|c: char| c.is_ascii_whitespace()).unwrap_or((entry, ""));
        hasher.add(key, Some(value.trim_ascii()));
    }
    hasher.finish()
}
