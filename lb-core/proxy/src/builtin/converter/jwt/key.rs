//! JWT keys and signature verification (RFC 7518 3.1).

use crate::model::plan::Context;
use haproxy_cfg_parser::{ByteString, raw};
use openssl::bn::BigNum;
use openssl::ecdsa::EcdsaSig;
use openssl::hash::MessageDigest;
use openssl::memcmp;
use openssl::pkey::{Id, PKey, Public};
use openssl::rsa::Padding;
use openssl::sign::{RsaPssSaltlen, Signer, Verifier};
use openssl::x509::{X509, X509Ref};

const KEY_FILE_SUFFIXES: [&str; 5] = [".cer", ".crt", ".key", ".pem", ".pub"];

/// Signature algorithm of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Algorithm {
    None,
    Hmac(Digest),
    Rsa(Digest),
    Ecdsa(Digest),
    RsaPss(Digest),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Digest {
    Sha256,
    Sha384,
    Sha512,
}

impl Digest {
    fn message_digest(self) -> MessageDigest {
        match self {
            Self::Sha256 => MessageDigest::sha256(),
            Self::Sha384 => MessageDigest::sha384(),
            Self::Sha512 => MessageDigest::sha512(),
        }
    }
}

impl Algorithm {
    /// Parses the `alg` value of a token header.
    pub(super) fn from_name(name: &[u8]) -> Option<Self> {
        if name == b"none" {
            return Some(Self::None);
        }
        let (family, bits) = name.split_at_checked(2)?;
        let digest = match bits {
            b"256" => Digest::Sha256,
            b"384" => Digest::Sha384,
            b"512" => Digest::Sha512,
            _ => return None,
        };
        match family {
            b"HS" => Some(Self::Hmac(digest)),
            b"RS" => Some(Self::Rsa(digest)),
            b"ES" => Some(Self::Ecdsa(digest)),
            b"PS" => Some(Self::RsaPss(digest)),
            _ => None,
        }
    }

    /// Returns whether `signature` has a length that the algorithm allows. ECDSA's two numbers have a fixed size, so that
    /// leading zeros cannot give a token another spelling (RFC 7518 3.4).
    pub(super) fn allows_length(self, signature: &[u8]) -> bool {
        match self {
            Self::Ecdsa(Digest::Sha256) => signature.len() == 64,
            Self::Ecdsa(Digest::Sha384) => signature.len() == 96,
            Self::Ecdsa(Digest::Sha512) => signature.len() == 132,
            _ => true,
        }
    }

    /// Returns whether the algorithm uses a public key from a file instead of a shared secret.
    pub(super) fn needs_file(self) -> bool {
        !matches!(self, Self::None | Self::Hmac(_))
    }
}

/// Returns whether `path` is a PEM file with a public key and no certificate.
pub(super) fn is_public_key_file(path: &str, context: &Context<'_>) -> bool {
    let Ok(content) = context.file(&raw::path(path)) else { return false };
    let has = |label: &str| memchr::memmem::find(&content, label.as_bytes()).is_some();
    has("PUBLIC KEY-----") && !has("CERTIFICATE-----")
}

/// A verification key from the configuration: a shared secret, a public key or both.
pub(super) struct Key {
    secret: Option<Vec<u8>>,
    public: Option<PKey<Public>>,
}

impl Key {
    pub(super) fn secret(bytes: &[u8]) -> Self {
        Self { secret: Some(bytes.to_vec()), public: None }
    }

    pub(super) fn from_public(public: PKey<Public>) -> Self {
        Self { secret: None, public: Some(public) }
    }

    /// Extracts the public key of a certificate.
    pub(super) fn from_certificate(certificate: &X509Ref) -> Option<Self> {
        certificate.public_key().ok().map(Self::from_public)
    }

    /// Loads a public key from a PEM file that contains the key or a certificate.
    pub(super) fn read(path: &str, context: &Context<'_>) -> Result<Self, String> {
        let content = context
            .file(&raw::path(path))
            .map_err(|error| format!("unable to read the key file '{path}': {error}"))?;
        let memo = context.memo();
        if let Some(known) = memo.public_keys.lock().get(&content) {
            return Ok(Self::from_public(known.clone()));
        }

        let text = lb_tls::pem_text(&content).map_err(|error| format!("'{path}': {error}"))?;
        let public = PKey::public_key_from_pem(&text).or_else(|_| X509::from_pem(&text)?.public_key());
        let public = public.map_err(|_| format!("'{path}' contains no PEM public key or certificate"))?;
        memo.public_keys.lock().insert(content.clone(), public.clone());
        Ok(Self::from_public(public))
    }

    /// Creates a key from an argument that could be an HMAC secret or a file name.
    ///
    /// The name of a key file is never a secret, even if the file is missing. It is easy to guess, and a token's sender
    /// can usually select the algorithm.
    pub(super) fn secret_or_file(word: &ByteString, context: &Context<'_>) -> Self {
        let text = &*raw::text(word);
        match Self::read(text, context) {
            Ok(key) => key,
            Err(_) if KEY_FILE_SUFFIXES.iter().any(|suffix| text.ends_with(suffix)) => {
                Self { secret: None, public: None }
            }
            Err(_) => Self::secret(word),
        }
    }

    /// Returns whether the key is an HMAC secret without any bytes.
    pub(super) fn is_empty(&self) -> bool {
        self.secret.as_ref().is_some_and(Vec::is_empty)
    }

    /// Returns whether the signature is valid, or `None` if there is no key for the algorithm.
    pub(super) fn verify(&self, algorithm: Algorithm, signed: &[u8], signature: &[u8]) -> Option<bool> {
        match algorithm {
            Algorithm::None => Some(signature.is_empty()),
            Algorithm::Hmac(digest) => Some(self.hmac(digest, signed, signature).unwrap_or(false)),
            Algorithm::Rsa(digest) => self.public(Id::RSA, |key| {
                Verifier::new(digest.message_digest(), key)?.verify_oneshot(signature, signed)
            }),
            Algorithm::RsaPss(digest) => self.public(Id::RSA, |key| {
                let mut verifier = Verifier::new(digest.message_digest(), key)?;
                verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
                verifier.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
                verifier.verify_oneshot(signature, signed)
            }),
            // JWS concatenates the raw `r` and `s`, but OpenSSL verifies ASN.1 DER.
            Algorithm::Ecdsa(digest) => self.public(Id::EC, |key| {
                if !algorithm.allows_length(signature) {
                    return Ok(false);
                }
                let (r, s) = signature.split_at(signature.len() / 2);
                let signature =
                    EcdsaSig::from_private_components(BigNum::from_slice(r)?, BigNum::from_slice(s)?)?
                        .to_der()?;
                Verifier::new(digest.message_digest(), key)?.verify_oneshot(&signature, signed)
            }),
        }
    }

    /// Like [`Self::verify`], for Ed25519, which HAProxy's converters do not accept.
    pub(super) fn verify_ed25519(&self, signed: &[u8], signature: &[u8]) -> Option<bool> {
        self.public(Id::ED25519, |key| Verifier::new_without_digest(key)?.verify_oneshot(signature, signed))
    }

    fn hmac(&self, digest: Digest, signed: &[u8], signature: &[u8]) -> Option<bool> {
        let key = PKey::hmac(self.secret.as_ref()?).ok()?;
        let expected = Signer::new(digest.message_digest(), &key).ok()?.sign_oneshot_to_vec(signed).ok()?;
        Some(expected.len() == signature.len() && memcmp::eq(&expected, signature))
    }

    fn public(
        &self,
        kind: Id,
        verify: impl FnOnce(&PKey<Public>) -> Result<bool, openssl::error::ErrorStack>,
    ) -> Option<bool> {
        let key = self.public.as_ref()?;
        // A verification error, such as a malformed signature, counts as invalid.
        Some(key.id() == kind && verify(key).unwrap_or(false))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use openssl::ec::{EcGroup, EcKey};
    use openssl::nid::Nid;
    use openssl::pkey::Private;
    use openssl::rsa::Rsa;

    fn signed(key: &PKey<Private>) -> (Key, Vec<u8>) {
        let public = PKey::public_key_from_pem(&key.public_key_to_pem().unwrap()).unwrap();
        let signature =
            Signer::new(MessageDigest::sha256(), key).unwrap().sign_oneshot_to_vec(b"a.b").unwrap();
        (Key { secret: None, public: Some(public) }, signature)
    }

    #[test]
    fn rsa() {
        let (key, signature) = signed(&PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap());
        let algorithm = Algorithm::from_name(b"RS256").unwrap();
        assert_eq!(key.verify(algorithm, b"a.b", &signature), Some(true));
        assert_eq!(key.verify(algorithm, b"a.c", &signature), Some(false));
        assert_eq!(key.verify(Algorithm::from_name(b"ES256").unwrap(), b"a.b", &signature), Some(false));
        assert_eq!(Key::secret(b"x").verify(algorithm, b"a.b", &signature), None);
    }

    #[test]
    fn ecdsa() {
        let group = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
        let (key, der) = signed(&PKey::from_ec_key(EcKey::generate(&group).unwrap()).unwrap());
        let signature = EcdsaSig::from_der(&der).unwrap();
        let halves =
            [signature.r().to_vec_padded(32).unwrap(), signature.s().to_vec_padded(32).unwrap()].concat();
        let algorithm = Algorithm::from_name(b"ES256").unwrap();
        assert_eq!(key.verify(algorithm, b"a.b", &halves), Some(true));
        assert_eq!(key.verify(algorithm, b"a.c", &halves), Some(false));
        assert_eq!(key.verify(algorithm, b"a.b", b""), Some(false));

        let padded =
            [signature.r().to_vec_padded(33).unwrap(), signature.s().to_vec_padded(33).unwrap()].concat();
        assert_eq!(key.verify(algorithm, b"a.b", &padded), Some(false));
    }
}
