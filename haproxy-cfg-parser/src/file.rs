//! Reads files within a limit, and decodes their text. The loader and all commands use these functions.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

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
