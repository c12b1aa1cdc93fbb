//! Descriptions of certificates and revocation lists.

use crate::record::record;
use jiff::Timestamp;
use openssl::asn1::{Asn1IntegerRef, Asn1Time, Asn1TimeRef};
use openssl::hash::MessageDigest;
use openssl::pkey::Id;
use openssl::x509::{X509, X509Crl, X509NameRef};
use std::net::IpAddr;

record! {
    /// The first certificate of a file, if it has one.
    #[derive(Default)]
    pub(super) struct Certificate {
        file: String,
        pub(super) storage_name: String,
        pub(super) size: Option<usize>,
        pub(super) status: Option<&'static str>,
        subject: Option<String>,
        issuers: Option<String>,
        chain_subject: Option<String>,
        chain_issuer: Option<String>,
        domains: Option<String>,
        ip_addresses: Option<String>,
        subject_alternative_names: Option<String>,
        not_before: Option<String>,
        not_after: Option<String>,
        /// The next time at which the certificate or a member of its chain expires.
        next_expiry: Option<String>,
        serial: Option<String>,
        algorithm: Option<String>,
        sha1_finger_print: Option<String>,
        sha256_finger_print: Option<String>,
    }

    struct Revocation {
        serial_number: Option<String>,
        revocation_date: Option<String>,
    }

    pub(super) struct Crl {
        storage_name: String,
        status: &'static str,
        version: String,
        signature_algorithm: String,
        issuer: String,
        last_update: Option<String>,
        next_update: Option<String>,
        revoked_certificates: Vec<Revocation>,
    }
}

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

fn timestamp(time: &Asn1TimeRef) -> Option<Timestamp> {
    let since = Asn1Time::from_unix(0).ok()?.diff(time).ok()?;
    Timestamp::from_second(i64::from(since.days) * 86_400 + i64::from(since.secs)).ok()
}

fn time(time: &Asn1TimeRef) -> Option<String> {
    Some(format!("{:.3}", timestamp(time)?))
}

/// Returns the next time at which one of `certificates` expires. Bundles and cross-signed chains have expired members
/// that do no harm, so it is left to the status to judge those.
pub(super) fn next_expiry(certificates: &[X509]) -> Option<String> {
    let now = Timestamp::now();
    let ends = certificates.iter().filter_map(|certificate| timestamp(certificate.not_after()));
    let next = ends.filter(|end| *end > now).min()?;
    Some(format!("{next:.3}"))
}

fn date(at: &Asn1TimeRef) -> Option<String> {
    Some(time(at)?.split_once('T')?.0.into())
}

fn serial(number: &Asn1IntegerRef) -> Option<String> {
    Some(number.to_bn().ok()?.to_hex_str().ok()?.to_string())
}

pub(super) fn certificate(file: &str, chain: &[X509]) -> Certificate {
    let named = Certificate { file: file.into(), storage_name: file.into(), ..Certificate::default() };
    let Some(leaf) = chain.first() else { return named };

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

    let fingerprint = |digest| leaf.digest(digest).ok().map(hex::encode_upper);
    let algorithm = leaf.public_key().ok().and_then(|key| match key.id() {
        Id::RSA => Some(format!("RSA{}", key.bits())),
        Id::EC => Some(format!("EC{}", key.bits())),
        _ => None,
    });

    Certificate {
        subject: Some(name(leaf.subject_name())),
        issuers: Some(name(leaf.issuer_name())),
        chain_subject: chain.get(1).map(|next| name(next.subject_name())),
        chain_issuer: chain.get(1).map(|next| name(next.issuer_name())),
        domains: Some(domains.join(", ")),
        ip_addresses: Some(addresses.join(", ")),
        subject_alternative_names: Some(
            Vec::from_iter(domains.iter().map(|name| format!("DNS:{name}"))).join(", "),
        ),
        not_before: time(leaf.not_before()),
        not_after: time(leaf.not_after()),
        next_expiry: next_expiry(chain),
        serial: serial(leaf.serial_number()),
        algorithm,
        sha1_finger_print: fingerprint(MessageDigest::sha1()),
        sha256_finger_print: fingerprint(MessageDigest::sha256()),
        ..named
    }
}

pub(super) fn crl(file: &str, list: &X509Crl, status: &'static str, version: i64, algorithm: &str) -> Crl {
    let revoked = list.get_revoked().into_iter().flatten().map(|entry| Revocation {
        serial_number: serial(entry.serial_number()),
        revocation_date: date(entry.revocation_date()),
    });
    Crl {
        storage_name: file.into(),
        status,
        version: version.to_string(),
        signature_algorithm: algorithm.into(),
        issuer: name(list.issuer_name()),
        last_update: date(list.last_update()),
        next_update: list.next_update().and_then(date),
        revoked_certificates: revoked.collect(),
    }
}
