//! `udp-lb` sections.

mod keywords;

use crate::support::client::get;
use crate::support::compare::{Collector, EXPORTER, jail, metric};
use crate::support::{TIMEOUT, program::Program, site::Site};
use lb_harness::{debian, host::Need, loopback, skip, wait};
use std::collections::HashSet;
use std::net::{SocketAddr, UdpSocket};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A server that responds with its name, the sender's port and the request. It ignores the request `silence`.
pub(crate) struct Echo {
    pub(crate) address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
}

impl Echo {
    pub(crate) fn start(name: &'static str) -> Self {
        let address = loopback::free_port().unwrap();
        let socket = UdpSocket::bind(address).unwrap();
        let is_stopped = Arc::<AtomicBool>::default();
        let stop = Arc::clone(&is_stopped);
        let mut buffer = vec![0; 65_536];
        std::thread::spawn(move || {
            while let Ok((length, from)) = socket.recv_from(&mut buffer)
                && !stop.load(Relaxed)
            {
                let request = String::from_utf8_lossy(&buffer[..length]);
                if request != "silence" {
                    let _ = socket.send_to(format!("{name} {} {request}", from.port()).as_bytes(), from);
                }
            }
        });
        Self { address, is_stopped }
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.is_stopped.store(true, Relaxed);
        let _ = Client::to(self.address).0.send(b"");
    }
}

/// A connected socket, which only accepts responses from the address that it sends to.
pub(crate) struct Client(pub(crate) UdpSocket);

impl Client {
    pub(crate) fn to(address: SocketAddr) -> Self {
        Self::between(if address.is_ipv4() { "127.0.0.1" } else { "::1" }, address)
    }

    fn between(source: &str, address: SocketAddr) -> Self {
        let socket = UdpSocket::bind((source, 0)).unwrap();
        socket.connect(address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self(socket)
    }

    fn send(&self, text: &str) {
        self.0.send(text.as_bytes()).unwrap();
    }

    pub(crate) fn receive(&self) -> Option<String> {
        let mut buffer = vec![0; 65_536];
        let length = self.0.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
    }

    /// Returns the name of the server that responds, and the port from which it received the request.
    #[track_caller]
    fn ask(&self, text: &str) -> (String, String) {
        self.send(text);
        let response = self.receive().expect("a response");
        let words: Vec<&str> = response.splitn(3, ' ').collect();
        assert_eq!(words[2], text);
        (words[0].to_owned(), words[1].to_owned())
    }
}

fn config(lines: &str, servers: &[&Echo]) -> String {
    let servers = servers.iter().zip('a'..).map(|(echo, name)| format!(" server {name} {}\n", echo.address));
    format!(
        "{EXPORTER}udp-lb u\n dgram-bind <0>\n balance roundrobin\n{lines}\n{}",
        servers.collect::<String>()
    )
}

fn dropped(site: &Site, reason: &str) -> u64 {
    metric(site, &format!("lb_udp_dropped_datagrams_total{{proxy=\"u\",reason=\"{reason}\"}}"))
}

#[test]
fn sessions_keep_their_server_and_port_across_reloads_until_a_rule_rejects_them() {
    let a = Echo::start("a");
    let b = Echo::start("b");
    let mut site = Site::new();
    site.threads = 2;
    let jail = jail(&site);
    let with = |lines: &str| format!("{jail}{}", config(&format!(" timeout client 1h\n{lines}"), &[&a, &b]));
    site.start(&with(" tcp-request connection reject if { src 127.0.0.3 }"));

    let clients = ["127.0.0.1", "127.0.0.2"].map(|source| Client::between(source, site.at[0]));
    let first = clients.each_ref().map(|client| client.ask("1"));
    assert_ne!(first[0].0, first[1].0);
    Client::between("127.0.0.3", site.at[0]).send("denied");
    wait::until("the denial", || site.stat("u", "FRONTEND", "dcon") == "1");

    for lines in ["", " default-server weight 7"] {
        site.reload(&with(lines));
        assert_eq!(clients.each_ref().map(|client| client.ask("")), first);
    }
    assert_eq!([site.stat("u", "FRONTEND", "scur"), site.stat("u", "a", "scur")], ["2", "1"]);
    assert_eq!([site.stat("u", "BACKEND", "mode"), site.stat("u", "a", "bin")], ["udp", "1"]);
    assert_eq!(site.cli("show sess").matches("fe=u ").count(), 2);

    site.reload(&with(" acl blocked src 127.0.0.2\n tcp-request connection reject if blocked"));
    wait::until("the end of the silent client's session", || site.stat("u", "FRONTEND", "scur") == "1");
    clients[1].send("denied");
    wait::until("the denial", || dropped(&site, "denied") == 2);
    assert_eq!(clients[0].ask("2"), first[0]);

    site.cli(&format!("set server u/{} state maint", first[0].0));
    assert_eq!(clients[0].ask("3").0, first[1].0);
    site.cli(&format!("shutdown sessions server u/{}", first[1].0));
    wait::until("the shutdown", || site.stat("u", "FRONTEND", "scur") == "0");
}

#[test]
fn reloads_do_not_count_sessions_again() {
    let echo = Echo::start("a");
    let rules = " timeout client 1h\n stick-table type ip size 9 store conn_cnt\n \
                 tcp-request connection track-sc0 src\n tcp-request connection reject if { sc0_conn_cnt gt 9 }\n";
    let site = Site::running(&config(rules, &[&echo]));
    let client = Client::to(site.at[0]);
    let first = client.ask("");
    for more in ["", " default-server weight 7", " tcp-request connection reject if { src 127.0.0.3 }"] {
        site.reload(&config(&format!("{rules}{more}"), &[&echo]));
        assert_eq!(client.ask(""), first);
        assert!(site.cli("show table u").contains("conn_cnt=1\n"), "{more}");
        assert_eq!(["stot", "scur"].map(|field| site.stat("u", "a", field)), ["1", "1"]);
    }
}

#[test]
fn proxy_requests_and_responses_end_sessions_and_each_is_logged() {
    let a = Echo::start("a");
    let b = Echo::start("b");
    let site = Site::running(&config(
        " proxy-requests 1
         proxy-responses 1
         timeout client 1h
         timeout server 1h
         log <1> format raw local0",
        &[&a, &b],
    ));
    let log = Collector::on(site.at[1]);
    let client = Client::to(site.at[0]);
    assert_eq!([(); 4].map(|()| client.ask("q").0).concat(), "abab");
    assert!(log.next().contains(" u u/a "));

    let requests: HashSet<String> = (0..100).map(|number| number.to_string()).collect();
    for request in &requests {
        client.send(request);
    }
    let echoed = |_| client.receive().unwrap().rsplit(' ').next().unwrap().to_owned();
    assert_eq!((0..100).map(echoed).collect::<HashSet<_>>(), requests);
    wait::until("the end of the sessions", || site.stat("u", "FRONTEND", "scur") == "0");
    assert_eq!(metric(&site, "lb_udp_forwarded_datagrams_total{proxy=\"u\",direction=\"to_client\"}"), 104);

    site.reload(&config(" proxy-responses 1\n timeout server 50ms\n log <2> format raw local0", &[&a]));
    let log = Collector::on(site.at[2]);
    client.send("silence");
    assert!(log.next().contains(" sD "));
}

#[test]
fn syslog_messages_are_spread_without_waiting_for_responses() {
    let Some(logger) = debian::LOGGER.require() else { return };
    let site = Site::running(
        "udp-lb u
             dgram-bind <0>
             proxy-requests 1
             proxy-responses 0
             balance roundrobin
             maxconn 1
             server a <1>
             server b udp@<2>",
    );

    let servers = [Collector::on(site.at[1]), Collector::on(site.at[2])];
    let host = site.at[0].ip().to_string();
    let port = site.at[0].port().to_string();
    for (number, server) in servers.iter().cycle().take(6).enumerate() {
        let text = format!("message {number}");
        assert!(
            Command::new(&logger).args(["-d", "-n", &host, "-P", &port, &text]).status().unwrap().success()
        );
        assert!(server.next().ends_with(&text));
    }
}

#[test]
fn wildcard_listeners_respond_from_the_address_that_the_client_used() {
    let echo = Echo::start("a");
    let mut site = Site::new();
    let ports = [site.at[0].port(), site.at[1].port()];
    let rest = format!("tcp-request connection reject if {{ dst 127.0.0.9 }}\n server a {}", echo.address);
    let check_ipv4 = |port: u16| {
        Client::to(([127, 0, 0, 9], port).into()).send("denied");
        for host in [7, 8] {
            assert_eq!(Client::to(([127, 0, 0, host], port).into()).ask("q").0, "a");
        }
    };
    site.start(&format!("udp-lb u\n dgram-bind *:{}\n {rest}", ports[0]));
    check_ipv4(ports[0]);
    assert_eq!(site.stat("u", "FRONTEND", "dcon"), "1");

    if !skip::unless(&[Need::Ipv6]) {
        return;
    }
    site.start(&format!("udp-lb u\n dgram-bind *:{}\n dgram-bind :::{} v4v6\n {rest}", ports[0], ports[1]));
    for port in ports {
        check_ipv4(port);
    }
    assert_eq!(Client::to((std::net::Ipv6Addr::LOCALHOST, ports[1]).into()).ask("q").0, "a");
    assert_eq!(site.stat("u", "FRONTEND", "dcon"), "2");
}

#[test]
fn source_hashing_and_stick_tables_keep_a_host_on_one_server() {
    let a = Echo::start("a");
    let b = Echo::start("b");
    for lines in [" balance source", " stick-table type ipv6 size 100\n stick on src"] {
        let site = Site::running(&config(lines, &[&a, &b]));
        let server = |host: u8| Client::between(&format!("127.0.0.{host}"), site.at[0]).ask("q").0;
        let servers = [1, 2, 3].map(server);
        assert_eq!([1, 2, 3].map(server), servers);
        assert!(servers.iter().any(|name| *name != servers[0]));
    }
}

#[test]
fn datagrams_of_any_size_pass_by_default() {
    let echo = Echo::start("a");
    let site = Site::running(&config("", &[&echo]));
    let client = Client::to(site.at[0]);
    for size in [1473, 9000, 65_000] {
        assert_eq!(client.ask(&"x".repeat(size)).0, "a");
    }
}

#[test]
fn new_clients_replace_finished_sessions_unless_a_limit_is_set() {
    let echo = Echo::start("a");
    let mut site = Site::new();
    site.threads = 2;
    site.start(&config(" timeout client 1h", &[&echo]));
    let new_client =
        |number: u32| Client::between(&format!("127.9.{}.{}", number / 200, number % 200 + 1), site.at[0]);
    let sessions = || site.stat("u", "FRONTEND", "scur").parse::<u32>().unwrap();

    let regular = Client::to(site.at[0]);
    let session = regular.ask("q");
    for number in 0..3000 {
        assert_eq!(new_client(number).ask("q").0, "a");
        if number % 100 == 0 {
            assert_eq!(regular.ask("q"), session);
        }
    }
    assert!(sessions() <= 2000);

    assert_eq!(dropped(&site, "session_limit"), 0);

    site.cli("set maxconn frontend u 100");
    new_client(3000).send("q");
    wait::until("the refusal", || dropped(&site, "session_limit") > 0);
}

/// Sends one datagram that gets no response from each of 2,100 clients.
fn send_unanswered(site: &Site) {
    for number in 0..2100 {
        Client::between(&format!("127.9.{}.{}", number / 200, number % 200 + 1), site.at[0]).send("silence");
        if number % 100 == 99 {
            wait::until("the datagrams", || frontend_count(site, "conn_tot") == number + 1);
        }
    }
}

fn frontend_count(site: &Site, column: &str) -> u32 {
    site.stat("u", "FRONTEND", column).parse().unwrap()
}

#[test]
fn new_clients_replace_one_way_sessions() {
    let echo = Echo::start("a");
    let site = Site::running(&config(" timeout client 1h", &[&echo]));
    send_unanswered(&site);
    assert_eq!(dropped(&site, "session_limit"), 0);
    assert!(frontend_count(&site, "scur") <= 2000);
}

#[test]
fn sessions_that_await_an_announced_response_are_not_replaced() {
    let echo = Echo::start("a");
    let site = Site::running(&config(" timeout client 1h\n proxy-responses 1", &[&echo]));
    let count = |column: &str| frontend_count(&site, column);
    send_unanswered(&site);
    assert_eq!((count("stot"), count("scur")), (2000, 2000));
    assert_eq!(dropped(&site, "session_limit"), 100);
}

#[test]
fn a_flood_stays_within_the_limit_and_leaves_tcp_alone() {
    let echo = Echo::start("a");
    let lines = " maxconn 20\n accepted-payload-size 100\n timeout client 1h";
    let site = Site::running(&format!("global\n maxconn 10\n{}", config(lines, &[&echo])));
    let regular = Client::to(site.at[0]);
    let session = regular.ask("q");

    regular.send(&"x".repeat(101));
    regular.send(&"x".repeat(100));
    wait::until("a request and a response to be too large", || dropped(&site, "too_large") == 2);

    let is_over = AtomicBool::new(false);
    let address = site.at[0];
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for host in (0..=u16::MAX).cycle().take(5_000_000).take_while(|_| !is_over.load(Relaxed)) {
                Client::between(&format!("127.9.{}.{}", host >> 8, host & 255), address).send("silence");
            }
        });
        wait::until("the flood", || dropped(&site, "session_limit") > 2000);
        for _ in 0..20 {
            assert_eq!(get(site.at[3], "/metrics", &[]).status, 200);
        }
        is_over.store(true, Relaxed);
    });

    assert_eq!(site.stat("u", "FRONTEND", "smax"), "20");
    let settled =
        || std::iter::repeat_with(|| dropped(&site, "session_limit")).take(2).collect::<HashSet<_>>();
    wait::until("the queue to drain", || settled().len() == 1);
    assert_eq!(regular.ask("q"), session);
}

#[test]
fn checks_send_datagrams_and_notice_closed_ports() {
    let a = Echo::start("a");
    let b = Echo::start("b");
    let common = " option udp-check\n default-server check inter 100ms fall 1 rise 1";
    let rules =
        format!("{common}\n timeout check 20s\n tcp-check send ping\n tcp-check expect rstring ^a.*ping");
    let site = Site::running(&config(&rules, &[&a, &b]));
    let status = |server| site.stat("u", server, "check_status").trim_start_matches("* ").to_owned();
    wait::until("the checks", || [status("a"), status("b")] == ["L7OK", "L7RSP"]);
    wait::until("the state change", || site.messages().contains("u/b is DOWN"));
    assert_eq!([(); 3].map(|()| Client::to(site.at[0]).ask("q").0).concat(), "aaa");
    site.reload(&config(common, &[&a, &b]));
    drop(a);
    wait::until("the checks", || [status("a"), status("b")] == ["L4CON", "L4OK"]);
    wait::until("b to be up", || site.stat("u", "b", "status") == "UP");
    assert_eq!(Client::to(site.at[0]).ask("q").0, "b");
}

#[test]
fn dnsperf_gets_every_answer_from_dnsmasq() {
    let Some([dnsmasq, dnsperf]) = debian::require_all([debian::DNSMASQ, debian::DNSPERF]) else { return };
    let mut site = Site::new();
    let _servers = [site.at[1], site.at[2]].map(|at| {
        let mut command = Command::new(&dnsmasq);
        command.args([
            "-k",
            "-R",
            "-h",
            "-z",
            "-C",
            "/dev/null",
            "--pid-file",
            "--address=/example.test/192.0.2.1",
        ]);
        Program::start(command.args(["-a", &at.ip().to_string(), "-p", &at.port().to_string()]), at)
    });

    site.write(
        "keepalived.conf",
        format!(
            "virtual_server {} {{\n protocol UDP\n lb_algo rr\n ops\n delay_loop 1\n{}}}",
            site.at[0].to_string().replace(':', " "),
            [site.at[1], site.at[2]]
                .map(|at| format!(
                    " real_server {} {} {{\n DNS_CHECK {{\n type A\n name example.test\n }}\n }}\n",
                    at.ip(),
                    at.port()
                ))
                .concat()
        ),
    );
    let imported =
        Command::new(crate::lb()).args(["cluster", "import"]).arg(site.path("keepalived.conf")).output();
    site.start(&format!("{} proxy-responses 1", String::from_utf8(imported.unwrap().stdout).unwrap()));
    let stat = |server, field| site.stat("udp_service1", server, field);
    wait::until("the checks", || {
        ["server1", "server2"].map(|server| stat(server, "check_status")) == ["L7OK", "L7OK"]
    });

    site.write("queries", "www.example.test A\n".repeat(2000));
    let mut command = Command::new(dnsperf);
    command.args([
        "-s",
        &site.at[0].ip().to_string(),
        "-p",
        &site.at[0].port().to_string(),
        "-n1",
        "-c4",
        "-q20",
        "-t60",
    ]);
    let report =
        command.arg("-d").arg(site.path("queries")).stderr(Stdio::inherit()).output().unwrap().stdout;
    let report = String::from_utf8_lossy(&report);
    assert!(report.contains("NOERROR 2000 (100.00%)"), "{report}");
    assert_eq!(["server1", "server2"].map(|server| stat(server, "stot")), ["1000", "1000"]);
}

#[test]
fn mistakes_are_reported() {
    let site = Site::new();
    for (lines, message) in [
        ("", "has no 'dgram-bind'"),
        (" dgram-bind /tmp/socket", "IPv4 or IPv6"),
        (" dgram-bind <0> ssl", "unknown keyword 'ssl' in 'udp-lb'"),
        (" dgram-bind <0>\n accepted-payload-size 70000", "from 1 to 65507"),
        (" dgram-bind <0>\n proxy-responses many", "expects a number"),
        (" dgram-bind <0>\n http-request deny", "unknown keyword 'http-request' in 'udp-lb'"),
        (" dgram-bind <0>\n tcp-request content reject", "'tcp-request content' is not supported"),
        (" dgram-bind <0>\n server a <1> send-proxy", "PROXY protocol cannot be used"),
        (" dgram-bind <0>\n server a <1> check on-marked-down shutdown-sessions", "'on-marked-down' cannot"),
        (" dgram-bind <0>\n tcp-request connection set-mark 1", "cannot be marked"),
        (" dgram-bind <0>\nfrontend f\n mode tcp\n bind <1>\n default_backend u", "incompatible"),
    ] {
        let error = site.check(&format!("udp-lb u\n{lines}")).unwrap_err();
        assert!(error.contains(message), "{lines}: {error}");
    }
}

#[test]
fn selection_by_payload_gets_a_warning_that_zero_warning_tolerates() {
    let site = Site::new();
    for (line, warns) in [
        ("balance rdp-cookie", true),
        ("balance hash req.payload(0,2)", true),
        ("use-server a if { req.len gt 9 }", true),
        ("stick on req.payload(0,2)", true),
        ("stick on src if { req.len gt 9 }", true),
        ("balance hash src_port", false),
        ("stick on src", false),
    ] {
        let config = format!(
            "global
                 zero-warning
             udp-lb u
                 dgram-bind <0>
                 stick-table type string size 9
                 server a <1>
                 {line}"
        );
        assert_eq!(site.check(&config).unwrap().contains("cannot read the payload"), warns, "{line}");
    }
}

#[test]
fn slow_clients_leave_room_in_the_send_buffer() {
    if !skip::unless(&[Need::Namespaces]) {
        return;
    }
    let probe = Command::new("unshare").args("-n tc qdisc add dev lo root htb".split(' ')).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        skip::missing_tool("needs a network namespace and tc");
        return;
    }
    let site = Site::new();
    site.configure("udp-lb u\n dgram-bind :53\n timeout client 5m\n server s 127.0.0.1:54");
    let script = concat!(env!("LB_ROOT"), "/tests/suites/modules/udp_shaped.py");
    let mut command = Command::new("unshare");
    command.args(["-n", "python3", script, crate::lb(), "-db", "-f", "haproxy.cfg"]);
    let output = command.current_dir(site.directory()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
