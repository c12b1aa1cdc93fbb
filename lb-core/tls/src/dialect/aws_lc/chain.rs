//! Makes AWS-LC judge a certificate chain as OpenSSL does. `tests/campaigns/generated/tls` compares the two.

use crate::certificate::{is_self_issued, other_name};
use crate::context::Trust;
use crate::dialect::ChainError;
use crate::sys::{self, aws_lc};
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::pkey::Id;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509Ref, X509StoreContextRef};
use openssl_sys as library;

/// The verification errors that AWS-LC numbers differently, each with OpenSSL's number.
const RENUMBERED: &[(i32, i32)] = &[
    (library::X509_V_ERR_INVALID_CA, 79),
    (library::X509_V_ERR_INVALID_CALL, 69),
    (library::X509_V_ERR_STORE_LOOKUP, 70),
    (library::X509_V_ERR_NAME_CONSTRAINTS_WITHOUT_SANS, library::X509_V_ERR_UNSUPPORTED_NAME_SYNTAX),
    (library::X509_V_ERR_EE_KEY_TOO_SMALL, 66),
    (library::X509_V_ERR_CA_KEY_TOO_SMALL, 67),
    (library::X509_V_ERR_CA_MD_TOO_WEAK, 68),
    (library::X509_V_UNABLE_TO_GET_CERTS_PUBLIC_KEY, library::X509_V_ERR_UNSPECIFIED),
    (library::X509_V_ERR_EC_KEY_EXPLICIT_PARAMS, 94),
];

/// Returns OpenSSL's number for a verification error.
pub(crate) fn error_number(code: i32) -> i32 {
    RENUMBERED.iter().find(|(own, _)| *own == code).map_or(code, |(_, number)| *number)
}

/// Lets a self-signed peer be trusted because it is in the CA file, even if its key usage forbids signing certificates.
/// AWS-LC would search for its issuer.
pub(crate) fn prepare(store: &mut X509StoreContextRef, trust: &Trust) -> Result<(), ErrorStack> {
    let Some(leaf) = aws_lc::presented(store).next().filter(|leaf| is_self_signed(leaf)) else {
        return Ok(());
    };
    // A copy with trust settings has a longer encoding. The library would ignore them in a partial chain.
    let encoded = leaf.to_der()?;
    let is_copy =
        |trusted: &X509Ref| trusted == leaf && sys::der_with_trust(trusted).is_ok_and(|der| der == encoded);
    if trust.authorities().any(is_copy) {
        sys::verification_parameters(store).set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    }
    Ok(())
}

/// Returns the error that OpenSSL reports instead of the library's current one, in the library's numbering.
pub(crate) fn current_error(store: &X509StoreContextRef) -> i32 {
    let code = store.error().as_raw();
    let lacks_issuer = code == library::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
        || code == library::X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE;
    if lacks_issuer && store.error_depth() == 0 && store.current_cert().is_some_and(is_self_signed) {
        return library::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT;
    }
    code
}

/// Returns whether the library's `error` only means that a trusted root has no basic constraints. OpenSSL accepts such a
/// root if its key usage allows signing certificates.
pub(crate) fn is_tolerated(store: &X509StoreContextRef, error: ChainError, trust: &Trust) -> bool {
    const NOT_A_CA: [i32; 2] = [library::X509_V_ERR_INVALID_CA, library::X509_V_ERR_INVALID_PURPOSE];
    /// Each of these flags can be another cause of those errors.
    const RESTRICTIONS: i32 =
        library::EXFLAG_BCONS | library::EXFLAG_XKUSAGE | library::EXFLAG_NSCERT | library::EXFLAG_INVALID;

    let Some(chain) = store.chain() else { return false };
    if !NOT_A_CA.contains(&error.code) || error.depth == 0 || error.depth + 1 != chain.len() {
        return false;
    }
    let Some(root) = chain.get(error.depth) else { return false };
    let flags = aws_lc::extension_flags(root);
    // The library counts a certificate as self-signed only if its key usage allows that.
    let required = library::EXFLAG_KUSAGE | library::EXFLAG_SS;
    (flags & (required | RESTRICTIONS)) == required && trust.authorities().any(|trusted| trusted == root)
}

/// Returns whether a certificate's issuer and authority key identifier are its own. Unlike AWS-LC, OpenSSL disregards the key
/// usage.
fn is_self_signed(certificate: &X509Ref) -> bool {
    matches!(
        certificate.issued(certificate).as_raw(),
        library::X509_V_OK | library::X509_V_ERR_KEYUSAGE_NO_CERTSIGN
    )
}

/// Returns the errors that OpenSSL would add for `chain`, which the library has built and which starts with the leaf.
pub(crate) fn chain_errors(
    store: &X509StoreContextRef,
    chain: &[&X509Ref],
    trust: &Trust,
    security_level: u32,
) -> Vec<ChainError> {
    let mut errors = Vec::new();
    for (depth, certificate) in chain.iter().enumerate() {
        let mut report = |code| errors.push(ChainError { code, depth });
        let issuers = &chain[depth + 1..];
        if has_weak_key(certificate, security_level) {
            report(match depth {
                0 => library::X509_V_ERR_EE_KEY_TOO_SMALL,
                _ => library::X509_V_ERR_CA_KEY_TOO_SMALL,
            });
        }
        // Nobody relies on the signature of the last certificate.
        if !issuers.is_empty() && has_weak_signature(certificate, security_level) {
            report(library::X509_V_ERR_CA_MD_TOO_WEAK);
        }
        if exceeds_path_length(certificate, &chain[..depth]) {
            report(library::X509_V_ERR_PATH_LENGTH_EXCEEDED);
        }
        if aws_lc::has_extension(certificate, library::NID_proxyCertInfo) {
            report(library::X509_V_ERR_PROXY_CERTIFICATES_NOT_ALLOWED);
        }
        if depth == 0 && has_unusual_curve(certificate) {
            report(library::X509_V_ERR_APPLICATION_VERIFICATION);
        }
        if depth == 0 && has_delegated_resources(certificate) {
            report(library::X509_V_ERR_UNNESTED_RESOURCE);
        }
        if has_constrained_mailbox(certificate, issuers) {
            report(library::X509_V_ERR_UNSUPPORTED_CONSTRAINT_TYPE);
        }
    }

    let candidates = aws_lc::presented(store).chain(trust.authorities());
    if chain.last().is_some_and(|last| has_unfit_issuer(last, candidates)) {
        errors.push(ChainError { code: library::X509_V_ERR_KEYUSAGE_NO_CERTSIGN, depth: chain.len() });
    }
    errors
}

/// Returns whether the chain `below` a CA has more intermediates than the CA allows. The library does not check that for a
/// root.
fn exceeds_path_length(authority: &X509Ref, below: &[&X509Ref]) -> bool {
    let intermediates = below.iter().skip(1).filter(|certificate| !is_self_issued(certificate)).count();
    authority.pathlen().is_some_and(|limit| intermediates > limit as usize)
}

/// Returns whether an ECDSA key is on a curve that TLS has deprecated (RFC 8422, section 5.1.1).
fn has_unusual_curve(certificate: &X509Ref) -> bool {
    let Ok(key) = certificate.public_key() else { return false };
    let is_usual = |curve| [Nid::X9_62_PRIME256V1, Nid::SECP384R1, Nid::SECP521R1].contains(&curve);
    key.id() == Id::EC && !key.ec_key().is_ok_and(|key| key.group().curve_name().is_some_and(is_usual))
}

/// Returns whether a certificate claims addresses or AS numbers (RFC 3779), which the library cannot check.
fn has_delegated_resources(certificate: &X509Ref) -> bool {
    aws_lc::has_extension(certificate, library::NID_sbgp_ipAddrBlock)
        || aws_lc::has_extension(certificate, library::NID_sbgp_autonomousSysNum)
}

/// Returns whether name constraints may apply to an internationalised mailbox (RFC 9598), which the library would skip.
fn has_constrained_mailbox(certificate: &X509Ref, issuers: &[&X509Ref]) -> bool {
    issuers.iter().any(|issuer| aws_lc::has_extension(issuer, library::NID_name_constraints))
        && certificate.subject_alt_names().is_some_and(|names| {
            names.iter().filter_map(other_name).any(|(kind, _)| kind == crate::certificate::MAILBOX)
        })
}

/// Returns whether the chain ends at `last` because its issuer may not sign certificates or is malformed. The library only
/// reports a missing issuer then, which `crt-ignore-err` may ignore.
fn has_unfit_issuer<'a>(last: &X509Ref, mut candidates: impl Iterator<Item = &'a X509Ref>) -> bool {
    const UNFIT: [i32; 2] = [library::X509_V_ERR_KEYUSAGE_NO_CERTSIGN, library::X509_V_ERR_UNSPECIFIED];
    !is_self_issued(last) && candidates.any(|candidate| UNFIT.contains(&candidate.issued(last).as_raw()))
}

/// Checks the key of one of lb's own certificates, which `is_leaf` or belongs to a chain. The errors have OpenSSL's words.
pub(crate) fn check_strength(
    certificate: &X509Ref,
    is_leaf: bool,
    security_level: u32,
) -> Result<(), &'static str> {
    if !has_weak_key(certificate, security_level) {
        return Ok(());
    }
    Err(if is_leaf { "ee key too small" } else { "ca key too small" })
}

/// Returns whether the key has less than 80 bits of security at level 1, or 112 at level 2. OpenSSL rounds its estimate,
/// so a modulus may be slightly shorter than 1,024 or 2,048 bits. Other keys are strong enough, or unusable.
fn has_weak_key(certificate: &X509Ref, security_level: u32) -> bool {
    let min_modulus_bits = match security_level {
        0 => return false,
        1 => 1000,
        _ => 2000,
    };
    let Ok(key) = certificate.public_key() else { return false };
    [Id::RSA, Id::RSA_PSS, Id::DSA].contains(&key.id()) && key.bits() < min_modulus_bits
}

/// Returns whether the signature's digest has known collisions, which only level 0 allows.
fn has_weak_signature(certificate: &X509Ref, security_level: u32) -> bool {
    let algorithms = certificate.signature_algorithm().object().nid().signature_algorithms();
    security_level > 0
        && algorithms.is_some_and(|both| [Nid::MD4, Nid::MD5, Nid::SHA1].contains(&both.digest))
}
