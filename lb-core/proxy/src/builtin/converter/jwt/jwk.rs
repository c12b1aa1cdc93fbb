//! Public JSON Web Keys that verify signatures (RFC 7517; RFC 7518 6; RFC 8037).

use super::encrypted::{field, point};
use super::key::{Algorithm, Key};
use openssl::bn::BigNum;
use openssl::ec::EcKey;
use openssl::pkey::{Id, PKey};
use openssl::rsa::Rsa;
use serde_json::Value;
use std::ops::RangeInclusive;

/// RFC 7518 3.3 sets the minimum. The maximum bounds the CPU time of a verification.
const RSA_BITS: RangeInclusive<i32> = 2048..=8192;
const RSA_EXPONENT_BITS: RangeInclusive<i32> = 2..=64;
const RSA_ALGORITHMS: &[&str] = &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"];
/// Two names of one algorithm.
const ED25519_ALGORITHMS: &[&str] = &["EdDSA", "Ed25519"];

/// A public key, bound to the algorithms that its type and its `alg` member allow (RFC 8725 3.1).
pub struct Jwk {
    /// The `kid` member.
    pub id: Option<String>,
    algorithms: &'static [&'static str],
    signature_size: usize,
    key: Key,
}

impl Jwk {
    /// The names of all supported algorithms.
    pub const ALGORITHMS: [&'static str; 11] =
        ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "Ed25519"];

    /// Returns `None` for a key that is malformed, weak, of an unsupported type or not meant for signatures, and
    /// for one whose private part is published.
    pub fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let number = |name: &str| BigNum::from_slice(&field(jwk, name)?).ok();
        let operations = jwk.get("key_ops").and_then(Value::as_array);
        if text("use").is_some_and(|usage| usage != "sig")
            || operations.is_some_and(|all| !all.iter().any(|one| one.as_str() == Some("verify")))
            || text("d").is_some()
        {
            return None;
        }

        let elliptic = || {
            let (group, point) = point(jwk)?;
            PKey::from_ec_key(EcKey::from_public_key(&group, &point).ok()?).ok()
        };
        let (mut algorithms, signature_size, public) = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let modulus = number("n")?;
                let exponent = number("e")?;
                if !RSA_BITS.contains(&modulus.num_bits())
                    || !RSA_EXPONENT_BITS.contains(&exponent.num_bits())
                {
                    return None;
                }
                let key = PKey::from_rsa(Rsa::from_public_components(modulus, exponent).ok()?).ok()?;
                (RSA_ALGORITHMS, key.size(), key)
            }
            ("EC", Some("P-256")) => (&["ES256"][..], 64, elliptic()?),
            ("EC", Some("P-384")) => (&["ES384"][..], 96, elliptic()?),
            ("EC", Some("P-521")) => (&["ES512"][..], 132, elliptic()?),
            ("OKP", Some("Ed25519")) => (
                ED25519_ALGORITHMS,
                64,
                PKey::public_key_from_raw_bytes(&field(jwk, "x")?, Id::ED25519).ok()?,
            ),
            _ => return None,
        };

        if let Some(name) = text("alg") {
            let declared = algorithms.iter().find(|known| **known == name)?;
            if algorithms == RSA_ALGORITHMS {
                algorithms = std::slice::from_ref(declared);
            }
        }
        Some(Self {
            id: text("kid").map(str::to_owned),
            algorithms,
            signature_size,
            key: Key::from_public(public),
        })
    }

    /// Returns whether the key may be used with `algorithm`.
    pub fn allows(&self, algorithm: &str) -> bool {
        self.algorithms.contains(&algorithm)
    }

    /// Returns whether `signature` is this key's signature of `signed`.
    pub fn verify(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> bool {
        if !self.allows(algorithm) || signature.len() != self.signature_size {
            return false;
        }
        let result = match Algorithm::from_name(algorithm.as_bytes()) {
            Some(algorithm) => self.key.verify(algorithm, signed, signature),
            None => self.key.verify_ed25519(signed, signature),
        };
        result == Some(true)
    }
}
