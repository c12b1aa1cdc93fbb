//! Descriptions of certificates and revocation lists.

use crate::shape::Shape;
use crate::shape::Shape::{Integer, List, Object, Text};
use openssl::asn1::{Asn1IntegerRef, Asn1Time, Asn1TimeRef};
use openssl::hash::MessageDigest;
use openssl::pkey::Id;
use openssl::x509::{X509, X509Crl, X509NameRef};
use serde_json::{Value, json};
use std::net::IpAddr;

pub(super) const CERTIFICATE: Shape = Object(&[
    (
        "algorithm chain_issuer chain_subject description domains file ip_addresses issuers not_after not_before \
      serial sha1_finger_print sha256_finger_print status storage_name subject subject_alternative_names",
        Text,
    ),
    ("size", Integer),
]);
pub(super) const CRL: Shape = Object(&[
    ("issuer last_update next_update signature_algorithm status storage_name version", Text),
    ("revoked_certificates", List(&Object(&[("revocation_date serial_number", Text)]))),
]);

fn name(name: &X509NameRef) -> String {
    name.entries()
        .map(|entry| {
            format!(
                "/{}={}",
                entry.object().nid().short_name().unwrap_or("?"),
                String::from_utf8_lossy(entry.data().as_slice())
            )
        })
        .collect()
}

fn time(time: &Asn1TimeRef) -> Option<String> {
    let since = Asn1Time::from_unix(0).ok()?.diff(time).ok()?;
    let time = jiff::Timestamp::from_second(i64::from(since.days) * 86_400 + i64::from(since.secs)).ok()?;
    Some(format!("{time:.3}"))
}

fn date(at: &Asn1TimeRef) -> Option<String> {
    Some(time(at)?.split_once('T')?.0.into())
}

fn serial(number: &Asn1IntegerRef) -> Option<String> {
    Some(number.to_bn().ok()?.to_hex_str().ok()?.to_string())
}

/// Describes the first certificate of a file.
pub(super) fn certificate(file: &str, chain: &[X509]) -> Value {
    let Some(leaf) = chain.first() else { return json!({ "file": file, "storage_name": file }) };
    let names: Vec<_> = leaf.subject_alt_names().into_iter().flatten().collect();
    let domains: Vec<&str> = names.iter().filter_map(|name| name.dnsname()).collect();
    let ip = |bytes: &[u8]| {
        <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .ok()
    };
    let addresses: Vec<String> =
        names.iter().filter_map(|name| Some(ip(name.ipaddress()?)?.to_string())).collect();
    let fingerprint = |digest| {
        leaf.digest(digest)
            .ok()
            .map(|bytes| bytes.iter().map(|byte| format!("{byte:02X}")).collect::<String>())
    };
    let algorithm = leaf.public_key().ok().and_then(|key| match key.id() {
        Id::RSA => Some(format!("RSA{}", key.bits())),
        Id::EC => Some(format!("EC{}", key.bits())),
        _ => None,
    });
    json!({
        "file": file,
        "storage_name": file,
        "subject": name(leaf.subject_name()),
        "issuers": name(leaf.issuer_name()),
        "chain_subject": chain.get(1).map(|next| name(next.subject_name())),
        "chain_issuer": chain.get(1).map(|next| name(next.issuer_name())),
        "domains": domains.join(", "),
        "ip_addresses": addresses.join(", "),
        "subject_alternative_names": Vec::from_iter(domains.iter().map(|name| format!("DNS:{name}"))).join(", "),
        "not_before": time(leaf.not_before()),
        "not_after": time(leaf.not_after()),
        "serial": serial(leaf.serial_number()),
        "algorithm": algorithm,
        "sha1_finger_print": fingerprint(MessageDigest::sha1()),
        "sha256_finger_print": fingerprint(MessageDigest::sha256()),
    })
}

pub(super) fn crl(file: &str, list: &X509Crl) -> Value {
    let revoked = list.get_revoked().into_iter().flatten().map(|entry| json!({ "serial_number": serial(entry.serial_number()), "revocation_date": date(entry.revocation_date()) }));
    json!({
        "storage_name": file,
        "issuer": name(list.issuer_name()),
        "last_update": date(list.last_update()),
        "next_update": list.next_update().and_then(date),
        "revoked_certificates": Value::from_iter(revoked),
    })
}
