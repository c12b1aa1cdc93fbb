//! Early data functions of AWS-LC that the `openssl` crate does not wrap.

use foreign_types::ForeignTypeRef;
use openssl::ssl::{Error, SslRef, SslSessionRef};

/// Returns whether the server rejected early data. [`reset_after_reject`] then lets the handshake
/// continue.
pub(crate) fn is_rejected(error: &Error) -> bool {
    error.code().as_raw() == openssl_sys::SSL_ERROR_EARLY_DATA_REJECTED
}

/// Returns whether the handshake is in its early data phase.
pub(crate) fn in_early_data(session: &SslRef) -> bool {
    // SAFETY: the session is borrowed, and the call only reads a number from it.
    unsafe { openssl_sys::SSL_in_early_data(session.as_ptr()) == 1 }
}

/// Returns whether resuming the session `earlier` allows early data.
pub(crate) fn is_capable(earlier: &SslSessionRef) -> bool {
    // SAFETY: the session is borrowed, and the call only reads a number from it.
    unsafe { openssl_sys::SSL_SESSION_early_data_capable(earlier.as_ptr()) == 1 }
}

/// Enables early data for a client that has not sent its ClientHello yet.
pub(crate) fn offer(session: &SslRef) {
    // SAFETY: the session is borrowed from the stream that exclusively owns it, and the call only
    // stores a flag.
    unsafe { openssl_sys::SSL_set_early_data_enabled(session.as_ptr(), 1) };
}

/// Lets the handshake continue after the server rejected early data. Call this only after [`is_rejected`]
/// returned `true`; otherwise AWS-LC aborts the process.
pub(crate) fn reset_after_reject(session: &SslRef) {
    // SAFETY: the session is borrowed from the stream that exclusively owns it.
    unsafe { openssl_sys::SSL_reset_early_data_reject(session.as_ptr()) };
}
