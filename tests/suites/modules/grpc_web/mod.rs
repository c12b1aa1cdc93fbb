//! `filter grpc-web`. lb-core's `embedding` suite tests the adapters for Pingora's code in general.

use crate::support::compare::{connect, exchange};
use crate::support::origin::Origin;
use crate::support::site::Site;
use crate::support::{client, message};
use std::process::Command;

#[test]
fn browser_client_calls_a_grpc_server() {
    let Some(node) = lb_harness::debian::GRPC_NODE.require() else { return };
    let site = Site::running(
        "listen api
             bind <0>
             http-request set-header accept-encoding gzip
             compression algo gzip
             filter compression
             filter grpc-web
             server grpc <1> proto h2",
    );

    let output = Command::new(node)
        .arg(concat!(env!("LB_ROOT"), "/tests/suites/modules/grpc_web/calls.cjs"))
        .args([1, 0].map(|index| site.at[index].to_string()))
        .output()
        .unwrap();
    let expected = "HELLO\ntrue\n7 no entry\na\nbb\nccc\n11 exhausted\n".repeat(2);
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        expected,
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn base64_is_decoded_across_padding_and_other_requests_pass() {
    let origin = Origin::start(|_| message::response(200, "", "plain"));
    let site =
        Site::running(&format!("listen api\n bind <0>\n filter grpc-web\n server s {}", origin.address));
    let post = |body: &str| {
        let head = "POST /call HTTP/1.1\r\nhost: a\r\ncontent-type: application/grpc-web-text+proto\r\ncontent-length:";
        exchange(&mut connect(site.at[0]), &format!("{head} {}\r\n\r\n{body}", body.len()))
    };

    assert!(post("YQ==YmM=ZGVm").contains(" 200 "));
    let request = &origin.requests("/call")[0];
    assert_eq!(
        (request.header("content-type"), &*request.text()),
        (Some("application/grpc+proto"), "abcdef")
    );

    for invalid in ["YWJj!!!!", "YWJjZ"] {
        assert!(post(invalid).contains(" 400 "), "{invalid}");
    }
    assert_eq!(client::get(site.at[0], "/", &[]).header("content-length"), Some("5"));

    let errors = site.check("listen t\n mode tcp\n bind <1>\n filter grpc-web").unwrap_err();
    assert!(errors.contains("needs 'mode http'"));
}
