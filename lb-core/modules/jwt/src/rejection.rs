//! The reasons to reject a request, and their responses (RFC 6750 3).

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    Missing,
    InvalidRequest,
    Malformed,
    Algorithm,
    Type,
    Issuer,
    Audience,
    Expired,
    NotYetValid,
    UnknownKey,
    Signature,
    Scope,
    /// The keys that would decide on the token cannot be downloaded.
    Unavailable,
    /// The claims exceed a `tune.vars.*` limit.
    TooLarge,
    /// The token is bound to a key (RFC 7800) that the client has not proved to hold.
    Binding,
}

impl Rejection {
    /// The names for logs and metrics, in the order of the variants.
    pub(crate) const NAMES: [&'static str; 15] = [
        "missing",
        "invalid_request",
        "malformed",
        "algorithm",
        "type",
        "issuer",
        "audience",
        "expired",
        "not_yet_valid",
        "unknown_key",
        "signature",
        "scope",
        "unavailable",
        "too_large",
        "binding",
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES.get(self as usize).copied().unwrap_or_default()
    }

    pub(crate) fn status(self) -> u16 {
        match self {
            Self::InvalidRequest => 400,
            Self::Scope => 403,
            Self::TooLarge => 500,
            Self::Unavailable => 503,
            _ => 401,
        }
    }

    /// Returns the value of `WWW-Authenticate`, or `None` if the client is not at fault.
    pub(crate) fn challenge(self, realm: &str, scopes: &[String]) -> Option<String> {
        let start = format!("Bearer realm=\"{realm}\"");
        let description = match self {
            Self::Unavailable | Self::TooLarge => return None,
            Self::Missing => return Some(start),
            Self::Scope => {
                return Some(format!(
                    "{start}, error=\"insufficient_scope\", scope=\"{}\"",
                    scopes.join(" ")
                ));
            }
            Self::InvalidRequest => "The request must have exactly one token",
            Self::Malformed => "The token is malformed",
            Self::Algorithm => "The algorithm is not accepted",
            Self::Type => "The token type is not accepted",
            Self::Issuer => "The issuer is not accepted",
            Self::Audience => "The audience is not accepted",
            Self::Expired => "The token has expired or has no expiry time",
            Self::NotYetValid => "The token is not valid yet",
            Self::UnknownKey => "The signing key is unknown",
            Self::Binding => "The token is bound to a key that was not presented",
            Self::Signature => "The signature is invalid",
        };
        let code = if self == Self::InvalidRequest { "invalid_request" } else { "invalid_token" };
        Some(format!("{start}, error=\"{code}\", error_description=\"{description}\""))
    }
}
