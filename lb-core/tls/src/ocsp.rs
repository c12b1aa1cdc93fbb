//! OCSP responses for stapling (manual 5.1 "crt", RFC 6960).

use crate::sys;
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::ocsp::{OcspCertId, OcspCertStatus, OcspFlag, OcspResponse, OcspResponseStatus};
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509Ref};

const MAX_CLOCK_SKEW_SECONDS: u32 = 300;

/// Computes the OCSP id of a certificate from the certificate and its issuer.
pub(crate) fn id(certificate: &X509Ref, issuer: &X509Ref) -> Option<OcspCertId> {
    OcspCertId::from_cert(MessageDigest::sha1(), certificate, issuer).ok()
}

/// Why a response cannot be stapled.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OcspError {
    /// The response has no status for this certificate.
    OtherCertificate,
    Invalid(&'static str),
}

impl OcspError {
    /// Returns HAProxy's message.
    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::OtherCertificate => {
                "OCSP single response: Certificate ID does not match certificate and issuer"
            }
            Self::Invalid(message) => message,
        }
    }
}

/// Checks that a response is valid for stapling with the certificate `id`.
pub(crate) fn check(response: &[u8], id: &OcspCertId) -> Result<(), OcspError> {
    use OcspError::{Invalid, OtherCertificate};

    let response = OcspResponse::from_der(response).map_err(|_| Invalid("Unable to parse OCSP response"))?;
    if response.status() != OcspResponseStatus::SUCCESSFUL {
        return Err(Invalid("OCSP response status not successful"));
    }
    let basic = response.basic().map_err(|_| Invalid("Failed to get basic response from OCSP Response"))?;
    let single = basic.find_status(id).ok_or(OtherCertificate)?;
    if single.status == OcspCertStatus::UNKNOWN {
        return Err(Invalid("OCSP single response: certificate status is unknown"));
    }
    if single.next_update().is_none() {
        return Err(Invalid("OCSP single response: missing nextupdate"));
    }
    single
        .check_validity(MAX_CLOCK_SKEW_SECONDS, None)
        .map_err(|_| Invalid("OCSP single response: no longer valid."))
}

/// Verifies that `issuer`, or a responder that it has authorised, signed a response (RFC 6960 4.2.2.2).
pub(crate) fn verify(response: &[u8], issuer: &X509) -> Result<(), ErrorStack> {
    let mut trusted = X509StoreBuilder::new()?;
    trusted.add_cert(issuer.clone())?;
    // Trust the issuer without a chain to a root, because it is usually an intermediate CA whose root is
    // not available.
    trusted.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    let mut signers = Stack::new()?;
    signers.push(issuer.clone())?;
    OcspResponse::from_der(response)?.basic()?.verify(&signers, &trusted.build(), OcspFlag::NO_EXPLICIT)
}

/// Returns a response's `nextUpdate` in seconds since 1970.
pub(crate) fn next_update(response: &[u8], id: &OcspCertId) -> Option<i64> {
    let basic = OcspResponse::from_der(response).ok()?.basic().ok()?;
    let text = basic.find_status(id)?.next_update()?.to_string();
    let time = jiff::civil::DateTime::strptime("%b %d %H:%M:%S %Y GMT", text.trim()).ok()?;
    Some(time.to_zoned(jiff::tz::TimeZone::UTC).ok()?.timestamp().as_second())
}

/// Formats a DER response as text, or returns `None` if it cannot be parsed.
pub fn text(response: &[u8]) -> Option<String> {
    sys::ocsp_text(&*OcspResponse::from_der(response).ok()?)
}

/// Splits a DER certificate id into the issuer name hash, issuer key hash and serial number.
pub(crate) fn parts(id: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (sequence, _) = crate::der::split(id)?;
    let (_algorithm, rest) = crate::der::split(sequence.content)?;
    let (name_hash, rest) = crate::der::split(rest)?;
    let (key_hash, rest) = crate::der::split(rest)?;
    let (serial, _) = crate::der::split(rest)?;
    Some((name_hash.content, key_hash.content, serial.content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_three_parts() {
        let id = b"\x30\x0f\x30\x02\x05\x00\x04\x02ab\x04\x02cd\x02\x01\x09";
        assert_eq!(parts(id), Some((&b"ab"[..], &b"cd"[..], &b"\x09"[..])));
        assert_eq!(parts(&id[..9]), None);
    }
}
