//! What depends on the TLS library.

use super::legacy::status_between;
use super::s_client;
use crate::support::compare::on_both;
use crate::support::{pki::Ca, site::Site};
use std::fs;
use std::process::Command;

pub(super) const FRONTEND: &str = "frontend f\n bind <0> ssl crt a.test.pem\n http-request return \
    hdr digest %[str(a),digest(sha3-224),hex] hdr tls %[ssl_fc_cipher]/%[ssl_fc_curve]\n";

pub(super) fn issue(site: &Site) {
    Ca::new(site.directory(), "ca.crt").issue("a.test", 2);
}

/// Returns the value of `ssl_fc_curve` for the group `name`. HAProxy 3.2 has it in upper case.
pub(super) fn curve(site: &Site, name: &str) -> String {
    if site.is_lb() { name.to_owned() } else { name.to_ascii_uppercase() }
}

/// Runs a shell command in the site's directory.
pub(super) fn run(site: &Site, command: &str) {
    let output = Command::new("sh").args(["-c", command]).current_dir(site.directory()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn chain_below_the_security_level_is_rejected_at_load_time() {
    on_both(|site| {
        issue(&site);
        run(&site, "openssl req -x509 -newkey rsa:1024 -nodes -keyout weak.key -subj /CN=weak -out weak.crt");
        let parts = ["a.test.pem", "weak.crt"].map(|name| fs::read(site.path(name)).unwrap());
        site.write("a.test.pem", parts.concat());
        let check = |level: u8| site.check(&format!("global\n ssl-security-level {level}\n{FRONTEND}"));
        check(1).unwrap();
        assert!(check(2).unwrap_err().contains("unable to load chain certificate"));
    });
}

#[test]
fn a_server_may_sign_with_a_key_that_is_meant_for_encryption() {
    on_both(|mut site| {
        let options = "-subj /CN=a -addext keyUsage=keyEncipherment";
        run(
            &site,
            &format!("openssl req -x509 -newkey rsa:2048 -nodes -keyout site.pem {options} >>site.pem"),
        );
        for verify in ["none", "required ca-file site.pem"] {
            assert_eq!(
                status_between(&mut site, &format!("force-tlsv13 verify {verify}"), ""),
                200,
                "{verify}"
            );
        }
    });
}

#[test]
fn attributes_of_qualified_certificates_have_names() {
    on_both(|mut site| {
        let subject = "/jurisdictionC=DE/organizationIdentifier=VAT1/CN=a";
        run(
            &site,
            &format!("openssl req -x509 -newkey ed25519 -nodes -keyout a.pem -subj {subject} >>a.pem"),
        );
        site.start(
            "frontend f
                 bind <0> ssl crt a.pem
                 http-request return hdr dn %[ssl_f_s_dn] hdr id %[ssl_f_s_dn(organizationIdentifier)]",
        );
        let response = s_client::run(site.at[0], &["-quiet"], "GET / HTTP/1.0\r\n\r\n");
        assert!(response.contains(&format!("dn: {subject}\r\nid: VAT1\r\n")), "{response}");
    });
}

#[test]
fn a_client_s_key_share_saves_a_round_trip() {
    on_both(|mut site| {
        issue(&site);
        site.start(FRONTEND);
        let response =
            s_client::run(site.at[0], &["-quiet", "-groups", "P-256:X25519"], "GET / HTTP/1.0\r\n\r\n");
        assert!(response.contains(&format!("/{}\r\n", curve(&site, "secp256r1"))), "{response}");
    });
}

#[test]
fn quic_depends_on_the_running_version() {
    let report = String::from_utf8(Command::new(crate::lb()).arg("-vv").output().unwrap().stdout).unwrap();
    let has_quic = match report.split_once("Running on SSL library version : OpenSSL ") {
        Some((_, running)) => {
            assert!(report.contains("OpenSSL providers loaded : default"), "{report}");
            let version: Vec<u32> = running.split('.').take(2).map(|part| part.parse().unwrap()).collect();
            (version[0], version[1]) >= (3, 5)
        }
        None => {
            assert!(report.contains("Running on SSL library version : AWS-LC "), "{report}");
            true
        }
    };
    assert_eq!(report.contains(" +QUIC "), has_quic);

    let site = Site::new();
    issue(&site);
    for line in ["bind quic4@<1> ssl crt a.test.pem", "server s quic4@<1> ssl verify none"] {
        let config = format!("global\n expose-experimental-directives\nlisten l\n bind <0>\n {line}");
        match site.check(&config) {
            Ok(_) => assert!(has_quic),
            Err(error) => assert!(!has_quic && error.contains("OpenSSL before 3.5"), "{error}"),
        }
    }
}

#[test]
fn a_client_gets_no_longer_records_than_it_requests() {
    /// Exceeds the nonce, the padding and the tag of a record.
    const OVERHEAD: usize = 100;

    on_both(|mut site| {
        issue(&site);
        site.write("page", "x".repeat(5000));
        site.start(
            "frontend f
                 bind <0> ssl crt a.test.pem
                 http-request return content-type text/plain file page",
        );
        let longest_record = |options: &[&str]| {
            let options = [options, &["-msg", "-ign_eof"]].concat();
            let output = s_client::run(site.at[0], &options, "GET / HTTP/1.0\r\n\r\n");
            let lengths = output.lines().filter_map(|line| line.strip_prefix("    17 03 03 "));
            let lengths = lengths.filter_map(|hex| usize::from_str_radix(&hex.replace(' ', ""), 16).ok());
            lengths.max().unwrap_or_else(|| panic!("{output}"))
        };
        for version in ["-tls1_2", "-tls1_3"] {
            assert!(longest_record(&[version]) > 5000, "{version}");
            let length = longest_record(&[version, "-maxfraglen", "1024"]);
            assert!((1024..1024 + OVERHEAD).contains(&length), "{version}: {length}");
        }
    });
}
