//! The keys of stateless resets and Retry tokens, which nodes with the same `cluster-secret` share.

use super::packet::{Aead, IV_SIZE, TAG_SIZE};
use super::suite::{Suite, hmac_sha256};
use quinn_proto::crypto::{AeadKey, CryptoError, HandshakeTokenKey, HmacKey};
use std::io;
use std::sync::{Arc, OnceLock};

const SIZE: usize = 32;

pub(crate) struct Secret(Vec<u8>);

impl Secret {
    /// Derives the key for one purpose and one [scope](crate::routing::scope), so that no other listener reveals its tokens.
    ///
    /// # Errors
    /// Fails if there is no `cluster_secret` and the system has no random numbers.
    pub(crate) fn new(cluster_secret: Option<&[u8]>, purpose: &str, scope: &str) -> io::Result<Arc<Self>> {
        // One root per process, so that each thread's socket accepts the tokens of the others.
        static RANDOM: OnceLock<[u8; SIZE]> = OnceLock::new();
        let mut random = [0; SIZE];
        getrandom::fill(&mut random)?;
        let root = cluster_secret.unwrap_or(RANDOM.get_or_init(|| random));
        Ok(Self::derive(root, purpose, scope))
    }

    pub(super) fn derive(root: &[u8], purpose: &str, scope: &str) -> Arc<Self> {
        Arc::new(Self(hmac_sha256(root, &[format!("lb quic {purpose} {scope}").as_bytes()])))
    }
}

impl HmacKey for Secret {
    fn sign(&self, data: &[u8], signature: &mut [u8]) {
        for (slot, byte) in signature.iter_mut().zip(hmac_sha256(&self.0, &[data])) {
            *slot = byte;
        }
    }

    fn signature_len(&self) -> usize {
        SIZE
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        let expected = hmac_sha256(&self.0, &[data]);
        let is_valid = signature.len() == expected.len() && openssl::memcmp::eq(signature, &expected);
        if is_valid { Ok(()) } else { Err(CryptoError) }
    }
}

impl HandshakeTokenKey for Secret {
    /// Each token has a key of its own, so the nonce can be constant.
    fn aead_from_hkdf(&self, random: &[u8]) -> Box<dyn AeadKey> {
        Box::new(Aead::new(Suite::Aes256, hmac_sha256(&self.0, &[random]), [0; IV_SIZE]))
    }
}

impl AeadKey for Aead {
    fn seal(&self, data: &mut Vec<u8>, header: &[u8]) -> Result<(), CryptoError> {
        data.extend([0; TAG_SIZE]);
        // quinn-proto panics on an error, while an invalid token only fails one connection.
        if Self::seal(self, 0, header, data).is_err() {
            data.fill(0);
        }
        Ok(())
    }

    fn open<'a>(&self, data: &'a mut [u8], header: &[u8]) -> Result<&'a mut [u8], CryptoError> {
        Self::open(self, 0, header, data)
    }
}
