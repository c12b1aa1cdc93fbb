//! Unusual certificates of private CAs, which the TLS libraries judge differently.

use super::library::{issue, run};
use super::s_client;
use crate::support::compare::on_both;
use crate::support::site::Site;

/// Writes `root.crt`, and `client.pem` with a certificate from that root. Each has only the given extensions.
fn write_chain(site: &Site, of_root: &str, of_client: &str) {
    site.write("root.ext", of_root);
    site.write("client.ext", of_client);
    let request = "openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    run(
        site,
        &format!(
            "set -e
            {request} -subj /CN=root -keyout root.key -out root.csr
            openssl x509 -req -in root.csr -signkey root.key -extfile root.ext -out root.crt
            {request} -subj /CN=client -keyout client.pem -out client.csr
            openssl x509 -req -in client.csr -CA root.crt -CAkey root.key -extfile client.ext >>client.pem"
        ),
    );
}

const FRONTEND: &str = r#"frontend f
    bind <0> ssl crt a.test.pem verify required ca-file root.crt
    log stderr format raw local0
    error-log-format "refused with %[ssl_c_err]."
    http-request return status 200"#;

fn is_admitted(site: &Site) -> bool {
    let certificate = site.path("client.pem").display().to_string();
    let output = s_client::run(site.at[0], &["-quiet", "-cert", &certificate], "GET / HTTP/1.0\r\n\r\n");
    output.contains(" 200 OK")
}

#[test]
fn a_root_without_basic_constraints_needs_a_key_usage() {
    on_both(|mut site| {
        issue(&site);
        for (of_root, expected) in [
            ("keyUsage=keyCertSign", true),
            ("keyUsage=digitalSignature", false),
            ("subjectKeyIdentifier=hash", false),
            ("keyUsage=keyCertSign\nbasicConstraints=CA:FALSE", false),
            ("keyUsage=keyCertSign\nextendedKeyUsage=serverAuth", false),
        ] {
            write_chain(&site, of_root, "basicConstraints=CA:FALSE");
            site.start(FRONTEND);
            assert_eq!(is_admitted(&site), expected, "{of_root}");
        }
    });
}

#[test]
#[cfg(feature = "aws-lc")]
fn the_log_has_the_error_of_a_certificate_that_aws_lc_cannot_read() {
    let mut site = Site::new();
    issue(&site);
    write_chain(&site, "basicConstraints=CA:TRUE", "basicConstraints=CA:FALSE,pathlen:0");
    site.start(FRONTEND);
    assert!(!is_admitted(&site));
    // 41 is `X509_V_ERR_INVALID_EXTENSION`.
    lb_harness::wait::for_text("refused with 41.", || site.messages());
}
