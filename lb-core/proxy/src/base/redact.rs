//! Forms of a key or URL that identify it in logs and metrics without revealing a secret.

use haproxy_cfg_parser::raw;
use sha2::{Digest, Sha256};
use std::net::IpAddr;

/// Number of a hash's bytes that are shown.
const HASH_LEN: usize = 4;

/// Returns the start of what `sha256sum` prints for `text`.
fn hash(text: &str) -> String {
    let digest = Sha256::digest(raw::bytes(text));
    let digits = hex::encode(&digest[..HASH_LEN]);
    format!("sha256:{digits}")
}

/// Returns whether `key` is an IP address or a network.
pub fn is_address(key: &str) -> bool {
    let (address, mask) = key.split_once('/').unwrap_or((key, "0"));
    address.parse::<IpAddr>().is_ok() && (mask.parse::<u8>().is_ok() || mask.parse::<IpAddr>().is_ok())
}

/// Returns the key of a list's entry if it is an address, and otherwise its hash.
pub fn key(key: &str) -> String {
    if is_address(key) { key.to_owned() } else { hash(key) }
}

/// Removes the user information from `url`, and replaces its query with a hash, so that different URLs stay different.
pub fn url(url: &str) -> String {
    let authority = url.split(['/', '?', '#']).nth(2).unwrap_or_default();
    let url = match authority.rsplit_once('@') {
        Some((_, host)) => url.replacen(authority, host, 1),
        None => url.to_owned(),
    };
    match url.split_once('?') {
        Some((start, query)) => format!("{start}?{}", hash(query)),
        None => url,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_are_shown() {
        for address in ["192.0.2.1", "2001:db8::/32", "192.0.2.0/255.255.255.0"] {
            assert_eq!(key(address), address);
        }
        assert_eq!(key("abc"), "sha256:ba7816bf");
        assert!(!is_address("192.0.2.1/secret"));
    }

    #[test]
    fn a_url_loses_its_credentials() {
        assert_eq!(url("https://a:b@c.test/d@e?abc"), "https://c.test/d@e?sha256:ba7816bf");
        assert_eq!(url("https://c.test/keys"), "https://c.test/keys");
    }
}
