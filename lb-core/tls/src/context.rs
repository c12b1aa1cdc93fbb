//! Builds TLS library contexts from `bind` and `server` settings.

use super::ca::CaFile;
use super::pair::{CertifiedKey, library_reason};
use super::settings::{Defaults, Settings, Verify};
use super::store::Files;
use super::{ca, capture, dialect, tickets, verify, versions};
use crate::sys::{self, library};
use foreign_types::ForeignTypeRef;
use haproxy_cfg_parser::file::reason_suffix;
use haproxy_cfg_parser::pinned;
use haproxy_cfg_parser::{World, raw};
use openssl::bn::BigNum;
use openssl::dh::{Dh, DhRef};
use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::pkey::Params;
use openssl::ssl::{AlpnError, SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions, SslVerifyMode};
use openssl::ssl::{Ssl, SslRef};
use openssl::x509::{X509Crl, X509Ref};
use sha2::{Digest, Sha256};
use std::sync::LazyLock;
use std::sync::{Arc, OnceLock};

/// Why a TLS context cannot be built. The messages are HAProxy's, without the line's location.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContextError {
    #[error("all SSL/TLS versions are disabled")]
    NoVersions,
    #[error("unable to set {setting} to '{value}'")]
    Setting { setting: &'static str, value: String },
    #[error("unable to use '{names}': {reason}")]
    Certificates { names: String, reason: String },
    #[error("unable to load DH parameters from file <{file}>{reason_suffix}")]
    DhFile { file: String, reason_suffix: String },
    #[error(
        "a server that verifies no host name cannot trust the system's CAs; give it 'verifyhost' and reload"
    )]
    SystemCasWithoutName,
    /// A failure that should occur only when memory is exhausted.
    #[error("unable to allocate SSL context: {}", library_reason(.0))]
    Library(#[from] ErrorStack),
}

impl ContextError {
    // What HAProxy's messages call the settings.
    pub(crate) const CIPHERS: &str = "SSL cipher list";
    pub(crate) const SUITES: &str = "TLS 1.3 cipher suites";
    pub(crate) const SIGNATURES: &str = "SSL Signature Algorithm list";

    pub(crate) fn groups_of(settings: &Settings) -> &'static str {
        if settings.curves.is_some() { "SSL curves list" } else { "elliptic named curve" }
    }

    /// Returns a clause to append to the message, if another build of lb may accept the setting.
    pub(crate) fn remedy(&self) -> &'static str {
        if matches!(self, Self::Setting { .. }) { dialect::REMEDY } else { "" }
    }
}

/// lb's role in a TLS connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// TLS server, on a `bind` line.
    Server,
    /// TLS client, on a `server` line.
    Client,
}

/// The CAs and CRLs of a `bind` or `server` line, shared by all of its contexts.
#[derive(Clone, Default)]
pub(crate) struct Trust {
    /// CAs from `ca-file`, whose names are sent to clients.
    advertised_cas: Arc<CaFile>,
    /// CAs from `ca-verify-file`, whose names are not sent to clients.
    verify_only_cas: Arc<CaFile>,
    crl_file: Arc<Vec<X509Crl>>,
    /// Whether a `crl-file` is configured. If that file is empty or deleted, every certificate is
    /// rejected, unless the CA files have CRLs for its chain.
    checks_revocation: bool,
    /// The cached result of [`Self::digest`].
    digest: Arc<OnceLock<[u8; 32]>>,
}

impl Trust {
    /// Collects the CA and CRL files that `settings` refers to.
    pub(crate) fn find(settings: &Settings, defaults: &Defaults, files: &Files) -> Self {
        let authorities = |file: &Option<String>| {
            let path = defaults.ca_path(file.as_deref()?);
            files.ca_files.get(path.as_str()).cloned()
        };
        let path = settings.crl_file.as_ref().map(|file| defaults.ca_path(file));
        Self {
            advertised_cas: authorities(&settings.ca_file).unwrap_or_default(),
            verify_only_cas: authorities(&settings.ca_verify_file).unwrap_or_default(),
            crl_file: path.and_then(|path| files.crls.get(path.as_str()).cloned()).unwrap_or_default(),
            checks_revocation: settings.crl_file.is_some(),
            digest: Arc::default(),
        }
    }

    /// Returns the same CAs and CRLs without the cached [`Self::digest`], which depends on the settings.
    pub(crate) fn for_other_settings(&self) -> Self {
        Self { digest: Arc::default(), ..self.clone() }
    }

    /// Iterates over the trusted certificates.
    pub(crate) fn authorities(&self) -> impl Iterator<Item = &X509Ref> {
        self.advertised_cas.certificates.iter().chain(&self.verify_only_cas.certificates).map(|ca| &**ca)
    }

    /// Returns the CRLs that apply, from the CRL file and the CA files, or `None` without a `crl-file`.
    pub(crate) fn crls(&self) -> Option<Vec<&X509Crl>> {
        if !self.checks_revocation {
            return None;
        }
        let in_ca_files = self.advertised_cas.crls.iter().chain(&self.verify_only_cas.crls);
        Some(self.crl_file.iter().chain(in_ca_files.map(|list| &**list)).collect())
    }

    /// Returns whether anybody can get a certificate from these CAs, so that a valid chain alone proves nothing.
    pub(crate) fn has_system_cas(&self) -> bool {
        self.advertised_cas.has_system_cas() || self.verify_only_cas.has_system_cas()
    }

    /// Encodes each CA, and each CRL that applies, as DER.
    fn contents(&self) -> impl Iterator<Item = Result<Vec<u8>, ErrorStack>> {
        let crls = self.crls().unwrap_or_default().into_iter().map(|crl| crl.to_der());
        self.authorities().map(sys::der_with_trust).chain(crls)
    }

    /// Returns the memory address of each item of [`Self::contents`].
    fn addresses(&self) -> impl Iterator<Item = usize> {
        let crls = self.crls().unwrap_or_default().into_iter().map(|crl| std::ptr::from_ref(crl).addr());
        self.authorities().map(|authority| std::ptr::from_ref(authority).addr()).chain(crls)
    }

    /// Returns whether `other` has the same CAs and CRLs.
    pub(crate) fn has_same_contents(&self, other: &Self) -> bool {
        // Unchanged files yield the very same objects, which saves encoding a large CA bundle for each server.
        if self.addresses().eq(other.addresses()) {
            return true;
        }
        let contents = |trust: &Self| trust.contents().collect::<Result<Vec<_>, _>>().ok();
        contents(self).is_some_and(|own| Some(own) == contents(other))
    }

    /// Returns a digest of everything that determines whether a client certificate is accepted: the
    /// verification mode, the ignored errors and the contents of the CA and CRL files. `settings`
    /// must be those that `self` was created from.
    pub(crate) fn digest(&self, settings: &Settings) -> &[u8; 32] {
        self.digest.get_or_init(|| {
            let verify = settings.verify.unwrap_or_default();
            let mut digest = Sha256::new_with_prefix([verify as u8]);
            if verify != Verify::None {
                // Raise this number when lb starts to refuse certificates or sessions that it has accepted. Those
                // sessions could otherwise be resumed after an upgrade.
                const VERIFICATION_REVISION: u8 = 4;
                digest.update([VERIFICATION_REVISION]);

                let strength = (&settings.client_sigalgs, settings.security_level);
                digest.update(pinned::text(&(
                    settings.crt_ignored,
                    settings.ca_ignored,
                    strength,
                    self.checks_revocation,
                )));
                // If a CA or CRL cannot be encoded as DER, hash random bytes instead, so that these
                // certificate verification settings are never mistaken for identical to any others.
                for der in self.contents() {
                    digest.update(der.unwrap_or_else(|_| fastrand::u128(..).to_ne_bytes().into()));
                }
            }
            digest.finalize().into()
        })
    }
}

/// A context that lacks only its certificates, with the effective values of two settings.
pub(crate) struct Builder {
    pub(crate) context: SslContextBuilder,
    pub(crate) security_level: u32,
    pub(crate) versions: versions::Range,
}

/// Creates a context builder with all settings except certificates.
///
/// # Errors
/// Returns HAProxy's message, without the line's location, if the library rejects a setting.
pub(crate) fn new_builder(settings: &Settings, role: Role, trust: &Trust) -> Result<Builder, ContextError> {
    let method = if role == Role::Server { SslMethod::tls_server() } else { SslMethod::tls_client() };
    let mut context = SslContext::builder(method)?;
    let range = settings.versions.range().ok_or(ContextError::NoVersions)?;
    let security_level = dialect::set_algorithms(&mut context, settings, role)?;
    let versions = dialect::versions(range, security_level);

    configure_protocol(&mut context, settings, role, versions)?;
    configure_verification(&mut context, settings, role, trust, security_level)?;
    if role == Role::Server {
        configure_server(&mut context, settings, trust)?;
    } else if let Some(protocols) = &settings.alpn
        && !protocols.wire().is_empty()
    {
        context.set_alpn_protos(protocols.wire())?;
    }
    Ok(Builder { context, security_level, versions })
}

/// Applies further `rules` to the ciphers of TLS 1.2 and earlier, whose list may come from `openssl.cnf`.
pub(crate) fn amend_ciphers(context: &mut SslContextBuilder, rules: &str) {
    let list = format!("{}:{rules}", sys::cipher_names(context).join(":"));
    // The library reports an error if no cipher remains, but TLS 1.3 still works.
    let _ = context.set_cipher_list(&list);
}

/// Sets the versions, options and buffering of a context.
fn configure_protocol(
    context: &mut SslContextBuilder,
    settings: &Settings,
    role: Role,
    range: versions::Range,
) -> Result<(), ErrorStack> {
    context.set_min_proto_version(Some(range.min))?;
    context.set_max_proto_version(Some(range.max))?;

    let mut options = library::OPTIONS;
    if role == Role::Server || settings.renegotiate == Some(false) {
        options |= SslOptions::NO_RENEGOTIATION;
    }
    if role == Role::Server && !settings.prefer_client_ciphers {
        options |= library::SERVER_CIPHER_ORDER;
    }
    if role == Role::Server {
        options |= library::REUSABLE_TICKETS;
    }
    if settings.no_tickets == Some(true) {
        options |= SslOptions::NO_TICKET;
    }
    context.set_options(options);

    // Release the buffers of idle sessions, and allow a blocked write to be retried from a
    // different buffer.
    context.set_mode(
        SslMode::RELEASE_BUFFERS | SslMode::ENABLE_PARTIAL_WRITE | SslMode::ACCEPT_MOVING_WRITE_BUFFER,
    );
    // Read ahead to get a whole record in one system call, instead of its header first.
    context.set_read_ahead(true);
    if settings.keylog {
        context.set_keylog_callback(capture::record_secret);
    }
    Ok(())
}

fn configure_verification(
    context: &mut SslContextBuilder,
    settings: &Settings,
    role: Role,
    trust: &Trust,
    security_level: u32,
) -> Result<(), ErrorStack> {
    let authorities =
        [&trust.advertised_cas.certificates[..], &trust.verify_only_cas.certificates[..]].concat();
    if !authorities.is_empty() {
        library::set_ca_store(context, ca::store(&authorities, trust.crls().as_deref())?)?;
    }
    let ignored = verify::IgnoredErrors { certificate: settings.crt_ignored, ca: settings.ca_ignored };
    let policy = verify::Policy { ignored, trust: trust.clone(), security_level };
    verify::install(context, verify_mode(settings, role), policy)
}

/// Applies the settings that only a `bind` line has.
fn configure_server(
    context: &mut SslContextBuilder,
    settings: &Settings,
    trust: &Trust,
) -> Result<(), ErrorStack> {
    match settings.cache {
        // Turn the session cache off explicitly, because OpenSSL takes a cache size of 0 to mean
        // "unlimited".
        Some(0) => {
            context.set_session_cache_mode(openssl::ssl::SslSessionCacheMode::OFF);
        }
        Some(size) => {
            context.set_session_cache_size(size);
        }
        None => {}
    }
    library::set_lifetime(context, settings.lifetime.unwrap_or(tickets::DEFAULT_LIFETIME));
    // A second ticket costs 4 % of a handshake, and a client gets a new one with each connection.
    sys::issue_one_ticket(context);

    if !settings.no_ca_names && !trust.advertised_cas.certificates.is_empty() {
        context.set_client_ca_list(ca::names(&trust.advertised_cas.certificates)?);
    }
    if let Some(protocols) = settings.alpn.clone().filter(|protocols| !protocols.wire().is_empty()) {
        context.set_alpn_select_callback(move |_, offered| protocols.choose(offered).ok_or(AlpnError::NOACK));
    }
    Ok(())
}

/// Converts the `verify` setting to OpenSSL flags. `FAIL_IF_NO_PEER_CERT` is set only when verifying clients,
/// because a server always presents a certificate.
pub(crate) fn verify_mode(settings: &Settings, role: Role) -> SslVerifyMode {
    match (settings.verify.unwrap_or_default(), role) {
        (Verify::None, _) => SslVerifyMode::NONE,
        (Verify::Required, Role::Server) => SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT,
        (Verify::Optional | Verify::Required, _) => SslVerifyMode::PEER,
    }
}

/// Adds certificates to a context. The library selects one that the peer can verify.
pub(crate) fn add_certificates(
    context: &mut SslContextBuilder,
    pairs: &[Arc<CertifiedKey>],
    parameters: &DhRef<Params>,
) -> Result<(), ErrorStack> {
    set_dh(context, parameters);
    for pair in pairs {
        context.set_certificate(&pair.certificate)?;
        for authority in &pair.parts.chain {
            library::add_to_chain(context, authority)?;
        }
        context.set_private_key(&pair.key)?;
        if let Some(own) = &pair.parts.parameters {
            set_dh(context, own);
        }
    }
    Ok(())
}

/// Sets the Diffie-Hellman parameters. If they are too weak for the security level, the library selects its own.
fn set_dh(context: &mut SslContextBuilder, parameters: &DhRef<Params>) {
    let is_rejected = context.set_tmp_dh(parameters).is_err();
    library::set_automatic_dh(context, is_rejected);
}

/// The `ex_data` index under which a session records whether it stapled an OCSP response.
static STAPLED: LazyLock<Option<Index<Ssl, bool>>> = LazyLock::new(|| Ssl::new_ex_index().ok());

/// Returns whether a current OCSP response was stapled, or `None` if the client requested none or the certificate
/// has no OCSP data.
pub fn stapling_outcome(session: &SslRef) -> Option<bool> {
    session.ex_data((*STAPLED)?).copied()
}

/// Enables OCSP stapling and signed certificate timestamps for clients that request them.
pub(crate) fn enable_stapling(
    context: &mut SslContextBuilder,
    pairs: &[Arc<CertifiedKey>],
) -> Result<(), ErrorStack> {
    if pairs.iter().any(|pair| pair.ocsp_id.get().is_some()) {
        let pairs = pairs.to_vec();
        context.set_status_callback(move |session| staple(session, &pairs))?;
    }

    let timestamps = |pair: &Arc<CertifiedKey>| Some((pair.certificate.clone(), pair.parts.sctl.clone()?));
    let timestamps: Vec<_> = pairs.iter().filter_map(timestamps).collect();
    if timestamps.is_empty() { Ok(()) } else { library::set_sct_lists(context, timestamps) }
}

/// Staples the OCSP response of the presented certificate. Returns whether there is a current one.
fn staple(session: &mut SslRef, pairs: &[Arc<CertifiedKey>]) -> Result<bool, ErrorStack> {
    let Some(pair) = find_presented(pairs, session.certificate()) else { return Ok(false) };
    if pair.ocsp_id.get().is_none() {
        return Ok(false);
    }

    let response = pair.current_ocsp();
    if let Some(index) = *STAPLED {
        session.set_ex_data(index, response.is_some());
    }
    let Some(response) = response else { return Ok(false) };
    library::staple(session, &response)?;
    Ok(true)
}

/// Finds the entry of `pairs` whose certificate is `presented`, the one that lb presented in a handshake.
pub(crate) fn find_presented<'a>(
    pairs: &'a [Arc<CertifiedKey>],
    presented: Option<&X509Ref>,
) -> Option<&'a Arc<CertifiedKey>> {
    let presented = presented?.as_ptr();
    pairs.iter().find(|pair| pair.certificate.as_ptr() == presented)
}

/// Returns the default Diffie-Hellman parameters, for certificate files that contain none.
///
/// # Errors
/// Fails if `ssl-dh-param-file` cannot be read.
pub(crate) fn dh_parameters(defaults: &Defaults, world: &dyn World) -> Result<Dh<Params>, ContextError> {
    if let Some(file) = &defaults.dh_file
        && !dialect::IGNORED_KEYWORDS.contains(&"ssl-dh-param-file")
    {
        let failed = |reason_suffix| ContextError::DhFile { file: file.clone(), reason_suffix };
        let content = world.read(&raw::path(file)).map_err(|error| failed(reason_suffix(&error)))?;
        let text = crate::pem_text(&content).map_err(|error| failed(format!(" : {error}")))?;
        return Dh::params_from_pem(&text).map_err(|_| failed(String::new()));
    }

    let prime = match defaults.dh_bits.unwrap_or(0) {
        0..=2048 => BigNum::get_rfc3526_prime_2048(),
        2049..=3072 => BigNum::get_rfc3526_prime_3072(),
        _ => BigNum::get_rfc3526_prime_4096(),
    }?;
    let generator = BigNum::from_u32(2)?;
    Ok(Dh::from_pqg(prime, None, generator)?)
}
