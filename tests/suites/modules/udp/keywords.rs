//! Observes the effect of each keyword that the manual lists for `udp-lb`, and of the runtime commands.

use super::{Client, Echo, dropped};
use crate::support::compare::{Collector, EXPORTER, metric};
use crate::support::message::response;
use crate::support::{TIMEOUT, client::get, origin::Origin, site::Site};
use lb_harness::{host::Need, skip, wait};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

const MANUAL: &str = include_str!(concat!(env!("LB_ROOT"), "/docs/protocols.md"));

/// A function that observes the effect of `keywords`.
struct Case {
    keywords: &'static [&'static str],
    run: fn(&mut Rig),
}

const CASES: &[Case] = &[
    Case { keywords: &["dgram-bind", "option socket-stats"], run: listeners },
    Case { keywords: &["proxy-requests", "proxy-responses"], run: datagram_counts },
    Case { keywords: &["accepted-payload-size", "maxconn"], run: limits },
    Case { keywords: &["timeout client", "timeout server"], run: session_timeouts },
    Case { keywords: &["server", "server-template", "default-server"], run: static_servers },
    Case { keywords: &["discover"], run: discovered_servers },
    Case { keywords: &["source"], run: source_address },
    Case { keywords: &["option allbackups"], run: all_backups },
    Case { keywords: &["load-server-state-from-file"], run: state_file },
    Case { keywords: &["balance", "hash-type", "hash-balance-factor"], run: hashing },
    Case { keywords: &["acl", "use-server", "tcp-request connection"], run: rules },
    Case { keywords: &["stick-table", "stick"], run: stickiness },
    Case { keywords: &["outlier-ejection"], run: ejection },
    Case { keywords: &["spill-threshold", "spill-when-full", "panic-threshold"], run: tiers },
    Case { keywords: &["option udp-check", "option log-health-checks"], run: udp_checks },
    Case { keywords: &["option tcp-check", "tcp-check"], run: tcp_checks },
    Case { keywords: &["option httpchk", "http-check", "timeout check"], run: http_checks },
    Case { keywords: &["timeout connect"], run: connect_timeout },
    Case { keywords: &["metric"], run: own_metric },
    Case { keywords: &["log", "log-format", "log-tag"], run: log_line },
    Case { keywords: &["option dontlog-normal", "option log-separate-errors"], run: error_logs },
    Case { keywords: &["id", "guid", "description"], run: identity },
    Case { keywords: &["disabled", "enabled"], run: switches },
];

/// lb with the section `udp-lb u`, and two servers whose addresses replace `<a>` and `<b>`.
struct Rig {
    site: Site,
    a: Echo,
    b: Echo,
    /// The clients so far. They stay open, so that no later client gets the port and the session of an earlier one.
    clients: Vec<Client>,
    /// All configurations that have been started.
    history: String,
}

impl Rig {
    fn new() -> Self {
        let site = Site::new();
        Self { site, a: Echo::start("a"), b: Echo::start("b"), clients: Vec::new(), history: String::new() }
    }

    fn expand(&self, text: &str) -> String {
        text.replace("<a>", &self.a.address.to_string()).replace("<b>", &self.b.address.to_string())
    }

    /// Starts lb with `lines` in the section. Unless they set `balance`, the servers take turns.
    #[track_caller]
    fn start(&mut self, lines: &str) {
        let config =
            self.expand(&format!("{EXPORTER}udp-lb u\n dgram-bind <0>\n balance roundrobin\n{lines}\n"));
        self.site.start(&config);
        self.history += &config;
    }

    /// Like [`Self::start`], but adds the servers `a` and `b`.
    #[track_caller]
    fn start_pair(&mut self, lines: &str) {
        self.start(&format!("{lines}\n server a <a>\n server b <b>"));
    }

    fn cli(&self, command: &str) -> String {
        self.site.cli(&self.expand(command))
    }

    fn stat(&self, server: &str, field: &str) -> String {
        self.site.stat("u", server, field)
    }

    fn client(&mut self, source: &str, destination: SocketAddr) -> &Client {
        self.clients.push(Client::between(source, destination));
        self.clients.last().unwrap()
    }

    /// Sends `text` in a new session, and expects no response.
    fn send(&mut self, text: &str) {
        let address = self.site.at[0];
        self.client("127.0.0.1", address).send(text);
    }

    /// Waits until `server` is the only one and has a session of `client`. It is listed before the balancer selects it.
    fn wait_for_discovered(&self, server: &str, client: &Client) {
        wait::for_value([server], || self.site.servers("u"));
        wait::until("the server gets a session", || {
            client.send("q");
            self.stat(server, "lbtot") != "0"
        });
    }

    /// Returns the names of the servers that respond to `count` new sessions from `source`.
    #[track_caller]
    fn servers_for(&mut self, source: &str, count: usize) -> String {
        let address = self.site.at[0];
        (0..count).map(|_| self.client(source, address).ask("q").0).collect()
    }

    #[track_caller]
    fn servers(&mut self, count: usize) -> String {
        self.servers_for("127.0.0.1", count)
    }

    #[track_caller]
    fn wait_for_check(&self, server: &str, status: &str) {
        wait::for_text(status, || self.stat(server, "check_status"));
    }

    #[track_caller]
    fn wait_for_drop(&self, reason: &str) {
        wait::until(reason, || dropped(&self.site, reason) > 0);
    }
}

/// Returns the keywords in the first column of the manual's table, and in the list that follows it.
fn listed_keywords() -> BTreeSet<String> {
    let reference = MANUAL.split("\n#").find(|section| section.starts_with("## UDP keywords")).unwrap();
    let first_cells = reference.lines().filter_map(|line| line.strip_prefix("| ")?.split('|').next());
    let lists = reference.split("\n\n").filter(|paragraph| paragraph.starts_with("- "));

    let mut keywords = BTreeSet::new();
    for text in first_cells.chain(lists) {
        for code in text.split('`').skip(1).step_by(2) {
            // Arguments are written in capitals.
            let words: Vec<&str> =
                code.split(' ').filter(|word| !word.contains(char::is_uppercase)).collect();
            keywords.insert(words.join(" "));
        }
    }
    keywords
}

#[test]
fn the_cases_cover_the_keywords_of_the_manual() {
    let tested = CASES.iter().flat_map(|case| case.keywords).map(|keyword| (*keyword).to_owned());
    assert_eq!(tested.collect::<BTreeSet<String>>(), listed_keywords());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn every_keyword_has_its_effect() {
    for case in CASES {
        println!("{:?}", case.keywords);
        let mut rig = Rig::new();
        (case.run)(&mut rig);
        for keyword in case.keywords {
            let is_used = |line: &str| format!("{} ", line.trim()).starts_with(&format!("{keyword} "));
            assert!(rig.history.lines().any(is_used), "the case does not use '{keyword}'");
        }
    }
}

fn listeners(rig: &mut Rig) {
    rig.start_pair(
        "dgram-bind <2> name small maxconn 1
         option socket-stats
         timeout client 1h",
    );
    let small = rig.site.at[2];
    assert_eq!(rig.client("127.0.0.1", small).ask("q").0, "a");
    rig.client("127.0.0.1", small).send("q");
    rig.wait_for_drop("session_limit");
    assert_eq!(rig.servers(1), "b");
    assert_eq!(rig.stat("small", "bin"), "1");
}

fn datagram_counts(rig: &mut Rig) {
    rig.start_pair(
        "proxy-requests 1
         proxy-responses 1
         timeout client 1h",
    );
    let client = Client::to(rig.site.at[0]);
    assert_eq!([(); 2].map(|()| client.ask("q").0).concat(), "ab");
    wait::for_value("0", || rig.stat("FRONTEND", "scur"));
}

fn limits(rig: &mut Rig) {
    rig.start_pair(
        "accepted-payload-size 20
         maxconn 1
         timeout client 1h",
    );
    rig.send(&"x".repeat(21));
    rig.wait_for_drop("too_large");
    assert_eq!(rig.servers(1), "a");
    rig.send("q");
    rig.wait_for_drop("session_limit");
}

fn session_timeouts(rig: &mut Rig) {
    let log = Collector::on(rig.site.at[1]);
    for (timeouts, state) in [
        ("timeout client 50ms\n timeout server 1h", "--"),
        ("timeout client 1h\n timeout server 50ms\n proxy-responses 1", "sD"),
    ] {
        rig.start_pair(&format!("{timeouts}\n log <1> format raw local0\n log-format %ts"));
        rig.send("silence");
        assert_eq!(log.next(), state);
    }
}

fn static_servers(rig: &mut Rig) {
    rig.start(
        "server-template t 2 <a>
         server b <b>
         default-server backup
         server spare <b>",
    );
    assert_eq!(rig.servers(6).matches('a').count(), 4);
    assert_eq!(["t1", "t2", "b", "spare"].map(|server| rig.stat(server, "stot")), ["2", "2", "2", "0"]);
}

fn discovered_servers(rig: &mut Rig) {
    rig.site.write("servers", rig.expand("a <a>\n"));
    rig.start("discover file servers\n timeout client 1h");
    let client = Client::to(rig.site.at[0]);
    rig.wait_for_discovered("a", &client);
    assert_eq!(client.ask("q").0, "a");

    // The running session leaves a server that the source no longer lists, so that the server can be deleted.
    rig.site.write("servers.new", rig.expand("b <b>\n"));
    std::fs::rename(rig.site.path("servers.new"), rig.site.path("servers")).unwrap();
    wait::for_value("b", || client.ask("q").0);
    wait::for_value(["b"], || rig.site.servers("u"));
}

fn source_address(rig: &mut Rig) {
    let server = UdpSocket::bind(rig.site.at[2]).unwrap();
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    rig.start("source 127.0.0.77\n server s <2>");
    rig.send("q");
    assert_eq!(server.recv_from(&mut [0; 8]).unwrap().1.ip().to_string(), "127.0.0.77");
}

fn all_backups(rig: &mut Rig) {
    rig.start_pair("default-server backup");
    assert_eq!(rig.servers(4), "aaaa");
    rig.start_pair("default-server backup\n option allbackups");
    assert_eq!(rig.servers(4), "abab");
}

fn state_file(rig: &mut Rig) {
    let lines = "load-server-state-from-file global
                 server a <a>
                 server b <b>
                 global
                 server-state-file state";
    rig.start(lines);
    rig.cli("set server u/a state maint");
    rig.site.write("state", format!("{}\n", rig.cli("show servers state")));
    rig.start(lines);
    assert_eq!(rig.servers(2), "bb");
}

fn hashing(rig: &mut Rig) {
    let lines = "balance source
                 hash-type consistent
                 timeout client 1h";
    rig.start_pair(lines);
    let first = rig.servers(1);
    assert_eq!(rig.servers(9), first.repeat(9));
    // Only a consistent hash accepts a new weight at run time.
    rig.cli("set server u/a weight 2");
    assert_eq!(rig.stat("a", "weight"), "2");

    rig.start_pair(&format!("{lines}\n hash-balance-factor 101"));
    let bounded = rig.servers(10);
    assert!(bounded.contains('a') && bounded.contains('b'), "{bounded}");
}

fn rules(rig: &mut Rig) {
    rig.start_pair(
        "acl second src 127.0.0.2
         tcp-request connection reject unless second
         use-server b if second",
    );
    assert_eq!(rig.servers_for("127.0.0.2", 2), "bb");
    rig.send("q");
    rig.wait_for_drop("denied");
}

fn stickiness(rig: &mut Rig) {
    rig.start_pair("stick-table type ip size 9\n stick on src");
    assert_eq!(rig.servers(3), "aaa");
    assert_eq!(rig.servers_for("127.0.0.2", 3), "bbb");
}

fn ejection(rig: &mut Rig) {
    rig.start(
        "outlier-ejection base-time 1h
         proxy-responses 1
         server a <a>
         server closed <2>",
    );
    wait::for_text("ejected", || {
        rig.send("q");
        rig.send("q");
        rig.stat("closed", "status")
    });
    assert_eq!(rig.servers(2), "aa");
}

fn tiers(rig: &mut Rig) {
    rig.start(
        "spill-when-full on
         timeout client 1h
         server a <a> maxconn 1
         server b <b> tier 1",
    );
    assert_eq!(rig.servers(3), "abb");

    // With the default threshold, most sessions would spill to `b`.
    rig.start(
        "spill-threshold 0
         server a <a>
         server large <a> weight 9
         server b <b> tier 1",
    );
    rig.cli("disable server u/large");
    assert_eq!(rig.servers(8), "aaaaaaaa");

    // The checks use TCP, and therefore fail.
    rig.start_pair("panic-threshold 60\n default-server check inter 100ms fall 1");
    for server in ["a", "b"] {
        wait::for_text("DOWN", || rig.stat(server, "status"));
    }
    assert_eq!(rig.servers(2).len(), 2);
}

fn udp_checks(rig: &mut Rig) {
    rig.start_pair(
        "option udp-check
         option log-health-checks
         tcp-check send ping
         tcp-check expect rstring ^a
         timeout check 20s
         default-server check inter 100ms fall 1",
    );
    wait::for_text("Health check for server u/a succeeded", || rig.site.messages());
    wait::for_text("u/b is DOWN", || rig.site.messages());
    assert_eq!(rig.servers(2), "aa");
}

/// Starts lb with `lines`, and expects that only the server `a`, whose check goes to `origin`, stays up.
fn expect_check_over_tcp(rig: &mut Rig, origin: &Origin, lines: &str) {
    rig.start(&format!(
        "{lines}
         default-server check inter 100ms fall 1 rise 1
         server a <a> addr {} port {}
         server b <b>",
        origin.address.ip(),
        origin.address.port()
    ));
    rig.wait_for_check("a", "L7OK");
    wait::for_text("u/b is DOWN", || rig.site.messages());
    assert_eq!(rig.servers(2), "aa");
}

fn tcp_checks(rig: &mut Rig) {
    let origin = Origin::start(|_| response(200, "", "pong"));
    let lines = r"option tcp-check
                  tcp-check send GET\ /ping\ HTTP/1.1\r\n\r\n
                  tcp-check expect string pong
                  timeout check 20s";
    expect_check_over_tcp(rig, &origin, lines);
    assert!(!origin.requests("/ping").is_empty());
}

fn http_checks(rig: &mut Rig) {
    // The response takes longer than `inter`, which is the limit without `timeout check`.
    let origin = Origin::start(|_| {
        std::thread::sleep(Duration::from_millis(300));
        response(418, "", "")
    });
    let lines = "option httpchk
                 http-check expect status 418
                 timeout check 20s";
    expect_check_over_tcp(rig, &origin, lines);
}

fn connect_timeout(rig: &mut Rig) {
    // A listener whose queue is full ignores further connections.
    let listener = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    listener.bind(&rig.site.at[2].into()).unwrap();
    listener.listen(0).unwrap();
    let _queued = std::net::TcpStream::connect(rig.site.at[2]).unwrap();

    rig.start(
        "timeout connect 50ms
         timeout check 1h
         timeout client 1h
         server stuck <2> check inter 1h fall 1
         server b <b>
         global
         max-spread-checks 10ms",
    );
    rig.wait_for_check("stuck", "L4TOUT");
    wait::for_text("u/stuck is DOWN", || rig.site.messages());
    assert_eq!(rig.servers(2), "bb");
}

fn own_metric(rig: &mut Rig) {
    rig.start_pair("proxy-responses 1\n metric counter queries_total label client %ci");
    rig.servers_for("127.0.0.2", 2);
    assert_eq!(metric(&rig.site, "queries_total{client=\"127.0.0.2\"}"), 2);
}

fn log_line(rig: &mut Rig) {
    let log = Collector::on(rig.site.at[1]);
    rig.start_pair(
        "proxy-responses 1
         log <1> local0
         log-tag names
         log-format '%ci %s %U'",
    );
    rig.servers_for("127.0.0.2", 1);
    let line = log.next();
    assert!(line.contains(" names[") && line.ends_with("]: 127.0.0.2 a 1"), "{line}");
}

fn error_logs(rig: &mut Rig) {
    let log = Collector::on(rig.site.at[1]);
    rig.start(
        "proxy-responses 1
         log <1> local0
         option dontlog-normal
         option log-separate-errors
         server a <a>
         server closed <2>",
    );
    assert_eq!(rig.servers(1), "a");
    rig.send("q");
    // Priority 131 is `local0.err`.
    let line = log.next();
    assert!(line.starts_with("<131>") && line.contains(" u/closed "), "{line}");
}

fn identity(rig: &mut Rig) {
    rig.start(
        "id 77
         guid names-1
         description Our name servers
         server a <a>
         frontend page
         bind <2>
         stats uri /
         stats show-legends
         stats show-desc",
    );
    assert_eq!(rig.servers(1), "a");
    assert_eq!(rig.stat("FRONTEND", "iid"), "77");
    assert!(rig.cli("dump stats-file").contains("\nnames-1,1,"));
    assert!(get(rig.site.at[2], "/", &[]).text().contains("Our name servers"));
}

fn switches(rig: &mut Rig) {
    rig.start_pair("disabled");
    assert!(UdpSocket::bind(rig.site.at[0]).is_ok(), "lb has bound the port");
    rig.start_pair("disabled\n enabled");
    assert_eq!(rig.servers(1), "a");
}

#[test]
fn dgram_bind_takes_the_options_that_need_privileges() {
    if !skip::unless(&[Need::NetAdmin]) {
        return;
    }
    // Only a transparent socket can bind an address that the machine lacks.
    let mut rig = Rig::new();
    rig.start_pair("dgram-bind 192.0.2.1:5353 transparent\n dgram-bind <2> interface lo");
    assert_eq!(Client::to(rig.site.at[2]).ask("q").0, "a");
}

#[test]
fn servers_are_discovered_from_a_file() {
    discovered_servers(&mut Rig::new());
}

#[test]
fn kubernetes_supplies_the_udp_port() {
    let mut rig = Rig::new();
    let pod = rig.a.address;
    let api = Origin::start(move |request| {
        if request.target.contains("watch=") {
            return b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
        }
        let ports =
            json!([{"name": "metrics", "port": 1}, {"name": "dns", "port": pod.port(), "protocol": "UDP"}]);
        let endpoint = json!({"addresses": [pod.ip().to_string()], "targetRef": {"name": "pod"}});
        let slice = json!({"addressType": "IPv4", "ports": ports, "endpoints": [endpoint]});
        response(200, "", &json!({"metadata": {"resourceVersion": "1"}, "items": [slice]}).to_string())
    });
    rig.start(&format!("discover kubernetes http://{} system/names", api.address));
    rig.wait_for_discovered("pod", &Client::to(rig.site.at[0]));
    assert_eq!(rig.servers(1), "a");
}

#[test]
fn servers_are_added_checked_and_deleted_at_run_time() {
    let mut rig = Rig::new();
    rig.start(
        "proxy-responses 1
         option udp-check
         tcp-check send ping
         tcp-check expect string ping
         timeout check 20s
         server a <a>",
    );
    assert!(rig.cli("add server u/b <b> send-proxy").contains("cannot be used in a 'udp-lb' section"));
    assert!(rig.cli("add server u/b udp@<b> check inter 100ms").contains("New server registered."));
    rig.cli("enable health u/b");
    rig.cli("enable server u/b");
    rig.wait_for_check("b", "L7OK");
    wait::for_value("UP", || rig.stat("b", "status"));
    assert_eq!(rig.servers(4).matches('b').count(), 2);

    rig.cli("disable server u/b");
    assert!(rig.cli("del server u/b").contains("Server deleted."));
    assert_eq!(rig.servers(2), "aa");
}

#[test]
fn the_frontend_obeys_runtime_commands() {
    let mut rig = Rig::new();
    rig.start_pair("maxconn 2\n timeout client 1h");
    rig.cli("disable frontend u");
    rig.send("q");
    rig.wait_for_drop("not_serving");
    rig.cli("enable frontend u");
    assert_eq!(rig.servers(1), "a");

    assert!(rig.cli("set maxconn frontend u 3").contains("must be between"));
    rig.cli("set maxconn frontend u 1");
    rig.send("q");
    rig.wait_for_drop("session_limit");
}
