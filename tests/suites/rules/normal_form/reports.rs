//! Logs and tools show where the normal form has decided.

use super::{expect, send};
use crate::management::rehearsal::tap::Tap;
use crate::support::compare::Collector;
use crate::support::site::Site;
use lb_harness::wait;
use serde_json::Value;
use std::process::Command;

const FRONTEND: &str = "frontend web
                            bind <0>
                            http-request deny if { path_beg /admin }
                            http-request return status 204";

/// Returns the file and line of the rule that refuses.
fn place(site: &Site) -> String {
    let config = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    let index = config.lines().position(|line| line.contains("http-request deny")).unwrap();
    format!("haproxy.cfg:{}", index + 1)
}

/// Runs a subcommand on the configuration of `site`, and returns its output.
fn run(site: &Site, subcommand: &str, arguments: &[&str]) -> String {
    let mut command = Command::new(crate::lb());
    command.args([subcommand, "-f", "haproxy.cfg"]).args(arguments).current_dir(site.directory());
    let output = command.output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn the_log_names_a_rule_that_only_the_normal_form_has_matched() {
    let mut site = Site::new();
    let log = Collector::on(site.at[1]);
    site.start(&format!(
        "{FRONTEND}
         log <1> format raw local0
         log-format 'request %ST %HU'"
    ));
    for (target, line) in [("/admin", "request 403 /admin"), ("//X", "request 204 //X")] {
        send(site.at[0], "site.test", target).unwrap();
        assert_eq!(log.next(), line);
    }

    expect(&site, "403 //Admin");
    let mut lines = vec![log.next(), log.next()];
    lines.retain(|line| line != "request 403 //Admin");
    let [note] = lines.as_slice() else { panic!("{lines:?}") };
    assert!(note.contains("normal form") && note.contains(&place(&site)), "{note}");
}

#[test]
fn without_a_logger_the_rule_is_named_in_a_warning() {
    let site = Site::running(FRONTEND);
    expect(&site, "403 //admin");
    let messages = wait::for_text("normal form", || site.messages());
    let place = place(&site);
    assert!(messages.lines().any(|line| line.contains("normal form") && line.contains(&place)), "{messages}");
}

#[test]
fn explain_shows_the_normal_form_where_it_has_decided() {
    let site = Site::new();
    site.configure(FRONTEND);
    for (target, status, normal_form) in
        [("//%61dmin/x", 403, Some("/admin/x")), ("/admin//x", 403, None), ("//X", 204, None)]
    {
        let url = format!("http://{}{target}", site.at[0]);
        let report: Value = serde_json::from_str(&run(&site, "explain", &["--json", url.as_str()])).unwrap();
        let acl = &report["steps"][0]["acls"][0];
        assert_eq!(report["status"], status, "{report}");
        assert_eq!(acl["values"][0], target, "{report}");
        assert_eq!(acl["normal_form"].as_str(), normal_form, "{report}");

        let text = run(&site, "explain", &[url.as_str()]);
        let line = text.lines().find(|line| line.contains("normal form"));
        assert_eq!(line.is_some(), normal_form.is_some(), "{text}");
        assert!(line.unwrap_or_default().contains(normal_form.unwrap_or_default()), "{text}");
    }
}

#[test]
fn test_cases_are_judged_by_the_normal_form() {
    let site = Site::new();
    site.configure(FRONTEND);
    for (target, status, part) in
        [("//admin", 403, "1 passed"), ("/x/../y", 400, "1 passed"), ("//admin", 204, "normal form")]
    {
        let case = format!(
            "[[case]]\nname = 'a'\nurl = 'http://{}{target}'\nexpect.status = {status}\n",
            site.at[0]
        );
        site.write("cases.toml", case);
        let text = run(&site, "test", &["cases.toml"]);
        assert!(text.contains(part), "{target}: {text}");
    }
}

#[test]
fn a_tap_shows_the_normal_form_without_its_secrets() {
    let site = Site::running(FRONTEND);
    let mut tap = Tap::start(&site.path("admin.sock"), "count 1");
    expect(&site, "403 //admin/SECRET0123456789");
    tap.read_until("normal form");
    let text = tap.finish();
    assert!(text.contains("\"/admin/***\"") && !text.contains("0123456789"), "{text}");
}
