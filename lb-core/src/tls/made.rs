//! Certificates generated on demand for a client's SNI (manual 5.1 "generate-certificates",
//! "ca-sign-file", 3.2 "tune.ssl.ssl-ctx-cache-size").

use super::beside;
use super::pair::{self, Draft, Pair};
use super::settings::Defaults;
use super::table::Choice;
use crate::clock;
use crate::sys::library;
use haproxy_cfg_parser::World;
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
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Default number of generated certificates to cache.
pub(crate) const KEPT: usize = 1000;

/// Maximum length of a common name (RFC 5280, `ub-common-name`).
const COMMON: usize = 64;

/// Thirty days, in seconds.
const MONTH: i64 = 30 * 86_400;

/// Maximum length of a host name (RFC 1035 2.3.4).
const HOST: usize = 253;

/// The CA that signs a `bind` line's generated certificates.
pub(crate) struct Signer(Pair);

impl Signer {
    /// Loads a CA certificate and its key, which is decrypted with `pass`.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn read(
        file: &str,
        pass: &str,
        defaults: &Defaults,
        world: &dyn World,
    ) -> Result<Self, String> {
        let mut draft = pair::read_named(file, &[], defaults, world)?;
        let key = |path: &str| {
            let text = world.read(Path::new(path)).ok()?;
            PKey::private_key_from_pem_passphrase(&text, pass.as_bytes()).ok()
        };
        draft.key = draft.key.or_else(|| key(file)).or_else(|| key(&beside::file(file, "key", defaults)));
        draft.finish(file).map(|(pair, _)| Self(pair))
    }

    /// Issues a certificate for `host` with an existing key.
    fn certify(&self, host: &str, key: &PKeyRef<Private>) -> Result<X509, ErrorStack> {
        let authority = &self.0.certificate;
        let mut subject = X509NameBuilder::new()?;
        for entry in authority.subject_name().entries() {
            subject.append_entry(entry)?;
        }
        if host.len() <= COMMON {
            subject.append_entry_by_nid(Nid::COMMONNAME, host)?;
        }
        let mut number = BigNum::new()?;
        number.rand(63, MsbOption::ONE, false)?;
        let mut builder = X509::builder()?;
        builder.set_version(2)?;
        builder.set_serial_number(&*number.to_asn1_integer()?)?;
        builder.set_subject_name(&subject.build())?;
        builder.set_issuer_name(authority.subject_name())?;
        builder.set_pubkey(key)?;
        // Backdate the certificate by a day to allow for clock skew.
        let now = clock::unix_seconds();
        builder.set_not_before(&*Asn1Time::from_unix(now - 86_400)?)?;
        builder.set_not_after(&*Asn1Time::from_unix(now + 365 * 86_400)?)?;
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
        let has_own = library::WITH_OWN_DIGEST.contains(&self.0.kind());
        let digest = if has_own { MessageDigest::null() } else { MessageDigest::sha256() };
        builder.sign(&self.0.key, digest)?;
        Ok(builder.build())
    }
}

/// Cache key: generator id, month and host. The month forces reissue well before the one-year
/// expiry.
type Key = (u64, i64, String);

/// LRU cache of generated certificates, shared by all `bind` lines of a plan.
pub(crate) struct Cache {
    kept: Mutex<LruCache<Key, Arc<Choice>>>,
    /// Maximum number of entries.
    size: usize,
    /// Counter for assigning generator ids.
    makers: AtomicU64,
}

impl Cache {
    pub(crate) fn new(size: usize) -> Self {
        Self { kept: Mutex::new(LruCache::unbounded()), size, makers: AtomicU64::new(0) }
    }

    fn find(&self, key: &Key) -> Option<Arc<Choice>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).get(key).cloned()
    }

    fn keep(&self, key: Key, made: &Arc<Choice>) {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.put(key, Arc::clone(made));
        while kept.len() > self.size {
            kept.pop_lru();
        }
    }
}

impl Default for Cache {
    fn default() -> Self {
        Self::new(KEPT)
    }
}

/// Generates certificates for one version of a `bind` line's configuration.
pub(crate) struct Maker {
    signer: Arc<Signer>,
    cache: Arc<Cache>,
    /// This generator's id in cache keys.
    number: u64,
    /// The default certificate, whose key and settings all generated certificates share.
    like: Arc<Choice>,
}

impl Maker {
    pub(crate) fn new(signer: &Arc<Signer>, cache: &Arc<Cache>, like: Arc<Choice>) -> Self {
        let number = cache.makers.fetch_add(1, Ordering::Relaxed);
        Self { signer: Arc::clone(signer), cache: Arc::clone(cache), number, like }
    }

    /// Returns a new generator whose default certificate is replaced through `with`.
    pub(crate) fn anew(&self, with: impl Fn(&Arc<Choice>) -> Arc<Choice>) -> Self {
        Self::new(&self.signer, &self.cache, with(&self.like))
    }

    /// Returns a cached or new certificate for `host`, or `None` if it is not a valid host name.
    pub(crate) fn choose(&self, host: &str) -> Option<Arc<Choice>> {
        if !is_host(host) {
            return None;
        }
        let key = (self.number, clock::unix_seconds() / MONTH, host.to_ascii_lowercase());
        if let Some(known) = self.cache.find(&key) {
            return Some(known);
        }
        // Sign without holding the lock, so that cache hits are not blocked; another thread may
        // duplicate the work.
        let made = Arc::new(self.make(&key.2)?);
        self.cache.keep(key, &made);
        Some(made)
    }

    fn make(&self, host: &str) -> Option<Choice> {
        let pairs = self.like.pairs();
        let like = pairs.iter().find(|pair| pair.kind() == Id::EC).or(pairs.first())?;
        let authority = &self.signer.0;
        let draft = Draft {
            certificate: Some(self.signer.certify(host, &like.key).ok()?),
            chain: [&[authority.certificate.clone()][..], &authority.parts.chain].concat(),
            key: Some(like.key.clone()),
            parameters: like.parts.parameters.clone(),
            ..Draft::default()
        };
        let (pair, _) = draft.finish(host).ok()?;
        Some(self.like.showing(vec![Arc::new(pair)]))
    }
}

/// Returns whether a certificate can be generated for `name`.
fn is_host(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    !name.is_empty() && name.len() <= HOST && name.bytes().all(fits)
}
