//! A server's cookie value: configured with `cookie`, or derived from its address (manual 4.2
//! "dynamic-cookie-key").

use crate::server::{Server, ServerAddress};
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use xxhash_rust::xxh64::xxh64;

/// Name of the directive that sets the secret for dynamic cookies. Its value is copied from the backend into
/// each server's settings under this name.
pub(crate) const KEY: &str = "dynamic-cookie-key";

/// Returns a server's cookie value, if it has one.
pub(super) fn of(server: &Server) -> Option<Cow<'_, [u8]>> {
    if let Some(value) = &server.config.cookie {
        return Some(value.as_bytes().into());
    }
    let (_, key) = server.config.others.iter().find(|(name, _)| *name == KEY)?;
    match server.address() {
        ServerAddress::Inet(address) => Some(dynamic(key.first()?, address).into_bytes().into()),
        _ => None,
    }
}

/// Computes a dynamic cookie value exactly as HAProxy does, so that both send a client to the same
/// server.
fn dynamic(key: &str, address: SocketAddr) -> String {
    let mut bytes = key.as_bytes().to_vec();
    match address.ip() {
        IpAddr::V4(ip) => bytes.extend(ip.octets()),
        IpAddr::V6(ip) => bytes.extend(ip.octets()),
    }
    bytes.extend(u32::from(address.port()).to_be_bytes());
    format!("{:016x}", xxh64(&bytes, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_value_matches_haproxy() {
        let address = SocketAddr::new([127, 0, 0, 1].into(), 27902);
        assert_eq!(dynamic("secret", address), "eb239131686132db");
    }
}
