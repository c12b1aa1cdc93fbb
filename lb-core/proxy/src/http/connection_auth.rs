//! Detects NTLM and Negotiate authentication. These schemes authenticate a server connection, so another client
//! that reused it would be treated as the first.

use super::HeaderId;
use super::message::{Request, Response};

/// Returns whether `request` carries credentials for such a scheme, or `response` asks for them.
#[inline]
pub(super) fn is_used(request: &Request, response: &Response) -> bool {
    let may_be_used = request.headers.may_have([HeaderId::Authorization, HeaderId::ProxyAuthorization])
        || matches!(response.status, 401 | 407);
    may_be_used && (has_credentials(request) || has_challenge(response))
}

/// A Kerberos client may send its credentials without waiting for a challenge.
#[inline(never)]
fn has_credentials(request: &Request) -> bool {
    let ids = [HeaderId::Authorization, HeaderId::ProxyAuthorization];
    ids.into_iter().any(|id| request.headers.values_of(id).any(starts_with_scheme))
}

#[inline(never)]
fn has_challenge(response: &Response) -> bool {
    let name: &[u8] = match response.status {
        401 => b"www-authenticate",
        407 => b"proxy-authenticate",
        _ => return false,
    };
    let names_scheme = |value: &[u8]| value.split(|byte| *byte == b',').any(starts_with_scheme);
    response.headers.iter().any(|(header, value)| header == name && names_scheme(value))
}

fn starts_with_scheme(value: &[u8]) -> bool {
    let scheme = value.trim_ascii_start().get(..4).unwrap_or_default();
    scheme.eq_ignore_ascii_case(b"ntlm") || scheme.eq_ignore_ascii_case(b"nego")
}
