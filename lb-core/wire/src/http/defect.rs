//! The reasons for which the codecs reject a message.

use haproxy_cfg_parser::model::HardeningCheck;

/// The reason why a message is invalid. It holds none of the message's bytes, which could be credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Defect {
    /// A violation that the codec does not classify, such as an invalid frame.
    #[default]
    Other,
    HeadTooLarge,
    TooManyHeaders,
    /// The request line does not consist of a method, a target and a version.
    InvalidRequestLine,
    InvalidMethod,
    /// The method is a standard one, but has a lower-case letter.
    MiscasedMethod,
    /// The target has a forbidden character.
    InvalidTarget,
    /// The target has none of the forms that RFC 9112 3.2 allows for the method.
    InvalidTargetForm,
    InvalidVersion,
    InvalidStatusLine,
    /// The start line has a carriage return without a line feed.
    BareCarriageReturn,
    MissingColon,
    InvalidHeaderName,
    InvalidHeaderValue,
    InvalidHost,
    /// `Host` differs from another `Host` header, or from the target's authority.
    ConflictingHost,
    InvalidContentLength,
    InvalidTransferEncoding,
    /// `Transfer-Encoding` has a coding other than `chunked`.
    UnsupportedCoding,
    /// An HTTP/1.0 GET, HEAD or DELETE request has a body.
    BodyInHttp10,
    /// A TRACE request has a body (RFC 9110 9.3.8).
    BodyInTrace,
    /// An HTTP/1.0 response has a status below 200 (RFC 9110 15.2).
    InterimInHttp10,
    MissingWebSocketKey,
    /// The framing of the body is invalid.
    InvalidBody,
    /// The stream ends with the head, although `content-length` announces a body.
    MissingBody,
    /// The trailers are invalid, or arrive before the body has its announced length.
    InvalidTrailers,
    /// A pseudo-header is missing, repeated, unknown or misplaced, or has an invalid value.
    InvalidPseudoHeader,
    /// An HTTP/2 or HTTP/3 message has a connection-specific header (RFC 9113 8.2.2).
    ConnectionSpecificHeader,
    TooManyStreams,
    /// The message fails this check of an `http-hardening` profile.
    Hardening(HardeningCheck),
}

impl Defect {
    /// Returns this defect as an error unless `is_valid`.
    #[inline]
    pub(super) fn unless(self, is_valid: bool) -> Result<(), Self> {
        if is_valid { Ok(()) } else { Err(self) }
    }
}
