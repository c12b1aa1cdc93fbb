//! Functions of OpenSSL that the `openssl` crate does not wrap.

use foreign_types::ForeignTypeRef;
use openssl::ssl::SslRef;

unsafe extern "C" {
    fn SSL_has_pending(session: *const openssl_sys::SSL) -> libc::c_int;
}

/// Returns whether the session holds received bytes, decrypted or not.
pub(crate) fn has_pending(session: &SslRef) -> bool {
    // SAFETY: the session is borrowed, and the call only reads from it.
    unsafe { SSL_has_pending(session.as_ptr()) == 1 }
}
