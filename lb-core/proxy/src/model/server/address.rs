//! A server's address, which may change at run time.

use super::Server;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::model;
use lb_tls::Store;
use lb_wire::net::ServerAddress;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A server's current address and the number of times it has changed. Reading the address needs no lock and
/// updates no reference count.
#[derive(Debug)]
pub(super) struct AddressCell {
    address: ArcSwap<ServerAddress>,
    address_changes: AtomicU32,
}

impl AddressCell {
    pub(super) fn new(address: ServerAddress) -> Self {
        Self { address: ArcSwap::from_pointee(address), address_changes: AtomicU32::new(0) }
    }
}

impl Server {
    /// Returns the server's current address.
    #[inline]
    pub fn address(&self) -> ServerAddress {
        (**self.current_address.address.load()).clone()
    }

    /// Returns whether the server's address is a Unix socket, either a path or an abstract name.
    pub(crate) fn is_unix_socket(&self) -> bool {
        matches!(**self.current_address.address.load(), ServerAddress::Unix(_) | ServerAddress::Abstract(_))
    }

    /// Returns how many times the server's address has changed. To detect a stale connection, save this count
    /// before calling [`Self::address`] and compare it later.
    ///
    /// For a server with TLS, the count includes changes to certificates, CAs and CRLs, or a busy pool would never apply
    /// them. Those of `bind` lines count too, because the server may be one of lb's own listeners.
    #[inline]
    pub fn address_changes(&self) -> u32 {
        let tls_changes = if self.transport.tls.is_some() { Store::change_count() } else { 0 };
        self.current_address.address_changes.load(Ordering::Acquire).wrapping_add(tls_changes)
    }

    /// Sets the address for new connections and returns whether it changed.
    ///
    /// After a change, idle connections to the old address are closed and active ones are not reused. The
    /// load-balancing table is updated, and the results of earlier health checks are discarded.
    pub fn set_address(self: &Arc<Self>, address: ServerAddress) -> bool {
        let previous = self.current_address.address.swap(Arc::new(address.clone()));
        if *previous == address {
            return false;
        }
        self.current_address.address_changes.fetch_add(1, Ordering::Release);
        self.forget_health();
        // With `hash-key addr`, a server's position on the consistent hash ring depends on its address.
        self.pool.server_changed(self);
        true
    }

    /// Prevents the reuse of all existing connections, as a change of the address does.
    pub(super) fn retire_connections(&self) {
        self.offers.all().clear();
        self.current_address.address_changes.fetch_add(1, Ordering::Release);
    }

    /// Enables or disables TLS for traffic to this server. A change closes the server's idle connections.
    pub(crate) fn set_encrypted(&self, encrypted: bool) {
        // QUIC always uses TLS, even if a state file from before the server became a QUIC server says otherwise.
        let encrypted = encrypted || self.http_versions().quic.is_some();
        let transport = self.transport();
        let was_encrypted = transport.encryption().is_some();
        // As in HAProxy, the state file then shows `ssl off` instead of `no-ssl`.
        transport.override_tls(encrypted);
        if transport.encryption().is_some() != was_encrypted {
            self.current_address.address_changes.fetch_add(1, Ordering::Release);
        }
    }

    /// Returns whether traffic is encrypted, if that differs from the server's line.
    pub(crate) fn encryption_override(&self) -> Option<bool> {
        let encrypted = self.transport.encryption().is_some();
        let can_change = self.transport.tls.is_some() && !self.config.is_quic();
        (can_change && encrypted != self.config.ssl).then_some(encrypted)
    }

    /// Returns the host name that the address is resolved from. `None` for a literal address, or
    /// while no SRV record is assigned.
    pub fn hostname(&self) -> Option<Arc<String>> {
        self.hostname.load_full()
    }

    /// Sets the host name that the address is resolved from.
    pub fn set_hostname(&self, name: Option<String>) {
        let name = name.map(Arc::new);
        let previous = self.hostname.swap(name.clone());
        if previous != name {
            // `hash-type ketama` places a server by its host name.
            self.pool.server_changed(self);
        }
    }

    /// Returns the server's host name if the C library resolves it, and no command has set another address.
    pub fn libc_name(&self) -> Option<&str> {
        let model::Address::Inet { host: model::Host::Name(name), .. } = &self.config.address else {
            return None;
        };
        let methods = self.config.init_addr.as_deref().unwrap_or(crate::model::resolve::METHODS);
        let uses_libc = methods.split(',').find(|method| *method != "last") == Some("libc");
        let has_other_source = self.config.resolve.resolvers.is_some() || self.history.is_readdressed();
        (uses_libc && !has_other_source).then_some(name.as_str())
    }

    /// Returns the SRV name that provides the server's address, if any.
    pub fn service(&self) -> Option<&str> {
        let model::Address::Inet { host: model::Host::Name(name), .. } = &self.config.address else {
            return None;
        };
        crate::model::resolve::is_service(name, &self.config).then_some(name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::server::testing::servers;

    #[test]
    fn address_change_is_counted_once() {
        let server = &servers(&[1], |_| ())[0];
        let old = server.address();
        assert!(!server.set_address(old.clone()));
        assert_eq!(server.address_changes(), 0);
        let new = ServerAddress::Inet(([127, 0, 0, 2], 81).into());
        assert!(server.set_address(new.clone()));
        assert_eq!((server.address(), server.address_changes()), (new, 1));
        assert!(server.set_address(ServerAddress::Unresolved(81)));
        assert_eq!((server.address().ip(), server.address().port(), server.address_changes()), (None, 81, 2));
    }
}
