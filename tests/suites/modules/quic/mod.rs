//! HTTP/3 against aioquic, curl and Chromium.

mod handshake;
mod limits;
mod servers;

use crate::support::client::Connection;
use crate::support::compare::{Collector, EXPORTER, jail, metric, on_both};
use crate::support::message::{Message, response};
use crate::support::require_http3;
use crate::support::{origin::Origin, pki::Ca, program::Program, site::Site};
use base64::Engine;
use lb_harness::{debian, loopback, wait};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const BIND: &str = "bind quic4@<0> ssl crt site.test.pem alpn h3";

/// Returns the command for a script that uses aioquic. Skips the test if that is missing, or if lb lacks HTTP/3.
fn script(name: &str) -> Option<Command> {
    if !require_http3() {
        return None;
    }
    let mut command = Command::new(debian::AIOQUIC_PYTHON.require()?);
    command.arg("-B").arg(format!("{}/tests/suites/modules/quic/{name}.py", env!("LB_ROOT")));
    Some(command)
}

/// Runs a function of `scenarios.py`, and calls `act` when it pauses. Returns what it prints afterwards.
#[track_caller]
pub(crate) fn scenario(name: &str, address: SocketAddr, args: &[&str], act: impl FnOnce()) -> Option<String> {
    let mut command = script("scenarios")?;
    command.args([name, &address.to_string()]).args(args).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    if output.read_line(&mut String::new()).unwrap() > 0 {
        act();
        child.stdin.take().unwrap().write_all(b"\n").unwrap();
    }
    output.read_to_string(&mut text).unwrap();
    let end = child.wait_with_output().unwrap();
    assert!(end.status.success(), "{name} {args:?}: {}", String::from_utf8_lossy(&end.stderr));
    Some(text.trim().to_owned())
}

/// A process that forwards HTTP/1 requests over HTTP/3, to the server in their `x-bridge` header.
pub(crate) struct Bridge {
    pub(crate) address: SocketAddr,
    _program: Program,
}

impl Bridge {
    pub(crate) fn start() -> Option<Self> {
        let address = loopback::free_port().unwrap();
        Some(Self { _program: Program::start(script("bridge")?.arg(address.to_string()), address), address })
    }

    fn get(&self, site: &Site, user: &str, path: &str) -> Option<Message> {
        let certificate =
            if user.is_empty() { Default::default() } else { site.path(&format!("{user}.pem")) };
        let server = format!("{} {}", site.at[0], certificate.display());
        Connection::open(self.address, false, None)?.request("GET", path, &[("x-bridge", server.trim())])
    }
}

pub(crate) fn certify(site: &Site) {
    let ca = Ca::new(site.directory(), "ca.crt");
    for (name, serial) in ["site.test", "alice", "bob"].into_iter().zip(2..) {
        ca.issue(name, serial);
    }
}

fn start(threads: usize, config: &str) -> Site {
    let mut site = Site::new();
    certify(&site);
    site.threads = threads;
    site.start(&format!("{}{config}", jail(&site)));
    site
}

/// Reloads a site from [`start`] in place.
fn reload(site: &Site, config: &str) {
    site.reload(&format!("{}{config}", jail(site)));
}

fn events(site: &Site, event: &str) -> u64 {
    metric(site, &format!("lb_quic_events_total{{event=\"{event}\"}}"))
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn violations_of_the_rfcs_get_the_required_errors() {
    if !require_http3() {
        return;
    }
    let origin = Origin::start(|_| response(200, "", ""));
    on_both(|mut site| {
        let Some(mut command) = script("violations") else { return };
        certify(&site);
        site.start(&format!("listen l\n {BIND}\n option http-buffer-request\n server s {}", origin.address));

        let output = command
            .args([site.at[0].to_string().as_str(), if site.is_lb() { "20" } else { "0.5" }])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let text = String::from_utf8(output.stdout).unwrap();
        let is_wrong = |line: &&str| line.split('|').nth(2) != line.split('|').nth(3);
        let wrong: Vec<_> = text.lines().filter(is_wrong).collect();
        let total = text.lines().count();
        println!("{} of {total} reactions differ from the required ones:\n{}", wrong.len(), wrong.join("\n"));
        // HAProxy tolerates some violations. Its agreement with most cases shows that they are encoded correctly.
        let tolerated = if site.is_lb() { 0 } else { total / 2 };
        assert!(total > 100 && wrong.len() <= tolerated);
    });
}

#[test]
fn rules_logs_and_statistics_see_requests_as_on_haproxy() {
    let Some(bridge) = Bridge::start() else { return };
    let origin = Origin::start(|request| response(200, "", request.header("x-forwarded-for").unwrap()));
    on_both(|mut site| {
        certify(&site);
        let logs = Collector::on(site.at[1]);
        site.start(&format!(
            "listen l
                 {BIND} ca-file ca.crt verify required
                 log <1> format raw local0
                 option forwardfor
                 log-format '%HV %ST %[ssl_c_s_dn(cn)] %[fc_http_major] %[ssl_fc_alpn] %sslv %[ssl_fc_sni] %[quic_enabled]'
                 http-request deny unless {{ ssl_c_s_dn(cn) -m str alice }}
                 server s {}",
            origin.address
        ));

        assert_eq!(bridge.get(&site, "alice", "/").unwrap().text(), "127.0.0.1");
        assert_eq!(logs.next(), "HTTP/3.0 200 alice 3 h3 TLSv1.3 site.test 1");
        assert_eq!(bridge.get(&site, "bob", "/").unwrap().status, 403);
        assert_eq!(
            ["h3sess", "h3req", "h1req"].map(|field| site.stat("l", "FRONTEND", field)),
            ["2", "2", "0"]
        );

        Ca::new(site.directory(), "other.crt").issue("stranger", 9);
        assert!(bridge.get(&site, "", "/").is_none() && bridge.get(&site, "stranger", "/").is_none());
    });
}

#[test]
fn connection_and_session_rules_refuse_clients() {
    let Some(bridge) = Bridge::start() else { return };
    let config = |rule: &str| format!("listen l\n {BIND}\n {rule}\n http-request return status 200");
    let site = start(1, &config(""));
    for rule in ["connection reject", "connection expect-proxy layer4", "session reject", "content reject"] {
        reload(&site, &config(&format!("tcp-request {rule} if {{ src 127.0.0.0/8 }}")));
        assert!(bridge.get(&site, "", "/").is_none(), "{rule}");
        reload(&site, &config(&format!("tcp-request {rule} if {{ src 10.0.0.0/8 }}")));
        assert_eq!(bridge.get(&site, "", "/").unwrap().status, 200, "{rule}");
    }
    wait::until("the end of the sessions", || site.stat("l", "FRONTEND", "scur") == "0");
}

#[test]
fn clients_of_different_listeners_never_share_a_private_server_connection() {
    let Some(bridge) = Bridge::start() else { return };
    let origin = Origin::start(|_| response(200, "", ""));
    let site = start(
        1,
        &format!("listen l\n {BIND}\n bind <1>\n http-reuse never\n server s {} proto h2", origin.address),
    );
    let mut clients: Vec<Connection> =
        (0..3).map(|_| Connection::open(site.at[1], false, None).unwrap()).collect();
    assert!(clients.iter_mut().all(|client| client.get("/", &[]).is_some()));
    assert!((0..2).all(|_| bridge.get(&site, "", "/").is_some()));
    assert_eq!(origin.connections().len(), 5);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn initial_rules_and_retry_act_on_the_first_packet() {
    if !require_http3() {
        return;
    }
    on_both(|mut site| {
        certify(&site);
        for (lines, expected) in [
            (" quic-force-retry", "retry 200"),
            ("\n quic-initial send-retry", "retry 200"),
            ("\n quic-initial reject if { src 127.0.0.0/8 }", "close 0x2"),
            ("\n quic-initial dgram-drop", "nothing"),
            ("\n quic-initial accept if { src 127.0.0.0/8 }\n quic-initial reject", "200"),
        ] {
            site.start(&format!(
                "global
                     cluster-secret a
                 listen l
                     {BIND}{lines}
                     http-request return status 200"
            ));
            scenario("first_packet", site.at[0], &[expected], || ());
        }
    });
}

#[test]
fn connections_survive_key_updates_and_migration_between_threads() {
    if !require_http3() {
        return;
    }
    let origin = Origin::start(|_| {
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nsum: 1\r\n\r\n".to_vec()
    });
    let site =
        start(2, &format!("{EXPORTER}listen l\n {BIND} quic-cc-algo bbr(1m)\n server s {}", origin.address));
    let Some(_) = scenario("ciphers_and_key_updates", site.at[0], &[], || ()) else { return };
    scenario("trailers", site.at[0], &[], || ());
    assert_eq!(origin.requests("/trailers")[0].header("cookie"), Some("a=1; b=2"));
    wait::until("a forwarded packet", || {
        scenario("migration", site.at[0], &[], || ()).is_some() && events(&site, "forwarded") > 0
    });
    assert!(site.cli("show quic").contains(&format!(" l ESTAB {} ", site.at[0])));
}

#[test]
fn a_connection_cannot_move_to_an_address_that_the_rules_have_not_seen() {
    if !require_http3() {
        return;
    }
    let site = start(
        2,
        &format!(
            "{EXPORTER}frontend f
                 {BIND}
                 tcp-request connection reject if {{ src 127.0.0.9 }}
                 http-request return status 200"
        ),
    );
    scenario("other_address", site.at[0], &[], || {
        let requests = || site.stat("f", "FRONTEND", "req_tot");
        wait::until("the request's arrival", || events(&site, "dropped") > 0 || requests() != "1");
        assert_eq!(requests(), "1");
    });
}

#[test]
fn early_data_is_accepted_only_with_allow_0rtt() {
    if !require_http3() {
        return;
    }
    for (option, is_allowed) in [("", "false"), ("allow-0rtt", "true")] {
        let site = start(1, &format!("listen l\n {BIND} {option}\n http-request return status 200"));
        scenario("early_data", site.at[0], &[is_allowed], || ());
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn floods_and_unfinished_streams_are_bounded_and_counted() {
    if !require_http3() {
        return;
    }
    let is_released = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_released);
    let origin = Origin::start(move |request| {
        if request.target == "/hold" {
            wait::until("the release", || flag.load(Relaxed));
        }
        response(200, "", "")
    });
    let config = |global: &str| {
        format!(
            "global
                 {global}
             {EXPORTER}listen l
                 {BIND}
                 timeout http-request 2s
                 timeout http-keep-alive 3s
                 server s {}",
            origin.address
        )
    };

    let mut site = Site::new();
    certify(&site);
    // The certificate chain must be larger than an unproved address may receive.
    let read = |name: &str| std::fs::read_to_string(site.path(name)).unwrap();
    site.write("site.test.pem", read("site.test.pem") + &read("ca.crt").repeat(30));
    site.start(&config("tune.quic.retry-threshold 5"));

    let check =
        || assert!(metric(&site, "lb_quic_half_open_connections") == 5 && events(&site, "retry") >= 25);
    let Some(_) = scenario("unanswered", site.at[0], &["30"], check) else { return };
    scenario("invalid_parameters", site.at[0], &[], || ());
    assert!(events(&site, "handshake_failed") > 0);
    scenario("unfinished_streams", site.at[0], &[], || is_released.store(true, Relaxed));
    assert_eq!(events(&site, "head_timeout"), 20);

    site.reload(&config("tune.quic.fe.stream.max-total 2"));
    scenario("request_limit", site.at[0], &[], || ());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn downloads_finish_across_reloads_and_soft_stops() {
    const SIZE: &str = "3000000";
    if !require_http3() {
        return;
    }
    let origin = Origin::start(|_| response(200, "", &"a".repeat(SIZE.parse().unwrap())));
    let config = |lines: &str| format!("listen l\n {BIND}{lines}\n server s {}", origin.address);
    let site = start(2, &config(""));
    scenario("download", site.at[0], &[SIZE, "403"], || reload(&site, &config("\n http-request deny")));
    reload(&site, &config(""));
    // A client that has passed other checks than the new ones must not send further requests.
    scenario("download", site.at[0], &[SIZE, "closes"], || {
        reload(&site, &config(" ca-file ca.crt verify required"))
    });
    reload(&site, &config(""));
    let stop = || kill(Pid::from_raw(site.pid_of("master")), Signal::SIGUSR1).unwrap();
    if scenario("download", site.at[0], &[SIZE, "closes"], stop).is_some() {
        wait::until("the end of the process", || std::net::UdpSocket::bind(site.at[0]).is_ok());
    }
}

#[test]
fn a_soft_stop_serves_a_request_that_crosses_its_goaway() {
    if !require_http3() {
        return;
    }
    let mut site = start(2, &format!("listen l\n {BIND}\n http-request return status 200"));
    scenario("late_request", site.at[0], &[], || site.soft_stop());
}

#[test]
fn a_new_process_resets_the_connections_of_a_crashed_one() {
    if !require_http3() {
        return;
    }
    let config = format!("global\n cluster-secret a\nlisten l\n {BIND}\n http-request return status 200");
    let mut site = start(2, &config);
    let outcome = scenario("loses_its_server", site.at[0], &[], || {
        let pid = site.cli("show info").lines().find_map(|line| line.strip_prefix("Pid: ")?.parse().ok());
        kill(Pid::from_raw(pid.unwrap()), Signal::SIGKILL).unwrap();
        site.start(&config);
    });
    assert!(outcome.is_none_or(|text| text == "reset"));
}

const LARGE: usize = 100_000_000;

/// Serves a page that downloads and uploads 100 MB. The response to an upload is its size.
fn transfer_site() -> (Site, Origin) {
    let origin = Origin::start(|request| match request.target.as_str() {
        "/down" => response(200, "content-type: text/plain\n", &"0123456789".repeat(LARGE / 10)),
        "/up" => response(
            200,
            "",
            &request.body.chunks(10).filter(|part| *part == b"0123456789").count().to_string(),
        ),
        _ => response(
            200,
            "content-type: text/html\n",
            "<script>const call = (method, path, body) => { const request = new XMLHttpRequest();\
             request.open(method, path, false); request.send(body); return request.responseText };\
             document.write(performance.getEntriesByType('navigation')[0].nextHopProtocol, ':', \
             call('POST', '/up', call('GET', '/down')))</script>",
        ),
    });
    (start(1, &format!("listen l\n {BIND}\n server s {}", origin.address)), origin)
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn curl_transfers_100_mb_in_both_directions() {
    if !require_http3() {
        return;
    }
    let Some(curl) = debian::CURL_H3.require() else { return };
    let (site, _origin) = transfer_site();
    let run = |path: &str, args: &[&str]| {
        let mut command = Command::new(&curl);
        command.args(["-sSk", "--http3-only", "--noproxy", "*", &format!("https://{}{path}", site.at[0])]);
        let output = command.args(args).current_dir(site.directory()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    run("/down", &["-o", "file"]);
    assert_eq!(run("/up", &["-T", "file"]), (LARGE / 10).to_string());
    assert!(site.peak_memory() < 90_000, "{}", site.peak_memory());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn chromium_transfers_100_mb_in_both_directions() {
    if !require_http3() {
        return;
    }
    let Some(chromium) = debian::CHROMIUM.require() else { return };
    let (site, _origin) = transfer_site();
    let certificate =
        openssl::x509::X509::from_pem(&std::fs::read(site.path("site.test.pem")).unwrap()).unwrap();
    let key = openssl::sha::sha256(&certificate.public_key().unwrap().public_key_to_der().unwrap());

    let mut command = Command::new(chromium);
    command.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"]);
    command.args(["--disable-component-update", "--disable-sync", "--no-proxy-server", "--dump-dom"]);
    command.arg(format!("--user-data-dir={}", site.path("profile").display()));
    command.arg(format!("--origin-to-force-quic-on={}", site.at[0]));
    command.arg(format!(
        "--ignore-certificate-errors-spki-list={}",
        base64::engine::general_purpose::STANDARD.encode(key)
    ));
    if nix::unistd::geteuid().is_root() {
        command.arg("--no-sandbox");
    }

    let page = command.arg(format!("https://{}/", site.at[0])).output().unwrap().stdout;
    let page = String::from_utf8_lossy(&page);
    assert!(page.contains(&format!("h3:{}", LARGE / 10)), "{page:.2000}");
}

#[test]
fn mistakes_are_reported() {
    if !require_http3() {
        return;
    }
    let site = Site::new();
    certify(&site);
    for (lines, message) in [
        ("bind quic4@<0>".to_owned(), "no SSL certificate"),
        ("bind quic4@127.0.0.1 ssl crt site.test.pem".to_owned(), "missing port"),
        ("bind quic4@<0>,<1> ssl crt site.test.pem".to_owned(), "cannot mix"),
        (format!("{BIND}\n mode tcp"), "'mode http'"),
        (format!("{BIND} accept-proxy"), "PROXY"),
        (format!("{BIND} quic-cc-algo cubic(1k)"), "from 10k to 4g"),
        (format!("{BIND}\n quic-initial deny"), "'quic-initial' expects"),
        (format!("{BIND}\n server s quic4@<1>"), "no CA file"),
        (format!("{BIND}\nglobal\n tune.quic.fe.stream.data-ratio 200"), "from 1 to 100"),
    ] {
        let error = site.check(&format!("listen l\n {lines}")).unwrap_err();
        assert!(error.contains(message), "{lines}: {error}");
    }

    let site = start(1, &format!("global\n no-quic\nlisten l\n {BIND}\n bind <0>"));
    std::net::UdpSocket::bind(site.at[0]).unwrap();
}

#[test]
fn a_truncated_body_is_delivered_before_the_reset() {
    if !require_http3() {
        return;
    }
    let site = start(1, &format!("listen l\n {BIND}\n server s <1>"));
    scenario("truncated_bodies", site.at[0], &[&site.at[1].to_string()], || ());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_truncated_body_does_not_wait_for_credit_forever() {
    if !require_http3() {
        return;
    }
    let site = start(1, &format!("listen l\n {BIND}\n timeout client 1h\n server s <1>"));
    scenario("truncated_body_without_credit", site.at[0], &[&site.at[1].to_string()], || ());
}
