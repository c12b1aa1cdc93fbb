//! The spellings that a refusing test matches, and those that an exempting test does not.

use super::{check, check_in, echo, expect};
use crate::support::compare::connect;
use crate::support::site::Site;
use lb_harness::wait;
use std::io::Write;

#[test]
fn a_refusing_test_matches_every_spelling_of_a_path() {
    check(&[
        (
            "http-request deny if { path_beg /admin }",
            r"403 /admin //admin /./admin /%2e/admin /%61dmin /Admin /%41DMIN /%2fadmin /\admin /%5Cadmin
              403 /;x/admin /.;x/admin /%61dmin/%zz /%61dmin/% http://site.test//admin
              app / /x/admin /%2561dmin /ad/min /?/admin /x;/admin //x /X/%41;b\c /100% /%zz",
        ),
        (
            "http-request deny if { path /a/b }",
            r"403 /a/b /a/b/ /a//b /a/./b /a/b/. /a;x/b;y=1 /a%2Fb /a\b /A/B//?q
              app /a/bc /a/b/c /ab",
        ),
        ("http-request deny if { path_beg /a/ }", "403 /a/ //a/ /A/x /a;x/ \n app /ab"),
        ("http-request deny if { path_end .bak }", "403 /x.BAK /x%2ebak /x.bak/ /x.bak;y \n app /x.bak/y"),
        ("http-request deny if { path_sub /.git }", "403 /x/%2egit/y /x/.GIT \n app /x.git"),
        ("http-request deny if { path_dir secret }", r"403 /x/SECRET/y /x\secret\y /secret;x"),
        ("http-request deny if { path_beg /WEB-INF }", "403 /WEB-INF /web-inf //Web-Inf \n app /web"),
        ("http-request deny if { path_reg ^/v[0-9]+/x$ }", "403 /V1/X //v1/x /v%31/x/ \n app /v/x"),
        ("http-request deny if { path_reg ^/WEB-INF/ }", "403 //WEB-INF/x /WEB%2dINF/x \n app /x"),
        ("http-request deny if { path,field(2,/) -m str admin }", "403 //admin/x /Admin \n app /x/admin"),
        ("http-request deny if { path,url_dec -m beg /admin }", "403 /%61dmin/% //admin \n app /x%"),
        ("http-request deny unless !{ path_beg /admin }", "403 //admin /Admin \n app /x"),
        (
            "acl inner path_beg /admin
             acl outer acl(inner)
             http-request deny if outer",
            "403 //admin /Admin \n app /x",
        ),
    ]);
}

#[test]
fn a_pattern_with_capitals_and_a_final_slash_matches_in_lower_case() {
    const TABLE: &str = "403 /WEB-INF/ /web-inf/ /Web-Inf/ \n app /web-inf";
    let mut site = Site::new();
    site.write("paths.map", "/WEB-INF/ staff\n");
    for rules in [
        "http-request deny if { path /WEB-INF/ }",
        "http-request deny if { path_beg /WEB-INF/ }",
        "http-request deny if { base_beg site.test/WEB-INF/ }",
        "http-request deny if { path,map_beg(paths.map) -m found }",
        "http-request set-var(txn.path) path
         http-request deny if { var(txn.path) -m beg /WEB-INF/ }",
        "use_backend %[path,map_beg(paths.map,app)]
         backend staff
             http-request deny",
    ] {
        check_in(&mut site, &[(rules, TABLE)]);
    }
}

#[test]
fn every_match_method_sees_through_capitals_and_a_final_slash() {
    const TABLE: &str = "403 /Wiki/Page/ /wiki/page/ /WIKI/PAGE/ \n app /Wiki/Other/";
    check(&[
        ("http-request deny if { path /Wiki/Page }", TABLE),
        ("http-request deny if { path /wiki/page }", TABLE),
        ("http-request deny if { path -i /WIKI/page }", TABLE),
        ("http-request deny if { path_beg /Wiki/Page }", TABLE),
        ("http-request deny if { path_sub i/Page }", TABLE),
        ("http-request deny if { path_end /Page }", TABLE),
        ("http-request deny if { path_dir Page }", TABLE),
        ("http-request deny if { path_reg /Page$ }", "403 /Wiki/Page/ \n app /wiki/page/"),
    ]);
}

#[test]
fn urls_hosts_and_queries_have_normal_forms() {
    check(&[
        ("http-request deny if { url_beg /admin }", "403 //admin /Admin http://site.test/admin \n app /x"),
        ("http-request deny if { pathq /a?b=c }", "403 //a?b=c /a?b=%63 /a;x?%62=c \n app /a?b%3Dc /a"),
        ("http-request deny if { base_beg a.test/x }", "403 A.test|/x a.test.:80|//X \n app /x a.test|/y"),
        ("http-request deny if { baseq a.test/x?y }", "403 a.test:80|//x?%79 \n app a.test|/x"),
        (
            "http-request deny if { hdr(host) a.test }",
            "403 a.test|/ A.TEST|/ a.test:8080|/ a.test.|/ A.test.:80|/
             app a.test.b|/ aa.test|/ a.tests:80|/",
        ),
        ("http-request deny if { hdr_end(host) .a.test }", "403 x.A.test.:80|/ \n app xa.test|/"),
        ("http-request deny if { query -m sub a=b }", "403 /?%61=%62 /?x=%&%61=b \n app /?a%3Db /?a=%2562"),
        ("http-request deny if { urlp(debug) on }", "403 /?debug=%6fn /?%64ebug=on \n app /?x=%26debug=on"),
        ("http-request deny if { urlp(q),url_dec -m sub <b> }", "403 /?q=%3Cb%3E /?q=%3Cb%3E% \n app /?q=5%"),
    ]);
}

#[test]
fn every_kind_of_refusal_counts_but_no_other_action() {
    let cases = [
        ("http-request deny deny_status 404", "404"),
        ("http-request auth", "401"),
        ("timeout tarpit 1ms\n http-request tarpit deny_status 429", "429"),
        ("http-request reject", "closed"),
        ("http-request return status 410", "410"),
        ("http-request return status 503", "503"),
        ("tcp-request inspect-delay 1m\n tcp-request content reject", "closed"),
        ("http-request return status 204", "app"),
        ("http-request redirect location /login", "app"),
        ("http-request set-path /other", "app"),
    ]
    .map(|(rule, outcome)| {
        (format!("{rule} if {{ path_beg /admin }}"), format!("{outcome} //admin /Admin\n app /x"))
    });
    check(&cases.each_ref().map(|(rules, table)| (rules.as_str(), table.as_str())));
}

#[test]
fn silent_drop_is_a_refusal() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request silent-drop if { path_beg /admin }
             http-request return status 204",
    );
    let mut stream = connect(site.at[0]);
    stream.write_all(b"GET //admin HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    wait::until("the drop", || site.stat("web", "FRONTEND", "dreq") == "1");
}

#[test]
fn an_exemption_must_hold_as_sent_and_without_parameters() {
    const PUBLIC: &str = "app /public/ /public/x /public//x /public/X;y=1 /public/%41
                          403 /x /PUBLIC/x //public/x /%70ublic/x /public;x/
                          400 /public/../x /public/..;/x /public/%2e%2e/x";
    check(&[
        ("http-request deny unless { path_beg /public/ }", PUBLIC),
        ("http-request deny if !{ path_beg /public/ }", PUBLIC),
        ("http-request allow if { path_beg /public/ }\n http-request deny", PUBLIC),
        ("http-request deny unless { path_end .css }", "app /a.css /a;v=1/b.css \n 403 /admin;.css /a.CSS"),
        ("http-request allow if { path_end .css }\n http-request deny", "app /a.css \n 403 /admin;.css"),
        (
            "http-request deny if { path_beg /a } !{ path_beg /a/open }",
            "app /a/open /x \n 403 /A/x //a/x /a/OPEN //a/open",
        ),
        ("http-request allow unless { path_beg /admin }\n http-request deny", "app /x \n 403 //admin /Admin"),
        ("http-request deny unless { hdr(host) a.test }", "app a.test|/ \n 403 A.test|/ a.test.|/"),
        (
            "tcp-request inspect-delay 1m
             tcp-request content accept if { path_end .css }
             tcp-request content reject",
            "app /a.css \n closed /admin;.css /a.CSS",
        ),
    ]);
}

#[test]
fn a_rule_that_tests_the_path_refuses_parent_segments_and_nul() {
    check(&[
        (
            "http-request deny if { path_beg /admin }",
            r"400 /x/../y /.. /x/%2e%2E/y /x/.%2e /x%2f..%2fy /x\..\y /x/..;a/y /x%00 /x/../admin
              app /x..y /..x /x/... /x/%252e%252e/y /?next=../x /?a=%00",
        ),
        ("http-request deny if { url_beg /admin }", "400 /x/../admin"),
        ("http-request deny if { base_beg site.test/admin }", "400 /x/../admin"),
        // No refusal depends on the path.
        ("", "app /x/../y /x%00"),
        ("http-request deny if { hdr(host) a.test } || { urlp(a) b }", "app /x/../y /x%00"),
        ("http-request deny if METH_POST\n http-request set-header x-a 1 if { path /a }", "app /x/../y"),
        // Earlier rules come first.
        (
            "http-request redirect location / if { path_sub .. }
             http-request deny if { path_beg /admin }",
            "302 /x/../y",
        ),
        (
            r"http-request replace-path ^/x/\.\.(/.*) \1
              http-request deny if { path_beg /admin }",
            "rewritten /x/../y \n 403 /x/../admin",
        ),
    ]);
}

#[test]
fn normalize_uri_resolves_parent_segments_before_the_rules() {
    let app = echo("app");
    let site = Site::running(&format!(
        "global
             expose-experimental-directives
         listen web
             mode http
             bind <0>
             http-request normalize-uri path-strip-dotdot
             http-request deny if {{ path_beg /admin }}
             server s {}",
        app.address
    ));
    expect(&site, "rewritten /x/../y \n 403 /x/../admin");
}

#[test]
fn long_lists_of_rules_match_the_normal_form() {
    let mut cases = Vec::new();
    for (test, table) in [
        (
            "path /Page-N",
            "403 /Page-7 /page-7 //Page-0 /Page-39/ /%50age-20;x \n app /Page-40 \n 400 /x/../y",
        ),
        ("path_beg /dir-N/", "403 //dir-7/x /DIR-39/x \n app /dir-40/x"),
        ("path_end .eN", "403 /x.E7 /x.e39/ /x%2ee0 \n app /x.e40"),
        ("path_reg ^/r-N/[a-z]+$", "403 //r-7/x /R-39/X /r-0/x/ \n app /r-7/1"),
        ("hdr(host) h-N.test", "403 H-7.test|/ h-39.test.:80|/ \n app h-40.test|/"),
    ] {
        let tests = Vec::from_iter((0..40).map(|number| test.replace('N', &number.to_string())));
        let rules = tests.iter().map(|test| format!("http-request deny if {{ {test} }}\n"));
        cases.push((String::from_iter(rules), table));
        let acl = String::from_iter(tests.iter().map(|test| format!("acl closed {test}\n")));
        cases.push((acl + "http-request deny if closed", table));
    }

    let allowed = (0..40).map(|number| format!("http-request allow if {{ path_end .e{number} }}\n"));
    cases.push((String::from_iter(allowed) + "http-request deny", "app /x.e7 \n 403 /x.E7 /admin;.e7"));
    check(&Vec::from_iter(cases.iter().map(|(rules, table)| (rules.as_str(), *table))));
}

#[test]
fn maps_count_only_the_entries_that_the_normal_form_adds() {
    let mut site = Site::new();
    site.write("closed.map", "/admin no\n/Reports no\n");
    site.write("open.map", "/Public/ yes\n");
    site.write("all.map", "/Public/ yes\n/ no\n");
    check_in(
        &mut site,
        &[
            (
                "http-request deny if { path,map_beg(closed.map) -m found }",
                "403 //admin /ADMIN //Reports /reports \n app /x",
            ),
            (
                "http-request set-var(txn.answer) path,map_beg(closed.map)
                 http-request deny if { var(txn.answer) -m str no }",
                "403 //admin /Reports /reports /REPORTS/x \n app /x /X",
            ),
            ("http-request deny if { path,map_beg(closed.map,yes) -m str no }", "403 /%61dmin \n app /X"),
            ("http-request deny unless { path,map_beg(open.map) -m found }", "app /Public/ \n 403 /public/"),
            (
                "http-request deny if { path,map_beg(open.map,no) -m str no }",
                "app /Public/ /Public/X \n 403 /public/ /x",
            ),
            (
                "http-request deny if { path,map_beg(all.map) -m str no }",
                "app /Public/ /Public/X \n 403 /public/ /x",
            ),
        ],
    );
}

#[test]
fn patterns_that_change_at_run_time_match_the_normal_form() {
    let app = echo("app");
    let mut site = Site::new();
    site.write("closed.lst", String::from_iter((0..100).map(|number| format!("/Old-{number}/\n"))));
    site.start(&format!(
        "listen web
             bind <0>
             http-request deny if {{ path_beg -f closed.lst }} || {{ path,map(virt@pages) -m found }}
             server s {}",
        app.address
    ));
    expect(&site, "403 /old-7/x \n app //new/x //page");

    site.cli("add acl closed.lst /New/; add map virt@pages /Page no");
    expect(&site, "403 /New/x /new/x //NEW/x /page //Page/");

    site.cli("del acl closed.lst /New/; del acl closed.lst /Old-7/; clear map virt@pages");
    expect(&site, "app /New/x /new/x /old-7/x /page \n 403 /old-8/x");
}

#[test]
fn literal_rules_apply_to_their_own_section() {
    check(&[
        (
            "option literal-rules
             http-request deny if { path_beg /admin } || { hdr(host) a.test } || { urlp(a) b }",
            "403 /admin a.test|/ /?a=b \n app //admin /Admin /x/../admin /x%00 A.test|/ /?a=%62",
        ),
        ("option literal-rules\n http-request deny unless { path_end .css }", "app /admin;.css"),
        (
            "option literal-rules
             http-request deny if { path_beg /front }
             use_backend strict if TRUE
             backend strict
                 http-request deny if { path_beg /back }
                 server s OTHER",
            "other //front \n 403 //back",
        ),
        (
            "http-request deny if { path_beg /front }
             use_backend literal if TRUE
             backend literal
                 option literal-rules
                 http-request deny if { path_beg /back }
                 server s OTHER",
            "403 //front \n other //back",
        ),
    ]);
}

#[test]
fn a_dot_segment_matters_only_where_the_result_depends_on_the_path() {
    check(&[
        (
            "http-request deny if { path_beg /admin } { hdr(host) www.test }",
            "400 www.test|/a/../b \n app s3.test|/a/../b",
        ),
        ("http-request deny if { path_beg /admin } !{ src 127.0.0.0/8 }", "app /a/../b"),
    ]);
}

#[test]
fn encoded_patterns_and_the_captured_target_are_judged() {
    check(&[
        (
            "http-request deny if { path_beg /café '/my files' }",
            "403 /caf%C3%A9 /CAF%c3%a9/x /my%20files \n app /cafe",
        ),
        ("http-request deny if { capture.req.uri -m beg /admin }", "403 //admin /Admin?x \n app /Page"),
    ]);
}
