//! Predicts which certificate a `bind` line would serve, for a *rehearsal*: an offline run such as `lb explain`.
//!
//! The user may be unable to read the private keys, or even the certificates, so no handshake takes place. A readable
//! certificate gets a dummy key if needed, and is marked `is_read_offline`. An unreadable one is replaced by a
//! generated *placeholder*, which lacks that mark.

use crate::account::{KeyType, placeholder_certificate};
use crate::pair::{CertificateDraft, CertificateError};
use crate::{Endpoint, SessionInfo};
use haproxy_cfg_parser::World;
use std::sync::LazyLock;

/// Reads a certificate, and adds a dummy key if it has none. An unreadable file becomes a placeholder.
pub(crate) fn read(file: &str, world: &dyn World) -> Result<CertificateDraft, CertificateError> {
    // Generated once per process, because it does not depend on the configuration.
    static PLACEHOLDER: LazyLock<Result<CertificateDraft, CertificateError>> = LazyLock::new(|| {
        let pem = Endpoint::placeholder().map_err(CertificateError::Placeholder)?;
        CertificateDraft::read(pem.as_bytes(), "")
    });

    let placeholder = PLACEHOLDER.clone()?;
    let Ok(text) = world.read(file.as_ref()) else { return Ok(placeholder) };
    let mut draft = CertificateDraft::read(&text, file)?;
    draft.files.certificate = Some(file.into());
    Ok(CertificateDraft { is_read_offline: true, key: draft.key.or(placeholder.key), ..draft })
}

/// What a handshake would negotiate.
pub struct Rehearsed {
    pub certificate: String,
    pub needs_client_certificate: bool,
    pub requests_client_certificate: bool,
    pub offers_http1: bool,
    pub offers_http2: bool,
    pub session: SessionInfo,
}

impl Endpoint {
    /// Returns a generated certificate and key in PEM format, to replace a missing file.
    pub fn placeholder() -> Result<String, String> {
        placeholder_certificate(&KeyType::Curve("P-256".into()))
    }

    /// Selects the certificate for a server name. Returns `None` if `strict-sni` refuses it.
    pub fn rehearse(&self, name: Option<&str>, destination: Option<std::net::IpAddr>) -> Option<Rehearsed> {
        let choice = self.table().choose(name, destination)?;
        self.negotiate(&choice, name)
    }

    /// Like [`Self::rehearse`], but assumes that the first unreadable certificate covers the server name.
    pub fn rehearse_unreadable(&self, name: Option<&str>) -> Option<Rehearsed> {
        let table = self.table();
        let placeholder = table
            .certificates()
            .find(|served| !served.pair.parts.is_read_offline && served.sni_filters.is_empty())?;
        let placeholder_name = placeholder.pair.names.first()?;
        let choice = table.choose(Some(placeholder_name), None)?;
        self.negotiate(&choice, name)
    }

    fn negotiate(&self, choice: &crate::table::CertificateChoice, name: Option<&str>) -> Option<Rehearsed> {
        let choice = choice.line_for(crate::table::KeyTypes::ALL);
        let pair = choice.pairs().first()?;
        let mut session = SessionInfo::of(&*self.session().ok()?, None);
        session.version = "TLSv1.3";
        session.server_name = name.map(str::to_owned);
        session.own = Some(pair.certificate.clone());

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
            let is_known = served.pair.parts.is_read_offline || !served.sni_filters.is_empty();
            (served.name.to_string(), is_known.then(|| served.effective_names().to_vec()))
        };
        let table = self.table();
        table.certificates().map(|served| describe(served)).collect()
    }
}
