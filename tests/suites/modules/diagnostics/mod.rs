//! Fetches and converters for troubleshooting, `healthcheck` sections and the JWT settings.

mod accounting;
mod jwt_algorithms;
mod samples;

use crate::support::client::{Connection, Tls, get};
use crate::support::compare::{Collector, GET, connect, exchange, on_both, on_newer};
use crate::support::{message::response, origin::Origin, site::Site};
use lb_harness::debian::Tool;
use lb_harness::wait;
use std::process::Command;

#[test]
fn when_and_last_entity_explain_failures() {
    on_both(|mut site| {
        let collector = Collector::on(site.at[1]);
        let origin = Origin::start(|_| response(404, "", ""));
        site.start(&format!(
            "listen l
                 bind <0>
                 log <1> format raw local0
                 acl head capture.req.method HEAD
                 log-format \"%[last_entity,field(2,:),when(error)] %[str(f),when(forwarded)] %[str(p),when(!processed)] %[str(a),when(!acl,head)] %ST %[server_status]\"
                 http-request deny if {{ path /no }}
                 http-response set-status 200
                 server s {}",
            origin.address
        ));

        get(site.at[0], "/", &[]);
        assert_eq!(collector.next(), "- f - a 200 404");
        get(site.at[0], "/no", &[]);
        assert_eq!(collector.next(), "14 - p a 403 0");
    });
}

#[test]
fn a_refused_connection_counts_as_forwarded() {
    on_both(|mut site| {
        site.start(
            "listen l
                 bind <0>
                 retries 0
                 http-after-response set-header x %[str(f),when(forwarded)]%[str(p),when(processed)]
                 server s <1>",
        );
        assert_eq!(get(site.at[0], "/", &[]).header("x"), Some("fp"));
    });
}

#[test]
fn a_rejected_request_has_no_server_status() {
    on_both(|mut site| {
        let collector = Collector::on(site.at[1]);
        site.start(
            "frontend site
                bind <0>
                log <1> format raw local0
                log-format status=%[server_status]
                http-request reject",
        );
        let mut client = std::net::TcpStream::connect(site.at[0]).unwrap();
        std::io::Write::write_all(&mut client, b"GET / HTTP/1.0\r\n\r\n").unwrap();
        assert_eq!(collector.next(), "status=-");
    });
}

#[test]
fn converters_fill_capture_slots_and_write_debug_messages() {
    on_both(|mut site| {
        let collector = Collector::on(site.at[1]);
        site.start(
            "frontend f
                 bind <0>
                 log <1> format raw local0
                 log-format \"%hr %[capture.req.hdr(1)]\"
                 declare capture request len 9
                 declare capture request len 3
                 http-request set-var(txn.a) path,capture-req(1),debug(seen)
                 http-request deny",
        );
        get(site.at[0], "/abcd", &[]);
        assert_eq!(collector.next(), "{|/ab} /ab");
        assert!(site.cli("show events buf0").contains("[debug] seen: type=str </abcd>"));
    });
}

#[test]
fn stream_ids_are_reported_for_both_sides() {
    on_both(|mut site| {
        let collector = Collector::on(site.at[1]);
        site.start(
            "listen l
                 bind <0>
                 log <1> format raw local0
                 http-reuse always
                 http-response set-var-fmt(txn.ids) \"%[fs.id] %[bs.id] %[fs.aborted] %[bs.aborted]\"
                 log-format %[var(txn.ids)]
                 server s <2> proto h2
             frontend o
                 bind <2> proto h2
                 http-request return",
        );

        get(site.at[0], "/", &[]);
        assert_eq!(collector.next(), "0 1 0 0");
        let mut client = Connection::open(site.at[0], true, None).unwrap();
        for expected in ["1 3 0 0", "3 5 0 0"] {
            client.get("/", &[]).unwrap();
            assert_eq!(collector.next(), expected);
        }
    });
}

#[test]
fn aborted_exchanges_report_the_waiting_rule_and_reset_code() {
    let mut site = Site::new();
    let collector = Collector::on(site.at[1]);
    site.start(
        "listen l
             bind <0>
             log <1> format raw local0
             log-format \"%[waiting_entity] %[bs.rst_code] %[bs.aborted] %[term_events]\"
             http-request wait-for-body time 10ms
             retries 0
             server s <2> proto h2
         frontend o
             bind <2> proto h2
             http-request reject",
    );

    exchange(&mut connect(site.at[0]), "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\n");
    assert_eq!(collector.next(), "haproxy.cfg:13 - 0 {-,-,-,s7,-,-,-}");
    get(site.at[0], "/", &[]);
    assert_eq!(collector.next(), "- 11 1 {-,-,-,S3,-,-,-}");
}

#[test]
fn byte_counters_show_the_effect_of_compression() {
    on_newer(|mut site| {
        let collector = Collector::on(site.at[1]);
        let origin = Origin::start(|_| response(200, "content-type: text/plain\n", &"a".repeat(10_000)));
        site.start(&format!(
            "listen l
                 bind <0>
                 log <1> format raw local0
                 compression algo gzip
                 server s {}
                 log-format \"%[req.bytes_in] %[req.bytes_out] %[res.bytes_in] %[res.bytes_out]\"",
            origin.address
        ));
        get(site.at[0], "/", &[("accept-encoding", "gzip")]);
        let counts: Vec<u64> = collector.next().split(' ').map(|count| count.parse().unwrap()).collect();
        assert!(counts[0] > 0 && counts[1] > 0 && counts[2] > 10_000 && counts[3] < 1000, "{counts:?}");
    });
}

#[test]
fn variables_are_dumped_by_scope_and_prefix() {
    on_newer(|mut site| {
        site.start(
            "frontend f
                 bind <0>
                 http-request set-var(txn.text) hdr(x)
                 http-request set-var(sess.n) int(3)
                 http-request set-var(txn.bytes) bin(00ff)
                 http-request return hdr a %[dump_all_vars(txn,te)] hdr b %[dump_all_vars(txn,b)] hdr c %[dump_all_vars(sess)]",
        );
        let answer = get(site.at[0], "/", &[("x", "a\"b")]);
        let dumps = ["a", "b", "c"].map(|name| answer.header(name).unwrap());
        // lb follows the manual, from which HAProxy 3.4.7 differs.
        let bytes = if site.is_lb() { "txn.bytes=x00ff" } else { "txn.bytes=00FF" };
        assert_eq!(dumps, [r#"txn.text="a\"b""#, bytes, "sess.n=3"]);
    });
}

#[test]
fn certificate_policies_can_grant_access() {
    let Some(openssl) = (Tool { program: "openssl", package: "openssl" }).require() else { return };
    let mut site = Site::new();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -keyout k -out c \
                   -addext certificatePolicies=0.4.0.1862.1.4,2.999.1";
    let output =
        Command::new(openssl).args(request.split_whitespace()).current_dir(site.directory()).output();
    assert!(output.unwrap().status.success());
    site.write("a.pem", ["c", "k"].map(|name| std::fs::read(site.path(name)).unwrap()).concat());

    site.start(
        "frontend f
             bind <0> ssl crt a.pem ca-file c verify optional
             http-request deny if { ssl_c_policies(2.999) -m found } || !{ ssl_c_policies(2.999.1) -m found }
             http-request return hdr all %[ssl_c_policies]",
    );

    let pem = site.path("a.pem");
    let head = |pem| exchange(&mut Tls::new(pem).handshake(site.at[0], |_| ()).unwrap(), GET);
    assert!(head(Some(&pem)).contains("all: 0.4.0.1862.1.4, 2.999.1\r\n"));
    assert!(head(None).starts_with("HTTP/1.1 403"));
}

#[test]
fn servers_use_their_own_healthcheck_section() {
    on_newer(|mut site| {
        let origin = Origin::start(|request| {
            response(if request.header("x-good").is_some() { 200 } else { 500 }, "", "")
        });
        let config = |header: &str| {
            let at = origin.address;
            format!(
                "backend b
                     option httpchk
                     timeout check 20s
                     default-server check inter 50ms fall 1 rise 1
                     server usual {at}
                     server own {at} healthcheck h
                 healthcheck h
                     type httpchk
                     http-check send hdr {header} 1
                     http-check expect status 200"
            )
        };

        site.start(&config("x-good"));
        wait::until("the backend's check", || site.stat("b", "usual", "status") == "DOWN");
        wait::until("the section's check", || site.stat("b", "own", "check_status") == "L7OK");

        site.reload(&config("x-other"));
        wait::until("the changed check", || site.stat("b", "own", "status") == "DOWN");
        assert!(site.check("backend b\n server s <0> check healthcheck nowhere").is_err());
    });
}

#[test]
fn unsigned_and_disallowed_tokens_are_rejected() {
    // `{"alg":"dir","enc":"A128GCM"}` around the text `secret`, with the key 0123456789abcdef.
    let encrypted = {
        use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
        let header = BASE64.encode(r#"{"alg":"dir","enc":"A128GCM"}"#);
        let mut tag = [0; 16];
        let cipher = openssl::symm::Cipher::aes_128_gcm();
        let content = openssl::symm::encrypt_aead(
            cipher,
            b"0123456789abcdef",
            Some(&[1; 12]),
            header.as_bytes(),
            b"secret",
            &mut tag,
        );
        format!(
            "{header}..{}.{}.{}",
            BASE64.encode([1; 12]),
            BASE64.encode(content.unwrap()),
            BASE64.encode(tag)
        )
    };

    on_newer(|mut site| {
        for (settings, expected) in [
            ("", "-2 secret."),
            ("jwt.allow_none_alg\n jwt.decrypt_alg_list ALL:!dir", "1 ."),
            ("jwt.decrypt_enc_list A256GCM", "-2 ."),
            ("jwt.decrypt_alg_list dir\n jwt.decrypt_enc_list A128GCM:A256GCM", "-2 secret."),
        ] {
            site.start(&format!(
                "global\n {settings}\nfrontend f\n bind <0>\n http-request set-var(txn.alg) str(none)\n http-request return hdr x \
                 \"%[str(e30.e30.),jwt_verify(txn.alg,txn.alg)] %[hdr(x),jwt_decrypt_secret(MDEyMzQ1Njc4OWFiY2RlZg==)].\""
            ));
            assert_eq!(get(site.at[0], "/", &[("x", &encrypted)]).header("x"), Some(expected), "{settings}");
        }
    });
}

#[test]
fn acl_that_depends_on_itself_through_when_is_refused() {
    let config = "frontend f\n bind <0>\n acl a path,when(acl,a) -m found\n http-request deny if a";
    assert!(Site::new().check(config).unwrap_err().contains("nested more than"));
}
