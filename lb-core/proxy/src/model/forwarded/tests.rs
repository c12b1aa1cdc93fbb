//! Compares parsing and generation of `Forwarded` with recorded HAProxy results.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use crate::model::rule::Verdict;
use crate::testing::{exchange, http_frontend};

#[test]
fn headers_are_read_as_haproxy_reads_them() {
    let value = |converter: &str| format!("%[req.fhdr(x),{converter}]");
    let fields = ["is_valid", "field(proto)", "field(host)", "field(for)", "field(by)"];
    let line = |names: &[String]| names.join("|");
    let header = line(&fields.map(|name| value(&format!("rfc7239_{name}"))));
    let node =
        line(&["n2nn", "n2np", "n2nn,add(1)", "n2np,add(1)"].map(|name| value(&format!("rfc7239_{name}"))));
    let frontend = http_frontend(&format!(
        " http-request return status 200 content-type a/b lf-string \"{header}\" if {{ path /f }}\n \
         http-request return status 200 content-type a/b lf-string \"{node}\""
    ));
    let mut wrong = Vec::new();
    for line in include_str!("testdata/recorded-3.2.26.tsv").lines().skip(1) {
        let (path, rest) = line.split_once('\t').unwrap();
        let (header, expected) = rest.rsplit_once('\t').unwrap();
        let head = format!("GET /{path} HTTP/1.1\r\nx:{header}\r\n\r\n");
        let mut exchange = exchange(frontend.clone(), head.as_bytes());
        let Verdict::Reply(reply) = frontend.rules.http_request.run(&mut exchange) else { panic!("{line}") };
        let found = String::from_utf8_lossy(&reply.message.body).into_owned();
        if found != expected {
            wrong.push(format!("{line} but {found}"));
        }
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn headers_are_written_as_haproxy_writes_them() {
    for (words, request, expected) in [
        ("", "", "proto=http;for=127.0.0.1"),
        ("host", "", "host=\"\""),
        ("host", "host: e.x:80", "host=\"e.x:80\""),
        // HAProxy 3.2 treats a host name with a hyphen as invalid, and sends an empty `host` parameter.
        ("host", "host: my-site.com", "host=\"\""),
        ("by", "", "by=127.0.0.1"),
        ("for for_port by by_port", "", "by=\"127.0.0.1:80\";for=\"127.0.0.1:1234\""),
        ("for for_port host proto", "host: a", "proto=http;host=\"a\";for=\"127.0.0.1:1234\""),
        ("host host-expr str(zz)", "", "host=\"zz\""),
        ("for-expr req.fhdr(v)", "", "for=unknown"),
        ("for-expr req.fhdr(v)", "v: 1.2.3.4", "for=1.2.3.4"),
        ("for-expr req.fhdr(v)", "v: ::1", "for=unknown"),
        ("for-expr req.fhdr(v)", "v: [::1]", "for=\"[::1]\""),
        ("for-expr req.fhdr(v)", "v: unknown", "for=unknown"),
        ("for-expr req.fhdr(v)", "v: 1.2.3.4:80", "for=unknown"),
        ("for-expr req.fhdr(v)", "v: 1.2.3", "for=_1.2.3"),
        ("for-expr req.fhdr(v)", "v: _", "for=__"),
        ("for-expr req.fhdr(v)", "v: _x", "for=_x"),
        ("for-expr req.fhdr(v)", "v: a\"b", "for=unknown"),
        ("for-expr ipv6(::1)", "", "for=\"[::1]\""),
        ("for-expr int(7)", "", "for=_7"),
        ("by-expr str(a) by_port-expr req.fhdr(p)", "", "by=\"_a\""),
        ("by-expr str(a) by_port-expr req.fhdr(p)", "p: 080", "by=\"_a:080\""),
        ("by-expr str(a) by_port-expr req.fhdr(p)", "p: 0", "by=\"_a:_0\""),
        ("by-expr str(a) by_port-expr req.fhdr(p)", "p: 65536", "by=\"_a:_65536\""),
        ("by-expr str(a) by_port-expr req.fhdr(p)", "p: _y", "by=\"_a:_y\""),
        ("by-expr str(a) by_port-expr req.fhdr(p)", "p: +5", "by=\"_a\""),
        ("by by_port-expr int(5)", "", "by=\"127.0.0.1:5\""),
    ] {
        let frontend = http_frontend(&format!(" option forwarded {words}\n server s 127.0.0.1:1"));
        let backend = frontend.default_backend.get().unwrap();
        let exchange = exchange(frontend.clone(), format!("GET / HTTP/1.1\r\n{request}\r\n\r\n").as_bytes());
        let mut value = Vec::new();
        backend.forwarded.as_ref().unwrap().write(&exchange, &mut value);
        assert_eq!(String::from_utf8_lossy(&value), expected, "{words} {request}");
    }
}
