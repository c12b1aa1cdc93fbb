//! The `Location` header of lb's own redirects.

/// Makes a location that is meant as a path stay on the site.
///
/// A browser reads `//other.test` as a host (RFC 3986 4.2). It also takes a backslash for a slash, and ignores tabs.
/// `/.//other.test` resolves to the same path on the current host.
pub(crate) fn keep_on_site(location: &mut Vec<u8>) {
    let trimmed = location.trim_ascii_start();
    let start = trimmed.iter().filter(|byte| **byte != b'\t').take(2);
    if start.filter(|byte| matches!(**byte, b'/' | b'\\')).count() == 2 {
        *location = [b"/.".as_slice(), trimmed].concat();
    }
}
