//! The reason why lb could not forward a request or a response, for `txn.error_reason` and traces.
//!
//! Every sentence is a constant. None quotes the message, which could hold credentials or forge a log line.

use lb_wire::http::defect::Defect;
use std::fmt;

/// The fault in a request or response that made lb respond with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorReason {
    InvalidRequest(Defect),
    InvalidResponse(Defect),
    /// A TLS handshake arrived on a cleartext listener.
    UnexpectedTls,
    UnexpectedProxyHeader,
    UnexpectedHttp2,
    /// The connection has reached `tune.h1.fe.glitches-threshold`.
    TooManyGlitches,
    /// A `normalize-uri` rule in `strict` mode found an invalid percent-encoding.
    InvalidPercentEncoding,
    IncompleteRequest,
    RequestBodyTimeout,
    /// A filter aborted the request's body.
    RequestBodyRefused,
    /// The request has no valid form in the server's version of HTTP.
    UnsendableRequest,
    /// The server closed the connection or reset the stream before it sent anything.
    NoResponse,
    IncompleteResponse,
    StreamRefused,
    /// A 101 response does not match the request, or an extended CONNECT has a 2xx response without a switch.
    InvalidUpgrade,
    /// `option checkcache` blocked the response.
    CacheableCookie,
    /// A rule could not be evaluated.
    RuleFailed,
    /// A rule has refused the request's normal form, although it admits the sent form.
    NormalForm,
    /// An access rule tests a path that has a `..` segment or a NUL.
    AmbiguousPath,
    /// An access rule tests a form or JSON body that it cannot see whole.
    DocumentTooLarge,
}

impl ErrorReason {
    /// Returns the reason for an HTTP/1 `head` that the parser rejected with `defect`. If the bytes start another
    /// protocol, the reason names that protocol instead.
    #[cold]
    pub(crate) fn of_request_head(head: &[u8], defect: Defect) -> Self {
        if head.starts_with(b"\x16\x03") {
            Self::UnexpectedTls
        } else if head.starts_with(b"PROXY ") || head.starts_with(b"\r\n\r\n\0") {
            Self::UnexpectedProxyHeader
        } else if head.starts_with(b"PRI * ") {
            Self::UnexpectedHttp2
        } else {
            Self::InvalidRequest(defect)
        }
    }
}

impl fmt::Display for ErrorReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sentence = match *self {
            Self::InvalidRequest(defect) => return write!(f, "Invalid request: {}.", describe(defect)),
            Self::InvalidResponse(defect) => return write!(f, "Invalid response: {}.", describe(defect)),
            Self::UnexpectedTls => "The client speaks TLS, but the 'bind' line has no 'ssl'.",
            Self::UnexpectedProxyHeader => {
                "The client sent a PROXY header, but the 'bind' line has no 'accept-proxy'."
            }
            Self::UnexpectedHttp2 => "The client speaks HTTP/2, which this listener does not allow.",
            Self::TooManyGlitches => {
                "The client's protocol violations reached tune.h1.fe.glitches-threshold."
            }
            Self::InvalidPercentEncoding => {
                "Invalid request: a percent sign in the target is not followed by two hexadecimal digits."
            }
            Self::IncompleteRequest => "The client closed the connection before the request was complete.",
            Self::RequestBodyTimeout => "The client timed out while it was sending the request's body.",
            Self::RequestBodyRefused => "A filter refused the request's body.",
            Self::UnsendableRequest => "The request cannot be expressed in the server's version of HTTP.",
            Self::NoResponse => "The server closed the connection or the stream without a response.",
            Self::IncompleteResponse => {
                "The server closed the connection in the middle of the response head."
            }
            Self::StreamRefused => "The server refused the stream without processing the request.",
            Self::InvalidUpgrade => "Invalid response: the protocol switch does not match the request.",
            Self::RuleFailed => "A rule could not be evaluated. The log names its line.",
            Self::NormalForm => "A rule refused the request's normal form.",
            Self::AmbiguousPath => {
                "A rule tests the path, which has no normal form because of a '..' segment or %00. 'option literal-rules' admits it."
            }
            Self::DocumentTooLarge => "A rule tests the form or JSON body, which exceeds tune.bufsize.large.",
            Self::CacheableCookie => {
                "The response sets a cookie and is cacheable, which 'option checkcache' forbids."
            }
        };
        f.write_str(sentence)
    }
}

fn describe(defect: Defect) -> &'static str {
    match defect {
        Defect::Other => "it violates the protocol",
        Defect::HeadTooLarge => "the head is too large for tune.bufsize",
        Defect::TooManyHeaders => "it has too many headers for tune.http.maxhdr",
        Defect::InvalidRequestLine => {
            "the request line is not 'METHOD TARGET HTTP/1.x'; a space in the target must be sent as %20"
        }
        Defect::InvalidMethod => "the method has an invalid character",
        Defect::MiscasedMethod => {
            "the method must be in upper case, unless the frontend has 'option literal-rules'"
        }
        Defect::InvalidTarget => "the target has a character that must be percent-encoded",
        Defect::InvalidTargetForm => "the target is not a valid path, URL or authority for its method",
        Defect::InvalidVersion => "the request line does not end with a supported version of HTTP",
        Defect::InvalidStatusLine => "it does not start with a valid HTTP status line",
        Defect::BareCarriageReturn => "the first line has a carriage return without a line feed",
        Defect::MissingColon => "a header line has no colon",
        Defect::InvalidHeaderName => "a header's name is empty, or has a space or another invalid character",
        Defect::InvalidHeaderValue => "a header's value has a forbidden control character",
        Defect::InvalidHost => "the Host header or the authority is missing or invalid",
        Defect::ConflictingHost => "the Host header contradicts the target or another Host header",
        Defect::InvalidContentLength => "Content-Length is not a number, or has conflicting values",
        Defect::InvalidTransferEncoding => {
            "Transfer-Encoding must list 'chunked' once and last, and no empty item"
        }
        Defect::UnsupportedCoding => "Transfer-Encoding has a coding other than 'chunked'",
        Defect::BodyInHttp10 => "this method may not have a body in HTTP/1.0",
        Defect::BodyInTrace => "a TRACE request may not have a body",
        Defect::InterimInHttp10 => "HTTP/1.0 has no status below 200",
        Defect::MissingWebSocketKey => "the WebSocket handshake lacks a valid Sec-WebSocket-Key",
        Defect::InvalidBody => "the body's chunked encoding or length is invalid",
        Defect::MissingBody => "Content-Length announces a body, but the stream ends without one",
        Defect::InvalidTrailers => "the trailers are invalid, or arrive before the end of the body",
        Defect::InvalidPseudoHeader => "a pseudo-header is missing, repeated, misplaced or invalid",
        Defect::ConnectionSpecificHeader => "it has a header that only HTTP/1 allows, such as Connection",
        Defect::TooManyStreams => "the connection has reached its limit of concurrent streams",
        Defect::Hardening(check) => check.name(),
    }
}
