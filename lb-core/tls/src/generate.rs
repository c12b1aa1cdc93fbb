//! Certificates generated on demand for a client's SNI (manual 5.1 "generate-certificates",
//! "ca-sign-file", 3.2 "tune.ssl.ssl-ctx-cache-size").

use super::companion;
use super::pair::{self, CertificateDraft, CertificateError, CertifiedKey};
use super::settings::Defaults;
use super::table::CertificateChoice;
use crate::clock;
use crate::sys::library;
use haproxy_cfg_parser::{World, raw};
use lru::LruCache;
use openssl::asn1::Asn1Time;
use openssl::bn::{BigNum, MsbOption};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, PKeyRef, Private};
use openssl::x509::extension::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAlternativeName,
    SubjectKeyIdentifier,
};
use openssl::x509::{X509, X509NameBuilder};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Default number of generated certificates to cache.
pub(crate) const DEFAULT_CACHE_SIZE: usize = 1000;

/// Maximum length of a common name (RFC 5280, `ub-common-name`).
pub(crate) const MAX_COMMON_NAME_LEN: usize = 64;

const SECONDS_PER_DAY: i64 = 86_400;
const SECONDS_PER_MONTH: i64 = 30 * SECONDS_PER_DAY;

/// Maximum length of a host name (RFC 1035 2.3.4).
const MAX_HOST_LEN: usize = 253;

/// The CA that signs a `bind` line's generated certificates.
pub(crate) struct Signer(CertifiedKey);

impl Signer {
    /// Loads a CA certificate and its key, which is decrypted with `passphrase`.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn read(
        file: &str,
        passphrase: &[u8],
        defaults: &Defaults,
        world: &dyn World,
    ) -> Result<Self, CertificateError> {
        let mut draft = pair::read_named(file, &[], defaults, world)?;
        let key = |path: &str| {
            let text = world.read(&raw::path(path)).ok()?;
            PKey::private_key_from_pem_passphrase(&text, passphrase).ok()
        };
        draft.key = draft.key.or_else(|| key(file)).or_else(|| key(&companion::file(file, "key", defaults)));
        draft.finish(file).map(|(pair, _)| Self(pair))
    }

    /// Issues a certificate for `host` with an existing key.
    fn issue(&self, host: &str, key: &PKeyRef<Private>) -> Result<X509, ErrorStack> {
        let authority = &self.0.certificate;
        let mut subject = X509NameBuilder::new()?;
        for entry in authority.subject_name().entries() {
            subject.append_entry(entry)?;
        }
        if host.len() <= MAX_COMMON_NAME_LEN {
            subject.append_entry_by_nid(Nid::COMMONNAME, host)?;
        }

        let mut serial = BigNum::new()?;
        serial.rand(63, MsbOption::ONE, false)?;
        let mut builder = X509::builder()?;
        builder.set_version(2)?;
        builder.set_serial_number(&*serial.to_asn1_integer()?)?;
        builder.set_subject_name(&subject.build())?;
        builder.set_issuer_name(authority.subject_name())?;
        builder.set_pubkey(key)?;

        // Backdate the certificate by a day to allow for clock skew.
        let now = clock::unix_seconds();
        builder.set_not_before(&*Asn1Time::from_unix(now - SECONDS_PER_DAY)?)?;
        builder.set_not_after(&*Asn1Time::from_unix(now + 365 * SECONDS_PER_DAY)?)?;

        builder.append_extension(BasicConstraints::new().build()?)?;
        let usage = KeyUsage::new().digital_signature().non_repudiation().key_encipherment().build()?;
        builder.append_extension(usage)?;
        builder.append_extension(ExtendedKeyUsage::new().server_auth().build()?)?;
        let context = builder.x509v3_context(Some(authority), None);
        let extensions = [
            SubjectKeyIdentifier::new().build(&context)?,
            AuthorityKeyIdentifier::new().keyid(false).issuer(false).build(&context)?,
            SubjectAlternativeName::new().dns(host).build(&context)?,
        ];
        for extension in extensions {
            builder.append_extension(extension)?;
        }

        let has_builtin_digest = library::KEYS_WITH_BUILTIN_DIGEST.contains(&self.0.key_type());
        let digest = if has_builtin_digest { MessageDigest::null() } else { MessageDigest::sha256() };
        builder.sign(&self.0.key, digest)?;
        Ok(builder.build())
    }
}

/// Cache key of a generated certificate.
#[derive(PartialEq, Eq, Hash)]
struct CacheKey {
    generator_id: u64,
    /// The current month, which forces a certificate to be reissued well before its one-year expiry.
    month: i64,
    host: String,
}

/// LRU cache of generated certificates, shared by all `bind` lines of a configuration.
pub(crate) struct Cache {
    entries: Mutex<LruCache<CacheKey, Arc<CertificateChoice>>>,
    /// Maximum number of entries.
    size: usize,
    /// Counter for assigning generator ids.
    next_generator_id: AtomicU64,
}

impl Cache {
    pub(crate) fn new(size: usize) -> Self {
        Self { entries: Mutex::new(LruCache::unbounded()), size, next_generator_id: AtomicU64::new(0) }
    }

    fn find(&self, key: &CacheKey) -> Option<Arc<CertificateChoice>> {
        self.entries.lock().get(key).cloned()
    }

    fn insert(&self, key: CacheKey, choice: &Arc<CertificateChoice>) {
        let mut entries = self.entries.lock();
        entries.put(key, Arc::clone(choice));
        while entries.len() > self.size {
            entries.pop_lru();
        }
    }
}

impl Default for Cache {
    fn default() -> Self {
        Self::new(DEFAULT_CACHE_SIZE)
    }
}

/// Generates certificates for one `bind` line. It is replaced whenever the line's default certificates change.
pub(crate) struct CertificateGenerator {
    signer: Arc<Signer>,
    cache: Arc<Cache>,
    /// Unique ID of this generator, which separates its entries from others in the shared cache.
    id: u64,
    /// The default certificate, whose key and settings all generated certificates share.
    template: Arc<CertificateChoice>,
}

impl CertificateGenerator {
    pub(crate) fn new(signer: &Arc<Signer>, cache: &Arc<Cache>, template: Arc<CertificateChoice>) -> Self {
        let id = cache.next_generator_id.fetch_add(1, Ordering::Relaxed);
        Self { signer: Arc::clone(signer), cache: Arc::clone(cache), id, template }
    }

    /// Returns a cached or new certificate for `host`, or `None` if it is not a valid host name.
    pub(crate) fn choose(&self, host: &str) -> Option<Arc<CertificateChoice>> {
        if !is_host(host) {
            return None;
        }
        let key = CacheKey {
            generator_id: self.id,
            month: clock::unix_seconds() / SECONDS_PER_MONTH,
            host: host.to_ascii_lowercase(),
        };
        if let Some(cached) = self.cache.find(&key) {
            return Some(cached);
        }

        // Sign without holding the lock, so that cache hits are not blocked; another thread may
        // duplicate the work.
        let choice = Arc::new(self.generate(&key.host)?);
        self.cache.insert(key, &choice);
        Some(choice)
    }

    fn generate(&self, host: &str) -> Option<CertificateChoice> {
        let pairs = self.template.pairs();
        let template = pairs.iter().find(|pair| pair.key_type() == Id::EC).or(pairs.first())?;
        let authority = &self.signer.0;
        let draft = CertificateDraft {
            certificate: Some(self.signer.issue(host, &template.key).ok()?),
            chain: [&[authority.certificate.clone()][..], &authority.parts.chain].concat(),
            key: Some(template.key.clone()),
            parameters: template.parts.parameters.clone(),
            ..CertificateDraft::default()
        };
        let (pair, _) = draft.finish(host).ok()?;
        Some(self.template.with_certificates(vec![Arc::new(pair)]))
    }
}

/// Returns whether a certificate can be generated for `name`.
fn is_host(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    !name.is_empty() && name.len() <= MAX_HOST_LEN && name.bytes().all(is_allowed)
}
