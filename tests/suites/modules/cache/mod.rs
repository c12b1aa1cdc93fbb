//! Tests the cache's optional features: collapsing concurrent misses into one request, stale responses,
//! revalidation, range requests, early hints and purges.

mod access;
mod consistency;
mod users;

use crate::cluster::replication::trio::{ALL, Trio};
use crate::http::http2::rfc9113::frame::{
    END_HEADERS, END_STREAM, HEADERS, PREFACE, SETTINGS, fields, frame,
};
use crate::support::client::{Connection, get};
use crate::support::message::{Message, response};
use crate::support::origin::Origin;
use crate::support::site::Site;
use crate::support::stepwise::{connect, round_trip};
use lb_harness::wait;
use std::io::{Read, Write};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, RwLock};

const FRESH: &str = "cache-control: max-age=600\n";
const SHORT: &str = "cache-control: max-age=2\n";

/// An origin server that numbers its responses from 1. It does not respond while a test holds the write lock
/// on `gate`.
struct Counting {
    origin: Origin,
    gate: Arc<RwLock<()>>,
}

impl Counting {
    fn start(respond: impl Fn(usize, &Message) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let count = AtomicUsize::new(0);
        let gate = Arc::<RwLock<()>>::default();
        let server_gate = Arc::clone(&gate);
        let origin = Origin::start(move |request| {
            let number = count.fetch_add(1, Relaxed) + 1;
            // Block while the test holds the gate.
            drop(server_gate.read());
            respond(number, request)
        });
        Self { origin, gate }
    }

    /// Starts an origin server that responds with `headers`. The body is `1` in the first response, `2` in
    /// the second, and so on.
    fn with_headers(headers: &'static str) -> Self {
        Self::start(move |number, _| response(200, headers, &number.to_string()))
    }

    fn count(&self) -> usize {
        self.origin.requests("/").len()
    }

    /// Returns a configuration that caches this origin, with `rules` between `cache-use` and `cache-store`.
    fn config(&self, options: &str, rules: &str) -> String {
        format!(
            "cache c
                 total-max-size 8
                 max-age 600
                 {options}
             frontend f
                 bind <0>
                 http-request use-service prometheus-exporter if {{ path /metrics }}
                 default_backend b
             backend b
                 http-request cache-use c
                 {rules}
                 http-response cache-store c
                 server s {}",
            self.origin.address
        )
    }
}

fn metric(site: &Site, name: &str) -> usize {
    let metrics = get(site.at[0], "/metrics", &[]).text();
    let prefix = format!("lb_cache_{name}{{cache=\"c\"}} ");
    let value = metrics.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap();
    value.parse().unwrap()
}

fn has_expired_entry(site: &Site) -> bool {
    site.cli("show cache").contains("expire:-")
}

/// Sends `count` concurrent requests for one URL and returns the responses. Delays the origin's response
/// until lb has collapsed all the other requests into the first.
fn concurrent(site: &Site, origin: &Counting, count: usize) -> Vec<Message> {
    let gate = origin.gate.write().unwrap();
    let mut clients: Vec<_> =
        (0..count.div_ceil(50)).map(|_| Connection::open(site.at[0], true, None).unwrap()).collect();
    let pending: Vec<_> = (0..count).map(|number| clients[number / 50].start("GET", "/", &[])).collect();
    wait::until("the requests to wait", || metric(site, "collapsed_total") == count - 1);
    drop(gate);
    pending.into_iter().map(|response| response.wait().unwrap()).collect()
}

const COLLAPSE: &str = "collapse-requests on timeout 5m";

#[test]
fn thousand_concurrent_misses_cause_one_request() {
    let origin = Counting::with_headers(FRESH);
    let site = Site::threaded(&origin.config(COLLAPSE, ""));
    assert!(concurrent(&site, &origin, 1000).iter().all(|response| response.text() == "1"));
    assert_eq!((origin.count(), site.stat("b", "BACKEND", "cache_hits")), (1, "999".into()));
}

#[test]
fn private_responses_are_not_shared_with_waiting_requests() {
    let origin = Counting::with_headers("cache-control: private, max-age=600\n");
    let site = Site::threaded(&origin.config(COLLAPSE, ""));
    let bodies: std::collections::HashSet<String> =
        concurrent(&site, &origin, 20).iter().map(Message::text).collect();
    assert_eq!(bodies.len(), 20);

    // The URL is now known to be uncacheable, so requests for it no longer wait for each other.
    let gate = origin.gate.write().unwrap();
    let mut client = Connection::open(site.at[0], true, None).unwrap();
    let pending = [(); 2].map(|()| client.start("GET", "/", &[]));
    wait::until("both requests", || origin.count() == 22);
    drop((gate, pending));
}

#[test]
fn one_waiting_request_takes_over_after_a_failure() {
    let origin = Counting::start(|number, _| response(if number == 1 { 503 } else { 200 }, FRESH, ""));
    let site = Site::threaded(&origin.config(COLLAPSE, ""));
    let responses = concurrent(&site, &origin, 20);
    assert_eq!((responses.iter().filter(|response| response.status == 200).count(), origin.count()), (19, 2));
}

#[test]
fn waiting_ends_at_the_timeout_and_rules_apply_first() {
    let origin = Counting::with_headers(FRESH);
    let site = Site::threaded(
        &origin.config("collapse-requests on timeout 200ms", "http-request deny if { hdr(x-bad) -m found }"),
    );
    let gate = origin.gate.write().unwrap();
    let mut client = Connection::open(site.at[0], true, None).unwrap();
    let pending = [(); 3].map(|()| client.start("GET", "/", &[]));
    assert_eq!(client.get("/", &[("x-bad", "1")]).unwrap().status, 403);
    wait::until("all requests", || origin.count() == 3);
    drop(gate);
    assert!(pending.into_iter().all(|response| response.wait().unwrap().status == 200));
}

#[test]
fn request_with_a_body_does_not_make_others_wait() {
    let origin = Counting::with_headers(FRESH);
    let site = Site::threaded(&origin.config(COLLAPSE, ""));
    let gate = origin.gate.write().unwrap();
    let mut clients = Vec::new();
    for rest in
        ["content-length: 1\r\n\r\nx", "transfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n", "\r\n"]
    {
        let mut client = connect(site.at[0]);
        client.get_mut().write_all(format!("GET / HTTP/1.1\r\nhost: a\r\n{rest}").as_bytes()).unwrap();
        clients.push(client);
        // The origin is still withholding all responses. The new request must reach it anyway, instead of
        // waiting in lb for the response to an earlier one.
        wait::until("the request", || {
            origin.count() == clients.len() || metric(&site, "collapsed_total") > 0
        });
        assert_eq!(metric(&site, "collapsed_total"), 0, "{rest:?}");
    }

    drop(gate);
    assert!(clients.iter_mut().all(|client| Message::read(client, false).unwrap().status == 200));
}

#[test]
fn incoming_bodies_count_towards_the_size() {
    // The 1 MB cache can hold two bodies of this size. Bodies that are still being received may use only half
    // of the cache, so only one of those fits.
    const SIZE: usize = 400_000;
    let origin = Origin::start(|request| {
        let mut bytes = response(200, FRESH, &"x".repeat(SIZE));
        if request.target == "/unfinished" {
            bytes.pop();
        }
        bytes
    });
    let site = Site::running(&format!(
        "cache c
             total-max-size 1
             max-object-size {SIZE}
             max-age 600
         listen l
             bind <0>
             timeout server 10m
             http-request use-service prometheus-exporter if {{ path /metrics }}
             http-request cache-use c if !{{ path /metrics }}
             http-response cache-store c
             server s {}",
        origin.address
    ));

    // Returns the number of requests for `target` that have reached the origin.
    let fetch = |target: &str| {
        assert_eq!(get(site.at[0], target, &[]).body.len(), SIZE);
        origin.requests(target).len()
    };
    assert_eq!(["/a", "/b", "/a", "/b"].map(fetch), [1; 4]);

    // Start a download whose last byte never arrives. Once the client has read the rest, the cache has
    // already counted those bytes towards its size.
    let mut client = connect(site.at[0]);
    client.get_mut().write_all(b"GET /unfinished HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    assert_eq!(Message::read(&mut client, true).unwrap().status, 200);
    client.read_exact(&mut vec![0; SIZE - 1]).unwrap();
    assert_eq!(metric(&site, "objects"), 1, "the incoming body must evict an object");
    assert_eq!(["/b", "/c", "/c"].map(fetch), [1, 1, 2], "a second incoming body must not be stored");

    site.cli("shutdown sessions server l/s");
    wait::until("a hit after the space was released", || {
        let requests = fetch("/c");
        fetch("/c") == requests
    });
}

#[test]
fn timeout_client_ends_a_hit_that_an_http2_client_stops_reading() {
    const SIZE: usize = 1_000_000;
    let origin = Counting::start(|_, _| response(200, FRESH, &"x".repeat(SIZE)));
    let config = origin.config("max-object-size 2000000", "");
    let site = Site::threaded(&format!(
        "{config}\nfrontend short\n bind <1>\n timeout client 300ms\n default_backend b"
    ));
    assert_eq!(get(site.at[0], "/", &[]).body.len(), SIZE);

    // The client sends no WINDOW_UPDATE, so the response stalls after the initial window of 64 KB.
    let head =
        fields(&[(":method", "GET"), (":scheme", "https"), (":path", "/"), (":authority", "site.test")]);
    let request =
        [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frame(HEADERS, END_STREAM | END_HEADERS, 1, &head)].concat();

    // Retry if needed: on a busy machine, `timeout client` can expire before the request is sent.
    wait::until("a cache hit", || {
        let mut client = connect(site.at[1]);
        let mut received = Vec::new();
        let _ = client.get_mut().write_all(&request);
        if let Err(error) = client.read_to_end(&mut received) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "lb must close the connection");
        }
        assert!(received.len() < SIZE);
        site.stat("b", "BACKEND", "cache_hits") != "0"
    });
    wait::until("the end of the session", || site.stat("short", "FRONTEND", "scur") == "0");
    assert_eq!(origin.count(), 1);
}

#[test]
fn timeout_client_closes_an_http2_connection_whose_socket_is_full() {
    let origin = Counting::start(|_, _| response(200, FRESH, &"x".repeat(1_000_000)));
    let config = origin.config("max-object-size 2000000", "");
    let site = Site::threaded(&format!(
        "{config}\nfrontend short\n bind <1>\n timeout client 300ms\n default_backend b"
    ));
    get(site.at[0], "/", &[]);

    // Open the flow-control windows fully and request more than the socket buffers can hold.
    let head =
        fields(&[(":method", "GET"), (":scheme", "https"), (":path", "/"), (":authority", "site.test")]);
    let initial_window_size = [0, 4, 0x7f, 0, 0, 0];
    let increment = [0x7f, 0, 0, 0];
    let mut request =
        [PREFACE, &frame(SETTINGS, 0, 0, &initial_window_size), &frame(8, 0, 0, &increment)].concat();
    for index in 0..40 {
        request.extend(frame(HEADERS, END_STREAM | END_HEADERS, 2 * index + 1, &head));
    }

    let mut clients = Vec::new();
    wait::until("a cache hit", || {
        let mut client = connect(site.at[1]);
        let _ = client.get_mut().write_all(&request);
        clients.push(client);
        site.stat("b", "BACKEND", "cache_hits") != "0"
    });
    wait::until("the end of the session", || site.stat("short", "FRONTEND", "scur") == "0");
}

#[test]
fn stale_response_is_served_during_one_background_refresh() {
    let origin = Counting::start(|number, _| {
        response(200, if number == 1 { SHORT } else { FRESH }, &number.to_string())
    });
    let rules = "http-request deny if { hdr(x-bad) -m found }\n http-request add-header x-rule 1";
    let config = origin.config("stale-while-revalidate 10m", rules);
    let site = Site::threaded(&config);
    assert_eq!(get(site.at[0], "/", &[]).text(), "1");
    wait::until("the expiry", || has_expired_entry(&site));

    let gate = origin.gate.write().unwrap();
    assert_eq!(get(site.at[0], "/", &[("x-bad", "1")]).status, 403);
    let mut client = Connection::open(site.at[0], false, None).unwrap();
    assert_eq!(client.request("HEAD", "/", &[("if-none-match", "\"x\"")]).unwrap().status, 200);
    drop(client);
    wait::until("the refresh", || origin.count() == 2);
    site.reload(&config);
    assert!((0..5).all(|_| get(site.at[0], "/", &[]).text() == "1"));
    drop(gate);
    wait::until("the new response", || get(site.at[0], "/", &[]).text() == "2");

    let [_, refresh] = &origin.origin.requests("/")[..] else { panic!("{} requests", origin.count()) };
    assert_eq!((refresh.method.as_str(), refresh.header("if-none-match")), ("GET", None));
    assert_eq!(refresh.headers.iter().filter(|(name, _)| name == "x-rule").count(), 1);
}

#[test]
fn background_refresh_from_a_frontend_passes_the_backends_rules() {
    let origin = Counting::with_headers(SHORT);
    let site = Site::threaded(&format!(
        "cache c
             total-max-size 8
             stale-while-revalidate 10m
         frontend f
             bind <0>
             http-request cache-use c
             http-response cache-store c
             default_backend b
         backend b
             http-request deny unless {{ hdr(x-good) -m found }}
             server s {}",
        origin.origin.address
    ));

    get(site.at[0], "/", &[("x-good", "1")]);
    wait::until("the expiry", || has_expired_entry(&site));
    get(site.at[0], "/", &[]);
    wait::until("the denial", || site.stat("b", "BACKEND", "dreq") == "1");
    assert_eq!(origin.count(), 1);
    wait::until("the new response", || get(site.at[0], "/", &[("x-good", "1")]).text() != "1");
}

#[test]
fn stale_response_is_served_only_to_a_client_that_would_get_a_hit() {
    let origin = Counting::with_headers(SHORT);
    let site = Site::threaded(&format!(
        "cache c
             total-max-size 8
             stale-while-revalidate 10m
         frontend f
             bind <0>
             http-request cache-use c
             redirect location /login if {{ hdr(x-outsider) -m found }}
             default_backend b
         backend b
             http-request set-header authorization user if {{ hdr(x-user) -m found }}
             http-request cache-use c
             http-response cache-store c
             server s {}",
        origin.origin.address
    ));

    get(site.at[0], "/", &[]);
    wait::until("the expiry", || has_expired_entry(&site));
    assert_eq!(get(site.at[0], "/", &[("x-outsider", "1")]).status, 302);
    assert_eq!(get(site.at[0], "/", &[("x-user", "1")]).text(), "2");

    // The user's response has not been stored, and the refresh is the server's third request.
    assert_eq!(get(site.at[0], "/", &[]).text(), "1");
    wait::for_value("3", || get(site.at[0], "/", &[]).text());
}

#[test]
fn directives_after_a_wrong_separator_still_forbid_storing() {
    for headers in ["cache-control: max-age=600 private\n", "cache-control: max-age=600;no-store\n"] {
        let origin = Counting::with_headers(headers);
        let site = Site::threaded(&origin.config("", ""));
        assert_eq!([(); 2].map(|()| get(site.at[0], "/", &[]).text()), ["1", "2"], "{headers}");
    }
}

#[test]
fn renewal_keeps_neither_a_cookie_nor_an_outdated_version() {
    let origin = Counting::start(|number, request| {
        let tag = if request.target == "/same" { "v1" } else { "v2" };
        match request.header("if-none-match") {
            Some(_) => format!(
                "HTTP/1.1 304 Not Modified\r\ncache-control: max-age=600\r\netag: \"{tag}\"\r\nset-cookie: id=1\r\n\r\n"
            )
            .into_bytes(),
            None if number > 2 => response(200, FRESH, &number.to_string()),
            None => response(200, &format!("{SHORT}etag: \"v1\"\n"), &number.to_string()),
        }
    });
    let site = Site::threaded(&origin.config("revalidate on", ""));
    let fetch = |target: &str| {
        let response = get(site.at[0], target, &[]);
        format!("{} {}", response.text(), response.header("set-cookie").unwrap_or("-"))
    };

    assert_eq!(["/same", "/changed"].map(fetch), ["1 -", "2 -"]);
    wait::until("the expiry", || site.cli("show cache").matches("expire:-").count() == 2);
    assert_eq!(["/same", "/same", "/changed", "/changed"].map(fetch), ["1 id=1", "1 -", "5 -", "5 -"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn confirmation_of_another_version_is_followed_by_a_full_request() {
    for other in ["etag: \"v2\"\n", "last-modified: Mon, 07 Nov 1994 08:49:37 GMT\n"] {
        let origin =
            Counting::start(move |number, request| match (number, request.header("if-modified-since")) {
                (1, _) => response(
                    200,
                    &format!("{SHORT}etag: \"v1\"\nlast-modified: Sun, 06 Nov 1994 08:49:37 GMT\n"),
                    "old",
                ),
                (_, Some(_)) => response(304, &format!("{FRESH}{other}"), ""),
                (_, None) => response(200, &format!("{FRESH}{other}"), "new"),
            });
        let config =
            origin.config(&format!("revalidate on\n {COLLAPSE}"), "retries 0\n http-send-name-header x");
        let site = Site::threaded(&(config + " maxconn 1"));

        Connection::open(site.at[0], true, None).unwrap().get("/", &[]);
        wait::until("the expiry", || has_expired_entry(&site));
        assert!(concurrent(&site, &origin, 3).iter().all(|response| response.text() == "new"));
        assert_eq!((origin.count(), site.stat("b", "s", "wretr")), (3, "0".into()));
    }
}

#[test]
fn response_that_became_private_ends_stale_serving() {
    let headers = |number| if number == 1 { SHORT } else { "cache-control: private\n" };
    let origin = Counting::start(move |number, _| response(200, headers(number), &number.to_string()));
    let site = Site::threaded(&origin.config("stale-while-revalidate 10m\n stale-if-error 10m", ""));
    get(site.at[0], "/", &[]);
    wait::until("the expiry", || has_expired_entry(&site));
    assert_eq!(get(site.at[0], "/", &[]).text(), "1");
    wait::until("the removal", || metric(&site, "objects") == 0);
    assert_eq!(get(site.at[0], "/", &[]).text(), "3");
}

#[test]
fn deleted_page_is_not_served_stale_when_a_rule_replaces_the_response() {
    let origin = Counting::start(|number, _| match number {
        1 => response(200, &format!("{SHORT}link: </a.css>; rel=preload\n"), "old"),
        _ => response(404, "", ""),
    });
    let options = "stale-while-revalidate 10m\n early-hints on";
    let site = Site::threaded(&origin.config(options, "http-response return status 410 if { status 404 }"));
    get(site.at[0], "/", &[]);
    wait::until("the expiry", || has_expired_entry(&site));
    assert_eq!(get(site.at[0], "/", &[]).text(), "old");
    wait::until("the removal of the page and its hints", || metric(&site, "used_bytes") == 0);
    assert_eq!(get(site.at[0], "/", &[]).status, 410);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn background_refresh_reads_stick_counters_without_counting() {
    for track in ["http-request track-sc0", "tcp-request connection track-sc0"] {
        let origin = Counting::with_headers(SHORT);
        let site = Site::threaded(&format!(
            "cache c
                 total-max-size 8
                 stale-while-revalidate 10m
             listen l
                 bind <0>
                 {track} src
                 stick-table type ip size 10 store gpc0,gpt0,conn_cur,http_req_cnt
                 http-request sc-set-gpt0(0) 1 if {{ hdr(x-member) -m found }}
                 http-request cache-use c
                 http-response sc-inc-gpc0(0)
                 http-response cache-store c unless {{ sc_get_gpt0(0) eq 1 }}
                 server s {}",
            origin.origin.address
        ));

        get(site.at[0], "/", &[]);
        wait::until("the expiry", || has_expired_entry(&site));
        assert_eq!(get(site.at[0], "/", &[("x-member", "1")]).text(), "1");
        wait::until("the refresh", || !site.cli("show cache").contains("expire:"));
        wait::until("the end of the requests", || site.cli("show table l").contains(" use=0 "));
        let table = site.cli("show table l");
        assert!(
            [" gpc0=2", " conn_cur=0", " http_req_cnt=2"].iter().all(|part| table.contains(part)),
            "{table}"
        );
        assert_eq!(get(site.at[0], "/", &[]).text(), "3", "{track}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn background_refresh_changes_only_its_own_copy_of_stick_counters() {
    let marks = [
        "sc-set-gpt0(0) 1 if { res.hdr(x-own) -m found }",
        "sc-inc-gpc0(0) if { res.hdr(x-own) -m found }",
        "set-var(txn.n) sc0_inc_gpc0 if { res.hdr(x-own) -m found }",
    ];
    for mark in marks {
        let origin = Counting::start(|number, _| match number {
            1 => response(200, SHORT, "public"),
            _ => response(200, &format!("{FRESH}x-own: 1\n"), "personal"),
        });
        let site = Site::threaded(&format!(
            "cache c
                 total-max-size 8
                 stale-while-revalidate 10m
             listen l
                 bind <0>
                 stick-table type ip size 10 store gpc0,gpt0
                 http-request track-sc0 src
                 http-request cache-use c
                 http-response {mark}
                 http-response cache-store c unless {{ sc_get_gpt0(0) eq 1 }} || {{ sc_get_gpc0(0) eq 1 }}
                 server s {}",
            origin.origin.address
        ));

        get(site.at[0], "/", &[]);
        wait::until("the expiry", || has_expired_entry(&site));
        assert_eq!(get(site.at[0], "/", &[]).text(), "public");
        wait::until("an empty cache", || !site.cli("show cache").contains("expire:"));
        let table = site.cli("show table l");
        assert!(table.contains(" gpt0=0") && table.contains(" gpc0=0"), "{mark}: {table}");
    }
}

#[test]
fn responses_on_an_authenticated_server_connection_are_not_stored() {
    // A Kerberos client may send its credentials without a challenge.
    let logins = ["/challenge HTTP/1.1", "/login HTTP/1.1\r\nauthorization: Negotiate x"];
    for (login, protocol) in logins.into_iter().flat_map(|login| [(login, ""), (login, " proto h2")]) {
        let origin = Counting::start(|number, request| match request.target.as_str() {
            "/challenge" => response(401, "www-authenticate: NTLM\n", ""),
            _ => response(200, FRESH, &number.to_string()),
        });
        let site = Site::threaded(&(origin.config("", "") + protocol));

        let mut client = connect(site.at[0]);
        for head in [login, "/ HTTP/1.1"] {
            round_trip(&mut client, format!("GET {head}\r\nhost: site.test\r\n\r\n").as_bytes()).unwrap();
        }
        assert_eq!([(); 2].map(|()| get(site.at[0], "/", &[]).text()), ["3", "3"], "{login}{protocol}");
    }
}

#[test]
fn evicted_bodies_count_until_their_downloads_end() {
    let origin = Counting::start(|_, _| response(200, FRESH, &"x".repeat(900_000)));
    let site = Site::threaded(&format!(
        "global
             tune.sndbuf.client 16384
         cache c
             total-max-size 2
             max-object-size 1000000
         listen l
             bind <0>
             http-request cache-use c
             http-response cache-store c
             http-response set-header x-hit %[res.cache_hit]
             server s {}",
        origin.origin.address
    ));
    let is_hit = |target: &str| get(site.at[0], target, &[]).header("x-hit") == Some("1");

    let stalled = ["/1", "/2"].map(|target| {
        wait::until("a hit", || is_hit(target));
        let mut client = connect(site.at[0]).into_inner();
        write!(client, "GET {target} HTTP/1.1\r\nhost: site.test\r\n\r\n").unwrap();
        client.read_exact(&mut [0]).unwrap();
        client
    });

    assert_eq!(["/3", "/3", "/3"].map(is_hit), [false; 3]);
    drop(stalled);
    wait::until("room in the cache", || is_hit("/3"));
}

#[test]
fn stale_response_replaces_server_errors() {
    let origin = Counting::start(|number, request| match (number, request.target.as_str()) {
        (1, _) => response(200, "cache-control: max-age=1, must-revalidate\n", "strict"),
        (2, _) => response(200, SHORT, "old"),
        (3, _) => b"junk\r\n\r\n".to_vec(),
        _ => response(503, "", "down"),
    });
    let site = Site::threaded(
        &origin.config("stale-if-error 600", "http-response set-header x-hit %[res.cache_hit]"),
    );
    get(site.at[0], "/strict", &[]);
    get(site.at[0], "/", &[]);
    wait::until("the expiry", || site.cli("show cache").matches("expire:-").count() == 2);

    let assert_stale = || {
        let response = get(site.at[0], "/", &[]);
        assert_eq!(
            (response.status, response.text(), response.header("x-hit")),
            (200, "old".into(), Some("1"))
        );
    };
    assert_stale();
    assert_stale();
    assert_eq!(get(site.at[0], "/strict", &[]).text(), "down");
    assert_eq!(get(site.at[0], "/", &[("authorization", "Basic eDp5")]).text(), "down");

    site.cli("disable server b/s");
    assert_stale();
    site.cli("purge cache c url site.test/");
    assert_eq!(get(site.at[0], "/", &[]).status, 503);
}

#[test]
fn expired_response_is_revalidated_without_leaking_cookies() {
    let origin = Counting::start(|_, request| match request.header("if-none-match") {
        Some("\"v1\"") => {
            format!("HTTP/1.1 304 Not Modified\r\n{}x-new: 1\r\n\r\n", FRESH.replace('\n', "\r\n"))
                .into_bytes()
        }
        _ => response(200, &format!("{SHORT}etag: \"v1\"\nset-cookie: first=1\nx-old: 1\n"), "body"),
    });
    let rules = "\
        http-response set-var(txn.cookie) res.hdr(set-cookie)
        http-response del-header set-cookie
        http-response add-header x-rule 1 if !{ res.hdr(age) -m found }
        http-after-response set-header x-cookie %[var(txn.cookie)]";
    let site = Site::threaded(&origin.config("revalidate on", rules));
    assert_eq!(get(site.at[0], "/", &[]).header("x-cookie"), Some("first=1"));
    wait::until("the expiry", || has_expired_entry(&site));

    for _ in 0..2 {
        let response = get(site.at[0], "/", &[("if-none-match", "\"other\"")]);
        assert_eq!(
            (response.status, response.text(), response.header("x-cookie")),
            (200, "body".into(), Some(""))
        );
        assert_eq!((response.header("x-old"), response.header("x-new")), (Some("1"), Some("1")));
        assert_eq!(response.headers.iter().filter(|(name, _)| name == "x-rule").count(), 1);
    }
    assert_eq!(
        (origin.count(), metric(&site, "revalidated_total"), origin.origin.connections().len()),
        (2, 1, 2)
    );
}

#[test]
fn optional_features_are_off_by_default() {
    let origin =
        Counting::with_headers("cache-control: max-age=2, stale-while-revalidate=600\netag: \"1\"\n");
    let site = Site::threaded(&origin.config("", ""));
    get(site.at[0], "/", &[]);
    assert_eq!(get(site.at[0], "/", &[("range", "bytes=0-0")]).status, 200);
    wait::until("the expiry", || has_expired_entry(&site));
    assert_ne!(get(site.at[0], "/", &[]).text(), "1");
    assert!(origin.origin.requests("/").iter().all(|request| request.header("if-none-match").is_none()));
}

#[test]
fn ranges_are_served_from_the_cache() {
    let origin = Counting::start(|_, _| response(200, &format!("{FRESH}etag: \"v\"\n"), "0123456789"));
    let site = Site::threaded(&origin.config("range-requests on", "compression algo gzip"));
    for is_http2 in [false, true] {
        let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
        client.get("/", &[]);
        for (headers, status, range, body) in [
            (&[("range", "bytes=2-4"), ("accept-encoding", "gzip")][..], 206, Some("bytes 2-4/10"), "234"),
            (&[("range", "bytes=-2"), ("if-range", "\"v\"")], 206, Some("bytes 8-9/10"), "89"),
            (&[("range", "bytes=-2"), ("if-range", "W/\"v\"")], 200, None, "0123456789"),
            (&[("range", "bytes=0-1,3-4")], 200, None, "0123456789"),
            (&[("range", "bytes=10-")], 416, Some("bytes */10"), ""),
            (&[("range", "bytes=0-1"), ("if-none-match", "\"v\"")], 304, None, ""),
        ] {
            let response = client.get("/", headers).unwrap();
            assert_eq!(
                (response.status, response.header("content-range"), &*response.text()),
                (status, range, body)
            );
        }
    }
    assert_eq!(origin.count(), 2);
}

#[test]
fn early_hints_precede_a_miss() {
    let origin = Counting::start(|_, request| {
        let is_private = request.target == "/private" || request.header("x-private").is_some();
        let control = if is_private { "cache-control: private\n" } else { FRESH };
        response(200, &format!("{control}link: </next>; rel=next, </a.css>; rel=preload\n"), "page")
    });
    let config = origin
        .config("early-hints only", "http-request cache-use c no-early-hints if { hdr(x-quiet) -m found }");
    let site = Site::threaded(&config);
    let mut client = connect(site.at[0]);
    let mut send = |target: &str, header: &str| {
        let first =
            round_trip(&mut client, format!("GET {target} HTTP/1.1\r\nhost: a\r\n{header}\r\n").as_bytes())
                .unwrap();
        let hint = if first.status == 103 { first.header("link").map(str::to_owned) } else { None };
        let last = if hint.is_some() { Message::read(&mut client, false).unwrap() } else { first };
        assert_eq!(last.text(), "page");
        hint
    };

    assert_eq!((send("/", ""), send("/private", ""), send("/private", "")), (None, None, None));
    assert_eq!(send("/", "").as_deref(), Some("</a.css>; rel=preload"));
    assert_eq!(send("/", "x-quiet: 1\r\n"), None);

    site.cli("purge cache c prefix /");
    assert_eq!(send("/", ""), None);
    assert!(send("/", "x-private: 1\r\n").is_some());
    assert_eq!(send("/", ""), None);
    assert_eq!((origin.count(), site.stat("b", "BACKEND", "cache_hint_hits")), (8, "2".into()));
}

#[test]
fn each_cache_store_rule_stores_the_response_if_it_fits() {
    let origin = Counting::start(|_, _| response(200, FRESH, &"x".repeat(2000)));
    let rules = "http-response cache-store small
                 http-response cache-store other";
    let caches = "cache small
                 total-max-size 1
                 max-object-size 1000
             cache other
                 total-max-size 1";
    let site = Site::threaded(&format!("{caches}\n{}", origin.config("", rules)));
    get(site.at[0], "/", &[]);
    wait::until("both copies", || site.cli("show cache").matches("expire:").count() == 2);
    get(site.at[0], "/", &[]);
    assert_eq!(origin.count(), 1);
}

#[test]
fn purge_removes_responses_including_those_in_flight() {
    let origin = Counting::with_headers(FRESH);
    let site = Site::threaded(&origin.config("", ""));
    let fetch = || ["/a/1", "/a/2", "/b"].map(|target| get(site.at[0], target, &[]).text());
    fetch();
    assert_eq!(site.cli("purge cache c url https://SITE.test/a/1"), "Purged objects: 1\n\n");
    assert_eq!(fetch(), ["4", "2", "3"]);
    assert_eq!(site.cli("purge cache c prefix site.test/a/"), "Purged objects: 2\n\n");
    assert_eq!(fetch(), ["5", "6", "3"]);

    let gate = origin.gate.write().unwrap();
    let mut client = Connection::open(site.at[0], true, None).unwrap();
    let pending = client.start("GET", "/slow", &[]);
    wait::until("the request", || origin.count() == 7);
    site.cli("purge cache c url /slow");
    drop(gate);
    assert_eq!(
        [pending.wait(), client.get("/slow", &[])].map(|response| response.unwrap().text()),
        ["7", "8"]
    );

    for (line, error) in [
        ("purge cache x url /", "No such cache."),
        ("purge cache c /", "Usage: "),
        ("purge cache c prefix *", "Invalid URL"),
        ("operator; purge cache c prefix /", "Permission denied"),
    ] {
        assert!(site.cli(line).contains(error), "{line}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn purge_reaches_all_nodes_and_names_those_it_misses() {
    let origin = Counting::with_headers(FRESH);
    let addresses = ALL.map(|_| lb_harness::loopback::free_port().unwrap());
    let server = origin.origin.address;
    let mut trio = Trio::start_with(|index| {
        format!(
            "cache c
                 total-max-size 1
             listen cached
                 mode http
                 bind {}
                 http-request cache-use c
                 http-response cache-store c
                 server s {server}\n",
            addresses[index]
        )
    });

    let fetch = || addresses.map(|address| get(address, "/", &[]).text());
    assert_eq!([fetch(), fetch()], [["1", "2", "3"]; 2]);
    assert_eq!(trio.command(1, "purge cache c url site.test/"), "Purged objects: 1\n\n");
    assert_eq!(fetch(), ["4", "5", "6"]);

    trio.command(0, "@local purge cache c prefix /");
    assert_eq!(fetch(), ["7", "5", "6"]);

    // A node that is down serves nothing. Without a quorum, this node cannot tell that from a partition.
    let purge = |trio: &Trio| trio.command(0, "purge cache c prefix /");
    trio.kill(2);
    wait::until("a purge without an error", || !purge(&trio).contains("not confirmed"));
    trio.kill(1);
    wait::until("an error that names the node", || purge(&trio).contains(&format!("{} (", Trio::name(2))));
}

#[test]
fn invalid_options_are_rejected() {
    let site = Site::new();
    for line in [
        "collapse-requests",
        "collapse-requests on timeout 0",
        "early-hints on ratio 100",
        "revalidate yes",
        "stale-if-error soon",
        "stale-if-error 1 always",
    ] {
        let errors =
            site.check(&format!("cache c\n total-max-size 1\n {line}\nlisten l\n bind <0>")).unwrap_err();
        assert!(errors.contains(&format!("'{}' expects", line.split(' ').next().unwrap())), "{errors}");
    }
}
