//! Reads files within a limit, and decodes their text. The loader and all commands use these functions.
//!
//! Only a byte order mark selects an encoding. Without one, the bytes stay as they are, as in HAProxy.

use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Limit on the size of a regular file, in bytes.
const MAX_FILE_SIZE: u64 = 1 << 30;
/// Limit on the bytes that are read from a pipe or device, which reports no size and may never end. It equals the
/// limit on a configuration file.
const MAX_STREAM_SIZE: u64 = 64 << 20;

/// Reads a file of at most 1 GiB, or a pipe or device of at most 64 MiB.
///
/// # Errors
/// Fails if the file cannot be read or exceeds its limit.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_up_to(File::open(path)?, MAX_FILE_SIZE)
}

/// Returns the path from which to read `path`. That is its [`crate::raw::former_path`] if only that exists.
pub fn locate(path: &Path) -> PathBuf {
    match crate::raw::former_path(path) {
        Some(former) if !path.exists() && former.exists() => former,
        _ => path.to_owned(),
    }
}

/// Like [`read`], for an open file. `limit` is in bytes, and can only lower the usual limit.
///
/// # Errors
/// Fails if the file cannot be read or exceeds its limit.
pub fn read_up_to(file: File, limit: u64) -> io::Result<Vec<u8>> {
    let metadata = file.metadata()?;
    let (noun, maximum) =
        if metadata.is_file() { ("file", MAX_FILE_SIZE) } else { ("pipe or device", MAX_STREAM_SIZE) };
    let limit = limit.min(maximum);
    let too_large = || {
        let text = format!("the {noun} is larger than the limit of {}", format_size(limit));
        io::Error::new(io::ErrorKind::FileTooLarge, text)
    };
    if metadata.len() > limit {
        return Err(too_large());
    }

    let mut content = Vec::new();
    content.try_reserve(usize::try_from(metadata.len()).unwrap_or(0))?;
    file.take(limit + 1).read_to_end(&mut content)?;
    if content.len() as u64 > limit { Err(too_large()) } else { Ok(content) }
}

fn format_size(bytes: u64) -> String {
    match bytes.trailing_zeros() {
        30.. => format!("{} GiB", bytes >> 30),
        20.. => format!("{} MiB", bytes >> 20),
        10.. => format!("{} KiB", bytes >> 10),
        _ => format!("{bytes} bytes"),
    }
}

/// Returns the description of an I/O error, without Rust's `(os error N)` suffix.
pub fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// Returns ` : REASON`, to complete a message of HAProxy that names no reason. For a missing file, the result is empty,
/// so that the most common message stays the same.
pub fn reason_suffix(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::NotFound { String::new() } else { format!(" : {}", reason(error)) }
}

/// Why a file is refused as text. Lines and positions count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The file is binary, or some of it is in UTF-16 without a byte order mark.
    #[error("line {line} has a NUL byte, as in UTF-16 or a binary file; save the file as UTF-8")]
    Nul {
        /// The first line with such a byte.
        line: usize,
        /// The byte's position in that line.
        position: usize,
    },
    /// The content does not agree with the byte order mark.
    #[error("the file starts as UTF-16, but is truncated or continues in another encoding; save it as UTF-8")]
    MalformedUtf16,
    /// The format does not allow UTF-16.
    #[error("the file is in UTF-16; save it as UTF-8")]
    Utf16,
    /// The format requires Unicode, and this line has other bytes.
    #[error("line {0} is not valid UTF-8; save the file as UTF-8")]
    NotUtf8(usize),
    /// The format does not allow the line ends of classic Mac OS.
    #[error("the file's lines end with CR; save it with LF or CRLF line ends")]
    CrLineEnds,
    /// This line of a list is a comment to HAProxy, but most editors show a part of it as an entry.
    #[error("the comment at line {0} continues after a CR; end all lines with LF or CRLF")]
    CrInComment(usize),
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Removes the byte order mark, and converts UTF-16 to UTF-8. Unlike [`text`], this allows binary parts.
///
/// # Errors
/// Fails if the content does not agree with the mark.
pub fn decode(file: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    let (encoding, mark_length) = Encoding::for_bom(file).unwrap_or((UTF_8, 0));
    let content = file.get(mark_length..).unwrap_or_default();
    if encoding == UTF_8 {
        return Ok(Cow::Borrowed(content));
    }
    let text = encoding.decode_without_bom_handling_and_without_replacement(content);
    Ok(Cow::Owned(text.ok_or(TextError::MalformedUtf16)?.into_owned().into_bytes()))
}

/// Returns the content of a text file, which may have bytes that are not UTF-8.
///
/// # Errors
/// Fails like [`decode`], and at a NUL byte.
pub fn text(file: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    let text = decode(file)?;
    if !text.contains(&0) {
        return Ok(text);
    }
    let before = text.split(|byte| *byte == 0).next().unwrap_or_default();
    let position = before.iter().rev().take_while(|byte| **byte != b'\n').count() + 1;
    Err(TextError::Nul { line: lines(before).count(), position })
}

/// Like [`text`], for a format that requires Unicode, such as TOML.
///
/// # Errors
/// Also fails at a byte that is not UTF-8.
pub fn unicode_text(file: &[u8]) -> Result<String, TextError> {
    String::from_utf8(text(file)?.into_owned()).map_err(|error| {
        let valid_lines = lines(error.as_bytes()).take_while(|line| str::from_utf8(line).is_ok());
        TextError::NotUtf8(valid_lines.count() + 1)
    })
}

/// Like [`text`], for configurations and PEM files. lb edits those in place and other programs read them too, so they
/// must need no conversion.
///
/// # Errors
/// Also fails if the file is in UTF-16, or its lines end with CR.
pub fn verbatim_text(file: &[u8]) -> Result<&[u8], TextError> {
    let Cow::Borrowed(text) = text(file)? else { return Err(TextError::Utf16) };
    if !text.contains(&b'\n') && text.trim_ascii_end().contains(&b'\r') {
        return Err(TextError::CrLineEnds);
    }
    Ok(text)
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mark_selects_an_encoding() {
        for file in
            [&b"\xc3\xa9\n"[..], b"\xef\xbb\xbf\xc3\xa9\n", b"\xff\xfe\xe9\0\n\0", b"\xfe\xff\0\xe9\0\n"]
        {
            assert_eq!(unicode_text(file).as_deref(), Ok("\u{e9}\n"));
        }
        assert_eq!(text(b"\xef\xbb\xbf\xe9").as_deref(), Ok(&b"\xe9"[..]));
        assert_eq!(decode(b"a\0b\0").as_deref(), Ok(&b"a\0b\0"[..]));
    }

    #[test]
    fn errors_name_the_cause_and_the_line() {
        assert_eq!(text(b"a\nb\0\n\0"), Err(TextError::Nul { line: 2, position: 2 }));
        assert_eq!(text(b"\xff\xfe\0\0a\0\0\0"), Err(TextError::Nul { line: 1, position: 1 }), "UTF-32");
        assert_eq!(text(b"\xff\xfea\0b"), Err(TextError::MalformedUtf16));
        assert_eq!(unicode_text(b"a\n\xe9\n"), Err(TextError::NotUtf8(2)));
        assert_eq!(verbatim_text(b"\xff\xfea\0"), Err(TextError::Utf16));
        assert_eq!(verbatim_text(b"a\rb\r"), Err(TextError::CrLineEnds));
    }
}
