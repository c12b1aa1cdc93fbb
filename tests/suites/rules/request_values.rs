//! Values of a request that a rule and a server could read differently.

use crate::support::client::{Connection, get};
use crate::support::site::Site;

#[test]
fn quotes_hide_no_forwarded_address() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request deny if { req.hdr_ip(x-client) 203.0.113.66 }
             http-request deny if { req.hdr(x-forwarded-for) -m str 203.0.113.66 }
             http-request return",
    );
    for name in ["x-client", "x-forwarded-for"] {
        let status = |value: &str| get(site.at[0], "/", &[(name, value)]).status;
        assert_eq!(status("\", 203.0.113.7"), 200, "{name}");
        assert_eq!(status("\", 203.0.113.66"), 403, "{name}");
        assert_eq!(status("\", 203.0.113.66, \""), 403, "{name}");
    }
}

#[test]
fn a_standard_method_must_be_in_upper_case() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request return
         frontend literal
             bind <1>
             option literal-rules
             http-request return",
    );
    for is_http2 in [false, true] {
        let status = |to, method: &str| {
            let mut client = Connection::open(to, is_http2, None).unwrap();
            client.request(method, "/", &[]).unwrap().status
        };
        let statuses = ["DELETE", "delete", "Patch", "purge"].map(|method| status(site.at[0], method));
        assert_eq!(statuses, [200, 400, 400, 200]);
        assert_eq!(status(site.at[1], "delete"), 200);
    }
}
