//! The cache and authenticated requests.

use crate::modules::jwt::issuer::{Issuer, Key};
use crate::support::client::{Connection, Tls, get};
use crate::support::{message::response, origin::Origin, pki::Ca, site::Site};
use lb_harness::wait;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const LOOKUP: &str = "http-request cache-use c";

/// Starts a server whose responses all differ, and have the query as their `Cache-Control`.
fn origin() -> Origin {
    let count = AtomicUsize::new(0);
    Origin::start(move |request| {
        let headers = format!("ETag: \"1\"\nCache-Control: {}\n", request.target.split_once('?').unwrap().1);
        response(200, &headers, &count.fetch_add(1, Relaxed).to_string())
    })
}

fn config(bind: &str, frontend: &str, backend: &str, origin: &Origin) -> String {
    format!(
        "cache c
             total-max-size 1
             max-age 600
             collapse-requests on
             stale-while-revalidate 10m
             stale-if-error 10m
         frontend f
             bind <0> {bind}
             {frontend}
             default_backend b
         backend b
             {backend}
             http-response cache-store c
             server s {}
         backend auth
             http-request return status 200",
        origin.address
    )
}

#[test]
fn authenticated_requests_share_only_public_responses() {
    let key = Key::new("a");
    let origin = origin();
    let issuer = Issuer::start(&key);
    let [bearer, cookie] = ["Bearer ", "t="].map(|prefix| prefix.to_owned() + &key.token());
    let bearer = bearer.as_str();
    let cookie = ("cookie", cookie.as_str());
    let from_cookie = format!("http-request set-var(txn.t) req.cook(t)\n {} token-var txn.t", issuer.rule());

    for (rule, credentials) in [
        ("http-request del-header authorization", ("authorization", bearer)),
        ("http-request set-header x-user %[http_auth_bearer(x-token)]", ("x-token", bearer)),
        ("http-request set-header authorization %[req.cook(t)]", cookie),
        ("http-request set-var(txn.ok) req.cook(t),jwt_verify(HS256,secret)", cookie),
        ("http-request forward-auth auth", cookie),
        (from_cookie.as_str(), cookie),
    ] {
        let rule = format!("{rule} if {{ req.hdr({}) -m found }}", credentials.0);
        let late = format!("{LOOKUP}\n {rule}");
        for (frontend, backend) in [(rule.as_str(), LOOKUP), ("", late.as_str()), (LOOKUP, rule.as_str())] {
            let site = Site::running(&config("", frontend, backend, &origin));
            for is_http2 in [false, true] {
                let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
                let mut page = |directive: &str, header| {
                    client.get(&format!("/{is_http2}?{directive}"), &[header]).unwrap().text()
                };

                let [ann, bob, guest, other_guest, ann_again] =
                    [credentials, credentials, ("a", "b"), ("a", "b"), credentials]
                        .map(|header| page("max-age=600", header));
                assert!(ann != bob && bob != guest && guest == other_guest, "{frontend}|{backend}");
                // A hit in the frontend precedes the backend's rule.
                assert!(ann_again != guest || frontend == LOOKUP, "{frontend}|{backend}");
                if !rule.contains("authorization") {
                    for directive in ["public", "s-maxage=600"] {
                        assert_eq!(page(directive, credentials), page(directive, credentials), "{rule}");
                    }
                }
            }
        }
    }
}

#[test]
fn a_validator_alone_does_not_share_a_page_behind_an_unknown_login() {
    let origin = origin();
    let rules = format!("{LOOKUP}\n http-request del-header cookie if {{ path_beg /static }}");
    let site = Site::running(&config("", "", &rules, &origin));
    for (target, header, is_shared) in [
        ("/a?no-transform", "cookie", false),
        ("/b?no-transform", "X-Session", false),
        ("/c?no-transform", "accept-language", true),
        ("/d?max-age=600", "cookie", true),
        ("/e?public", "cookie", true),
        ("/static?no-transform", "cookie", true),
    ] {
        let first = get(site.at[0], target, &[(header, "ann")]).text();
        let stranger = get(site.at[0], target, &[]).text();
        assert_eq!(first == stranger, is_shared, "{target}");
    }
}

#[test]
fn a_client_certificate_counts_if_the_configuration_reads_it() {
    let mut site = Site::new();
    let origin = origin();
    let certificate = Ca::new(site.directory(), "ca.pem").issue("ann", 2);
    for rule in ["", "tcp-request session set-var(sess.user) ssl_c_s_dn(cn)"] {
        site.start(&config("ssl crt ann.pem ca-file ca.pem verify required", rule, LOOKUP, &origin));
        let mut client = Connection::open(site.at[0], false, Some(&Tls::new(Some(&certificate)))).unwrap();
        let [first, second] = [(); 2].map(|()| client.get("/?max-age=600", &[]).unwrap().text());
        assert_eq!(first == second, rule.is_empty());
    }
}

#[test]
fn clients_with_and_without_tls_have_their_own_responses() {
    let mut site = Site::new();
    let origin = origin();
    Ca::new(site.directory(), "ca.pem").issue("site", 2);
    site.start(&config("ssl crt site.pem", "bind <1>", LOOKUP, &origin));
    let mut secure = Connection::open(site.at[0], false, Some(&Tls::new(None))).unwrap();
    let mut plain = Connection::open(site.at[1], false, None).unwrap();
    for _ in 0..2 {
        assert_eq!(secure.get("/?max-age=600", &[]).unwrap().text(), "0");
        assert_eq!(plain.get("/?max-age=600", &[]).unwrap().text(), "1");
    }
}

#[test]
fn a_credential_that_all_clients_share_is_not_personal() {
    let origin = origin();
    for value in ["%[str(a:b),base64]", "%[var(proc.token)]"] {
        let rules = format!("{LOOKUP}\n http-request set-header authorization {value}");
        let site = Site::running(&config("", "", &rules, &origin));
        let [first, second] = [(); 2].map(|()| get(site.at[0], "/?max-age=600", &[]).text());
        assert_eq!(first, second, "{value}");
    }
}

#[test]
fn a_background_refresh_does_not_store_a_page_that_has_become_personal() {
    let origin = Origin::start(|request| match request.header("x-user") {
        Some(user) => response(200, "Cache-Control: max-age=600\n", user),
        None => response(200, "Cache-Control: public, max-age=1\n", "guest"),
    });
    for (rule, name) in [
        ("http-request del-header authorization", "authorization"),
        ("http-request forward-auth auth if { req.hdr(cookie) -m found }", "cookie"),
    ] {
        let site = Site::running(&config("", rule, LOOKUP, &origin));
        let headers = [("x-user", "ann"), (name, "x")];
        get(site.at[0], "/", &[]);
        wait::until("the refresh", || get(site.at[0], "/", &headers).text() == "ann");
        assert_eq!(get(site.at[0], "/", &[]).text(), "guest");
    }
}

#[test]
fn credentials_that_depend_on_the_client_are_personal() {
    let mut site = Site::new();
    let origin = origin();
    site.write(
        "s.lua",
        "core.register_action('set', {'http-req'}, function(t) t.http:req_set_header('authorization', 'a') end)\n\
         core.register_action('rep', {'http-req'}, function(t) t.http:req_rep_header('authorization', 'x', 'a') end)",
    );

    for rule in [
        "set-header authorization ann if { src 127.0.0.0/8 }",
        "del-header authorization if { src 127.0.0.0/8 }",
        "replace-header authorization .* %[src]",
        "replace-value authorization .* %[src]",
        "set-headers-bin req.hdrs_bin",
        "lua.set",
        "lua.rep",
    ] {
        let rules = format!("http-request set-header authorization x\n http-request {rule}");
        site.start(&format!("global\n lua-load s.lua\n{}", config("", LOOKUP, &rules, &origin)));
        let [first, second] = [(); 2].map(|()| get(site.at[0], "/?max-age=600", &[]).text());
        assert_ne!(first, second, "{rule}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn authentication_in_a_chained_section_counts() {
    let mut site = Site::new();
    let origin = origin();
    let cache = "http-request cache-use c\n http-response cache-store c";
    let auth = "http-request forward-auth auth";
    for link in ["<1>", "unix@link.sock"] {
        for (outer, inner, is_shared) in [
            (auth, cache, false),
            ("http-request del-header authorization", cache, false),
            (cache, auth, false),
            (cache, "http-request set-header x %[req.cook(t),jwt_payload_query]", false),
            ("", cache, true),
            (cache, "", true),
        ] {
            let config = format!(
                "cache c
                     total-max-size 1
                     max-age 600
                 frontend outer
                     bind <0>
                     {outer}
                     default_backend out
                 backend out
                     server s {link}
                 listen middle
                     mode tcp
                     bind {link}
                     server s <2>
                 frontend in
                     bind <2>
                     default_backend inner
                 backend inner
                     {inner}
                     server s {}
                 frontend unrelated
                     bind <3>
                     {auth}
                     default_backend inner
                 backend auth
                     http-request return status 200",
                origin.address
            );
            site.start(&config);

            let shares = |target| {
                let [first, second] = [(); 2].map(|()| get(site.at[0], target, &[]).text());
                first == second
            };
            // A hit would skip a later `forward-auth`, so nothing is cached before it.
            assert_eq!(["/?max-age=600", "/?public"].map(shares), [is_shared, inner != auth], "{config}");
            assert_eq!(site.check(&config).unwrap().contains("is chained"), !is_shared, "{config}");
        }
    }
}

#[test]
fn a_response_to_an_api_key_is_not_shared() {
    let origin = origin();
    for (rule, header, is_shared) in [
        ("", "X-API-Key", false),
        ("", "Api-Key", false),
        ("", "X-Auth-Token", false),
        ("", "X_API_Key", false),
        ("", "cookie", true),
        ("http-request del-header x-api-key", "X-API-Key", false),
        ("http-request set-header x-api-key own", "X-API-Key", false),
        ("http-request set-header x-api-key %[req.hdr(x-user)]", "x-user", false),
        // A key that is the same for all clients is lb's own.
        ("http-request set-header x-api-key own", "x-user", true),
    ] {
        let site = Site::running(&config("", rule, LOOKUP, &origin));
        let first = get(site.at[0], "/?max-age=600", &[(header, "ann")]).text();
        let stranger = get(site.at[0], "/?max-age=600", &[]).text();
        assert_eq!(first == stranger, is_shared, "{rule}|{header}");
    }
}
