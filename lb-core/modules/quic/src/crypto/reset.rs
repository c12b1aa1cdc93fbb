//! The key of stateless resets without `cluster-secret`.
//!
//! A stateless reset ends a connection that the receiver of a packet does not know. It needs a token that is derived
//! from this key and the connection ID. If all nodes have the key, the next holder of a VIP can reset the clients of a
//! crashed node, which would otherwise wait for their timeout.
//!
//! Any endpoint that shares a connection's key reveals its token to whoever sends it the connection ID (RFC 9000,
//! section 21.11). The cluster's key is therefore bound to one VIP, on which only one node sends resets at a time. All
//! other addresses use a key of this process.

use super::Secret;
use parking_lot::RwLock;
use quinn_proto::crypto::{CryptoError, HmacKey};
use std::cell::Cell;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

/// Process-wide, because [`set_cluster_key`] applies to the sockets of all threads and configurations.
static CLUSTER_KEY: RwLock<Option<[u8; 32]>> = RwLock::new(None);

thread_local! {
    /// The VIP of the datagram or connection that is being processed. quinn-proto passes only the connection ID.
    static VIP: Cell<Option<IpAddr>> = const { Cell::new(None) };
}

/// Sets the secret from which the nodes of a cluster derive the reset tokens of connections to their VIPs.
pub(crate) fn set_cluster_key(key: [u8; 32]) {
    *CLUSTER_KEY.write() = Some(key);
}

pub(crate) struct ResetKey {
    own: Arc<Secret>,
    scope: String,
}

impl ResetKey {
    /// # Errors
    /// Fails if the system has no random numbers.
    pub(crate) fn new(scope: &str) -> io::Result<Self> {
        Ok(Self { own: Secret::new(None, "reset", scope)?, scope: scope.to_owned() })
    }

    /// Selects the VIP for which this thread computes its next tokens, or `None` for another address.
    pub(crate) fn select(vip: Option<IpAddr>) {
        VIP.set(vip);
    }

    fn current(&self) -> Arc<Secret> {
        match VIP.get().zip(*CLUSTER_KEY.read()) {
            Some((vip, key)) => Secret::derive(&key, "reset", &format!("{} {vip}", self.scope)),
            None => Arc::clone(&self.own),
        }
    }
}

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature: &mut [u8]) {
        self.current().sign(data, signature);
    }

    fn signature_len(&self) -> usize {
        self.own.signature_len()
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        self.current().verify(data, signature)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn cluster_key_applies_to_each_vip_separately_and_to_no_other_address() {
        let key = ResetKey::new("0.0.0.0:443").unwrap();
        let tokens = |cluster_key: u8| {
            set_cluster_key([cluster_key; 32]);
            [None, Some([10, 0, 0, 1].into()), Some([10, 0, 0, 2].into())].map(|vip| {
                let mut token = [0; 32];
                ResetKey::select(vip);
                key.sign(b"id", &mut token);
                token
            })
        };
        let [own, first, second] = tokens(1);
        let other = tokens(2);
        assert!(first != own && first != second);
        assert!(other[0] == own && other[1] != first);
        assert_eq!(tokens(1), [own, first, second]);
    }
}
