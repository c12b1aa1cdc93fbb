//! Derives connection options and body framing from a message head, and rejects contradictory
//! headers.

use super::lenient::Lenience;
use super::parse::{default_framing, is_bodiless};
use crate::http::defect::Defect;
use crate::http::hardening::is_padded_length;
use crate::http::header::{HeaderId, HeaderKey, Headers, list_elements};
use crate::http::message::{Framing, Method, Request, Response, Version};
use crate::http::scan;
use haproxy_cfg_parser::model::{HardeningCheck, Violations};
use wide::u8x16;

/// Connection options derived from a message head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connection {
    /// Whether the connection closes after this message.
    pub close: bool,
    /// Whether the message has both `Connection: upgrade` and an `Upgrade` header.
    pub upgrade: bool,
    /// Whether the request has `Expect: 100-continue`.
    pub expect_continue: bool,
    /// Whether the body length is ambiguous, so that the server connection must not be reused. An example is
    /// a response with both `Content-Length` and `Transfer-Encoding`, or a chunked HTTP/1.0 message.
    pub doubtful: bool,
}

/// Collects information from headers such as `Content-Length` and `Connection` while a head is parsed. The
/// body framing and the connection options are derived from it.
#[derive(Debug, Default)]
pub(super) struct HeadScan {
    /// Total length of the header names and values so far.
    pub(super) counted_size: u64,
    /// The value of `Content-Length`.
    length: Option<u64>,
    coding: TransferCoding,
    /// Whether `Connection` lists `close`.
    close: bool,
    /// Whether `Connection` lists `keep-alive`.
    keep_alive: bool,
    /// Whether `Connection` lists `upgrade`.
    has_connection_upgrade: bool,
    has_upgrade_header: bool,
    expect_continue: bool,
    host_count: u32,
    /// Whether `Upgrade` lists `websocket`.
    is_websocket: bool,
    /// Whether `Sec-WebSocket-Key` (request) or `Sec-WebSocket-Accept` (response) is present, as a
    /// WebSocket handshake requires (RFC 6455 4.1, 4.2.2).
    has_websocket_handshake: bool,
    /// Policy for protocol violations. `tolerate` returns whether a violation is accepted, and records it.
    /// The checks in this file have no exact offset, so they pass 0, the start of the headers.
    pub(super) lenience: Lenience,
}

/// Returns whether an `Upgrade` token names HTTP/2.
pub(super) fn is_http2(token: &[u8]) -> bool {
    token.eq_ignore_ascii_case(b"h2c") || token.eq_ignore_ascii_case(b"h2")
}

/// Returns whether an `Upgrade` value may be sent unchanged: it names a protocol, and not HTTP/2.
pub(super) fn is_sendable_upgrade(value: &[u8]) -> bool {
    list_elements(value).next().is_some() && !list_elements(value).any(is_http2)
}

/// Summary of the `Transfer-Encoding` header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum TransferCoding {
    #[default]
    None,
    /// `chunked` is the only transfer coding.
    Chunked,
    /// One or more transfer codings such as `gzip`, followed by `chunked`.
    OthersThenChunked,
    /// One or more transfer codings, none of which is `chunked`.
    Others,
}

impl HeadScan {
    /// Creates the header validation state for parsing a head.
    pub(super) fn new(lenience: Lenience) -> Self {
        Self { lenience, ..Self::default() }
    }

    /// Validates and processes the most recently added header.
    #[inline]
    pub(super) fn on_header(&mut self, id: HeaderId, headers: &mut Headers) -> Result<(), Defect> {
        match id {
            // A valid key is 16 bytes, which is 24 characters in base64.
            HeaderId::SecWebsocketKey => {
                self.has_websocket_handshake |=
                    !self.lenience.is_response && headers.last_value().len() == 24;
            }
            HeaderId::SecWebsocketAccept => {
                self.has_websocket_handshake |= self.lenience.is_response;
            }
            HeaderId::ContentLength => self.on_content_length(headers)?,
            HeaderId::TransferEncoding => self.on_transfer_encoding(headers)?,
            HeaderId::Connection => self.on_connection(headers),
            HeaderId::Host => self.on_host(headers)?,
            HeaderId::Upgrade => self.on_upgrade(headers),
            HeaderId::Te => self.on_te(headers),
            HeaderId::Expect => {
                self.expect_continue |= headers.last_value().eq_ignore_ascii_case(b"100-continue");
            }
            _ => {}
        }
        Ok(())
    }

    /// Processes `Content-Length`. All values must agree, and duplicates are dropped so that the
    /// next hop receives only one.
    fn on_content_length(&mut self, headers: &mut Headers) -> Result<(), Defect> {
        let value = headers.last_value();
        if self.length.is_none()
            && let Some(length) = parse_short_decimal(value)
        {
            self.length = Some(length);
            return Ok(());
        }

        let mut length = self.length;
        let mut is_repeated = self.length.is_some();
        let has_leading_zero = is_padded_length(value);
        for part in value.split(|byte| *byte == b',') {
            let number = parse_decimal(part.trim_ascii()).ok_or(Defect::InvalidContentLength)?;
            match length {
                Some(previous) if previous != number => return Err(Defect::InvalidContentLength),
                Some(_) => is_repeated = true,
                None => length = Some(number),
            }
        }

        if is_repeated {
            headers.record_irregularity(HardeningCheck::DuplicateLength);
        }
        if has_leading_zero {
            headers.record_irregularity(HardeningCheck::PaddedLength);
        }

        // Drop a duplicate header. If this is the first one, replace it with a single plain number.
        if is_repeated || has_leading_zero {
            headers.pop();
            if self.length.is_none()
                && let Some(number) = length
            {
                headers.append(b"content-length", number.to_string().as_bytes());
            }
        }
        self.length = length;
        Ok(())
    }

    /// Processes `Transfer-Encoding`. `chunked` must appear once and last, and empty codings are
    /// invalid.
    fn on_transfer_encoding(&mut self, headers: &mut Headers) -> Result<(), Defect> {
        let before = self.coding;
        for coding in headers.last_value().split(|byte| *byte == b',') {
            let coding = coding.trim_ascii();
            let chunked = coding.eq_ignore_ascii_case(b"chunked");
            if coding.is_empty() || (chunked && self.coding == TransferCoding::Chunked) {
                // Ignore an empty item or a repeated `chunked` in a response, if
                // `option accept-unsafe-violations-in-http-response` is set.
                if self.lenience.is_response && self.lenience.tolerate(Violations::TRANSFER_ENCODING, 0) {
                    continue;
                }
                return Err(Defect::InvalidTransferEncoding);
            }
            self.coding = match self.coding {
                TransferCoding::Chunked | TransferCoding::OthersThenChunked => {
                    return Err(Defect::InvalidTransferEncoding);
                }
                TransferCoding::None if chunked => TransferCoding::Chunked,
                TransferCoding::Others if chunked => TransferCoding::OthersThenChunked,
                TransferCoding::None | TransferCoding::Others => TransferCoding::Others,
            };
        }

        // Drop a header that has added no coding, and normalise the spelling of `chunked`.
        if self.coding == TransferCoding::None || before == TransferCoding::Chunked {
            headers.pop();
        } else if self.coding == TransferCoding::Chunked && headers.last_value() != b"chunked" {
            headers.replace_last(b"chunked");
        }
        Ok(())
    }

    /// Processes `TE`, forwarding only `trailers`.
    fn on_te(&mut self, headers: &mut Headers) {
        let trailers =
            list_elements(headers.last_value()).any(|token| token.eq_ignore_ascii_case(b"trailers"));
        if trailers {
            headers.replace_last(b"trailers");
        } else {
            headers.pop();
        }
    }

    /// Removes HTTP/2 tokens such as `h2c` from `Upgrade`, and drops the header if no token is left. After an
    /// upgrade to HTTP/2, lb would tunnel further requests without applying any rules.
    fn on_upgrade(&mut self, headers: &mut Headers) {
        let mut kept = 0;
        let mut dropped = 0;
        for token in list_elements(headers.last_value()) {
            if is_http2(token) {
                dropped += 1;
            } else {
                kept += 1;
                self.is_websocket |= token.eq_ignore_ascii_case(b"websocket");
            }
        }

        self.has_upgrade_header |= kept > 0;
        if kept == 0 {
            headers.pop();
        } else if dropped > 0 {
            let tokens: Vec<&[u8]> =
                list_elements(headers.last_value()).filter(|token| !is_http2(token)).collect();
            let tokens = tokens.join(&b", "[..]);
            headers.replace_last(&tokens);
        }
    }

    /// Records and removes the hop-by-hop `close` and `keep-alive` tokens of `Connection`.
    fn on_connection(&mut self, headers: &mut Headers) {
        if headers.last_value() == b"keep-alive" {
            self.keep_alive = true;
            headers.pop();
            return;
        }

        let mut others = 0;
        let mut hop_by_hop = 0;
        for token in list_elements(headers.last_value()) {
            if token.eq_ignore_ascii_case(b"close") {
                self.close = true;
                hop_by_hop += 1;
            } else if token.eq_ignore_ascii_case(b"keep-alive") {
                self.keep_alive = true;
                hop_by_hop += 1;
            } else {
                self.has_connection_upgrade |= token.eq_ignore_ascii_case(b"upgrade");
                others += 1;
            }
        }

        if others == 0 {
            headers.pop();
        } else if hop_by_hop > 0 {
            let kept: Vec<&[u8]> = list_elements(headers.last_value())
                .filter(|token| {
                    !token.eq_ignore_ascii_case(b"close") && !token.eq_ignore_ascii_case(b"keep-alive")
                })
                .collect();
            let kept = kept.join(&b", "[..]);
            headers.replace_last(&kept);
        }
    }

    /// Validates `Host`. Identical duplicates are dropped and conflicting ones rejected.
    fn on_host(&mut self, headers: &mut Headers) -> Result<(), Defect> {
        // Fast path: letters, digits, `:`, `-` and `.` need no further validation.
        let is_unusual = |bytes: u8x16| {
            let letter = scan::is_within(bytes | u8x16::splat(0x20), b'a', b'z');
            !(letter | scan::is_within(bytes, b'0', b':') | scan::is_within(bytes, b'-', b'.'))
        };
        if headers.find_in_last_value(is_unusual).is_some()
            && !super::target::is_authority(headers.last_value())
        {
            return Err(Defect::InvalidHost);
        }

        self.host_count += 1;
        if self.host_count > 1 {
            let first = headers.first_of(HeaderId::Host).unwrap_or_default();
            if !first.eq_ignore_ascii_case(headers.last_value()) {
                return Err(Defect::ConflictingHost);
            }
            headers.record_irregularity(HardeningCheck::DuplicateHost);
            headers.pop();
        }
        Ok(())
    }

    /// Determines the framing and connection options of a complete request head.
    pub(super) fn finish_request(&mut self, request: &mut Request) -> Result<(Framing, Connection), Defect> {
        let is_http10 = request.version == Version::Http10;
        let mut close = if is_http10 { !self.keep_alive || self.close } else { self.close };
        let mut doubtful = false;

        let framing = match self.coding {
            // Bytes after a CONNECT head belong to the tunnel, so the request has no body. If its headers
            // announce one anyway, do not reuse the connection for another request.
            TransferCoding::None | TransferCoding::Chunked if request.method() == Method::Connect => {
                close |=
                    self.coding == TransferCoding::Chunked || self.length.is_some_and(|length| length > 0);
                request.headers.remove_of(HeaderId::ContentLength);
                request.headers.remove_of(HeaderId::TransferEncoding);
                Framing::None
            }
            TransferCoding::None => match self.length {
                Some(0) | None => Framing::None,
                Some(length) => Framing::Length(length),
            },
            TransferCoding::Chunked => {
                // If a chunked request also has `Content-Length`, RFC 9112 6.1 requires using the transfer
                // coding, dropping the length and closing the connection.
                if self.length.is_some() {
                    request.headers.record_irregularity(HardeningCheck::LengthWithCoding);
                    request.headers.remove_of(HeaderId::ContentLength);
                }
                close |= (self.length.is_some() && !crate::tuning::current().h1_keeps_insecure) || is_http10;
                doubtful = is_http10;
                Framing::Chunked
            }
            TransferCoding::OthersThenChunked => return Err(Defect::UnsupportedCoding),
            TransferCoding::Others => return Err(Defect::InvalidTransferEncoding),
        };

        // Reject an HTTP/1.0 GET, HEAD or DELETE with a body, which an HTTP/1.0 server would parse as the
        // next request.
        if is_http10
            && framing != Framing::None
            && matches!(request.method(), Method::Get | Method::Head | Method::Delete)
            && !crate::tuning::current().h1_accepts_any_payload
        {
            return Err(Defect::BodyInHttp10);
        }
        super::target::normalise_target(request, &mut self.lenience)?;

        let upgrade = self.has_upgrade_header && self.has_connection_upgrade;
        if upgrade
            && self.is_websocket
            && !self.has_websocket_handshake
            && !self.lenience.tolerate(Violations::WEBSOCKET_KEY, 0)
        {
            return Err(Defect::MissingWebSocketKey);
        }
        // `Upgrade` and `Connection: upgrade` are only valid together. Remove a lone one so that
        // the next hop cannot act on it.
        if !upgrade && self.has_upgrade_header {
            request.headers.remove_of(HeaderId::Upgrade);
        }
        if !upgrade && self.has_connection_upgrade {
            remove_upgrade_token(&mut request.headers);
        }

        let expect_continue = self.expect_continue && !is_http10;
        Ok((framing, Connection { close, upgrade, expect_continue, doubtful }))
    }

    /// Determines the framing and connection options of a complete response head.
    pub(super) fn finish_response(
        &mut self,
        response: &mut Response,
        method: Method,
    ) -> Result<(Framing, Connection), Defect> {
        let is_http10 = response.version == Version::Http10;
        let close = if is_http10 { !self.keep_alive || self.close } else { self.close };
        let status = response.status;
        if matches!(self.coding, TransferCoding::OthersThenChunked | TransferCoding::Others) {
            return Err(Defect::UnsupportedCoding);
        }

        // A protocol switch needs both upgrade headers and, for WebSocket, `Sec-WebSocket-Accept`.
        let is_valid_switch = self.has_upgrade_header
            && self.has_connection_upgrade
            && (self.has_websocket_handshake
                || !self.is_websocket
                || self.lenience.tolerate(Violations::WEBSOCKET_KEY, 0));
        let has_both_framings = self.coding == TransferCoding::Chunked && self.length.is_some();
        if has_both_framings {
            response.headers.record_irregularity(HardeningCheck::LengthWithCoding);
        }

        // Framing headers do not apply to a tunnel (RFC 9110 9.3.6, 7.8).
        let tunnel = status == 101 || (method == Method::Connect && (200..300).contains(&status));
        if tunnel || status < 200 || status == 204 {
            if !tunnel
                && (self.coding == TransferCoding::Chunked || self.length.is_some_and(|length| length > 0))
            {
                response.headers.record_irregularity(HardeningCheck::ForbiddenPayload);
            }
            remove_and_adjust_size(response, HeaderId::ContentLength, "content-length");
            remove_and_adjust_size(response, HeaderId::TransferEncoding, "transfer-encoding");
        } else if has_both_framings {
            remove_and_adjust_size(response, HeaderId::ContentLength, "content-length");
        }
        if tunnel {
            let upgrade = status != 101 || is_valid_switch;
            let flags = Connection { close: true, upgrade, ..Connection::default() };
            return Ok((Framing::None, flags));
        }

        let framing = match (self.coding, self.length) {
            _ if is_bodiless(status, method) => Framing::None,
            (TransferCoding::None, Some(0)) => Framing::None,
            (TransferCoding::None, Some(length)) => Framing::Length(length),
            (TransferCoding::None, None) => default_framing(status, method),
            _ => Framing::Chunked,
        };
        let doubtful = (has_both_framings && !crate::tuning::current().h1_keeps_insecure)
            || (is_http10 && self.coding != TransferCoding::None);
        let close = close || doubtful || framing == Framing::UntilClose;
        Ok((framing, Connection { close, doubtful, ..Connection::default() }))
    }
}

/// Removes a header during parsing and subtracts its length from the response size that is logged (`%B`).
fn remove_and_adjust_size(response: &mut Response, id: HeaderId, name: &str) {
    if let Some(value) = response.headers.first_of(id) {
        response.set_head_size(response.head_size().saturating_sub((name.len() + value.len()) as u64));
        response.headers.remove_of(id);
    }
}

/// Removes the `upgrade` token from `Connection`.
#[cold]
pub(in crate::http) fn remove_upgrade_token(headers: &mut Headers) {
    let others = |value: &[u8]| {
        let tokens: Vec<&[u8]> =
            list_elements(value).filter(|token| !token.eq_ignore_ascii_case(b"upgrade")).collect();
        tokens.join(&b", "[..])
    };
    headers.remove_if(|name, value| name == b"connection" && others(value).is_empty());
    headers.edit_values(&HeaderKey::new(b"connection"), |value| Some(others(value)));
}

/// Fast path that parses a number of up to 18 digits without leading zeros.
#[inline]
fn parse_short_decimal(text: &[u8]) -> Option<u64> {
    if text.is_empty() || text.len() > 18 || (text[0] == b'0' && text.len() > 1) {
        return None;
    }
    let mut sum = 0;
    for byte in text {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        sum = sum * 10 + u64::from(digit);
    }
    Some(sum)
}

/// Parses an unsigned decimal number, checking for overflow.
fn parse_decimal(text: &[u8]) -> Option<u64> {
    if text.is_empty() {
        return None;
    }
    let mut sum = 0_u64;
    for byte in text {
        if !byte.is_ascii_digit() {
            return None;
        }
        sum = sum.checked_mul(10)?.checked_add(u64::from(byte - b'0'))?;
    }
    Some(sum)
}
