//! Tests that compare expression values with results recorded from HAProxy.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use crate::base::peeked::Peeked;
use crate::base::sample::Sample;
use crate::model::rule::Verdict;
use crate::model::sample::VarKey;
use crate::testing::{exchange, frontend, http_frontend};
use lb_wire::net::Buffer;

const RECORD: &str = include_str!("testdata/expressions-3.2.26.tsv");

const REQUEST: &[u8] = b"GET /a/b.html?u=1&v=two%20x&u=2&w&=z&e= HTTP/1.1\r\n\
    Host: Example.COM:8080\r\nX-List: a, b,,c\r\nX-List: d\r\nX-Quote: \"q,r\", s\r\nX-Empty:\r\nX-Num: 42abc\r\n\
    X-Neg: -7\r\nX-Ip: 10.1.2.3, 192.168.0.1:80, [2001:db8::1]:443, 2001:db8::2\r\n\
    X-Mixed: Hello World%20+x\r\nCookie: a=1; b=two; a=3; JSESSIONID=s1~abc\r\nCookie: c=\"quo ted\"; d=\r\n\
    User-Agent: curl/8\r\nAuthorization: Basic YWxpY2U6c2VjcmV0\r\nX-Json: a\"b\\c/d\te<\xe9>\r\nX-B64: aGVsbG8=\r\n\
    X-Csv: one,two;three||four\r\nX-Date: 1700000000\r\nContent-Length: 0\r\n\r\n";

/// Returns the text that `%[expr]` renders in a response body. `option literal-rules` selects HAProxy's reading of JSON.
fn evaluate(expr: &str) -> Vec<u8> {
    let escaped = expr.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
    let frontend = http_frontend(&format!(
        " option literal-rules
          http-request return status 200 content-type text/plain lf-string \"<%[{escaped}]>\""
    ));
    let mut exchange = exchange(frontend.clone(), REQUEST);
    match frontend.rules.http_request.run(&mut exchange) {
        Verdict::Reply(reply) => reply.message.body.to_vec(),
        other => panic!("{expr}: {other:?}"),
    }
}

fn unescape(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        if *first == b'\\' {
            let digits = std::str::from_utf8(&tail[1..3]).unwrap();
            out.push(u8::from_str_radix(digits, 16).unwrap());
            rest = &tail[3..];
        } else {
            out.push(*first);
            rest = tail;
        }
    }
    out
}

#[test]
fn values_match_haproxy() {
    let mut wrong = Vec::new();
    for line in RECORD.lines().filter(|line| !line.starts_with('#')) {
        let (expr, expected) = line.split_once('\t').unwrap();
        let expected = [b"<", unescape(expected).as_slice(), b">"].concat();
        let found = std::panic::catch_unwind(|| evaluate(expr)).unwrap_or_else(|_| b"panicked".to_vec());
        if found != expected {
            wrong.push(format!(
                "{expr}: {} instead of {}",
                String::from_utf8_lossy(&found),
                String::from_utf8_lossy(&expected)
            ));
        }
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn ungrpc_skips_compressed_messages() {
    for (messages, expected) in [
        ("0100000002082a", "<>"),
        ("0100000002082a00000000020807", "<7>"),
        ("0200000002082a00000000020807", "<>"),
    ] {
        assert_eq!(evaluate(&format!("bin({messages}),ungrpc(1,uint32)")), expected.as_bytes());
    }
}

#[test]
fn tr_replaces_and_deletes() {
    assert_eq!(evaluate("str(a-b_cd),tr(a-d,XY)"), b"<X-Y_YY>");
    assert_eq!(evaluate("str(a-b_cd),tr(-,+)"), b"<a+b_cd>");
    assert_eq!(evaluate("str(a-b_cd),tr(-c,a-c,.)"), b"<a.b.c.>");
    assert_eq!(evaluate("str(a-b_cd),tr(-d,b-c)"), b"<a-_d>");
    assert_eq!(evaluate("str(a-b_cd),tr(-dc,b-c)"), b"<bc>");
}

#[test]
fn be_sort_needs_whole_elements() {
    assert_eq!(evaluate("bin(020001ff0100),be_sort(2),hex"), b"<010001FF0200>");
    assert_eq!(evaluate("bin(020001ff0100),be_sort(1),hex"), b"<0000010102FF>");
    assert_eq!(evaluate("bin(020001ff0100),be_sort(4),hex"), b"<>");
}

#[test]
fn curve2name_translates_known_groups() {
    assert_eq!(evaluate("str(p-256),curve2name(ANSI)"), b"<prime256v1>");
    assert_eq!(evaluate("str(SECP521R1),curve2name(nist)"), b"<P-521>");
    assert_eq!(evaluate("int(41),curve2name(iana)"), b"<curveSM2>");
    assert_eq!(evaluate("int(4588),curve2name(iana)"), b"<X25519MLKEM768>");
    assert_eq!(evaluate("int(30),curve2name(nist)"), b"<30>");
    assert_eq!(evaluate("str(other),curve2name(iana)"), b"<other>");
}

#[test]
fn parts_of_a_token_are_decoded() {
    let token = "eyJhbGciOiJub25lIn0.eyJhIjpbMSwyXX0.";
    assert_eq!(evaluate(&format!("str({token}),jwt_header_query")), br#"<{"alg":"none"}>"#);
    assert_eq!(evaluate(&format!("str({token}),jwt_payload_query")), br#"<{"a":[1,2]}>"#);
    assert_eq!(evaluate(&format!("str({token}),jwt_payload_query('$.a')")), b"<[1,2]>");
}

#[test]
fn fetches_read_the_state_of_other_proxies() {
    let text = "
        defaults
            mode http
            timeout client 1s
            timeout server 1s
            timeout connect 1s
        frontend f
            bind 127.0.0.1:80
            http-request return content-type a/b lf-string \"%[nbsrv(b)] %[str(b),nbsrv] %[srv_is_up(b/s1)] \
                %[be_conn(b)] %[queue(b)] %[avg_queue(b)] %[connslots(b)] %[srv_iweight(b/s2)] %[fe_conn] \
                %[str(x),fe_exists]\"
        backend b
            server s1 127.0.0.1:1 maxconn 5 maxqueue 7
            server s2 127.0.0.1:2 weight 3 disabled
";
    let frontend = frontend(text).unwrap();
    let Verdict::Reply(reply) = frontend.rules.http_request.run(&mut exchange(frontend.clone(), REQUEST))
    else {
        panic!("no reply");
    };
    assert_eq!(String::from_utf8_lossy(&reply.message.body), "1 1 1 0 0 0 12 3 0 0");
}

#[test]
fn unavailable_fetches_and_bad_arguments_are_rejected() {
    for (lines, reason) in [
        (" http-request set-header x %[status]", "not available here"),
        (" http-request set-header x %[str(a),add(x)]", "invalid arg"),
        (" log-format %[path]\n log stdout local0", "not available here"),
    ] {
        let text = format!("listen f\n mode http\n bind 127.0.0.1:80\n{lines}\n");
        let diagnostics = frontend(&text).expect_err(lines);
        assert!(
            diagnostics.iter().any(|finding| finding.message.contains(reason)),
            "{lines}: {diagnostics:#?}"
        );
    }
}

/// Evaluates fetches on many variants of a request, and compares the results with those recorded from HAProxy
/// 3.2.
#[test]
fn requests_are_read_as_haproxy_reads_them() {
    let mut wrong = Vec::new();
    for line in include_str!("testdata/requests-3.2.26.tsv").lines().skip(1) {
        let [request, expr, expected] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let frontend = frontend(&format!(
            "userlist u
                group g users u
                user u insecure-password p
            defaults
                mode http
                timeout client 2s
                timeout server 2s
                timeout connect 2s
            listen f
                bind 127.0.0.1:80
                http-request set-var(txn.bin) bin(00ff)
                http-request return status 200 content-type text/plain lf-string \"%[{expr}]\"\n"
        ))
        .unwrap();
        let mut exchange = exchange(frontend.clone(), request.replace("\\r\\n", "\r\n").as_bytes());
        let Verdict::Reply(reply) = frontend.rules.http_request.run(&mut exchange) else { panic!("{line}") };
        let found = String::from_utf8_lossy(&reply.message.body).into_owned();
        if found != expected {
            wrong.push(format!("{line} but {found}"));
        }
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

/// Evaluates fetches on the first bytes of a `mode tcp` connection, and compares the results with HAProxy
/// 3.2's. An expected result of `None` means that the fetch yields no value.
#[test]
fn first_bytes_are_read_as_haproxy_reads_them() {
    let rdp = b"\x03\0\0\x2a\x25\xe0\0\0\0\0\0Cookie: mstshash=user\r\n\x01\0";
    for (bytes, expr, expected) in [
        (&b"x"[..], "req.rdp_cookie_cnt", None),
        (&[b'x'; 18], "req.rdp_cookie_cnt", None),
        (&[b'x'; 19], "req.rdp_cookie_cnt", Some("0")),
        (rdp, "req.rdp_cookie_cnt", Some("1")),
        (&rdp[..30], "req.rdp_cookie_cnt", None),
        (rdp, "req.rdp_cookie", Some("user")),
        (b"x", "req.payload(1,2)", None),
        (b"\x05abcdefgh", "req.payload(1,2)", Some("ab")),
        (b"\x05abcdefgh", "req.payload_lv(0,1)", Some("abcde")),
        (b"\x09abcdefgh", "req.payload_lv(0,1)", None),
        (b"\x05abcdefgh", "req.len", Some("9")),
    ] {
        let text = format!(
            "listen f
                mode tcp
                bind 127.0.0.1:80
                tcp-request inspect-delay 1s
                tcp-request content set-var(txn.v) {expr}\n"
        );
        let frontend = frontend(&text).unwrap();
        let mut exchange = exchange(frontend.clone(), b"");
        let mut buffer = Buffer::new(64);
        buffer.fill(bytes);
        let mut peeked = Peeked::new(buffer);
        peeked.last = true;
        exchange.peeked = Some(Box::new(peeked));
        frontend.rules.tcp_request_content.run(&mut exchange);
        let found = exchange.var(VarKey::parse("txn.v").unwrap()).map(Sample::into_bytes);
        assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{expr} of {}", bytes.escape_ascii());
    }
}
