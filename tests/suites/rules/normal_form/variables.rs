//! Variables and flags pass a test's effect on to the rule that reads them.

use super::{check, check_in, send};
use crate::support::site::Site;

#[test]
fn a_variable_holds_both_forms_for_the_rules_that_test_it() {
    let mut cases = Vec::new();
    for scope in ["txn", "req", "sess"] {
        for (rules, table) in [
            (
                "http-request set-var(SCOPE.path) path
                 http-request deny if { var(SCOPE.path) -m beg /admin }",
                "403 /admin //admin /%61dmin /Admin \n app /x //X \n 400 /x/../admin",
            ),
            (
                "http-request set-var(SCOPE.path) path
                 http-request deny unless { var(SCOPE.path) -m end .css }",
                "app /a.css \n 403 /a.CSS /admin;.css",
            ),
            (
                "http-request set-var(SCOPE.closed) bool(1) if { path_beg /admin }
                 http-request deny if { var(SCOPE.closed) -m bool }",
                "403 /admin //admin /Admin \n app /x //X \n 400 /x/../admin",
            ),
            (
                "http-request set-var(SCOPE.open) bool(1) if { path_beg /public/ } || { path_end .css }
                 http-request deny unless { var(SCOPE.open) -m bool }",
                "app /public/x /a.css \n 403 /PUBLIC/x //public/x /admin;.css \n 400 /public/../x",
            ),
        ] {
            cases.push((rules.replace("SCOPE", scope), table));
        }
    }
    check(&Vec::from_iter(cases.iter().map(|(rules, table)| (rules.as_str(), *table))));
}

#[test]
fn a_refusal_is_followed_through_copies_maps_and_sections() {
    let mut site = Site::new();
    site.write("zones.map", "/admin closed\n");
    check_in(
        &mut site,
        &[
            (
                "http-request set-var(txn.a) path
                 http-request set-var(txn.b) var(txn.a),field(2,/)
                 http-request deny if { var(txn.b) -m str admin }",
                "403 //admin/x /Admin \n app /x/admin",
            ),
            (
                "http-request set-var(txn.host) req.hdr(host)
                 http-request deny if { var(txn.host) -m str a.test }",
                "403 A.test|/ a.test.:80|/ \n app / /x/../y",
            ),
            (
                "http-request set-var(txn.zone) path,map_beg(zones.map,open)
                 http-request deny if { var(txn.zone) -m str closed }",
                "403 //admin /Admin \n app /X",
            ),
            (
                "http-request set-var(txn.path) path
                 http-request set-path /rewritten
                 http-request deny if { var(txn.path) -m beg /admin }",
                "403 //admin \n rewritten /x",
            ),
            (
                "http-request set-var(txn.path) path
                 http-response deny deny_status 403 if { var(txn.path) -m beg /admin }",
                "403 /admin //admin /Admin \n app /x",
            ),
            (
                "http-request set-var(txn.closed) bool(1) if { path_beg /admin }
                 use_backend guarded if TRUE
                 backend guarded
                     http-request deny if { var(txn.closed) -m bool }
                     server s APP",
                "403 //admin /Admin \n app /x",
            ),
            // No refusal reads this flag.
            (
                "http-request set-var(txn.old) bool(1) if { path_beg /old }
                 http-request deny if { path_beg /admin }
                 http-request redirect location /new if { var(txn.old) -m bool }",
                "302 /old \n app //old /Old",
            ),
        ],
    );
}

#[test]
fn formats_see_the_sent_form_of_a_tested_variable() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request set-var(txn.path) path
             http-request deny if { var(txn.path) -m beg /admin }
             http-request return content-type text/plain lf-string '%[var(txn.path)] %[path] %[hdr(host)]'",
    );
    assert_eq!(send(site.at[0], "A.test.", "//X;y/%41").unwrap().text(), "//X;y/%41 //X;y/%41 A.test.");
}

#[test]
fn a_fallback_does_not_erase_the_normal_forms_value() {
    let mut site = crate::support::site::Site::new();
    site.write("exact.map", "/admin closed\n");
    site.write("prefix.map", "/ open\n");
    super::check_in(
        &mut site,
        &[(
            "http-request set-var(txn.match) path,map(exact.map)
             http-request set-var(txn.match) path,map_beg(prefix.map) if !{ var(txn.match) -m found }
             http-request deny if { var(txn.match) -m str closed }",
            "403 /admin /%61dmin //admin /admin;x \n app /page /Page/",
        )],
    );
}
