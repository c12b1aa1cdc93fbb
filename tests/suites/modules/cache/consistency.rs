//! Tests that the cache follows the server when requests, invalidations, failures and reloads overlap.

use super::*;
use crate::support::stepwise::{Manual, memory_gauge};

/// Returns a configuration with `rules` between `cache-use` and `cache-store`.
fn config(server: &Manual, options: &str, rules: &str) -> String {
    format!(
        "cache c
             total-max-size 8
             max-age 600
             {options}
         listen l
             bind <0>
             option http-server-close
             http-request cache-use c
             {rules}
             http-response cache-store c
             server s {}",
        server.address()
    )
}

const RELOAD: &str = "cache-control: no-cache\r\n";

#[test]
fn slow_download_does_not_outlive_a_later_request() {
    let server = Manual::new();
    let site = Site::running(&config(&server, "", "http-response return status 200 if { status 202 }"));
    for (line, status, expected) in [
        ("GET /", 200, Some("new")),
        ("GET /", 404, None),
        ("HEAD /", 410, None),
        ("PUT /", 200, None),
        ("DELETE /", 202, None),
        ("POST http://site.test/", 303, None),
        ("PUT /", 403, Some("old")),
        ("PUT /other", 200, Some("old")),
        ("GET /", 302, Some("old")),
    ] {
        let mut slow = server.request(&site, "GET /", "");
        let old = response(200, FRESH, "old");
        slow.send_head(&old[..old.len() - 1]);
        server.request(&site, line, "").send_head(&response(status, FRESH, "new"));
        slow.server.write_all(b"d").unwrap();
        slow.client.read_exact(&mut [0; 3]).unwrap();

        assert_eq!(site.cli("show cache").contains("expire:"), expected.is_some(), "{line} {status}");
        if let Some(expected) = expected {
            assert_eq!(get(site.at[0], "/", &[]).text(), expected, "{line} {status}");
        }
        site.cli("purge cache c prefix /");
    }
}

#[test]
fn late_confirmation_does_not_restore_an_old_variant() {
    let server = Manual::new();
    let site = Site::running(&config(&server, "revalidate on\n process-vary on", ""));
    let version = |control, tag| response(200, &format!("{control}etag: \"{tag}\"\nvary: origin\n"), tag);
    server.request(&site, "GET /", "").send_head(&version(SHORT, "old"));
    wait::until("the expiry", || has_expired_entry(&site));
    let mut slow = server.request(&site, "GET /", "");
    server.request(&site, "GET /", "").send_head(&version(FRESH, "new"));
    slow.send_head(&response(304, FRESH, ""));
    assert_eq!(get(site.at[0], "/", &[]).text(), "new");
}

#[test]
fn unsafe_request_invalidates_across_a_reload_and_without_a_lookup() {
    let server = Manual::new();
    let site = Site::running(&config(&server, "", ""));
    let before = server.request(&site, "PUT /", "");
    site.reload(&config(&server, "revalidate on", "").replace("cache-use c", "cache-use c if METH_GET"));
    for mut put in [before, server.request(&site, "PUT /", "")] {
        server.request(&site, "GET /", "").send_head(&response(200, FRESH, "old"));
        assert_eq!(get(site.at[0], "/", &[]).text(), "old");
        put.send_head(&response(200, "", ""));
        assert!(!site.cli("show cache").contains("expire:"));
    }
}

#[test]
fn response_ages_while_its_body_arrives() {
    let server = Manual::new();
    let site = Site::running(&config(&server, "", ""));
    let mut slow = server.request(&site, "GET /", "");
    let bytes = response(200, FRESH, "x");
    slow.send_head(&bytes[..bytes.len() - 1]);
    std::thread::sleep(std::time::Duration::from_millis(1100));
    slow.server.write_all(b"x").unwrap();
    slow.client.read_exact(&mut [0]).unwrap();
    let age: u32 = get(site.at[0], "/", &[]).header("age").unwrap().parse().unwrap();
    assert_ne!(age, 0);
}

#[test]
fn superseded_response_does_not_replace_an_error() {
    let server = Manual::new();
    let site = Site::threaded(&config(&server, "stale-if-error 10m", ""));
    let cases = [
        ("GET", RELOAD, 404, "", 503),
        ("GET", RELOAD, 200, "cache-control: private\n", 503),
        ("GET", "cache-control: no-store\r\n", 410, "", 503),
        ("GET", "range: bytes=0-0\r\n", 206, "etag: \"2\"\n", 503),
        ("GET", "if-none-match: \"2\"\r\n", 304, "etag: \"2\"\n", 503),
        ("HEAD", "", 404, "", 503),
        ("HEAD", "", 200, "etag: \"2\"\n", 503),
        ("DELETE", "", 200, "", 503),
        ("HEAD", "", 200, "etag: \"1\"\n", 200),
        ("HEAD", "", 405, "", 200),
        ("GET", "authorization: x\r\n", 404, "", 200),
    ];

    let old = response(200, &format!("{SHORT}etag: \"1\"\n"), "old");
    for number in 0..cases.len() {
        server.request(&site, &format!("GET /{number}"), "").send_head(&old);
    }
    wait::until("the expiry", || site.cli("show cache").matches("expire:-").count() == cases.len());

    for (number, (method, sent, status, received, expected)) in cases.into_iter().enumerate() {
        let request = |method, headers| server.request(&site, &format!("{method} /{number}"), headers);
        let earlier = request("GET", "");
        request(method, sent).send_head(&response(status, received, ""));
        for mut failing in [earlier, request("GET", "")] {
            assert_eq!(failing.send_head(&response(503, "", "")).status, expected, "{:?}", cases[number]);
        }
    }
}

#[test]
fn fresh_response_survives_a_personal_one_but_not_a_removal() {
    let server = Manual::new();
    let site = Site::running(&config(&server, "", ""));
    for (status, is_stored) in [(200, true), (403, true), (302, true), (404, false)] {
        server.request(&site, "GET /", RELOAD).send_head(&response(status, FRESH, ""));
        assert_eq!(site.cli("show cache").contains("expire:"), is_stored, "{status}");
    }
}

#[test]
fn refresh_keeps_the_servers_credentials_and_drops_the_clients_conditions() {
    let origin = Counting::with_headers(SHORT);
    let rules = "http-request set-header authorization x\n http-request set-header cache-control no-store";
    let site = Site::threaded(&origin.config("stale-while-revalidate 10m", rules));
    get(site.at[0], "/", &[]);
    wait::until("the refresh", || get(site.at[0], "/", &[("if-match", "\"x\"")]).text() != "1");
    let refresh = &origin.origin.requests("/")[1];
    assert_eq!((refresh.header("authorization"), refresh.header("if-match")), (Some("x"), None));
}

#[test]
fn withheld_validators_are_evaluated_by_the_cache() {
    const DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
    const TARGETS: [&str; 3] = ["/same", "/changed", "/failing"];
    let origin = Counting::start(|_, request| {
        let headers = |control, tag| format!("{control}etag: \"{tag}\"\nlast-modified: {DATE}\n");
        match (request.target.as_str(), request.header("if-none-match")) {
            ("/new", _) | ("/changed", Some(_)) => response(200, &headers(FRESH, 2), &"x".repeat(30_000)),
            (_, None) => response(200, &headers(SHORT, 1), &"x".repeat(30_000)),
            ("/same", _) => response(304, &headers(FRESH, 1), ""),
            _ => response(503, "", ""),
        }
    });
    let config =
        origin.config(&format!("revalidate on\n stale-if-error 10m\n {COLLAPSE}"), "compression algo gzip");
    let site = Site::threaded(&config.replace("cache-store c", "cache-store c if { status 200 }"));

    let mut clients = [false, true].map(|is_http2| Connection::open(site.at[0], is_http2, None).unwrap());
    for client in &mut clients {
        assert_eq!(TARGETS.map(|target| client.get(target, &[]).unwrap().status), [200; 3]);
    }
    wait::until("the expiry", || site.cli("show cache").matches("expire:-").count() == 6);

    for (client, validator) in
        clients.iter_mut().zip([("if-modified-since", DATE), ("if-none-match", "\"1\", W/\"2\"")])
    {
        for target in TARGETS.into_iter().chain(["/new"]) {
            let response = client.get(target, &[validator, ("accept-encoding", "gzip")]).unwrap();
            assert_eq!((response.status, response.body.len()), (304, 0), "{target} {validator:?}");
            let count = origin.count() + usize::from(target == "/failing");
            assert_eq!(
                (client.get(target, &[]).unwrap().body.len(), origin.count()),
                (30_000, count),
                "{target}"
            );
        }
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn waiting_requests_get_the_stale_response_after_one_failure() {
    for failure in [response(503, "", ""), b"junk\r\n\r\n".to_vec()] {
        let origin = Counting::start(
            move |number, _| if number == 1 { response(200, SHORT, "old") } else { failure.clone() },
        );
        let site = Site::threaded(&origin.config(&format!("stale-if-error 10m\n {COLLAPSE}"), ""));
        Connection::open(site.at[0], true, None).unwrap().get("/", &[]);
        wait::until("the expiry", || has_expired_entry(&site));
        assert!(concurrent(&site, &origin, 20).iter().all(|response| response.text() == "old"));
        assert_eq!((origin.count(), metric(&site, "stale_total")), (2, 20));
    }
}

#[test]
fn waiting_request_gets_the_stale_response_if_the_server_hangs() {
    let server = Manual::new();
    let site = Site::threaded(&config(
        &server,
        "stale-if-error 10m\n collapse-requests on timeout 200ms",
        "timeout server 10m",
    ));
    server.request(&site, "GET /", "").send_head(&response(200, SHORT, "old"));
    wait::until("the expiry", || has_expired_entry(&site));
    let _unanswered = server.request(&site, "GET /", "");
    assert_eq!(get(site.at[0], "/", &[]).text(), "old");
}

#[test]
fn stale_response_replaces_the_loss_of_a_reused_connection() {
    let server = Manual::new();
    let site = Site::running(&config(
        &server,
        "stale-if-error 10m",
        "option http-keep-alive\n default-server pool-purge-delay 10m",
    ));
    let mut ends = server.request(&site, "GET /", "");
    ends.send_head(&response(200, SHORT, ""));
    wait::until("the expiry", || has_expired_entry(&site));
    ends.client.get_mut().write_all(b"GET / HTTP/1.1\r\nhost: site.test\r\n\r\n").unwrap();
    Message::read(&mut std::io::BufReader::new(ends.server), false).unwrap();
    assert_eq!(Message::read(&mut ends.client, false).unwrap().status, 200);
}

#[test]
fn headers_for_one_connection_are_not_stored() {
    let origin = Counting::with_headers(
        "cache-control: max-age=600\nconnection: X-A, keep-alive\nconnection: x-b\nx-a: 1\nx-b: 1\nx-c: 1\n\
         keep-alive: timeout=5\nproxy-authentication-info: x\n",
    );
    for rules in ["", "http-response del-header connection"] {
        let site = Site::running(&origin.config("", rules));
        let [_, hit] = [(); 2].map(|()| get(site.at[0], "/", &[]));
        let names: Vec<&str> = hit.headers.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["cache-control", "x-c", "age", "content-length"], "{rules}");
    }
}

#[test]
fn explicit_stale_periods_need_the_servers_directive() {
    let origin = Counting::start(|number, request| {
        response(
            if number <= 3 { 200 } else { 503 },
            &format!("cache-control: max-age=1, {}=600\n", &request.target[1..]),
            "",
        )
    });
    let site = Site::threaded(
        &origin.config("stale-while-revalidate 10m explicit\n stale-if-error 10m explicit", ""),
    );
    let fetch = |headers: &[(&str, &str)]| {
        ["/other", "/stale-if-error", "/stale-while-revalidate"]
            .map(|target| get(site.at[0], target, headers).status)
    };

    fetch(&[]);
    wait::until("the expiry", || site.cli("show cache").matches("expire:-").count() == 3);
    assert_eq!(fetch(&[]), [503, 200, 200]);
    assert_eq!(fetch(&[("cache-control", "stale-if-error=0")]), [503, 503, 200]);
}

#[test]
fn hints_of_an_evicted_response_get_their_own_entry() {
    let headers = format!("{FRESH}link: </a.css>; rel=preload\n");
    let origin = Counting::start(move |_, _| response(200, &headers, &"x".repeat(300_000)));
    let site =
        Site::running(&origin.config("total-max-size 1\n max-object-size 400000\n early-hints on", ""));
    assert_eq!(["/1", "/2", "/3"].map(|target| get(site.at[0], target, &[]).status), [200; 3]);
    let listing = site.cli("show cache");
    assert_eq!(["type:full", "type:hints"].map(|kind| listing.matches(kind).count()), [2, 1]);
    assert_eq!(listing.matches(" hash:").count(), 3, "{listing}");
    let request = b"GET /1 HTTP/1.1\r\nhost: site.test\r\n\r\n";
    assert_eq!(round_trip(&mut connect(site.at[0]), request).unwrap().status, 103);
}

#[test]
fn purge_and_reload_return_memory_to_the_system() {
    let origin = Counting::start(|_, _| response(200, FRESH, &"x".repeat(400_000)));
    let site = Site::threaded(&origin.config("total-max-size 128", ""));
    let megabytes = memory_gauge(&site);
    for is_purge in [true, false] {
        for number in 0..100 {
            get(site.at[0], &format!("/{number}"), &[]);
        }

        let full = megabytes();
        if is_purge {
            site.cli("purge cache c prefix /");
        } else {
            site.reload(&origin.config("", ""));
        }
        wait::until("less resident memory", || megabytes() + 24 < full);
    }
}

#[test]
fn a_request_with_a_repeated_selector_stores_no_variant() {
    for name in ["origin", "referer"] {
        let origin = Counting::start(move |number, _| {
            response(200, &format!("{FRESH}vary: {name}\n"), &number.to_string())
        });
        let site = Site::running(&origin.config("process-vary on", ""));
        let headers = [(name, "a"), (name, "b")];
        for (count, expected) in [(2, "1"), (2, "2"), (1, "3"), (1, "3")] {
            assert_eq!(get(site.at[0], "/", &headers[..count]).text(), expected, "{name}");
        }
    }
}
