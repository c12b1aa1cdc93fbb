//! Loads certificates, keys and companion files following HAProxy's conventions (manual 5.1 "crt",
//! 3.1 "ssl-load-extra-files", 3.12.1).

use super::der::{NotPem, is_der};
use super::parsed::{self, FileKind};
use super::pem::{certificates, pem_text};
use super::settings::Defaults;
use super::{companion, ocsp};
use crate::sys::library;
use arc_swap::ArcSwapOption;
use haproxy_cfg_parser::file::reason_suffix;
use haproxy_cfg_parser::{World, raw};
use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::dh::Dh;
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::ocsp::OcspCertId;
use openssl::pkey::{Id, PKey, Params, Private};
use openssl::x509::{X509, X509Ref, X509VerifyResult};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

/// Why a certificate cannot be loaded. The messages are HAProxy's, including their irregular spaces and quotes.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error("unable to stat SSL certificate from file '{file}' : {reason}.")]
    Stat { file: String, reason: String },
    #[error("cannot open the file '{file}'{reason_suffix}.")]
    Open { file: String, reason_suffix: String },
    #[error("unable to load certificate from file '{file}': {reason}.")]
    Malformed { file: String, reason: String },
    #[error("No Private Key found in '{0}'.")]
    MissingKey(String),
    /// The certificate's file has a key that the TLS library cannot read.
    #[error("No Private Key found in '{0}'{remedy}.", remedy = crate::dialect::REMEDY)]
    UnusableKey(String),
    #[error("unable to load private key from file '{0}'.")]
    InvalidKey(String),
    #[error("unable to load private key from file '{file}': {reason}.")]
    UnreadableKey { file: String, reason: String },
    #[error("inconsistencies between private key and certificate loaded '{0}'.")]
    KeyMismatch(String),
    #[error(
        " '{0}' is present and activates OCSP but it is impossible to compute the OCSP certificate ID (maybe the \
         issuer could not be found)'."
    )]
    MissingOcspIssuer(String),
    #[error("Error opening OCSP response file '{0}' cannot be read or parsed.")]
    UnreadableOcsp(String),
    /// A file that was found through `ssl-load-extra-files` is invalid.
    #[error(" '{0}' is present but cannot be read or parsed'.")]
    InvalidExtraFile(String),
    /// A file that the configuration names explicitly is missing or invalid.
    #[error(" '{0}' cannot be read or parsed.")]
    InvalidNamedFile(String),
    /// The library failed to generate a placeholder.
    #[error("{0}")]
    Placeholder(String),
}

/// Paths of the files that a certificate was loaded from, for display.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceFiles {
    pub(crate) certificate: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) ocsp: Option<String>,
    pub(crate) issuer: Option<String>,
    pub(crate) sctl: Option<String>,
}

/// Kind of a certificate's companion file, identified by its extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CompanionFile {
    Key,
    Ocsp,
    Issuer,
    Sctl,
}

impl CompanionFile {
    pub(crate) const ALL: [(&'static str, Self); 4] =
        [("key", Self::Key), ("ocsp", Self::Ocsp), ("issuer", Self::Issuer), ("sctl", Self::Sctl)];

    pub(crate) fn from_extension(extension: &str) -> Option<Self> {
        Self::ALL.iter().find(|(name, _)| *name == extension).map(|(_, kind)| *kind)
    }
}

/// A certificate and its associated data, possibly still incomplete.
#[derive(Clone, Default)]
pub struct CertificateDraft {
    /// Whether an offline command such as `lb explain` has read this certificate from its file. The key may then be a
    /// dummy, and need not match. False for the placeholder that replaces an unreadable file.
    pub(crate) is_read_offline: bool,
    pub(crate) certificate: Option<X509>,
    /// Intermediate certificates sent with the leaf.
    pub(crate) chain: Vec<X509>,
    /// The file in `issuers-chain-path` that supplied the chain.
    pub(crate) chain_file: Option<std::path::PathBuf>,
    pub(crate) key: Option<PKey<Private>>,
    /// The PEM block that names the key, if it is in a PKCS #11 token.
    pub(crate) key_reference: Option<Box<[u8]>>,
    /// Diffie-Hellman parameters.
    pub(crate) parameters: Option<Arc<Dh<Params>>>,
    /// The issuer's certificate, if it is not in the chain.
    pub(crate) issuer: Option<X509>,
    /// An OCSP response in DER.
    pub(crate) ocsp: Option<Vec<u8>>,
    /// Signed certificate timestamp list (RFC 6962 3.3).
    pub(crate) sctl: Option<Vec<u8>>,
    pub(crate) files: SourceFiles,
    /// How the certificate was ordered through ACME, or `None` if it was not.
    pub provenance: Option<super::Provenance>,
}

/// A certificate with its matching private key, ready for use.
pub struct CertifiedKey {
    /// Name in the certificate store and in the runtime API.
    pub(crate) name: Arc<str>,
    pub certificate: X509,
    pub key: PKey<Private>,
    /// All the data that this certificate was built from.
    pub parts: CertificateDraft,
    /// The certificate's DNS alternative names and common names, in lower case and sorted.
    pub names: Vec<String>,
    /// For each of `names`, whether a client has requested it.
    pub(crate) requested: Box<[AtomicBool]>,
    /// The DER-encoded OCSP id; set if stapling is enabled for this certificate.
    pub(crate) ocsp_id: OnceLock<Vec<u8>>,
    /// The OCSP response to staple, which can be replaced at run time.
    ocsp: ArcSwapOption<Vec<u8>>,
    /// `nextUpdate` of the OCSP response, in seconds since 1970.
    ocsp_expires: AtomicI64,
}

impl CertificateDraft {
    /// Parses a PEM certificate file. `file` is used in error messages.
    ///
    /// # Errors
    /// Returns HAProxy's error message if the text contains no valid certificate.
    pub(crate) fn read(text: &[u8], file: &str) -> Result<Self, CertificateError> {
        let malformed = |reason| CertificateError::Malformed { file: file.to_owned(), reason };
        if is_der(text) {
            return Err(malformed(NotPem::Certificate.to_string()));
        }
        let text = &pem_text(text).map_err(|error| malformed(error.to_string()))?;
        let mut certificates =
            self::certificates(text).map_err(|error| malformed(error.to_string()))?.into_iter();
        let certificate = certificates.next().ok_or_else(|| malformed("no start line".into()))?;
        let has_parameters = memchr::memmem::find(text, b"BEGIN DH PARAMETERS").is_some();
        let parameters = if has_parameters { Dh::params_from_pem(text).ok() } else { None };
        Ok(Self {
            certificate: Some(certificate),
            chain: certificates.collect(),
            key: parse_key(text),
            key_reference: key_reference(text),
            parameters: parameters.map(Arc::new),
            provenance: super::Provenance::parse(text),
            ..Self::default()
        })
    }

    /// Returns whether there is a certificate but no private key.
    pub(crate) fn lacks_key(&self) -> bool {
        self.certificate.is_some() && self.key.is_none()
    }

    /// Like [`Self::read`], but reuses the result for identical content from the previous configuration.
    fn read_cached(text: &[u8], file: &str) -> Result<Self, CertificateError> {
        parsed::get_or_parse(FileKind::Certificate, text, || Self::read(text, file))
    }

    /// Like [`Self::add_companion`], but reuses a key that was already parsed from identical content.
    fn add_cached_companion(&mut self, kind: CompanionFile, content: &[u8]) -> bool {
        if kind != CompanionFile::Key {
            return self.add_companion(kind, content);
        }
        let parse = || match parse_key(content) {
            Some(key) => Ok(Self { key: Some(key), ..Self::default() }),
            None => Err(()),
        };
        let Ok(cached) = parsed::get_or_parse(FileKind::Key, content, parse) else { return false };
        self.key = cached.key;
        self.key_reference = key_reference(content);
        true
    }

    /// Adds a file that accompanies the certificate, such as its key or OCSP response. `kind` is the kind of
    /// file. Returns `false` if the content is invalid.
    pub(crate) fn add_companion(&mut self, kind: CompanionFile, content: &[u8]) -> bool {
        match kind {
            CompanionFile::Key => {
                let Some(key) = parse_key(content) else { return false };
                self.key = Some(key);
                self.key_reference = key_reference(content);
            }
            CompanionFile::Issuer => {
                let Some(issuer) = certificates(content).unwrap_or_default().into_iter().next() else {
                    return false;
                };
                self.issuer = Some(issuer);
            }
            CompanionFile::Ocsp => self.ocsp = Some(content.to_vec()),
            CompanionFile::Sctl => {
                let Some((length, list)) = content.split_first_chunk() else { return false };
                if list.len() < 2 || usize::from(u16::from_be_bytes(*length)) != list.len() {
                    return false;
                }
                self.sctl = Some(content.to_vec());
            }
        }
        true
    }

    /// Encodes the certificate, chain, key and DH parameters as PEM.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory.
    pub fn text(&self) -> Result<String, ErrorStack> {
        let mut text =
            self.provenance.as_ref().map(super::Provenance::comment).unwrap_or_default().into_bytes();
        for certificate in self.certificate.iter().chain(&self.chain) {
            text.extend(certificate.to_pem()?);
        }
        text.extend(self.key_text()?);
        if let Some(parameters) = &self.parameters {
            text.extend(parameters.params_to_pem()?);
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Encodes the key as PEM, or its reference if it cannot leave its token.
    ///
    /// # Errors
    /// Fails if the key can be neither exported nor named.
    pub fn key_text(&self) -> Result<Vec<u8>, ErrorStack> {
        let Some(key) = &self.key else { return Ok(Vec::new()) };
        key.private_key_to_pem_pkcs8().or_else(|error| self.key_reference.clone().map(Vec::from).ok_or(error))
    }

    /// Returns the certificate's `.issuer`, `.ocsp` and `.sctl` files, each as its file extension and
    /// content.
    pub(crate) fn companion_files(&self) -> Vec<(String, Vec<u8>)> {
        let issuer = self.issuer.as_ref().and_then(|issuer| issuer.to_pem().ok());
        let parts = [("issuer", issuer), ("ocsp", self.ocsp.clone()), ("sctl", self.sctl.clone())];
        parts.into_iter().filter_map(|(extension, content)| Some((extension.to_owned(), content?))).collect()
    }

    /// Returns the issuer's certificate from the chain or the issuer file.
    pub(crate) fn find_issuer(&self) -> Option<&X509> {
        let certificate = self.certificate.as_ref()?;
        let has_signed = |authority: &&X509| authority.issued(certificate) == X509VerifyResult::OK;
        // Fall back to the `.issuer` file without checking it. A wrong issuer is detected later, because the
        // OCSP response will not match it.
        self.chain.iter().find(has_signed).or(self.issuer.as_ref())
    }

    /// Validates the certificate, key and other parts collected so far, and combines them into a usable
    /// certificate called `name`. Also returns a warning if the OCSP response is ignored.
    ///
    /// # Errors
    /// Returns HAProxy's error message if a part is missing or inconsistent.
    pub(crate) fn finish(self, name: &str) -> Result<(CertifiedKey, Option<String>), CertificateError> {
        let missing = || CertificateError::MissingKey(format!("{name}.key"));
        let certificate = self.certificate.clone().ok_or_else(missing)?;
        let key = self.key.clone().ok_or_else(missing)?;
        if !self.is_read_offline && !certificate.public_key().is_ok_and(|public| public.public_eq(&key)) {
            return Err(CertificateError::KeyMismatch(name.to_owned()));
        }

        let mut ocsp_id = OnceLock::new();
        let mut response = None;
        let mut warning = None;
        if let Some(bytes) = &self.ocsp {
            let Some(id) = self.find_issuer().and_then(|issuer| ocsp::id(&certificate, issuer)) else {
                let file = self.files.ocsp.clone().unwrap_or_else(|| format!("{name}.ocsp"));
                return Err(CertificateError::MissingOcspIssuer(file));
            };
            match ocsp::check(bytes, &id) {
                Ok(()) => response = Some(bytes.clone()),
                Err(error) => {
                    warning = Some(format!("Loading: {}. Content will be ignored.", error.message()))
                }
            }
            if let Some(der) = crate::sys::ocsp_id(&id) {
                ocsp_id = OnceLock::from(der);
            }
        }

        let names = names(&certificate);
        let pair = CertifiedKey {
            name: name.into(),
            certificate,
            key,
            parts: self,
            requested: names.iter().map(|_| AtomicBool::new(false)).collect(),
            names,
            ocsp_id,
            ocsp: ArcSwapOption::empty(),
            ocsp_expires: AtomicI64::new(0),
        };
        if let Some(response) = response {
            pair.set_ocsp(response);
        }
        Ok((pair, warning))
    }
}

impl CertifiedKey {
    /// Returns the start and the end of the validity period in seconds since 1970.
    pub fn validity(&self) -> Option<(i64, i64)> {
        Some((unix_time(self.certificate.not_before())?, unix_time(self.certificate.not_after())?))
    }

    /// Returns whether this certificate should replace `other` under the same name. If both were issued
    /// through ACME, the later `notBefore` wins; otherwise the later `notAfter` wins.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        if self.parts.provenance.is_some() && other.parts.provenance.is_some() {
            return self.certificate.not_before() > other.certificate.not_before();
        }
        self.certificate.not_after() > other.certificate.not_after()
    }

    /// Returns the key type. Clients may support only some types.
    pub(crate) fn key_type(&self) -> Id {
        self.key.id()
    }

    /// Replaces the OCSP response, which the caller has checked.
    pub(crate) fn set_ocsp(&self, response: Vec<u8>) {
        let expires = self.ocsp_cert_id().and_then(|id| ocsp::next_update(&response, &id));
        self.ocsp.store(Some(Arc::new(response)));
        self.ocsp_expires.store(expires.unwrap_or(0), Ordering::Release);
    }

    /// Returns the stored OCSP response, even if it has expired.
    pub(crate) fn ocsp(&self) -> Option<Arc<Vec<u8>>> {
        self.ocsp.load_full()
    }

    /// Returns the OCSP response to staple. Clients reject an expired one, so that is left out.
    pub(crate) fn current_ocsp(&self) -> Option<Arc<Vec<u8>>> {
        let is_current = crate::clock::unix_seconds() <= self.ocsp_expires.load(Ordering::Acquire);
        if is_current { self.ocsp.load_full() } else { None }
    }

    /// Enables OCSP stapling even though no response has been loaded yet.
    pub(crate) fn enable_stapling(&self) {
        if let Some(id) = self.ocsp_cert_id().and_then(|id| crate::sys::ocsp_id(&id)) {
            self.ocsp_id.get_or_init(|| id);
        }
    }

    /// Returns the OCSP certificate id, if the issuer is known.
    pub(crate) fn ocsp_cert_id(&self) -> Option<OcspCertId> {
        ocsp::id(&self.certificate, self.parts.find_issuer()?)
    }
}

/// Loads a certificate file and the companion files that `ssl-load-extra-files` enables.
///
/// # Errors
/// Returns HAProxy's error message if a file is missing or invalid.
pub(crate) fn read(
    file: &str,
    defaults: &Defaults,
    world: &dyn World,
) -> Result<CertificateDraft, CertificateError> {
    // Offline commands such as `lb explain` tolerate unreadable files. The stem of a bundle must still fail below, so
    // that the caller loads the bundle's files instead.
    if defaults.is_rehearsal && companion::expand_bundle(file, defaults, world) == [file] {
        return crate::rehearsal::read(file, world);
    }

    let text = world
        .read(&raw::path(file))
        .map_err(|error| CertificateError::Stat { file: file.to_owned(), reason: reason(&error) })?;
    let mut draft = CertificateDraft::read_cached(&text, file)?;
    draft.files.certificate = Some(file.to_owned());
    let has_key = draft.key.is_some();
    if has_key {
        draft.files.key = Some(file.to_owned());
    }

    for (extension, kind) in CompanionFile::ALL {
        // Read a `.key` file only if the certificate file had no key, and an `.issuer` file only if an OCSP
        // response needs an issuer that is not in the chain.
        let is_needed = match kind {
            CompanionFile::Key => !has_key,
            CompanionFile::Issuer => draft.ocsp.is_some() && draft.find_issuer().is_none(),
            CompanionFile::Ocsp | CompanionFile::Sctl => true,
        };
        if !is_needed || !defaults.reads_extra(extension) {
            continue;
        }

        let path = companion::file(file, extension, defaults);
        let content = world.read(&raw::path(&path));
        let is_added = match &content {
            Ok(content) => draft.add_cached_companion(kind, content),
            Err(_) => false,
        };
        if !is_added && kind == CompanionFile::Key {
            let has_block = |text: &[u8]| memchr::memmem::find(text, b"PRIVATE KEY-----").is_some();
            return Err(match unreadable_key(&path, &content) {
                Some(error) => error,
                None if has_block(&text) || content.as_deref().is_ok_and(has_block) => {
                    CertificateError::UnusableKey(path)
                }
                None => CertificateError::MissingKey(path),
            });
        }
        if !is_added && content.is_ok() {
            return Err(CertificateError::InvalidExtraFile(path));
        }

        match kind {
            CompanionFile::Key => draft.files.key = Some(path),
            CompanionFile::Issuer => draft.files.issuer = is_added.then_some(path),
            // As in HAProxy, `show ssl cert` prints these two paths even if the files do not exist.
            CompanionFile::Ocsp => draft.files.ocsp = Some(path),
            CompanionFile::Sctl => draft.files.sctl = Some(path),
        }
    }

    defaults.issuers.complete(&mut draft);
    Ok(draft)
}

/// Loads a certificate together with the related files, such as its key or OCSP response, that the
/// configuration names explicitly (manual 3.12.1).
///
/// # Errors
/// Returns HAProxy's error message if a file is missing or invalid.
pub(crate) fn read_named(
    file: &str,
    named: &[(CompanionFile, String)],
    defaults: &Defaults,
    world: &dyn World,
) -> Result<CertificateDraft, CertificateError> {
    if defaults.is_rehearsal {
        return crate::rehearsal::read(file, world);
    }

    let text = world.read(&raw::path(file)).map_err(|error| CertificateError::Open {
        file: file.to_owned(),
        reason_suffix: reason_suffix(&error),
    })?;
    let mut draft = CertificateDraft::read_cached(&text, file)?;
    draft.files.certificate = Some(file.to_owned());

    // A certificate file written by lb's ACME client contains its own key. Ignore a separate key file in
    // that case, because it may hold an older key.
    let has_own_key = draft.provenance.is_some() && draft.key.is_some();
    for (kind, path) in named {
        if has_own_key && *kind == CompanionFile::Key {
            continue;
        }

        let content = world.read(&raw::path(path));
        let is_added = match &content {
            Ok(content) => draft.add_cached_companion(*kind, content),
            Err(_) => false,
        };
        if !is_added {
            if *kind == CompanionFile::Key
                && let Some(error) = unreadable_key(path, &content)
            {
                return Err(error);
            }
            return Err(match kind {
                CompanionFile::Key if content.is_ok() => CertificateError::InvalidKey(path.clone()),
                CompanionFile::Ocsp => CertificateError::UnreadableOcsp(path.clone()),
                _ => CertificateError::InvalidNamedFile(path.clone()),
            });
        }

        let source_file = match kind {
            CompanionFile::Key => &mut draft.files.key,
            CompanionFile::Ocsp => &mut draft.files.ocsp,
            CompanionFile::Issuer => &mut draft.files.issuer,
            CompanionFile::Sctl => &mut draft.files.sctl,
        };
        *source_file = Some(path.clone());
    }

    defaults.issuers.complete(&mut draft);
    Ok(draft)
}

/// Returns the error for a key file that exists, but cannot be read as PEM.
fn unreadable_key(file: &str, content: &io::Result<Vec<u8>>) -> Option<CertificateError> {
    let reason = match content {
        Ok(content) if is_der(content) => NotPem::Key.to_string(),
        Ok(content) => pem_text(content).err()?.to_string(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => reason(error),
    };
    Some(CertificateError::UnreadableKey { file: file.to_owned(), reason })
}

/// Converts a time in a certificate to seconds since 1970.
pub(crate) fn unix_time(time: &Asn1TimeRef) -> Option<i64> {
    let elapsed = Asn1Time::from_unix(0).ok()?.diff(time).ok()?;
    Some(i64::from(elapsed.days) * 86_400 + i64::from(elapsed.secs))
}

/// Encodes a CA certificate in PEM, as a `TRUSTED CERTIFICATE` if it has trust settings.
pub(crate) fn ca_pem(certificate: &X509Ref) -> Result<Vec<u8>, ErrorStack> {
    let der = crate::sys::der_with_trust(certificate)?;
    if der == certificate.to_der()? {
        return certificate.to_pem();
    }
    let base64 = openssl::base64::encode_block(&der);
    Ok(format!("-----BEGIN TRUSTED CERTIFICATE-----\n{base64}\n-----END TRUSTED CERTIFICATE-----\n")
        .into_bytes())
}

/// Returns a certificate's DNS alternative names and common names, sorted and in lower case.
pub(crate) fn names(certificate: &X509Ref) -> Vec<String> {
    let alternatives = certificate.subject_alt_names();
    let hosts = alternatives.iter().flatten().filter_map(|name| name.dnsname().map(str::to_ascii_lowercase));
    let common = certificate.subject_name().entries_by_nid(Nid::COMMONNAME);
    let common = common.filter_map(|entry| Some(entry.data().to_string().ok()?.to_ascii_lowercase()));
    let mut all: Vec<String> = hosts.chain(common).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Parses the first private key in a PEM text. Encrypted keys are rejected instead of prompting for
/// a passphrase.
fn parse_key(text: &[u8]) -> Option<PKey<Private>> {
    // The PKCS #11 provider reads a reference to a key in a token.
    let markers = ["PRIVATE KEY-----", "PROVIDER URI-----"];
    if !markers.iter().any(|marker| memchr::memmem::find(text, marker.as_bytes()).is_some()) {
        return None;
    }
    PKey::private_key_from_pem_callback(&pem_text(text).ok()?, |_| Ok(0)).ok()
}

/// Returns the first block of a PEM text that names a key in a PKCS #11 token.
fn key_reference(text: &[u8]) -> Option<Box<[u8]>> {
    const END: &[u8] = b"-----END PKCS#11 PROVIDER URI-----";
    let block = text.get(memchr::memmem::find(text, b"-----BEGIN PKCS#11 PROVIDER URI-----")?..)?;
    let body = block.get(..memchr::memmem::find(block, END)?)?;
    Some([body, END, b"\n".as_slice()].concat().into_boxed_slice())
}

/// Returns the reason of a TLS library error, without its codes.
pub(crate) fn library_reason(error: &ErrorStack) -> String {
    let last = error.errors().last();
    last.and_then(library::reason).unwrap_or_else(|| "not in PEM form".to_owned())
}

/// Returns an I/O error's description without Rust's `(os error N)` suffix.
pub(crate) fn reason(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(number) => nix::errno::Errno::from_raw(number).desc().to_owned(),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::key_reference;

    const BEGIN: &str = "-----BEGIN PKCS#11 PROVIDER URI-----";
    const END: &str = "-----END PKCS#11 PROVIDER URI-----";
    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nCCCC\n-----END CERTIFICATE-----\n";

    #[test]
    fn a_key_reference_is_the_first_block_with_a_final_newline() {
        let block = format!("{BEGIN}\nAAAA\n{END}\n");
        for text in [
            block.trim_end().to_owned(),
            format!("{CERTIFICATE}{block}{CERTIFICATE}"),
            format!("{END}\n{block}{BEGIN}\nBBBB\n{END}\n"),
        ] {
            assert_eq!(key_reference(text.as_bytes()).as_deref(), Some(block.as_bytes()), "{text}");
        }
    }

    #[test]
    fn a_key_reference_needs_a_complete_block() {
        let reversed = format!("{END}\nAAAA\n{BEGIN}\n");
        for text in ["", CERTIFICATE, BEGIN, END, reversed.as_str()] {
            assert!(key_reference(text.as_bytes()).is_none(), "{text}");
        }
    }
}
