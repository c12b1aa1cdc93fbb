//! `lb explain`, `lb test`, `lb lint` and the tap.

mod lint;
mod state;
pub(crate) mod tap;

use crate::support::machine::Machine;
use crate::support::pki::Ca;
use lb_harness::debian::Tool;
use lb_harness::loopback::{self, Network};
use std::process::Command;

const PROXIES: &str = "global
    lua-load check.lua
frontend web
    bind :80
    bind :443 ssl crt a.test.pem crt b.test.pem strict-sni
    bind :444 ssl crt absent.pem
    bind :::81 v4v6
    bind :::82 v6only
    stats uri /stats
    stick-table type ip size 10 store http_req_cnt
    http-request track-sc0 src
    http-request deny deny_status 429 if { sc_http_req_cnt(0) gt 1 }
    http-request lua.check if { path /lua }
    http-request deny if { var(txn.bad) -m bool } || { req.body -m str ab }
    http-request set-header x-time %Ts if { path /time }
    http-response set-status 503 if { status 500 }
    default_backend app
backend app
    option forwardfor
    http-send-name-header x-server
    server one one.invalid:80 check
    server two two.invalid:80 check
listen passthrough
    mode tcp
    bind :8443
    tcp-request inspect-delay 1h
    tcp-request content reject unless { req.ssl_sni a.test }
    server tls 127.0.0.1:9
listen direct
    bind :83
    http-request deny if { src office.invalid branch.invalid/24 }
    dispatch 127.0.0.1:9
";

/// Returns a machine that has the certificates without their keys.
fn checkout() -> Machine {
    let machine = Machine::new("checkout", loopback::own_address(), None);
    let ca = Ca::new(&machine.path(""), "ca.pem");
    ca.issue("a.test", 2);
    ca.issue("b.test", 3);
    machine.run("sed -i '/BEGIN PRIVATE/,$d' ?.test.pem; echo 'error()' > check.lua");
    machine.configure(PROXIES);
    machine
}

#[test]
fn explain_reports_outcomes_and_assumptions() {
    let machine = checkout();
    machine.run("printf 'a\\nb\\n' > body");
    for (arguments, code, part) in [
        ("https://b.test", 0, "haproxy.cfg:13, certificate b.test.pem"),
        ("https://c.test", 0, "rejected. No certificate matches"),
        ("https://c.test:444", 0, "'absent.pem' is unreadable"),
        ("a.test:81 --src 10.0.0.1", 0, "> x-forwarded-for: ::ffff:10.0.0.1"),
        ("127.0.0.1:82", 0, "No frontend listens there"),
        ("a.test", 0, "'balance random' selects one"),
        ("a.test", 0, "sc_http_req_cnt(0) is 1"),
        ("a.test --assume sc_http_req_cnt=2", 0, "status 429"),
        ("a.test --assume sc_http_req_cnt=many", 2, "not a possible value"),
        ("a.test --assume 'srv_is_up(app/one)=0'", 0, "> x-server: two"),
        ("a.test/lua", 0, "lua.check lets the message continue"),
        ("a.test/lua --assume 'var(txn.bad)=1'", 0, "status 403"),
        ("a.test/lua --assume lua.check=401", 0, "status 401"),
        ("a.test/time", 0, "%Ts has an example value"),
        ("a.test/stats", 0, "the statistics page succeeds"),
        ("a.test -d @body", 0, "status 403"),
        ("a.test --status 500", 0, "+ status 503"),
        ("a.test --json --response-header transfer-encoding:chunked --response-body hi", 0, "body\":\"hi\""),
        ("'a.test/a b'", 0, "must be sent as %20"),
        ("a.test -H upgrade:websocket -H connection:upgrade", 0, "Sec-WebSocket-Key"),
        ("a.test --frontend wbe", 2, "no frontend 'wbe'"),
        ("a.test:83", 0, "server dispatch, status 200"),
        ("a.test:83", 0, "'office.invalid' stands for 198.18."),
        ("a.test:83", 0, "'branch.invalid/24' stands for 198.18."),
        ("a.test:83 --src 127.0.0.9", 0, "status 200"),
        ("a.test", 0, "no rule has set txn.bad"),
        ("curl -fsSL -u a:b --json '{}' a.test/a/../b", 0, "> POST /b"),
        ("\"curl -G --data-urlencode 'q=a b' a.test\"", 0, "> GET /?q=a+b"),
        ("curl -F a=b a.test", 2, "Unknown option '-F'"),
        ("tls://a.test:8443", 0, "server tls"),
        ("tcp://a.test:8443", 0, "Result: rejected"),
    ] {
        machine.expect(&format!("lb explain {arguments}"), code, part);
    }
}

#[test]
fn cases_are_independent_and_do_not_pass_by_mistake() {
    let machine = checkout();
    for (lines, code, part) in [
        ("expect.status = 200", 0, "2 passed, 0 failed"),
        ("expect.request_headers = ['Host', 'x-time:']", 0, "haproxy.cfg:21  http-request lua.check"),
        ("expect.stauts = 200", 2, "unknown field"),
        ("expect.status = 200\nsuorce = '::1'", 2, "case 2: unknown field"),
        ("expect.request_headers = ['X-User :']", 2, "is not a header"),
        ("expect.backend = ''\nheaders = ['X-User root']", 2, "is not a header"),
        ("expect.backend = ''\nmethod = 'G T'", 1, "no rule has seen"),
        ("expect = {}", 2, "'expect' is empty"),
        ("expect.status = 200\nassume.nbsrv = 0", 1, "no rule reads"),
        ("expect.server = 'one'\nname = '<&>'", 1, "server is 'one or two'"),
    ] {
        let cases = format!("[[case]]\nurl = 'a.test'\n{lines}\n").repeat(2);
        std::fs::write(machine.path("cases.toml"), cases).unwrap();
        machine.expect("lb test --junit out.xml cases.toml", code, part);
    }
    machine.expect("cat out.xml", 0, "name=\"&lt;&amp;&gt;\"><failure ");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rehearsals_agree_with_the_running_proxy() {
    let Some(python) = (Tool { program: "python3", package: "python3" }).require() else { return };
    let Some(_git) = (Tool { program: "git", package: "git" }).require() else { return };
    let network = Network::reserve().unwrap().host(0).to_string();
    let output = Command::new(python)
        .arg(concat!(env!("LB_ROOT"), "/tests/suites/management/rehearsal/agreement"))
        .arg(crate::lb())
        .args(["20", "0", network.strip_suffix(".0").unwrap()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}

#[test]
fn a_long_acl_is_evaluated_again_after_a_rewrite() {
    let machine = Machine::new("checkout", loopback::own_address(), None);
    let lines: String = (0..100).map(|number| format!(" acl listed path /{number}\n")).collect();
    machine.configure(&format!(
        "frontend web\n bind :80\n{lines} acl listed hdr(x-listed) -m found
        http-request deny if listed\n http-request set-path /70 if {{ path /alias }}
        http-request deny deny_status 429 if listed\n"
    ));
    for (arguments, status) in [("99", 403), ("100", 503), ("100 -H x-listed:1", 403), ("alias", 429)] {
        machine.expect(&format!("lb explain a.test/{arguments}"), 0, &format!("status {status} ("));
    }
}

/// Checks the verdict on a case, which expects 403 unless it has another expectation.
#[track_caller]
fn expect_verdict(proxy: &str, case: &str, code: i32, part: &str) {
    let machine = Machine::new("checkout", loopback::own_address(), None);
    machine.configure(&format!("listen web\n bind :80\n{proxy}\n server last 10.0.0.1:80\n"));
    let expectation = if case.contains("expect") { "" } else { "expect.status = 403" };
    std::fs::write(machine.path("cases.toml"), format!("[[case]]\n{case}\n{expectation}\n")).unwrap();
    machine.expect("lb test cases.toml", code, part);
}

#[test]
fn a_case_must_hold_for_every_real_client() {
    const BANNED: &str = "url = 'a.test:81'\nsource = '10.0.0.7'\nexpect.rejected = true";
    const LITERAL_URL: &str = "option literal-rules\n http-request deny if { url_beg /a }";
    const INNER: &str =
        "listen inner\n bind abns@inner accept-proxy\n http-request deny if { src 192.0.2.1 }";
    for (proxy, case, code, part) in [
        ("http-request deny if { rand(100) lt 50 }", "url = 'a.test'", 1, "another value of rand(100)"),
        (
            "http-request deny if { hdr_val(content-length) gt 1 }",
            "url = 'a.test'\nbody = 'ab'",
            1,
            "chunked body",
        ),
        ("http-request deny if { url_beg /a }", "url = 'a.test/a'", 0, "1 passed"),
        (LITERAL_URL, "url = 'a.test/a'", 1, "over HTTP/2: status is '200'"),
        (LITERAL_URL, "url = 'a.test/a'\nversion = '1.1'", 0, "1 passed"),
        (
            "bind :443 ssl crt a.pem\n http-request deny\nlisten quic\n bind quic4@:443 ssl crt a.pem",
            "url = 'https://a.test'",
            1,
            "over HTTP/3",
        ),
        ("http-request deny if { req.body -m str a }", "url = 'a.test'\nbody = 'a'", 1, "arrives late"),
        (
            "option http-buffer-request\n http-request deny if { req.body -m str a }",
            "url = 'a.test'\nbody = 'a'",
            0,
            "1 passed",
        ),
        (
            "bind :81 accept-proxy\n tcp-request connection reject if { src 10.0.0.7 }",
            BANNED,
            1,
            "rejected is 'false'",
        ),
        (
            "bind :81 accept-proxy\n tcp-request connection reject unless { src 10.9.0.0/16 }",
            BANNED,
            1,
            "rejected is 'false'",
        ),
        ("bind :81 accept-proxy\n tcp-request session reject if { src 10.0.0.7 }", BANNED, 0, "1 passed"),
        (&format!("server next abns@inner send-proxy\n{INNER}"), "url = 'a.test'", 0, "1 passed"),
        (
            &format!("server next abns@inner send-proxy\n{}", INNER.replace("accept-proxy", "")),
            "url = 'a.test'",
            1,
            "does not expect",
        ),
        (&format!("mode tcp\n server next abns@inner send-proxy\n{INNER}"), "url = 'a.test'", 0, "1 passed"),
        (
            &format!("server next abns@inner\n{}", INNER.replace("accept-proxy", "")),
            "url = 'a.test'",
            1,
            "status is '200'",
        ),
    ] {
        if proxy.contains("quic4@") && !crate::support::require_http3() {
            continue;
        }
        expect_verdict(proxy, case, code, part);
    }
}

#[test]
fn only_results_that_need_something_absent_are_unknown() {
    const PROXY: &str = "bind \":$UNSET\"\n errorfile 403 /absent/403.http\n maxconn \"$UNSET\"
        http-request deny if { path /known }
        http-request deny if { path /list } !{ src -f /absent/office }
        http-request deny if { path /map } !{ src,map_ip(/absent/map) -m found }
        http-request deny unless { req.hdr(key) \"$UNSET\" }";
    for (case, code, part) in [
        ("url = 'a.test/known'", 0, "'/absent/office' cannot be read"),
        ("url = 'a.test/known'\nexpect.body_contains = ''", 1, "depends on '/absent/403.http'"),
        ("url = 'a.test/list'", 1, "depends on '/absent/office'"),
        ("url = 'a.test/map'", 1, "depends on '/absent/map'"),
        ("url = 'a.test/'", 1, "0 passed, 0 failed, 1 unknown"),
    ] {
        expect_verdict(PROXY, case, code, part);
    }

    for proxy in
        [".if !defined(UNSET)\n http-request deny\n.endif", "http-request deny unless { env(UNSET) -m bool }"]
    {
        expect_verdict(proxy, "url = 'a.test'", 1, "depends on $UNSET");
        expect_verdict(proxy, "url = 'a.test'\nassume = { 'env(UNSET)' = '' }", 0, "1 passed");
    }
    expect_verdict(
        ".if defined(UNSET)\n http-request allow\n.endif\n http-request deny",
        "url = 'a.test'",
        1,
        "UNKNOWN",
    );
    expect_verdict("filter spoe config /absent/spoe\n http-request deny", "url = 'a.test'", 1, "UNKNOWN");
}

#[test]
fn reports_hide_secrets_from_the_environment() {
    let machine = Machine::new("checkout", loopback::own_address(), None);
    machine.configure(
        "userlist staff\n user ann insecure-password \"$WORD\"\nlisten web\n bind :80
        http-request set-header x-copy %[req.hdr(absent)]\n http-request auth unless { http_auth(staff) }\n",
    );
    machine.expect("lb explain a.test", 0, "no value (the request has no such 'absent' header)");
    machine.run("sed s/ann/bob/ haproxy.cfg > new.cfg");
    let diff = "WORD=made-up lb diff --json haproxy.cfg new.cfg";
    machine.expect(diff, 1, "Basic <login with ${WORD}>");
    machine.expect(&format!("{diff} | grep -c -e made-up -e Om1hZGUt"), 1, "0");
}

#[test]
fn reports_hide_every_variable_and_stay_valid() {
    let machine = Machine::new("checkout", loopback::own_address(), None);
    machine.configure(
        r#"listen web
            bind :80
            mode "${MODE}"
            log stdout local0 "${LEVEL}"
            http-request set-header x-hook "${HOOK}"
            http-request set-header x-stage "id${STAGE}"
            http-request set-header x-words "%[env(PARTNER)]"
            http-request deny if { path /a } { path /b }
            http-request deny if { hdr(x-id) "${IDS[*]}" }
            server one 127.0.0.1:9
"#,
    );
    machine.run("sed s/hdr.x-id./path/ haproxy.cfg > new.cfg");
    let case = "[[case]]\nurl = 'a.test'\nexpect.request_headers = ['x-hook: other']\n";
    std::fs::write(machine.path("cases.toml"), case).unwrap();
    let lb =
        "MODE=http LEVEL=warning STAGE=test HOOK='/?a&made-up' PARTNER=made-up2 IDS='made-up3 made-up4' lb";

    for (arguments, code, part) in [
        ("explain a.test", 0, "x-hook: ${HOOK}"),
        ("explain a.test", 0, "x-stage: id${STAGE}"),
        ("explain a.test", 0, "  http-request set-header x-words"),
        ("diff haproxy.cfg new.cfg", 1, "x-id: ${IDS}"),
        ("test --json cases.toml", 1, "<testsuite "),
        ("lint --sarif", 1, r#""level":"warning""#),
    ] {
        let report = machine.expect(&format!("{lb} {arguments}"), code, part);
        assert!(!report.to_lowercase().contains("made-up"), "{report}");
    }
}

#[test]
fn a_running_lb_explains_with_its_state() {
    let site = crate::support::site::Site::running(
        "userlist api
             group admin
             user a insecure-password b groups admin
         frontend api
             bind <1>
             http-request use-service api
         listen web
             bind <0>
             stick-table type ip size 10 store gpc0
             server one <2>
             http-request deny if { src -f virt@banned }
             http-request deny deny_status 429 if { src_get_gpc0 gt 0 }",
    );

    for (command, status) in [
        ("disable server web/one", 503),
        ("add server web/two 10.0.0.1:80; enable server web/two", 200),
        ("set table web key 192.0.2.1 data.gpc0 1", 429),
        ("add acl virt@banned 192.0.2.1", 403),
    ] {
        site.cli(command);
        let mut connection = crate::support::client::Connection::open(site.at[1], false, None).unwrap();
        let headers = [("authorization", "Basic YTpi"), ("content-type", "application/json")];
        let body = format!("{{\"url\": \"{}\"}}", site.at[0]);
        let text =
            connection.send("POST", "/lb/v1/explain", &headers, body.as_str()).unwrap().text().to_string();
        assert!(text.contains(&format!("\"status\":{status}")), "{command}: {text}");
    }
}

#[test]
fn reports_hide_what_converters_make_of_a_secret() {
    let machine = Machine::new("checkout", loopback::own_address(), None);
    machine.configure(
        "listen web\n bind :80\n http-request set-header x-part %[env(TOKEN),bytes(1,6),base64]
        http-request set-header x-line %[env(SECRET),b64dec]
        http-request set-header x-number %[env(PASSWORD),add(1),hex]
        http-request set-header x-rest %[path,word(1,/)]\n",
    );
    let explain =
        "TOKEN=made-up-word SECRET=b25lLWxpbmUK PASSWORD=987654 lb explain a.test/public/made-up-word";
    machine.expect(explain, 0, "x-part: ${TOKEN}\n");
    machine.expect(explain, 0, "x-line: ${SECRET}");
    machine.expect(explain, 0, "x-number: ${PASSWORD}\n");
    machine.expect(explain, 0, "x-rest: public\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn no_report_is_printed_with_too_many_secrets_to_mask() {
    let machine = Machine::new("checkout", loopback::own_address(), None);
    let rule = |salt| {
        format!(" http-request set-header x-key %[env(TOKEN),concat({salt}){}]\n", ",crc32".repeat(50))
    };
    machine.configure(&format!("listen web\n bind :80\n{}", String::from_iter((0..45).map(rule))));
    machine.expect("TOKEN=made-up-word lb explain a.test", 2, "Cannot mask more than 4096 secret values");
    // Signatures do not count.
    let rules = String::from_iter((0..45).map(rule)).replace("),crc32", "),sha1");
    machine.configure(&format!("listen web\n bind :80\n{rules}"));
    machine.expect("TOKEN=made-up-word lb explain a.test", 0, "env(TOKEN) is ${TOKEN}");
}
