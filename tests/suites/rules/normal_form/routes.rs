//! Routes follow the sent form, unless that would get around a backend's rules.

use super::{check, check_in};
use crate::support::site::Site;

#[test]
fn a_spelling_cannot_avoid_the_backend_that_guards_its_server() {
    check(&[
        (
            "use_backend staff if { path_beg /admin }
             backend staff
                 http-request deny unless { urlp(key) 1 }
                 server s APP",
            "403 /admin //admin /%61dmin /Admin \n app /x //X /admin?key=1 //admin?key=1 \n 400 /x/../admin",
        ),
        (
            "use_backend staff if { hdr(host) staff.test }
             backend staff
                 http-request auth unless { src 10.0.0.0/8 }
                 server s APP",
            "401 staff.test|/ STAFF.test|/ staff.test.:80|/ \n app / /x/../y",
        ),
        (
            "use_backend closed if { path_beg /admin }
             backend closed
                 http-request deny",
            "403 /admin //admin /Admin \n app /x",
        ),
        (
            "http-request set-var(txn.path) path
             use_backend staff if { var(txn.path) -m beg /admin }
             backend staff
                 http-request deny unless { src 10.0.0.0/8 }
                 server s APP",
            "403 /admin //admin \n app /x",
        ),
    ]);
}

#[test]
fn another_spelling_does_not_leave_a_backend_that_can_stop_it() {
    for (rule, status) in [("http-request redirect location /login", 302), ("http-response deny", 502)] {
        let rules = format!(
            "use_backend weak if {{ path_beg /public }}
             use_backend strong if TRUE
             backend weak
                 http-request deny if METH_TRACE
                 server s APP
             backend strong
                 {rule}
                 server s APP"
        );
        check(&[(&rules, &format!("app /public/a \n {status} /PUBLIC/a /other"))]);
    }
}

#[test]
fn a_path_cannot_climb_out_of_its_route() {
    check(&[
        (
            "use_backend api if { path_beg /api/ }
             backend api
                 server s OTHER",
            "other /api/x \n 400 /api/../internal /api/%2e%2e/internal \n app /bucket/a/../b",
        ),
        (
            "use_backend rest unless { path_beg /public/ }
             backend rest
                 server s OTHER",
            "app /public/x \n 400 /public/..;/metrics \n other /bucket/a/../b",
        ),
    ]);
}

#[test]
fn other_routes_follow_the_sent_form() {
    check(&[
        (
            "use_backend staff if { path_beg /admin }
             backend staff
                 http-request deny unless { urlp(key) 1 }
                 server s OTHER",
            "403 /admin \n other /admin?key=1 \n app //admin /Admin /x/../admin",
        ),
        (
            "use_backend marked if { path_beg /api }
             backend marked
                 http-request return status 204
                 server s APP",
            "204 /api \n app //api /API /x/../api",
        ),
        (
            "option literal-rules
             use_backend staff if { path_beg /admin }
             backend staff
                 http-request deny unless { src 10.0.0.0/8 }
                 server s APP",
            "403 /admin \n app //admin /x/../admin",
        ),
    ]);
}

#[test]
fn a_request_between_two_guarded_backends_must_pass_both() {
    check(&[(
        "use_backend staff if { path_beg /admin }
         use_backend members if TRUE
         backend staff
             http-request deny deny_status 403 unless { urlp(staff) 1 }
             server s APP
         backend members
             http-request deny deny_status 410 unless { urlp(member) 1 }
             server s APP",
        "app /admin?staff=1 /x?member=1 //admin?staff=1&member=1
         403 //admin?member=1
         410 //admin?staff=1",
    )]);
}

#[test]
fn computed_and_indexed_routes_are_guarded_too() {
    const STAFF: &str = "backend staff
                             http-request deny unless { src 10.0.0.0/8 }
                             server s APP
                         backend shop
                             server s OTHER";
    let mut site = Site::new();
    site.write("hosts.map", "staff.test staff\nshop.test shop\n");
    site.write("paths.map", "/admin staff\n/shop shop\n");
    let many = String::from_iter((0..40).map(|number| {
        let backend = if number == 30 { "staff" } else { "shop" };
        format!("use_backend {backend} if {{ path_beg /dir-{number}/ }}\n")
    }));

    for (routes, table) in [
        (
            "use_backend %[req.hdr(host),map(hosts.map)]",
            "403 staff.test|/ Staff.test|/ staff.test:80|/ \n other shop.test|/ \n app Shop.test|/",
        ),
        ("use_backend %[path,map_beg(paths.map,app)]", "403 //admin /Admin \n other /shop \n app //shop /x"),
        (many.as_str(), "403 /dir-30/ //dir-30/ /DIR-30/x \n other /dir-7/ \n app //dir-7/"),
    ] {
        check_in(&mut site, &[(format!("{routes}\n{STAFF}").as_str(), table)]);
    }
}

#[test]
fn a_bypassed_backend_tests_the_body_and_leaves_it_whole() {
    use crate::support::client::Connection;
    let origin = crate::support::origin::Origin::start(|request| super::response(200, "", &request.text()));
    let site = crate::support::site::Site::running(&format!(
        "frontend web
             bind <0>
             use_backend forms if {{ path_beg /forms }}
             default_backend app
         backend forms
             option http-buffer-request
             http-request deny if {{ req.body_param(role) -m str admin }}
             server s {0}
         backend app
             http-request deny if METH_TRACE
             server s {0}",
        origin.address
    ));
    for is_http2 in [false, true] {
        for padding in [10, 40_000] {
            let post = |body: &str| {
                let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
                client.send("POST", "/Forms", &[], body).unwrap()
            };
            let form = |role: &str| format!("a={}&role={role}", "x".repeat(padding));
            assert_eq!(post(&form("admin")).status, 403);
            assert_eq!(post(&form("user")).text(), form("user"));
        }
    }
}
