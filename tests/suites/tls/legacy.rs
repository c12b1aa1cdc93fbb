//! Settings that OpenSSL 4 and AWS-LC do not support by default.

use crate::support::client::{Tls, get};
use crate::support::compare::on_both;
use crate::support::site::Site;
use lb_harness::wait;
use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::ssl::SslVersion;
use openssl::x509::extension::SubjectAlternativeName;
use openssl::x509::{X509, X509NameBuilder};
use std::sync::LazyLock;

static KEY: LazyLock<PKey<Private>> = LazyLock::new(|| PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap());

/// Writes a self-signed RSA certificate and its key to `site.pem`.
pub(super) fn write_certificate(site: &Site, common_name: &str, alternative_name: Option<&str>) {
    let mut subject = X509NameBuilder::new().unwrap();
    subject.append_entry_by_nid(Nid::COMMONNAME, common_name).unwrap();
    let subject = subject.build();

    let mut builder = X509::builder().unwrap();
    builder.set_version(2).unwrap();
    builder.set_subject_name(&subject).unwrap();
    builder.set_issuer_name(&subject).unwrap();
    builder.set_pubkey(&KEY).unwrap();
    builder.set_not_before(&Asn1Time::from_unix(0).unwrap()).unwrap();
    builder.set_not_after(&Asn1Time::days_from_now(30).unwrap()).unwrap();
    if let Some(name) = alternative_name {
        let extension = SubjectAlternativeName::new().dns(name).build(&builder.x509v3_context(None, None));
        builder.append_extension(extension.unwrap()).unwrap();
    }
    builder.sign(&KEY, MessageDigest::sha256()).unwrap();

    let parts = [builder.build().to_pem().unwrap(), KEY.private_key_to_pem_pkcs8().unwrap()];
    site.write("site.pem", parts.concat());
}

/// Returns the status of a request that passes from a `server` line to a `bind` line with these options.
pub(super) fn status_between(site: &mut Site, server_options: &str, bind_options: &str) -> u16 {
    site.start(&format!(
        "listen front
            bind <0>
            retries 0
            server back <1> ssl {server_options}
        frontend back
            bind <1> ssl crt site.pem {bind_options}
            http-request return status 200"
    ));
    get(site.at[0], "/", &[]).status
}

#[test]
fn verifyhost_matches_common_names_and_names_that_are_not_host_names() {
    on_both(|mut site| {
        for (common_name, alternative_name, verifyhost, status) in [
            ("db.test", None, "db.test", 200),
            ("db.test", None, "other.test", 503),
            ("db.test", Some("alias.test"), "alias.test", 200),
            ("db.test", Some("alias.test"), "other.test", 503),
            ("a", None, "a", 200),
            ("a", None, "b", 503),
            ("site", Some("*.db.test"), "*.db.test", 200),
            ("site", Some("one.db.test"), "*.db.test", 503),
            ("site", Some("a*z.db.test"), "ABZ.db.test", 200),
            ("site", Some("a*a.db.test"), "a.db.test", 503),
            ("site", Some("*.internal"), "my_db.internal", 200),
            ("site", Some("*.internal"), "one.db.internal", 503),
            ("192.0.2.1", None, "192.0.2.1", 200),
        ] {
            write_certificate(&site, common_name, alternative_name);
            let options = format!("verify required ca-file site.pem verifyhost {verifyhost}");
            let found = status_between(&mut site, &options, "");
            assert_eq!(found, status, "{verifyhost} for {common_name} and {alternative_name:?}");
        }
    });
}

#[test]
fn cipher_aliases_sslv3_and_fips_keep_their_meaning() {
    const OLD_RSA: &str = "AES128-SHA";
    const OLD_ECDHE: &str = "ECDHE-RSA-AES128-SHA";
    const GCM: &str = "ECDHE-RSA-AES128-GCM-SHA256";
    const CHACHA: &str = "ECDHE-RSA-CHACHA20-POLY1305";

    on_both(|mut site| {
        write_certificate(&site, "site", None);
        for (list, expected) in [
            ("HIGH:!SSLv3", vec![OLD_ECDHE, GCM, CHACHA]),
            ("HIGH!SSLv3+kRSA", vec![OLD_ECDHE, GCM, CHACHA]),
            ("HIGH:-kDHE+SSLv3", vec![OLD_RSA, OLD_ECDHE, GCM, CHACHA]),
            ("SSLv3+FIPS", vec![OLD_RSA]),
            ("FIPS@STRENGTH:!aNULL", vec![OLD_RSA, OLD_ECDHE, GCM]),
            ("TLSv1.2+FIPS:kRSA+FIPS", vec![OLD_RSA, GCM]),
        ] {
            site.start(&format!("frontend f\n bind <0> ssl crt site.pem ciphers {list}"));
            let is_accepted = |cipher: &&str| {
                let stream = Tls::new(None).handshake(site.at[0], |ssl| {
                    ssl.set_max_proto_version(Some(SslVersion::TLS1_2)).unwrap();
                    ssl.set_cipher_list(cipher).unwrap();
                });
                stream.is_some()
            };
            let accepted: Vec<&str> =
                [OLD_RSA, OLD_ECDHE, GCM, CHACHA].into_iter().filter(is_accepted).collect();
            assert_eq!(accepted, expected, "{list}");
        }
    });
}

#[test]
fn sslv3_is_accepted_as_the_minimum_version() {
    on_both(|mut site| {
        write_certificate(&site, "site", None);
        assert_eq!(status_between(&mut site, "verify none ssl-min-ver SSLv3", "ssl-min-ver SSLv3"), 200);
    });
}

#[test]
fn alerts_keep_their_text_in_logs() {
    let mut site = Site::new();
    write_certificate(&site, "site", None);
    let server = r#"verify none force-tlsv12 ciphers AES128-SHA
        log stderr format raw local0
        log-format "%[ssl_bc_err_str]""#;
    assert_eq!(status_between(&mut site, server, "ciphers AES256-SHA"), 503);
    let log = wait::for_text(" alert handshake failure", || site.messages());
    assert!(!log.contains("::tls alert"), "{log}");
}

#[test]
fn a_malformed_crl_is_named_as_such() {
    let site = Site::new();
    write_certificate(&site, "site", None);
    site.write("crl.pem", "-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n");
    let config = "frontend f\n bind <0> ssl crt site.pem verify required ca-file site.pem crl-file crl.pem";
    let error = site.check(config).unwrap_err();
    assert!(error.contains("(malformed crl)"), "{error}");
}
