//! Certificate selection without private keys or a handshake, for `lb explain`.

use crate::account::{KeyType, placeholder_certificate};
use crate::pair::CertificateDraft;
use crate::{Endpoint, SessionInfo};
use haproxy_cfg_parser::World;
use std::sync::LazyLock;

/// Reads a certificate, and gives it a key that signs nothing. An unreadable file becomes a placeholder.
pub(crate) fn read(file: &str, world: &dyn World) -> Result<CertificateDraft, String> {
    static PLACEHOLDER: LazyLock<Result<CertificateDraft, String>> =
        LazyLock::new(|| CertificateDraft::read(Endpoint::placeholder()?.as_bytes(), ""));
    let placeholder = PLACEHOLDER.clone()?;
    let Ok(text) = world.read(file.as_ref()) else { return Ok(placeholder) };
    let mut draft = CertificateDraft::read(&text, file)?;
    draft.files.certificate = Some(file.into());
    Ok(CertificateDraft { has_stand_in_key: true, key: draft.key.or(placeholder.key), ..draft })
}

/// What a handshake would negotiate.
#[doc(hidden)]
pub struct Rehearsed {
    pub certificate: String,
    pub needs_client_certificate: bool,
    pub requests_client_certificate: bool,
    pub offers_http1: bool,
    pub offers_http2: bool,
    pub session: SessionInfo,
}

#[doc(hidden)]
impl Endpoint {
    /// Returns a generated certificate and key in PEM format, to replace a missing file.
    pub fn placeholder() -> Result<String, String> {
        placeholder_certificate(&KeyType::Curve("P-256".into()))
    }

    /// Selects the certificate for a server name. Returns `None` if `strict-sni` refuses it.
    pub fn rehearse(&self, name: Option<&str>, destination: Option<std::net::IpAddr>) -> Option<Rehearsed> {
        self.negotiate(&*self.table().choose(name, destination)?, name)
    }

    /// Supposes that the first unreadable certificate has the server name.
    pub fn rehearse_unreadable(&self, name: Option<&str>) -> Option<Rehearsed> {
        let table = self.table();
        let placeholder = table
            .certificates
            .iter()
            .find(|served| !served.pair.parts.has_stand_in_key && served.names.is_empty())?;
        self.negotiate(&*table.choose(Some(placeholder.pair.names.first()?), None)?, name)
    }

    fn negotiate(&self, choice: &crate::table::CertificateChoice, name: Option<&str>) -> Option<Rehearsed> {
        let pair = choice.pairs().first()?;
        let mut session = SessionInfo::of(&*self.session().ok()?, None);
        (session.version, session.server_name, session.own) =
            ("TLSv1.3", name.map(str::to_owned), Some(pair.certificate.clone()));
        Some(Rehearsed {
            certificate: pair.name.to_string(),
            needs_client_certificate: choice.needs_client_certificate(),
            requests_client_certificate: choice.requests_client_certificate(),
            offers_http1: choice.offers(b"http/1.1"),
            offers_http2: choice.offers(b"h2"),
            session,
        })
    }

    /// Lists the certificates' files, each with its host names unless it could not be read.
    pub fn served_names(&self) -> Vec<(String, Option<Vec<String>>)> {
        let describe = |served: &crate::table::ServedCertificate| {
            let is_known = served.pair.parts.has_stand_in_key || !served.names.is_empty();
            (served.name.to_string(), is_known.then(|| served.all_names().to_vec()))
        };
        self.table().certificates.iter().map(|served| describe(served)).collect()
    }
}
