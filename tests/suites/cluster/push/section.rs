//! Pushes that change the `cluster` section: none may cost the cluster a node, and witnesses follow them.

use super::Fleet;
use crate::support::TIMEOUT;
use crate::support::cluster::layout::{self, members};
use crate::support::machine::Machine;
use lb_harness::loopback::Network;
use lb_harness::{try_get, wait};
use std::fs;
use std::net::SocketAddr;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn push_that_would_isolate_a_node_is_refused() {
    let mut fleet = Fleet::start(&["-W"]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");
    fs::write(fleet.path("other"), "a secret that no peer has").unwrap();
    let last = layout::last();
    let moved = two.replace(&fleet.link(last).to_string(), &fleet.spare[last].to_string());
    let own = format!(" virtual-ip {} interface lo\n", fleet.link(0).ip());
    let groups = " spread on\n virtual-ip 192.0.2.8 bind-only\n virtual-ip 192.0.2.9 bind-only\n";
    let assert_refused = |fleet: &Fleet, text: &str, reason: &str| {
        let (code, output) = fleet.push(0, &text.replace("nbthread 1", "nbthread 2"), "--watch 1");
        assert!(code == 1 && output.contains(reason) && output.contains("Nothing was changed"), "{output}");
    };

    assert_refused(
        &fleet,
        &two.replace("$NODE\"\n secret-file", "$NODE.new\"\n secret-file"),
        "changes 'data-dir'",
    );
    assert_refused(&fleet, &two.replace("$PLACE/secret", "$PLACE/other"), "changes the credentials");
    assert_refused(&fleet, &(two.clone() + groups), "changes the first VIP group");
    assert_refused(&fleet, &(two.clone() + &own), "rejected the file");
    assert_refused(&fleet, &moved, "changes this node's address");
    fleet.kill_all(last);
    assert_refused(&fleet, &moved, "cannot change the address of node");
    fleet.assert_runs("two", &two);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_that_a_version_cuts_off_restores_the_previous_one() {
    let fleet = Fleet::start(&["-W"]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");
    let (code, output) = fleet.push(0, &(fleet.config("three", "") + " bind \"$MORE\"\n"), "--watch 5");
    assert!(code == 1 && output.contains("Rolled back version 2"), "{output}\n{}", fleet.all_logs());
    fleet.assert_runs("two", &two);
    for index in members() {
        fleet.wait_for_status(index, "quorum: yes");
    }
    let is_restoration = |line: &str| {
        line.contains("restoring the files from before the pushed") && line.ends_with("[push version=2]")
    };
    assert!(fleet.all_logs().lines().any(is_restoration));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_that_crashes_while_it_is_cut_off_restores_the_previous_version_too() {
    let mut fleet = Fleet::start(&["-W"]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");
    let file = fleet.path("three");
    let socket = fleet.socket(0);
    std::fs::write(&file, fleet.config("three", "") + " bind \"$MORE\"\n").unwrap();
    let mut push = std::process::Command::new(crate::lb());
    let mut push =
        push.args(["cluster", "push", "--watch", "5", "--socket"]).arg(socket).arg(file).spawn().unwrap();
    let has_moved = |index: &usize| std::net::TcpStream::connect(fleet.spare[*index]).is_ok();
    let moved = fleet.wait_for_node("a node with the new port", || members().find(has_moved));
    fleet.kill_all(moved);
    fleet.start_node(moved);
    push.wait().unwrap();
    fleet.assert_runs("two", &two);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn cluster_port_cannot_move_without_a_trial() {
    let fleet = Fleet::start(&[]);
    fleet.push_ok(0, &fleet.config("two", ""), "--watch 1");
    let (code, output) = fleet.push(0, &(fleet.config("three", "") + " bind \"$MORE\"\n"), "--watch 1");
    assert!(code == 1 && output.contains("changes 'bind' in the 'cluster' section"), "{output}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn witness_follows_a_new_vip_group_or_rejects_it() {
    let network = Network::reserve().unwrap();
    let [first, second, witness] =
        [1, 2, 3].map(|number| Machine::new(&format!("lb{number}"), network.host(number), None));
    let vips = [100, 101, 102].map(|host| SocketAddr::new(network.host(host), 8080));
    let frontend = format!("listen web\n bind {},{}\n", vips[0], vips[1]);
    first.configure(&(frontend + " http-request return status 200 content-type text/plain string hidden\n"));
    first.init(&format!("--vip {} --vip {} --set 'spread on'", vips[0].ip(), vips[1].ip()));
    second.join(&first);
    witness.run(&witness.join_command(&first.invite("lb3 --witness")));
    first.wait_for("lb cluster status", 0, "OK");

    // The witness also undoes a version that is rolled back, and then follows the next one.
    first.run("sed s/hidden/abandoned/ haproxy.cfg > abandoned.cfg");
    first.run("lb cluster push --watch 600 --rollback-on none abandoned.cfg > push.txt 2>&1 &");
    witness.wait_for("cat data/config.mark", 0, "\"done\":true");
    first.run("lb cluster rollback");
    first.wait_for("cat push.txt", 0, "All nodes run their previous configuration.");

    let old = fs::read_to_string(first.path("haproxy.cfg")).unwrap();
    let new = old.replace("listen web\n", &format!("listen web\n bind {}\n", vips[2]));
    fs::write(first.path("new.cfg"), format!("{new}    virtual-ip {} bind-only\n", vips[2].ip())).unwrap();
    first.run("lb cluster push --watch 1 new.cfg");
    wait::until("the new VIP", || try_get(vips[2], TIMEOUT).as_deref() == Some("hidden"));
    let section = fs::read_to_string(witness.path("haproxy.cfg")).unwrap();
    assert!(section.contains(&vips[2].ip().to_string()) && !section.contains("hidden"), "{section}");

    witness.crash();
    fs::write(witness.path("haproxy.cfg"), section.replace("shared-config restricted", "shared-config off"))
        .unwrap();
    witness.start();
    first.wait_for("lb cluster status", 0, "OK");
    first.expect("lb cluster rollback --watch 1", 1, "this witness accepts no pushes");
    first.run("sed -i s/hidden/other/ new.cfg; lb cluster push --watch 1 new.cfg");
}
