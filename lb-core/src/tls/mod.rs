//! TLS: certificates, what lines say of it, and the contexts that sessions are made of (manual 5.1, 5.2).
//!
//! The library is named here and in [`crate::net::Tls`], which carries the bytes; everybody else sees [`Facts`]. In what OpenSSL and
//! AWS-LC differ, `sys::library` has for both under the same names.

mod account;
mod authorities;
mod beside;
mod blame;
pub(crate) mod certificate;
mod connector;
mod context;
mod endpoint;
pub(crate) mod errors;
mod facts;
mod failure;
mod kept;
mod list;
mod made;
mod names;
mod ocsp;
mod pair;
mod protocols;
mod provenance;
mod settings;
mod store;
mod table;
mod tickets;
mod updates;
mod versions;

pub(crate) use account::{Account, KeyType, encode, request};
pub use connector::Connector;
pub(crate) use connector::{Names, Spoken, is_constant};
pub(crate) use endpoint::{Endpoint, Wrong};
pub use facts::Facts;
pub use failure::LibraryError;
pub(crate) use failure::{Failure, Unshaken};
pub(crate) use kept::{Hello, Told, is_kept};
pub(crate) use ocsp::hex;
pub(crate) use ocsp::text as response_text;
pub(crate) use pair::Pair;
pub(crate) use protocols::Protocols;
pub(crate) use provenance::Provenance;
pub use store::{Content, Edit, FileCopy, Kind, Secret, Store};
pub(crate) use store::{decode, hosts};
pub use tickets::{Seeds, secret};
pub(crate) use updates::{OUTCOMES, Update};

use crate::sys::library;

/// Why a keyword is refused for which this build's library has nothing.
pub(crate) fn lacks(name: &str) -> Option<&'static str> {
    library::LACKS.iter().find(|(known, _)| *known == name).map(|(_, why)| *why)
}

/// The library's name and version, as it says them itself: `OpenSSL 3.6.0 1 Oct 2025`.
pub fn library() -> &'static str {
    openssl::version::version()
}

/// The library's name, and the version of OpenSSL whose interface it has: what conditions in files ask for.
pub fn interface() -> (&'static str, &'static str) {
    let (name, version) = library().split_once(' ').unwrap_or_default();
    (name, library::INTERFACE.or(version.split(' ').next()).unwrap_or_default())
}
