//! `lb lint`: each check finds its mistake, and accepts the fix that it proposes.

use crate::support::site::Site;
use serde_json::{Value, json};
use std::process::Command;

const CACHE: &str = "http-request cache-use pages\n http-response cache-store pages";

fn lint(rules: &str, format: &str) -> (Option<i32>, Value) {
    let other = if rules.contains("other") { "backend other\n server s 10.0.0.2:80" } else { "" };
    let cache = if rules.contains("pages") { "cache pages\n total-max-size 1" } else { "" };
    let text = format!(
        "defaults\n mode http\nlisten web\n bind :80\n server s 10.0.0.1:80\n {rules}\n{other}\n{cache}\n"
    );
    lint_file(&text, format)
}

fn lint_file(text: &str, format: &str) -> (Option<i32>, Value) {
    let site = Site::new();
    site.write("a.cfg", text);
    site.write("hosts.map", "a.test web\n");
    site.write("paths.map", "/reports web\n/Sales web\n");

    let output = Command::new(crate::lb())
        .args(["lint", format, "a.cfg"])
        .current_dir(site.directory())
        .output()
        .unwrap();
    let report = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| String::from_utf8_lossy(&output.stderr).into());
    (output.status.code(), report)
}

#[track_caller]
fn assert_findings(rules: &str, checks: &str) {
    let (code, report) = lint(rules, "--json");
    let found = Vec::from_iter(
        report["findings"].as_array().into_iter().flatten().filter_map(|one| one["check"].as_str()),
    );
    assert_eq!(
        (found.join(" ").as_str(), code),
        (checks, Some((!checks.is_empty()).into())),
        "{rules}\n{report}"
    );
}

#[test]
fn mistakes_are_found_and_their_fixes_pass() {
    let body = "http-request deny if { req.body_param(role) -m str admin }";
    let sni = "mode tcp\n server t 10.0.0.3:80\n use-server t if { req.ssl_sni a.test }";
    let source = "http-request deny unless { src 10.0.0.0/8 }";
    let user = "http-request set-header x-user ann if { src 10.0.0.1 }";
    let track = "stick-table type ip size 9 store http_req_rate(1s)\n http-request track-sc0";
    let cases: &[(&str, &str, &str)] = &[
        ("query-bypass", "http-request deny if { url_end .bak }", "http-request deny if { path_end .bak }"),
        (
            "protocol-bypass",
            "option literal-rules\n http-request deny if { url_beg /a }",
            "http-request deny if HTTP_1.1",
        ),
        (
            "misread-pattern",
            "http-request deny if { path_beg,url_dec /a }",
            "http-request deny if { path,url_dec -m beg /a }",
        ),
        (
            "protocol-bypass",
            "bind :443 ssl crt a.pem\n use_backend other if { url_beg /a }",
            "use_backend other if { url_beg /a }",
        ),
        (
            "sni-bypass",
            "bind :443 ssl crt a.pem\n http-request deny if { ssl_fc_sni a.test }",
            "bind :443 ssl crt a.pem\n http-request deny if { req.hdr(host) a.test }",
        ),
        ("late-body", body, &format!("option http-buffer-request\n {body}")),
        (
            "late-payload",
            sni,
            &format!(
                "{sni}\n tcp-request inspect-delay 5s\n tcp-request content accept if {{ req.ssl_hello_type 1 }}"
            ),
        ),
        (
            "proxy-source",
            "bind :81 accept-proxy\n tcp-request connection reject if { src 10.0.0.7 }",
            "bind :81 accept-proxy\n tcp-request connection reject unless { src 10.0.0.7 }",
        ),
        (
            "trusted-header",
            &format!("http-request set-src hdr(x-real-ip)\n {source}"),
            &format!("http-request set-src hdr(x-real-ip) if {{ src 172.16.0.1 }}\n {source}"),
        ),
        (
            "trusted-header",
            &format!("{track} hdr_ip(x-forwarded-for)"),
            &format!(
                "http-request del-header x-forwarded- -m beg unless {{ src 10.0.0.1 }}\n {track} hdr_ip(x-forwarded-for)"
            ),
        ),
        (
            "trusted-header",
            &format!("http-request set-src hdr(x-real-ip)\n {track} src"),
            &format!("{track} src\n http-request set-src hdr(x-real-ip)"),
        ),
        (
            "late-body",
            "http-request deny if { req.body_len gt 10000 }",
            "option http-buffer-request\n http-request deny if { req.body_len gt 10000 }",
        ),
        (
            "impossible-condition",
            "option http-buffer-request\n http-request deny if { req.body_len gt 1000000 }",
            "http-request deny if { req.body_size gt 1000000 }",
        ),
        ("forged-identity", user, &format!("http-request del-header x-user\n {user}")),
        ("cached-login", &format!("http-request deny unless {{ req.cook(id) -m found }}\n {CACHE}"), CACHE),
        (
            "shadowed-rule",
            "use_backend other if { path_beg /a }\n use_backend other if { path_beg /a/b }",
            "use_backend other if { path_beg /a }\n use_backend other if { path_beg /a/b /a/c /d }",
        ),
        (
            "impossible-condition",
            "use_backend other if { path /a } { path /b }",
            "use_backend other if { path /a } || { path /b }",
        ),
        ("unused-backend", "# other", "use_backend %[hdr(other)]"),
    ];

    for (checks, mistake, correct) in cases {
        assert_findings(mistake, checks);
        assert_findings(correct, "");
    }
}

#[test]
fn ordinary_access_rules_pass() {
    for rules in [
        "http-request deny if { path_beg /a }",
        "http-request deny if { url_beg /a }",
        "http-request deny if { hdr(host) -i a.test }",
        "http-request allow if { path_beg /a/ }\n http-request deny",
        "use_backend no if { path_beg /a }\nbackend no\n http-request deny",
    ] {
        assert_findings(rules, "");
    }
}

#[test]
fn everyday_mistakes_are_found_and_their_corrections_pass() {
    for paragraph in include_str!("mistakes.txt").split("\n\n").skip(1) {
        let (checks, lines) = paragraph.split_once('\n').unwrap();
        let without = |mark: char| {
            let kept = lines.lines().filter(|line| !line.starts_with(mark));
            Vec::from_iter(kept.map(|line| &line[1..])).join("\n")
        };
        assert_findings(&without('+'), checks);
        assert_findings(&without('-'), "");
    }
}

#[test]
fn a_cause_is_reported_once_with_its_further_lines() {
    // The rules start at line 6.
    let cases = [
        ("query-bypass", "http-request deny if { pathq /a }", "http-request deny if { pathq /b }", ""),
        ("no-effect", "retries 1", "retries 2", "retries 3"),
        ("protocol-mismatch", "server t 10.0.0.2:443", "server u 10.0.0.3:443", ""),
        (
            "shadowed-rule",
            "use_backend other if { path /a }",
            "use_backend other if { path /b }",
            "http-request redirect scheme https",
        ),
    ];
    for (check, first, second, rest) in cases {
        let rules = format!("{first}\n {second}\n {rest}");
        assert_findings(&rules, check);
        let finding = &lint(&rules, "--json").1["findings"][0];
        assert_eq!(finding["line"], 6, "{finding}");
        assert_eq!(finding["also_at"], json!([{ "file": "a.cfg", "line": 7 }]), "{finding}");

        let result = &lint(&rules, "--sarif").1["runs"][0]["results"][0];
        assert_eq!(result["relatedLocations"][0]["physicalLocation"]["region"]["startLine"], 7, "{result}");
        assert!(result["message"]["text"].to_string().contains("Also at a.cfg:7."), "{result}");

        let (_, report) = lint(&format!("{first} # lint: allow {check}\n {second}\n {rest}"), "--json");
        assert!(report["findings"][0]["line"] == 7 && report["silenced"] == 1, "{report}");
    }
}

#[test]
fn different_causes_stay_apart() {
    let sections = "
        http-request deny if { pathq /a }
        listen second
            bind :81
            http-request deny if { pathq /a }
            server s 10.0.0.2:80";
    assert_findings(sections, "query-bypass query-bypass");

    let headers = "
        http-request deny if METH_POST !{ hdr(x-role) editor }
        http-request deny if METH_PUT !{ hdr(x-group) staff }";
    assert_findings(headers, "trusted-header trusted-header");
}

#[test]
fn a_fragment_gets_one_warning_instead_of_findings() {
    let fragment = "
        listen web
            bind :80
            http-request deny unless { src 10.0.0.0/8 }
            server s 10.0.0.1:80
";
    let (code, report) = lint_file(fragment, "--json");
    assert_eq!(code, Some(0), "{report}");
    assert_eq!(
        report["warnings"].to_string().matches("Pass the file with the defaults").count(),
        1,
        "{report}"
    );

    for complete in [
        format!("global\n{fragment}"),
        format!("defaults\n{fragment}"),
        format!("{fragment} timeout connect 5s\n"),
        format!("{fragment} mode tcp\n"),
    ] {
        let (_, report) = lint_file(&complete, "--json");
        assert_eq!(report["findings"][0]["reason"], "HTTP rules need 'mode http'.", "{complete}\n{report}");
    }
}

#[test]
fn ignored_certificate_errors_pass_unless_the_certificate_is_trusted() {
    let bind = "bind :443 ssl crt a.pem ca-file ca.pem crt-ignore-err all verify";
    for rules in [
        "optional",
        "optional\n log-format %[ssl_c_s_dn]",
        "required\n http-request set-header x-result %[ssl_c_verify]",
        "required\n http-request deny unless { ssl_c_sha1,hex 00FF }",
        "required\n server t 10.0.0.2:80 send-proxy-v2-ssl",
    ] {
        assert_findings(&format!("{bind} {rules}"), "");
    }
}

#[test]
fn a_ban_passes_if_only_trusted_proxies_can_name_the_address() {
    let source = "http-request set-src hdr(x-real-ip)";
    let ban = "http-request deny if { src 198.51.100.0/24 }";
    for rules in [
        format!("{ban}\n {source}"),
        format!("{source} if {{ src 198.51.100.0 }}\n {ban}"),
        format!("{source} if {{ hdr(x-secret) made-up }}\n {ban}"),
        format!("http-request deny unless {{ hdr(x-secret) made-up }}\n {source}\n {ban}"),
        format!("tcp-request connection reject unless {{ src 10.0.0.1 }}\n {source}\n {ban}"),
    ] {
        assert_findings(&rules, "");
    }
}

#[test]
fn one_key_in_the_wrong_case_is_found() {
    for mistake in [
        "use_backend %[path,lower,map_beg(paths.map)]",
        "http-request set-header x-a %[urlp(next),lower,field(1,;),map(paths.map)]",
        "http-request set-header x-a 1 if { path,lower -M -f paths.map }",
    ] {
        assert_findings(mistake, "misread-pattern");
        let (_, report) = lint(mistake, "--json");
        assert!(report["findings"][0]["reason"].to_string().contains("'/Sales'"), "{report}");
    }

    for correct in [
        "use_backend %[path,map_beg(paths.map)]",
        "use_backend %[path,lower,url_dec,map_beg(paths.map)]",
        "use_backend %[path,map_beg(paths.map),lower]",
        "use_backend %[path,lower,map(paths.map)]\n use_backend %[path,map(paths.map)]",
        "http-request set-header x-a 1 if { path,lower -i -M -f paths.map }",
        r"http-request set-header x-a 1 if { path,lower -m reg '^/\S' }",
    ] {
        assert_findings(correct, "");
    }
}

#[test]
fn capitals_are_a_mistake_only_where_the_sent_form_decides() {
    let acl = "acl shop hdr(host) Shop.test";
    for (rules, checks) in [
        ("http-request deny if shop", ""),
        ("http-request deny unless shop", "misread-pattern"),
        ("http-request deny if shop METH_POST\n use_backend other if shop", "misread-pattern"),
        ("option literal-rules\n http-request deny if shop", "misread-pattern"),
    ] {
        assert_findings(&format!("{acl}\n {rules}"), checks);
    }
}

#[test]
fn counters_that_can_start_pass() {
    let counters = "
        stick-table type ip size 9 store gpc0,gpc1,http_req_rate(1m)
        http-request track-sc0 src
        acl abuse sc0_http_req_rate gt 5
        acl banned sc0_get_gpc0 gt 0";
    for rules in [
        "http-request deny if banned || abuse { sc0_inc_gpc0 gt 0 }",
        "http-request deny if abuse || { sc0_inc_gpc0 gt 100 }",
        "http-request deny if abuse !banned { sc0_inc_gpc0 gt 0 }",
        "http-request sc-inc-gpc0(0) if abuse\n http-request deny if banned { sc0_inc_gpc0 gt 0 }",
        "http-request sc-inc-gpc0(0) if abuse\n http-request sc-inc-gpc1(0) if banned",
        "http-request deny if abuse METH_POST\n http-request sc-inc-gpc0(0) if abuse",
        "http-request deny if abuse\n http-request sc-inc-gpc0(0) if !abuse",
        "http-request deny if banned { sc0_inc_gpc0 gt 0 }\nglobal\n stats socket /run/a.sock",
    ] {
        assert_findings(&format!("{counters}\n {rules}"), "");
    }
}

#[test]
fn only_acme_challenges_must_precede_the_routes_by_host() {
    let challenge = "{ path_beg /.well-known/acme-challenge/ }";
    let acme = format!("use_backend acme if {challenge}");
    let backend = "backend acme\n server s 10.0.0.3:80";
    for map in ["map(hosts.map)", "map(hosts.map,web)"] {
        assert_findings(&format!("use_backend %[hdr(host),{map}]\n {acme}\n{backend}"), "shadowed-rule");
    }

    let host = "use_backend other if { hdr(host) a.test }";
    let own_solver = format!("backend site\n server s 10.0.0.4:80\n use-server s if {challenge}");
    for correct in [
        format!("{host}\n use_backend acme if {{ path_beg /static/ }}"),
        format!("{host} {{ path_beg /api/ }}\n {acme}"),
        format!("{host} {challenge}\n {acme}"),
        format!("{host}\n {acme} {{ hdr(host) b.test }}"),
        format!("bind :443 ssl crt a.pem\n {host} {{ ssl_fc }}\n {acme}"),
        format!("use_backend site if {{ hdr(host) a.test }}\n {acme}\n{own_solver}"),
        format!("use_backend acme if {{ hdr(host) a.test }}\n {acme}"),
    ] {
        assert_findings(&format!("{correct}\n{backend}"), "");
    }
}

#[test]
fn warnings_are_shown_and_built_in_variables_are_set() {
    let (code, report) = lint(r#"log-format "$HAPROXY_HTTP_LOG_FMT""#, "--json");
    assert_eq!(code, Some(0), "{report}");
    assert!(report["warnings"].to_string().contains("missing timeouts"), "{report}");
    assert_eq!(report["stand_ins"].to_string(), "[]");
}

#[test]
fn a_script_qualifies_the_findings_behind_it() {
    let rules = "
        global
            lua-load absent.lua
        frontend scripted
            bind :81
            http-request lua.audit
            http-request deny if { pathq /a }
            default_backend other";
    let (_, report) = lint(rules, "--json");
    assert_eq!(report["findings"][0]["check"], "query-bypass", "{report}");
    assert!(report["findings"].to_string().contains("unless a script"), "{report}");
}

#[test]
fn a_forgeable_rate_limit_is_proved_by_its_keys() {
    let track = "stick-table type ip size 9 store http_req_rate(1s)\n http-request track-sc0";
    let (_, report) = lint(
        &format!("http-request set-var(txn.a) hdr_ip(x-real-ip)\n {track} var(txn.a),ipmask(24)"),
        "--json",
    );
    for key in ["198.51.100.0", "203.0.113.0"] {
        assert!(report.to_string().contains(&format!("counted as {key}")), "{report}");
    }

    // The first value is still the client's.
    let append = "http-request add-header x-forwarded-for %[src]";
    assert_findings(&format!("{append}\n {track} hdr_ip(x-forwarded-for,1)"), "trusted-header");
    assert_findings(&format!("{append}\n {track} hdr_ip(x-forwarded-for,-1)"), "");
    assert_findings(
        &format!("http-request set-header key %[hdr_ip(x-forwarded-for)]\n {track} hdr(key)"),
        "trusted-header",
    );

    for only_a_proxy in [
        "http-request deny unless { hdr(x-secret) made-up }",
        "listen local\n bind 127.0.0.1:81\n server s 10.0.0.1:80",
    ] {
        let rules = format!("{only_a_proxy}\n {track} hdr_ip(x-real-ip)");
        assert_findings(&rules, "");
        let (_, report) = lint(&rules, "--json");
        assert!(report["not_examined"].to_string().contains("track-sc0"), "{report}");
    }

    // The counter is already in use.
    assert_findings(&format!("{track} src\n http-request track-sc0 hdr_ip(x-real-ip)"), "dead-counter");
}

#[test]
fn nothing_is_reported_without_proof() {
    // A request with a query goes to other servers.
    assert_findings("http-request deny if { pathq /a } !LOCALHOST\n use_backend other if { pathq /a }", "");
    assert_findings("http-request deny unless { hdr(host) a.test }", "");
    let (code, report) = lint("http-request deny if { pathq /a } !{ src -f absent }", "--json");
    assert!(code == Some(1) && report.to_string().contains("with the stand-in for 'absent'"), "{report}");
}

#[test]
fn a_comment_silences_one_check() {
    let rule = "http-request deny if { pathq /a } !{ hdr(x-role) editor }";
    assert_findings(&format!("{rule} # lint: allow query-bypass"), "trusted-header");
    assert_findings(&format!("# lint: allow query-bypass, trusted-header (only a hint)\n {rule}"), "");
    assert_findings("http-request deny if { path /a } # lint: allow path-bypass, host-bypass", "");
    assert_eq!(lint("# lint: allow path", "--json").0, Some(2));
}

#[test]
fn sarif_has_the_place_and_describes_the_checks() {
    let run = &lint("http-request deny if { pathq /a }", "--sarif").1["runs"][0];
    let place = &run["results"][0]["locations"][0]["physicalLocation"];
    assert!(place["artifactLocation"]["uri"] == "a.cfg" && place["region"]["startLine"] == 6, "{run}");
    for rule in run["tool"]["driver"]["rules"].as_array().unwrap() {
        assert!(rule["fullDescription"]["text"].is_string(), "{rule}");
    }
}
