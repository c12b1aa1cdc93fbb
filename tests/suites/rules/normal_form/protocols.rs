//! The normal form applies to every protocol, engine and source of a response.

use super::{echo, expect, send};
use crate::modules::fastcgi::php;
use crate::modules::quic::{Bridge, certify};
use crate::support::client::{Connection, get};
use crate::support::message::response;
use crate::support::origin::Origin;
use crate::support::site::{ENGINES, Site};

const RULES: &str = "http-request deny if { path_beg /admin } || { url_beg /private }";
const REQUESTS: [(u16, &str); 9] = [
    (403, "/admin"),
    (403, "//admin"),
    (403, "/%61dmin"),
    (403, "/.;x/Admin"),
    (403, "/private"),
    (403, "//Private"),
    (400, "/x/%2e%2e/admin"),
    (200, "/x"),
    (200, "//X;y/./%41%2f?%61=/../"),
];

#[track_caller]
fn assert_status(client: &mut Connection, headers: &[(&str, &str)], status: u16, target: &str) {
    let reply = client.get(target, headers).unwrap();
    assert_eq!(reply.status, status, "{target}");
    if status == 200 {
        assert_eq!(reply.header("x-target"), Some(target));
    }
}

#[test]
fn both_engines_judge_http1_and_http2() {
    let app = echo("app");
    for engine in ENGINES {
        let site = Site::with_engine(
            engine,
            &format!(
                "listen web
                     bind <0>
                     {RULES}
                     server s {}",
                app.address
            ),
        );
        for is_http2 in [false, true] {
            for (status, target) in REQUESTS {
                assert_status(
                    &mut Connection::open(site.at[0], is_http2, None).unwrap(),
                    &[],
                    status,
                    target,
                );
            }
        }
    }
}

#[test]
fn http3_is_judged() {
    let Some(bridge) = Bridge::start() else { return };
    let app = echo("app");
    let mut site = Site::new();
    certify(&site);
    site.start(&format!(
        "listen web
             bind quic4@<0> ssl crt site.test.pem alpn h3
             {RULES}
             server s {}",
        app.address
    ));

    let server = site.at[0].to_string();
    for (status, target) in REQUESTS {
        let mut client = Connection::open(bridge.address, false, None).unwrap();
        assert_status(&mut client, &[("x-bridge", server.as_str())], status, target);
    }
}

#[test]
fn each_request_of_a_connection_has_its_own_normal_form() {
    let app = echo("app");
    let site = Site::running(&format!(
        "listen web
             bind <0>
             http-request deny if {{ path_beg /admin }}
             http-request replace-path ^/old(/.*) \\1
             http-request deny deny_status 410 if {{ path_beg /admin }}
             server s {}",
        app.address
    ));
    for is_http2 in [false, true] {
        let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
        for (status, target) in [(200, "//x"), (200, "/y"), (200, "//Z"), (403, "//admin")] {
            assert_status(&mut client, &[], status, target);
        }
    }
    // A rewrite changes the normal form too.
    expect(&site, "410 /old//Admin");
}

#[test]
fn a_cached_response_is_refused_too() {
    let app = Origin::start(|_| response(200, "cache-control: max-age=600\n", "page"));
    let site = Site::running(&format!(
        "cache pages
             total-max-size 1
         listen web
             bind <0>
             http-request cache-use pages
             http-request deny if {{ path_beg /admin }} !{{ hdr(x-office) 1 }}
             http-response cache-store pages
             server s {}",
        app.address
    ));
    for target in ["//admin", "/Admin"] {
        for _ in 0..2 {
            assert_eq!(get(site.at[0], target, &[("x-office", "1")]).text(), "page");
        }
        assert_eq!(app.requests(target).len(), 1, "{target} is cached");
        assert_eq!(get(site.at[0], target, &[]).status, 403, "{target}");
    }
}

#[test]
fn fastcgi_scripts_are_protected() {
    let mut site = Site::new();
    let Some((_php, config)) = php(&site) else { return };
    site.write("www/setup.php", "<?php echo 'setup';");
    site.start(&config);
    expect(&site, "200 /setup.php //setup.php /%73etup.php /./setup.php");

    site.start(&format!("{config}\n http-request deny if {{ path /setup.php }}"));
    expect(&site, "403 /setup.php //setup.php /%73etup.php /./setup.php /setup.php/");
    let text = send(site.at[0], "site.test", "/index.php/A%20b").unwrap().text();
    assert!(text.starts_with("GET /index.php /A b ") && text.contains(" /index.php/A%20b "), "{text}");
}

#[test]
fn content_rules_in_tcp_mode_judge_the_first_request() {
    let app = echo("app");
    let site = Site::running(&format!(
        "listen web
             mode tcp
             bind <0>
             tcp-request inspect-delay 1m
             tcp-request content reject if {{ path_beg /admin }} || {{ hdr(host) a.test }}
             server s {}",
        app.address
    ));
    expect(&site, "closed /admin //admin /%61dmin /Admin A.test.:80|/ \n app /x //X;y/%41");
}

#[test]
fn forward_auth_and_jwt_auth_cover_every_spelling() {
    let app = echo("app");
    let login = Origin::start(|_| response(401, "", ""));
    let site = Site::running(&format!(
        "backend login
             server s {}
         listen web
             bind <0>
             http-request forward-auth login if {{ path_beg /admin }}
             http-request jwt-auth jwks http://<1>/ issuer a audience b algorithm RS256 if {{ path_beg /api }}
             server s {}",
        login.address, app.address
    ));
    expect(&site, "401 /admin //admin /Admin /api //api /%41pi \n app //x");
}
