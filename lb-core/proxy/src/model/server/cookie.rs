//! A server's cookie value: configured with `cookie`, or derived from its address (manual 4.2
//! "dynamic-cookie-key").

use super::Server;
use super::pool_state::ServerPool;
use haproxy_cfg_parser::model::Proxy;
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::setting;
use lb_wire::net::ServerAddress;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use xxhash_rust::xxh64::xxh64;

/// A backend's settings for dynamic cookies, which the runtime API can change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DynamicCookie {
    /// Whether servers without a `cookie` get a value.
    pub is_enabled: bool,
    /// The secret from which the values are derived, in the encoding of [`raw`].
    pub key: Option<String>,
}

impl DynamicCookie {
    /// Returns the settings in the configuration of `proxy`.
    pub(crate) fn from_proxy(proxy: &Proxy) -> Self {
        let is_enabled = proxy.cookie.as_ref().is_some_and(|cookie| cookie.dynamic);
        Self {
            is_enabled,
            key: proxy.bytes(setting::DYNAMIC_COOKIE_KEY).map(|key| raw::text(key).into_owned()),
        }
    }

    /// Changes the current settings of the backend that owns `pool`.
    pub fn edit(pool: &ServerPool, edit: impl FnOnce(&mut Self)) {
        let mut settings = Self::clone(&pool.dynamic_cookie.load());
        edit(&mut settings);
        pool.dynamic_cookie.store(Arc::new(settings));
    }
}

/// Returns a server's cookie value, if it has one.
pub(crate) fn cookie_value(server: &Server) -> Option<Cow<'_, [u8]>> {
    if let Some(value) = &server.config.cookie {
        return Some(value.as_bytes().into());
    }
    let settings = server.pool.dynamic_cookie.load();
    if !settings.is_enabled {
        return None;
    }
    let key = settings.key.as_ref()?;
    match server.address() {
        ServerAddress::Inet(address) => Some(dynamic_value(key, address).into_bytes().into()),
        _ => None,
    }
}

impl Server {
    /// Returns the configured or dynamic cookie value, for statistics.
    pub fn cookie_text(&self) -> Option<String> {
        cookie_value(self).map(|value| raw::text(&value).into_owned())
    }
}

/// Computes a dynamic cookie value exactly as HAProxy does, so that both send a client to the same
/// server.
fn dynamic_value(key: &str, address: SocketAddr) -> String {
    let mut bytes = raw::bytes(key).into_owned();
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
        assert_eq!(dynamic_value("secret", address), "eb239131686132db");
    }
}
