//! Private keys that are encrypted with a passphrase.

use haproxy_cfg_parser::raw::without_mark;
use openssl::pkey::PKey;

/// Returns whether the PEM text contains an encrypted key, in PKCS #8 or the traditional format.
pub fn has_encrypted_key(pem: &[u8]) -> bool {
    let is_marker = |line: &[u8]| {
        line.starts_with(b"-----BEGIN ENCRYPTED PRIVATE KEY") || line.starts_with(b"Proc-Type: 4,ENCRYPTED")
    };
    pem.split(|byte| *byte == b'\n').map(without_mark).any(is_marker)
}

/// Returns `pem` with the decrypted key in front, where it is found first. Returns `None` if `passphrase` is wrong.
pub fn decrypt_key(pem: &[u8], passphrase: &[u8]) -> Option<Vec<u8>> {
    let supply = |buffer: &mut [u8]| {
        let Some(target) = buffer.get_mut(..passphrase.len()) else { return Ok(0) };
        target.copy_from_slice(passphrase);
        Ok(passphrase.len())
    };
    let key = PKey::private_key_from_pem_callback(pem, supply).ok()?;
    Some([&key.private_key_to_pem_pkcs8().ok()?, pem].concat())
}
