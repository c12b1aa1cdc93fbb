//! `lb diff`, `lb cluster push --dry-run` and `POST /lb/v1/diff`.

use crate::support::client::{Connection, get};
use crate::support::site::Site;
use lb_harness::host::Need;
use serde_json::{Value, json};
use std::process::Command;

const CONFIG: &str = "global
    default-path config
defaults
    mode http
    timeout client 30s
    option forwardfor except 10.0.0.0/8
frontend web
    bind :80
    option forwardfor
    errorloc 503 /one
    errorloc303 503 /two
    acl office src -f office.lst
    acl admin path_beg -i /admin
    http-request capture req.hdr(host) len 64
    http-request deny if admin !office
    http-request set-var(txn.site) req.hdr(host),map(sites.map)
    use_backend api if { var(txn.site) -m str api } { path_reg ^/v[12]/ }
    default_backend app
listen database
    mode tcp
    bind :5432
    tcp-request connection reject if { src 203.0.113.0/24 }
    server one 127.0.0.1:3
backend app
    server one 127.0.0.1:1
backend api
    http-request deny if { method DELETE } !{ req.cook(role) -m str owner }
    server one 127.0.0.1:2
";
const FILES: [(&str, &str); 3] = [
    ("haproxy.cfg", CONFIG),
    ("office.lst", "172.16.0.0/12\n"),
    ("sites.map", "www.test www\napi.test api\n"),
];
const INSTALLED: &str = "listen web
    bind :80
    tcp-request connection reject if { src -f /absent/haproxy/lists/ban.lst }
    server one 127.0.0.1:1
";
const DIFF: &str = "diff old/haproxy.cfg new/haproxy.cfg";

/// Runs lb, and checks its exit code and parts of its output.
#[track_caller]
fn run(site: &Site, words: &str, code: i32, parts: &[&str]) {
    let mut command = Command::new(crate::lb());
    command.args(words.split(' ')).current_dir(site.directory()).env("LB_CONFIG", site.path("haproxy.cfg"));
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && parts.iter().all(|part| text.contains(part)),
        "{parts:?}:\n{text}"
    );
}

/// Writes the files to `old`, and with a replacement to `new`.
fn edited(from: &str, to: &str) -> Site {
    assert!(FILES.iter().any(|(_, text)| text.contains(from)), "{from}");
    let site = Site::new();
    for (name, text) in FILES {
        site.write(&format!("old/{name}"), text);
        site.write(&format!("new/{name}"), text.replace(from, to));
    }
    site
}

#[test]
fn spelling_makes_no_difference() {
    for (from, to) in [
        ("\n", "\n# A comment\n"),
        ("30s", "30000"),
        ("bind :80", "timeout client 30s\n bind :80"),
        (
            "office src -f office.lst\n    acl admin path_beg -i /admin",
            "admin path_beg -i /admin\n acl office src -f office.lst",
        ),
    ] {
        run(&edited(from, to), DIFF, 0, &["No difference in effect."]);
    }
    run(&edited("default_backend app", "default_backend none"), DIFF, 2, &["none"]);
    run(
        &edited("global", "global\n lua-prepend-path lib/?.lua"),
        "diff new/haproxy.cfg new/haproxy.cfg",
        0,
        &["Not compared: the contents of 'lib/?.lua'"],
    );
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn changes_are_shown_with_requests() {
    let changes: &[(&str, &str, &[&str])] = &[
        (
            "30s",
            "5s",
            &[
                "defaults (changed), for ",
                "frontend web, listen database\n",
                "+ timeout client 5s",
                "Reload: in place",
            ],
        ),
        ("global", "global\n nbthread 3", &["Reload: new worker"]),
        ("10.0.0.0/8", "192.0.2.0/24", &["for backend api, backend app", "- request x-forwarded-for"]),
        (
            "errorloc 503 /one\n    errorloc303 503 /two",
            "errorloc303 503 /two\n errorloc 503 /one",
            &["frontend web (changed)"],
        ),
        ("default_backend app", "", &["old: 200 from backend app", "new: 303 from lb"]),
        ("-m str owner", "-i -m str owner", &["role=OWNER", "old: 403"]),
        ("/12", "/16", &["file office.lst (changed)", "--src 172.31.", "new: 403"]),
        (
            "www.test www",
            "www.test api",
            &["+ www.test api", "http://www.test/v", "new: 200 from backend api"],
        ),
        ("path_reg ^/v[12]/", "path,field(3,/) -m str v3", &["http://api.test/x/v3"]),
        ("[12]", "1", &["http://api.test/v2/"]),
        ("owner", "root", &["-X DELETE -H 'Cookie: role=owner' http://api.test/v"]),
        ("113.0/24", "113.0/25", &["--src 203.0.113.254 tcp://", "old: rejected"]),
        ("127.0.0.1:2", "127.0.0.1:4", &["+ server one 127.0.0.1:4", "http://api.test/v"]),
    ];
    for (from, to, parts) in changes {
        run(&edited(from, to), DIFF, 1, parts);
    }
}

#[test]
fn no_edit_is_hidden() {
    const BODY_RULE: &str = "http-request deny if { req.body,json_query($.user.role) -m str admin }";
    let site = Site::new();
    site.write("ban.lst", "10.0.0.1\n");
    for (old, new, code, part) in [
        (
            ".if defined(UNSET)\n http-request deny\n.endif",
            ".if defined(UNSET)\n.endif",
            1,
            "- http-request deny",
        ),
        (
            "http-request deny if { path \"/${UNSET}\" }",
            "http-request deny if { path \"/${OTHER}\" }",
            1,
            "is unknown",
        ),
        (
            "http-request deny if { src -f ban.lst }",
            "http-request deny if { src -f ban.lst }",
            0,
            "from one path",
        ),
        (
            "http-request deny unless { path_reg ^/[^/]+/a }",
            "http-request deny unless { path_reg ^/[a-z0-9]+/a }",
            1,
            "new: 403",
        ),
        (
            "option literal-rules\n http-request deny if { path_beg /a }",
            "option literal-rules\n http-request deny if { url_beg /a }",
            1,
            "admitted:\n\n  --http2",
        ),
        (&format!("option http-buffer-request\n {BODY_RULE}"), BODY_RULE, 1, "--late"),
        (
            "http-request deny if { path /z }",
            "http-response set-header a b",
            1,
            "admitted:\n\n  http://host.example/z",
        ),
    ] {
        for (name, rules) in [("old.cfg", old), ("new.cfg", new)] {
            site.write(name, format!("listen l\n mode http\n bind :80\n {rules}\n server s 10.0.0.1:80\n"));
        }
        run(&site, "diff --examples 1 old.cfg new.cfg", code, &[part]);
    }
}

#[test]
fn literal_rules_are_shown_with_a_spelling() {
    let site = Site::new();
    for (rule, request) in [
        ("deny if { path_beg -i /admin }", "http://host.example//admin"),
        ("deny if { path_end -i .bak }", "http://host.example/x.ba%6b"),
        ("deny if { urlp(debug) -i on }", "http://host.example/?debug=o%6e"),
        ("deny if { hdr(host) -i a.test }", "http://a.test./"),
        ("deny unless { path_beg /public/ }", "http://host.example/public/.."),
    ] {
        for (name, option) in [("normal.cfg", ""), ("literal.cfg", "option literal-rules")] {
            let text = format!(
                "defaults
                     mode http
                     {option}
                 listen web
                     bind :80
                     http-request {rule}
                     server s 10.0.0.1:80\n"
            );
            site.write(name, text);
        }
        run(&site, "diff normal.cfg literal.cfg", 1, &["+ option literal-rules", "Newly admitted", request]);
        run(&site, "diff literal.cfg normal.cfg", 1, &["- option literal-rules", "old: 200", request]);
    }
}

#[test]
fn a_revision_has_its_own_lists() {
    let Some(git) = (lb_harness::debian::Tool { program: "git", package: "git" }).require() else { return };
    let site = edited("/12", "/16");
    site.write("old/roles/haproxy.cfg", INSTALLED);
    site.write("old/files/ban.lst", "10.0.0.1\n10.0.0.2\n");
    for words in
        ["init -q", "add old", "-c user.name=a -c user.email=a@a.test -c commit.gpgsign=false commit -qm a"]
    {
        let status = Command::new(&git).args(words.split(' ')).current_dir(site.directory()).status();
        assert!(status.unwrap().success());
    }

    run(&site, "diff --git HEAD old/haproxy.cfg", 0, &["No difference in effect."]);
    site.write("old/office.lst", "172.16.0.0/12\n10.0.0.1\n");
    run(&site, "diff --git HEAD old/haproxy.cfg", 1, &["Newly admitted:\n\n  --src 10.0.0.1"]);
    run(&site, "diff --git HEAD new/haproxy.cfg", 2, &["has no new/haproxy.cfg"]);
    run(&site, "diff --git absent old/haproxy.cfg", 2, &["absent"]);

    run(&site, "diff --git HEAD old/roles/haproxy.cfg", 0, &["files/ban.lst' stands in"]);
    site.write("old/files/ban.lst", "10.0.0.1\n");
    run(&site, "diff --git HEAD old/roles/haproxy.cfg", 1, &["Newly admitted:\n\n  --src 10.0.0.2"]);
}

#[test]
fn each_directory_has_its_own_installed_lists() {
    let site = Site::new();
    for (side, list) in [("old", "10.0.0.1\n"), ("new", "")] {
        site.write(&format!("{side}/haproxy.cfg"), INSTALLED);
        site.write(&format!("{side}/lists/ban.lst"), list);
    }
    run(&site, DIFF, 1, &["Newly admitted:\n\n  --src 10.0.0.1"]);
}

#[test]
fn a_cache_before_a_chained_refusal_admits_no_request() {
    const CACHE: &str = "http-request cache-use pages\n http-response cache-store pages";
    let site = Site::new();
    for (side, frontend, backend) in [("old", "", CACHE), ("new", CACHE, "")] {
        let config = format!(
            "cache pages
                total-max-size 1
            defaults
                mode http
            listen web
                bind :80
                {frontend}
                server app abns@app send-proxy
            listen app
                bind abns@app accept-proxy
                http-request deny unless {{ src 10.0.0.0/8 }}
                {backend}
                server one 127.0.0.1:1\n"
        );
        site.write(&format!("{side}/haproxy.cfg"), config);
    }
    run(&site, DIFF, 1, &["\n0 of "]);
}

#[test]
fn requests_are_taken_from_logs() {
    let site = edited("127.0.0.1", "127.0.0.2");
    let words = format!("{DIFF} --log log");
    for (line, part) in [
        (
            r#"Jan  2 03:04:05 a haproxy[1]: 2001:db8::1:4000 [02/Jan/2026:03:04:05.006] web api/one 0/0/0/1/1 200 75 - - ---- 1/1/0/0/0 0/0 {api.test} "PUT /v1/a HTTP/1.1""#,
            "--src 2001:db8::1 -X PUT http://api.test/v1/a",
        ),
        (
            r#"10.1.1.1 - - [02/Jan/2026:03:04:05 +0000] "GET /a HTTP/1.1" 200 75 "" "" 4000 006 "web" "app" "one" 0 0 0 1 1 ---- 1 1 0 0 0 0 0 "" """#,
            "1 requests of the log have no host",
        ),
        (
            r#"::1 - ann [02/Jan/2026:03:04:05 +0000] "GET /a HTTP/1.1" 200 75 "-" "curl/8" "-""#,
            "--src ::1 -H 'User-Agent: curl/8'",
        ),
        (
            "10.1.1.1:4000 [02/Jan/2026:03:04:05.006] database database/one 1/0/5 75 -- 1/1/0/0/0 0/0",
            "--src 10.1.1.1 tcp://host.example:5432",
        ),
    ] {
        site.write("log", format!("{line}\nProxy web started.\n"));
        run(&site, &words, 1, &[part, "1 of 1 requests differ", "1 lines of the log"]);
    }

    site.write("log", "10.1.1.1:4000 [02/Jan/2026:03:04:05.006] web api/one 0/0/0/1/1 200 75 - - ---- 1/1/0/0/0 0/0 {api.test} \"DELETE /v1/a HTTP/1.1\"");
    run(&site, &words, 1, &["The effect on 1 requests is unknown"]);
    site.write("log", "é [\"{\n");
    run(&site, &words, 2, &["The log has no line"]);
}

#[test]
fn dry_run_compares_with_what_runs() {
    let mut site = Site::new();
    site.write("maps/words", "/word one\n");
    site.write("empty/keep", "");
    let jail = if Need::Root.is_met() { "user nobody\n chroot empty" } else { "" };
    site.start(&format!(
        "global
             {jail}
             shared-config restricted
             stats socket unix@push.sock level admin cluster-write
         userlist api
             group admin
             user a insecure-password b groups admin
         frontend api
             bind <1>
             http-request use-service api
         frontend web
             bind <0>
             http-request return status 200 hdr x-word %[path,map(maps/words)]"
    ));

    let config = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    run(&site, "cluster push --dry-run haproxy.cfg", 0, &["No difference in effect."]);

    let body = json!({ "config": config.replace("status 200", "status 404") }).to_string();
    let headers = [("authorization", "Basic YTpi"), ("content-type", "application/json")];
    let mut connection = Connection::open(site.at[1], false, None).unwrap();
    let response = connection.send("POST", "/lb/v1/diff", &headers, body.as_str()).unwrap();
    let report: Value = serde_json::from_slice(&response.body).unwrap();
    assert!(report["examples"][0]["new"].to_string().contains("404 from lb"), "{report}");

    site.write("maps/words", "/word two\n");
    run(
        &site,
        "cluster push --dry-run haproxy.cfg",
        0,
        &["- 1 stored entry", "+ /word two", "+ response x-word: two"],
    );
    site.write("broken.cfg", config + " bogus\n");
    run(&site, "cluster push --dry-run broken.cfg", 1, &["bogus"]);
    assert_eq!(get(site.at[0], "/word", &[]).header("x-word"), Some("one"));

    let outside = tempfile::NamedTempFile::new().unwrap();
    site.start(&format!(
        "global\n shared-config on\n stats socket unix@push.sock level admin cluster-write
        frontend web\n bind <0>\n http-request deny if {{ src -f {} }}",
        outside.path().display()
    ));
    run(&site, "cluster push --dry-run haproxy.cfg", 0, &["Not compared: the contents of '/"]);
}

#[test]
fn dry_run_compares_all_files_and_names_runtime_changes() {
    const PUSH: &str = "cluster push --dry-run haproxy.cfg";
    let mut site = Site::new();
    let second = "backend app\n server a 127.0.0.1:1\n server b 127.0.0.1:2 disabled weight 3 minconn 2\n";
    site.write("second.cfg", second);
    site.start_with(
        "global\n shared-config restricted\n stats socket unix@push.sock level admin cluster-write
        frontend web\n bind <0>\n http-request deny if { path /a }\n default_backend app",
        |launch| launch.arg("-f").arg("second.cfg"),
    );
    run(&site, PUSH, 0, &["No difference in effect."]);

    site.cli("set weight app/a 7; del server app/b; add acl #0 /b; set maxconn frontend web 5");
    site.write("second.cfg", format!("{second} http-request deny\n"));
    run(
        &site,
        PUSH,
        0,
        &[
            "new: 403",
            "changes to server app/a (weight)",
            "app/b (deleted)",
            "the patterns at haproxy.cfg:",
            "web (maxconn)",
        ],
    );
}

/// The product of both counts exceeds the search's limit on evaluated lines.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn many_rules_share_one_long_acl() {
    let repeat =
        |line: &str| String::from_iter((0..1100).map(|number| line.replace('N', &number.to_string())));
    let rules = repeat("acl a hdr(x-site) hN.test\n") + &repeat("http-request deny if a { path /pN }\n");
    let site = Site::running(&format!("frontend web\n bind <0>\n{rules}"));
    let status = |name| get(site.at[0], "/p9", &[("x-site", name)]).status;
    assert_eq!(["h1099.test", "h1100.test"].map(status), [403, 503]);
    let config = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    site.write("new.cfg", config.replace("/p1090", "/q"));
    run(&site, "diff --examples 1 haproxy.cfg new.cfg", 1, &["old: 403"]);
}

#[test]
#[ignore = "a measurement: `just bench report LB management`"]
fn time_for_ten_thousand_rules() {
    let repeat =
        |line: &str| String::from_iter((0..10_000).map(|number| line.replace('N', &number.to_string())));
    let site = Site::new();
    site.write("hosts.map", repeat("hN.test sN\n"));
    for (name, rules, from, to) in [
        ("one denial", repeat("http-request deny if { path /pN }\n"), "/p9990", "/q"),
        ("all denials", repeat("http-request deny if { path /pN }\n"), "/p", "/q"),
        (
            "one of 10,000 backends",
            repeat("acl aN hdr(host) hN.test\nuse_backend bN if aN\n")
                + &repeat("backend bN\nserver sN 127.0.0.1:1\n"),
            "s9990 127.0.0.1",
            "s9990 127.0.0.2",
        ),
        ("one long ACL", repeat("acl a hdr(host) hN.test\n") + "http-request deny if a\n", "h9990", "g"),
        (
            "all with one long ACL",
            repeat("acl a hdr(host) hN.test\n") + &repeat("http-request deny if a { path /pN }\n"),
            "/p9990",
            "/q",
        ),
        ("one map", repeat("http-request deny if { hdr(host),map(hosts.map) -m str sN }\n"), "s9990", "t"),
        (
            "no conditions",
            repeat("http-request set-var(txn.a) int(N)\n") + "http-request deny\n",
            "deny",
            "allow",
        ),
    ] {
        let config = format!("defaults\nmode http\nfrontend web\nbind :80\n{rules}");
        site.write("new/haproxy.cfg", config.replace(from, to));
        site.write("old/haproxy.cfg", config);
        let began = std::time::Instant::now();
        run(&site, DIFF, 1, &["Examples"]);
        println!("{name}: {:.1?}", began.elapsed());
    }
}

#[test]
fn no_assumption_is_dropped_silently() {
    let site = edited("203.0.113.0/24", "branch.invalid/24");
    run(&site, "diff new/haproxy.cfg old/haproxy.cfg", 1, &["'branch.invalid/24' stands for"]);
    let rules =
        String::from_iter((1..=101).map(|range| format!("\n http-request deny if {{ rand({range}) 1 }}")));
    let site = edited("if admin !office", &format!("if admin !office{rules}"));
    run(&site, "explain -f new/haproxy.cfg a.test", 0, &["further assumptions are not listed"]);
}
