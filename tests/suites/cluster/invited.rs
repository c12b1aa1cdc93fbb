//! Clusters that are formed with `lb cluster init`, `invite` and `join`, and operated with `lb ctl`.

mod provisioning;

use crate::support::TIMEOUT;
use crate::support::machine::Machine;
use crate::support::origin::Origin;
use lb_harness::loopback::Network;
use lb_harness::{try_get, wait};
use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const STATUS: &str = "lb cluster status";

/// Starts a cluster on the first of `N` machines, and returns them with the VIP. `lines` continue the proxy `web`.
fn first_node<const N: usize>(lines: &str) -> ([Machine; N], SocketAddr) {
    let network = Network::reserve().unwrap();
    let machines: [Machine; N] = std::array::from_fn(|index| {
        let number = u8::try_from(index + 1).unwrap();
        Machine::new(&format!("lb{number}"), network.host(number), None)
    });
    let vip = SocketAddr::new(network.host(100), 8080);
    fs::write(machines[0].path("page.txt"), "hello").unwrap();
    machines[0].configure(&format!("listen web\n bind {vip}\n{lines}"));
    machines[0].init(&format!("--vip {}", vip.ip()));
    (machines, vip)
}

fn three_nodes(lines: &str) -> ([Machine; 3], SocketAddr) {
    let ([first, second, third], vip) = first_node(lines);
    second.join(&first);
    third.join(&second);
    third.wait_for(STATUS, 0, "Cluster lb: OK");
    ([first, second, third], vip)
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_new_node_receives_more_files_than_fit_into_a_push() {
    let ([first, second], _) = first_node(" http-request deny if { src -f opt@large.lst }\n");
    let content = format!("#{}\n", "x".repeat(1022)).repeat(9 << 10);
    fs::write(first.path("large.lst"), &content).unwrap();
    second.run(&format!("{} --no-start", second.join_command(&first.invite("lb2"))));
    assert!(fs::read_to_string(second.path("large.lst")).unwrap() == content);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rehearsals_use_the_zone_of_the_enrolled_node() {
    let ([node], vip) = first_node(
        " server east 127.0.0.1:1 zone e\n server west 127.0.0.1:2 zone w\nglobal\n zone e\n zone w nodes lb1\n",
    );
    node.expect(&format!("lb explain http://{vip}/"), 0, "server west,");
    node.expect(&format!("lb explain --node lb2 http://{vip}/"), 0, "server east,");
    node.run("sed 's/nodes lb1/nodes lb2/' haproxy.cfg > new.cfg");
    node.expect("lb diff haproxy.cfg new.cfg", 1, "- server west");
    node.wait_for("lb cluster push --dry-run new.cfg", 0, "- server west");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_token_works_once_in_time_and_from_its_address() {
    let ([first, second, third], _) = first_node(" http-request return status 200\n");
    first.expect(STATUS, 1, "Add a node");
    first.expect("lb cluster invite lb1", 1, "is a running member");
    first.expect("lb cluster invite all", 1, "Expects a node name");
    first.expect("lb cluster init --name again --vip 127.0.0.9", 1, "already has a 'cluster' section");

    let expired = first.invite("late --valid 1s");
    let cancelled = first.invite("lb2");
    first.expect("lb cluster invite --list", 0, "lb2: open");
    first.expect("lb cluster invite --cancel lb2", 0, "no longer works");
    first.expect("lb cluster invite --cancel lb2", 1, "has no invitation");
    second.expect(&second.join_command(&cancelled), 1, "token");

    let superseded = first.invite("lb2");
    let token = first.invite(&format!("lb2 --from {}", second.address));
    first.crash();
    first.start();
    first.wait_for(STATUS, 1, "leader");
    std::thread::sleep(Duration::from_secs(1));
    for (machine, token) in [(&second, &expired), (&second, &superseded), (&third, &token)] {
        machine.expect(&machine.join_command(token), 1, "used or expired");
        assert!(!machine.path("haproxy.cfg").exists() && !machine.path("data").exists());
    }

    second.expect(&second.join_command(&token[..token.len() - 4]), 1, "not a complete token");
    second.expect(&second.join_command(&token), 0, "lb2 is a member");
    second.wait_for(STATUS, 1, "Add a third node or a witness");

    let token = second.invite("lb3 --witness");
    third.run(&third.join_command(&token));
    let again = format!("lb cluster join -f again/haproxy.cfg --address {}:7001 {token}", third.address);
    third.expect(&again, 1, "used or expired");
    assert!(!fs::read_to_string(third.path("haproxy.cfg")).unwrap().contains("listen web"));
    for machine in [&first, &third] {
        machine.wait_for(STATUS, 0, "witness");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_dead_machine_is_replaced_and_all_nodes_restart() {
    let ([first, second, third, spare, late], vip) =
        first_node(" http-request return status 200 content-type text/plain file page.txt\n");
    let is_served = || try_get(vip, TIMEOUT).as_deref() == Some("hello");
    wait::until("the first node", is_served);
    second.join(&first);
    third.join(&second);
    third.wait_for("lb ctl 'experimental-mode on; set var proc.kept int(7)'", 0, "");

    first.crash();
    wait::until("a failover", is_served);
    third.wait_for(STATUS, 1, &format!("lb1 ({}:7000) does not answer", first.address));
    spare.run(&spare.join_command(&third.invite("lb1")));
    spare.wait_for(STATUS, 0, "OK");

    second.crash();
    third.crash();
    spare.wait_for("lb cluster status --json", 2, r#""state":"critical""#);
    spare.crash();
    spare.expect(STATUS, 3, "UNKNOWN");
    for machine in [&first, &second, &third, &spare] {
        machine.start();
    }
    second.wait_for(STATUS, 0, &spare.address.to_string());
    spare.wait_for("lb ctl get var proc.kept", 0, "<7>");
    first.expect(STATUS, 2, "CRITICAL");
    wait::until("the VIP", is_served);
    // The replaced machine keeps connecting, which must not lock out an invited one.
    late.join(&second);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn commands_reach_and_wait_for_other_nodes() {
    let gate = Arc::new(Mutex::new(()));
    let closed = gate.lock().unwrap();
    let passage = Arc::clone(&gate);
    let origin = Origin::start(move |_| {
        drop(passage.lock());
        b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok".to_vec()
    });
    let ([first, second, third], vip) = three_nodes(&format!(" server a {}\n", origin.address));
    third.wait_for("lb ctl @lb2 set weight web/a 7", 0, "");
    third.wait_for(
        "lb ctl @all get weight web/a",
        0,
        "# node lb2\n7 (initial 1)\n# node lb3\n1 (initial 1)\n",
    );
    third.wait_for("lb ctl @lb1 get weight web/b", 1, "No such server");
    third.expect("lb ctl @lb4 show info", 1, "no node 'lb4'");

    let request = std::thread::spawn(move || try_get(vip, TIMEOUT));
    wait::until("the request", || !origin.requests("/").is_empty());
    third.wait_for("lb ctl set server web/a state maint", 0, "");
    for machine in [&first, &second, &third] {
        machine.wait_for("lb ctl @sum show stat", 0, "\nweb,a,0,0,1,1,");
        machine.expect("lb ctl wait 300ms srv-removable web/a", 1, "Wait delay expired");
        machine.expect("lb ctl del server web/a", 1, "Server still has connections");
    }
    drop(closed);
    third.expect("lb ctl wait 60s srv-removable web/a", 0, "Done.");
    assert_eq!(request.join().unwrap().as_deref(), Some("ok"));

    first.crash();
    assert!(third.expect("lb ctl @sum show stat", 1, "no answer from lb1").contains("\nweb,a,"));
    third.expect("lb ctl wait 60s srv-removable web/a", 0, "no answer from lb1");
    // A node without a quorum cannot distinguish dead peers from a partition, behind which they still serve.
    second.crash();
    third.wait_for(STATUS, 2, "no quorum");
    third.expect("lb ctl wait 100ms srv-removable web/a", 1, "Wait delay expired");
    third.expect("lb ctl @local wait 100ms srv-removable web/a", 0, "Done.");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_purged_server_keeps_its_name_until_the_holder_has_deleted_it() {
    let gate = Arc::new(Mutex::new(()));
    let closed = gate.lock().unwrap();
    let passage = Arc::clone(&gate);
    let origin = Origin::start(move |_| {
        drop(passage.lock());
        b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok".to_vec()
    });
    let (machines, vip) = three_nodes(&format!(" server a {}\n", origin.address));
    let third = &machines[2];
    let addition = format!("lb ctl add server web/a {}", origin.address);

    let request = std::thread::spawn(move || try_get(vip, TIMEOUT));
    wait::until("the request", || !origin.requests("/").is_empty());
    third.wait_for("lb ctl set weight web/a 7", 0, "");
    third.wait_for("lb ctl purge server web/a", 0, "Server scheduled for purge.");

    // Only the holder still has the server, and its cancellation restores it on the other nodes.
    let has_server = |index: &usize| machines[*index].try_run("lb ctl get weight web/a").0 == 0;
    let holder = (0..machines.len()).find(has_server).unwrap();
    machines[holder].expect("lb ctl enable server web/a", 0, "");
    for machine in &machines {
        machine.wait_for("lb ctl get weight web/a", 0, "7 (initial 1)");
    }

    third.wait_for("lb ctl purge server web/a", 0, "Server scheduled for purge.");
    for machine in &machines {
        machine.expect(&addition, 1, "");
    }

    drop(closed);
    assert_eq!(request.join().unwrap().as_deref(), Some("ok"));
    third.expect("lb ctl wait 60s srv-unknown web/a", 0, "Done.");
    third.wait_for(&addition, 0, "New server registered.");
}

#[test]
#[ignore = "a measurement: `just bench report LB management`"]
fn query_times() {
    let ([first, _second, third], _) = three_nodes(
        &(0..10_000).map(|number| format!(" server s{number} 127.0.0.1:9\n")).collect::<Vec<_>>().concat(),
    );
    let measure = |situation: &str| {
        for line in ["lb ctl show stat", "lb ctl @sum show stat", "lb ctl @all show info", STATUS] {
            let mut times = [(); 5].map(|()| {
                let began = Instant::now();
                let (code, text) = first.try_run(line);
                assert!(code == 0 || text.contains("lb3"), "{text}");
                began.elapsed()
            });
            times.sort();
            println!("{situation}: {line}: median {:.2?}, maximum {:.2?}", times[2], times[4]);
        }
    };
    measure("all nodes up");
    third.run("kill -STOP $(lb ctl show info | sed -n 's/^Pid: //p')");
    measure("one node frozen");
}
