//! Builds a response from the fields of a header block, following RFC 9113 section 8.3.2 and
//! HAProxy.

use super::encode_request::Tunnel;
use super::request::{is_name, is_value, parse_content_length, record_unusual_length};
use crate::http::defect::Defect;
use crate::http::header::{HeaderId, Headers, Span};
use crate::http::message::{Framing, Response, Version};

/// Validates and collects the fields of one response header block.
#[derive(Default)]
pub(crate) struct ResponseBuilder {
    status: Option<Span>,
    /// Whether a regular header was seen, after which pseudo-headers are invalid.
    seen_regular_header: bool,
    length: Option<u64>,
    /// The defect of the first invalid field.
    defect: Option<Defect>,
}

/// Kind of frame expected after a response head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextFrame {
    /// Another HEADERS frame follows, because this response is informational (1xx).
    Head,
    /// DATA frames follow. Holds the body length, if known.
    Data(Option<u64>),
}

impl ResponseBuilder {
    /// Processes one decoded field.
    #[inline]
    pub(crate) fn on_field(&mut self, headers: &mut Headers, name: Span, value: Span) {
        if let Err(defect) = self.accept_field(headers, name, value) {
            self.defect.get_or_insert(defect);
        }
    }

    fn accept_field(&mut self, headers: &mut Headers, name: Span, value: Span) -> Result<(), Defect> {
        let name_bytes = headers.bytes(name);
        let value_bytes = headers.bytes(value);
        if name_bytes.first() == Some(&b':') {
            if name_bytes != b":status" || self.seen_regular_header || self.status.is_some() {
                return Err(Defect::InvalidPseudoHeader);
            }
            self.status = Some(value);
            return Ok(());
        }

        self.seen_regular_header = true;
        Defect::InvalidHeaderName.unless(is_name(name_bytes))?;
        Defect::InvalidHeaderValue.unless(is_value(value_bytes))?;
        match HeaderId::of(name_bytes) {
            HeaderId::Connection
            | HeaderId::ProxyConnection
            | HeaderId::KeepAlive
            | HeaderId::Upgrade
            | HeaderId::TransferEncoding => return Err(Defect::ConnectionSpecificHeader),
            HeaderId::ContentLength => {
                let length = parse_content_length(value_bytes).ok_or(Defect::InvalidContentLength)?;
                if let Some(previous) = self.length.replace(length) {
                    record_unusual_length(headers, value, true);
                    return Defect::InvalidContentLength.unless(previous == length);
                }
            }
            _ => {}
        }

        let leading_spaces = value_bytes.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        let value = value.part(leading_spaces, value_bytes.trim_ascii().len());
        headers.push_parsed(name, value);
        Ok(())
    }

    /// Completes the response head after all its header fields have been decoded. `ends_stream` is the END_STREAM
    /// flag and `is_head` marks a response to HEAD. Fails if the response is malformed.
    pub(crate) fn finish(
        self,
        response: &mut Response,
        tunnel: &Tunnel,
        is_head: bool,
        ends_stream: bool,
    ) -> Result<NextFrame, Defect> {
        if let Some(defect) = self.defect {
            return Err(defect);
        }
        let status_text = self.status.ok_or(Defect::InvalidPseudoHeader)?;
        let [a, b, c] = *response.headers.bytes(status_text) else { return Err(Defect::InvalidPseudoHeader) };
        let digits = [a, b, c].map(|digit| u16::from(digit.wrapping_sub(b'0')));
        if digits.iter().any(|digit| *digit > 9) {
            return Err(Defect::InvalidPseudoHeader);
        }
        let received_status = digits[0] * 100 + digits[1] * 10 + digits[2];

        // Translate a successful response to an extended CONNECT into HTTP/1's 101 (RFC 8441 section 5).
        let protocol = match tunnel {
            Tunnel::Protocol(name) if received_status == 200 => Some(name),
            _ => None,
        };
        let status = if protocol.is_some() { 101 } else { received_status };
        if received_status == 101 || (received_status < 200 && ends_stream) {
            return Err(Defect::InvalidPseudoHeader);
        }
        if let Some(name) = protocol {
            response.headers.append(b"connection", b"upgrade");
            response.headers.append(b"upgrade", name);
        }

        let is_connected = *tunnel == Tunnel::Connect && (200..300).contains(&status);
        let (framing, next_frame) = match self.length {
            _ if protocol.is_some() || is_connected => (Framing::None, NextFrame::Data(None)),
            _ if status < 200 => (Framing::None, NextFrame::Head),
            _ if is_head || matches!(status, 204 | 304) => (Framing::None, NextFrame::Data(Some(0))),
            // Malformed: the HEADERS frame ends the stream although `content-length` announces a body.
            Some(1..) if ends_stream => return Err(Defect::MissingBody),
            // Trailers can follow an empty body, unless the stream ends here.
            Some(0) if ends_stream => (Framing::None, NextFrame::Data(Some(0))),
            Some(length) => (Framing::Length(length), NextFrame::Data(Some(length))),
            None if ends_stream => (Framing::None, NextFrame::Data(Some(0))),
            None => (Framing::UntilClose, NextFrame::Data(None)),
        };

        response.framing = framing;
        response.set_start(status, Span::default(), Version::Http2);
        response.set_head_size(response.counted_size());
        Ok(next_frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(
        fields: &[(&str, &str)],
        tunnel: &Tunnel,
        ends_stream: bool,
    ) -> Option<(u16, Framing, NextFrame)> {
        let mut response = Response::default();
        let mut builder = ResponseBuilder::default();
        for (name, value) in fields {
            let name = response.headers.store(name.as_bytes());
            let value = response.headers.store(value.as_bytes());
            builder.on_field(&mut response.headers, name, value);
        }
        let next_frame = builder.finish(&mut response, tunnel, false, ends_stream).ok()?;
        Some((response.status, response.framing, next_frame))
    }

    /// Checks which HTTP/2 response heads are rejected as malformed. The expected results match HAProxy
    /// 3.2.
    #[test]
    fn ambiguous_responses_are_malformed() {
        let read = |fields: &[(&str, &str)], ends_stream| read(fields, &Tunnel::None, ends_stream);
        let ok = (":status", "200");
        assert_eq!(read(&[ok], true), Some((200, Framing::None, NextFrame::Data(Some(0)))));
        assert_eq!(read(&[ok], false), Some((200, Framing::UntilClose, NextFrame::Data(None))));
        assert_eq!(
            read(&[ok, ("content-length", "3"), ("content-length", "3")], false),
            Some((200, Framing::Length(3), NextFrame::Data(Some(3))))
        );
        assert_eq!(read(&[(":status", "103")], false), Some((103, Framing::None, NextFrame::Head)));
        assert_eq!(
            read(&[(":status", "304"), ("content-length", "3")], true),
            Some((304, Framing::None, NextFrame::Data(Some(0))))
        );
        for fields in [
            &[][..],
            &[("x", "y"), ok],
            &[ok, ok],
            &[(":status", "20")],
            &[(":status", "2x0")],
            &[(":status", "101")],
            &[ok, (":path", "/")],
            &[ok, ("connection", "close")],
            &[ok, ("transfer-encoding", "chunked")],
            &[ok, ("X", "y")],
            &[ok, ("x", "1\r\ny: 2")],
            &[ok, ("content-length", "1, 2")],
            &[ok, ("content-length", "3")],
            &[(":status", "100")],
        ] {
            assert_eq!(read(fields, true), None, "{fields:?}");
        }
    }

    #[test]
    fn extended_connect_success_becomes_101() {
        let tunnel = Tunnel::Protocol((*b"websocket").into());
        assert_eq!(
            read(&[(":status", "200")], &tunnel, false),
            Some((101, Framing::None, NextFrame::Data(None)))
        );
        assert_eq!(
            read(&[(":status", "403")], &tunnel, true),
            Some((403, Framing::None, NextFrame::Data(Some(0))))
        );
    }
}
