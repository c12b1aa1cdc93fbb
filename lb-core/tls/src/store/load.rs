//! Loads files into the TLS store.

use super::{Store, StoredCertificate};
use crate::account::{KeyType, placeholder_certificate};
use crate::der::NotPem;
use crate::list::{self, CrtList, CrtListEntry, CrtListError};
use crate::pair::{self, CertificateDraft, CertificateError, CompanionFile};
use crate::settings::{KeywordError, Settings, join_base};
use crate::updates::{Precedence, UpdateConflict};
use crate::{ca, companion};
use haproxy_cfg_parser::model::{CrtLoad, CrtStore, Place};
use haproxy_cfg_parser::{Severity, World, raw};
use lb_wire::change::tls::Kind;
use std::io;
use std::sync::Arc;

/// Why the files of a configuration line cannot be loaded. The messages are HAProxy's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Syntax(#[from] CrtListError),
    #[error(transparent)]
    Keyword(#[from] KeywordError),
    #[error(transparent)]
    OcspUpdate(#[from] UpdateConflict),
    #[error("parsing [{place}] : 'load' in section 'crt-store': store '{name}' was already defined.")]
    AlreadyDefined { place: Place, name: String },
    #[error("keyword 'keytype', 'bits' and 'curves' require 'generate-dummy' set to 'on'")]
    UnusedKeyOptions,
    #[error("'bits' expects a number from 1024 to 8192.")]
    KeySize,
    #[error("'keytype' expects 'RSA' or 'ECDSA', not '{0}'.")]
    KeyType(String),
    #[error("'ssl-f-use' expects 'crt' with a certificate first")]
    MissingCrt,
    #[error("'crt' : '{0}' is a directory")]
    IsDirectory(String),
    #[error("unable to scan directory '{path}' : {}.", pair::reason(.error))]
    ScanDirectory { path: String, error: io::Error },
    #[error("cannot open file '{path}' : {}", pair::reason(.error))]
    OpenList { path: String, error: io::Error },
    #[error("parsing [{path}:{line}]: {error}")]
    ListSyntax { path: String, line: usize, error: CrtListError },
    #[error("{error} (at line {line} of file '{path}')")]
    ListEntry { path: String, line: usize, error: Box<Self> },
    #[error("'crt-list' : {0}")]
    InCrtList(Box<Self>),
    #[error("'{option}' : unable to load {path}\nCouldn't open the ca-file '{path}' ({error}).")]
    TrustFile { option: &'static str, path: String, error: ca::CaError },
}

/// Result of resolving a `crt` argument.
pub(crate) enum CrtTarget {
    /// Certificates, by their names in the store.
    Certificates(Vec<String>),
    /// A directory, which is stored as a crt-list.
    List(String),
}

impl Store {
    /// Loads the files of a `load` line in a `crt-store` section. `is_used` returns whether an
    /// earlier line already uses a certificate name.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(super) fn load(
        &self,
        section: &CrtStore,
        line: &CrtLoad,
        is_used: impl Fn(&str) -> bool,
        world: &dyn World,
    ) -> Result<(), LoadError> {
        let crt_base = section.crt_base.as_deref().or(self.defaults.crt_base.as_deref());
        let key_base = section.key_base.as_deref().or(self.defaults.key_base.as_deref());
        let file = join_base(crt_base, &line.crt);
        let name = self.name_of(section, line);
        if is_used(&name) || self.files().certificates.contains_key(name.as_str()) {
            return Err(LoadError::AlreadyDefined { place: line.place.clone(), name });
        }

        let mut companions = Vec::new();
        for (option, value) in &line.options {
            if let Some(kind) = CompanionFile::from_extension(option) {
                let base = if kind == CompanionFile::Key { key_base } else { crt_base };
                companions.push((kind, join_base(base, value)));
            } else if *option == "ocsp-update" {
                self.register_ocsp_update(&name, Some(value == "on"), Precedence::Inherited)?;
            } else if *option == "jwt" && value == "on" {
                self.allow_jwt(&name);
            }
        }

        // The remaining options describe a certificate to generate or to order.
        let acme = option_value(line, "acme").is_some();
        let may_generate = option_value(line, "generate-dummy").map_or(acme, |value| value == "on");
        let has_key_options =
            ["keytype", "bits", "curves"].iter().any(|option| option_value(line, option).is_some());
        if has_key_options && !may_generate && !acme {
            return Err(LoadError::UnusedKeyOptions);
        }
        // Generate a placeholder for `generate-dummy`, or for an ACME certificate that has not been issued yet.
        let is_missing = |error: io::Error| {
            self.defaults.is_rehearsal
                || matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
        };
        if may_generate && (!acme || world.read(&raw::path(&file)).is_err_and(is_missing)) {
            let key_type = if acme { KeyType::Curve("P-256".into()) } else { dummy_key_type(line)? };
            let pem = placeholder_certificate(&key_type).map_err(CertificateError::Placeholder)?;
            let draft = CertificateDraft::read(pem.as_bytes(), &name)?;
            self.insert_certificate(&name, draft);
            self.forget_file_hash(&name);
            return Ok(());
        }

        let mut draft = pair::read_named(&file, &companions, &self.defaults, world)?;
        // Store the unresolved paths, because the runtime API shows them as written on the `load` line.
        draft.files = pair::SourceFiles {
            certificate: Some(line.crt.clone()),
            key: option_value(line, "key"),
            ocsp: option_value(line, "ocsp"),
            issuer: option_value(line, "issuer"),
            sctl: option_value(line, "sctl"),
        };
        // A certificate that someone has put in the place of an ordered one is an edit.
        let is_ordered = acme && draft.provenance.is_some();
        self.insert_certificate(&name, draft);
        if is_ordered {
            self.forget_file_hash(&name);
        }
        Ok(())
    }

    /// Returns the paths of a `load` line's certificate and, if it has one, its separate key file.
    pub fn paths_of(&self, section: &CrtStore, line: &CrtLoad) -> (String, Option<String>) {
        let crt_base = section.crt_base.as_deref().or(self.defaults.crt_base.as_deref());
        let key_base = section.key_base.as_deref().or(self.defaults.key_base.as_deref());
        let key = line.options.iter().find(|(option, _)| *option == "key");
        (join_base(crt_base, &line.crt), key.map(|(_, path)| join_base(key_base, path)))
    }

    /// Returns the name by which the configuration refers to a certificate loaded in a `crt-store` section,
    /// such as `@web/site1`.
    pub fn name_of(&self, section: &CrtStore, line: &CrtLoad) -> String {
        let base = section.crt_base.as_ref().or(self.defaults.crt_base.as_ref());
        match &line.alias {
            Some(alias) => format!("@{}/{alias}", section.name),
            None if section.name.is_empty() => join_base(base.map(String::as_str), &line.crt),
            None => format!("@{}/{}", section.name, line.crt.strip_prefix('/').unwrap_or(&line.crt)),
        }
    }

    /// Stores a certificate, or the error that makes it unusable.
    pub(super) fn insert_certificate(&self, name: &str, draft: CertificateDraft) {
        let encoded = draft.certificate.iter().filter_map(|certificate| certificate.to_der().ok());
        self.record_file_hash(Kind::Certificate, name, encoded);
        if draft.lacks_key() {
            self.files().certificates.insert(name.into(), StoredCertificate::WithoutKey(Arc::new(draft)));
            return;
        }

        let stored = match draft.finish(name) {
            Ok((pair, warning)) => {
                if let Some(warning) = warning {
                    self.add_diagnostic(Severity::Warning, warning);
                }
                StoredCertificate::Valid(Arc::new(pair))
            }
            Err(error) => StoredCertificate::Invalid(error),
        };
        self.files().certificates.insert(name.into(), stored);
    }

    /// Resolves a `crt` argument, loading any files that are not in the store yet.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn resolve_crt(&self, argument: &str, world: &dyn World) -> Result<CrtTarget, LoadError> {
        let path = self.defaults.certificate_path(argument);
        if self.is_loaded(&path)? {
            return Ok(CrtTarget::Certificates(vec![path]));
        }
        if world.is_dir(&raw::path(&path)) {
            let directory = path.trim_end_matches('/');
            if !self.files().lists.contains_key(directory) {
                self.load_directory(directory, world)?;
            }
            return Ok(CrtTarget::List(directory.to_owned()));
        }
        let Err(error) = self.load_certificate(&path, world) else {
            return Ok(CrtTarget::Certificates(vec![path]));
        };

        // The path may be the common stem of a bundle.
        let files = companion::expand_bundle(&path, &self.defaults, world);
        if files == [path] {
            return Err(error.into());
        }
        for file in &files {
            self.load_certificate(file, world)?;
        }
        Ok(CrtTarget::Certificates(files))
    }

    /// Loads the certificates in a directory, and stores the directory as a crt-list.
    fn load_directory(&self, path: &str, world: &dyn World) -> Result<(), LoadError> {
        let files = companion::list_directory(path, world)
            .map_err(|error| LoadError::ScanDirectory { path: path.to_owned(), error })?;
        for file in &files {
            self.load_certificate(file, world)?;
            self.register_ocsp_update(file, None, Precedence::Fallback)?;
        }

        self.record_list_hash(path, &files.join("\n"));
        let items =
            files.into_iter().map(|certificate| CrtListEntry { certificate, ..CrtListEntry::default() });
        let list = CrtList { is_directory: true, last_line: 0, items: items.collect() };
        self.files().lists.insert(path.into(), Arc::new(list));
        Ok(())
    }

    /// Records a configuration line's `ocsp-update` setting for the certificate `name`.
    ///
    /// # Errors
    /// Fails if another line has a conflicting setting.
    pub(crate) fn register_ocsp_update(
        &self,
        name: &str,
        explicit: Option<bool>,
        precedence: Precedence,
    ) -> Result<(), LoadError> {
        let warning = self.updates.register(name, explicit, self.defaults.updates_ocsp, precedence)?;
        if let Some(warning) = warning {
            self.add_diagnostic(Severity::Warning, warning);
        }
        Ok(())
    }

    /// Returns whether the store has a certificate called `name`.
    ///
    /// # Errors
    /// Returns the stored error if that certificate is unusable.
    fn is_loaded(&self, name: &str) -> Result<bool, CertificateError> {
        match self.files().certificates.get(name) {
            Some(StoredCertificate::Invalid(error)) => Err(error.clone()),
            Some(StoredCertificate::WithoutKey(parts)) => {
                // A certificate without a key cannot serve TLS. `finish` always fails here, with the error for a
                // missing key.
                CertificateDraft::clone(parts).finish(name).map(|_| true)
            }
            stored => Ok(stored.is_some()),
        }
    }

    fn load_certificate(&self, file: &str, world: &dyn World) -> Result<(), CertificateError> {
        if !self.is_loaded(file)? {
            self.insert_certificate(file, pair::read(file, &self.defaults, world)?);
        }
        // An unusable certificate was stored with its error, which is reported here.
        self.is_loaded(file)?;
        Ok(())
    }

    /// Resolves the certificates of a crt-list entry, loading any that are not in the store yet.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn load_entry(
        &self,
        entry: &CrtListEntry,
        world: &dyn World,
    ) -> Result<Vec<String>, LoadError> {
        if entry.options.iter().any(|(name, _)| *name == "npn") {
            self.add_diagnostic(
                Severity::Notice,
                format!("'npn' for certificate '{}' has no effect in lb and is ignored.", entry.certificate),
            );
        }
        let names = self.entry_certificates(entry, world)?;
        if entry.allows_jwt() {
            for name in &names {
                self.allow_jwt(name);
            }
        }
        Ok(names)
    }

    fn entry_certificates(&self, entry: &CrtListEntry, world: &dyn World) -> Result<Vec<String>, LoadError> {
        let files = entry.files();
        if files.is_empty() {
            return Ok(match self.resolve_crt(&entry.certificate, world)? {
                CrtTarget::Certificates(names) => names,
                CrtTarget::List(directory) => {
                    let list = self.files().lists.get(directory.as_str()).cloned().unwrap_or_default();
                    list.items.iter().map(|listed| listed.certificate.clone()).collect()
                }
            });
        }

        let name = self.defaults.certificate_path(&entry.certificate);
        if !self.is_loaded(&name)? {
            self.insert_certificate(&name, pair::read_named(&name, &files, &self.defaults, world)?);
            // Report the stored error if the certificate is unusable.
            self.is_loaded(&name)?;
        }
        Ok(vec![name])
    }

    /// Loads a crt-list and its certificates.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn load_list(&self, path: &str, world: &dyn World) -> Result<(), LoadError> {
        if self.files().lists.contains_key(path) {
            return Ok(());
        }

        let text = raw::list::read(world, &raw::path(path))
            .map_err(|error| LoadError::OpenList { path: path.to_owned(), error })?;
        let entries = list::read(&text).map_err(|(line, error)| LoadError::ListSyntax {
            path: path.to_owned(),
            line,
            error,
        })?;
        self.record_list_hash(path, &text);

        let mut items = Vec::new();
        for entry in entries {
            let names = self.load_entry(&entry, world).map_err(|error| LoadError::ListEntry {
                path: path.to_owned(),
                line: entry.line,
                error: Box::new(error),
            })?;
            for name in &names {
                self.register_ocsp_update(name, entry.ocsp_update(), Precedence::Equal)?;
            }
            items.extend(names.into_iter().map(|certificate| CrtListEntry { certificate, ..entry.clone() }));
        }

        self.files().lists.insert(
            path.into(),
            Arc::new(CrtList {
                is_directory: false,
                last_line: text.lines().count(),
                items: items.into_iter().collect(),
            }),
        );
        Ok(())
    }

    /// Loads the CA and CRL files that `settings` refers to.
    ///
    /// # Errors
    /// Fails if a file cannot be loaded. The message includes the option, such as `ca-file`, and the cause.
    pub(crate) fn load_trust_files(&self, settings: &Settings, world: &dyn World) -> Result<(), LoadError> {
        for (option, file) in [("ca-file", &settings.ca_file), ("ca-verify-file", &settings.ca_verify_file)] {
            let Some(path) = file.as_ref().map(|file| self.defaults.ca_path(file)) else { continue };
            if !self.files().ca_files.contains_key(path.as_str()) {
                let loaded = ca::read(&path, world).map_err(|error| LoadError::TrustFile {
                    option,
                    path: path.clone(),
                    error,
                })?;
                for file in &loaded.skipped {
                    let warning = format!(
                        "{option}: '{path}' couldn't load '{}' ({})",
                        file.display(),
                        NotPem::Certificate
                    );
                    self.add_diagnostic(Severity::Warning, warning);
                }

                let ca_file = loaded.contents;
                let certificates =
                    ca_file.certificates.iter().filter_map(|certificate| certificate.to_der().ok());
                // Nodes compare this hash during a rolling upgrade. lb 0.8 omits the CRLs, so this version
                // must too.
                self.record_file_hash(Kind::Authorities, &path, certificates);
                self.files().ca_files.insert(path.into(), Arc::new(ca_file));
            }
        }

        if let Some(path) = settings.crl_file.as_ref().map(|file| self.defaults.ca_path(file))
            && !self.files().crls.contains_key(path.as_str())
        {
            let crls = ca::read_crls(&path, world).map_err(|error| LoadError::TrustFile {
                option: "crl-file",
                path: path.clone(),
                error,
            })?;
            let encoded = crls.iter().filter_map(|crl| crl.to_der().ok());
            self.record_file_hash(Kind::Revoked, &path, encoded);
            self.files().crls.insert(path.into(), crls);
        }
        Ok(())
    }
}

fn option_value(line: &CrtLoad, option: &str) -> Option<String> {
    line.options.iter().find(|(name, _)| *name == option).map(|(_, value)| value.clone())
}

/// Returns the type of key that `generate-dummy` creates for a `load` line.
fn dummy_key_type(line: &CrtLoad) -> Result<KeyType, LoadError> {
    match option_value(line, "keytype").as_deref() {
        Some("ECDSA") => Ok(KeyType::Curve(option_value(line, "curves").unwrap_or_else(|| "P-384".into()))),
        Some("RSA") | None => match option_value(line, "bits").map(|bits| bits.parse()) {
            None => Ok(KeyType::Rsa(2048)),
            Some(Ok(bits @ 1024..=8192)) => Ok(KeyType::Rsa(bits)),
            Some(_) => Err(LoadError::KeySize),
        },
        Some(other) => Err(LoadError::KeyType(other.to_owned())),
    }
}

/// Splits the comma-separated value of `domains`.
pub fn hosts(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}
