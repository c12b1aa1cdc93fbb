//! A server's common name identifies it only if its certificate has no alternative names.

use crate::support::client::get;
use crate::support::pki::Ca;
use crate::support::site::Site;

const BILLING: &str = "billing.corp.test";

/// HAProxy 3.2 accepts the common name beside other names, and 3.5 does not.
#[test]
fn a_common_name_does_not_count_beside_alternative_names() {
    let mut site = Site::new();
    let ca = Ca::new(site.directory(), "ca.crt");
    for (common_name, dns_name, status) in [
        (BILLING, None, 200),
        ("Billing service", Some(BILLING), 200),
        (BILLING, Some("wiki.corp.test"), 503),
        // The TLS libraries leave a partial wildcard to lb's own matching.
        ("b*.corp.test", None, 200),
        ("b*.corp.test", Some("wiki.corp.test"), 503),
    ] {
        ca.issue_with_names("server.pem", common_name, dns_name);
        site.start(&format!(
            "listen with_sni
                bind <0>
                retries 0
                server s <2> ssl verify required ca-file ca.crt sni str({BILLING})
            listen with_verifyhost
                bind <1>
                retries 0
                server s <2> ssl verify required ca-file ca.crt verifyhost {BILLING}
            frontend back
                bind <2> ssl crt server.pem
                http-request return status 200"
        ));
        for at in [site.at[0], site.at[1]] {
            assert_eq!(get(at, "/", &[]).status, status, "{common_name}, {dns_name:?}");
        }
    }
}
