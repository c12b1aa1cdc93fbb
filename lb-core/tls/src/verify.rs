//! Records peer certificate verification errors and ignores the configured ones (manual 5.1
//! "crt-ignore-err", 7.3.4 "ssl_c_err"). Also adds lb's own checks to those of the TLS library.

use super::certificate::is_self_issued;
use super::context::Trust;
use super::dialect::{self, ChainError};
use super::failure::{HOSTNAME_MISMATCH, IP_MISMATCH};
use super::settings::KeywordError;
use super::{crl, errors, host_name, sys};
use haproxy_cfg_parser::pinned::{Encoder, Pinned};
use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::ssl::{Ssl, SslContext, SslContextBuilder, SslRef, SslVerifyMode};
use openssl::x509::verify::X509CheckFlags;
use openssl::x509::{X509, X509Ref, X509StoreContext, X509StoreContextRef, X509VerifyResult};
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, OnceLock};

/// Bit set of X.509 verification error codes to ignore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Ignored(u128);

impl Pinned for Ignored {
    fn encode(&self, out: &mut Encoder) {
        let Self(bits) = self;
        out.record("Ignored", &[]);
        out.tuple(&[bits]);
    }
}

impl Ignored {
    const ALL: Self = Self(u128::MAX);

    fn has(self, error: i32) -> bool {
        // HAProxy refuses the other errors despite `all`, so rules written for it need not test for them.
        if self == Self::ALL && !matches!(error, 0..=31 | 64..=94) {
            return false;
        }
        u32::try_from(error).is_ok_and(|error| error < u128::BITS && self.0 >> error & 1 == 1)
    }

    /// Returns this set, or `default` if it is empty.
    pub(crate) fn or(self, default: Self) -> Self {
        if self.0 == 0 { default } else { self }
    }
}

/// Parses the value of `crt-ignore-err` or `ca-ignore-err`: `all`, or a list of error names or
/// numbers.
///
/// # Errors
/// Fails on an unknown error name.
pub(crate) fn parse_ignored(option: &str, list: &str) -> Result<Ignored, KeywordError> {
    if list == "all" {
        return Ok(Ignored::ALL);
    }
    let mut set = 0;
    for word in list.split(',') {
        let number = errors::number(word).or_else(|| word.parse().ok()).filter(|&number| number < u128::BITS);
        let number = number.ok_or_else(|| KeywordError::UnknownConstant {
            option: option.to_owned(),
            word: word.to_owned(),
            list: list.to_owned(),
        })?;
        set |= 1 << number;
    }
    Ok(Ignored(set))
}

/// Records the first verification error in a peer's leaf certificate and in its CA chain, even if the error
/// is configured to be ignored. 0 means no error.
#[derive(Debug, Default)]
pub(crate) struct VerifyErrorRecorder {
    /// First error in the leaf certificate.
    certificate: AtomicI32,
    /// The last error that was ignored, in the library's numbering.
    last_ignored: AtomicI32,
    /// First error in a CA certificate.
    ca: AtomicI32,
    /// Position in the chain of the first CA certificate that failed verification. The leaf is at 0.
    depth: AtomicI32,
    /// Position in the chain of the certificate whose error was not ignored.
    rejected_depth: OnceLock<i32>,
    /// The peer's certificate, saved here because the TLS library does not keep it after a failed
    /// handshake.
    peer: OnceLock<X509>,
    /// The name that a server's certificate must match.
    host: Option<ExpectedHost>,
}

#[derive(Debug)]
pub(crate) struct ExpectedHost {
    pub(crate) name: String,
    /// Whether a certificate is also accepted if it matches only by the rules of [`host_name`].
    pub(crate) is_lenient: bool,
    /// Another host name or IP address that the certificate may have instead.
    pub(crate) alternative: Option<String>,
}

/// Snapshot of a session's verification errors: leaf error, CA error and the depth of the CA error.
#[derive(Clone, Copy, Debug, Default)]
pub struct VerifyErrors {
    pub certificate: i32,
    pub ca: i32,
    pub depth: i32,
}

/// Returns the OpenSSL `ex_data` index under which a TLS session stores its verification errors.
fn ex_index() -> Result<Index<Ssl, VerifyErrorRecorder>, ErrorStack> {
    static INDEX: LazyLock<Result<Index<Ssl, VerifyErrorRecorder>, ErrorStack>> =
        LazyLock::new(Ssl::new_ex_index);
    INDEX.clone()
}

/// Enables recording of verification errors for a session.
pub(crate) fn record_errors(session: &mut SslRef) -> Result<(), ErrorStack> {
    session.set_ex_data(ex_index()?, VerifyErrorRecorder::default());
    Ok(())
}

/// Records the name that the library was configured to require of a server. Call [`record_errors`] first.
pub(crate) fn record_host(session: &mut SslRef, host: ExpectedHost) -> Result<(), ErrorStack> {
    if let Some(recorder) = session.ex_data_mut(ex_index()?) {
        recorder.host = Some(host);
    }
    Ok(())
}

/// Returns the session whose peer is being verified.
fn session_of(store: &X509StoreContextRef) -> Option<&SslRef> {
    store.ex_data(X509StoreContext::ssl_idx().ok()?)
}

fn recorder_of(store: &X509StoreContextRef) -> Option<&VerifyErrorRecorder> {
    session_of(store)?.ex_data(ex_index().ok()?)
}

fn expected_host(store: &X509StoreContextRef) -> Option<&ExpectedHost> {
    recorder_of(store)?.host.as_ref()
}

fn leaf(store: &X509StoreContextRef) -> Option<&X509Ref> {
    store.chain()?.get(0)
}

/// Returns whether the peer's certificate matches by the rules of [`host_name`], or has the alternative name.
fn has_accepted_host(store: &X509StoreContextRef) -> bool {
    let Some(host) = expected_host(store) else { return false };
    let Some(certificate) = leaf(store) else { return false };
    let has_alternative = host.alternative.as_deref().is_some_and(|name| {
        host_name::is_covered(name, certificate) || host_name::has_address(name, certificate)
    });
    has_alternative || (host.is_lenient && host_name::is_covered(&host.name, certificate))
}

/// Both libraries have this flag, but the `openssl` crate names it only for OpenSSL.
const NEVER_CHECK_SUBJECT: X509CheckFlags = X509CheckFlags::from_bits_retain(0x20);

/// Lets a server's common name match the host only if its certificate has no alternative name of any type. A CA may have
/// validated only the alternative names (RFC 9525, section 2).
fn select_host_names(store: &mut X509StoreContextRef) {
    let has_only_subject =
        sys::certificate_to_verify(store).is_some_and(|leaf| leaf.subject_alt_names().is_none());
    let subject = if has_only_subject { X509CheckFlags::ALWAYS_CHECK_SUBJECT } else { NEVER_CHECK_SUBJECT };
    sys::verification_parameters(store).set_hostflags(X509CheckFlags::NO_PARTIAL_WILDCARDS | subject);
}

/// Applies the CAs' DNS name constraints to the peer's common name, unless it has a DNS alternative name.
///
/// By default, OpenSSL 3 constrains the common name of a certificate without DNS alternative names, and OpenSSL 4
/// never does. Each library checks the constraints after it has matched the host and reported the leaf as valid.
fn constrain_common_name(store: &mut X509StoreContextRef) {
    let is_exempt = leaf(store).is_some_and(host_name::has_dns_name);
    let flags = if is_exempt { X509CheckFlags::empty() } else { X509CheckFlags::ALWAYS_CHECK_SUBJECT };
    sys::verification_parameters(store).set_hostflags(flags);
}

/// Returns the verification errors recorded for a session's peer.
pub(crate) fn recorded_errors(session: &SslRef) -> VerifyErrors {
    let recorder = ex_index().ok().and_then(|slot| session.ex_data(slot));
    recorder.map_or_else(VerifyErrors::default, |recorder| VerifyErrors {
        certificate: recorder.certificate.load(Relaxed),
        ca: recorder.ca.load(Relaxed),
        depth: recorder.depth.load(Relaxed),
    })
}

/// Returns the position in the peer's chain of the certificate that failed the handshake. The leaf is at 0.
pub(crate) fn rejected_depth(session: &SslRef) -> Option<i32> {
    session.ex_data(ex_index().ok()?)?.rejected_depth.get().copied()
}

/// Returns the peer's certificate if its chain had a verification error.
pub(crate) fn peer(session: &SslRef) -> Option<X509> {
    session.ex_data(ex_index().ok()?)?.peer.get().cloned()
}

/// The verification errors to ignore, by position in the certificate chain.
#[derive(Clone, Copy, Default)]
pub(crate) struct IgnoredErrors {
    /// Errors in the peer's own certificate (`crt-ignore-err`).
    pub(crate) certificate: Ignored,
    /// Errors in the CA certificates of the peer's chain (`ca-ignore-err`).
    pub(crate) ca: Ignored,
}

/// How a context verifies its peers.
pub(crate) struct Policy {
    pub(crate) ignored: IgnoredErrors,
    pub(crate) trust: Trust,
    pub(crate) security_level: u32,
}

/// The `ex_data` index under which a context stores its [`Policy`]. A callback cannot own that, because a client's session
/// keeps the callbacks of its first context when SNI selects another.
static POLICY: LazyLock<Result<Index<SslContext, Arc<Policy>>, ErrorStack>> =
    LazyLock::new(SslContext::new_ex_index);

/// Makes a context verify its peers.
pub(crate) fn install(
    context: &mut SslContextBuilder,
    mode: SslVerifyMode,
    policy: Policy,
) -> Result<(), ErrorStack> {
    context.set_ex_data(POLICY.clone()?, Arc::new(policy));
    context.set_verify_callback(mode, on_library_check);
    sys::set_chain_verifier(context);
    Ok(())
}

fn policy_of(store: &X509StoreContextRef) -> Option<Arc<Policy>> {
    session_of(store)?.ssl_context().ex_data(*POLICY.as_ref().ok()?).cloned()
}

/// Verifies a peer's chain with the TLS library, and then with lb's own checks. Returns whether it is accepted.
pub(crate) fn verify_chain(store: &mut X509StoreContextRef) -> bool {
    let Some(policy) = policy_of(store) else { return false };
    if expected_host(store).is_some() {
        select_host_names(store);
    }
    if dialect::prepare(store, &policy.trust).is_err() {
        return false;
    }
    if !store.verify_cert().unwrap_or(false) {
        // For some errors, such as an invalid extension, AWS-LC stops without calling `on_library_check`.
        if recorder_of(store).is_some_and(|recorder| recorder.rejected_depth.get().is_none()) {
            let error = ChainError { code: store.error().as_raw(), depth: store.error_depth() as usize };
            record(store, error, IgnoredErrors::default());
        }
        return false;
    }

    let chain: Vec<&X509Ref> = store.chain().into_iter().flatten().collect();
    let mut errors = dialect::chain_errors(store, &chain, &policy.trust, policy.security_level);
    for depth in crl::revoked(&chain, &policy.trust.crls().unwrap_or_default()) {
        errors.push(ChainError { code: openssl_sys::X509_V_ERR_CERT_REVOKED, depth });
    }

    for error in errors {
        let is_ignored = record(store, error, policy.ignored);
        // The library may have found the same error, and others after it. The result stays its last one.
        if !is_ignored || store.error() == X509VerifyResult::OK {
            sys::set_verification_error(store, error.code);
        }
        if !is_ignored {
            return false;
        }
    }
    true
}

/// Receives the result of each of the library's checks. Returns whether the verification continues.
fn on_library_check(is_valid: bool, store: &mut X509StoreContextRef) -> bool {
    if is_valid {
        if store.error_depth() == 0 {
            constrain_common_name(store);
        }
        return true;
    }
    let error = ChainError { code: dialect::current_error(store), depth: store.error_depth() as usize };
    let is_accepted_host = matches!(error.code, HOSTNAME_MISMATCH | IP_MISMATCH) && has_accepted_host(store);
    let Some(policy) = policy_of(store) else { return false };
    if is_accepted_host
        || concerns_crl_of_root(store, error)
        || dialect::is_tolerated(store, error, &policy.trust)
    {
        let previous = recorder_of(store).map_or(0, |recorder| recorder.last_ignored.load(Relaxed));
        sys::set_verification_error(store, previous);
        return true;
    }
    sys::set_verification_error(store, error.code);
    record(store, error, policy.ignored)
}

/// Returns whether `error` only means that no usable CRL covers the self-signed end of the chain. OpenSSL 3.6 and later need
/// none, and [`crl::revoked`] still finds an entry for it.
fn concerns_crl_of_root(store: &X509StoreContextRef, error: ChainError) -> bool {
    /// `UNABLE_TO_GET_CRL`, and the errors in a CRL's signature, dates, issuer, extensions and scope.
    const CRL_ERRORS: [i32; 11] = [3, 5, 8, 11, 12, 15, 16, 33, 35, 36, 44];
    let Some(chain) = store.chain() else { return false };
    CRL_ERRORS.contains(&error.code)
        && error.depth + 1 == chain.len()
        && chain.get(error.depth).is_some_and(is_self_issued)
}

/// Records an error for the sample fetches, and returns whether it is ignored.
fn record(store: &X509StoreContextRef, error: ChainError, ignored: IgnoredErrors) -> bool {
    let number = dialect::error_number(error.code);
    let depth = error.depth as i32;
    if let Some(recorder) = recorder_of(store) {
        if let Some(peer) = leaf(store) {
            recorder.peer.get_or_init(|| peer.to_owned());
        }
        let record_if_first = |slot: &AtomicI32| slot.compare_exchange(0, number, Relaxed, Relaxed).is_ok();
        if depth == 0 {
            record_if_first(&recorder.certificate);
        } else if record_if_first(&recorder.ca) {
            recorder.depth.store(depth, Relaxed);
        }
    }

    let is_ignored = if depth == 0 { ignored.certificate.has(number) } else { ignored.ca.has(number) };
    if is_ignored {
        // Clear the TLS library's per-thread error queue, because leftover entries would fail the next TLS
        // call of any connection on this thread.
        drop(ErrorStack::get());
        // A resumed session is not verified, so `ssl_c_err` and `ssl_c_ca_err` would report no error.
        if let Some(session) = session_of(store) {
            sys::forbid_resumption(session);
        }
        if let Some(recorder) = recorder_of(store) {
            recorder.last_ignored.store(error.code, Relaxed);
        }
    } else if let Some(recorder) = recorder_of(store) {
        recorder.rejected_depth.get_or_init(|| depth);
    }
    is_ignored
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn errors_have_names_and_numbers() {
        let set = parse_ignored("crt-ignore-err", "X509_V_ERR_CERT_HAS_EXPIRED,21").unwrap();
        assert!(set.has(10) && set.has(21) && !set.has(9) && !set.has(-1) && !set.has(300));
        assert!(parse_ignored("crt-ignore-err", "all").unwrap().has(94));
        assert_eq!(
            parse_ignored("crt-ignore-err", "10,foo").unwrap_err().to_string(),
            "'crt-ignore-err' : error constant 'foo' unknown in error IDs list '10,foo'"
        );
    }

    #[test]
    fn some_errors_are_ignored_only_if_listed() {
        let all = parse_ignored("crt-ignore-err", "all").unwrap();
        assert_eq!([31, 32, 47, 63, 64].map(|error| all.has(error)), [true, false, false, false, true]);
        assert!(!all.has(104) && parse_ignored("crt-ignore-err", "104").unwrap().has(104));
        assert!(parse_ignored("crt-ignore-err", "X509_V_ERR_PERMITTED_VIOLATION").unwrap().has(47));
    }
}
