//! `outlier-ejection`.

use crate::cluster::fixture::Nodes;
use crate::modules::udp::{Client, Echo};
use crate::support::client::get;
use crate::support::compare::{EXPORTER, connect, exchange, jail, metric, read_until};
use crate::support::{message::response, origin::Origin, site::Site};
use lb_harness::wait;
use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

const EJECTED: &str = "DOWN (ejected)";

/// Starts a server that fails only `/fail`.
fn good() -> Origin {
    Origin::start(|request| response(if request.target == "/fail" { 500 } else { 200 }, "", "good"))
}

/// Starts a server that passes its checks and fails every second request.
fn flaky() -> Origin {
    let count = AtomicU32::new(0);
    Origin::start(move |request| {
        let fails = request.target != "/health" && count.fetch_add(1, Relaxed).is_multiple_of(2);
        response(if fails { 500 } else { 200 }, "", "bad")
    })
}

/// Returns a section with the servers `g1` to `g4` and `bad`.
fn config(lines: &str, good: &Origin, bad: impl std::fmt::Display) -> String {
    format!(
        "listen l
             bind <0>
             balance roundrobin
             option httpchk GET /health
             {lines}
             server-template g 4 {}
             server bad {bad}\n",
        good.address
    )
}

/// Sends ten requests, paced so that a loop takes little CPU time. Returns how many `flaky` answered.
fn traffic(to: SocketAddr) -> usize {
    sleep(Duration::from_millis(40));
    let mut bad_responses = 0;
    for _ in 0..10 {
        if get(to, "/", &[]).text() == "bad" {
            bad_responses += 1;
        }
    }
    bad_responses
}

#[track_caller]
fn traffic_until(site: &Site, message: &str) {
    wait::until(message, || {
        traffic(site.at[0]);
        site.messages().contains(message)
    });
}

#[test]
fn an_ejection_outlasts_checks_and_reloads_until_it_is_no_longer_configured() {
    let good = good();
    let bad = flaky();
    let mut site = Site::new();
    let prefix = format!("{}{EXPORTER}", jail(&site));
    let with = |options: &str, weight: u8| {
        let server = format!("{} check inter 100ms fall 1000 cookie bad weight {weight}", bad.address);
        prefix.clone()
            + &config(
                &format!("timeout check 20s\n cookie S insert\n outlier-ejection {options}"),
                &good,
                server,
            )
    };
    site.start(&with("base-time 1h", 1));
    traffic_until(&site, "Server l/bad is DOWN, ejected for 3600s (failed ");

    for (threads, weight) in [(1, 1), (1, 2), (2, 2)] {
        site.threads = threads;
        site.reload(&with("base-time 1h", weight));
        let checks = bad.requests("/health").len();
        wait::until("passing checks", || {
            bad.requests("/health").len() > checks + 2 && site.stat("l", "bad", "status") == EJECTED
        });
        assert_eq!(traffic(site.at[0]), 0);
        assert_eq!(get(site.at[0], "/", &[("cookie", "S=bad")]).text(), "good");
        for name in ["lb_outlier_ejected", "lb_outlier_ejections_total"] {
            let value = |server: &str| metric(&site, &format!("{name}{{proxy=\"l\",server=\"{server}\"}}"));
            assert_eq!([value("bad"), value("g1")], [1, 0]);
        }
    }

    site.reload(&with("off", 2));
    traffic_until(&site, "ejection ended (no longer configured)");
    assert!(traffic(site.at[0]) > 0);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn ejections_grow_up_to_max_time() {
    let good = good();
    let bad = flaky();
    let with = |options: &str| config(&format!("outlier-ejection {options}"), &good, bad.address);
    let site = Site::running(&with("base-time 1s"));
    traffic_until(&site, "ejected for 1s");
    traffic_until(&site, "ejected for 2s");
    wait::until("the return", || site.cli("show outliers l").contains("l/bad returned 0s "));
    site.reload(&with("base-time 100s max-time 150s"));
    traffic_until(&site, "ejected for 150s");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_ejection_that_ends_during_a_change_of_workers_is_logged_once() {
    const BACKENDS: usize = 12;
    let good = good();
    let mut config =
        " balance roundrobin\n retries 0\nfrontend f\n bind <0>\n use_backend b%[query]\n".to_owned();
    for index in 0..BACKENDS {
        let millis = 2000 + 250 * index;
        config.push_str(&format!(
            "backend b{index}\n outlier-ejection base-time {millis} max-time {millis}\n server good {}\n server bad <1>\n",
            good.address
        ));
    }

    let mut site = Site::running(&config);
    wait::until("the ejections", || {
        for index in 0..BACKENDS {
            get(site.at[0], &format!("/?{index}"), &[]);
        }
        site.messages().matches("ejected for").count() >= BACKENDS
    });

    wait::until("the returns", || {
        site.threads = 3 - site.threads;
        site.reload(&config);
        !site.cli("show outliers").contains("/bad ejected")
    });
    let messages = site.messages();
    assert!(
        messages.matches("ejection ended").count() <= messages.matches("ejected for").count(),
        "{messages}"
    );
}

#[test]
fn retried_failures_count_once_and_the_server_returns_through_slow_start() {
    let good = good();
    let bad = flaky();
    let lines = "retry-on 500\n option redispatch 1\n outlier-ejection base-time 1s min-failures 12";
    let site = Site::running(&config(lines, &good, format!("{} slowstart 1h", bad.address)));
    assert_eq!(site.stat("l", "bad", "throttle"), "");
    traffic_until(&site, "Server l/bad is UP, ejection ended (time elapsed)");
    assert!(site.stat("l", "bad", "throttle").parse::<u32>().unwrap() < 20);
    let messages = site.messages();
    let failures: usize =
        messages.split("(failed ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
    assert!((12..=bad.requests("/").len().div_ceil(2)).contains(&failures), "{messages}");
}

#[test]
fn refused_connections_eject_in_tcp_mode_and_operators_can_end_it() {
    let good = good();
    let site = Site::running(&config(
        "mode tcp\n option redispatch 1\n outlier-ejection base-time 1h",
        &good,
        "<1>",
    ));
    let moved = format!("set server l/bad addr {} port {}", good.address.ip(), good.address.port());
    for command in ["clear outliers l/bad", "disable server l/bad; enable server l/bad", &moved] {
        wait::until("the ejection", || {
            traffic(site.at[0]) == 0 && site.stat("l", "bad", "status") == EJECTED
        });
        site.cli(command);
        wait::until(command, || site.cli("show outliers").contains("l/bad returned 0s 0 "));
    }
    assert!(site.cli("clear outliers l/none").contains("No such server"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn stalled_bodies_and_unanswered_tcp_sessions_are_failures() {
    let good = good();
    let stalled = Origin::start(|_| b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nx".to_vec());
    let closing = TcpListener::bind(lb_harness::loopback::free_port().unwrap()).unwrap();
    closing.set_nonblocking(true).unwrap();
    for (line, bad) in
        [("timeout server 500ms", stalled.address), ("mode tcp", closing.local_addr().unwrap())]
    {
        let site = Site::running(&config(&format!("{line}\n outlier-ejection base-time 1s"), &good, bad));

        let mut open = Vec::new();
        wait::until(line, || {
            sleep(Duration::from_millis(40));
            let mut client = TcpStream::connect(site.at[0]).unwrap();
            client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
            open.push(client);
            while let Ok((server, _)) = closing.accept() {
                server.shutdown(Shutdown::Write).unwrap();
                open.push(server);
            }
            open.drain(..open.len().saturating_sub(30));
            site.messages().contains("l/bad is DOWN, ejected")
        });
    }
}

/// Clients that send a request and leave after about 0.8 s.
#[derive(Default)]
struct Impatient(Vec<TcpStream>);

impl Impatient {
    fn send(&mut self, site: &Site, path: &str) {
        sleep(Duration::from_millis(40));
        let mut client = connect(site.at[0]);
        client.write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes()).unwrap();
        self.0.push(client);
        self.0.drain(..self.0.len().saturating_sub(20));
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_server_that_hangs_is_ejected_although_its_clients_leave_first() {
    const STALLED: &str = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nx";
    let good = good();
    let cases = [
        ("@", ""),
        ("@", STALLED),
        ("@", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"),
        ("@\n http-response wait-for-body time 300ms", STALLED),
        ("@\n mode tcp", ""),
        ("<1> proto h2", ""),
        ("<1> ssl verify none", ""),
        ("<1> proto fcgi\n use-fcgi-app a\nfcgi-app a\n docroot /", ""),
    ];

    lb_harness::in_threads(cases, |(server, output)| {
        let bad = Origin::start(move |_| output.into());
        let server = server.replace('@', &bad.address.to_string());
        let site = Site::running(&config("outlier-ejection base-time 1h max-ejected 100%", &good, &server));
        let _unaccepted = TcpListener::bind(site.at[1]).unwrap();
        let mut clients = Impatient::default();
        wait::until(&format!("{server} {output}"), || {
            clients.send(&site, "/");
            site.messages().contains("l/bad is DOWN, ejected")
        });
        assert_eq!(site.stat("l", "BACKEND", "act"), "4");
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn impatient_clients_eject_no_healthy_server() {
    let origin =
        Origin::start(
            |request| if request.target.starts_with("/slow") { Vec::new() } else { response(200, "", "") },
        );
    // With four quick requests in between, round robin gives one server only the slow ones.
    let cases = [
        ("", "/slow?", 4),
        ("", "/slow/", 5),
        ("balance uri depth 1", "/slow/", 5),
        ("balance leastconn\n use-server bad if { path_beg /slow }", "/slow/", 5),
    ];

    lb_harness::in_threads(cases, |(lines, prefix, quick)| {
        let site = Site::running(&config(&format!("outlier-ejection\n {lines}"), &origin, origin.address));
        let mut clients = Impatient::default();
        for round in 0..60 {
            clients.send(&site, &format!("{prefix}{round}"));
            for key in 0..quick {
                assert_eq!(get(site.at[0], &format!("/{key}"), &[]).status, 200);
            }
        }
        assert!(!site.messages().contains("ejected"), "{lines}: {}", site.messages());
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn grpc_statuses_that_blame_the_server_are_failures() {
    let origin = |status: u8| {
        Origin::start(move |request| {
            if request.target.ends_with("/head") {
                return response(200, &format!("grpc-status: {status}\n"), "");
            }
            format!(
                "HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\ntransfer-encoding: chunked\r\n\r\n\
                 1\r\nx\r\n0\r\ngrpc-status: {status}\r\n\r\n"
            )
            .into_bytes()
        })
    };
    let not_found = origin(5);
    let unavailable = origin(14);
    let site = Site::running(&format!(
        "{}listen http2\n bind <1> proto h2\n server s {}",
        config("outlier-ejection base-time 1h\n filter grpc-web", &not_found, "<1> proto h2"),
        unavailable.address
    ));

    for (path, kind) in [("/head", "grpc"), ("/trailers", "grpc"), ("/trailers", "grpc-web")] {
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: a\r\ncontent-type: application/{kind}\r\n\
             content-length: 0\r\nconnection: close\r\n\r\n"
        );
        wait::until(&request, || {
            sleep(Duration::from_millis(20));
            let mut client = connect(site.at[0]);
            assert!(exchange(&mut client, &request).starts_with("HTTP/1.1 200"));
            read_until(&mut client, "the end");
            site.stat("l", "bad", "status") == EJECTED
        });
        site.cli("clear outliers");
    }
    assert_eq!(site.stat("l", "bad", "eresp"), "0");
}

#[test]
fn udp_servers_that_refuse_or_ignore_datagrams_are_ejected() {
    let good = Echo::start("good");
    let mut site = Site::new();
    let _silent = UdpSocket::bind(site.at[1]).unwrap();
    let config = format!(
        "udp-lb u
             dgram-bind <0>
             balance roundrobin
             timeout server 500ms
             server-template g 8 {}
             server silent <1>
             server closed <2>
             outlier-ejection base-time 1s
             proxy-requests 1
             proxy-responses",
        good.address
    );

    assert!(site.check(&format!("{config} 0")).unwrap_err().contains("cannot detect failures"));
    site.start(&format!("{config} 1"));
    let client = Client::to(site.at[0]);
    for message in ["u/closed is DOWN, ejected", "u/silent is DOWN, ejected"] {
        wait::until(message, || {
            sleep(Duration::from_millis(40));
            for _ in 0..10 {
                assert_eq!(client.0.send(b"x").unwrap(), 1);
            }
            site.messages().contains(message)
        });
    }
}

#[test]
fn a_client_that_provokes_errors_cannot_empty_the_backend() {
    let good = good();
    let lines = "outlier-ejection base-time 1h\n use-server %[req.hdr(to)] if { req.hdr(to) -m found }";
    let site = Site::running(&config(lines, &good, good.address));
    for _ in 0..25 {
        for _ in 0..10 {
            assert_eq!(get(site.at[0], "/fail", &[]).status, 500);
        }
        traffic(site.at[0]);
    }
    assert_eq!(site.stat("l", "BACKEND", "act"), "5", "errors on all servers make none an outlier");

    for (server, message) in [("g1", "l/g1 is DOWN, ejected"), ("g2", "'max-ejected' is reached")] {
        wait::until(message, || {
            for _ in 0..3 {
                get(site.at[0], "/fail", &[("to", server)]);
            }
            traffic(site.at[0]);
            site.messages().contains(message)
        });
        assert_eq!(site.stat("l", "BACKEND", "act"), "4");
    }

    site.cli("disable server l/g2; set weight l/g3 0; set server l/g4 state drain");
    assert_eq!(site.stat("l", "g1", "status"), EJECTED);
    site.cli("set server l/bad health down");
    wait::until("the return", || {
        site.messages().contains("l/g1 is UP, ejection ended (too few servers left)")
    });
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
}

#[test]
fn a_failing_tier_is_ejected_as_a_whole_or_not_at_all() {
    let good = good();
    let bad = Origin::start(|_| response(500, "", "bad"));
    let with = |percent: u8| {
        let lines = format!(
            "outlier-ejection base-time 1h max-ejected {percent}\n server twin {}\n default-server tier 1",
            bad.address
        );
        config(&lines, &good, format!("{} tier 0", bad.address))
    };
    let site = Site::running(&with(30));
    traffic_until(&site, "with other servers on standby), but stays in service");
    assert_eq!(site.stat("l", "BACKEND", "act"), "6");
    site.reload(&with(50));
    wait::until("the next tier", || traffic(site.at[0]) == 0);
    assert_eq!(["twin", "bad"].map(|name| site.stat("l", name, "status")), [EJECTED; 2]);
}

#[test]
fn a_tier_that_has_failed_too_is_not_tried_again() {
    let bad = Origin::start(|_| response(500, "", "bad"));
    let lines = "outlier-ejection base-time 1h\n default-server tier 1";
    let site = Site::running(&config(lines, &bad, format!("{} tier 0", bad.address)));
    traffic_until(&site, "l/bad is DOWN, ejected");
    traffic(site.at[0]);
    site.cli("clear outliers");
    for _ in 0..30 {
        assert_eq!(traffic(site.at[0]), 10);
    }
    assert_eq!(site.stat("l", "BACKEND", "act"), "5");
}

#[test]
fn an_ejection_does_not_start_panic_mode() {
    let good = good();
    let bad = flaky();
    let site =
        Site::running(&config("outlier-ejection base-time 1h\n panic-threshold 50", &good, bad.address));
    site.cli("set server l/g1 health down; set server l/g2 health down");
    traffic_until(&site, "l/bad is DOWN, ejected");
    assert_eq!(traffic(site.at[0]), 0);
    site.cli("set server l/g3 health down");
    traffic_until(&site, "enters panic mode");
}

#[test]
fn added_and_discovered_servers_are_ejected() {
    let good = good();
    let added = flaky();
    let found = flaky();
    let mut site = Site::new();
    site.write("servers", format!("found {}\n", found.address));
    let config = format!(
        " outlier-ejection base-time 1h max-ejected 50%\n{}",
        config("discover file servers", &good, good.address)
    );
    site.start(&config);

    site.cli(&format!("add server l/added {}; enable server l/added", added.address));
    traffic_until(&site, "l/added is DOWN, ejected");
    traffic_until(&site, "l/found is DOWN, ejected");
    for threads in [1, 2] {
        site.threads = threads;
        site.reload(&config);
        assert_eq!(["found", "added"].map(|name| site.stat("l", name, "status")), [EJECTED; 2]);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn shared_checks_neither_end_nor_spread_an_ejection() {
    let good = good();
    let bad = flaky();
    let mut nodes = Nodes::new();
    let front = SocketAddr::new(nodes.front.ip(), lb_harness::loopback::free_port().unwrap().port());
    let server = format!("{} check inter 200ms fall 1000", bad.address);
    let lines = "timeout check 20s\n outlier-ejection base-time 1h";
    nodes.append_config(&config(lines, &good, server).replace("<0>", &front.to_string()));
    nodes.start_all();

    let holder = nodes.holder();
    let is_ejected = |node| nodes.command(node, "show outliers").contains("l/bad ejected");
    wait::until("the ejection", || traffic(front) == 0 && is_ejected(holder));
    let checks = bad.requests("/health").len();
    let follower = (holder + 1) % 3;
    wait::until("passing checks", || bad.requests("/health").len() > checks + 4);
    assert!(is_ejected(holder) && !is_ejected(follower));

    let output = nodes.command(follower, "clear outliers l");
    assert!(!is_ejected(holder), "{output}");
}

#[test]
fn all_invalid_options_are_reported_once() {
    let errors = Site::new()
        .check(
            " outlier-ejection threshold 0 max-ejected 101% base-time 30 min-failures\nlisten l\n bind <0>\n\
             backend b\n outlier-ejection max-time 5s\ndefaults unused\n outlier-ejection interval 1s",
        )
        .unwrap_err();
    for error in [
        "'threshold' expects a percentage",
        "'max-ejected' expects a percentage",
        "'base-time' expects a time",
        "'min-failures' expects a positive number",
        "'max-time' must be at least 'base-time'",
        "unknown option 'interval'",
    ] {
        assert_eq!(errors.matches(error).count(), 1, "{error} in {errors}");
    }
}

#[test]
fn explain_states_its_assumption() {
    let site = Site::new();
    site.configure("listen l\n bind <0>\n outlier-ejection\n server s <1>");
    let output = std::process::Command::new(&site.program)
        .args(["explain", "-f", "haproxy.cfg", &format!("http://{}/", site.at[0])])
        .current_dir(site.directory())
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("no server is ejected"), "{output:?}");
}
