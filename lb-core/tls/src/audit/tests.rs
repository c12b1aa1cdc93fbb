#![allow(clippy::unwrap_used)]

use super::*;
use openssl::asn1::{Asn1Object, Asn1OctetString, Asn1Time};
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::x509::extension::SubjectAlternativeName;
use openssl::x509::{X509Extension, X509Name};

const NOW: i64 = 20_000 * DAY;
const VALID: Range<i64> = -30..60;
const EXPIRED: Range<i64> = -90..0;

fn name(text: &str) -> X509Name {
    let mut name = X509Name::builder().unwrap();
    name.append_entry_by_nid(Nid::COMMONNAME, text).unwrap();
    name.build()
}

/// Returns a certificate that is valid on `days`, counted from `NOW`. The issuer "public" adds its policy.
fn issue(subject: &str, issuer: &str, days: Range<i64>) -> X509 {
    let group = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&group).unwrap()).unwrap();
    let mut builder = X509::builder().unwrap();
    builder.set_version(2).unwrap();
    builder.set_subject_name(&name(subject)).unwrap();
    builder.set_issuer_name(&name(issuer)).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder.set_not_before(&Asn1Time::from_unix(NOW + days.start * DAY).unwrap()).unwrap();
    builder.set_not_after(&Asn1Time::from_unix(NOW + days.end * DAY).unwrap()).unwrap();
    if subject == "site" || subject.ends_with(".test") {
        let names = SubjectAlternativeName::new()
            .dns(subject)
            .dns(issuer)
            .build(&builder.x509v3_context(None, None))
            .unwrap();
        builder.append_extension(names).unwrap();
    }
    if issuer == "public" {
        let kind = Asn1Object::from_str("2.5.29.32").unwrap();
        let policy =
            Asn1OctetString::new_from_bytes(b"\x30\x0a\x30\x08\x06\x06\x67\x81\x0c\x01\x02\x01").unwrap();
        builder.append_extension(X509Extension::new_from_der(&kind, false, &policy).unwrap()).unwrap();
    }
    builder.sign(&key, MessageDigest::sha256()).unwrap();
    builder.build()
}

fn leaf(days: Range<i64>) -> X509 {
    issue("site", "middle", days)
}

fn middle(days: Range<i64>) -> X509 {
    issue("middle", "root", days)
}

fn root(days: Range<i64>) -> X509 {
    issue("root", "root", days)
}

fn summary(defect: Option<Defect>) -> String {
    match defect {
        Some(defect) if defect.is_fatal => format!("Fatal: {}", defect.describe("f")),
        Some(defect) => defect.describe("f"),
        None => String::new(),
    }
}

#[test]
fn the_notice_depends_on_the_lifetime() {
    for (days, expected) in [
        (-75..15, ""),
        (-4..2, ""),
        (-77..13, "Certificate f expires within 13 days."),
        (-5..1, "Certificate f expires within a day."),
        (EXPIRED, "Fatal: Certificate f has expired."),
        (1..90, "Fatal: Certificate f is not valid yet."),
    ] {
        assert_eq!(summary(check_chain(&[leaf(days)], &[], NOW)), expected);
    }
}

#[test]
fn every_certificate_on_the_path_counts() {
    for (rest, expected) in [
        (vec![root(VALID), middle(VALID)], ""),
        (vec![middle(EXPIRED), middle(VALID)], ""),
        (vec![middle(VALID), issue("root", "middle", VALID)], ""),
        (vec![middle(EXPIRED)], "Fatal: The CA certificate 'middle' in f has expired."),
        (vec![middle(-90..3)], "The CA certificate 'middle' in f expires within 3 days."),
        (vec![middle(VALID), issue("root", "old", EXPIRED)], "The CA certificate 'root' in f has expired."),
        (vec![root(VALID)], "The chain in f lacks the CA certificate 'middle'."),
    ] {
        let chain = [vec![leaf(VALID)], rest].concat();
        assert_eq!(summary(check_chain(&chain, &[], NOW)), expected);
    }
}

#[test]
fn a_public_certificate_needs_a_chain() {
    let defect = check_chain(&[issue("site", "public", VALID)], &[], NOW);
    assert_eq!(summary(defect), "Fatal: The chain in f lacks the CA certificate 'public'.");
}

#[test]
fn a_renewal_may_omit_a_root_but_no_intermediate() {
    let pem = |chain: &[X509]| chain.iter().flat_map(|one| one.to_pem().unwrap()).collect::<Vec<u8>>();
    let old = pem(&[leaf(VALID), middle(VALID), root(VALID)]);
    assert!(regression(&pem(&[leaf(VALID)]), &old, NOW).is_some());
    assert!(regression(&pem(&[leaf(VALID), middle(VALID)]), &old, NOW).is_none());
    assert!(regression(&pem(&[issue("site", "root", VALID)]), &old, NOW).is_none());
    assert!(regression(&pem(&[leaf(EXPIRED)]), &pem(&[leaf(EXPIRED)]), NOW).is_none());
}

#[test]
fn a_renewal_covers_the_names_of_its_predecessor() {
    let pem = |subject: &str, issuer: &str| issue(subject, issuer, VALID).to_pem().unwrap();
    for (old, new, expected) in [
        ("www.shop.test", "WWW.shop.test", None),
        ("www.shop.test", "*.shop.test", None),
        ("*.shop.test", "*.shop.test", None),
        ("www.shop.test", "blog.test", Some("www.shop.test")),
        ("shop.test", "*.shop.test", Some("shop.test")),
        ("*.shop.test", "www.shop.test", Some("*.shop.test")),
    ] {
        assert_eq!(lost_names(&pem(new, "one"), &pem(old, "other")), expected.as_slice(), "{old}, {new}");
    }
    assert!(lost_names(&pem("shop.test", "root"), &pem("placeholder.test", "placeholder.test")).is_empty());
}

#[test]
fn a_trust_store_needs_a_current_root() {
    let other = issue("other", "other", VALID);
    for (authorities, expected) in [
        (vec![root(EXPIRED), root(VALID)], ""),
        (vec![root(1..90), other.clone()], ""),
        (vec![middle(VALID), root(EXPIRED)], "Fatal: The CA certificate 'root' in f has expired."),
        (vec![middle(VALID)], "Fatal: The chain in f lacks the CA certificate 'root'."),
        (vec![root(EXPIRED), other.clone()], "The CA certificate 'root' in f has expired."),
        ([vec![root(EXPIRED)], vec![other; MAX_PRIVATE_CAS]].concat(), ""),
    ] {
        assert_eq!(summary(check_authorities(&authorities, NOW)), expected);
    }
}

#[test]
fn every_authority_needs_a_crl() {
    let defect = check_crls(&[], &[root(VALID)], NOW).unwrap();
    assert_eq!(defect.flaw, Flaw::MissingCrl);
    assert!(defect.is_fatal);
}

#[test]
fn a_crl_is_reported_shortly_before_it_expires_and_until_it_starts() {
    let check = |period: Range<i64>| check_crl_dates(&[period], 0);
    assert_eq!(check(-DAY..7200), None);
    assert_eq!(check(-DAY..i64::MAX), None);
    assert_eq!(check(-60..1800), Some(Flaw::ExpiringCrl { since: -60, end: 1800 }));
    assert_eq!(check(-39 * DAY..DAY), Some(Flaw::ExpiringCrl { since: -DAY, end: DAY }));
    assert_eq!(check(-DAY..0), Some(Flaw::ExpiredCrl { end: 0 }));
    assert_eq!(check(1..DAY), Some(Flaw::NotYetValidCrl));
}

#[test]
fn a_staged_crl_ends_the_warning_only_if_it_leaves_no_gap() {
    assert_eq!(check_crl_dates(&[-DAY..60, 60..DAY], 0), None);
    assert!(matches!(check_crl_dates(&[-DAY..60, 61..DAY], 0), Some(Flaw::ExpiringCrl { end: 60, .. })));
}
