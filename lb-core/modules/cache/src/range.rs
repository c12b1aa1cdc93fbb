//! Byte range requests for cached responses (RFC 9110 14).

use crate::head::StoredHeaders;
use lb_wire::http::{HeaderKey, Headers};
use std::ops::Range;
use std::sync::LazyLock;

pub(crate) static RANGE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"range"));
static IF_RANGE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"if-range"));

/// The part of a body that a request selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Selected {
    Whole,
    /// A range that is not empty and lies within the body.
    Part(Range<usize>),
    Unsatisfiable,
}

/// Returns the part of a stored body of `length` bytes that `request` selects.
pub(crate) fn select(request: &Headers, stored: &StoredHeaders, length: usize) -> Selected {
    // `If-Range` needs a strong validator, which is compared exactly (RFC 9110 13.1.5).
    let is_current = |validator: &[u8]| match validator.first() {
        Some(b'"') => stored.get(b"etag") == Some(validator),
        _ => stored.get(b"last-modified") == Some(validator),
    };
    let mut lines = request.values(&RANGE);
    match (lines.next(), lines.next()) {
        (Some(range), None) if request.values(&IF_RANGE).all(is_current) => {
            parse(range, length).unwrap_or(Selected::Whole)
        }
        _ => Selected::Whole,
    }
}

/// Parses a `Range` header. Returns `None` for one that is ignored: an invalid one, or one with several ranges.
fn parse(value: &[u8], length: usize) -> Option<Selected> {
    let (unit, range) = std::str::from_utf8(value).ok()?.split_once('=')?;
    if !unit.eq_ignore_ascii_case("bytes") || length == 0 {
        return None;
    }

    let (first, last) = range.trim().split_once('-')?;
    let number = |digits: &str| {
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.parse().unwrap_or(usize::MAX))
    };
    let range = match (first, last) {
        ("", suffix) => length.saturating_sub(number(suffix)?)..length,
        (first, "") => number(first)?..length,
        (first, last) => {
            let first = number(first)?;
            let last = number(last)?;
            if first > last {
                return None;
            }
            first..last.saturating_add(1).min(length)
        }
    };
    Some(if range.is_empty() { Selected::Unsatisfiable } else { Selected::Part(range) })
}

#[cfg(test)]
mod tests {
    use super::Selected::*;
    use super::*;

    #[test]
    fn ranges_follow_rfc_9110() {
        for (value, selected) in [
            ("bytes=0-9", Some(Part(0..10))),
            ("Bytes=90-", Some(Part(90..100))),
            ("bytes=-10", Some(Part(90..100))),
            ("bytes=-1000", Some(Part(0..100))),
            ("bytes=99-99999999999999999999999", Some(Part(99..100))),
            ("bytes=100-", Some(Unsatisfiable)),
            ("bytes=200-300", Some(Unsatisfiable)),
            ("bytes=-0", Some(Unsatisfiable)),
            ("bytes=9-0", None),
            ("bytes=0-1,5-6", None),
            ("bytes=+1-2", None),
            ("bytes=-", None),
            ("lines=0-1", None),
        ] {
            assert_eq!(parse(value.as_bytes(), 100), selected, "{value}");
        }
    }
}
