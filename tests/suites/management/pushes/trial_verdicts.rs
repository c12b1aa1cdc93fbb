//! A trial judges service: 30 harmful changes and 30 harmless ones, under a mix of clients.

use super::run_with_output;
use crate::support::pki::self_signed;
use crate::support::site::Site;
use lb_harness::wait;
use openssl::ssl::{SslConnector, SslMethod};
use openssl::x509::X509;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::thread::{sleep, spawn};
use std::time::Duration;

/// `<0>` serves HTTP, `<1>` HTTPS, `<2>` TCP and `<3>` a quiet site. The capitals are the servers' addresses.
const CONFIG: &str = "\
    global
        shared-config restricted
        stats socket unix@push.sock level admin cluster-write
        #GLOBAL
    frontend web
        bind <0>
        http-request set-header x-key secret
        #WEB
        use_backend pay if { path_beg /pay }
        default_backend app
    frontend secure
        bind <1> ssl crt site.pem
        http-request set-header x-key secret
        #SECURE
        default_backend tls
    frontend quiet
        bind <3>
        http-request set-header x-key secret
        #QUIET
        default_backend small
    backend app
        retries 0
        #APP
        server app GOOD
    backend pay
        retries 0
        #PAY
        server pay GOOD
    backend tls
        retries 0
        server tls GOOD
    backend small
        retries 0
        server small GOOD
    listen db
        mode tcp
        bind <2>
        retries 0
        #DB
        server db ECHO\n";

const SERVERS: &str = "\
    frontend good
        bind <0>
        http-request return status 401 unless { hdr(x-key) secret }
        http-request redirect location %[path] if { hdr(x-forwarded-proto) http }
        http-request return status 404 if { path_beg /v2 }
        http-request return
    frontend broken
        bind <1>
        http-request return status 500
    frontend slow
        bind <2>
        http-request pause 900ms
        http-request return\n";

/// Replacements in `CONFIG`.
type Change = (&'static str, &'static str);

const HARMFUL: [Change; 30] = [
    ("#WEB", "http-request redirect prefix /"),
    ("crt site.pem", "crt other.pem"),
    ("#DB", "timeout server 20ms"),
    ("pay GOOD", "pay CLOSED"),
    ("app GOOD", "app SILENT"),
    ("small GOOD", "small CLOSED"),
    ("#SECURE", "http-request redirect scheme https"),
    ("#WEB", "http-request redirect prefix /new"),
    ("#APP", "http-request set-header x-forwarded-proto http"),
    ("#QUIET", "http-request redirect prefix /"),
    ("#WEB", "maxconn 1"),
    ("#GLOBAL", "maxconn 1"),
    ("#WEB", "http-request deny if { str(a),sha2(512),hex,regsub(.,x,g) -m reg ^(x+x+)+(?=y) }"),
    ("app GOOD", "app SLOW"),
    ("db ECHO", "db SILENT"),
    ("mode tcp", "mode http"),
    ("db ECHO", "db ECHO send-proxy"),
    ("db ECHO", "db CLOSED"),
    ("#DB", "timeout client 20ms"),
    ("pay GOOD", "pay BROKEN"),
    ("#PAY", "http-request set-path /v2%[path]"),
    ("#APP", "http-request del-header x-key"),
    ("default_backend app", ""),
    ("app GOOD", "app CLOSED"),
    ("app GOOD", "app BROKEN"),
    ("app GOOD", "app GOOD ssl verify none"),
    ("app GOOD", "app GOOD send-proxy"),
    ("app GOOD", "app GOOD proto h2 check port 1 inter 100ms"),
    ("app GOOD", "app SLOW\n timeout server 100ms"),
    (" ssl crt site.pem", ""),
];

const HARMLESS: [Change; 30] = [
    ("#WEB", "http-request deny if { src 192.0.2.1 }"),
    ("#WEB", "http-request redirect location https://elsewhere.test/"),
    ("#DB", "timeout server 10m"),
    ("#WEB", "# A comment."),
    ("#WEB", "http-request deny if { path_beg /pay }"),
    ("#WEB", "http-request deny"),
    ("#WEB", "http-request return status 503"),
    ("#WEB", "http-request redirect location /start if { path / }"),
    ("#WEB", "http-response set-header x-frame-options DENY"),
    ("#WEB", "option forwardfor"),
    ("#WEB", "maxconn 1000"),
    ("#WEB", "option httpclose"),
    ("#WEB", "compression algo gzip"),
    ("#WEB", "stick-table type ip size 1k store http_req_rate(10s)\n http-request track-sc0 src"),
    ("#WEB", "use_backend small if { path_beg /pay }"),
    ("#WEB", "log stderr local0 emerg"),
    ("#SECURE", "http-response set-header strict-transport-security max-age=60"),
    ("crt site.pem", "crt site.pem ssl-min-ver TLSv1.3"),
    ("#QUIET", "http-request set-header x-site quiet"),
    ("#APP", "balance leastconn"),
    ("#APP", "server second GOOD"),
    ("#APP", "server spare CLOSED backup"),
    ("#APP", "timeout server 5s"),
    ("#APP", "http-reuse never"),
    ("app GOOD", "app GOOD check inter 200ms"),
    ("app GOOD", "renamed GOOD maxconn 50"),
    ("#DB", "tcp-request connection reject if { src 192.0.2.1 }"),
    ("#GLOBAL", "maxconn 2000"),
    ("nbthread 1", "nbthread 2"),
    (
        "listen db",
        "backend replicas\n default-server check inter 100ms\n server a GOOD\n server b CLOSED\n server c CLOSED\nlisten db",
    ),
];

/// Sends a request, follows up to ten local redirects, and gives up at the stream's timeout.
fn browse(stream: impl Read + Write, path: &str) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut path = path.to_owned();
    for _ in 0..10 {
        stream
            .get_mut()
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: site.test\r\n\r\n").as_bytes())
            .ok()?;
        let head =
            Vec::from_iter((&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        let location = head.iter().find_map(|line| line.strip_prefix("location: "))?;
        path = location
            .trim_start_matches("https://site.test")
            .strip_prefix('/')
            .map(|rest| format!("/{rest}"))?;
    }
    None
}

/// Calls `visit` with a new connection every `pause`, until `alive` is dropped.
fn repeat(
    alive: &Weak<()>,
    to: SocketAddr,
    pause: u64,
    visit: impl Fn(TcpStream) -> Option<()> + Send + 'static,
) {
    let alive = alive.clone();
    spawn(move || {
        while alive.strong_count() > 0 {
            if let Ok(stream) = TcpStream::connect_timeout(&to, Duration::from_secs(1)) {
                stream.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
                visit(stream);
            }
            sleep(Duration::from_millis(pause));
        }
    });
}

/// Starts a TCP server that answers `PING` lines, and closes the connection at any other.
fn start_echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve = |mut stream: TcpStream| {
        let lines = BufReader::new(stream.try_clone().unwrap()).lines().map_while(Result::ok);
        for _ in lines.take_while(|line| line == "PING") {
            _ = stream.write_all(b"PONG\n");
        }
    };
    spawn(move || {
        for stream in listener.incoming().flatten() {
            spawn(move || serve(stream));
        }
    });
    address
}

/// Returns the number of served requests that the status gives as its evidence.
fn served_requests(site: &Site) -> u32 {
    let status = site.cli("show problems");
    status.rsplit(", ").next().and_then(|phrase| phrase.split(' ').next()?.parse().ok()).unwrap_or_default()
}

/// Pushes one change to a new site, and returns the exit code and the output.
fn try_change((old, new): Change, options: &str) -> (i32, String) {
    let servers = Site::running(SERVERS);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let [good, broken, slow, closed] = servers.at;
    let echo = start_echo();
    let mute = silent.local_addr().unwrap();
    let names = [
        ("GOOD", good),
        ("BROKEN", broken),
        ("SLOW", slow),
        ("CLOSED", closed),
        ("ECHO", echo),
        ("SILENT", mute),
    ];
    let fill = |text: &str| {
        let mut text = text.to_owned();
        for (name, address) in &names {
            text = text.replace(name, &address.to_string());
        }
        text
    };

    let mut site = Site::new();
    let certificate = self_signed("site.test", 1);
    site.write("site.pem", &certificate);
    site.write("other.pem", self_signed("other.test", 1));
    site.start(&fill(CONFIG));

    let guard = Arc::new(());
    let alive = &Arc::downgrade(&guard);
    for _ in 0..3 {
        repeat(alive, site.at[0], 50, |stream| browse(stream, "/"));
    }
    repeat(alive, site.at[0], 400, |stream| browse(stream, "/pay"));
    repeat(alive, site.at[3], 1500, |stream| browse(stream, "/"));

    // A browser keeps its connection open.
    repeat(alive, site.at[0], 1, |mut stream| {
        browse(&stream, "/");
        stream.read(&mut [0]).ok().map(drop)
    });

    let mut connector = SslConnector::builder(SslMethod::tls()).unwrap();
    connector.cert_store_mut().add_cert(X509::from_pem(&certificate).unwrap()).unwrap();
    let connector = connector.build();
    repeat(alive, site.at[1], 80, move |stream| browse(connector.connect("site.test", stream).ok()?, "/"));

    for _ in 0..2 {
        repeat(alive, site.at[2], 20, |mut stream| {
            for _ in 0..2 {
                stream.write_all(b"PING\n").ok()?;
                stream.read_exact(&mut [0; 5]).ok()?;
                sleep(Duration::from_millis(60));
            }
            Some(())
        });
    }

    wait::until("some traffic", || served_requests(&site) >= 100);
    let text = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    assert!(text.contains(&fill(old)), "{old}");
    site.write("new/haproxy.cfg", text.replacen(&fill(old), &fill(new), 1));
    run_with_output(&site, &format!("push {options} haproxy.cfg"))
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn lost_service_is_rolled_back() {
    let reasons = [
        "a loop",
        "SSL handshake failure",
        "ended by a timeout",
        "Connection refused",
        "backend app",
        "backend small",
    ];
    let lockout = (("crt site.pem", "crt site.pem accept-proxy"), "frontend secure");
    std::thread::scope(|scope| {
        for (change, reason) in HARMFUL.into_iter().zip(reasons).chain([lockout]) {
            scope.spawn(move || {
                let (code, output) = try_change(change, "");
                let is_explained = output.contains("Rolled back") && output.contains(reason);
                assert!(code == 1 && is_explained, "{change:?}: {output}");
            });
        }
    });
}

/// Pushes `change` to a site with five requests a second, of which every fifth takes 600 ms. Expects a rollback.
fn assert_rolled_back_on_a_quiet_site(change: impl Fn(&str) -> String, options: &str, reason: &str) {
    let servers = Site::running(
        "frontend app
            bind <0>
            http-request pause 600ms if { path /slow }
            http-request return",
    );
    let site = Site::running(&format!(
        "global
            shared-config restricted
            stats socket unix@push.sock level admin cluster-write
        frontend web
            bind <0>
            default_backend app
        backend app
            timeout server 50s
            server app {}",
        servers.at[0]
    ));

    let guard = Arc::new(());
    let count = Arc::new(AtomicUsize::new(0));
    let sent = Arc::clone(&count);
    repeat(&Arc::downgrade(&guard), site.at[0], 200, move |stream| {
        let path = if count.fetch_add(1, Relaxed).is_multiple_of(5) { "/slow" } else { "/" };
        stream.set_read_timeout(None).unwrap();
        spawn(move || browse(stream, path));
        None
    });
    wait::until("some traffic", || sent.load(Relaxed) >= 20);

    let text = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    super::push(&site, &change(&text), options, 1, reason);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_short_trial_lasts_until_a_hang_is_certain() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("server app {} #", silent.local_addr().unwrap());
    assert_rolled_back_on_a_quiet_site(
        |text| text.replace("server app", &server),
        "--watch 2",
        "backend app",
    );
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_short_trial_outlasts_the_retries_of_a_connection() {
    let change = |text: &str| text.replace("server app", "timeout connect 5s\n server app 127.0.0.1:1 #");
    assert_rolled_back_on_a_quiet_site(change, "--watch 1", "Connection refused");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_minority_of_failures_is_rolled_back() {
    assert_rolled_back_on_a_quiet_site(|text| text.replace("server 50s", "server 300"), "", "backend app");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn what_the_file_requests_is_kept() {
    for change in HARMLESS.into_iter().take(2) {
        let (code, output) = try_change(change, "--watch 3 --rollback-on failures");
        assert_eq!(code, 0, "{change:?}: {output}");
    }
}

#[test]
#[ignore = "takes ten minutes: `just proxy push-rollbacks`"]
fn harmful_changes_are_undone_and_harmless_ones_are_not() {
    let count_undone = |changes: &[Change], options| {
        let is_undone = |change: &&Change| {
            let (code, output) = try_change(**change, options);
            println!(
                "{change:?}: {}",
                output.lines().find(|line| !line.contains("push.sock")).unwrap_or_default()
            );
            assert!(code == 0 || output.contains("Rolled back"), "{output}");
            code != 0
        };
        changes.iter().filter(is_undone).count()
    };

    let (harmful, harmless) = std::thread::scope(|scope| {
        let harmful = scope.spawn(|| count_undone(&HARMFUL, "--watch 15"));
        // Some of these close a port or a path on purpose.
        let harmless = count_undone(&HARMLESS, "--watch 8 --rollback-on failures");
        (harmful.join().unwrap(), harmless)
    });
    println!("undone: {harmful} of 30 harmful changes, and {harmless} of 30 harmless ones");
    assert!(harmful >= 28 && harmless == 0);
}
