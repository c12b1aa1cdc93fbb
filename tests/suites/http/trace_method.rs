//! A TRACE request may have no body, which some servers would read as another request.

use crate::support::client::Connection;
use crate::support::site::Site;

#[test]
fn a_body_is_refused_unless_the_frontend_accepts_violations() {
    let site = Site::running(
        "frontend strict
             bind <0>
             http-request return status 200
         frontend lenient
             bind <1>
             option accept-unsafe-violations-in-http-request
             http-request return status 200",
    );
    let status = |port: usize, is_http2: bool, body: &str| {
        let mut client = Connection::open(site.at[port], is_http2, None).unwrap();
        client.send("TRACE", "/", &[], body).unwrap().status
    };
    for is_http2 in [false, true] {
        assert_eq!(status(0, is_http2, ""), 200);
        assert_eq!(status(0, is_http2, "x"), 400);
        assert_eq!(status(1, is_http2, "x"), 200);
    }
}
