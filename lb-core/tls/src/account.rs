//! ACME account keys, JWS signing and certificate requests (RFC 8555 6.2, RFC 7515, RFC 7638).

use super::generate::MAX_COMMON_NAME_LEN;
use super::pair::library_reason;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openssl::asn1::Asn1Time;
use openssl::bn::{BigNum, BigNumContext, MsbOption};
use openssl::ec::{EcGroup, EcKey};
use openssl::ecdsa::EcdsaSig;
use openssl::error::ErrorStack;
use openssl::hash::{MessageDigest, hash};
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Private};
use openssl::rsa::Rsa;
use openssl::sign::Signer;
use openssl::stack::Stack;
use openssl::x509::extension::SubjectAlternativeName;
use openssl::x509::{X509, X509NameBuilder, X509Req};

/// Algorithm and size of generated keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// ECDSA on the named curve.
    Curve(String),
    /// RSA with the given number of bits.
    Rsa(u32),
}

/// The private key of an ACME account.
pub struct Account(PKey<Private>);

/// Encodes bytes as unpadded base64url, as ACME requires.
pub fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Returns the curve that `name` selects, and its size in bits.
fn named_curve(name: &str) -> (Nid, u32) {
    match name {
        "P-384" | "secp384r1" => (Nid::SECP384R1, 384),
        "P-521" | "secp521r1" => (Nid::SECP521R1, 521),
        _ => (Nid::X9_62_PRIME256V1, 256),
    }
}

impl KeyType {
    /// Returns a name that is the same for all spellings of a curve. It is stored with certificates.
    pub fn canonical_name(&self) -> String {
        match self {
            Self::Curve(name) => format!("P-{}", named_curve(name).1),
            Self::Rsa(bits) => format!("RSA-{bits}"),
        }
    }
}

fn generate_key(kind: &KeyType) -> Result<PKey<Private>, ErrorStack> {
    match kind {
        KeyType::Rsa(bits) => PKey::from_rsa(Rsa::generate(*bits)?),
        KeyType::Curve(name) => {
            let (nid, _) = named_curve(name);
            let group = EcGroup::from_curve_name(nid)?;
            PKey::from_ec_key(EcKey::generate(&group)?)
        }
    }
}

/// The request-specific fields of a JWS protected header (RFC 8555, section 6.2).
#[derive(Clone, Copy, Debug)]
pub struct JwsHeader<'a> {
    /// URL to which the request is sent.
    pub url: &'a str,
    /// Anti-replay nonce issued by the ACME server.
    pub nonce: &'a str,
    /// Account URL, once the server has assigned one.
    pub account: Option<&'a str>,
}

impl Account {
    /// Generates an account key and returns it with its PEM encoding.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory.
    pub fn create(kind: &KeyType) -> Result<(Self, Vec<u8>), String> {
        let key = generate_key(kind).map_err(|error| library_reason(&error))?;
        let text = key.private_key_to_pem_pkcs8().map_err(|error| library_reason(&error))?;
        Ok((Self(key), text))
    }

    /// Parses a PEM account key. Returns `None` if it is missing or of an unsupported type.
    pub fn read(text: &[u8]) -> Option<Self> {
        let key = PKey::private_key_from_pem_callback(text, |_| Ok(0)).ok()?;
        let account = Self(key);
        account.public().is_ok().then_some(account)
    }

    /// Returns the public key as a JWK with its members sorted by name.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory.
    pub fn public(&self) -> Result<String, String> {
        self.jwk().map_err(|error| library_reason(&error))
    }

    fn jwk(&self) -> Result<String, ErrorStack> {
        if self.0.id() == Id::RSA {
            let key = self.0.rsa()?;
            let e = encode(&key.e().to_vec());
            let n = encode(&key.n().to_vec());
            return Ok(format!(r#"{{"e":"{e}","kty":"RSA","n":"{n}"}}"#));
        }

        let key = self.0.ec_key()?;
        let JwsCurve { name, coordinate_len, .. } = JwsCurve::from_key(&key);
        let mut x = BigNum::new()?;
        let mut y = BigNum::new()?;
        let mut context = BigNumContext::new()?;
        key.public_key().affine_coordinates(key.group(), &mut x, &mut y, &mut context)?;
        let x = encode(&x.to_vec_padded(coordinate_len)?);
        let y = encode(&y.to_vec_padded(coordinate_len)?);
        Ok(format!(r#"{{"crv":"{name}","kty":"EC","x":"{x}","y":"{y}"}}"#))
    }

    /// Returns the JWK thumbprint (RFC 7638), which is used in challenge responses.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory.
    pub fn thumbprint(&self) -> Result<String, String> {
        let public = self.public()?;
        let digest =
            hash(MessageDigest::sha256(), public.as_bytes()).map_err(|error| library_reason(&error))?;
        Ok(encode(&digest))
    }

    /// Signs `payload` as a JWS.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory.
    pub fn sign(&self, header: JwsHeader<'_>, payload: &str) -> Result<String, String> {
        self.build_jws(header, payload).map_err(|error| library_reason(&error))
    }

    fn build_jws(&self, header: JwsHeader<'_>, payload: &str) -> Result<String, ErrorStack> {
        let JwsHeader { url, nonce, account } = header;
        let is_rsa = self.0.id() == Id::RSA;
        let algorithm = if is_rsa { "RS256" } else { JwsCurve::from_key(&self.0.ec_key()?).algorithm };
        let key_member = match account {
            Some(address) => format!(r#""kid":"{address}""#),
            None => format!(r#""jwk":{}"#, self.jwk()?),
        };
        let protected = encode(
            format!(r#"{{"alg":"{algorithm}",{key_member},"nonce":"{nonce}","url":"{url}"}}"#).as_bytes(),
        );
        let payload = encode(payload.as_bytes());

        let digest = match algorithm {
            "ES384" => MessageDigest::sha384(),
            "ES512" => MessageDigest::sha512(),
            _ => MessageDigest::sha256(),
        };
        let mut signer = Signer::new(digest, &self.0)?;
        signer.update(format!("{protected}.{payload}").as_bytes())?;
        let mut signature = signer.sign_to_vec()?;
        if !is_rsa {
            // JWS encodes an ECDSA signature as `r` and `s`, each padded to the curve's size.
            let parts = EcdsaSig::from_der(&signature)?;
            let length = JwsCurve::from_key(&self.0.ec_key()?).coordinate_len;
            signature = [parts.r().to_vec_padded(length)?, parts.s().to_vec_padded(length)?].concat();
        }

        let signature = encode(&signature);
        Ok(format!(r#"{{"protected":"{protected}","payload":"{payload}","signature":"{signature}"}}"#))
    }
}

/// The parameters of an elliptic curve in JWK and JWS (RFC 7518).
struct JwsCurve {
    name: &'static str,
    algorithm: &'static str,
    /// Size of a coordinate in bytes.
    coordinate_len: i32,
}

impl JwsCurve {
    fn from_key(key: &EcKey<Private>) -> Self {
        match key.group().curve_name() {
            Some(Nid::SECP384R1) => Self { name: "P-384", algorithm: "ES384", coordinate_len: 48 },
            Some(Nid::SECP521R1) => Self { name: "P-521", algorithm: "ES512", coordinate_len: 66 },
            _ => Self { name: "P-256", algorithm: "ES256", coordinate_len: 32 },
        }
    }
}

/// Creates a CSR for `names` with `key`, or else with a new key of type `kind`. Returns the CSR in DER and the key
/// in PEM.
///
/// # Errors
/// Fails if the TLS library runs out of memory.
pub fn create_csr(
    names: &[String],
    kind: &KeyType,
    key: Option<PKey<Private>>,
) -> Result<(Vec<u8>, String), String> {
    build_csr(names, kind, key).map_err(|error| library_reason(&error))
}

fn build_csr(
    names: &[String],
    kind: &KeyType,
    key: Option<PKey<Private>>,
) -> Result<(Vec<u8>, String), ErrorStack> {
    let key = match key {
        Some(key) => key,
        None => generate_key(kind)?,
    };

    let mut subject = X509NameBuilder::new()?;
    let is_ip = |name: &str| name.parse::<std::net::IpAddr>().is_ok();
    if let Some(first) = names.first()
        && first.len() <= MAX_COMMON_NAME_LEN
        && !is_ip(first)
    {
        subject.append_entry_by_nid(Nid::COMMONNAME, first)?;
    }
    let mut builder = X509Req::builder()?;
    builder.set_subject_name(&subject.build())?;
    builder.set_pubkey(&key)?;

    let mut alternatives = SubjectAlternativeName::new();
    for name in names {
        if is_ip(name) {
            alternatives.ip(name);
        } else {
            alternatives.dns(name);
        }
    }
    let mut extensions = Stack::new()?;
    extensions.push(alternatives.build(&builder.x509v3_context(None))?)?;
    builder.add_extensions(&extensions)?;

    builder.sign(&key, MessageDigest::sha256())?;
    let request = builder.build().to_der()?;
    let key_pem = key.private_key_to_pem_pkcs8()?;
    Ok((request, String::from_utf8_lossy(&key_pem).into_owned()))
}

/// The common name of a placeholder certificate, as in HAProxy.
const PLACEHOLDER_NAME: &str = "expired";

pub(crate) fn is_placeholder(certificate: &X509) -> bool {
    let mut names = certificate.issuer_name().entries_by_nid(Nid::COMMONNAME);
    names.any(|name| name.data().as_slice() == PLACEHOLDER_NAME.as_bytes())
}

/// Generates a self-signed placeholder certificate and key, for `generate-dummy` or until a CA issues one.
///
/// # Errors
/// Fails if the TLS library runs out of memory.
pub(crate) fn placeholder_certificate(kind: &KeyType) -> Result<String, String> {
    let pem = build_placeholder(kind).map_err(|error| library_reason(&error))?;
    Ok(String::from_utf8_lossy(&pem).into_owned())
}

fn build_placeholder(kind: &KeyType) -> Result<Vec<u8>, ErrorStack> {
    let key = generate_key(kind)?;
    let mut subject = X509NameBuilder::new()?;
    subject.append_entry_by_nid(Nid::COMMONNAME, PLACEHOLDER_NAME)?;
    let subject = subject.build();

    let mut builder = X509::builder()?;
    builder.set_version(2)?;
    builder.set_subject_name(&subject)?;
    builder.set_issuer_name(&subject)?;
    builder.set_pubkey(&key)?;
    let mut serial = BigNum::new()?;
    serial.rand(63, MsbOption::ONE, false)?;
    builder.set_serial_number(&*serial.to_asn1_integer()?)?;

    // Make the placeholder certificate expire immediately, so that a real one is ordered at once.
    builder.set_not_before(&*Asn1Time::days_from_now(0)?)?;
    builder.set_not_after(&*Asn1Time::days_from_now(0)?)?;
    builder.sign(&key, MessageDigest::sha256())?;
    Ok([builder.build().to_pem()?, key.private_key_to_pem_pkcs8()?].concat())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn keys_sign_and_have_stable_thumbprints() {
        for (kind, length) in [
            (KeyType::Curve("P-256".into()), 64),
            (KeyType::Curve("P-384".into()), 96),
            (KeyType::Rsa(2048), 256),
        ] {
            let (account, text) = Account::create(&kind).unwrap();
            let again = Account::read(&text).unwrap();
            assert_eq!(account.thumbprint().unwrap(), again.thumbprint().unwrap());
            let header = JwsHeader { url: "http://a.test/o", nonce: "n", account: Some("http://a.test/1") };
            let signed = account.sign(header, "{}").unwrap();
            let signature = signed.rsplit('"').nth(1).unwrap();
            assert_eq!(URL_SAFE_NO_PAD.decode(signature).unwrap().len(), length);
        }
        assert!(Account::read(b"foo").is_none());
    }

    #[test]
    fn requests_name_all_hosts() {
        let (request, key) =
            create_csr(&["a.test".into(), "b.test".into()], &KeyType::Curve("P-256".into()), None).unwrap();
        assert!(memchr::memmem::find(&request, b"b.test").is_some() && key.contains("PRIVATE KEY"));
        assert!(X509Req::from_der(&request).is_ok());
    }
}
