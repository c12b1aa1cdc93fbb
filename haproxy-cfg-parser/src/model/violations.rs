//! The violations of HTTP that `option accept-unsafe-violations-in-http-request` and `-response` can accept.

/// The messages in which a violation can occur.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Request,
    Response,
    Both,
}

/// A set of violations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violations(u16);

#[rustfmt::skip]
const NAMES: &[(&str, Direction, Violations)] = &[
    ("none", Direction::Both, Violations::NONE),
    ("all", Direction::Both, Violations::ALL),
    ("fragment-in-url", Direction::Request, Violations::FRAGMENT),
    ("non-ascii-in-url", Direction::Request, Violations::NON_ASCII_TARGET),
    ("long-status-code", Direction::Response, Violations::LONG_STATUS),
    ("short-status-code", Direction::Response, Violations::SHORT_STATUS),
    ("non-token-in-header-name", Direction::Both, Violations::HEADER_NAME),
    ("nul-in-header-value", Direction::Both, Violations::NUL_IN_VALUE),
    ("inconsistent-transfer-encoding", Direction::Response, Violations::TRANSFER_ENCODING),
    ("unparsable-authority", Direction::Request, Violations::AUTHORITY),
    ("invalid-connect-authority", Direction::Request, Violations::CONNECT_AUTHORITY),
    ("empty-authority-host", Direction::Request, Violations::EMPTY_HOST),
    ("mismatch-authority-host", Direction::Request, Violations::CONFLICTING_HOST),
    ("invalid-version-string", Direction::Both, Violations::VERSION),
    ("invalid-websocket-key", Direction::Both, Violations::WEBSOCKET_KEY),
    ("http-1.0-status-1xx", Direction::Response, Violations::INTERIM_IN_HTTP10),
    ("trace-with-content", Direction::Request, Violations::BODY_IN_TRACE),
];

impl Violations {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// Every violation.
    pub const ALL: Self = Self(u16::MAX);
    /// `#` in the target.
    pub const FRAGMENT: Self = Self(1);
    /// A byte above 127 in the target.
    pub const NON_ASCII_TARGET: Self = Self(1 << 1);
    /// A status of more than three digits.
    pub const LONG_STATUS: Self = Self(1 << 2);
    /// A status of fewer than three digits.
    pub const SHORT_STATUS: Self = Self(1 << 3);
    /// An invalid character in a header's name.
    pub const HEADER_NAME: Self = Self(1 << 4);
    /// NUL in a header's value.
    pub const NUL_IN_VALUE: Self = Self(1 << 5);
    /// An empty or repeated transfer coding.
    pub const TRANSFER_ENCODING: Self = Self(1 << 6);
    /// An invalid character in the target's authority.
    pub const AUTHORITY: Self = Self(1 << 7);
    /// A CONNECT whose target is not `host:port`.
    pub const CONNECT_AUTHORITY: Self = Self(1 << 8);
    /// An absolute target without a host.
    pub const EMPTY_HOST: Self = Self(1 << 9);
    /// A `Host` that differs from the target's authority.
    pub const CONFLICTING_HOST: Self = Self(1 << 10);
    /// An unknown version or protocol.
    pub const VERSION: Self = Self(1 << 11);
    /// A WebSocket handshake without its key.
    pub const WEBSOCKET_KEY: Self = Self(1 << 12);
    /// A 1xx response from or to HTTP/1.0.
    pub const INTERIM_IN_HTTP10: Self = Self(1 << 13);
    /// TRACE with a body.
    pub const BODY_IN_TRACE: Self = Self(1 << 14);

    /// Returns whether the set has all of `other`.
    pub fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns the set, with `other` added if `is_present`.
    pub fn with_if(self, other: Self, is_present: bool) -> Self {
        if is_present { Self(self.0 | other.0) } else { self }
    }

    /// Applies the argument of `keyword`, which is `acceptable-http-request-violations` or its counterpart. Names
    /// replace the set, unless they follow a `+` or `-` anywhere earlier in the list.
    pub(crate) fn edited(self, keyword: &str, list: &str) -> Result<Self, String> {
        let direction = if keyword.contains("response") { Direction::Response } else { Direction::Request };
        let mut result = self;
        // The set before the last sign, and the names since then.
        let mut base = Self::NONE;
        let mut named = Self::NONE;
        let mut removes = false;
        for item in list.split_terminator(',') {
            let name = item.trim_start_matches(['+', '-']);
            if name.len() < item.len() {
                base = result;
                named = Self::NONE;
                removes = item[..item.len() - name.len()].ends_with('-');
            }
            let Some((_, directions, violations)) = NAMES.iter().find(|(known, ..)| *known == name) else {
                return Err(format!("Invalid http-violation type '{name}' in '{keyword}'."));
            };
            if ![direction, Direction::Both].contains(directions) {
                return Err(format!("http-violation '{name}' is not compatible with '{keyword}'."));
            }
            named = if name == "none" { Self::NONE } else { Self(named.0 | violations.0) };
            result = Self(if removes { base.0 & !named.0 } else { base.0 | named.0 });
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_replaces_adds_or_removes() {
        let edited = |list: &str| Violations::FRAGMENT.edited("acceptable-http-request-violations", list);
        assert_eq!(edited("trace-with-content"), Ok(Violations::BODY_IN_TRACE));
        assert_eq!(
            edited("+trace-with-content"),
            Ok(Violations::FRAGMENT.with_if(Violations::BODY_IN_TRACE, true))
        );
        assert_eq!(edited("-trace-with-content,fragment-in-url"), Ok(Violations::NONE));
        assert_eq!(edited("all,-fragment-in-url"), Ok(Violations(u16::MAX - 1)));
        assert!(edited("long-status-code").is_err() && edited("other").is_err());
    }
}
