//! TLS certificates, settings and contexts (manual 5.1, 5.2).
//!
//! The TLS library is used here and in [`crate::net::Tls`], which performs the I/O; other code sees
//! only [`SessionInfo`]. `sys::library` hides the differences between OpenSSL and AWS-LC.

mod account;
mod ca;
mod capture;
pub(crate) mod certificate;
mod companion;
mod connector;
mod context;
mod endpoint;
pub(crate) mod errors;
mod failure;
mod generate;
mod list;
mod names;
mod ocsp;
mod pair;
mod protocols;
mod provenance;
mod session_info;
mod settings;
mod store;
mod table;
mod tickets;
mod updates;
mod verify;
mod versions;

#[doc(hidden)]
pub use crate::compat::tls::*;
pub(crate) use account::{Account, KeyType, create_csr, encode};
pub(crate) use capture::{CapturedData, CapturedHello, needs_capture};
pub use connector::Connector;
pub(crate) use connector::{HttpUse, SniSources, is_constant};
pub(crate) use endpoint::{Endpoint, EndpointError};
pub use failure::LibraryError;
pub(crate) use failure::{Failure, HandshakeError};
pub(crate) use ocsp::hex;
pub(crate) use ocsp::text as response_text;
pub(crate) use pair::CertifiedKey;
pub(crate) use protocols::Protocols;
pub(crate) use provenance::Provenance;
pub use session_info::SessionInfo;
pub use store::{Content, Edit, FileCopy, Kind, Secret, Store};
pub(crate) use store::{decode, hosts};
pub use tickets::{Seeds, secret};
pub(crate) use updates::{OUTCOMES, Update};

use crate::sys::library;

/// Returns the error message for a keyword that this build's TLS library does not support.
pub(crate) fn unsupported_reason(name: &str) -> Option<&'static str> {
    library::UNSUPPORTED_KEYWORDS.iter().find(|(known, _)| *known == name).map(|(_, why)| *why)
}

/// Returns the TLS library's version string, such as `OpenSSL 3.6.0 1 Oct 2025`.
pub fn library() -> &'static str {
    openssl::version::version()
}

/// Returns the TLS library's name and the OpenSSL API version it implements, for configuration
/// conditions.
pub fn interface() -> (&'static str, &'static str) {
    let (name, version) = library().split_once(' ').unwrap_or_default();
    (name, library::INTERFACE.or(version.split(' ').next()).unwrap_or_default())
}
