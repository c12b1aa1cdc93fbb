//! Recognises failed gRPC calls, whose HTTP status is 200, for outlier ejection.

use lb_wire::http::Headers;

/// Returns whether a field has a status that the gRPC documentation maps to a 5xx: `UNKNOWN`, `DEADLINE_EXCEEDED`,
/// `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` or `DATA_LOSS`.
fn is_failure(name: &[u8], value: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"grpc-status")
        && matches!(value.trim_ascii(), b"2" | b"4" | b"12" | b"13" | b"14" | b"15")
}

/// Tests the head of a response without a body ("Trailers-Only").
#[inline(never)]
pub(super) fn head_has_failure(headers: &Headers) -> bool {
    headers.iter().any(|(name, value)| is_failure(name, value))
}

/// Tests trailers in the HTTP/1 format.
pub(super) fn trailers_have_failure(trailers: &[u8]) -> bool {
    trailers.split_inclusive(|byte| *byte == b'\n').any(|line| {
        let mut parts = line.splitn(2, |byte| *byte == b':');
        is_failure(parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
    })
}
