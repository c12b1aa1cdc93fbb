//! TLS certificates, settings and contexts (manual 5.1, 5.2).
//!
//! The TLS library is used here and in [`lb_wire::net::Tls`], which performs the I/O; other code sees
//! only [`SessionInfo`]. `sys::library` hides the differences between the interfaces of AWS-LC and OpenSSL, and
//! `dialect` those between their behaviour.
//!
//! # Code map
//!
//! | Modules | Contents |
//! |---|---|
//! | `store` | All loaded files by name: loading, runtime API changes and replication. |
//! | `pem`, `pair`, `companion`, `ca`, `crl`, `list` | Parsers for certificates, their companion files, CA files, CRLs and crt-lists. |
//! | `settings`, `versions`, `context` | The TLS keywords, and the library contexts built from them. |
//! | `endpoint`, `table`, `names`, `generate` | TLS for a `bind` line, and the selection of its certificates. |
//! | `requested` | The names that clients have requested from each certificate. |
//! | `connector`, `system_cas` | TLS for a `server` line, and the CAs with which it must verify a name. |
//! | `tickets`, `ocsp`, `updates` | Session ticket keys, OCSP responses and their update schedule. |
//! | `session_info`, `capture`, `certificate` | Data for sample fetches and logs. |
//! | `audit` | Finds the defects of chains and trust stores. |
//! | `account`, `provenance`, `quic` | The cryptography of ACME, and the handshake of QUIC. |
//!
//! # Invariants
//!
//! - A session resumes only under the same trust settings (`context::Trust::digest`), and never after a
//!   verification error, because resumption skips client verification.
//! - AWS-LC refuses every peer that OpenSSL refuses. `just compare generated tls` checks that.
//! - A runtime change reads no file, and takes effect on all lines that use the changed file or on none.
//! - Private keys from runtime API commands stay in memory. They never reach the Raft log or a disk.
//! - `unsafe` is confined to `sys`.
//! - The `ex_data` indexes are statics, because the TLS library allocates them once per process.

mod account;
mod addresses;
pub mod audit;
mod ca;
mod capture;
pub mod certificate;
mod companion;
mod connector;
mod context;
mod crl;
mod der;
mod dialect;
mod endpoint;
pub mod errors;
mod failure;
mod generate;
mod host_name;
pub mod installation;
mod list;
mod multimap;
mod names;
mod ocsp;
mod pair;
mod parsed;
mod passphrase;
mod pem;
mod policy;
mod protocols;
mod provenance;
pub mod providers;
pub mod quic;
mod rehearsal;
mod requested;
mod session_info;
mod settings;
mod store;
mod sys;
mod system_cas;
mod table;
mod tickets;
mod updates;
mod verify;
mod versions;

pub use account::{Account, JwsHeader, KeyType, create_csr, encode};
pub use capture::{CapturedData, CapturedHello, has_received_hello, needs_capture};
pub use connector::Connector;
pub use connector::{HttpUse, SniExpression, SniSources, is_constant};
pub use context::stapling_outcome;
pub use endpoint::{Endpoint, EndpointError, EndpointUse};
pub use failure::LibraryError;
pub use failure::{Failure, HandshakeError};
pub use list::CrtListLine;
pub use ocsp::text as response_text;
pub use pair::CertifiedKey;
pub use passphrase::{decrypt_key, has_encrypted_key};
pub use pem::{PemError, pem_text};
pub use protocols::{InvalidProtocolName, Protocols};
pub use provenance::{OrderOptions, Provenance};
pub use session_info::SessionInfo;
pub use store::FormerChains;
pub use store::decode;
pub use store::hosts;
pub use store::{Content, FileCopy, Store};
pub use sys::set_allocator;
pub use tickets::{Seeds, secret};
pub use updates::{OUTCOMES, Update};

use lb_wire::{clock, net, tls_hello};
use sys::library;

/// The version of the system's OpenSSL with which lb was built. `None` with AWS-LC, which is bundled.
pub const SYSTEM_HEADERS: Option<&str> = option_env!("LB_SYSTEM_OPENSSL");

/// Keywords that this build's TLS library does not support, each with its error message.
pub const UNSUPPORTED_KEYWORDS: &[(&str, &str)] = dialect::UNSUPPORTED_KEYWORDS;

/// The end of a message about a setting or a key that the TLS library has refused. It names the other build.
pub const REMEDY: &str = dialect::REMEDY;

/// Keywords that have no effect with this build's TLS library.
pub const IGNORED_KEYWORDS: &[&str] = dialect::IGNORED_KEYWORDS;

/// Returns the error message for a keyword that this build's TLS library does not support.
pub fn unsupported_reason(name: &str) -> Option<&'static str> {
    UNSUPPORTED_KEYWORDS.iter().find(|(keyword, _)| *keyword == name).map(|(_, reason)| *reason)
}

/// Returns the TLS library's version string, such as `OpenSSL 3.6.0 1 Oct 2025`.
pub fn library() -> &'static str {
    openssl::version::version()
}

/// The version of AWS-LC's API, if that is the TLS library.
pub const AWS_LC_API_VERSION: Option<u32> = library::AWS_LC_API_VERSION;

/// Returns the TLS library's name and the OpenSSL API version that it implements. `.if` conditions in the
/// configuration can test both.
pub fn interface() -> (&'static str, &'static str) {
    let (name, version) = library().split_once(' ').unwrap_or_default();
    (name, library::INTERFACE.or(version.split(' ').next()).unwrap_or_default())
}
