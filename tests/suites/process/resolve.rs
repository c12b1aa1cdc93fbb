//! Runtime DNS resolution of server names: the queries sent and the effect of their responses.

use crate::process::program::{self, TIMEOUT};
use crate::support::site::Site;
use lb_harness::host::Need;
use lb_harness::{DnsReply, NameServer, Syslog, eventually, wait};
use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::Duration;

/// Starts a proxy with a `resolvers` section and one backend, `b`. Also returns its log target.
fn start(servers: &[&NameServer], settings: &str, frontend: &str, backend: &str) -> (Site, Syslog) {
    let log = Syslog::start().unwrap();
    let mut names = String::new();
    for (number, server) in servers.iter().enumerate() {
        names.push_str(&format!(" nameserver ns{number} {}\n", server.address()));
    }

    let mut site = Site::new();
    site.program = program::path();
    site.threads = 2;
    site.start_without_master(&format!(
        "global
            log {} local0
        resolvers r
            {names}
            timeout resolve 200ms
            timeout retry 100ms
            resolve_retries 2
            {settings}
        frontend f
            bind <0>
            {frontend}
            default_backend b
        backend b
            log global
            balance roundrobin
            {backend}",
        log.addr()
    ));
    (site, log)
}

/// Returns each server's name, address, operational state, administrative state, weight, FQDN and port.
fn servers(site: &Site) -> Vec<String> {
    let answer = site.cli("show servers state b");
    let lines = answer.lines().filter(|line| line.starts_with(|c: char| c.is_ascii_digit()));
    lines
        .filter(|line| *line != "1")
        .map(|line| {
            let fields: Vec<&str> = line.split(' ').collect();
            [3, 4, 5, 6, 7, 17, 18].map(|index| fields[index]).join(" ")
        })
        .collect()
}

/// Returns the messages received so far, each followed by a newline.
fn logged(log: &Syslog) -> String {
    log.lines().join("\n") + "\n"
}

fn ips(last: &[u8]) -> Vec<IpAddr> {
    last.iter().map(|last| IpAddr::from([127, 0, 1, *last])).collect()
}

fn addresses(last: &[u8]) -> DnsReply {
    DnsReply::Addresses(ips(last))
}

#[test]
fn address_change_updates_the_server() {
    let server = NameServer::start().unwrap();
    server.a("a.test", addresses(&[1]));
    let (site, log) = start(&[&server], "", "", " server s a.test:80 resolvers r init-addr none\n");
    wait::for_value(["s 127.0.1.1 2 0 1 a.test 80"], || servers(&site));
    wait::for_text("b/s: IP changed from '(none)' to '127.0.1.1' by 'r/ns0'.\n", || logged(&log));
    wait::for_text("Server b/s ('a.test') is UP/READY (resolves again).\n", || logged(&log));
    wait::for_text("Server b/s administratively READY thanks to valid DNS answer.\n", || logged(&log));

    server.a("a.test", addresses(&[2]));
    wait::for_value(["s 127.0.1.2 2 0 1 a.test 80"], || servers(&site));
    wait::for_text("b/s: IP changed from '127.0.1.1' to '127.0.1.2' by 'r/ns0'.\n", || logged(&log));
    let counters = site.cli("show resolvers r");
    assert!(counters.starts_with("Resolvers section r\n nameserver ns0:\n  sent:        "), "{counters}");
    // The counter follows the log line.
    wait::for_text("\n  update:      2\n", || site.cli("show resolvers r"));
}

#[test]
fn dns_failure_disables_the_server_after_the_hold_time() {
    for (reply, status, cause) in [
        (DnsReply::NxDomain, "nx", "DNS NX status"),
        (DnsReply::Refused, "refused", "DNS refused status"),
        (DnsReply::NoResponse, "timeout", "DNS timeout status"),
        (DnsReply::ServFail, "other", "unspecified DNS error"),
    ] {
        let server = NameServer::start().unwrap();
        // Shorten only this status's hold time, so that a late response cannot disable the server first.
        let hold = format!(" hold {status} 300ms\n");
        server.a("a.test", addresses(&[1]));
        let (site, log) =
            start(&[&server], &hold, "", " server s a.test:80 resolvers r init-addr 127.0.1.1\n");
        wait::for_value(["s 127.0.1.1 2 0 1 a.test 80"], || servers(&site));

        server.a("a.test", reply.clone());
        server.aaaa("a.test", reply);
        // A longer wait would also pass with the default hold time of 30 seconds.
        assert!(eventually(TIMEOUT, || servers(&site) == ["s - 0 32 1 a.test 80"]), "{}", logged(&log));
        let message = format!(
            "Server b/s is going DOWN for maintenance ({cause}). 0 active and 0 backup servers left. \
             0 sessions active, 0 requeued, 0 remaining in queue.\n"
        );
        wait::for_text(&message, || logged(&log));

        server.a("a.test", addresses(&[3]));
        server.aaaa("a.test", addresses(&[]));
        wait::for_value(["s 127.0.1.3 2 0 1 a.test 80"], || servers(&site));
    }
}

#[test]
fn invalid_responses_are_ignored() {
    let faulty = NameServer::start().unwrap();
    let late = NameServer::start().unwrap();
    let wait = Duration::from_millis(40);
    for (number, reply) in [
        DnsReply::OtherQuestion(ips(&[66])),
        DnsReply::ForgedId(ips(&[66]), Box::new(DnsReply::NoResponse)),
        DnsReply::Garbage,
        DnsReply::Truncated,
        DnsReply::Refused,
        DnsReply::NoResponse,
        DnsReply::Sequence(vec![DnsReply::Refused, addresses(&[66]), addresses(&[66])]),
    ]
    .into_iter()
    .enumerate()
    {
        faulty.a(&format!("n{number}.test"), reply);
        let correct = addresses(&[number as u8 + 1]);
        late.a(&format!("n{number}.test"), DnsReply::Delayed(wait, Box::new(correct)));
    }
    late.a("alias.test", DnsReply::Cname("real.test".into(), ips(&[9])));

    let mut lines = String::new();
    for number in 0..7 {
        lines.push_str(&format!(
            " server s{number} n{number}.test:80 resolvers r resolve-prefer ipv4 init-addr none\n"
        ));
    }
    lines.push_str(" server alias alias.test:80 resolvers r init-addr none\n");
    let (site, log) = start(&[&faulty, &late], "", "", &lines);
    let expected: Vec<String> = (0..7)
        .map(|number| format!("s{number} 127.0.1.{} 2 0 1 n{number}.test 80", number + 1))
        .chain(["alias 127.0.1.9 2 0 1 alias.test 80".to_owned()])
        .collect();
    wait::for_value(expected, || servers(&site));
    assert!(!log.lines().iter().any(|line| line.contains("127.0.1.66")));
}

/// Returns a response with the ID 0 and `count` SRV records of `_w._tcp.test` that name the ports of `a.test`.
fn srv_response(flags: u16, count: u16) -> Vec<u8> {
    let mut bytes = [0, flags, 1, count, 0, 0].map(u16::to_be_bytes).concat();
    bytes.extend(b"\x02_w\x04_tcp\x04test\0\0\x21\0\x01");
    for port in 1..=count {
        bytes.extend(b"\xc0\x0c\0\x21\0\x01\0\0\0\x3c\0\x0e\0\x01\x01\0");
        bytes.extend(port.to_be_bytes());
        bytes.extend(b"\x01a\x04test\0");
    }
    bytes
}

#[test]
fn a_truncated_response_is_completed_over_tcp() {
    let server = NameServer::start().unwrap();
    server.a("a.test", addresses(&[1]));
    server.srv("_w._tcp.test", DnsReply::Bytes(srv_response(0x8380, 10)));
    let line = " server-template s 50 _w._tcp.test resolvers r resolve-opts allow-dup-ip init-addr none\n";
    let (site, _log) = start(&[&server], "", "", line);
    let resolved = || servers(&site).iter().filter(|server| server.contains(" 127.0.1.1 ")).count();
    // Without TCP, the records that fit are used.
    wait::for_value(10, resolved);

    let listener = TcpListener::bind(server.address()).unwrap();
    lb_harness::spawn_detached(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut length = [0; 2];
        while stream.read_exact(&mut length).is_ok() {
            let mut query = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut query).unwrap();
            let mut response = srv_response(0x8180, 40);
            response[..2].copy_from_slice(&query[..2]);
            let frame = [&u16::try_from(response.len()).unwrap().to_be_bytes(), &response[..]].concat();
            if stream.write_all(&frame).is_err() {
                return;
            }
        }
    });
    wait::for_value(40, resolved);
}

#[test]
fn servers_of_one_name_share_its_addresses() {
    let server = NameServer::start().unwrap();
    server.a("a.test", addresses(&[1, 2]));
    let line = " server-template s 3 a.test:80 resolvers r init-addr none\n";
    let (site, _log) = start(&[&server], "", "", line);
    wait::for_value(
        ["s1 127.0.1.2 2 0 1 a.test 80", "s2 127.0.1.1 2 0 1 a.test 80", "s3 - 0 32 1 a.test 80"],
        || servers(&site),
    );

    server.a("a.test", addresses(&[3, 2]));
    wait::for_value(
        ["s1 127.0.1.2 2 0 1 a.test 80", "s2 127.0.1.3 2 0 1 a.test 80", "s3 - 0 32 1 a.test 80"],
        || servers(&site),
    );

    let shared = " server-template s 2 a.test:80 resolvers r init-addr none resolve-opts allow-dup-ip\n";
    let (site, _log) = start(&[&server], "", "", shared);
    wait::for_value(["s1 127.0.1.2 2 0 1 a.test 80", "s2 127.0.1.3 2 0 1 a.test 80"], || servers(&site));
}

#[test]
fn srv_records_fill_a_server_template() {
    let server = NameServer::start().unwrap();
    let record = |number: u16| (number * 512, 8000 + number, format!("h{number}.test"));
    for number in 1..4 {
        server.a(&format!("h{number}.test"), addresses(&[number]));
    }
    server.srv("_http._tcp.a.test", DnsReply::Services(vec![record(1), record(2)]));
    let line = " server-template s 3 _http._tcp.a.test resolvers r init-addr none\n";
    let (site, log) = start(&[&server], "", "", line);
    let second = "s2 127.0.1.2 2 64 4 h2.test 8002";
    wait::for_value(["s1 127.0.1.1 2 64 2 h1.test 8001", second, "s3 - 0 32 1 - 0"], || servers(&site));
    wait::for_text("b/s1 changed its FQDN from (null) to h1.test by 'SRV record'\n", || logged(&log));

    server.srv("_http._tcp.a.test", DnsReply::Services(vec![record(2)]));
    wait::for_value(["s1 - 0 96 2 - 0", second, "s3 - 0 32 1 - 0"], || servers(&site));
    server.srv("_http._tcp.a.test", DnsReply::Services(vec![record(3), record(2)]));
    wait::for_value(["s1 - 0 96 2 - 0", second, "s3 127.0.1.3 2 64 6 h3.test 8003"], || servers(&site));
}

#[test]
fn do_resolve_action_resolves_a_name() {
    let server = NameServer::start().unwrap();
    server.a("a.test", addresses(&[1]));
    server.aaaa("six.test", DnsReply::Addresses(vec!["fd00::1".parse().unwrap()]));
    server.a("slow.test", DnsReply::Delayed(Duration::from_millis(30), Box::new(addresses(&[4]))));
    let rules = " http-request do-resolve(txn.ip,r,ipv4) hdr(host)\n \
                 http-request return status 200 content-type text/plain lf-string \"ip=%[var(txn.ip)]\"\n";
    // The action fails if its query times out.
    let settings = " timeout retry 1s\n";
    let (site, _log) = start(&[&server], settings, rules, " server s 127.0.0.1:9\n");

    for (host, ip) in
        [("a.test", "127.0.1.1"), ("six.test", "fd00::1"), ("slow.test", "127.0.1.4"), ("none.test", "")]
    {
        let mut client = TcpStream::connect(site.at[0]).unwrap();
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        client
            .write_all(format!("GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").as_bytes())
            .unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).unwrap();
        assert!(answer.ends_with(&format!("\r\n\r\nip={ip}")), "{host}: {answer}");
    }
}

#[test]
fn a_down_server_follows_its_name_under_chroot() {
    let mut site = Site::new();
    let port = site.at[1].port();
    let log = Syslog::start().unwrap();
    let target = log.addr();
    let proxy = format!(
        "listen l
             bind <0>
             log {target} local0
             load-server-state-from-file global
             server s localhost:{port} check inter 50ms"
    );
    // The state file supplies an address that the name does not have.
    site.start(&format!("{proxy} init-addr 127.0.0.9"));
    site.write("states", site.cli("show servers state"));

    site.write("jail/.keep", "");
    let root = if Need::Root.is_met() { "jail" } else { "/" };
    site.start(&format!("global\n chroot {root}\n server-state-file states\n{proxy}"));
    wait::for_text("from '127.0.0.9' to '127.0.0.1'", || logged(&log));
}
