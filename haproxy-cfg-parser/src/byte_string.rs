//! The type of a configuration's words that may contain any byte.

use crate::raw;
use std::borrow::Cow;
use std::ffi::OsStr;
use std::fmt;
use std::ops::Deref;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// A word of the configuration that is sent, matched, hashed or opened, and need not be UTF-8.
///
/// It dereferences to its bytes. Like [`Path`], it does not implement `Display`, so that `format!` cannot garble it
/// unnoticed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ByteString(Content);

#[derive(Clone, PartialEq, Eq, Hash)]
enum Content {
    Text(String),
    Binary(Box<Binary>),
}

/// Bytes that are not UTF-8.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Binary {
    bytes: Vec<u8>,
    displayed: String,
}

impl ByteString {
    /// Returns the bytes that the configuration contains.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Content::Text(text) => text.as_bytes(),
            Content::Binary(binary) => &binary.bytes,
        }
    }

    /// Returns the bytes without copying them.
    pub fn into_bytes(self) -> Vec<u8> {
        match self.0 {
            Content::Text(text) => text.into_bytes(),
            Content::Binary(binary) => binary.bytes,
        }
    }

    /// Returns the bytes as an argument or a variable for a program.
    pub fn as_os_str(&self) -> &OsStr {
        OsStr::from_bytes(self)
    }

    /// Returns the path that consists of these bytes.
    pub fn as_path(&self) -> &Path {
        Path::new(self.as_os_str())
    }

    /// Returns the bytes as text, or `None` if they are not UTF-8.
    pub fn to_str(&self) -> Option<&str> {
        match &self.0 {
            Content::Text(text) => Some(text),
            Content::Binary(_) => None,
        }
    }

    /// Returns text for a message, or for a comparison with a keyword or a name. Invalid UTF-8 becomes U+FFFD.
    pub fn display(&self) -> &str {
        match &self.0 {
            Content::Text(text) => text,
            Content::Binary(binary) => &binary.displayed,
        }
    }
}

impl Default for ByteString {
    fn default() -> Self {
        Self(Content::Text(String::new()))
    }
}

impl Deref for ByteString {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl From<Vec<u8>> for ByteString {
    fn from(bytes: Vec<u8>) -> Self {
        Self(match String::from_utf8(bytes) {
            Ok(text) => Content::Text(text),
            Err(error) => {
                let displayed = String::from_utf8_lossy(error.as_bytes()).into_owned();
                Content::Binary(Box::new(Binary { bytes: error.into_bytes(), displayed }))
            }
        })
    }
}

/// Decodes a word of the lexer or of the runtime API, in which [`raw`] has encoded the invalid bytes.
impl From<&str> for ByteString {
    fn from(text: &str) -> Self {
        raw::bytes(text).into_owned().into()
    }
}

/// Decodes a word, as for `&str`.
impl From<String> for ByteString {
    fn from(text: String) -> Self {
        match raw::bytes(&text) {
            Cow::Borrowed(_) => Self(Content::Text(text)),
            Cow::Owned(bytes) => bytes.into(),
        }
    }
}

impl PartialEq<str> for ByteString {
    fn eq(&self, other: &str) -> bool {
        *self.as_bytes() == *raw::bytes(other)
    }
}

impl PartialEq<&str> for ByteString {
    fn eq(&self, other: &&str) -> bool {
        *self == **other
    }
}

impl PartialEq<String> for ByteString {
    fn eq(&self, other: &String) -> bool {
        *self == *other.as_str()
    }
}

impl fmt::Debug for ByteString {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&raw::text(self), formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_yields_the_bytes_of_the_file() {
        let word = ByteString::from(raw::text(b"ferm\xe9").into_owned());
        assert_eq!(word.as_bytes(), b"ferm\xe9");
        assert_eq!(word.as_path().as_os_str().as_bytes(), b"ferm\xe9");
        assert_eq!(word.display(), "ferm\u{fffd}");
        assert_eq!(word.to_str(), None);
        assert_ne!(word, ByteString::from(b"ferm\xe8".to_vec()));
        assert_eq!(ByteString::from("ferm\u{e9}").to_str(), Some("ferm\u{e9}"));
    }
}
