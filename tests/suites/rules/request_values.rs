//! Values of a request that a rule and a server could read differently.

use crate::support::client::get;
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
