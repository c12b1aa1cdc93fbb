//! The TLS credentials with which nodes authenticate each other.
//!
//! There are three methods: a CA-signed certificate that contains the node's name, a shared secret, or, with
//! `membership invited`, a self-signed certificate whose key the peers have recorded (*pinned*).
//!
//! Loading wrong credentials could cut a node off from the cluster. After a renewal, the previous ones are therefore
//! kept as a fallback until a peer has accepted the new ones.

use super::Error;
use super::join::Enrollment;
use super::trust::{KeyHash, Pinned, Trust};
use crate::runtime::wall_millis;
use crate::state::Member;
use openssl::error::ErrorStack;
use openssl::pkey::{PKey, Private};
use openssl::sha::sha256;
use openssl::ssl::{
    Ssl, SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions, SslRef, SslSessionCacheMode,
    SslVerifyMode, SslVersion,
};
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509Ref, X509StoreContext};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

const SECONDS_PER_DAY: i64 = 86_400;
/// Minimum length of the shared secret, in bytes.
const MIN_SECRET_LENGTH: usize = 16;
/// TLS PSK identity, equal on all nodes. The node name is sent after the TLS handshake.
const PSK_IDENTITY: &[u8] = b"lb-cluster\0";

/// Contents of the credential files named in the `cluster` section.
pub enum Credentials {
    /// `crt FILE ca-file FILE`: the node's certificate and the cluster's CA, in PEM.
    Certificates {
        /// The node's certificate, its chain, and its key.
        crt: Vec<u8>,
        /// The trusted CA certificates.
        ca: Vec<u8>,
    },
    /// `secret-file FILE`: a shared secret. Possession of it proves membership.
    Secret(Vec<u8>),
}

impl Credentials {
    /// Returns whether the certificate is signed by a CA in `ca-file`. Always true for a secret.
    pub fn are_signed(&self) -> bool {
        match self {
            Self::Certificates { crt, ca } => verified_chain(crt, ca).is_ok_and(|chain| !chain.is_empty()),
            Self::Secret(_) => true,
        }
    }
}

/// Shared TLS context that authenticates this node and verifies its peers. Renewing the credentials affects
/// all clones.
#[derive(Clone)]
pub struct Identity {
    context: Arc<RwLock<Context>>,
    renewal: Arc<Renewal>,
    uses_certificates: bool,
    /// Set only with `membership invited`.
    pins: Option<Arc<Pins>>,
}

#[derive(Clone)]
struct Context {
    tls: SslContext,
    /// The earliest expiry in the certificate's chain as Unix time, or `None` with a shared secret.
    expiry: Option<i64>,
}

/// The contexts between which a node can switch until a peer has accepted the renewed one.
struct UnverifiedRenewal {
    previous: Context,
    renewed: Context,
}

#[derive(Default)]
struct Renewal {
    /// The hash of the credentials that were loaded last.
    digest: Mutex<[u8; 32]>,
    unverified: Mutex<Option<UnverifiedRenewal>>,
    /// Notified when `unverified` is set.
    started: tokio::sync::Notify,
}

/// Validity period of a self-signed certificate.
const SELF_SIGNED_DAYS: i32 = 365;
/// Remaining validity at which a self-signed certificate is replaced.
const RENEWAL_DAYS: i64 = 90;

/// The keys of a node with `membership invited`.
pub struct Pins {
    key: PKey<Private>,
    pub me: Pinned,
    pub inviter: Option<Member>,
    trust: Mutex<Trust>,
}

impl Pins {
    pub fn trust(&self) -> MutexGuard<'_, Trust> {
        self.trust.lock()
    }

    /// Returns the known members, including this node.
    pub fn listed(&self) -> Vec<Member> {
        let mut members = self.trust().directory.members.clone();
        members.retain(|member| member.name != self.me.member.name);
        members.push(self.me.member.clone());
        members
    }

    /// Builds a TLS context with a new self-signed certificate that is valid for `days`.
    fn context(&self, days: i32) -> Result<Context, ErrorStack> {
        let certificate = super::keygen::self_signed(&self.me.member.name, &self.key, days)?;
        let mut builder = SslContextBuilder::new(SslMethod::tls())?;
        builder.set_min_proto_version(Some(SslVersion::TLS1_3))?;
        builder.set_certificate(&certificate)?;
        builder.set_private_key(&self.key)?;
        // The handshake proves that the peer has its key. `verify_peer_name` then checks the pin.
        builder.set_verify_callback(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT, |_, _| true);
        Ok(Context { tls: finish_context(builder), expiry: Some(expiry(&certificate)?) })
    }
}

impl std::fmt::Debug for Pins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.me.fmt(f)
    }
}

impl Identity {
    /// Builds the TLS context from `credentials`.
    ///
    /// # Errors
    /// Fails if the files are malformed, the key does not match the certificate, or the secret is
    /// too short.
    pub fn new(credentials: &Credentials) -> Result<Self, Error> {
        let identity = Self::build(credentials)?;
        *identity.renewal.digest.lock() = match credentials {
            Credentials::Certificates { crt, ca } => sha256(&[crt.as_slice(), ca].concat()),
            Credentials::Secret(secret) => sha256(secret.trim_ascii()),
        };
        Ok(identity)
    }

    fn build(credentials: &Credentials) -> Result<Self, Error> {
        match credentials {
            Credentials::Certificates { crt, ca } => {
                let tls = certificate_context(crt, ca)?;
                let mut chain = verified_chain(crt, ca).unwrap_or_default();
                // With AWS-LC, only a session gives access to the context's certificate.
                let session = Ssl::new(&tls)?;
                if let Some(certificate) = session.certificate() {
                    chain.push(certificate.to_owned());
                }
                let expiry = chain.iter().filter_map(|certificate| expiry(certificate).ok()).min();
                Ok(Self::from_context(Context { tls, expiry }, true))
            }
            Credentials::Secret(secret) => {
                let secret = secret.trim_ascii();
                if secret.len() < MIN_SECRET_LENGTH {
                    return Err(Error::Tls(format!("the secret is shorter than {MIN_SECRET_LENGTH} bytes")));
                }
                let tls = psk_context(sha256(secret))?;
                Ok(Self::from_context(Context { tls, expiry: None }, false))
            }
        }
    }

    fn from_context(context: Context, uses_certificates: bool) -> Self {
        Self {
            context: Arc::new(RwLock::new(context)),
            renewal: Arc::default(),
            uses_certificates,
            pins: None,
        }
    }

    /// Creates the identity of a node with `membership invited`.
    pub fn pinned(enrollment: &Enrollment) -> Result<Self, Error> {
        let key = PKey::private_key_from_pem(enrollment.key.as_bytes())?;
        let pins = Pins {
            me: Pinned { member: enrollment.me.clone(), key: key_hash(&key)? },
            key,
            inviter: enrollment.inviter.clone(),
            trust: Mutex::new(Trust { directory: enrollment.directory.clone(), invitations: Vec::new() }),
        };
        let context = pins.context(SELF_SIGNED_DAYS)?;
        Ok(Self { pins: Some(Arc::new(pins)), ..Self::from_context(context, true) })
    }

    pub fn pins(&self) -> Option<&Arc<Pins>> {
        self.pins.as_ref()
    }

    /// Returns the current context, after replacing a self-signed certificate that expires soon.
    fn context(&self) -> Context {
        let current = self.context.read().clone();
        let Some(pins) = &self.pins else { return current };
        let now = (wall_millis() / 1000).cast_signed();
        if current.expiry.is_some_and(|expiry| expiry >= now + RENEWAL_DAYS * SECONDS_PER_DAY) {
            return current;
        }

        // After a failure, the next call tries again.
        let Ok(renewed) = pins.context(SELF_SIGNED_DAYS) else { return current };
        *self.context.write() = renewed.clone();
        renewed
    }

    /// Uses the credentials of `other` for new connections. Does nothing if that would switch
    /// between certificates and a secret.
    pub fn renew(&self, other: &Self) {
        if self.uses_certificates != other.uses_certificates || self.pins.is_some() || other.pins.is_some() {
            return;
        }

        let digest = *other.renewal.digest.lock();
        let mut unverified = self.renewal.unverified.lock();
        let replaced = std::mem::replace(&mut *self.context.write(), other.context());
        let replaced_digest = std::mem::replace(&mut *self.renewal.digest.lock(), digest);
        if replaced_digest == digest {
            return;
        }

        // After several renewals in a row, the fallback remains the last context that a peer has accepted.
        let previous = match unverified.take() {
            Some(earlier) => earlier.previous,
            None => replaced,
        };
        *unverified = Some(UnverifiedRenewal { previous, renewed: other.context() });
        self.renewal.started.notify_one();
    }

    /// Returns once [`Self::renew`] has loaded credentials that no peer has accepted yet.
    pub async fn unverified_renewal(&self) {
        while self.renewal.unverified.lock().is_none() {
            self.renewal.started.notified().await;
        }
    }

    /// Switches between the credentials of an unverified renewal and the previous ones.
    pub fn select(&self, is_renewed: bool) {
        if let Some(renewal) = &*self.renewal.unverified.lock() {
            let selected = if is_renewed { &renewal.renewed } else { &renewal.previous };
            *self.context.write() = selected.clone();
        }
    }

    /// Identifies the credentials that were loaded last.
    pub fn digest(&self) -> [u8; 32] {
        *self.renewal.digest.lock()
    }

    /// Records that a peer has accepted the credentials with `digest`. Discards the fallback if they are still the
    /// latest.
    pub fn confirm(&self, digest: [u8; 32]) {
        let mut unverified = self.renewal.unverified.lock();
        if self.digest() == digest {
            *unverified = None;
        }
    }

    /// Returns whether these credentials can authenticate a node called `name`.
    pub fn authenticates(&self, name: &str) -> bool {
        if !self.uses_certificates {
            return true;
        }
        let Ok(session) = self.session() else { return false };
        session.certificate().is_some_and(|certificate| has_dns_name(certificate, name))
    }

    /// Returns the whole days until this node's certificate or one of its CAs expires (negative if
    /// one has expired), or `None` when using a secret.
    pub fn days_left(&self) -> Option<i32> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs();
        let seconds_left = self.context().expiry? - i64::try_from(now).ok()?;
        i32::try_from(seconds_left.div_euclid(SECONDS_PER_DAY)).ok()
    }

    /// Creates the TLS session for a new connection.
    pub(super) fn session(&self) -> Result<Ssl, Error> {
        Ok(Ssl::new(&self.context().tls)?)
    }

    /// Returns whether the peer's certificate contains `name`. Always true with a shared secret.
    pub(super) fn verify_peer_name(&self, session: &SslRef, name: &str) -> bool {
        if let Some(pins) = &self.pins {
            return peer_key(session)
                .is_some_and(|key| pins.trust().authenticates(name, &key, wall_millis()));
        }
        !self.uses_certificates
            || session.peer_certificate().is_some_and(|certificate| has_dns_name(&certificate, name))
    }
}

/// Returns whether `name` is a DNS subject alternative name of the certificate. The common name is
/// ignored.
fn has_dns_name(certificate: &X509Ref, name: &str) -> bool {
    let names = certificate.subject_alt_names();
    names.is_some_and(|names| names.iter().any(|known| known.dnsname() == Some(name)))
}

/// Returns the certificate chain from `crt` to a CA in `ca`, or an empty list if there is no such chain.
/// Validity periods are ignored.
fn verified_chain(crt: &[u8], ca: &[u8]) -> Result<Vec<X509>, ErrorStack> {
    let mut authorities = X509StoreBuilder::new()?;
    for authority in X509::stack_from_pem(ca)? {
        authorities.add_cert(authority)?;
    }
    let mut params = X509VerifyParam::new()?;
    params.set_flags(X509VerifyFlags::NO_CHECK_TIME)?;
    authorities.set_param(&params)?;

    let mut certificates = X509::stack_from_pem(crt)?.into_iter();
    let Some(own) = certificates.next() else { return Ok(Vec::new()) };
    let mut chain = Stack::new()?;
    for issuer in certificates {
        chain.push(issuer)?;
    }

    X509StoreContext::new()?.init(&authorities.build(), &own, &chain, |context| {
        let is_verified = context.verify_cert()?;
        match context.chain() {
            Some(chain) if is_verified => Ok(chain.iter().map(ToOwned::to_owned).collect()),
            _ => Ok(Vec::new()),
        }
    })
}

fn certificate_context(crt: &[u8], ca: &[u8]) -> Result<SslContext, ErrorStack> {
    let mut builder = SslContextBuilder::new(SslMethod::tls())?;
    builder.set_min_proto_version(Some(SslVersion::TLS1_3))?;

    let key: PKey<Private> = PKey::private_key_from_pem(crt)?;
    let mut chain = X509::stack_from_pem(crt)?.into_iter();
    if let Some(own) = chain.next() {
        builder.set_certificate(&own)?;
    }
    builder.set_private_key(&key)?;
    builder.check_private_key()?;
    for issuer in chain {
        builder.add_extra_chain_cert(issuer)?;
    }

    let mut authorities = X509StoreBuilder::new()?;
    for authority in X509::stack_from_pem(ca)? {
        builder.add_client_ca(&authority)?;
        authorities.add_cert(authority)?;
    }
    builder.set_cert_store(authorities.build());
    builder.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
    Ok(finish_context(builder))
}

fn psk_context(key: [u8; 32]) -> Result<SslContext, ErrorStack> {
    let mut builder = SslContextBuilder::new(SslMethod::tls())?;
    // TLS 1.2 has the exact cipher suite needed: PSK authentication with ECDHE for forward secrecy.
    builder.set_min_proto_version(Some(SslVersion::TLS1_2))?;
    builder.set_max_proto_version(Some(SslVersion::TLS1_2))?;
    // The second suite is for providers without ChaCha20, such as `fips`.
    builder.set_cipher_list("ECDHE-PSK-CHACHA20-POLY1305:ECDHE-PSK-AES256-CBC-SHA384")?;

    // Both callbacks return the length of the key, or 0 to fail the handshake.
    builder.set_psk_client_callback(move |_, _, identity, secret| {
        let Some(buffer) = identity.get_mut(..PSK_IDENTITY.len()) else { return Ok(0) };
        buffer.copy_from_slice(PSK_IDENTITY);
        Ok(copy_key(secret, &key))
    });
    builder.set_psk_server_callback(move |_, identity, secret| {
        let known =
            identity.is_some_and(|identity| PSK_IDENTITY.starts_with(identity) && !identity.is_empty());
        Ok(if known { copy_key(secret, &key) } else { 0 })
    });
    Ok(finish_context(builder))
}

/// Copies the key into OpenSSL's buffer and returns its length, or 0 if it does not fit.
fn copy_key(buffer: &mut [u8], key: &[u8; 32]) -> usize {
    let Some(target) = buffer.get_mut(..key.len()) else { return 0 };
    target.copy_from_slice(key);
    key.len()
}

fn finish_context(mut builder: SslContextBuilder) -> SslContext {
    // Disable session resumption, so that every connection is fully authenticated.
    builder.set_options(SslOptions::NO_TICKET | SslOptions::NO_RENEGOTIATION);
    builder.set_session_cache_mode(SslSessionCacheMode::OFF);
    builder.set_mode(SslMode::RELEASE_BUFFERS);
    // Read-ahead fetches a record's header and body in one system call.
    builder.set_read_ahead(true);
    builder.build()
}

/// Returns the end of the certificate's validity as Unix time.
fn expiry(certificate: &X509Ref) -> Result<i64, ErrorStack> {
    let since_epoch = openssl::asn1::Asn1Time::from_unix(0)?.diff(certificate.not_after())?;
    Ok(i64::from(since_epoch.days) * SECONDS_PER_DAY + i64::from(since_epoch.secs))
}

pub(super) fn key_hash(key: &PKey<impl openssl::pkey::HasPublic>) -> Result<KeyHash, ErrorStack> {
    Ok(sha256(&key.public_key_to_der()?))
}

pub(super) fn peer_key(session: &SslRef) -> Option<KeyHash> {
    key_hash(&session.peer_certificate()?.public_key().ok()?).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_self_signed_certificate_renews_itself_with_the_same_key() {
        let me = Member { name: "a".into(), address: ([127, 0, 0, 1], 1).into(), witness: false };
        let identity = Identity::pinned(&Enrollment::new(me).unwrap()).unwrap();
        let pins = identity.pins().unwrap();
        *identity.context.write() = pins.context(1).unwrap();
        assert!(identity.days_left() > Some(300));
        assert_eq!(
            key_hash(&identity.session().unwrap().certificate().unwrap().public_key().unwrap()).unwrap(),
            pins.me.key
        );
    }
}
