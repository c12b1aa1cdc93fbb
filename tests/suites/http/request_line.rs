//! Request lines that rules produce from a client's text.

use crate::support::client::Connection;
use crate::support::compare::{GET, connect, exchange, on_newer, read_until_closed};
use crate::support::message::response;
use crate::support::origin::Origin;
use crate::support::site::Site;

#[test]
fn a_server_receives_a_rewritten_target_encoded() {
    let origin = Origin::start(|_| response(200, "", "ok"));
    for (engine, protocol) in [("native", "h1"), ("native", "h2"), ("pingora", "h1")] {
        let site = Site::with_engine(
            engine,
            &format!(
                "listen web
                    bind <0>
                    http-request set-path /{engine}-{protocol}%[path,url_dec] if {{ path_beg /path }}
                    http-request set-query q=%[req.fhdr(x-text)] if {{ path /query }}
                    http-request set-pathq /pathq/%[req.fhdr(x-text)] if {{ path /both }}
                    http-request replace-path /replace /replaced/%[req.fhdr(x-text)]
                    http-request set-uri /uri/%[req.fhdr(x-text)] if {{ path /whole }}
                    server app {} proto {protocol}",
                origin.address
            ),
        );
        for is_http2 in [false, true] {
            let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
            for (target, sent) in [
                ("/path/a%20b%09c", "/path/a%20b%09c"),
                ("/query", "/query?q=a%20b"),
                ("/both", "/pathq/a%20b"),
                ("/replace", "/replaced/a%20b"),
                ("/whole", "/uri/a%20b"),
            ] {
                let before = origin.requests(sent).len();
                assert_eq!(client.get(target, &[("x-text", "a b")]).unwrap().status, 200);
                assert_eq!(origin.requests(sent).len(), before + 1, "{engine} {protocol} {target}");
            }
        }
    }
}

#[test]
fn rules_see_a_decoded_path_with_its_spaces() {
    let site = Site::running(
        "frontend web
            bind <0>
            http-request set-path %[path,url_dec]
            http-request deny if { path_beg '/private files' }
            http-request return status 200",
    );
    let mut client = Connection::open(site.at[0], false, None).unwrap();
    assert_eq!(client.get("/private%20files/a", &[]).unwrap().status, 403);
}

#[test]
fn a_rewritten_method_must_be_a_token() {
    let origin = Origin::start(|_| response(200, "", "ok"));
    let site = Site::running(&format!(
        "listen web
            bind <0>
            http-request set-method %[req.fhdr(x-method)]
            server app {}",
        origin.address
    ));
    for (method, status) in [("PURGE", 200), ("", 200), ("GET /admin", 500)] {
        let mut client = Connection::open(site.at[0], false, None).unwrap();
        assert_eq!(client.get("/", &[("x-method", method)]).unwrap().status, status, "{method}");
    }
    assert!(origin.requests("/admin").is_empty());
}

#[test]
fn a_get_that_became_a_head_does_not_look_like_an_empty_resource() {
    let origin = Origin::start(|_| b"HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n".to_vec());
    on_newer(|mut site| {
        site.start(&format!(
            "listen web
                bind <0>
                http-request set-method HEAD
                server app {}",
            origin.address
        ));
        let mut client = connect(site.at[0]);
        let head = exchange(&mut client, GET);
        assert!(head.contains("content-length: 7\r\n") && head.contains("connection: close\r\n"), "{head}");
        assert!(read_until_closed(&mut client).is_empty());
    });
}
