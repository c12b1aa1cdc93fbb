//! The only OpenSSL call in the tests that has no safe wrapper.
#![allow(unsafe_code)]

use openssl::ssl::{Ssl, SslSession};

/// Offers `session` for resumption.
pub(super) fn resume(ssl: &mut Ssl, session: &SslSession) {
    // SAFETY: the session was decoded from DER, so it is not associated with another context.
    unsafe { ssl.set_session(session) }.unwrap();
}
