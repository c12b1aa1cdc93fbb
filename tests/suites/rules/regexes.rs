//! Regular expressions decide as in HAProxy on any text, and one that cannot decide fails the request.

use crate::support::client::get;
use crate::support::compare::{connect, on_both, read_until_closed};
use crate::support::message::response;
use crate::support::origin::Origin;
use crate::support::site::Site;
use lb_harness::wait;
use std::io::Write;

/// An expression that needs exponential time for `hard_text`. The atomic group keeps it from being matched in linear time.
const RUNAWAY: &str = "^(?>)(a+)+$";

fn hard_text() -> String {
    format!("{}!", "a".repeat(60))
}

/// Returns the `file:line` of the only line in the site's configuration that contains `part`.
fn place_of(site: &Site, part: &str) -> String {
    let config = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    let number = config.lines().position(|line| line.contains(part)).unwrap() + 1;
    format!("haproxy.cfg:{number}")
}

#[test]
fn lookahead_holds_on_a_full_buffer_and_on_any_bytes() {
    on_both(|mut site| {
        site.start(
            "frontend f
                 bind <0>
                 http-request deny if { url,url_dec -m reg '[a-z0-9_]+=(?!/)https?://' }
                 http-request return",
        );
        for state in ["a".repeat(14_000), "caf%E9".to_owned()] {
            let status = |next: &str| get(site.at[0], &format!("/?state={state}&next={next}"), &[]).status;
            assert_eq!((status("/home"), status("https://other.test/")), (200, 403));
        }
    });
}

#[test]
fn all_of_the_syntax_of_pcre_is_accepted() {
    on_both(|mut site| {
        site.start(
            r"frontend f
                 bind <0>
                 http-request deny if { hdr(x) -m reg '^(?<pair><(?&pair)?>)$' '(*NOTEMPTY)^(?|b|c)\o{144}' }
                 http-request return",
        );
        for (value, status) in [("<<>>", 403), ("<<>", 200), ("cd", 403), ("ce", 200)] {
            assert_eq!(get(site.at[0], "/", &[("x", value)]).status, status, "{value}");
        }
    });
}

#[test]
fn undecided_request_rule_fails_the_request_and_is_named() {
    let origin = Origin::start(|_| response(200, "", ""));
    let rules = [
        "http-request deny if { hdr(x) -m reg REGEX }",
        "http-request allow unless { hdr(x) -m reg REGEX }",
        "http-request deny if { hdr(x) -m reg -f long.lst }",
        "http-request deny if { hdr(x),map_reg(long.map,no) -m str yes }",
        "http-request set-var(sess.y) hdr(x),map_regm(long.map)",
        "http-request set-header y '%[hdr(x),regsub(\"REGEX\",b,g)]'",
        "http-request replace-header x REGEX b",
        "http-request replace-value x REGEX b",
        "http-request replace-path ^/(?>)(a+)+$ /b",
        "http-request lua.test",
        "redirect location /b if { hdr(x) -m reg REGEX }",
        "use_backend other if { hdr(x) -m reg REGEX }",
        "use_backend %[hdr(x),map_reg(long.map,other)]",
        "use-server s if { hdr(x) -m reg REGEX }",
        "balance hash hdr(x),map_reg(long.map)",
        "force-persist if { hdr(x) -m reg REGEX }",
    ];
    for rule in rules.map(|rule| rule.replace("REGEX", RUNAWAY)) {
        let mut site = Site::new();
        let entries = (0..100).map(|number| format!("^item{number}$")).chain([RUNAWAY.to_owned()]);
        site.write("long.lst", entries.clone().map(|key| key + "\n").collect::<String>());
        site.write("long.map", entries.map(|key| key + " yes\n").collect::<String>());
        site.write(
            "test.lua",
            format!(
                "local _, regex = Regex.new('{RUNAWAY}', true)
                 core.register_action('test', {{ 'http-req' }}, function(txn) regex:exec(txn.f:hdr('x')) end)"
            ),
        );
        site.start(&format!(
            "global
                 lua-load test.lua
             listen f
                 bind <0>
                 {rule}
                 server s {0}
             backend other
                 server s {0}",
            origin.address
        ));

        let hard = hard_text();
        assert_eq!(get(site.at[0], &format!("/{hard}"), &[("x", &hard)]).status, 500, "{rule}");
        let expected = format!("{} could not be evaluated: a regular expression", place_of(&site, &rule));
        wait::for_text(&expected, || site.messages());
        assert_eq!(site.stat("f", "FRONTEND", "eint"), "1", "{rule}");
        assert_eq!(get(site.at[0], "/easy", &[("x", "b")]).status, 200, "{rule}");
    }
    assert!(origin.requests("aaaa").is_empty());
}

#[test]
fn undecided_response_rule_withholds_the_response() {
    let origin = Origin::start(|_| response(200, &format!("x: {}\n", hard_text()), "private"));
    for rule in ["http-response deny if hard", "http-after-response del-header x if hard"] {
        let site = Site::running(&format!(
            "listen f
                 bind <0>
                 acl hard res.hdr(x) -m reg {RUNAWAY}
                 {rule}
                 server s {}",
            origin.address
        ));
        let response = get(site.at[0], "/", &[]);
        assert_eq!((response.status, response.header("x")), (500, None), "{rule}");
        let messages = wait::for_text(&format!("{} with the ACL", place_of(&site, rule)), || site.messages());
        assert!(messages.contains(&place_of(&site, "acl hard")), "{messages}");
    }
}

#[test]
fn undecided_rule_withholds_a_local_reply() {
    let site = Site::running(&format!(
        "frontend f
             bind <0>
             monitor-uri /monitor
             monitor fail if {{ hdr(x) -m reg {RUNAWAY} }}
             http-request return hdr y %[hdr(x)]
             http-after-response del-header y if {{ res.hdr(y) -m reg {RUNAWAY} }}"
    ));
    assert_eq!(get(site.at[0], "/monitor", &[("x", &hard_text())]).status, 500);

    let mut client = connect(site.at[0]);
    write!(client, "GET / HTTP/1.1\r\nhost: a\r\nx: {}\r\n\r\n", hard_text()).unwrap();
    assert_eq!(read_until_closed(&mut client), b"");
}

#[test]
fn undecided_tcp_rule_closes_the_connection() {
    let origin = Origin::start(|_| response(200, "", ""));
    for rule in
        ["tcp-request connection reject", "tcp-request content reject", "use_backend other", "use-server s"]
    {
        let site = Site::running(&format!(
            "listen f
                 mode tcp
                 bind <0>
                 {rule} if {{ str({}) -m reg {RUNAWAY} }}
                 server s {}
             backend other
                 mode tcp",
            hard_text(),
            origin.address
        ));
        let mut client = connect(site.at[0]);
        // The write fails if lb has closed the connection already.
        let _ = client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        assert_eq!(read_until_closed(&mut client), b"", "{rule}");
        wait::for_text(&place_of(&site, rule), || site.messages());
    }
    assert!(origin.connections().is_empty());
}
