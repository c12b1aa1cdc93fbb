//! A proxy's `compression` settings, and the choice of an algorithm from `Accept-Encoding` (HAProxy manual
//! 4.2, `compression algo`). The compression of bodies is implemented elsewhere.

use haproxy_cfg_parser::model::Proxy;
use haproxy_cfg_parser::setting;
use lb_wire::http::header::list_elements;
use lb_wire::http::{HeaderId, HeaderKey, Headers};
use std::sync::LazyLock;

/// One of HAProxy's compression algorithms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// No compression; the body is unchanged.
    Identity,
    /// The gzip format (RFC 1952).
    Gzip,
    /// The zlib format (RFC 1950).
    Deflate,
    /// Raw DEFLATE (RFC 1951), which browsers also accept as `deflate`.
    RawDeflate,
}

impl Algorithm {
    /// Returns the `Content-Encoding` token, or `None` for `identity`.
    fn token(self) -> Option<&'static str> {
        match self {
            Self::Identity => None,
            Self::Gzip => Some("gzip"),
            Self::Deflate | Self::RawDeflate => Some("deflate"),
        }
    }
}

/// A content coding that lb can produce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    /// An algorithm that HAProxy also has.
    Classic(Algorithm),
    /// Brotli (RFC 7932).
    Brotli,
    /// Zstandard (RFC 8878).
    Zstd,
}

impl Coding {
    /// All codings, with their names in `compression algo`.
    pub const ALL: [(&'static str, Self); 6] = [
        ("identity", Self::Classic(Algorithm::Identity)),
        ("deflate", Self::Classic(Algorithm::Deflate)),
        ("raw-deflate", Self::Classic(Algorithm::RawDeflate)),
        ("gzip", Self::Classic(Algorithm::Gzip)),
        ("br", Self::Brotli),
        ("zstd", Self::Zstd),
    ];

    fn named(word: &str) -> Option<Self> {
        Self::ALL.iter().find(|(name, _)| *name == word).map(|(_, coding)| *coding)
    }

    /// Returns the name in `compression algo`.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, coding)| *coding == self).map_or("", |(name, _)| name)
    }

    /// Returns the `Content-Encoding` token, or `None` for `identity`.
    pub fn token(self) -> Option<&'static str> {
        match self {
            Self::Classic(algorithm) => algorithm.token(),
            Self::Brotli | Self::Zstd => Some(self.name()),
        }
    }
}

/// Settings from a section's `compression` directives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compression {
    pub requests: MessageSettings,
    pub responses: MessageSettings,
    /// The `compression direction` setting, as `(compress requests, compress responses)`.
    direction: Option<(bool, bool)>,
    /// Whether to remove `Accept-Encoding` so that servers do not compress (`compression offload`).
    pub offload: bool,
}

/// Compression settings for either requests or responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageSettings {
    /// The configured compression algorithms, in configuration order.
    pub codings: Vec<Coding>,
    /// Lowercased prefixes of the content types to compress; empty means all.
    pub types: Vec<Vec<u8>>,
    /// Minimum body size to compress.
    pub min_size: u64,
}

static ACCEPT_ENCODING: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"accept-encoding"));

impl Compression {
    /// Reads a section's `compression` directives. Returns `None` if they set nothing.
    pub fn of(proxy: &Proxy) -> Option<Self> {
        let mut settings = Self::default();
        for (key, words) in proxy.settings() {
            let types = words.iter().map(|word| word.to_ascii_lowercase());
            if key == setting::COMPRESSION_ALGO || key == setting::COMPRESSION_ALGO_RES {
                for coding in words.iter().filter_map(|word| Coding::named(word.display())) {
                    if !settings.responses.codings.contains(&coding) {
                        settings.responses.codings.push(coding);
                    }
                }
            } else if key == setting::COMPRESSION_TYPE || key == setting::COMPRESSION_TYPE_RES {
                settings.responses.types.extend(types);
            } else if key == setting::COMPRESSION_TYPE_REQ {
                settings.requests.types.extend(types);
            }
        }

        settings.requests.codings.extend(proxy.get(setting::COMPRESSION_ALGO_REQ).and_then(Coding::named));
        settings.requests.min_size = proxy.get(setting::COMPRESSION_MINSIZE_REQ).unwrap_or(0);
        settings.responses.min_size = proxy.get(setting::COMPRESSION_MINSIZE_RES).unwrap_or(0);
        // The argument is `request`, `response` or `both`.
        let direction = proxy.get(setting::COMPRESSION_DIRECTION);
        settings.direction = direction.map(|word| (word != "response", word != "request"));
        settings.offload = proxy.has(setting::COMPRESSION_OFFLOAD);
        (settings != Self::default()).then_some(settings)
    }

    /// Returns the `compression direction` setting as `(compress requests, compress responses)`.
    pub fn direction(&self) -> (bool, bool) {
        self.direction.unwrap_or((false, true))
    }

    /// Returns the configured coding with the highest q-value in `Accept-Encoding`. Only codings that pass
    /// `is_allowed` are considered.
    ///
    /// On a tie, `br` and `zstd` win, in configuration order. Other ties go to the coding that the client
    /// lists first, as in HAProxy. That rule alone would never select `br` or `zstd`, because browsers list
    /// `gzip` first.
    pub fn negotiate(&self, request: &Headers, is_allowed: fn(Coding) -> bool) -> Option<Coding> {
        if request.first_of(HeaderId::UserAgent).is_some_and(has_broken_compression) {
            return None;
        }

        let codings = &self.responses.codings;
        // Ranked by q-value, then by precedence.
        let mut best: Option<((u32, usize), Coding)> = None;
        for element in request.values(&ACCEPT_ENCODING).flat_map(list_elements) {
            let mut parts = element.split(|byte| *byte == b';');
            let token = parts.next().unwrap_or_default().trim_ascii();
            let quality =
                parts.find_map(|part| part.trim_ascii().strip_prefix(b"q=")).map_or(1000, parse_quality);

            // `Accept-Encoding: *` does not select `br` or `zstd`. A client that can decode those lists them
            // explicitly.
            let matches = |(_, coding): &(usize, &Coding)| match coding {
                Coding::Classic(_) if token == b"*" => true,
                coding => coding.token().is_some_and(|name| token.eq_ignore_ascii_case(name.as_bytes())),
            };
            let mut latest_first =
                codings.iter().rev().enumerate().filter(|(_, coding)| is_allowed(**coding));
            let Some((distance_from_end, coding)) = latest_first.find(matches) else { continue };

            // HAProxy's algorithms have precedence 0. `br` and `zstd` rank above them, and the one that is configured
            // first ranks highest.
            let precedence = if matches!(coding, Coding::Classic(_)) { 0 } else { distance_from_end + 1 };
            let rank = (quality, precedence);
            if quality > 0 && best.is_none_or(|(best, _)| rank > best) {
                best = Some((rank, *coding));
            }
        }

        if let Some((_, coding)) = best {
            return Some(coding);
        }
        let identity = Coding::Classic(Algorithm::Identity);
        codings.contains(&identity).then_some(identity)
    }

    /// Returns whether any algorithm is configured for responses.
    pub fn is_active(&self) -> bool {
        !self.responses.codings.is_empty()
    }
}

/// Returns whether the user agent mishandles compressed bodies: any `Mozilla/4` except Internet
/// Explorer 6 SP2 and later.
fn has_broken_compression(agent: &[u8]) -> bool {
    let Some(rest) = agent.strip_prefix(b"Mozilla/4") else { return false };
    let Some(at) = memchr::memmem::find(rest, b"MSIE ") else { return true };
    match rest.get(at + 5) {
        Some(b'6') => memchr::memmem::find(rest, b"SV1").is_none(),
        Some(b'7'..=b'9' | b'1') => false,
        _ => true,
    }
}

/// Parses a quality value (RFC 9110 12.4.2) into thousandths.
fn parse_quality(text: &[u8]) -> u32 {
    let digit = |index: usize| {
        text.get(index).filter(|byte| byte.is_ascii_digit()).map_or(0, |byte| u32::from(byte - b'0'))
    };
    (digit(0) * 1000 + digit(2) * 100 + digit(3) * 10 + digit(4)).min(1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(names: &str) -> Compression {
        let codings = names.split(' ').filter_map(Coding::named).collect();
        Compression {
            responses: MessageSettings { codings, ..MessageSettings::default() },
            ..Compression::default()
        }
    }

    fn accepting(accept: &str) -> Headers {
        let mut request = Headers::default();
        request.append(b"accept-encoding", accept.as_bytes());
        request
    }

    #[test]
    fn accept_encoding_selects_the_algorithm() {
        use crate::base::http::compression::Algorithm::*;
        let both = settings("gzip deflate");
        for (accept, chosen) in [
            ("gzip", Some(Gzip)),
            ("GZIP", Some(Gzip)),
            ("*", Some(Deflate)),
            ("gzip;q=0.1, deflate", Some(Deflate)),
            ("deflate, gzip", Some(Deflate)),
            ("br, gzip;q=0.2,*;q=0", Some(Gzip)),
            ("gzip;q=0, deflate;q=0", None),
            ("identity", None),
            ("x-gzip", None),
        ] {
            assert_eq!(both.negotiate(&accepting(accept), |_| true), chosen.map(Coding::Classic), "{accept}");
        }
        assert_eq!(both.negotiate(&Headers::default(), |_| true), None);
        let chosen = settings("gzip identity").negotiate(&Headers::default(), |_| true);
        assert_eq!(chosen, Some(Coding::Classic(Identity)));
    }

    #[test]
    fn brotli_and_zstd_win_ties_in_order_of_declaration() {
        for (names, accept, chosen) in [
            ("gzip br zstd", "gzip, deflate, br, zstd", "br"),
            ("zstd br gzip", "gzip, deflate, br, zstd", "zstd"),
            ("zstd br gzip", "gzip, br;q=0.9, zstd;q=0.8", "gzip"),
            ("zstd br gzip", "gzip;q=0.1, br;q=0.9, zstd;q=0", "br"),
            ("gzip br", "*", "gzip"),
            ("br", "*", ""),
        ] {
            let found = settings(names).negotiate(&accepting(accept), |_| true);
            assert_eq!(found.map_or("", Coding::name), chosen, "{names}: {accept}");
        }
    }

    #[test]
    fn broken_user_agents_are_detected() {
        for (agent, is_broken) in [
            ("Mozilla/5.0 (X11)", false),
            ("Mozilla/4.0 (x)", true),
            ("Mozilla/4.0 (compatible; MSIE 5.5)", true),
            ("Mozilla/4.0 (compatible; MSIE 6.0; Windows NT 5.1)", true),
            ("Mozilla/4.0 (compatible; MSIE 6.0; Windows NT 5.1; SV1)", false),
            ("Mozilla/4.0 (compatible; MSIE 7.0)", false),
        ] {
            assert_eq!(has_broken_compression(agent.as_bytes()), is_broken, "{agent}");
        }
    }
}
