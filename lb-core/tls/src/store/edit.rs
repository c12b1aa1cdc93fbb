//! Runtime API changes to the loaded certificates, CA files and CRLs (management guide 9.3, "set ssl cert"
//! and related commands).
//!
//! The same code runs twice for each command, first to validate it and then to apply it. The command's
//! response is therefore known before anything changes.
//!
//! A change rebuilds the certificate tables of all `bind` and `server` lines that use the file, and then
//! swaps them in. If any line rejects the change, none is modified.

use super::super::ca::{CaError, CaFile};
use super::super::crl;
use super::super::der::{NotPem, is_der};
use super::super::endpoint::RebuildError;
use super::super::ocsp;
use super::super::pair::{CertificateDraft, CertificateError, CertifiedKey, CompanionFile};
use super::super::pem::PemError;
use super::{Files, Store, StoredCertificate, Transactions};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use haproxy_cfg_parser::raw;
use lb_wire::change::tls::{Edit, Kind};
use openssl::ocsp::OcspResponse;
use std::fmt;
use std::sync::Arc;

/// Returns the name of a file type as used in most runtime API messages.
fn kind_title(kind: Kind) -> &'static str {
    match kind {
        Kind::Certificate => "certificate",
        Kind::Authorities => "CA file",
        Kind::Revoked => "CRL file",
    }
}

fn unreferenced_error(kind: Kind, name: &str) -> String {
    format!(
        "Can't replace a {} which is not referenced by the configuration!\nCan't update {name}!",
        kind_title(kind)
    )
}

/// The text of a runtime API response, for success or for failure.
pub(super) type EditResult = Result<String, String>;

/// Why a transaction cannot be committed.
#[derive(Debug, thiserror::Error)]
enum CommitError {
    #[error("No ongoing transaction! !")]
    NoTransaction,
    #[error("{}", transaction_conflict(.ongoing, .name))]
    OtherTransaction { ongoing: String, name: String },
    #[error("The transaction must contain at least a certificate and a private key!")]
    Incomplete,
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// A `bind` or `server` line rejects the new file.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
}

/// Options for changing a CA or CRL file in a transaction.
#[derive(Clone, Copy)]
struct SetOptions {
    /// Whether to append to the CA file instead of replacing its contents.
    appends: bool,
    /// Whether to make the change. If false, the command is only validated.
    apply: bool,
}

impl Store {
    /// Applies an edit and returns the response text. With `apply` unset, performs a dry run.
    ///
    /// # Errors
    /// Returns HAProxy's error message if the edit cannot be applied.
    pub fn edit(&self, edit: &Edit, apply: bool) -> EditResult {
        match edit {
            Edit::New(kind, name) => self.create(*kind, name, apply),
            Edit::Set(Kind::Certificate, name, text, _) => self.set_certificate(name, &text.0, apply),
            Edit::Set(kind, name, text, appends) => {
                self.set_ca_or_crl(*kind, name, &text.0, SetOptions { appends: *appends, apply })
            }
            Edit::Commit(kind, name) => {
                self.commit(*kind, name, apply).map_err(|reason| format!("{reason}\nCan't commit {name}!"))
            }
            Edit::Abort(kind, name) => self.abort(*kind, name, apply),
            Edit::AllowJwt(name, is_allowed) => self.edit_jwt(name, *is_allowed, apply),
            Edit::Delete(Kind::Certificate, name) if self.allows_jwt(name) => Err(format!(
                "Can't remove the certificate: certificate '{name}' in use for JWT validation, can't be deleted!"
            )),
            Edit::Delete(kind, name) => self.delete(*kind, name, apply),
            Edit::Enlist(list, line) => {
                self.add_to_list(list, line, apply).map_err(|error| error.to_string())
            }
            Edit::Strike(list, certificate) => self
                .remove_from_list(list, certificate, apply)
                .map_err(|reason| format!("Can't delete the entry: {reason}")),
            Edit::Replace(name, text) => self.replace(name, &text.0, apply),
            Edit::Vouch(response) => self.set_ocsp_response(response, apply),
            Edit::Ticket(name, key) => self.rotate_ticket_keys(name, &key.0, apply),
        }
    }

    fn create(&self, kind: Kind, name: &str, apply: bool) -> EditResult {
        let mut files = self.files();
        let name: Arc<str> = name.into();
        if files.has(kind, &name) {
            let title = if kind == Kind::Certificate { "Certificate" } else { kind_title(kind) };
            return Err(format!("{title} '{name}' already exists!"));
        }

        let message = match kind {
            Kind::Certificate => format!("New empty certificate store '{name}'!"),
            _ => format!("New {} created '{name}'!", kind_title(kind)),
        };
        if apply {
            match kind {
                Kind::Certificate => {
                    files.certificates.insert(name, StoredCertificate::Empty);
                }
                Kind::Authorities => {
                    files.ca_files.insert(name, Arc::default());
                }
                Kind::Revoked => {
                    files.crls.insert(name, Arc::default());
                }
            }
        }
        Ok(message)
    }

    /// Finds the loaded certificate that the file `name` belongs to. For example, `site.pem.key` gives
    /// `site.pem` and `Some(Key)`, and `site.pem` itself gives `site.pem` and `None`.
    fn find_owner(&self, name: &str) -> Option<(String, Option<CompanionFile>)> {
        let files = self.files();
        if files.certificates.contains_key(name) {
            return Some((name.to_owned(), None));
        }

        let (stem, extension) = name.rsplit_once('.')?;
        let companion = CompanionFile::from_extension(extension)?;
        if files.certificates.contains_key(stem) {
            return Some((stem.to_owned(), Some(companion)));
        }

        let with_crt = format!("{stem}.crt");
        if self.defaults.deletes_extension && files.certificates.contains_key(with_crt.as_str()) {
            return Some((with_crt, Some(companion)));
        }
        None
    }

    fn set_certificate(&self, file_name: &str, text: &str, apply: bool) -> EditResult {
        let failed = |reason: &str| format!("{reason}\nCan't update {file_name}!");
        let mut transactions = self.transactions.lock();
        let ongoing = transactions.certificate.as_ref().map(|(name, _)| name.clone());
        let found = self.find_owner(file_name);
        if let Some(ongoing) = &ongoing
            && found.as_ref().is_none_or(|(name, _)| name != ongoing)
        {
            return Err(failed(&transaction_conflict(ongoing, file_name)));
        }

        let (name, companion) = found.ok_or_else(|| unreferenced_error(Kind::Certificate, file_name))?;
        let mut draft = match &transactions.certificate {
            Some((_, draft)) => draft.clone(),
            None => self.files().parts(&name).cloned().unwrap_or_default(),
        };
        match companion {
            None => {
                let parsed = CertificateDraft::read(&raw::bytes(text), &name)
                    .map_err(|error| failed(&format!("{error}\nCan't load the payload")))?;
                draft = CertificateDraft { files: draft.files, ..parsed };
            }
            Some(companion) => {
                let content = match companion {
                    CompanionFile::Ocsp => decode(text),
                    _ => Some(text.as_bytes().to_vec()),
                };
                let content = content.ok_or_else(|| failed("Can't load the payload"))?;
                if !draft.add_companion(companion, &content) {
                    return Err(failed("Can't load the payload"));
                }
            }
        }

        if apply {
            transactions.certificate = Some((name.clone(), draft));
        }
        let verb = if ongoing.is_some() { "updated" } else { "created" };
        Ok(format!("Transaction {verb} for certificate {name}!"))
    }

    fn set_ca_or_crl(&self, kind: Kind, name: &str, text: &str, options: SetOptions) -> EditResult {
        let SetOptions { appends, apply } = options;
        let failed = |reason: &str| format!("{reason}\nCan't update {name}!");
        let mut transactions = self.transactions.lock();
        let ongoing = transactions.name(kind).map(str::to_owned);
        if let Some(ongoing) = ongoing.as_ref().filter(|ongoing| *ongoing != name) {
            return Err(failed(&transaction_conflict(ongoing, name)));
        }
        let files = self.files();
        if !files.has(kind, name) {
            return Err(unreferenced_error(kind, name));
        }

        if is_der(&raw::bytes(text)) {
            let reason = if kind == Kind::Authorities { NotPem::Certificate } else { NotPem::Crl };
            return Err(failed(&format!("Invalid payload: {reason}")));
        }
        let invalid = || failed("Invalid payload");
        let refused = |reason: &dyn fmt::Display| failed(&format!("Invalid payload: {reason}"));
        if kind == Kind::Authorities {
            let parsed = CaFile::parse(text.as_bytes()).map_err(|error| match error {
                CaError::Pem(PemError::Library(_)) => invalid(),
                error => refused(&error),
            })?;
            let adds_crls = appends && !parsed.crls.is_empty();
            if parsed.certificates.is_empty() && !adds_crls {
                return Err(invalid());
            }

            let mut file = match &transactions.ca_file {
                _ if !appends => CaFile::default(),
                Some((_, draft)) => draft.clone(),
                None => files.ca_files.get(name).map(|stored| CaFile::clone(stored)).unwrap_or_default(),
            };
            if apply {
                file.append(parsed);
                transactions.ca_file = Some((name.to_owned(), file));
            }
        } else {
            let parsed = crl::parse(text.as_bytes()).map_err(|error| refused(&error))?;
            if parsed.is_empty() {
                return Err(invalid());
            }
            if apply {
                transactions.crl = Some((name.to_owned(), Arc::new(parsed)));
            }
        }

        let verb = if ongoing.is_some() { "updated" } else { "created" };
        let title = if kind == Kind::Authorities { "CA" } else { "CRL" };
        Ok(format!("transaction {verb} for {title} {name}!"))
    }

    fn commit(&self, kind: Kind, name: &str, apply: bool) -> Result<String, CommitError> {
        let mut transactions = self.transactions.lock();
        match transactions.name(kind) {
            None => return Err(CommitError::NoTransaction),
            Some(ongoing) if ongoing != name => {
                return Err(CommitError::OtherTransaction {
                    ongoing: ongoing.to_owned(),
                    name: name.to_owned(),
                });
            }
            Some(_) => {}
        }

        let mut files = self.files().clone();
        let mut warning = None;
        let path: Arc<str> = name.into();
        match kind {
            Kind::Certificate => {
                let draft =
                    transactions.certificate.as_ref().map(|(_, draft)| draft.clone()).unwrap_or_default();
                let stored = if draft.lacks_key() && files.pair(name).is_none() {
                    StoredCertificate::WithoutKey(Arc::new(draft))
                } else if draft.certificate.is_none() || draft.key.is_none() {
                    return Err(CommitError::Incomplete);
                } else {
                    let (pair, message) = draft.finish(name)?;
                    warning = message;
                    StoredCertificate::Valid(Arc::new(pair))
                };
                files.certificates.insert(path, stored);
            }
            Kind::Authorities => {
                let draft = transactions.ca_file.as_ref().map(|(_, draft)| draft.clone());
                files.ca_files.insert(path, Arc::new(draft.unwrap_or_default()));
            }
            Kind::Revoked => {
                let draft = transactions.crl.as_ref().map(|(_, draft)| Arc::clone(draft));
                files.crls.insert(path, draft.unwrap_or_default());
            }
        }

        let uses = self.use_count(kind, name);
        let warning = warning.map(|warning| format!("{warning}\n")).unwrap_or_default();
        let message = format!("Committing {name}{}\n{warning}Success!", ".".repeat(uses));
        if apply {
            self.replace_files(files, kind, name)?;
            transactions.end(kind);
        }
        Ok(message)
    }

    fn replace(&self, name: &str, text: &str, apply: bool) -> EditResult {
        let mut files = self.files().clone();
        let mut draft = CertificateDraft::read(text.as_bytes(), name).map_err(|error| error.to_string())?;
        draft.files = files.pair(name).map(|pair| pair.parts.files.clone()).unwrap_or_default();
        let (pair, _) = draft.finish(name).map_err(|error| error.to_string())?;
        files.certificates.insert(name.into(), StoredCertificate::Valid(Arc::new(pair)));
        if apply {
            self.replace_files(files, Kind::Certificate, name).map_err(|error| error.to_string())?;
        }
        Ok(String::new())
    }

    fn abort(&self, kind: Kind, name: &str, apply: bool) -> EditResult {
        let mut transactions = self.transactions.lock();
        match transactions.name(kind) {
            None => return Err("No ongoing transaction!".into()),
            Some(ongoing) if ongoing != name => {
                return Err(format!(
                    "The ongoing transaction is about '{ongoing}' but you are trying to abort a transaction for '{name}'"
                ));
            }
            Some(_) => {}
        }

        if apply {
            transactions.end(kind);
        }
        Ok(format!("Transaction aborted for certificate '{name}'!"))
    }

    pub(super) fn delete(&self, kind: Kind, name: &str, apply: bool) -> EditResult {
        let title = kind_title(kind);
        let refuse = |reason: &str| Err(format!("Can't remove the {title}: {title} '{name}' {reason}!"));
        let is_used = self.use_count(kind, name) > 0;
        let mut files = self.files();
        if !files.has(kind, name) {
            return refuse("doesn't exist");
        }
        let is_listed = |files: &Files| files.lists.values().any(|list| !list.items.keys_of(name).is_empty());
        if is_used || (kind == Kind::Certificate && is_listed(&files)) {
            return refuse("in use, can't be deleted");
        }

        if apply {
            match kind {
                Kind::Certificate => {
                    files.certificates.remove(name);
                }
                Kind::Authorities => {
                    files.ca_files.remove(name);
                }
                Kind::Revoked => {
                    files.crls.remove(name);
                }
            }
        }
        let title = if kind == Kind::Certificate { "Certificate" } else { title };
        Ok(format!("{title} '{name}' deleted!"))
    }

    fn set_ocsp_response(&self, response: &[u8], apply: bool) -> EditResult {
        OcspResponse::from_der(response).map_err(|_| "Unable to parse OCSP response.")?;

        let mut reason = "OCSP single response: Certificate ID does not match any certificate or issuer";
        let mut found = false;
        let files = self.files();
        for pair in files.certificates.values().filter_map(StoredCertificate::pair) {
            if pair.ocsp_id.get().is_none() {
                continue;
            }
            let Some(id) = pair.ocsp_cert_id() else { continue };
            match ocsp::check(response, &id) {
                Ok(()) => {
                    found = true;
                    if apply {
                        pair.set_ocsp(response.to_vec());
                    }
                }
                Err(ocsp::OcspError::OtherCertificate) => {}
                Err(ocsp::OcspError::Invalid(message)) => reason = message,
            }
        }

        if found {
            Ok("OCSP Response updated!".into())
        } else {
            Err(format!("{}.", reason.trim_end_matches('.')))
        }
    }
}

impl Files {
    pub(super) fn has(&self, kind: Kind, name: &str) -> bool {
        match kind {
            Kind::Certificate => self.certificates.contains_key(name),
            Kind::Authorities => self.ca_files.contains_key(name),
            Kind::Revoked => self.crls.contains_key(name),
        }
    }

    pub(super) fn pair(&self, name: &str) -> Option<&Arc<CertifiedKey>> {
        self.certificates.get(name)?.pair()
    }

    pub(super) fn parts(&self, name: &str) -> Option<&CertificateDraft> {
        self.certificates.get(name)?.parts()
    }
}

impl Transactions {
    /// Returns the file name of the ongoing transaction of this kind.
    pub(super) fn name(&self, kind: Kind) -> Option<&str> {
        match kind {
            Kind::Certificate => self.certificate.as_ref().map(|(name, _)| name.as_str()),
            Kind::Authorities => self.ca_file.as_ref().map(|(name, _)| name.as_str()),
            Kind::Revoked => self.crl.as_ref().map(|(name, _)| name.as_str()),
        }
    }

    fn end(&mut self, kind: Kind) {
        match kind {
            Kind::Certificate => self.certificate = None,
            Kind::Authorities => self.ca_file = None,
            Kind::Revoked => self.crl = None,
        }
    }
}

fn transaction_conflict(ongoing: &str, name: &str) -> String {
    format!("The ongoing transaction is about '{ongoing}' but you are trying to set '{name}'")
}

/// Decodes base64, ignoring whitespace. Returns `None` if the result is empty.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    let text: String = text.split_whitespace().collect();
    STANDARD.decode(text).ok().filter(|bytes| !bytes.is_empty())
}
