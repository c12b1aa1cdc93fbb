//! A CA's name constraints apply to the common name with every TLS library.

use crate::support::client::get;
use crate::support::compare::on_both;
use crate::support::pki::Ca;
use crate::support::site::Site;

const INSIDE: &str = "shop.partner.test";
const OUTSIDE: &str = "billing.corp.test";

/// Starts a proxy that connects to itself with TLS, and has `peer.pem` as the certificate of both ends.
fn start(site: &mut Site, server_options: &str, bind_options: &str) {
    site.start(&format!(
        "listen front
            bind <0>
            retries 0
            server back <1> ssl crt peer.pem no-ssl-reuse pool-max-conn 0 {server_options}
        frontend back
            bind <1> ssl {bind_options}
            http-request return status 200"
    ));
}

fn is_served(site: &Site) -> bool {
    get(site.at[0], "/", &[]).status == 200
}

#[test]
fn the_common_name_of_a_client_without_dns_names_is_constrained() {
    on_both(|mut site| {
        let ca = Ca::constrained(site.directory(), "ca.crt", "partner.test");
        site.write("list", "peer.pem [verify required ca-file ca.crt]\n");
        for (common_name, dns_name, is_admitted) in [
            (INSIDE, None, true),
            (OUTSIDE, None, false),
            (OUTSIDE, Some(INSIDE), true),
            (INSIDE, Some(OUTSIDE), false),
        ] {
            ca.issue_with_names("peer.pem", common_name, dns_name);
            for options in ["crt peer.pem verify required ca-file ca.crt", "crt-list list"] {
                start(&mut site, "verify none", options);
                assert_eq!(is_served(&site), is_admitted, "{common_name}, {dns_name:?}, {options}");
            }
        }
    });
}

#[test]
fn the_common_name_of_a_server_is_constrained_unless_an_alternative_name_matches() {
    let mut site = Site::new();
    let ca = Ca::constrained(site.directory(), "ca.crt", "partner.test");
    for (common_name, dns_name, host, is_admitted) in [
        (INSIDE, None, None, true),
        (OUTSIDE, None, None, false),
        (OUTSIDE, None, Some(OUTSIDE), false),
        (OUTSIDE, Some(INSIDE), None, true),
        (OUTSIDE, Some(INSIDE), Some(INSIDE), true),
        // HAProxy 3.2 admits this server, although only the forbidden name matches.
        (OUTSIDE, Some(INSIDE), Some(OUTSIDE), false),
    ] {
        ca.issue_with_names("peer.pem", common_name, dns_name);
        let verifyhost = host.map(|host| format!("verifyhost {host}")).unwrap_or_default();
        start(&mut site, &format!("verify required ca-file ca.crt {verifyhost}"), "crt peer.pem");
        assert_eq!(is_served(&site), is_admitted, "{common_name}, {dns_name:?}, {host:?}");
    }
}

#[test]
fn constraints_apply_after_a_runtime_change_of_the_ca_file() {
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.crt");
    let ca = Ca::constrained(site.directory(), "new.crt", "partner.test");
    let payload = std::fs::read_to_string(site.path("new.crt")).unwrap();
    for (common_name, is_admitted) in [(INSIDE, true), (OUTSIDE, false)] {
        ca.issue_with_names("peer.pem", common_name, None);
        start(&mut site, "verify none", "crt peer.pem verify required ca-file ca.crt");
        site.cli(&format!("set ssl ca-file ca.crt <<\n{payload}"));
        let response = site.cli("commit ssl ca-file ca.crt");
        assert!(response.contains("Success!"), "{response}");
        assert_eq!(is_served(&site), is_admitted, "{common_name}");
    }
}
