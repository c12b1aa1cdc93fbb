//! Sessions that a client or a health check must not resume.

use super::CLOSE_REQUEST;
use crate::support::client::Tls;
use crate::support::pki::Ca;
use crate::support::site::Site;
use lb_harness::wait;
use openssl::ssl::SslVersion;
use std::io::{Read, Write};

/// Returns the response's body on a new connection, which offers the client's last session.
fn visit(site: &Site, client: &Tls, version: SslVersion) -> String {
    let mut stream =
        client.handshake(site.at[0], |ssl| ssl.set_max_proto_version(Some(version)).unwrap()).unwrap();
    stream.write_all(CLOSE_REQUEST.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

/// The rules would not see the error of the verification again.
#[test]
fn a_session_with_an_ignored_error_is_not_resumed() {
    let mut site = Site::new();
    let ca = Ca::new(site.directory(), "ca.crt");
    ca.issue("site.test", 2);
    let member = ca.issue("member", 3);
    let revoked = ca.issue("revoked", 4);
    site.write("crl.pem", ca.crl(4));

    for (version, options) in
        [(SslVersion::TLS1_3, ""), (SslVersion::TLS1_2, ""), (SslVersion::TLS1_2, "no-tls-tickets")]
    {
        site.start(&format!(
            "frontend f
                bind <0> ssl crt site.test.pem ca-file ca.crt crl-file crl.pem verify required crt-ignore-err all {options}
                http-request return content-type text/plain lf-string %[ssl_fc_is_resumed]/%[ssl_c_err]"
        ));
        for (certificate, expected) in [(&member, ["0/0", "1/0"]), (&revoked, ["0/23", "0/23"])] {
            let client = Tls::new(Some(certificate.as_path()));
            assert_eq!([(); 2].map(|()| visit(&site, &client, version)), expected, "{version:?} {options}");
        }
    }
}

#[test]
fn renewed_tickets_do_not_extend_the_lifetime() {
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.crt").issue("site.test", 2);
    let config = |lifetime: u32| {
        format!(
            "global
                tune.ssl.lifetime {lifetime}
            frontend f
                bind <0> ssl crt site.test.pem
                http-request return content-type text/plain lf-string %[ssl_fc_is_resumed]"
        )
    };

    site.start(&config(600));
    let client = Tls::new(None);
    assert_eq!([(); 3].map(|()| visit(&site, &client, SslVersion::TLS1_3)), ["0", "1", "1"]);

    site.start(&config(2));
    let client = Tls::new(None);
    assert_eq!(visit(&site, &client, SslVersion::TLS1_3), "0");
    wait::until("another full handshake", || visit(&site, &client, SslVersion::TLS1_3) == "0");
}

/// Each resumed check would get a new ticket, and none would see that the certificate has expired.
#[test]
fn a_health_check_does_not_resume_a_session() {
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.crt").issue("site.test", 2);
    site.start(
        "frontend f
            bind <0> ssl crt site.test.pem
            http-request set-var(proc.resumed) str(resumed) if { ssl_fc_is_resumed }
            http-request set-var(proc.checks) var(proc.checks,0),add(1)
            http-request set-var(proc.progress) str(enough) if { var(proc.checks) -m int ge 5 }
            http-request return status 200
        backend b
            option httpchk
            server s <0> ssl verify none check inter 50",
    );
    wait::until("five checks", || site.cli("get var proc.progress").contains("<enough>"));
    assert!(!site.cli("get var proc.resumed").contains("<resumed>"));
}
