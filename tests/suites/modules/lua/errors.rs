//! The effect of a script's error on its request.

use super::start;
use crate::support::client::{Connection, get};
use crate::support::compare::{EXPORTER, metric};
use crate::support::message::response;
use crate::support::origin::Origin;
use crate::support::site::Site;
use lb_harness::wait;

const SCRIPT: &str = r#"
    local function broken() error("broken") end
    core.register_action("broken", { "tcp-req", "http-req", "http-res" }, broken)
    core.register_action("late", { "tcp-req", "http-req" }, function() core.msleep(1) broken() end)
    core.register_action("greet", { "http-req" }, function(txn)
        core.msleep(1)
        if not txn:get_var("txn.user") then txn:done({ status = 200 }) end
    end)
    core.register_action("greet_by_fetch", { "http-req" }, function(txn)
        core.msleep(1)
        if not txn.f:var("txn.user") then txn:done({ status = 200 }) end
    end)
    core.register_action("inspect", { "tcp-res" }, function(txn) core.msleep(1) txn:get_var("txn.user") end)
    core.register_service("greet", "tcp", function(applet)
        if not applet:get_var("txn.user") then applet:send("HTTP/1.1 204 No Content\r\n\r\n") end
    end)
    core.register_fetches("broken", broken)
    core.register_converters("broken", broken)"#;

fn start_with_rules(origin: &Origin, frontend: &str, backend: &str) -> Site {
    let mut site = Site::new();
    let proxies = format!(
        "frontend f
             bind <0>
             {frontend}
             default_backend b
         backend b
             {backend}
             server s {}",
        origin.address
    );
    start(&mut site, SCRIPT, &proxies);
    site
}

fn status(site: &Site) -> Option<u16> {
    Some(Connection::open(site.at[0], false, None)?.get("/", &[])?.status)
}

#[test]
fn an_error_in_a_request_action_fails_the_request_and_names_the_rule() {
    let origin = Origin::start(|_| response(200, "", ""));
    for (rule, expected) in [
        ("http-request lua.broken", Some(500)),
        ("http-request lua.late", Some(500)),
        ("tcp-request content lua.broken", None),
        ("tcp-request content lua.late", None),
    ] {
        let rules = format!(
            "tcp-request inspect-delay 1h
             {rule}
             http-request allow"
        );
        let site = start_with_rules(&origin, &rules, "");
        assert_eq!(status(&site), expected, "{rule}");

        let config = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
        let line = config.lines().position(|line| line.contains(rule)).unwrap() + 1;
        wait::for_text(&format!("haproxy.cfg:{line} could not be evaluated: 'lua."), || site.messages());
    }
    assert!(origin.requests("/").is_empty());
}

#[test]
fn an_error_in_a_response_action_is_only_logged() {
    let origin = Origin::start(|_| response(200, "", ""));
    let site = start_with_rules(&origin, "http-response lua.broken", "");
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
}

#[test]
fn literal_rules_ignore_the_errors_of_their_own_section() {
    let origin = Origin::start(|_| response(200, "", ""));
    for rule in [
        "http-request lua.broken",
        "http-request deny if { lua.broken -m found }",
        "http-request deny if { path,lua.broken -m found }",
    ] {
        let literal = format!("option literal-rules\n {rule}");
        assert_eq!(status(&start_with_rules(&origin, &literal, "")), Some(200), "{rule}");
        assert_eq!(status(&start_with_rules(&origin, "", &literal)), Some(200), "{rule}");
        assert_eq!(status(&start_with_rules(&origin, &literal, rule)), Some(500), "{rule}");
    }
}

#[test]
fn a_value_that_is_only_logged_fails_no_request() {
    let origin = Origin::start(|_| response(200, "", ""));
    for rule in [
        "http-request capture lua.broken len 10",
        "http-request set-var(txn.user) lua.broken\n http-request capture var(txn.user) len 10",
        "http-request set-var-fmt(txn.user) %[lua.broken]",
        "http-request do-log",
        "http-response do-log",
        "log-steps accept,request,connect,response",
        "option logasap",
    ] {
        let rules = format!(
            "log <1> local0
             log-format %[lua.broken]/%hr
             {rule}"
        );
        assert_eq!(status(&start_with_rules(&origin, &rules, "")), Some(200), "{rule}");
    }
}

#[test]
fn a_rule_that_reads_a_failed_value_fails_the_request() {
    let origin = Origin::start(|_| response(200, "", ""));
    for rules in [
        "http-request capture lua.broken len 10
         http-request deny if { capture.req.hdr(0) -m str banned }",
        "http-request set-var(txn.user) lua.broken
         http-request set-var(txn.copy) var(txn.user)
         http-request deny if { var(txn.copy) -m str banned }",
        "http-request capture lua.broken,set-var(txn.user) len 10
         http-request deny if { var(txn.user) -m str banned }",
    ] {
        assert_eq!(status(&start_with_rules(&origin, rules, "")), Some(500), "{rules}");
    }
}

#[test]
fn a_failed_condition_of_a_stored_value_fails_only_its_readers() {
    const READ_CAPTURE: &str = "http-request deny if { capture.req.hdr(0) -m str banned }";
    const READ_VARIABLE: &str = "http-request set-header x-user %[var(txn.user)]";
    let origin = Origin::start(|_| response(200, "", ""));
    for (rule, reader) in [
        ("http-request capture src len 10 if { lua.broken -m found }", READ_CAPTURE),
        ("http-request capture src len 10 unless { path,lua.broken -m found }", READ_CAPTURE),
        ("tcp-request content capture src len 10 if { lua.broken -m found }", READ_CAPTURE),
        ("http-request set-var(txn.user) src if { lua.broken -m found }", READ_VARIABLE),
    ] {
        assert_eq!(status(&start_with_rules(&origin, rule, "")), Some(200), "{rule}");
        assert_eq!(status(&start_with_rules(&origin, rule, reader)), Some(500), "{rule}");
    }
}

#[test]
fn a_failed_condition_with_side_effects_fails_the_request() {
    let origin = Origin::start(|_| response(200, "", ""));
    let rule = "http-request capture src len 10 if { lua.broken,set-var(txn.user) -m found }";
    assert_eq!(status(&start_with_rules(&origin, rule, "")), Some(500));
}

#[test]
fn a_failed_variable_fails_the_rules_of_a_subrequest() {
    let origin = Origin::start(|_| response(200, "", ""));
    let mut site = Site::new();
    let proxies = format!(
        "{EXPORTER}listen l
             bind <0>
             http-request set-var(txn.user) lua.broken
             http-request forward-auth guarded if {{ path /auth }}
             http-request mirror guarded if {{ path /copy }}
             server s {address}
         backend guarded
             http-request deny if {{ var(txn.user) -m str banned }}
             server s {address}",
        address = origin.address
    );
    start(&mut site, SCRIPT, &proxies);

    assert_eq!(get(site.at[0], "/auth", &[]).status, 500);
    assert_eq!(get(site.at[0], "/copy", &[]).status, 200);
    let denied = r#"lb_mirror_requests_total{backend="guarded",result="denied"}"#;
    wait::until("the copy's refusal", || metric(&site, denied) == 1);
}

#[test]
fn a_script_that_reads_a_failed_variable_cannot_respond() {
    let origin = Origin::start(|_| response(200, "", ""));
    for action in ["greet", "greet_by_fetch"] {
        let rules = format!(
            "http-request set-var(txn.user) lua.broken
             http-request lua.{action}"
        );
        assert_eq!(status(&start_with_rules(&origin, &rules, "")), Some(500), "{action}");
    }

    let mut site = Site::new();
    let proxies = "listen l
         mode tcp
         bind <0>
         tcp-request content set-var(txn.user) lua.broken
         tcp-request content use-service lua.greet";
    start(&mut site, SCRIPT, proxies);
    assert_eq!(status(&site), None);
}

#[test]
fn the_last_content_rule_fails_if_it_reads_a_failed_variable_after_a_wait() {
    let origin = Origin::start(|_| response(200, "", ""));
    let mut site = Site::new();
    let proxies = format!(
        "listen l
             mode tcp
             bind <0>
             tcp-request content set-var(txn.user) lua.broken
             tcp-response inspect-delay 1h
             tcp-response content lua.inspect
             server s {}",
        origin.address
    );
    start(&mut site, SCRIPT, &proxies);
    assert_eq!(status(&site), None);
}

#[test]
fn a_failed_request_leaves_no_value_for_later_ones() {
    let origin = Origin::start(|_| response(200, "", ""));
    for scope in ["sess", "proc"] {
        for rule in [
            format!("set-var({scope}.user) var(txn.user,guest)"),
            format!("set-var-fmt({scope}.user) user-%[var(txn.user)]"),
            format!("set-header x-user %[var(txn.user,guest),set-var({scope}.user)]"),
        ] {
            let rules = format!(
                "http-request set-var(txn.user) lua.broken
                 http-request {rule} if {{ path /login }}
                 http-request deny unless {{ var({scope}.user) -m found }}"
            );
            let site = start_with_rules(&origin, &rules, "");
            let mut connection = Connection::open(site.at[0], true, None).unwrap();
            let statuses = ["/login", "/"].map(|path| connection.get(path, &[]).unwrap().status);
            assert_eq!(statuses, [500, 403], "{rule}");
        }
    }
}
