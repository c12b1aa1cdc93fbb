//! `h1-case-adjust` in responses that pass no rule.

use crate::support::compare::{connect, exchange, on_newer};

#[test]
fn the_response_to_an_invalid_request_is_adjusted() {
    on_newer(|mut site| {
        site.write("400.http", "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n");
        site.start(
            "global
                h1-case-adjust content-length CONTENT-Length
            frontend builtin
                bind <0>
                option h1-case-adjust-bogus-client
            frontend custom
                bind <1>
                option h1-case-adjust-bogus-client
                errorfile 400 400.http",
        );
        for address in &site.at[..2] {
            let head = exchange(&mut connect(*address), "invalid\r\n\r\n");
            assert!(head.contains("\r\nCONTENT-Length: "), "{head}");
        }
    });
}
