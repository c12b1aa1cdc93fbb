//! A file with none of lb's options but the `cluster` section: whatever changes on one node is in force on the others,
//! also after their restart.

use crate::cluster::replication::trio::{Trio, socket_command};
use crate::support::cluster::layout::{free_ports, members};
use lb_harness::{DnsReply, NameServer, http_request, loopback, wait};
use nix::sys::signal::Signal;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::Duration;

fn status(trio: &Trio, index: usize, target: &str) -> u16 {
    http_request(trio.front(index), &format!("GET /b/{target}"), &[], "").unwrap().status
}

fn restart(trio: &mut Trio, index: usize) {
    trio.kill(index);
    trio.start_node(index);
    trio.wait_until_ready(index);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn what_rules_and_scripts_write_is_in_force_on_all_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let script = directory.path().join("ban.lua");
    let action = "core.register_action('ban', {'http-req'}, function(txn)
        core.add_acl('virt@banned', txn.sf:query())
        core.backends.b.servers.s2:set_weight('9')
    end)
    core.register_cli({'ban'}, 'ban', function(_, _, client)
        core.add_acl('virt@banned', client)
        core.register_task(function() core.add_acl('virt@banned', client .. '-later') end)
    end)";
    std::fs::write(&script, action).unwrap();
    let scripted = free_ports();
    let lines = format!(
        "
            stick-table type string size 100 store gpt0
            http-request track-sc0 query
            http-request sc-set-gpt0(0) 1 if {{ path /b/table }}
            http-request add-acl(virt@banned) %[query] if {{ path /b/list }}
            http-request set-var(proc.banned) query if {{ path /b/variable }}
            http-request deny if {{ sc_get_gpt0(0) eq 1 }}
            http-request deny if {{ query -m str -f virt@banned }}
            http-request deny if {{ query,strcmp(proc.banned) eq 0 }}
            http-request return status 200
        global
            lua-load {}
        frontend scripted
            http-request lua.ban
            default_backend b\n",
        script.display()
    );
    let mut trio = Trio::start_with(|index| format!("{lines} bind {}\n", scripted[index]));
    let assert_banned = |trio: &Trio, index: usize, clients: &[&str]| {
        for client in clients {
            wait::for_value(403, || status(trio, index, &format!("page?{client}")));
        }
        trio.wait_for_output(index, "get weight b/s2", "9 (initial 1)");
    };

    let clients = ["table", "variable", "script", "list"];
    for client in clients {
        let front = if client == "script" { scripted[0] } else { trio.front(0) };
        assert_eq!(http_request(front, &format!("GET /b/{client}?{client}"), &[], "").unwrap().status, 403);
    }
    for index in members() {
        assert_banned(&trio, index, &clients);
        assert_eq!(status(&trio, index, "page?other"), 200);
    }

    // Unlike a task that every node runs, a command and its tasks count on a follower too.
    for index in members() {
        trio.command(index, &format!("@local ban local{index}"));
        trio.command(index, &format!("ban {index}"));
        assert_banned(
            &trio,
            (index + 1) % members().count(),
            &[&index.to_string(), &format!("{index}-later")],
        );
        let statuses = [index, (index + 1) % members().count()]
            .map(|node| status(&trio, node, &format!("page?local{index}")));
        assert_eq!(statuses, [403, 200]);
    }

    // An operator's command overrides a rule's write, and no full sync brings that write back.
    assert_eq!(trio.command(1, "del acl virt@banned list"), "\n");
    trio.reload(0);
    for index in [1, 0] {
        restart(&mut trio, index);
        assert_banned(&trio, index, &clients[..3]);
    }
    for index in members() {
        wait::for_value(200, || status(&trio, index, "page?list"));
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn tls_to_a_server_and_shut_frontends_and_added_backends_are_shared() {
    let lines = "
            server secure 127.0.0.1:4 ssl verify none
        defaults pattern
            mode http\n";
    let mut trio = Trio::start_with(|_| lines.to_owned());
    for line in ["set server b/secure ssl off", "shutdown frontend other"] {
        assert_eq!(
            trio.command(0, line).trim(),
            if line.contains("ssl") { "server ssl setting updated." } else { "" }
        );
    }
    assert!(trio.command(1, "disable frontend other").contains("previously shut down"));
    trio.command(0, "add backend extra from pattern");
    let assert_changed = |trio: &Trio, index: usize| {
        trio.wait_for_output(index, "show backend", "\nextra\n");
        assert!(row(trio, index, "show stat", "other,FRONTEND,").contains(",STOP,"));
        // The column `srv_use_ssl`.
        assert_eq!(row(trio, index, "show servers state b", " secure ").split(' ').nth(20), Some("0"));
    };

    assert_changed(&trio, 1);
    trio.reload(1);
    assert_changed(&trio, 1);
    restart(&mut trio, 1);
    assert_changed(&trio, 1);

    assert_eq!(trio.command(1, "enable frontend other"), "\n");
    trio.command(1, "del backend extra");
    wait::until("the deletion", || !trio.command(0, "show backend").contains("extra"));
    assert!(row(&trio, 0, "show stat", "other,FRONTEND,").contains(",OPEN,"));
}

#[test]
fn an_added_backend_replaces_a_deleted_one_from_the_file() {
    let lines = "
        defaults pattern
            mode http
            balance roundrobin
            timeout connect 5s
            timeout server 5s
        backend spare
            server declared 127.0.0.1:1\n";
    let mut trio = Trio::start_with(|_| lines.to_owned());
    for line in ["disable server spare/declared", "del server spare/declared", "unpublish backend spare"] {
        trio.command(0, line);
    }
    assert_eq!(trio.command(0, "del backend spare").trim(), "Backend deleted.");
    assert_eq!(trio.command(0, "add backend spare from pattern").trim(), "New backend registered.");
    trio.command(0, "add server spare/added 127.0.0.1:2");
    let assert_replaced = |trio: &Trio| {
        trio.wait_for_output(1, "show servers state spare", " added ");
        assert!(!trio.command(1, "show servers state spare").contains(" declared "));
        let changes = trio.command(1, "show changes");
        assert!(changes.contains("del backend spare") && changes.contains("add backend spare"), "{changes}");
    };

    assert_replaced(&trio);
    trio.reload(1);
    assert_replaced(&trio);
    restart(&mut trio, 1);
    assert_replaced(&trio);
}

fn row(trio: &Trio, index: usize, command: &str, part: &str) -> String {
    trio.command(index, command).lines().find(|line| line.contains(part)).unwrap().to_owned()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_restarted_node_gives_each_dns_slot_the_same_machine() {
    let dns = NameServer::start().unwrap();
    let publish = |hosts: &[u8]| {
        let addresses = hosts.iter().map(|host| IpAddr::from([127, 0, 1, *host]));
        dns.a("app.test", DnsReply::Addresses(addresses.collect()));
    };
    publish(&[5, 6]);
    let lines = format!(
        "
            server-template web 6 app.test:80 resolvers dns resolve-prefer ipv4 init-addr none
        resolvers dns
            nameserver local {}
            timeout resolve 100ms
            hold refused 1h\n",
        dns.address()
    );
    let mut trio = Trio::start_with(|_| lines.clone());
    let slots = |trio: &Trio, index: usize| -> Vec<String> {
        let state = socket_command(&trio.socket(index), "@local show servers state b").unwrap();
        let rows = state.lines().filter(|row| row.contains(" web"));
        rows.map(|row| row.split(' ').nth(4).unwrap().to_owned()).collect()
    };
    let wait_for_slots = |trio: &Trio, count: usize| {
        wait::for_some("the same slots on all nodes", || {
            let first = slots(trio, 0);
            let is_complete = first.iter().filter(|address| *address != "-").count() == count;
            (is_complete && members().all(|index| slots(trio, index) == first)).then_some(first)
        })
    };

    // The older machines keep the first slots, which a node that starts afresh would give to others.
    wait_for_slots(&trio, 2);
    publish(&[1, 2, 3, 4, 5, 6]);
    let before = wait_for_slots(&trio, 6);
    let follower = members().find(|index| *index != trio.leader()).unwrap();
    restart(&mut trio, follower);
    assert_eq!(wait_for_slots(&trio, 6), before);

    // Without DNS, the addresses come from the other nodes, until the node's own resolution succeeds.
    dns.a("app.test", DnsReply::Refused);
    dns.aaaa("app.test", DnsReply::Refused);
    restart(&mut trio, follower);
    assert_eq!(wait_for_slots(&trio, 6), before);
    publish(&[7]);
    wait_for_slots(&trio, 1);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_node_that_restarts_without_dns_uses_the_leaders_srv_records() {
    let dns = NameServer::start().unwrap();
    let publish = |host: u8| {
        dns.a("host.test", DnsReply::Addresses(vec![IpAddr::from([127, 0, 1, host])]));
        dns.srv("_web._tcp.test", DnsReply::Services(vec![(768, 8001, "host.test".to_owned())]));
    };
    publish(1);
    let lines = format!(
        "
            server-template web 1 _web._tcp.test resolvers dns resolve-prefer ipv4 init-addr none
        resolvers dns
            nameserver local {}
            timeout resolve 100ms
            hold refused 1h\n",
        dns.address()
    );
    let mut trio = Trio::start_with(|_| lines.clone());
    let wait_for_address = |trio: &Trio, ip: &str| {
        for index in members() {
            wait::for_value(format!("{ip} 3 host.test 8001"), || {
                let server = row(trio, index, "@local show servers state b", " web1 ");
                let words: Vec<_> = server.split(' ').collect();
                // The address, weight, host name and port.
                [4, 7, 17, 18].map(|at| words[at]).join(" ")
            });
        }
    };
    wait_for_address(&trio, "127.0.1.1");

    // The leader shares a target's address after its next SRV response.
    let queries = dns.queries("_web._tcp.test");
    wait::until("further resolutions", || dns.queries("_web._tcp.test") > queries + 20);

    dns.srv("_web._tcp.test", DnsReply::Refused);
    dns.a("host.test", DnsReply::Refused);
    dns.aaaa("host.test", DnsReply::Refused);
    let follower = members().find(|index| *index != trio.leader()).unwrap();
    restart(&mut trio, follower);
    wait_for_address(&trio, "127.0.1.1");

    publish(2);
    wait_for_address(&trio, "127.0.1.2");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn shutdown_sessions_waits_for_a_paused_node() {
    /// Exceeds the timeout of one query between nodes.
    const PAUSE: Duration = Duration::from_millis(1200);
    let server = TcpListener::bind(loopback::free_port().unwrap()).unwrap();
    let fronts = free_ports();
    let trio = Trio::start_with(|index| {
        format!(
            "
            listen sessions
                mode tcp
                timeout client 10m
                timeout server 10m
                bind {}
                server s {}\n",
            fronts[index],
            server.local_addr().unwrap()
        )
    });

    // A busy machine can lengthen the pause, until the node counts as down or the command times out.
    wait::until("a command that has waited", || {
        let mut client = TcpStream::connect(fronts[1]).unwrap();
        client.write_all(b"?").unwrap();
        let _session = server.accept().unwrap();
        trio.signal_all(1, Signal::SIGSTOP);
        let socket = trio.socket(0);
        let command =
            std::thread::spawn(move || socket_command(&socket, "shutdown sessions server sessions/s"));
        std::thread::sleep(PAUSE);
        let has_waited = !command.is_finished();
        trio.signal_all(1, Signal::SIGCONT);

        let response = command.join().unwrap().unwrap();
        client.set_read_timeout(Some(PAUSE)).unwrap();
        let is_closed =
            client.read(&mut [0]).err().is_none_or(|error| error.kind() == ErrorKind::ConnectionReset);
        has_waited && response == "\n" && is_closed
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_restarted_node_has_the_state_that_no_check_renews() {
    let start_agent = |reply: &'static [u8]| {
        let agent = TcpListener::bind(loopback::free_port().unwrap()).unwrap();
        let address = agent.local_addr().unwrap();
        lb_harness::spawn_detached(move || {
            for mut stream in agent.incoming().flatten() {
                // A health check closes the connection without reading.
                _ = stream.write_all(reply);
            }
        });
        address
    };
    let address = start_agent(b"up 90% maxconn:7\n");
    let other = start_agent(b"up 40% maxconn:7\n");
    let lines = format!(
        "
            server watched {address} weight 100 agent-check agent-port {} agent-inter 200ms
            server checked {address} check\n",
        address.port()
    );
    let mut trio = Trio::start_with(|_| lines.clone());
    // A node that starts checks the configured agent, until it has applied these commands.
    trio.command(0, &format!("set server b/watched agent-addr {}", other.ip()));
    let state = |trio: &Trio, index: usize, server: &str| {
        let row = row(trio, index, "show stat", &format!("b,{server},"));
        let fields: Vec<_> = row.split(',').collect();
        // The columns `slim`, `status` and `weight`.
        format!("{} {} {}", fields[6], if fields[17].starts_with("DOWN") { "down" } else { "up" }, fields[18])
    };

    trio.command(0, "disable health b/checked");
    // A check that was under way may undo the commands, and only nodes that have caught up record anything.
    wait::until("the states on a restarted node", || {
        trio.command(0, &format!("set server b/watched agent-port {}", other.port()));
        for index in members() {
            trio.wait_for_output(index, "get weight b/watched", "40 (initial 100)");
        }
        trio.command(0, "set server b/watched agent-port 1");
        trio.command(0, "set server b/watched agent down");
        trio.command(0, "set server b/checked health down");
        restart(&mut trio, 1);
        let has_states =
            || state(&trio, 1, "watched") == "7 down 40" && state(&trio, 1, "checked") == " down 1";
        lb_harness::eventually(Duration::from_secs(5), has_states)
    });
}
