//! A certificate authority that issues certificates, CRLs and OCSP responses.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use openssl::asn1::{Asn1Object, Asn1OctetString, Asn1Time};
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::{MessageDigest, hash};
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::sign::Signer;
use openssl::x509::extension::{BasicConstraints, SubjectAlternativeName};
use openssl::x509::{X509, X509Builder, X509Extension, X509NameBuilder};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

// DER tags (X.690).
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;

/// The object identifier `id-ad-ocsp` (RFC 5280).
const OCSP_ACCESS_METHOD: &[u8] = b"\x06\x08\x2b\x06\x01\x05\x05\x07\x30\x01";
/// The object identifier `id-pkix-ocsp-basic` (RFC 6960).
const OCSP_BASIC_RESPONSE: &[u8] = b"\x06\x09\x2b\x06\x01\x05\x05\x07\x30\x01\x01";

/// `AlgorithmIdentifier` of ECDSA with SHA-256.
const SIGNATURE_ALGORITHM: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";

/// The authority key identifier of every certificate.
const KEY_ID: &[u8] = b"key";

pub(crate) struct Ca {
    directory: PathBuf,
    certificate: X509,
    key: PKey<Private>,
}

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed()
}

fn template(name: &str, serial: u8) -> (X509Builder, PKey<Private>) {
    let key = EcKey::generate(&EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap()).unwrap();
    let key = PKey::from_ec_key(key).unwrap();
    let mut subject = X509NameBuilder::new().unwrap();
    subject.append_entry_by_nid(Nid::COMMONNAME, name).unwrap();
    let subject = subject.build();

    let mut builder = X509::builder().unwrap();
    builder.set_version(2).unwrap();
    builder.set_serial_number(&BigNum::from_u32(serial.into()).unwrap().to_asn1_integer().unwrap()).unwrap();
    builder.set_subject_name(&subject).unwrap();
    builder.set_issuer_name(&subject).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder.set_not_before(&Asn1Time::from_unix(now() - 3600).unwrap()).unwrap();
    builder.set_not_after(&Asn1Time::days_from_now(30).unwrap()).unwrap();
    (builder, key)
}

fn extension(name: &str, value: &[u8]) -> X509Extension {
    let name = Asn1Object::from_str(name).unwrap();
    let value = Asn1OctetString::new_from_bytes(value).unwrap();
    X509Extension::new_from_der(&name, false, &value).unwrap()
}

/// Encodes one DER element.
pub(crate) fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], &content].concat()
}

/// Encodes the time `offset` seconds from now as a `GeneralizedTime`.
fn time(offset: i64) -> Vec<u8> {
    let time = jiff::Timestamp::from_second(now() + offset).unwrap();
    der(GENERALIZED_TIME, &[time.strftime("%Y%m%d%H%M%SZ").to_string().as_bytes()])
}

/// Encodes a list of one revoked certificate.
fn revoked(serial: u8, extensions: &[u8]) -> Vec<u8> {
    let extensions = if extensions.is_empty() { Vec::new() } else { der(SEQUENCE, &[extensions]) };
    der(SEQUENCE, &[&der(SEQUENCE, &[&[2, 1, serial], &time(-60), &extensions])])
}

impl Ca {
    /// Creates a CA with the common name "ca" and writes its certificate to `file`.
    pub(crate) fn new(directory: &Path, file: &str) -> Self {
        Self::with_extension(directory, file, None)
    }

    /// Like [`Self::new`], with a name constraint that permits only `domain` and its subdomains.
    pub(crate) fn constrained(directory: &Path, file: &str, domain: &str) -> Self {
        let subtree = der(SEQUENCE, &[&der(0x82, &[domain.as_bytes()])]);
        let permitted = der(SEQUENCE, &[&der(0xa0, &[&subtree])]);
        Self::with_extension(directory, file, Some(extension("nameConstraints", &permitted)))
    }

    /// Like [`Self::new`], for a CA that is a year old and expires in `days`.
    pub(crate) fn expiring(directory: &Path, file: &str, days: u32) -> Self {
        let (mut builder, key) = template("ca", 1);
        builder.set_not_before(&Asn1Time::from_unix(now() - 365 * 86_400).unwrap()).unwrap();
        builder.set_not_after(&Asn1Time::days_from_now(days).unwrap()).unwrap();
        Self::self_signed(directory, file, builder, key)
    }

    fn with_extension(directory: &Path, file: &str, extension: Option<X509Extension>) -> Self {
        let (mut builder, key) = template("ca", 1);
        if let Some(extension) = extension {
            builder.append_extension(extension).unwrap();
        }
        Self::self_signed(directory, file, builder, key)
    }

    fn self_signed(directory: &Path, file: &str, mut builder: X509Builder, key: PKey<Private>) -> Self {
        builder.append_extension(BasicConstraints::new().critical().ca().build().unwrap()).unwrap();
        builder.sign(&key, MessageDigest::sha256()).unwrap();
        let certificate = builder.build();
        std::fs::write(directory.join(file), certificate.to_pem().unwrap()).unwrap();
        Self { directory: directory.to_owned(), certificate, key }
    }

    /// Writes `NAME.pem` with a certificate for the host or IP address `name`, its chain and its key.
    pub(crate) fn issue(&self, name: &str, serial: u8) -> PathBuf {
        self.issue_with_responder(name, serial, None)
    }

    pub(crate) fn issue_with_responder(&self, name: &str, serial: u8, url: Option<&str>) -> PathBuf {
        let (mut builder, key) = template(name, serial);
        builder.set_issuer_name(self.certificate.subject_name()).unwrap();

        let mut names = SubjectAlternativeName::new();
        if name.parse::<IpAddr>().is_ok() {
            names.ip(name)
        } else {
            names.dns(name)
        };
        builder.append_extension(names.build(&builder.x509v3_context(None, None)).unwrap()).unwrap();
        builder
            .append_extension(extension("authorityKeyIdentifier", &der(SEQUENCE, &[&der(0x80, &[KEY_ID])])))
            .unwrap();
        if let Some(url) = url {
            let access = der(SEQUENCE, &[OCSP_ACCESS_METHOD, &der(0x86, &[url.as_bytes()])]);
            builder.append_extension(extension("authorityInfoAccess", &der(SEQUENCE, &[&access]))).unwrap();
        }

        builder.sign(&self.key, MessageDigest::sha256()).unwrap();
        let parts = [builder.build().to_pem(), self.certificate.to_pem(), key.private_key_to_pem_pkcs8()];
        let path = self.directory.join(format!("{name}.pem"));
        std::fs::write(&path, parts.map(Result::unwrap).concat()).unwrap();
        path
    }

    /// Writes `file` with a certificate that has exactly these names, and its key.
    pub(crate) fn issue_with_names(&self, file: &str, common_name: &str, dns_name: Option<&str>) {
        let (mut builder, key) = template(common_name, 2);
        builder.set_issuer_name(self.certificate.subject_name()).unwrap();
        if let Some(name) = dns_name {
            let names = SubjectAlternativeName::new().dns(name).build(&builder.x509v3_context(None, None));
            builder.append_extension(names.unwrap()).unwrap();
        }

        builder.sign(&self.key, MessageDigest::sha256()).unwrap();
        let parts = [builder.build().to_pem(), key.private_key_to_pem_pkcs8()];
        std::fs::write(self.directory.join(file), parts.map(Result::unwrap).concat()).unwrap();
    }

    fn sign(&self, content: &[u8]) -> Vec<u8> {
        let signature =
            Signer::new(MessageDigest::sha256(), &self.key).unwrap().sign_oneshot_to_vec(content).unwrap();
        der(SEQUENCE, &[content, SIGNATURE_ALGORITHM, &der(BIT_STRING, &[&[0], &signature])])
    }

    /// Returns a CRL in PEM that revokes the certificate with `serial`.
    pub(crate) fn crl(&self, serial: u8) -> String {
        self.crl_until(serial, 86_400)
    }

    /// Like [`Self::crl`], with the next update in `seconds`.
    pub(crate) fn crl_until(&self, serial: u8, seconds: i64) -> String {
        self.crl_between(serial, -60, seconds)
    }

    /// Like [`Self::crl`], valid from `start` to `end` seconds from now.
    pub(crate) fn crl_between(&self, serial: u8, start: i64, end: i64) -> String {
        self.build_crl(&[&time(start), &time(end), &revoked(serial, &[])])
    }

    /// Like [`Self::crl`], with encoded extensions for the list and for its entry.
    pub(crate) fn crl_with_extensions(&self, serial: u8, of_list: &[u8], of_entry: &[u8]) -> String {
        let extensions =
            if of_list.is_empty() { Vec::new() } else { der(0xa0, &[&der(SEQUENCE, &[of_list])]) };
        self.build_crl(&[&time(-30), &time(86_400), &revoked(serial, of_entry), &extensions])
    }

    /// Returns the CA's own certificate with its key.
    pub(crate) fn own_pem(&self) -> Vec<u8> {
        [self.certificate.to_pem().unwrap(), self.key.private_key_to_pem_pkcs8().unwrap()].concat()
    }

    /// Signs a CRL with the `fields` that follow the issuer.
    fn build_crl(&self, fields: &[&[u8]]) -> String {
        let issuer = self.certificate.subject_name().to_der().unwrap();
        let list = der(SEQUENCE, &[&[2, 1, 1], SIGNATURE_ALGORITHM, &issuer, &fields.concat()]);
        let text = STANDARD.encode(self.sign(&list));
        let lines: Vec<&str> = text.as_bytes().chunks(64).map(|line| str::from_utf8(line).unwrap()).collect();
        format!("-----BEGIN X509 CRL-----\n{}\n-----END X509 CRL-----\n", lines.join("\n"))
    }

    /// Returns an OCSP response with status "good" for the certificate `serial`. It is signed by `signer`
    /// and valid for `seconds`.
    pub(crate) fn ocsp_response(&self, serial: u8, signer: &Self, seconds: i64) -> Vec<u8> {
        let sha1 = |bytes: &[u8]| der(OCTET_STRING, &[&hash(MessageDigest::sha1(), bytes).unwrap()]);
        let name = self.certificate.subject_name().to_der().unwrap();
        let key = self.key.public_key_to_der().unwrap();
        let sha1_algorithm = b"\x30\x09\x06\x05\x2b\x0e\x03\x02\x1a\x05\x00";
        // OCSP identifies the issuer by a hash of its raw public key. For P-256, that key is the last 65
        // bytes of the DER encoding.
        let id =
            der(SEQUENCE, &[sha1_algorithm, &sha1(&name), &sha1(&key[key.len() - 65..]), &[2, 1, serial]]);

        // SingleResponse, BasicOCSPResponse, ResponseBytes and OCSPResponse of RFC 6960, section 4.2.1.
        let single = der(SEQUENCE, &[&id, &[0x80, 0], &time(-60), &der(0xa0, &[&time(seconds)])]);
        let basic =
            signer.sign(&der(SEQUENCE, &[&der(0xa1, &[&name]), &time(-60), &der(SEQUENCE, &[&single])]));
        let bytes = der(SEQUENCE, &[OCSP_BASIC_RESPONSE, &der(OCTET_STRING, &[&basic])]);
        der(SEQUENCE, &[&[0x0a, 1, 0], &der(0xa0, &[&bytes])])
    }
}

/// Returns a self-signed certificate for `name` with its key. A higher serial number starts later.
pub(crate) fn self_signed(name: &str, serial: u8) -> Vec<u8> {
    let (mut builder, key) = template(name, serial);
    let mut subject = X509NameBuilder::new().unwrap();
    subject.append_entry_by_text("CN", name).unwrap();
    builder.set_issuer_name(&subject.build()).unwrap();
    builder.set_not_before(&Asn1Time::from_unix(1_600_000_000 + i64::from(serial)).unwrap()).unwrap();
    let names = SubjectAlternativeName::new().dns(name).build(&builder.x509v3_context(None, None)).unwrap();
    builder.append_extension(names).unwrap();
    builder.sign(&key, MessageDigest::sha256()).unwrap();
    [builder.build().to_pem().unwrap(), key.private_key_to_pem_pkcs8().unwrap()].concat()
}

/// Returns a self-signed certificate of 90 days with its key, of which `days` are left.
pub(crate) fn with_days_left(name: &str, days: i64) -> String {
    let (mut builder, key) = template(name, 1);
    let day = |number: i64| Asn1Time::from_unix(now() + number * 86_400).unwrap();
    builder.set_not_before(&day(days - 90)).unwrap();
    builder.set_not_after(&day(days)).unwrap();
    builder.sign(&key, MessageDigest::sha256()).unwrap();
    String::from_utf8([builder.build().to_pem().unwrap(), key.private_key_to_pem_pkcs8().unwrap()].concat())
        .unwrap()
}
