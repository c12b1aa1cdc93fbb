//! The certificates that clients receive by key type or without a server name, and the options that then apply.

use crate::support::pki::{Ca, with_days_left};
use crate::support::{client::Tls, compare::on_both, site::Site};
use openssl::ssl::{Ssl, SslVersion};
use openssl::{hash::MessageDigest, pkey::PKey, rsa::Rsa, x509::X509};

fn certificate(site: &Site, file: &str) -> X509 {
    X509::from_pem(&std::fs::read(site.path(file)).unwrap()).unwrap()
}

fn served(site: &Site, prepare: impl FnOnce(&mut Ssl)) -> Option<X509> {
    Tls::new(None).handshake(site.at[0], prepare)?.ssl().peer_certificate()
}

/// Returns a self-signed copy of `original` with an RSA key.
fn with_rsa_key(original: &X509) -> Vec<u8> {
    let key = PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap();
    let mut builder = X509::builder().unwrap();
    builder.set_subject_name(original.subject_name()).unwrap();
    builder.set_issuer_name(original.subject_name()).unwrap();
    builder.set_not_before(original.not_before()).unwrap();
    builder.set_not_after(original.not_after()).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder.sign(&key, MessageDigest::sha256()).unwrap();
    [builder.build().to_pem().unwrap(), key.private_key_to_pem_pkcs8().unwrap()].concat()
}

#[test]
fn the_whole_first_bundle_is_the_default() {
    on_both(|mut site| {
        let ca = Ca::new(site.directory(), "ca.crt");
        ca.issue("two", 3);
        std::fs::rename(ca.issue("one", 2), site.path("one.pem.ecdsa")).unwrap();
        site.write("one.pem.rsa", with_rsa_key(&certificate(&site, "one.pem.ecdsa")));
        site.write("list", "one.pem\ntwo.pem\n");

        for sources in ["crt one.pem crt two.pem", "crt-list list"] {
            site.start(&format!("frontend f\n bind <0> ssl {sources}"));
            for (ciphers, file) in [("aECDSA", "one.pem.ecdsa"), ("aRSA", "one.pem.rsa")] {
                // HAProxy 3.2 takes only the ECDSA certificate from a list.
                if !site.is_lb() && sources == "crt-list list" && ciphers == "aRSA" {
                    continue;
                }
                let found = served(&site, |ssl| {
                    ssl.set_max_proto_version(Some(SslVersion::TLS1_2)).unwrap();
                    ssl.set_cipher_list(ciphers).unwrap();
                });
                assert_eq!(found, Some(certificate(&site, file)), "{sources}: {file}");
            }
        }
    });
}

#[test]
fn the_destination_selects_a_certificate_for_an_address() {
    let mut site = Site::new();
    let ca = Ca::new(site.directory(), "ca.crt");
    ca.issue("first", 2);
    ca.issue("192.0.2.1", 3);
    std::fs::rename(ca.issue(&site.at[0].ip().to_string(), 4), site.path("ip.pem")).unwrap();
    site.write("list", "first.pem [verify optional ca-file ca.crt]\nip.pem\n");

    let all = "crt first.pem crt 192.0.2.1.pem crt ip.pem";
    for (options, expected) in [
        (format!("{all} strict-sni"), None),
        ("crt-list list".into(), Some("first.pem")),
        (format!("{all}\n tcp-request connection set-dst ipv4(192.0.2.1)"), Some("192.0.2.1.pem")),
        (all.into(), Some("ip.pem")),
    ] {
        site.start(&format!("frontend f\n bind <0> ssl {options}"));
        assert_eq!(served(&site, |_| ()), expected.map(|file| certificate(&site, file)), "{options}");
    }
    assert_eq!(
        served(&site, |ssl| ssl.set_hostname("other").unwrap()),
        Some(certificate(&site, "first.pem"))
    );
}

/// Returns whether a client without a certificate, which supports only `sigalgs`, gets a response from `a.site.test`.
fn is_admitted(site: &Site, version: &str, sigalgs: &str) -> bool {
    let options = ["-quiet", "-servername", "a.site.test", version, "-sigalgs", sigalgs];
    super::s_client::run(site.at[0], &options, "GET / HTTP/1.0\r\n\r\n").contains(" 200 ")
}

#[test]
fn each_key_type_is_served_with_the_options_of_its_line() {
    const ECDSA: &str = "ECDSA+SHA256";
    const RSA: &str = "RSA-PSS+SHA256";
    const BOTH: &str = "RSA-PSS+SHA256:ECDSA+SHA256";

    on_both(|mut site| {
        Ca::new(site.directory(), "ca.crt").issue("ec", 2);
        site.write("rsa.pem", with_rsa_key(&certificate(&site, "ec.pem")));

        let verify = "[verify required ca-file ca.crt]";
        // Only lb extends the `verify` of a best match to the other line.
        let unless_lb = |admitted: &'static [&str]| if site.is_lb() { &[] } else { admitted };
        let cases: [(String, &[&str]); 6] = [
            (format!("rsa.pem a.site.test\nec.pem {verify} a.site.test\n"), unless_lb(&[RSA])),
            (format!("ec.pem a.site.test\nrsa.pem {verify} a.site.test\n"), unless_lb(&[ECDSA, BOTH])),
            (format!("rsa.pem a.site.test\nec.pem {verify} *.site.test\n"), &[RSA]),
            (format!("rsa.pem *\nec.pem {verify} *\n"), unless_lb(&[RSA])),
            (format!("rsa.pem [verify optional ca-file ca.crt] *\nec.pem {verify} *\n"), unless_lb(&[RSA])),
            (format!("rsa.pem {verify} a.site.test\nec.pem *.site.test\n"), unless_lb(&[ECDSA, BOTH])),
        ];
        for (list, admitted) in cases {
            site.write("list", &list);
            site.start(
                "frontend f
                     mode http
                     bind <0> ssl crt-list list
                     http-request return status 200",
            );
            for version in ["-tls1_2", "-tls1_3"] {
                for sigalgs in [ECDSA, RSA, BOTH] {
                    let expected = admitted.contains(&sigalgs);
                    assert_eq!(is_admitted(&site, version, sigalgs), expected, "{list}{version} {sigalgs}");
                }
            }
        }
    });
}

#[test]
fn a_line_goes_last_when_it_is_renewed_or_added() {
    on_both(|mut site| {
        let ca = Ca::new(site.directory(), "ca.crt");
        for (name, serial) in [("one", 2), ("two", 3), ("three", 4)] {
            ca.issue(name, serial);
        }
        let commit = |site: &Site, kind: &str, file: &str| {
            let text = std::fs::read_to_string(site.path(file)).unwrap();
            site.cli(&format!("set ssl {kind} {file} <<\n{text}"));
            assert!(site.cli(&format!("commit ssl {kind} {file}")).contains("Success"));
        };
        let admits = |site: &Site| is_admitted(site, "-tls1_3", "ECDSA+SHA256");
        let config = "frontend f
            bind <0> ssl crt three.pem crt-list first crt-list second
            http-request return status 200";

        for name in ["a.site.test", "*.site.test"] {
            site.write("first", format!("one.pem {name}\n"));
            site.write("second", format!("two.pem [verify required ca-file ca.crt] {name}\n"));
            site.start(config);
            assert!(admits(&site), "{name}");
            commit(&site, "cert", "one.pem");
            assert!(!admits(&site), "{name}");
            let response = site.cli(&format!("add ssl crt-list first <<\nthree.pem {name}\n"));
            assert!(response.contains("Success"), "{response}");
            assert!(!admits(&site), "{name}");
            commit(&site, "ca-file", "ca.crt");
            assert!(admits(&site), "{name}");

            // Only lb keeps the `verify` of the line that the configuration prefers.
            site.write("first", format!("one.pem [verify required ca-file ca.crt] {name}\n"));
            site.write("second", format!("two.pem {name}\n"));
            site.start(config);
            commit(&site, "cert", "one.pem");
            assert_eq!(admits(&site), !site.is_lb(), "{name}");
            let found = served(&site, |ssl| ssl.set_hostname("a.site.test").unwrap());
            assert_eq!(found, Some(certificate(&site, "two.pem")));
        }
    });
}

#[test]
fn a_line_with_an_unknown_version_is_refused() {
    on_both(|mut site| {
        Ca::new(site.directory(), "ca.crt").issue("one", 2);
        let config = "frontend f\n bind <0> ssl crt-list list";
        for keyword in ["ssl-min-ver", "ssl-max-ver"] {
            let line = format!("one.pem [{keyword} TLS1.3]\n");
            site.write("list", &line);
            let error = site.check(config).unwrap_err();
            assert!(error.contains("'TLS1.3' : unknown ssl/tls version"), "{error}");

            site.write("list", "one.pem\n");
            site.start(config);
            let response = site.cli(&format!("add ssl crt-list list <<\n{line}"));
            assert!(response.contains("unknown ssl/tls version"), "{response}");
        }
    });
}

/// HAProxy serves the first match, even if it has expired.
#[test]
fn a_valid_certificate_replaces_an_expired_one() {
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.crt");
    for (file, name, days) in [
        ("expired.pem", "a.site.test", -1),
        ("current.pem", "a.site.test", 10),
        ("next.pem", "a.site.test", 80),
        ("future.pem", "a.site.test", 200),
        ("wildcard.pem", "*.site.test", 30),
    ] {
        site.write(file, with_days_left(name, days));
    }

    for (list, expected, admits) in [
        ("expired.pem\nfuture.pem\nnext.pem\n", "next.pem", true),
        ("expired.pem\nwildcard.pem\n", "wildcard.pem", true),
        ("current.pem\nnext.pem\n", "current.pem", true),
        ("expired.pem\nfuture.pem\n", "expired.pem", true),
        ("expired.pem [verify required ca-file ca.crt]\nnext.pem\n", "next.pem", false),
    ] {
        site.write("list", list);
        site.start(
            "frontend f
                 bind <0> ssl crt-list list
                 http-request return status 200",
        );
        let found = served(&site, |ssl| ssl.set_hostname("a.site.test").unwrap());
        assert_eq!(found, Some(certificate(&site, expected)), "{list}");
        assert_eq!(is_admitted(&site, "-tls1_3", "ECDSA+SHA256"), admits, "{list}");
    }
}
