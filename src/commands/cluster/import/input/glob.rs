//! Finds the files that an `include` pattern names, like glob(3) with `GLOB_BRACE`.

use crate::sys;
use std::path::{Path, PathBuf};

/// Maximum number of alternatives of a pattern, and of paths that one of its components matches.
const MAX_MATCHES: usize = 4096;

/// Expands braces, such as `{a,b/{c,d}}`, in order.
pub(super) fn alternatives(pattern: &str) -> Result<Vec<String>, String> {
    let mut done = Vec::new();
    let mut pending = vec![pattern.to_owned()];
    while let Some(pattern) = pending.pop() {
        match first_braces(&pattern) {
            Some((before, choices, after)) => {
                pending.extend(choices.iter().rev().map(|choice| format!("{before}{choice}{after}")));
            }
            None => done.push(pattern),
        }
        if done.len() + pending.len() > MAX_MATCHES {
            return Err(format!("the pattern has more than {MAX_MATCHES} alternatives"));
        }
    }
    Ok(done)
}

/// Splits `pattern` into the text before its first pair of braces, their choices, and the text after them.
fn first_braces(pattern: &str) -> Option<(&str, Vec<&str>, &str)> {
    let (before, rest) = pattern.split_once('{')?;
    let mut choices = Vec::new();
    let mut start = 0;
    let mut depth = 0usize;
    for (at, c) in rest.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ',' | '}' if depth == 0 => {
                choices.push(&rest[start..at]);
                start = at + 1;
                if c == '}' {
                    return Some((before, choices, &rest[start..]));
                }
            }
            _ => {}
        }
    }
    None
}

pub(super) fn has_wildcards(pattern: &str) -> bool {
    pattern.contains(['*', '?', '['])
}

/// Returns the existing paths that match a pattern without braces, sorted. A relative pattern starts at `base`.
pub(super) fn find(base: &Path, pattern: &str) -> Result<Vec<PathBuf>, String> {
    let mut paths = vec![if pattern.starts_with('/') { PathBuf::from("/") } else { base.to_owned() }];
    for component in pattern.split('/').filter(|component| !component.is_empty()) {
        if !has_wildcards(component) {
            for path in &mut paths {
                path.push(component.replace('\\', ""));
            }
            continue;
        }

        let entries = paths.iter().flat_map(|directory| directory.read_dir()).flatten().flatten();
        let matching = entries.filter(|entry| sys::matches_file_name(component, &entry.file_name()));
        paths = matching.map(|entry| entry.path()).take(MAX_MATCHES + 1).collect();
        if paths.len() > MAX_MATCHES {
            return Err(format!("the pattern matches more than {MAX_MATCHES} files"));
        }
    }

    paths.retain(|path| path.exists());
    paths.sort_by(|one, other| one.as_os_str().cmp(other.as_os_str()));
    Ok(paths)
}
