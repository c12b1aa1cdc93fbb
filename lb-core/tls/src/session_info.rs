//! TLS session information for rules and logs.

use super::capture::{self, CapturedData};
use super::failure::LibraryError;
use super::verify::{self, VerifyErrors};
use crate::sys;
use openssl::ex_data::Index;
use openssl::nid::Nid;
use openssl::ssl::{NameType, Ssl, SslRef};
use openssl::x509::X509;
use std::sync::LazyLock;

/// The `ex_data` index of a server name that `strict-sni` has refused before the library could store it.
static REFUSED_NAME: LazyLock<Option<Index<Ssl, String>>> = LazyLock::new(|| Ssl::new_ex_index().ok());

/// Keeps a refused server name for the error log.
pub(crate) fn record_refused_name(session: &mut SslRef, name: String) {
    if let Some(index) = *REFUSED_NAME {
        session.set_ex_data(index, name);
    }
}

fn server_name(session: &SslRef) -> Option<String> {
    match session.servername(NameType::HOST_NAME) {
        Some(name) => Some(name.to_owned()),
        None => session.ex_data((*REFUSED_NAME)?).cloned(),
    }
}

/// Properties of a TLS session, captured at the end of the handshake.
#[derive(Debug)]
pub struct SessionInfo {
    /// Name of the protocol version.
    pub version: &'static str,
    /// Name of the cipher suite; `(NONE)` if none was negotiated.
    pub cipher: &'static str,
    /// The cipher's nominal key size and its effective strength, both in bits.
    pub bits: (i32, i32),
    /// The SNI sent by the client.
    pub server_name: Option<String>,
    /// The protocol negotiated through ALPN.
    pub alpn: Option<Vec<u8>>,
    /// Whether the client sent early data.
    pub early: bool,
    /// Whether the session was resumed.
    pub resumed: bool,
    /// The TLS session id.
    pub session_id: Vec<u8>,
    /// Result of verifying the peer's certificate; 0 if it was valid or not requested.
    pub verified: i32,
    /// Verification errors in the peer's chain.
    pub verify_errors: VerifyErrors,
    /// The peer's certificate.
    pub peer: Option<X509>,
    /// The peer's certificate chain. A server's chain starts with its own certificate; a client's chain omits
    /// it.
    pub chain: Vec<X509>,
    /// The root CA of the peer's verified chain.
    pub root: Option<X509>,
    /// The certificate that lb presented.
    pub own: Option<X509>,
    /// Key exchange group in OpenSSL's numbering; 0 if there is none.
    group: i64,
    /// Extra handshake data, captured only if sample fetches need it.
    pub captured: Option<Box<CapturedData>>,
    /// The library error that ended the handshake, if any.
    pub error: Option<LibraryError>,
}

impl SessionInfo {
    /// Collects the properties of a session whose handshake has completed or failed with `error`.
    pub fn of(session: &SslRef, error: Option<LibraryError>) -> Self {
        let cipher = session.current_cipher();
        let bits = cipher.map(|cipher| cipher.bits());
        Self {
            version: session.version_str(),
            cipher: cipher.map_or("(NONE)", |cipher| cipher.name()),
            bits: bits.map_or((0, 0), |bits| (bits.algorithm, bits.secret)),
            server_name: server_name(session),
            alpn: session.selected_alpn_protocol().map(<[u8]>::to_vec),
            early: false,
            resumed: session.session_reused(),
            session_id: session.session().map(|session| session.id().to_vec()).unwrap_or_default(),
            verified: crate::dialect::error_number(session.verify_result().as_raw()),
            verify_errors: verify::recorded_errors(session),
            peer: session.peer_certificate().or_else(|| verify::peer(session)),
            chain: session.peer_cert_chain().into_iter().flatten().map(ToOwned::to_owned).collect(),
            root: sys::verified_root(session),
            own: session.certificate().map(ToOwned::to_owned),
            group: sys::library::negotiated_group(session),
            captured: capture::collect(session),
            error,
        }
    }

    /// Returns the key exchange group's registered name, as HAProxy does with OpenSSL 3.2 and later.
    pub fn group(&self) -> Option<String> {
        if self.group == 0 {
            return None;
        }
        if let Some((_, name)) = GROUPS.iter().find(|(number, _)| *number == self.group) {
            return Some((*name).to_owned());
        }

        let nid = i32::try_from(self.group).ok().map(Nid::from_raw);
        let name = nid.and_then(|nid| nid.short_name().ok());
        Some(name.unwrap_or_default().to_owned())
    }
}

/// Standard names of the key exchange groups for which the TLS library has no name or a non-standard one.
const GROUPS: &[(i64, &str)] = &[
    (Nid::X9_62_PRIME256V1.as_raw() as i64, "secp256r1"),
    (openssl_sys::NID_X25519 as i64, "x25519"),
    (openssl_sys::NID_X448 as i64, "x448"),
    (UNNAMED | 0x11EB, "SecP256r1MLKEM768"),
    (UNNAMED | 0x11EC, "X25519MLKEM768"),
    (UNNAMED | 0x11ED, "SecP384r1MLKEM1024"),
];

/// Flag that OpenSSL adds to the TLS ID of a key exchange group for which it has no identifier (NID) of its
/// own.
const UNNAMED: i64 = 0x100_0000;
