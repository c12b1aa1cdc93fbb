//! A counter whose limit refuses counts all spellings together.

use super::{check, check_in};
use crate::support::site::Site;

#[test]
fn spellings_share_a_limit() {
    check(&[
        (
            "stick-table type ip size 10 store http_req_cnt
             http-request track-sc0 src if { path /login }
             http-request deny deny_status 429 if { sc_http_req_cnt(0) gt 3 }",
            "app /login //login /Login /x \n 429 /%6cogin /login/ /login \n app /x",
        ),
        (
            "stick-table type ip size 10 store gpc0
             http-request track-sc0 src
             http-request sc-inc-gpc0(0) if { path_beg /trap }
             http-request deny if { sc_get_gpc0(0) gt 1 }",
            "app /x //trap /x \n 403 /TRAP /x",
        ),
        (
            "stick-table type string size 10 store http_req_cnt
             http-request track-sc0 path
             http-request deny deny_status 429 if { sc_http_req_cnt(0) gt 3 }",
            "app /a //a /A/ /b \n 429 /%61 /a;x /a \n app /b",
        ),
        (
            "stick-table type binary len 20 size 10 store http_req_cnt
             http-request track-sc0 base32+src
             http-request deny deny_status 429 if { sc_http_req_cnt(0) gt 2 }",
            "app /a SITE.test|//a /b \n 429 site.test.:80|/A \n app b.test|/a",
        ),
        (
            "stick-table type string size 10 store http_req_cnt
             http-request track-sc0 req.hdr(host)
             http-request deny deny_status 429 if { sc_http_req_cnt(0) gt 2 }",
            "app a.test|/ A.test|/ b.test|/ \n 429 a.test.:80|/",
        ),
        (
            "stick-table type ip size 10 store http_req_cnt
             http-request track-sc0 src unless { path_end .css }
             http-request deny deny_status 429 if { sc_http_req_cnt(0) gt 1 }",
            "app /a.css /a.css /login \n 429 /login;.css \n app /a.css",
        ),
    ]);
}

#[test]
fn only_a_limit_is_keyed_by_the_normal_form() {
    const TRACK: &str = "stick-table type string size 10 store http_req_cnt\n http-request track-sc0 path";
    const LIMIT: &str = "http-request deny if { sc_http_req_cnt(0) gt 9 }";
    let mut site = Site::new();
    for (rules, key) in [
        (format!("{TRACK}\n {LIMIT}"), "key=/a/b "),
        (format!("{TRACK}\n {LIMIT}\n option literal-rules"), "key=//A/b/ "),
        (format!("{TRACK}\n http-request deny if {{ path_beg /admin }}"), "key=//A/b/ "),
    ] {
        check_in(&mut site, &[(rules.as_str(), "app //A/b/")]);
        let table = site.cli("show table web");
        assert!(table.contains(key) && table.matches("key=").count() == 1, "{rules}\n{table}");
    }
}

#[test]
fn another_spelling_does_not_escape_a_later_limit() {
    check(&[(
        "http-request track-sc0 src table loose if { path_beg /static/ }
         http-request track-sc0 src table tight
         http-request deny deny_status 429 if { sc_http_req_cnt(0,tight) gt 1 } || { sc_http_req_cnt(0,loose) gt 99 }
         backend loose
             stick-table type ip size 10 store http_req_cnt
         backend tight
             stick-table type ip size 10 store http_req_cnt",
        "app /static/a /static/a /STATIC/a \n 429 /STATIC/a",
    )]);
}

#[test]
fn an_operators_key_and_a_headers_count_keep_working() {
    let site = crate::support::site::Site::running(
        "frontend web
             bind <0>
             stick-table type string size 10 store gpc0,http_req_cnt
             http-request track-sc0 path
             http-request deny if { sc_get_gpc0(0) gt 0 } || { sc_http_req_cnt(0) gt 9 }
             http-request return hdr x-count %[path,table_http_req_cnt]",
    );
    site.cli("set table web key /Files/Leak.pdf data.gpc0 1");
    super::expect(&site, "403 /Files/Leak.pdf");
    for (target, count) in [("/Page/", "1"), ("/PAGE", "2")] {
        assert_eq!(super::send(site.at[0], "site.test", target).unwrap().header("x-count"), Some(count));
    }
}
