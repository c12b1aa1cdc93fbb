//! Access rules that meet unusual but legal input, or one of lb's limits. Neither may turn into "no match".

use crate::support::client::get;
use crate::support::compare::{connect, on_both};
use crate::support::site::Site;
use lb_harness::wait;
use std::io::{Read, Write};
use std::net::TcpListener;

/// Returns the status of a request with one header.
fn status(site: &Site, name: &str, value: &str) -> u16 {
    get(site.at[0], "/", &[(name, value)]).status
}

#[test]
fn no_json_value_hides_another() {
    on_both(|mut site| {
        site.start(
            "frontend web
                 bind <0>
                 http-request deny if { req.fhdr(x),json_query($.role) -m sub admin }
                 http-request deny if { req.fhdr(x),json_query($.amount,int) -m int gt 100 }
                 http-request return",
        );
        assert_eq!(status(&site, "x", r#"{"a":{"role":"admin"},"role":"user","amount":1}"#), 200);
        for member in [r#""a":"\u0000""#, r#""a":["\ud800"]"#, r#""\udc00":1"#, r#""a":"\\""#, r#""a":[1,]"#]
        {
            assert_eq!(status(&site, "x", &format!(r#"{{{member},"role":"admin"}}"#)), 403, "{member}");
        }

        if site.is_lb() {
            let deep = format!(r#"{{"a":{}{},"role":"admin"}}"#, "[".repeat(5000), "]".repeat(5000));
            for document in [
                deep.as_str(),
                r#"{"role":"\u0000admin"}"#,
                r#"{"role":"\ud800\u0061dmin"}"#,
                r#"{"amount":99999999999999999999}"#,
            ] {
                assert_eq!(status(&site, "x", document), 403, "{document}");
            }
        }
    });
}

#[test]
fn a_quote_in_a_cookies_name_hides_no_other_cookie() {
    on_both(|mut site| {
        site.start(
            "frontend web
                 bind <0>
                 http-request deny if { req.cook(role) -m str admin }
                 http-request return",
        );
        for first in ["\"", "a\"b", "a\"b=c", "$a\""] {
            assert_eq!(status(&site, "cookie", &format!("{first}; role=admin")), 403, "{first}");
        }
        assert_eq!(status(&site, "cookie", "a=\"b; role=admin; c\""), 200);
    });
}

#[test]
fn a_protobuf_group_hides_no_field() {
    let mut site = Site::new();
    site.start(
        "frontend web
             bind <0>
             http-request deny if { req.fhdr(x),b64dec,protobuf(2,int32) -m int 7 }
             http-request return",
    );
    // Field 1 is a group that contains `2: 1`. Then follows `2: 7`.
    assert_eq!(status(&site, "x", "CxABDBAH"), 403);
    // The group contains `2: 7`. Then follows `2: 1`.
    assert_eq!(status(&site, "x", "CxAHDBAB"), 200);
}

#[test]
fn aes_accepts_a_long_nonce_and_key() {
    // 24 and 32 bytes.
    let nonce = "bm5u".repeat(8);
    let key = "a2tr".repeat(10) + "a2s=";
    on_both(|mut site| {
        site.start(&format!(
            "frontend web
                 bind <0>
                 http-request set-var(txn.secret) req.fhdr(x),aes_gcm_enc(128,{nonce},{key},txn.tag)
                 http-request deny if {{ var(txn.secret),aes_gcm_dec(128,{nonce},{key},txn.tag) -m str admin }}
                 http-request return"
        ));
        assert_eq!(status(&site, "x", "admin"), 403);
    });

    let short_key = format!(
        "frontend web
             bind <0>
             http-request set-var(txn.secret) req.fhdr(x),aes_gcm_enc(256,{nonce},a2tr,txn.tag)"
    );
    assert!(Site::new().check(&short_key).is_err_and(|text| text.contains("must have 32 bytes")));
}

#[test]
fn a_request_is_stored_in_any_number_of_stick_tables() {
    let mut config = "frontend origin
             bind <1>
             http-request return
         listen web
             bind <0>
             server s <1>\n"
        .to_owned();
    for number in 0..12 {
        config += &format!(" stick on src table t{number} if TRUE\n");
    }
    for number in 0..12 {
        config += &format!("backend t{number}\n stick-table type ip size 1\n");
    }
    let mut site = Site::new();
    site.start(&config);
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
    wait::for_value(12, || site.cli("show table").matches("used:1").count());
}

#[test]
fn an_optional_list_may_be_missing_but_not_unreadable() {
    let site = Site::new();
    for condition in ["src -f opt@FILE", "src,map_ip(opt@FILE) -m found"] {
        let config = format!(
            "frontend web
                 bind <0>
                 http-request deny if {{ {condition} }}"
        );
        site.check(&config.replace("FILE", "absent.lst")).unwrap();
        // Not even root can read a directory as a file.
        assert!(site.check(&config.replace("FILE", "/")).is_err(), "{condition}");
    }
}

/// Starts a TCP proxy with the content rules `rules`, whose server greets every client.
fn tcp_site(rules: &str) -> Site {
    let mut site = Site::new();
    let server = TcpListener::bind(site.at[1]).unwrap();
    lb_harness::spawn_detached(move || {
        for mut stream in server.incoming().flatten() {
            // The client may already have left.
            let _ = stream.write_all(b"+").and_then(|()| stream.read_to_end(&mut Vec::new()));
        }
    });
    site.start(&format!(
        "listen relay
             mode tcp
             bind <0>
             tcp-request inspect-delay 1m
             {rules}
             server s <1>"
    ));
    site
}

/// Returns whether a client that sends `bytes` reaches the server of a [`tcp_site`].
fn is_admitted(site: &Site, bytes: &[u8]) -> bool {
    let mut client = connect(site.at[0]);
    client.write_all(bytes).and_then(|()| client.read_exact(&mut [0])).is_ok()
}

/// Returns a ClientHello for `name`, after `padding` bytes in another extension, in records of `record_len` bytes.
fn client_hello(name: &str, padding: usize, record_len: usize) -> Vec<u8> {
    let vector = |bytes: &[u8]| [&u16::try_from(bytes.len()).unwrap().to_be_bytes()[..], bytes].concat();
    let host = [vec![0], vector(name.as_bytes())].concat();
    let extensions = [vec![0, 21], vector(&vec![0; padding]), vec![0, 0], vector(&vector(&host))].concat();
    // The version, the random bytes with an empty session ID, one cipher suite and no compression.
    let body = [vec![3, 3], vec![0; 33], vector(&[0x13, 1]), vec![1, 0], vector(&extensions)].concat();
    let message = [vec![1, 0], vector(&body)].concat();
    message.chunks(record_len).flat_map(|fragment| [vec![22, 3, 1], vector(fragment)].concat()).collect()
}

#[test]
fn a_client_hello_is_read_across_records() {
    let site = tcp_site(
        "tcp-request content reject if { req.ssl_sni -m str bad.test }
         tcp-request content reject unless { req.ssl_hello_type 1 } { req.ssl_ver 3.3 }",
    );
    for record_len in [1, 3, 60, 512, 16384] {
        assert!(is_admitted(&site, &client_hello("good.test", 1000, record_len)), "{record_len}");
        assert!(!is_admitted(&site, &client_hello("bad.test", 1000, record_len)), "{record_len}");
    }
}

#[test]
fn a_full_table_exempts_no_client_from_its_limits() {
    let site = Site::running(
        "frontend web
             bind <0>
             stick-table type ip size 1 nopurge store http_req_cnt,gpc0
             http-request set-src req.hdr(x)
             http-request track-sc0 src unless { path /inc /lookup }
             http-request return status 202 if { path /room } !{ sc0_tracked }
             http-request deny if { path /sc } { sc_http_req_cnt(0) gt 100 }
             http-request deny if { path /src /lookup } { src_http_req_cnt gt 100 }
             http-request deny if { path /table } { src,table_http_req_cnt(web) gt 100 }
             http-request deny if { path /inc } { src_inc_gpc0 gt 100 }
             http-request return
         frontend connections
             bind <1>
             tcp-request connection track-sc1 src table web
             http-request deny if { sc_http_req_cnt(1) gt 100 }
             http-request return",
    );
    let statuses = |client: &str| {
        let paths = ["/sc", "/src", "/table", "/inc", "/room", "/lookup", "/"];
        paths.map(|path| get(site.at[0], path, &[("x", client)]).status)
    };
    assert_eq!(statuses("192.0.2.1"), [200; 7]);
    assert_eq!(statuses("192.0.2.2"), [500, 500, 500, 500, 202, 200, 200]);
    assert_eq!(get(site.at[1], "/", &[]).status, 500);
    wait::for_text("could not be evaluated: the stick table is full", || site.messages());
}

#[test]
fn padding_evades_no_content_rule() {
    let site = tcp_site(
        "tcp-request content reject if { req.ssl_sni -m str bad.test }
         tcp-request content reject if { path_beg /admin }",
    );
    assert!(is_admitted(&site, &client_hello("good.test", 15_000, 16384)));
    for padding in [17_000, 30_000] {
        assert!(!is_admitted(&site, &client_hello("bad.test", padding, 16384)), "{padding}");
    }

    let long = "a".repeat(20_000);
    assert!(is_admitted(&site, b"GET / HTTP/1.1\r\n\r\n"));
    for head in [
        format!("GET /admin?{long} HTTP/1.1\r\n\r\n"),
        format!("GET /admin HTTP/1.1\r\na: {long}\r\n\r\n"),
        format!("GET /admin HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(150)),
    ] {
        assert!(!is_admitted(&site, head.as_bytes()), "{head:.30}");
    }
    // Other protocols may fill the buffer.
    assert!(is_admitted(&site, format!("SET key {long}").as_bytes()));
    assert!(is_admitted(&site, &[0; 20_000]));
}

#[test]
fn a_large_will_hides_no_mqtt_client() {
    let site = tcp_site(
        "tcp-request content reject if { req.payload(0,0),mqtt_field_value(connect,client_identifier) -m str b }
         tcp-request content accept",
    );
    // A CONNECT packet with a will of 20,000 bytes. Its remaining length is 20,018.
    let start = b"\x10\xb2\x9c\x01\0\x04MQTT\x04\x04\0\0\0\x01b\0\x01t\x4e\x20";
    assert!(!is_admitted(&site, &[&start[..], &[0; 20_000]].concat()));
}

#[test]
fn an_invalid_saved_state_returns_no_other_server_to_service() {
    on_both(|mut site| {
        site.write(
            "states",
            "1\n\
             3 b 1 one 127.0.0.1 0 1 300 1 0 1 0 0 0 0 0 0 - 80 - 0 0 - - 0\n\
             3 b 2 two 127.0.0.1 0 1 1 1 0 1 0 0 0 0 0 0 - 80 - 0 0 - - 0\n",
        );
        site.start(&format!(
            "global
                 server-state-file {}
             listen b
                 bind <0>
                 load-server-state-from-file global
                 server one 127.0.0.1:80
                 server two 127.0.0.1:80",
            site.path("states").display()
        ));
        assert_eq!(site.stat("b", "two", "status"), "MAINT");
    });
}

#[test]
fn a_peers_rate_counts_although_its_period_differs() {
    let mut first = Site::new();
    let mut second = Site::new();
    let peers = format!("peer a {}\n peer b {}", first.at[1], second.at[1]);
    let config = |name: &str, period: &str| {
        format!(
            "global
                 localpeer {name}
             peers mesh
                 {peers}
             frontend web
                 bind <0>
                 stick-table type ip size 10 expire 1d peers mesh store http_req_rate({period})
                 http-request track-sc0 src
                 http-request return"
        )
    };
    first.start(&config("a", "1h"));
    second.start(&config("b", "2h"));
    assert_eq!(get(first.at[0], "/", &[]).status, 200);
    wait::for_text("http_req_rate(7200000)=1", || second.cli("show table web"));
}

#[test]
fn an_action_on_a_nonexistent_sticky_counter_is_refused() {
    on_both(|site| {
        for action in ["sc-inc-gpc0(N)", "sc-inc-gpc(9,N)", "sc-add-gpc(9,N) 1", "sc-set-gpt0(N) 1"] {
            let config = format!(
                "frontend web
                     bind <0>
                     http-request {action}"
            );
            site.check(&config.replace('N', "2")).unwrap();
            let result = site.check(&config.replace('N', "3"));
            assert!(result.is_err_and(|text| text.contains("The max allowed ID is 2")), "{action}");
        }
    });
}

#[test]
fn a_prefix_does_not_make_another_list() {
    let mut site = Site::new();
    site.write("pages.map", "/a first\n");
    site.start(
        "frontend web
             bind <0>
             http-request set-map(file@pages.map) /a second if { path /write }
             http-request set-var(txn.optional) path,map(opt@pages.map)
             http-request set-var(txn.plain) path,map(pages.map)
             http-request set-var(txn.file) path,map(file@pages.map)
             http-request return status 200 hdr x %[var(txn.optional)],%[var(txn.plain)],%[var(txn.file)]",
    );
    get(site.at[0], "/write", &[]);
    assert_eq!(get(site.at[0], "/a", &[]).header("x"), Some("second,second,second"));
    assert_eq!(site.cli("add map pages.map /b third").trim(), "");
    assert_eq!(get(site.at[0], "/b", &[]).header("x"), Some("third,third,third"));
}
