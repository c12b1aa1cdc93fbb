//! Resolves many names through three DNS servers that drop, delay, corrupt, forge and reorder
//! responses. Every server must get its own name's address, follow changes and ignore spoofed
//! responses.

mod malformed;

use crate::support::site::Site;
use lb_harness::{DnsReply, Launch, NameServer, debian, eventually, loopback, wait};
use std::collections::{BTreeSet, HashMap};
use std::error::Error;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// Timeout for resolving all names. Generous, because the machine may be compiling at the same
/// time.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The address in forged responses.
const FORGED_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 66, 66, 66));

type TestResult = Result<(), Box<dyn Error>>;

#[test]
fn sixty_names_track_address_changes() -> TestResult {
    check_resolution(60)
}

/// Returns the address of a name after `moves` address changes.
fn address(name: usize, moves: u8) -> IpAddr {
    let [.., high, low] = name.to_be_bytes();
    Ipv4Addr::new(127, 10 + moves, high, low).into()
}

/// Returns the reply that DNS server `server` gives for name number `name`. `truth` is the correct address.
/// The three test servers reply differently for each name, and at least one of them replies correctly.
fn reply_for(server: usize, name: usize, truth: IpAddr) -> DnsReply {
    let forged = vec![FORGED_ADDRESS];
    let truth = DnsReply::Addresses(vec![truth]);
    let some_time = Duration::from_millis(20 + 7 * (name as u64 % 20));
    match (server + name) % 3 {
        0 => truth,
        1 => match name % 5 {
            0 => DnsReply::NoResponse,
            1 => DnsReply::Garbage,
            2 => DnsReply::OtherQuestion(forged),
            3 => DnsReply::ServFail,
            _ => DnsReply::Refused,
        },
        _ => match name % 4 {
            0 => DnsReply::Delayed(some_time, truth.into()),
            1 => DnsReply::ForgedId(forged, truth.into()),
            2 => DnsReply::WrongSource(forged, truth.into()),
            // Send the response twice. The second copy matches no pending query.
            _ => DnsReply::Sequence(vec![truth.clone(), truth]),
        },
    }
}

fn check_resolution(names: usize) -> TestResult {
    let servers = [NameServer::start()?, NameServer::start()?, NameServer::start()?];
    let publish = |moves: u8| {
        for (server, index) in servers.iter().zip(0..) {
            for name in 0..names {
                server.a(&format!("n{name}.test"), reply_for(index, name, address(name, moves)));
            }
        }
    };
    publish(0);

    let front = loopback::free_port()?;
    let folder = tempfile::tempdir()?;
    let socket = folder.path().join("stats.sock");
    let mut config = format!(
        "global
             stats socket {} level admin
         defaults
             mode http
             balance roundrobin
             timeout connect 1s
             timeout client 1s
             timeout server 1s
         frontend f
             bind {front}
         resolvers r
             hold valid 300ms
             timeout resolve 300ms
             timeout retry 200ms
             resolve_retries 5\n",
        socket.display()
    );
    for (server, index) in servers.iter().zip(0..) {
        config.push_str(&format!(" nameserver ns{index} {}\n", server.address()));
    }
    config.push_str("backend b\n default-server resolvers r init-addr none resolve-prefer ipv4\n");
    for name in 0..names {
        config.push_str(&format!(" server s{name} n{name}.test:80\n"));
    }
    let _proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;

    for moves in 0..3 {
        publish(moves);
        let mut wrong = Vec::new();
        let followed = eventually(TIMEOUT, || {
            let seen = addresses(&socket).unwrap_or_default();
            assert!(
                !seen.values().any(|ip| *ip == FORGED_ADDRESS.to_string()),
                "a forged response was accepted"
            );
            let expected =
                |name: &usize| seen.get(&format!("s{name}")) == Some(&address(*name, moves).to_string());
            wrong = (0..names).filter(|name| !expected(name)).collect();
            wrong.is_empty()
        });
        if !followed {
            return Err(format!("stale addresses after {moves} changes: {wrong:?}").into());
        }
    }
    Ok(())
}

/// Checks that the proxy takes the addresses of SRV targets from the additional section, and follows changes
/// to them. A target with no address there must be resolved with its own query. Also runs against HAProxy if
/// it is installed.
#[test]
fn srv_targets_use_addresses_from_the_additional_section() -> TestResult {
    for program in debian::reference().into_iter().chain([crate::lb().into()]) {
        check_srv_additional_records(&program).map_err(|error| format!("{}: {error}", program.display()))?;
    }
    Ok(())
}

fn check_srv_additional_records(program: &Path) -> TestResult {
    let server = NameServer::start()?;
    let ip = |last: u8| IpAddr::V4(Ipv4Addr::new(127, 0, 7, last));
    let services = vec![(0, 81, "h1.test".to_owned()), (0, 82, "h2.test".to_owned())];
    let hosts = |one: u8, two: u8| vec![("h1.test".to_owned(), ip(one)), ("h2.test".to_owned(), ip(two))];

    let front = loopback::free_port()?;
    let folder = tempfile::tempdir()?;
    let socket = folder.path().join("stats.sock");
    let config = format!(
        "global
             stats socket {} level admin
         defaults
             mode http
             balance roundrobin
             timeout connect 1s
             timeout client 1s
             timeout server 1s
         frontend f
             bind {front}
         resolvers r
             hold valid 300ms
             hold obsolete 0s
             timeout resolve 300ms
             timeout retry 200ms
             nameserver ns {}
         backend b
             server-template s 3 _web._tcp.test resolvers r init-addr none resolve-prefer ipv4\n",
        socket.display(),
        server.address()
    );
    server.srv("_web._tcp.test", DnsReply::ServicesWithAddresses(services.clone(), hosts(1, 2)));
    let _proxy = Launch::new(program).config(&config).listening_on(front).start()?;

    let wait_for_addresses = |expected: &[u8]| {
        let expected: BTreeSet<String> = expected.iter().map(|last| ip(*last).to_string()).collect();
        let mut seen = HashMap::new();
        let good = eventually(TIMEOUT, || {
            seen = addresses(&socket).unwrap_or_default();
            let known: BTreeSet<String> = seen.values().filter(|ip| *ip != "-").cloned().collect();
            known == expected
        });
        if good { Ok(()) } else { Err(format!("expected {expected:?}, found {seen:?}")) }
    };

    wait_for_addresses(&[1, 2])?;
    assert_eq!(
        (server.queries("h1.test"), server.queries("h2.test")),
        (0, 0),
        "the SRV targets need no queries"
    );

    server.srv("_web._tcp.test", DnsReply::ServicesWithAddresses(services.clone(), hosts(3, 4)));
    wait_for_addresses(&[3, 4])?;

    // A target missing from the additional section is resolved with its own query.
    server.a("h2.test", DnsReply::Addresses(vec![ip(6)]));
    server.srv(
        "_web._tcp.test",
        DnsReply::ServicesWithAddresses(services, vec![("h1.test".to_owned(), ip(5))]),
    );
    wait_for_addresses(&[5, 6])?;
    assert!(server.queries("h2.test") > 0);
    Ok(())
}

#[test]
fn a_new_worker_frees_the_server_of_a_withdrawn_srv_record() -> TestResult {
    let mut site = Site::new();
    for (threads, hosts) in [(1, vec![1, 2]), (2, vec![2])] {
        // Each worker has its own name server, so that the old one never learns of the change.
        let server = NameServer::start()?;
        let targets = hosts.iter().map(|last| (0, 80, format!("h{last}.test"))).collect();
        let ips =
            hosts.iter().map(|last| (format!("h{last}.test"), IpAddr::from([127, 0, 7, *last]))).collect();
        server.srv("_web._tcp.test", DnsReply::ServicesWithAddresses(targets, ips));
        let config = format!(
            "listen b
                 bind <0>
                 server-template s 2 _web._tcp.test resolvers r init-addr none
             resolvers r
                 nameserver ns {}\n",
            server.address()
        );

        site.threads = threads;
        if threads == 1 {
            site.start(&config);
        } else {
            site.reload(&config);
        }
        wait::for_value(hosts.len(), || site.master("@1 show servers state").matches("127.0.7.").count());
    }
    Ok(())
}

const SERVICE: &str = "_web._tcp.test";

/// Returns SRV records with these weights, for the targets `h1.test`, `h2.test` and so on.
fn services(weights: &[u16]) -> Vec<(u16, u16, String)> {
    weights.iter().zip(1_u8..).map(|(weight, number)| (*weight, 80, format!("h{number}.test"))).collect()
}

/// Returns a proxy whose three servers follow [`SERVICE`], with `options` added to the `resolvers` section.
fn follower_of(server: &NameServer, options: &str) -> Site {
    Site::running(&format!(
        "listen b
             bind <0>
             server-template s 3 {SERVICE} resolvers r init-addr none
         resolvers r
             nameserver ns {}
             timeout resolve 50ms
             timeout retry 50ms
             hold timeout 1h
             {options}",
        server.address()
    ))
}

fn count_targets(site: &Site) -> usize {
    let state = site.cli("show servers state b");
    (1..=3).filter(|number| state.contains(&format!("h{number}.test"))).count()
}

#[test]
fn a_truncated_list_does_not_replace_a_complete_one() -> TestResult {
    let server = NameServer::start()?;
    server.srv(SERVICE, DnsReply::TruncatedServices(services(&[1, 1])));
    let site = follower_of(&server, "hold other 1h");
    wait::for_value(2, || count_targets(&site));

    server.srv(SERVICE, DnsReply::Services(services(&[1, 1, 1])));
    wait::for_value(3, || count_targets(&site));

    server.srv(SERVICE, DnsReply::TruncatedServices(services(&[1])));
    let before = server.queries(SERVICE);
    wait::until("several resolutions have ended", || server.queries(SERVICE) >= before + 8);
    assert_eq!(count_targets(&site), 3);
    Ok(())
}

#[test]
fn a_truncated_list_counts_after_the_hold_period() -> TestResult {
    let server = NameServer::start()?;
    server.srv(SERVICE, DnsReply::Services(services(&[1, 1, 1])));
    let site = follower_of(&server, "hold other 200ms");
    wait::for_value(3, || count_targets(&site));

    server.srv(SERVICE, DnsReply::TruncatedServices(services(&[1])));
    wait::for_value(1, || count_targets(&site));
    Ok(())
}

#[test]
fn weight_zero_drains_a_server_only_beside_a_higher_weight() -> TestResult {
    let server = NameServer::start()?;
    for number in 1..=3_u8 {
        server.a(&format!("h{number}.test"), DnsReply::Addresses(vec![IpAddr::from([127, 0, 7, number])]));
    }
    let site = follower_of(&server, "");
    for (weights, active) in [([0, 0, 0], "3"), ([0, 10, 0], "1"), ([0, 0, 0], "3")] {
        server.srv(SERVICE, DnsReply::Services(services(&weights)));
        wait::until(&format!("{active} servers are active"), || site.stat("b", "BACKEND", "act") == active);
    }
    Ok(())
}

#[test]
fn a_port_after_an_srv_name_is_reported() {
    let site = Site::new();
    for (port, is_reported) in [(":8080", true), ("", false)] {
        let config = format!(
            "listen b
                 bind <0>
                 server-template s 3 {SERVICE}{port} resolvers r init-addr none
             resolvers r
                 nameserver ns <1>"
        );
        let messages = site.check(&config).unwrap();
        assert_eq!(messages.contains("its SRV records provide the ports"), is_reported, "{messages}");
    }
}

/// Returns each server's address from `show servers state`.
fn addresses(socket: &Path) -> std::io::Result<HashMap<String, String>> {
    let mut socket = UnixStream::connect(socket)?;
    socket.write_all(b"show servers state b\n")?;
    let mut text = String::new();
    socket.read_to_string(&mut text)?;
    let line = |line: &str| {
        let mut fields = line.split(' ').skip(3);
        Some((fields.next()?.to_owned(), fields.next()?.to_owned()))
    };
    Ok(text.lines().filter(|text| text.starts_with(|c: char| c.is_ascii_digit())).filter_map(line).collect())
}
