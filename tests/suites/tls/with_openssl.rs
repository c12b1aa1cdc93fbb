//! What only the build with OpenSSL supports: providers, its configuration file, DHE and old curves.

use super::legacy::{status_between, write_certificate};
use super::library::{FRONTEND, curve, issue, run};
use crate::support::client::Tls;
use crate::support::compare::{GET, exchange, jail, on_both};
use crate::support::site::Site;
use lb_harness::wait;
use openssl::bn::BigNum;
use openssl::dh::Dh;
use openssl::ssl::{Ssl, SslContext, SslMethod};
use std::net::TcpStream;

/// Waits for a response with `text`. After a reload, the old worker may still accept a connection.
fn expect_response(site: &Site, text: &str) {
    wait::until(text, || {
        let stream = Tls::new(None).handshake(site.at[0], |_| ());
        stream.is_some_and(|mut stream| exchange(&mut stream, GET).contains(text))
    });
}

/// Starts the proxy with an `openssl.cnf` that includes the file `policy`.
fn start_with_policy(site: &mut Site, policy: &str, config: &str) {
    let sections = "openssl_conf = init\n[init]\nssl_conf = ssl\n[ssl]\nsystem_default = policy\n[policy]";
    site.write("openssl.cnf", format!("{sections}\n.include = {}\n", site.path("policy").display()));
    site.write("policy", policy);
    let file = site.path("openssl.cnf");
    site.start_with(config, |launch| launch.env("OPENSSL_CONF", file));
}

#[test]
fn reloads_add_keep_and_remove_a_provider_under_chroot() {
    on_both(|mut site| {
        issue(&site);
        site.write("provider.c", include_str!("provider.c"));
        run(&site, "cc -shared -fPIC -o marker.so provider.c");
        let plain = format!("{}{FRONTEND}", jail(&site));
        let marked = format!(
            "global\n ssl-provider-path {}\n ssl-provider marker\n ssl-propquery ?provider=marker\n{plain}",
            site.directory().display()
        );

        site.start(&plain);
        for (config, digest) in [(&marked, "ABABABAB"), (&marked, "ABABABAB"), (&plain, "9E86FF69")] {
            site.reload(config);
            expect_response(&site, digest);
            wait::until("the list of providers", || {
                let list = site.cli("show ssl providers");
                list.contains("\t- default") && list.contains("\t- marker") == (config == &marked)
            });
        }
        if site.is_lb() {
            assert_eq!(site.messages().matches("'ssl-provider' has changed").count(), 2);
        }
    });
}

#[test]
fn wrong_provider_settings_are_rejected() {
    on_both(|site| {
        issue(&site);
        let check = |line: &str| site.check(&format!("global\n {line}\n{FRONTEND}"));
        assert!(check("ssl-provider absent").unwrap_err().contains("ssl-provider absent: unknown provider"));
        check("ssl-propquery =").unwrap_err();
        // `base` has no algorithms, so this shows that the default provider stays active.
        check("ssl-provider base").unwrap();
    });
}

#[test]
fn policy_applies_under_chroot_and_a_reload_reads_its_update() {
    on_both(|mut site| {
        issue(&site);
        let confined = jail(&site);
        let policy = "Ciphersuites = TLS_AES_128_GCM_SHA256\nGroups = P-384\n";
        start_with_policy(&mut site, policy, &format!("{confined}frontend plain\n bind <1>\n"));
        let config = format!("{confined}{FRONTEND}");
        site.reload(&config);
        expect_response(&site, &format!("TLS_AES_128_GCM_SHA256/{}", curve(&site, "secp384r1")));
        assert!(!site.messages().contains("Starting a new worker"));

        site.write("policy", "Ciphersuites = TLS_CHACHA20_POLY1305_SHA256\nGroups = P-521\n");
        site.reload(&config);
        expect_response(&site, &format!("TLS_CHACHA20_POLY1305_SHA256/{}", curve(&site, "secp521r1")));

        site.reload(&format!("global\n ssl-default-bind-curves X25519\n{config}"));
        expect_response(&site, &format!("TLS_CHACHA20_POLY1305_SHA256/{}", curve(&site, "x25519")));
    });
}

#[test]
fn security_level_above_the_default_dh_parameters_allows_handshakes() {
    on_both(|mut site| {
        issue(&site);
        start_with_policy(&mut site, "CipherString = DEFAULT:@SECLEVEL=3\n", FRONTEND);
        expect_response(&site, "HTTP/1.1 200");
    });
}

#[test]
fn a_ticket_does_not_admit_a_certificate_that_a_new_policy_rejects() {
    let mut site = Site::new();
    issue(&site);
    run(&site, "openssl req -x509 -newkey rsa:2048 -nodes -keyout key -subj /CN=weak -out weak.crt");
    run(&site, "cat weak.crt key >weak.pem; for _ in 1 2 3; do openssl rand -base64 48; done >tickets");
    let config = FRONTEND.replace(" ssl ", " ssl ca-file weak.crt verify required tls-ticket-keys tickets ");
    let client = Tls::new(Some(site.path("weak.pem").as_path()));
    for (level, is_resumed) in [(2, Some(false)), (2, Some(true)), (3, None)] {
        start_with_policy(&mut site, &format!("CipherString = DEFAULT:@SECLEVEL={level}\n"), &config);
        let result = client.handshake(site.at[0], |_| ()).and_then(|mut stream| {
            exchange(&mut stream, GET).contains(" 200 ").then(|| stream.ssl().session_reused())
        });
        assert_eq!(result, is_resumed, "level {level}");
    }
}

#[test]
fn deprecated_curves_can_be_negotiated() {
    on_both(|mut site| {
        write_certificate(&site, "site", None);
        for curve in ["secp256k1", "sect571r1"] {
            let options = format!("force-tlsv12 ciphers ECDHE curves {curve}");
            assert_eq!(
                status_between(&mut site, &format!("verify none {options}"), &options),
                200,
                "{curve}"
            );
        }
    });
}

#[test]
fn dhe_uses_the_configured_parameters_whatever_groups_the_client_offers() {
    // The system's openssl.cnf may remove DHE from a client's defaults.
    let mut client = SslContext::builder(SslMethod::tls_client()).unwrap();
    if client.set_cipher_list("DHE-RSA-AES128-GCM-SHA256").is_err() {
        lb_harness::skip::because("the system's OpenSSL was built without DHE ciphers");
        return;
    }
    client.set_groups_list("X25519:ffdhe2048").unwrap();
    let client = client.build();

    let mut site = Site::new();
    write_certificate(&site, "site", None);
    let prime = BigNum::get_rfc3526_prime_3072().unwrap();
    let parameters = Dh::from_pqg(prime, None, BigNum::from_u32(2).unwrap()).unwrap();
    site.write("dh.pem", parameters.params_to_pem().unwrap());

    for (global, options, bits) in [
        ("ssl-dh-param-file dh.pem", "", 3072),
        ("tune.ssl.default-dh-param 4096", "", 4096),
        ("ssl-dh-param-file dh.pem", "curves X25519", 3072),
    ] {
        site.start(&format!(
            "global
                {global}
            frontend f
                bind <0> ssl crt site.pem ssl-max-ver TLSv1.2 ciphers DHE-RSA-AES128-GCM-SHA256 {options}"
        ));
        let socket = TcpStream::connect(site.at[0]).unwrap();
        let stream = Ssl::new(&client).unwrap().connect(socket).unwrap();
        assert_eq!(stream.ssl().peer_tmp_key().unwrap().bits(), bits, "{global} {options}");
    }
}
