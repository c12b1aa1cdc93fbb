//! The lists in which rules can appear.

/// One of a proxy's lists of TCP or HTTP rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Ruleset {
    /// `tcp-request connection` rules.
    TcpConnection,
    /// `tcp-request session` rules.
    TcpSession,
    /// `tcp-request content` rules.
    TcpContent,
    /// `tcp-response content` rules.
    TcpResponse,
    /// `http-request` rules.
    HttpRequest,
    /// `http-response` rules.
    HttpResponse,
    /// `http-after-response` rules.
    HttpAfterResponse,
}

impl Ruleset {
    /// All rule sets.
    pub const ALL: [Self; 7] = [
        Self::TcpConnection,
        Self::TcpSession,
        Self::TcpContent,
        Self::TcpResponse,
        Self::HttpRequest,
        Self::HttpResponse,
        Self::HttpAfterResponse,
    ];

    /// Returns the keyword that starts a rule of this set, e.g. `http-request`.
    pub fn keyword(self) -> &'static str {
        match self {
            Self::TcpConnection => "tcp-request connection",
            Self::TcpSession => "tcp-request session",
            Self::TcpContent => "tcp-request content",
            Self::TcpResponse => "tcp-response content",
            Self::HttpRequest => "http-request",
            Self::HttpResponse => "http-response",
            Self::HttpAfterResponse => "http-after-response",
        }
    }

    pub(crate) const fn bit(self) -> u8 {
        1 << self as u8
    }
}
