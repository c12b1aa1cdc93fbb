//! Values that exceed an internal limit arrive whole, or fail the request.

use crate::support::compare::{connect, on_both, read_until};
use crate::support::{client::get, message::response, origin::Origin, site::Site};
use std::io::Write;
use std::net::TcpListener;

/// Returns a configuration whose server gets `X-Value` in each of `count` TLVs.
fn with_tlvs(count: u8) -> String {
    let options: Vec<_> = (0..count).map(|n| format!("set-proxy-v2-tlv-fmt(0xe{n}) %[var(txn.v)]")).collect();
    format!(
        "listen l
             bind <0>
             http-request set-var(txn.v) req.hdr(x-value)
             server s <1> send-proxy-v2 {}",
        options.join(" ")
    )
}

#[test]
fn a_long_tlv_arrives_whole() {
    on_both(|mut site| {
        site.start(&with_tlvs(1));
        let listener = TcpListener::bind(site.at[1]).unwrap();
        let value = "~".repeat(3000);
        let mut client = connect(site.at[0]);
        write!(client, "GET / HTTP/1.1\r\nhost: a\r\nx-value: {value}\r\n\r\n").unwrap();
        assert!(read_until(&mut listener.accept().unwrap().0, "GET /").contains(&value));
    });
}

#[test]
fn a_proxy_header_beyond_its_length_field_is_not_sent() {
    let site = Site::running(&with_tlvs(9));
    let _server = TcpListener::bind(site.at[1]).unwrap();
    assert_eq!(get(site.at[0], "/", &[("x-value", &"x".repeat(8000))]).status, 503);
}

#[test]
fn a_message_that_has_lost_an_edit_is_not_sent() {
    let value = "x".repeat(12_000);
    let headers = format!("x-value: {value}\n");
    let origin = Origin::start(move |_| response(200, &headers, ""));
    for ruleset in ["http-request", "http-response"] {
        // Each rule stores another copy of the value.
        let rules = format!("{ruleset} replace-header x-value (.*) \\1\n").repeat(100);
        let site = Site::running(&format!(
            "listen l
                 bind <0>
                 {rules}
                 server s {}",
            origin.address
        ));
        assert_eq!(get(site.at[0], "/", &[("x-value", &value)]).status, 500, "{ruleset}");
    }
}

#[test]
fn a_rewrite_fails_only_if_its_result_does_not_fit() {
    on_both(|mut site| {
        site.start(
            r"frontend web
                 bind <0>
                 http-request del-header x-unused
                 http-request replace-header x-value (.*) \1\1\1
                 http-request return status 200",
        );
        let unused = "u".repeat(8000);
        for (length, status) in [(4500, 200), (6000, 500)] {
            let value = "v".repeat(length);
            let headers = [("x-unused", unused.as_str()), ("x-value", value.as_str())];
            assert_eq!(get(site.at[0], "/", &headers).status, status, "{length}");
        }
    });
}
