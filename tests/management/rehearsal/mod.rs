//! `lb explain`, `lb test` and the tap.

pub(super) mod tap;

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
fn rehearsals_agree_with_the_running_proxy() {
    let Some(python) = (Tool { program: "python3", package: "python3" }).require() else { return };
    let network = Network::reserve().unwrap().host(0).to_string();
    let output = Command::new(python)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/management/rehearsal/agreement"))
        .arg(crate::lb())
        .args(["random", "100", "0", network.strip_suffix(".0").unwrap()])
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
