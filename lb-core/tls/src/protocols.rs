//! ALPN protocol lists (manual 5.1 "alpn").

/// An ALPN protocol list in wire format, in order of preference.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Protocols(Vec<u8>);

/// The error for an ALPN protocol name that is empty or too long (RFC 7301 3.1).
#[derive(Debug, thiserror::Error)]
#[error("'alpn' : each protocol name must have 1 to 255 characters")]
pub struct InvalidProtocolName;

/// HTTP versions that lb supports towards clients and towards servers.
pub(crate) const TO_CLIENTS: &[&str] = &["h2", "http/1.1", "http/1.0"];
/// The versions towards clients under `tune.h2.fe.enabled off`.
pub(crate) const WITHOUT_HTTP2: &[&str] = &["http/1.1", "http/1.0"];
/// The only protocol of QUIC listeners.
pub(crate) const OVER_QUIC: &str = "h3";
pub(crate) const TO_SERVERS: &[&str] = &["h2", "http/1.1", "http/1.0"];

impl Protocols {
    /// Parses a comma-separated list of ALPN protocol names. If `speaks_http` is set, drops every name that
    /// is not an HTTP version that lb can use with a backend server.
    ///
    /// # Errors
    /// Fails if a name is empty or longer than 255 bytes.
    pub fn read(list: &str, speaks_http: bool) -> Result<Self, InvalidProtocolName> {
        let mut wire = Vec::new();
        for name in list.split(',') {
            let length = u8::try_from(name.len()).ok().filter(|&length| length > 0);
            wire.push(length.ok_or(InvalidProtocolName)?);
            wire.extend_from_slice(name.as_bytes());
        }
        let mut protocols = Self(wire);
        if speaks_http {
            protocols.retain_supported(TO_SERVERS);
        }
        Ok(protocols)
    }

    /// Keeps only the ALPN protocols listed in `supported`, so that a peer cannot select one that lb does not
    /// support.
    pub(crate) fn retain_supported(&mut self, supported: &[&str]) {
        let mut wire = Vec::new();
        for name in self.names() {
            if supported.iter().any(|protocol| protocol.as_bytes() == name) {
                wire.push(name.len() as u8);
                wire.extend_from_slice(name);
            }
        }
        self.0 = wire;
    }

    /// Returns the list in wire format. An empty list disables ALPN.
    pub(crate) fn wire(&self) -> &[u8] {
        &self.0
    }

    fn names(&self) -> impl Iterator<Item = &[u8]> {
        names(&self.0)
    }

    pub(crate) fn has(&self, protocol: &[u8]) -> bool {
        self.names().any(|name| name == protocol)
    }

    /// Returns the first protocol in this list that the client also offers.
    pub(crate) fn choose<'a>(&self, offered: &'a [u8]) -> Option<&'a [u8]> {
        self.names().find_map(|own| names(offered).find(|name| *name == own))
    }
}

/// Iterates over a list of length-prefixed names.
fn names(mut list: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (&length, rest) = list.split_first()?;
        let (name, next) = rest.split_at_checked(length.into())?;
        list = next;
        Some(name)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn unsupported_protocols_are_removed() {
        for (list, speaks_http, wire) in [
            ("h2,http/1.1", false, &b"\x02h2\x08http/1.1"[..]),
            ("h2,mqtt", true, b"\x02h2"),
            ("mqtt", true, b""),
            ("mqtt", false, b"\x04mqtt"),
        ] {
            assert_eq!(Protocols::read(list, speaks_http).unwrap().wire(), wire, "{list}");
        }
        assert!(Protocols::read("h2,,http/1.1", false).is_err());
        let mut own = Protocols::read("http/1.1,mqtt,h2", false).unwrap();
        own.retain_supported(TO_CLIENTS);
        assert_eq!(own.wire(), b"\x08http/1.1\x02h2");
    }

    #[test]
    fn server_preference_decides() {
        let own = Protocols::read("http/1.1,h2", false).unwrap();
        assert_eq!(own.choose(b"\x02h2\x08http/1.1"), Some(&b"http/1.1"[..]));
        assert_eq!(own.choose(b"\x04mqtt"), None);
        assert_eq!(own.choose(b"\x09h2"), None);
    }
}
