//! Nodes under a provisioning tool, which repeats its commands and rewrites haproxy.cfg.

use super::{STATUS, first_node};
use crate::support::cluster::config::election_timeout;
use crate::support::machine::Machine;
use lb_harness::loopback::Network;
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::os::unix::net::UnixStream;

const START: &str = "lb -W -D -f haproxy.cfg -S $PWD/master.sock";
const PROXY: &str = " server a 127.0.0.1:1\nglobal\n stats socket unix@old.sock level admin\n";

/// Writes the file as it was before `init`.
fn rewrite(machine: &Machine, vip: SocketAddr) {
    machine.configure(&format!("listen web\n bind {vip}\n{PROXY}"));
}

fn query(machine: &Machine, socket: &str, line: &str) -> String {
    let mut socket = UnixStream::connect(machine.path(socket)).unwrap();
    socket.write_all(format!("{line}\n").as_bytes()).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    answer
}

#[track_caller]
fn reload(machine: &Machine, expected: &str) {
    let answer = query(machine, "master.sock", "reload");
    assert!(answer.contains(expected), "{answer}");
}

fn restart(machine: &Machine) {
    machine.crash();
    machine.wait_for(START, 0, "");
}

#[test]
fn init_and_join_can_be_repeated_and_continue_after_a_failure() {
    let ([first, second], vip) = first_node(" http-request return status 200\n");
    let timeout = election_timeout().as_millis();
    let init = |options: &str| {
        format!(
            "lb cluster init --name lb1 --address {} --data-dir data --set 'election-timeout 500ms {timeout}ms' --vip {} {options}",
            first.address,
            vip.ip()
        )
    };

    let before = fs::read(first.path("haproxy.cfg")).unwrap();
    first.expect(&init(""), 0, "Nothing was changed");
    first.expect(&init("--cluster other"), 1, "these options did not create");
    // A node that an older version has set up has no record of the options.
    first.run("rm data/request");
    first.expect(&init(""), 0, "Nothing was changed");
    first.expect(&init("--vip 127.0.0.9"), 1, "these options did not create");
    assert_eq!(fs::read(first.path("haproxy.cfg")).unwrap(), before);

    // The first attempt fails after it has used the token.
    let join = second.join_command(&first.invite("lb2"));
    second.run("touch data");
    second.expect(&join, 1, "data: ");
    second.run("rm data");
    second.expect(&format!("{join} --no-start"), 0, "Wrote");
    second.expect(&join, 0, "lb2 is a member");
    second.expect(&join, 0, "Nothing was changed");
    second.expect(&second.join_command(&first.invite("lb3")), 1, "has the state of a cluster node");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_node_joins_again_with_another_address_but_not_another_cluster() {
    let ([first, second, third, renumbered], _) = first_node(" http-request return status 200\n");
    second.join(&first);
    third.join(&first);
    third.wait_for(STATUS, 0, "OK");
    third.crash();

    let ([stranger], _) = first_node(" http-request return status 200\n");
    third.wait_for(&third.join_command(&stranger.invite("lb3")), 1, "has the state of a cluster node");
    third.run(&renumbered.join_command(&first.invite("lb3")));
    first.wait_for(STATUS, 0, &format!("{}:7000", renumbered.address));
    assert!(third.path("data/before-join/log.redb").exists());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_forced_push_needs_no_version_that_all_nodes_have_lost() {
    let ([node], _) = first_node(PROXY);
    node.run("mkdir copy; sed s/127.0.0.1:1/127.0.0.1:2/ haproxy.cfg > copy/haproxy.cfg");
    node.wait_for("lb cluster push --watch 1 copy/haproxy.cfg", 0, "");
    let digest = node.run("grep -oE '[0-9a-f]{64}' data/config.mark | head -n 1");
    node.wait_for("lb cluster rollback --watch 1", 0, "");
    node.run(&format!("rm data/config.history/contents/{}", digest.trim()));

    node.run("sed -i s/127.0.0.1:2/127.0.0.1:3/ copy/haproxy.cfg");
    node.wait_for("lb cluster push --watch 1 copy/haproxy.cfg", 1, "If no node has your last push");
    node.wait_for("lb cluster push --force --watch 1 copy/haproxy.cfg", 0, "");
    node.expect("cat haproxy.cfg", 0, "127.0.0.1:3");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_follower_invites_a_node_that_has_just_fallen_silent() {
    let ([first, second, third], _) = first_node(PROXY);
    second.join(&first);
    third.join(&first);
    second.wait_for(STATUS, 0, "OK");
    // Like a renumbered machine, a stopped process neither responds nor refuses connections.
    third.run("kill -STOP $(cat data/lb.pid) $(lb ctl show info | sed -n 's/^Pid: //p')");
    second.expect("lb cluster invite lb3", 0, "lbjoin1-");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_member_survives_a_rewritten_file_until_it_is_removed() {
    let ([first, second, third], vip) = first_node(PROXY);
    // A node that an older version has set up creates its copy when it starts.
    first.run("rm .haproxy.cfg.cluster");
    restart(&first);
    rewrite(&first, vip);
    reload(&first, "Success=1");
    second.join(&first);
    third.join(&first);
    assert_eq!(fs::read(second.path("haproxy.cfg")).unwrap(), fs::read(first.path("haproxy.cfg")).unwrap());
    restart(&third);
    third.wait_for(STATUS, 0, "OK");

    first.run("sed s/127.0.0.1:1/127.0.0.1:2/ haproxy.cfg > new.cfg");
    first.wait_for("lb cluster push --watch 1 new.cfg", 0, "");
    third.wait_for("cat haproxy.cfg", 0, "127.0.0.1:2");
    third.wait_for(STATUS, 0, "OK");

    assert!(!third.try_run("lb -c -f haproxy.cfg 2>&1").1.contains("no 'cluster' section"));
    third.run("chmod o+w .haproxy.cfg.cluster");
    third.expect("lb -c -f haproxy.cfg", 0, "another user can write to it");
    reload(&third, "this node is a member");
    third.run("chmod o-w .haproxy.cfg.cluster");

    third.wait_for("lb ctl cluster maintenance on", 0, "");
    first.wait_for("lb cluster remove-node lb3", 0, "lb3 was removed");
    assert!(!third.try_run(STATUS).1.contains("firewall"));
    third.wait_for("ls data", 0, "removed");
    third.run(&format!("sed -i s/{}/{}/ haproxy.cfg", vip.ip(), third.address));
    reload(&third, "Success=1");
    third.expect(STATUS, 3, "not in a cluster");
    assert!(!third.path(".haproxy.cfg.cluster").exists());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn no_push_or_rollback_pretends_to_change_the_kept_section() {
    let ([node], vip) = first_node(PROXY);
    rewrite(&node, vip);
    restart(&node);
    let push = "lb cluster push --watch 1 copy/haproxy.cfg";
    node.run("mkdir copy; cp .haproxy.cfg.cluster copy; sed s/127.0.0.1:1/127.0.0.1:2/ haproxy.cfg > copy/haproxy.cfg");
    node.wait_for(push, 0, "");

    node.run("echo ' prefer lb1' >> copy/.haproxy.cfg.cluster");
    node.expect(push, 1, "a push does not send that file");
    node.run("cat copy/.haproxy.cfg.cluster >> copy/haproxy.cfg");
    node.wait_for(push, 1, "appended unchanged");

    node.run("sed -i '$d' copy/haproxy.cfg");
    node.wait_for(push, 0, "");
    node.run("echo ' prefer lb1' >> copy/haproxy.cfg");
    node.wait_for(push, 0, "");
    node.wait_for("lb cluster rollback --watch 1 0", 1, "the running one would stay");
    node.wait_for("lb cluster rollback --watch 1", 0, "");
    node.expect("grep -c 'prefer lb1' .haproxy.cfg.cluster", 1, "0");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_joining_node_fetches_the_earlier_versions() {
    let ([first, second], _) = first_node(PROXY);
    first.run("mkdir copy");
    for port in 2..=5 {
        first.run(&format!("sed 's/127.0.0.1:[0-9]$/127.0.0.1:{port}/' haproxy.cfg > copy/haproxy.cfg"));
        first.wait_for("lb cluster push --watch 1 copy/haproxy.cfg", 0, "");
    }
    second.join(&first);
    second.wait_for("grep -r 'server a 127.0.0.1:2' data/config.history/contents", 0, "");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_last_node_leaves_without_its_data_directory() {
    let ([node], vip) = first_node(PROXY);
    rewrite(&node, vip);
    node.crash();
    node.run("rm -r data");
    node.wait_for("lb -W -D -f haproxy.cfg", 0, "lb runs without a cluster");
    node.expect(STATUS, 3, "not in a cluster");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn init_restores_the_section_of_the_file_or_of_the_kept_copy() {
    let ([node], vip) = first_node(PROXY);
    let init = format!("lb cluster init --name lb1 --address {}", node.address);
    for is_rewritten in [false, true] {
        node.crash();
        node.run("rm -r data");
        if is_rewritten {
            rewrite(&node, vip);
        } else {
            node.expect(&format!("{init} --data-dir data --vip 127.0.0.9"), 1, "To restore that cluster");
        }
        let file = node.run("cat haproxy.cfg");
        node.wait_for(&init, 0, "lb1 is a member");
        node.expect("lb ctl show cluster", 0, &format!("address: {}", vip.ip()));
        node.expect(&init, 0, "Nothing was changed");
        assert_eq!(node.run("cat haproxy.cfg"), file);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_listed_node_refuses_a_reload_without_its_section() {
    let network = Network::reserve().unwrap();
    let node = Machine::new("lb1", network.host(1), None);
    let proxy = format!(
        "global\n localpeer lb1\n stats socket unix@old.sock level admin\nlisten web\n bind {}:8080\n",
        node.address
    );
    let nodes = [1, 2, 3].map(|number| format!(" node lb{number} {}:7000\n", network.host(number))).concat();
    node.configure(&format!("{proxy}cluster a\n{nodes} data-dir data\n secret-file secret\n"));
    node.run("echo 0123456789abcdef > secret");
    node.run(START);
    node.configure(&proxy);
    reload(&node, "this node is a member");
    node.expect("lb ctl show cluster", 0, "lb3");
    node.expect("lb cluster step-down --socket master.sock", 1, "this is no stats socket of lb");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_file_with_only_a_cluster_section_accepts_every_command() {
    let network = Network::reserve().unwrap();
    let nodes = [1, 2, 3].map(|number| format!(" node lb{number} {}:7000\n", network.host(number))).concat();
    let vip = network.host(100);
    let timeout = election_timeout().as_millis();
    // The path of the private socket does not fit into a socket address.
    let data_dir = "d".repeat(120);
    let [first, second, third] = [1, 2, 3].map(|number| {
        let node = Machine::new(&format!("lb{number}"), network.host(number), None);
        node.configure(&format!(
            "listen web
                 bind {vip}:8080
                 server a 127.0.0.1:1
             cluster a
                 {nodes} virtual-ip {vip} bind-only
                 data-dir {data_dir}
                 secret-file secret
                 election-timeout 500ms {timeout}ms\n"
        ));
        node.run(&format!("echo 0123456789abcdef > secret; {START} -L lb{number}"));
        node
    });
    first.wait_for(STATUS, 0, "OK");
    first.expect(&format!("stat -c %a {data_dir}/admin.sock"), 0, "600");
    first.wait_for("lb ctl set server web/a state drain", 0, "");

    first.run("sed s/127.0.0.1:1/127.0.0.1:2/ haproxy.cfg > new.cfg");
    first.wait_for("lb cluster push --watch 1 new.cfg", 0, "");
    third.wait_for("cat haproxy.cfg", 0, "127.0.0.1:2");
    first.run("printf 'global\\n stats socket unix@new.sock level admin\\n' >> new.cfg");
    first.wait_for("lb cluster push --watch 1 new.cfg", 1, "a push may not");

    let help = first.run("lb ctl help");
    let commands = help.lines().filter_map(|line| line.trim_start().strip_prefix("cluster "));
    let names: Vec<_> =
        commands.filter_map(|rest| rest.trim_start_matches("config ").split(' ').next()).collect();
    assert!(names.contains(&"recover"), "{help}");
    for name in names {
        first.expect(&format!("lb cluster {name} --help"), 0, &format!("Usage: lb cluster {name} "));
    }
    second.wait_for("lb cluster maintenance on lb3", 0, "");
    second.wait_for("lb cluster remove-node lb3", 0, "");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_may_have_the_socket_line_that_init_used_to_write() {
    let ([node], _) = first_node(PROXY);
    node.run("cp haproxy.cfg new.cfg; echo global >> new.cfg");
    node.run("echo ' stats socket unix@data/admin.sock mode 600 level admin cluster-write' >> new.cfg");
    node.wait_for("lb cluster push --watch 1 new.cfg", 0, "");
    node.run("sed -i '$s/600/666/' new.cfg");
    node.wait_for("lb cluster push --watch 1 new.cfg", 1, "a push may not");
    node.run("sed -i '$d' new.cfg");
    node.wait_for("lb cluster push --watch 1 new.cfg", 0, "");
    node.wait_for("lb ctl show cluster", 0, "holder: lb1");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_reload_with_a_wrong_secret_does_not_isolate_the_node() {
    let network = Network::reserve().unwrap();
    let nodes = [1, 2, 3].map(|number| format!(" node lb{number} {}:7000\n", network.host(number))).concat();
    let [first, second, third] = [1, 2, 3].map(|number| {
        let node = Machine::new(&format!("lb{number}"), network.host(number), None);
        node.configure(&format!(
            "global\n localpeer lb{number}\n stats socket unix@old.sock level admin\n\
             cluster a\n{nodes} data-dir data\n secret-file secret\n election-timeout 500ms 1s\n"
        ));
        node.run("echo 0123456789abcdef > secret");
        node.run(START);
        node
    });
    first.wait_for("lb ctl show cluster", 0, "quorum: yes");

    first.run("echo fedcba9876543210 > secret");
    reload(&first, "Success=1");
    first.wait_for(STATUS, 1, "no peer accepts the secret");
    third.crash();
    restart(&second);
    second.wait_for("lb ctl show cluster", 0, "quorum: yes");

    second.run("echo fedcba9876543210 > secret");
    reload(&second, "Success=1");
    assert!(lb_harness::eventually(std::time::Duration::from_secs(30), || {
        !first.try_run(STATUS).1.contains("- lb1: no peer accepts")
    }));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_existing_socket_changes_all_nodes_but_does_not_manage_the_cluster() {
    let ([first, second], _) = first_node(PROXY);
    second.join(&first);
    assert_eq!(query(&second, "old.sock", "set weight web/a 7"), "\n");
    second.expect("lb ctl get weight web/a", 0, "7 (initial 1)");
    first.expect("lb ctl get weight web/a", 0, "7 (initial 1)");
    for line in ["cluster invite lb3", "cluster maintenance on", "@lb1 cluster invite lb3"] {
        assert!(query(&second, "old.sock", line).contains("cluster-write"), "{line}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_cluster_port_avoids_listeners_and_the_check_reports_a_collision() {
    let network = Network::reserve().unwrap();
    let node = Machine::new("lb1", network.host(1), None);
    let own = node.address;
    // Wildcard listeners need a VIP on an interface. With `--force --no-start`, nothing is sent to it.
    let vip = "192.0.2.100";
    let options = "--data-dir data --interface lo --force --no-start";
    let _other_program = TcpListener::bind((own, 7001)).unwrap();
    node.configure(&format!("listen web\n bind {vip}:8080\nlisten stats\n bind *:7000\n"));
    node.expect(&format!("lb cluster init --name lb1 --address {own} --vip {vip} {options}"), 0, "port 7002");

    for (lines, code) in [
        ("listen a\n bind *:7002".to_owned(), 1),
        ("listen a\n bind :::7001-7003 v4v6".to_owned(), 1),
        (format!("global\n stats socket {own}:7002"), 1),
        (format!("global\n localpeer p\npeers a\n peer p {own}:7002\n table t type ip size 1"), 1),
        (format!("log-forward a\n dgram-bind {own}:7002\n log stdout local0"), 0),
    ] {
        fs::write(node.path("more.cfg"), lines + "\n").unwrap();
        node.expect("lb -c -f haproxy.cfg -f more.cfg", code, "occupies that port");
    }
    fs::write(node.path("more.cfg"), format!("listen a\n bind {vip}:7002\n bind :::7002 v6only\n")).unwrap();
    node.run("lb -c -f haproxy.cfg -f more.cfg");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_missing_script_is_reported_until_it_appears() {
    let network = Network::reserve().unwrap();
    let [first, second] =
        [1, 2].map(|number| Machine::new(&format!("lb{number}"), network.host(number), None));
    let vip = network.host(100);
    let create = "printf '#!/bin/sh\\n' > moved; chmod +x moved";
    first.configure(&format!("listen web\n bind {vip}:8080\n"));
    first.run(create);
    first.init(&format!("--vip {vip} --set 'notify-master ./moved'"));

    let problem = "the 'notify-master' program './moved' is missing";
    second.expect(&second.join_command(&first.invite("lb2")), 0, problem);
    let listed = format!("{STATUS} | grep -c '^  - .*is missing or not'");
    second.wait_for(&listed, 0, "");
    second.run(create);
    second.wait_for(&listed, 1, "0");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_cluster_whose_address_a_script_moves_needs_no_vip() {
    let network = Network::reserve().unwrap();
    let node = Machine::new("lb1", network.host(1), None);
    node.configure(&format!("listen web\n bind {}:8080\n", node.address));
    node.run(&format!(
        "lb cluster init --name lb1 --address {} --data-dir data --no-start --set 'notify /bin/true'",
        node.address
    ));
    node.start();
    node.wait_for("lb ctl show cluster", 0, "leader: lb1");
}
