//! Steers the choice of a session's group, TLS 1.3 cipher suite and record size, which AWS-LC makes differently from
//! OpenSSL.

use super::names::{self, Suite};
use crate::settings::Settings;
use crate::sys::{self, library};
use crate::tls_hello;
use crate::versions::Range;
use openssl::error::ErrorStack;
use openssl::ssl::{SslRef, SslVersion};

// TLS extension types.
const MAX_FRAGMENT_LENGTH: u16 = 1;
const SUPPORTED_GROUPS: u16 = 10;
const KEY_SHARE: u16 = 51;

/// The algorithms of a certificate's settings, in order of preference.
pub(crate) struct Preferences {
    groups: Vec<u16>,
    /// The parts of the list of groups between `/`. Empty without TLS 1.3, which alone has key shares.
    tiers: Vec<Vec<u16>>,
    /// Empty if the client's order applies.
    suites: Vec<Suite>,
}

impl Preferences {
    /// `settings` must be valid.
    pub(crate) fn new(settings: &Settings, versions: Range, _has_own_groups: bool) -> Self {
        let suites = if settings.prefer_client_ciphers { None } else { settings.ciphersuites.as_deref() };
        let list = settings.groups().unwrap_or(names::DEFAULT_GROUPS);
        let has_tls_1_3 = versions.max == SslVersion::TLS1_3;
        Self {
            groups: names::groups(list).unwrap_or_default(),
            tiers: if has_tls_1_3 { list.split('/').filter_map(names::groups).collect() } else { Vec::new() },
            suites: suites.map(names::suites).unwrap_or_default(),
        }
    }

    /// Applies the preferences to a session that has just received a ClientHello with the `offered` cipher suites.
    pub(crate) fn apply(&self, session: &mut SslRef, offered: &[u8]) -> Result<(), ErrorStack> {
        // The library cannot acknowledge this extension (RFC 6066, section 4). Most devices continue without that, and
        // only fail at a record that exceeds their buffer.
        if let Some(&[code @ 1..=4]) = sys::hello_extension(session, MAX_FRAGMENT_LENGTH) {
            library::set_max_record_len(session, 256_usize << code);
        }

        let is_offered = |(id, _): &&Suite| offered.chunks_exact(2).any(|suite| suite == id);
        if let Some((_, name)) = self.suites.iter().find(is_offered) {
            library::set_suite(session, name)?;
        }

        let supported = sys::hello_extension(session, SUPPORTED_GROUPS).unwrap_or_default();
        let shared = sys::hello_extension(session, KEY_SHARE).and_then(tls_hello::key_share_groups);
        match self.group_with_key(supported.get(2..).unwrap_or_default(), &shared.unwrap_or_default()) {
            Some(group) => library::set_groups(session, &[group]),
            None => library::set_groups(session, &self.groups),
        }
    }

    /// Returns a group for which the client has sent a key, which saves a round trip. Only the first tier that the client
    /// supports counts. Both lists have two bytes per group.
    fn group_with_key(&self, supported: &[u8], shared: &[u8]) -> Option<u16> {
        let has = |list: &[u8], group: &u16| list.chunks_exact(2).any(|id| id == group.to_be_bytes());
        let tier = self.tiers.iter().find(|tier| tier.iter().any(|group| has(supported, group)))?;
        tier.iter().copied().find(|group| has(shared, group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P_256: [u8; 2] = [0, 0x17];
    const P_384: [u8; 2] = [0, 0x18];
    const X25519: [u8; 2] = [0, 0x1d];
    const HYBRID: [u8; 2] = [0x11, 0xec];

    fn group(max: SslVersion, supported: &[[u8; 2]], shared: &[[u8; 2]]) -> Option<[u8; 2]> {
        let versions = Range { min: SslVersion::TLS1_2, max, hole: false, ignored: false };
        let preferences = Preferences::new(&Settings::default(), versions, false);
        preferences.group_with_key(&supported.concat(), &shared.concat()).map(u16::to_be_bytes)
    }

    #[test]
    fn a_key_share_selects_the_group_within_the_best_tier() {
        assert_eq!(group(SslVersion::TLS1_3, &[P_256, X25519], &[P_256]), Some(P_256));
        assert_eq!(group(SslVersion::TLS1_3, &[X25519, HYBRID], &[X25519, HYBRID]), Some(HYBRID));
        assert_eq!(group(SslVersion::TLS1_3, &[X25519, HYBRID], &[X25519]), None);
        assert_eq!(group(SslVersion::TLS1_3, &[P_384, X25519], &[P_384]), None);
    }

    #[test]
    fn tls_1_2_keeps_all_groups() {
        assert_eq!(group(SslVersion::TLS1_2, &[HYBRID, X25519], &[HYBRID]), None);
    }
}
