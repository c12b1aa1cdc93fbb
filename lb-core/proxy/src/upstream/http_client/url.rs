//! Parsing of `http` and `https` URLs.

use http::uri::{Scheme, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// An absolute URL without user information or fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) is_https: bool,
    /// Lower-case host name or IP address, without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// Path and query.
    pub(super) target: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.parse().ok()?;
        let is_https = *uri.scheme()? == Scheme::HTTPS;
        if !is_https && *uri.scheme()? != Scheme::HTTP {
            return None;
        }

        // `Uri` accepts user information, and treats an invalid port as none.
        let port = match uri.authority()?.as_str().strip_prefix(uri.host()?)? {
            "" => default_port(is_https),
            port => port.strip_prefix(':')?.parse().ok()?,
        };
        let host = uri.host()?.trim_matches(['[', ']']).to_ascii_lowercase();
        if host.is_empty() {
            return None;
        }

        let target = match uri.query() {
            Some(query) => format!("{}?{query}", uri.path()),
            None => uri.path().to_owned(),
        };
        Some(Self { is_https, host, port, target })
    }

    /// Returns the value of the `Host` header.
    pub(super) fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        if self.port == default_port(self.is_https) { host } else { format!("{host}:{}", self.port) }
    }

    /// Resolves the value of a `Location` header against this URL.
    pub(super) fn join(&self, location: &str) -> Option<Self> {
        let scheme = if self.is_https { "https" } else { "http" };
        let first_segment = location.split(['/', '?', '#']).next().unwrap_or_default();
        if first_segment.contains(':') {
            return Self::parse(location);
        }

        let path = self.target.split('?').next().unwrap_or_default();
        let base = match location.as_bytes() {
            [b'/', b'/', ..] => return Self::parse(&format!("{scheme}:{location}")),
            [b'/', ..] => "",
            [b'?', ..] => path,
            _ => path.trim_end_matches(|c| c != '/'),
        };
        Self::parse(&format!("{scheme}://{}{base}{location}", self.authority()))
    }

    pub(super) fn has_origin_of(&self, other: &Self) -> bool {
        (self.is_https, &self.host, self.port) == (other.is_https, &other.host, other.port)
    }
}

fn default_port(is_https: bool) -> u16 {
    if is_https { 443 } else { 80 }
}

/// Returns whether the client can send requests to `text`.
pub fn is_url(text: &str) -> bool {
    Url::parse(text).is_some()
}

/// Percent-encodes `text` for use as a query value.
pub fn encode_query(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn parses_urls() {
        let parts = |text| Url::parse(text).map(|url| (url.authority(), url.port, url.target));
        assert_eq!(parts("https://A.test/dir?x#y"), Some(("a.test".into(), 443, "/dir?x".into())));
        assert_eq!(parts("http://[::1]:14000"), Some(("[::1]:14000".into(), 14000, "/".into())));
        assert_eq!(parts("http://[::1]?a"), Some(("[::1]".into(), 80, "/?a".into())));
        for invalid in ["ftp://a/b", "a", "https:///x", "http://a/b\r\nc", "http://a:x/", "http://u@a/"] {
            assert_eq!(parts(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn resolves_redirect_locations() {
        let base = Url::parse("https://a.test:8/x/y?q=/1").unwrap();
        for (location, expected) in [
            ("z", "https://a.test:8/x/z"),
            ("/z?u=http://b", "https://a.test:8/z?u=http://b"),
            ("?r", "https://a.test:8/x/y?r"),
            ("//b.test/z", "https://b.test/z"),
            ("http://b.test", "http://b.test/"),
        ] {
            assert_eq!(base.join(location), Url::parse(expected), "{location}");
        }
    }

    #[test]
    fn encodes_query_values() {
        assert_eq!(encode_query("{\"a\":[\"b=c\"]}"), "%7B%22a%22%3A%5B%22b%3Dc%22%5D%7D");
    }
}
