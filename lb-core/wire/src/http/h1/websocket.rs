//! Key and accept headers of the WebSocket opening handshake (RFC 6455 section 4).

use crate::http::header::{HeaderId, HeaderKey, list_elements};
use crate::http::message::{Method, Request, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest as _, Sha1};

/// Adds a random `Sec-WebSocket-Key` to a WebSocket upgrade that lacks one, since servers require
/// it.
pub fn add_key(request: &mut Request) {
    let key = HeaderKey::new(b"sec-websocket-key");
    let is_websocket = request
        .headers
        .values_of(HeaderId::Upgrade)
        .flat_map(list_elements)
        .any(|token| token.eq_ignore_ascii_case(b"websocket"));
    if is_websocket && !request.headers.contains(&key) {
        let nonce = fastrand::u128(..).to_be_bytes();
        request.headers.append_key(&key, STANDARD.encode(nonce).as_bytes());
    }
}

/// Adds `Sec-WebSocket-Accept` to a 101 response that lacks it.
pub fn add_accept(request: &Request, response: &mut Response) {
    let accept = HeaderKey::new(b"sec-websocket-accept");
    if response.status != 101 || response.headers.contains(&accept) || request.method() == Method::Connect {
        return;
    }
    if let Some(value) = accept_value(request) {
        response.headers.append_key(&accept, value.as_bytes());
    }
}

/// Returns whether `Sec-WebSocket-Accept` matches the request's key, or the request has no key.
pub fn is_accepted(request: &Request, response: &Response) -> bool {
    let accept = HeaderKey::new(b"sec-websocket-accept");
    let received = response.headers.values(&accept).next();
    accept_value(request).is_none_or(|value| received == Some(value.as_bytes()))
}

fn accept_value(request: &Request) -> Option<String> {
    let name = HeaderKey::new(b"sec-websocket-key");
    let key = request.headers.values(&name).next()?;
    let digest = Sha1::new().chain_update(key).chain_update(b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    Some(STANDARD.encode(digest.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the example from RFC 6455, section 1.3.
    #[test]
    fn accept_value_matches_the_key() {
        let mut request = Request::default();
        let mut response = Response::default();
        response.set_status(101, b"");
        assert!(is_accepted(&request, &response));
        request.headers.append(b"sec-websocket-key", b"dGhlIHNhbXBsZSBub25jZQ==");
        assert!(!is_accepted(&request, &response));
        add_accept(&request, &mut response);
        let accept = HeaderKey::new(b"sec-websocket-accept");
        assert_eq!(response.headers.values(&accept).next(), Some(&b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo="[..]));
        assert!(is_accepted(&request, &response));
    }
}
