//! Decodes files with one entry per line, in the encodings and with the line ends that editors produce.

use super::invisible::Invisible;
use crate::file::{self, TextError};
use crate::world::World;
use std::io;
use std::path::Path;

/// Returns the text of a file with LF line ends and without byte order marks. Invalid UTF-8 is encoded as described
/// in [`super`].
///
/// # Errors
/// Fails like [`file::text`], and if it is ambiguous where a comment ends.
pub fn decode(file: &[u8]) -> Result<String, TextError> {
    let text = super::text(&file::text(file)?).into_owned();
    if !text.contains('\r') && !text.contains('\u{feff}') {
        return Ok(text);
    }

    let has_lf = text.contains('\n');
    let mut decoded = String::with_capacity(text.len());
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        // A file that was converted to Windows line ends twice has CR CR LF.
        let terminated = line.strip_suffix('\n').map(|line| line.trim_end_matches('\r'));
        let start = decoded.len();
        for part in terminated.unwrap_or(line).split('\r') {
            // Concatenated files have byte order marks after the first line too.
            decoded.push_str(part.trim_start_matches('\u{feff}'));
            decoded.push('\n');
        }

        let parts = decoded.get(start..).unwrap_or_default();
        if has_lf && parts.trim_start_matches([' ', '\t']).starts_with('#') && entries(parts).next().is_some()
        {
            return Err(TextError::CrInComment(number));
        }
        if terminated.is_none() {
            decoded.pop();
        }
    }
    Ok(decoded)
}

/// Like [`decode`], for code that compares or rewrites the file. Invalid UTF-8 stays as it is.
///
/// # Errors
/// Fails like [`decode`].
pub fn decode_bytes(file: &[u8]) -> Result<Vec<u8>, TextError> {
    Ok(super::bytes(&decode(file)?).into_owned())
}

/// Reads a file and applies [`decode`].
///
/// # Errors
/// Fails if the file cannot be read or decoded.
pub fn read(world: &dyn World, path: &Path) -> io::Result<String> {
    Ok(decode(&world.read(path)?)?)
}

/// Returns the numbered lines of a decoded file, without blank lines, comments and indentation.
pub fn entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().map(|line| line.trim_start_matches([' ', '\t']));
    (1..).zip(lines).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Returns whether the patterns of a match method are addresses or numbers. Unlike a text, those do not include the
/// spaces at the end of their line.
pub fn is_scalar(method: &str) -> bool {
    matches!(method, "ip" | "int" | "len" | "bin")
}

/// Splits an entry of a map file into its key and value.
pub fn key_and_value(entry: &str) -> (&str, &str) {
    entry.split_once([' ', '\t']).map_or((entry, ""), |(key, value)| (key, value.trim_ascii()))
}

/// Returns the name of an ACL or map file without `file@` or `opt@`. Names with equal results denote the same list.
pub fn without_prefix(name: &str) -> &str {
    name.strip_prefix("opt@").or_else(|| name.strip_prefix("file@")).unwrap_or(name)
}

/// Reads and decodes an ACL or map file. `name` may have the prefix `file@`, `opt@` (the file may be missing)
/// or `virt@` (there is no file).
///
/// # Errors
/// Propagates the error from `read` or [`decode`].
pub fn read_patterns(name: &str, read: impl FnOnce(&str) -> io::Result<Vec<u8>>) -> io::Result<String> {
    let content = match name.split_once('@') {
        Some(("virt", _)) => Vec::new(),
        Some(("opt", path)) => match read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result?,
        },
        Some(("file", path)) => read(path)?,
        _ => read(name)?,
    };
    Ok(match String::from_utf8(content) {
        // Most large files need no decoding, and so no copy.
        Ok(text) if text.is_ascii() && !text.contains('\0') && !text.contains('\r') => text,
        Ok(text) => decode(text.as_bytes())?,
        Err(error) => decode(error.as_bytes())?,
    })
}

/// Returns a warning if some numbered `patterns` of the file `name` include text that is probably not meant to
/// be matched.
pub fn suspicious<'a>(name: &str, patterns: impl Iterator<Item = (usize, &'a str)>) -> Option<String> {
    summarise("pattern", name, patterns.filter_map(|(line, pattern)| Some((line, pattern_mistake(pattern)?))))
}

/// Returns a warning if some keys or values in the decoded `text` of the map file `name` are probably not as meant.
pub fn suspicious_map(name: &str, text: &str) -> Option<String> {
    let mistake = |entry: &str| {
        let (key, value) = key_and_value(entry);
        pattern_mistake(key).or_else(|| value_mistake(value))
    };
    summarise("entry", name, entries(text).filter_map(|(line, entry)| Some((line, mistake(entry)?))))
}

/// Describes the first of the numbered `mistakes`, and counts the others.
fn summarise(noun: &str, name: &str, mut mistakes: impl Iterator<Item = (usize, String)>) -> Option<String> {
    let (line, mistake) = mistakes.next()?;
    let others = match mistakes.count() {
        0 => String::new(),
        count => format!(" (and {count} more)"),
    };
    Some(format!("the {noun} at line {line} of file '{name}'{others} {mistake}"))
}

fn pattern_mistake(pattern: &str) -> Option<String> {
    if let Some(found) = Invisible::find(pattern) {
        Some(format!("contains {found}, which must match too; remove it or replace it with a space"))
    } else if pattern.ends_with([' ', '\t']) {
        Some("ends with a space, which must match too; remove it".to_owned())
    } else if has_comment(pattern) {
        Some("includes the text after '#'; move the comment to a line of its own".to_owned())
    } else {
        None
    }
}

fn has_comment(pattern: &str) -> bool {
    pattern.as_bytes().windows(2).any(|pair| matches!(pair, [b' ' | b'\t', b'#']))
}

/// Examines only the ends of a map's value, because it may be prose with no-break spaces.
fn value_mistake(value: &str) -> Option<String> {
    let ends = [value.chars().next()?, value.chars().next_back()?];
    let found = ends.into_iter().find_map(Invisible::new)?;
    Some(format!("has a value that starts or ends with {found}; remove it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_may_end_with_cr_only_if_all_lines_do() {
        assert_eq!(decode(b"# list\rnew\r").as_deref(), Ok("# list\nnew\n"));
        assert_eq!(decode(b"a\rb\n# c\r\r\n").as_deref(), Ok("a\nb\n# c\n"));
        assert_eq!(decode(b"new\n# was\rold\n"), Err(TextError::CrInComment(2)));
    }
}
