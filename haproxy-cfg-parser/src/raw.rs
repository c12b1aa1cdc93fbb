//! Lossless encoding of arbitrary bytes as UTF-8 strings.
//!
//! A configuration may contain any byte, but the parser works on strings. Each byte that is not valid UTF-8
//! is therefore replaced by a private-use character: 0x80 by U+10FF80, and so on up to 0xFF by U+10FFFF. If
//! the input already contains one of these characters, its four bytes are replaced in the same way. Every
//! input thus has exactly one encoding, which decodes to the original bytes.

pub(crate) mod invisible;
pub mod list;

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The private-use code point that stands for the invalid byte 0x80. Higher bytes follow in order, up to
/// U+10FFFF for 0xFF.
const ESCAPE_BASE: u32 = 0x10_FF80;

fn escape_byte(byte: u8) -> char {
    char::from_u32(ESCAPE_BASE - 0x80 + u32::from(byte)).unwrap_or(char::REPLACEMENT_CHARACTER)
}

/// Returns the raw byte that `c` encodes, or `None` if `c` is an ordinary character.
pub fn byte(c: char) -> Option<u8> {
    let offset = u32::from(c).checked_sub(ESCAPE_BASE)?;
    u8::try_from(offset + 0x80).ok()
}

/// Encodes arbitrary bytes as a string; [`bytes`] is the inverse.
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes)
        && !has_escapes(text)
    {
        return Cow::Borrowed(text);
    }

    let mut text = String::with_capacity(bytes.len() + 8);
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match byte(c) {
                None => text.push(c),
                Some(_) => text.extend(c.encode_utf8(&mut [0; 4]).bytes().map(escape_byte)),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| escape_byte(*byte)));
    }
    Cow::Owned(text)
}

/// Decodes a string from the parser into the original bytes of the configuration.
pub fn bytes(text: &str) -> Cow<'_, [u8]> {
    if !has_escapes(text) {
        return Cow::Borrowed(text.as_bytes());
    }
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match byte(c) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(bytes)
}

/// Encodes a path, an argument or an environment variable; [`path`] is the inverse.
pub fn os_text(value: impl AsRef<OsStr>) -> String {
    text(value.as_ref().as_encoded_bytes()).into_owned()
}

/// Returns the path that an encoded string names.
pub fn path(text: &str) -> PathBuf {
    OsString::from_vec(bytes(text).into_owned()).into()
}

/// Returns the other name under which releases up to 0.7 stored `path`, if it is not UTF-8. They passed the encoded
/// string to the file system.
pub fn former_path(path: &Path) -> Option<PathBuf> {
    let former = PathBuf::from(os_text(path));
    (former != path).then_some(former)
}

/// Strips the UTF-8 byte-order mark that some editors write at the start of a file.
pub fn without_mark(file: &[u8]) -> &[u8] {
    file.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(file)
}

/// Converts an encoded string for display, replacing invalid UTF-8 with U+FFFD.
pub fn shown(text: &str) -> Cow<'_, str> {
    match bytes(text) {
        Cow::Borrowed(_) => Cow::Borrowed(text),
        Cow::Owned(bytes) => Cow::Owned(String::from_utf8_lossy(&bytes).into_owned()),
    }
}

/// Returns true if `text` contains a character that stands for a raw byte. In UTF-8 all such characters start
/// with 0xF4, so a quick search for that byte rules out most strings.
fn has_escapes(text: &str) -> bool {
    text.as_bytes().contains(&0xF4) && text.chars().any(|c| byte(c).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_round_trips() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(*bytes(&text(&all)), all[..]);
        assert_eq!(text(b"a\xE0b").chars().count(), 3);
        assert_eq!(text("h\u{e9}".as_bytes()), "h\u{e9}");
        assert_eq!(shown(&text(b"a\xE0b")), "a\u{FFFD}b");
        // U+10FF80 normally stands for the invalid byte 0x80. Input that really contains U+10FF80 must
        // round-trip too.
        let own = "x\u{10FF80}y";
        assert_ne!(text(own.as_bytes()), own);
        assert_eq!(*bytes(&text(own.as_bytes())), *own.as_bytes());
    }
}
