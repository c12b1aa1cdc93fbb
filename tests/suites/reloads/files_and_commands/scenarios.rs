//! Fixed sequences of pushes, stored files, edits in place and runtime commands.

use super::fleet::{
    Fleet, QUICK, ctl, deploy, push, roll_back, served_serial, store_ban, store_renewal, visit,
};
use crate::support::client::get;
use crate::support::pki::{Ca, self_signed};
use lb_harness::{command, wait};
use std::fs;
use std::net::SocketAddr;

const INTRUDER: &str = "10.1.0.1";
const OTHER_INTRUDER: &str = "10.1.0.2";
const GUEST: &str = "10.2.0.1";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_rollback_undoes_all_of_an_edit_in_place_on_every_node() {
    let fleet = Fleet::start(3);
    let node = &fleet.nodes[0];
    push(node, "");
    node.run("sed -i 's/x-revision 0/x-revision 1/' haproxy.cfg; echo 10.2.0.0/24 >> lists/guests");
    deploy(node, &format!("push {QUICK} haproxy.cfg"));
    fleet.await_served(&[GUEST]);

    roll_back(node, "");
    fleet.await_refused(&[GUEST]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_over_a_hot_fix_needs_force_which_keeps_stored_bans_and_renewals() {
    let fleet = Fleet::start(3);
    let node = &fleet.nodes[0];
    push(node, "");
    store_ban(node, INTRUDER);
    store_renewal(node, 2);
    fleet.await_serial(2);
    node.run("sed -i 's/x-revision 0/x-revision 1/' haproxy.cfg");
    node.run("sed -i 's/x-revision 0/x-revision 2/' checkout/haproxy.cfg");

    let command = format!("lb cluster push {QUICK} checkout/haproxy.cfg");
    let refusal = node.wait_for(&command, 1, "  haproxy.cfg: edited on lb1");
    node.run("grep 'x-revision 1' haproxy.cfg");
    let reply = push(node, "--force");
    assert!(reply.contains("discarded changes to haproxy.cfg; the file was saved as"), "{reply}");
    node.run("grep -r 'x-revision 1' data/config.history/replaced");
    fleet.everywhere("grep 'x-revision 2' haproxy.cfg");

    for name in ["lists/banned", "certs/site.pem"] {
        assert!(!refusal.contains(name), "{refusal}");
        assert!(reply.contains(&format!("Note: {name} differs from your copy")), "{reply}");
    }
    fleet.await_refused(&[INTRUDER]);
    fleet.await_serial(2);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_store_keeps_the_edit_with_which_a_node_was_set_up() {
    let fleet = Fleet::start(3);
    let newest = &fleet.nodes[2];
    fleet.everywhere("sed -i 's/x-revision 0/x-revision 1/' haproxy.cfg");
    fleet.reload();
    newest.run("rm -r data/config.history");
    fleet.restart(newest);

    store_ban(&fleet.nodes[0], INTRUDER);
    fleet.await_refused(&[INTRUDER]);
    fleet.everywhere("grep 'x-revision 1' haproxy.cfg");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_that_needs_a_new_worker_loads_no_unfinished_edit() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let worker = || node.run("lb ctl show info | grep ^Pid:");
    node.run(&format!("echo {GUEST} >> lists/guests; echo 192.0.2. >> lists/banned"));

    // The master itself writes the files only for its first worker.
    for threads in [2, 3] {
        let old_worker = worker();
        node.run(&format!("sed -i 's/nbthread [0-9]/nbthread {threads}/' checkout/haproxy.cfg"));
        push(node, "");
        assert_ne!(worker(), old_worker);
        fleet.await_refused(&[GUEST]);
    }

    node.run("grep -x 192.0.2. lists/banned");
    deploy(node, "store lists/guests");
    fleet.await_served(&[GUEST]);
}

#[test]
fn a_push_does_not_write_a_temporary_grant_into_the_file() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    ctl(node, &format!("add acl lists/guests {GUEST}"));
    node.run("echo 192.0.2.4 >> checkout/lists/guests");
    push(node, "");
    fleet.await_served(&[GUEST]);
    assert_eq!(node.run("cat lists/guests"), "192.0.2.2\n192.0.2.4\n");

    ctl(node, &format!("del acl lists/guests {GUEST}"));
    fleet.restart(node);
    fleet.await_refused(&[GUEST]);
}

#[test]
fn storing_a_ban_keeps_a_ban_by_command() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    push(node, "");
    ctl(node, &format!("add acl lists/banned {INTRUDER}"));
    store_ban(node, OTHER_INTRUDER);
    fleet.await_refused(&[OTHER_INTRUDER, INTRUDER]);
}

#[test]
fn stored_bans_close_connections_and_pushed_rules_empty_the_cache() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let mut connection = visit(node, INTRUDER);
    assert!(connection.is_served(""));
    store_ban(node, INTRUDER);
    wait::until("the connection to close", || !connection.is_served(""));

    let site = SocketAddr::new(node.address, 8081);
    assert_eq!(get(site, "/", &[("cookie", "a=1")]).status, 200);
    wait::for_value(200, || get(site, "/", &[]).status);
    node.run("sed -i 's/#CONDITION/if { status 999 }/' checkout/haproxy.cfg");
    push(node, "");
    assert_eq!(get(site, "/", &[]).status, 403);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_node_that_was_down_receives_stored_files_and_a_rollback_keeps_them() {
    let fleet = Fleet::start(3);
    let node = &fleet.nodes[0];
    let absent = &fleet.nodes[2];
    absent.crash();
    store_ban(node, INTRUDER);
    fs::write(node.path("upload"), self_signed("uploaded.test", 1)).unwrap();
    deploy(node, "store more/1.pem upload");
    node.run(&format!("echo {GUEST} >> checkout/lists/guests"));
    push(node, "");
    fleet.restart(absent);
    fleet.await_served(&[GUEST]);

    roll_back(absent, "");
    fleet.await_refused(&[GUEST, INTRUDER]);
    fleet.everywhere("test -f more/1.pem");
}

/// Changes an ACL list and a map through the first node, and pushes and rolls back through the last.
fn check_commands_and_copies(size: u8) {
    let fleet = Fleet::start(size);
    let first = fleet.nodes.first().unwrap();
    let last = fleet.nodes.last().unwrap();
    let expect = |entries: &str| fleet.await_entries(entries);

    // Storing the same content ends no command.
    ctl(first, "add acl lists/guests 192.0.2.9");
    expect("2 3 admin 9");
    deploy(last, "store lists/guests");
    expect("2 3 admin 9");
    ctl(first, "del acl lists/guests 192.0.2.9");
    expect("2 3 admin");

    // A grant is stored, copied into the checkout and deleted there.
    last.run("echo 192.0.2.8 >> checkout/lists/guests");
    deploy(last, "store lists/guests checkout/lists/guests");
    push(last, "");
    expect("2 3 admin 8");
    last.run("sed -i '$d' checkout/lists/guests");
    push(last, "");
    expect("2 3 admin");

    // A push that changes the lists keeps the commands that no file reflects.
    ctl(first, "del acl lists/guests 192.0.2.2");
    ctl(first, "set map lists/roles 192.0.2.3 user");
    last.run("echo 192.0.2.4 >> checkout/lists/guests; echo 192.0.2.5 new >> checkout/lists/roles");
    push(last, "");
    expect("3 user 4 5 new");

    // A forced push keeps commands too, and so does its rollback.
    first.run("echo 192.0.2.6 >> lists/guests");
    ctl(first, "add acl lists/guests 192.0.2.6");
    ctl(first, "add map lists/roles 192.0.2.7 none");
    last.run("echo 192.0.2.9 >> checkout/lists/guests");
    push(last, "--force");
    last.run("sed -i '$d' checkout/lists/guests");
    expect("3 user 4 5 new 6 7 none 9");
    roll_back(last, "");
    expect("3 user 4 5 new 6 7 none");

    // A push that changes the lists brings back nothing that `commit` or `clear` has removed.
    let prepared = ctl(first, "prepare acl lists/guests");
    let version = prepared.split_whitespace().last().unwrap();
    ctl(first, &format!("add acl @{version} lists/guests 192.0.2.7"));
    ctl(first, &format!("commit acl @{version} lists/guests"));
    ctl(first, "clear map lists/roles");
    expect("7");
    last.run("echo 192.0.2.1 >> checkout/lists/guests; echo 192.0.2.8 new >> checkout/lists/roles");
    push(last, "");
    expect("1 7 8 new");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn commands_and_copies_are_merged_on_one_node() {
    check_commands_and_copies(1);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn commands_and_copies_are_merged_on_three_nodes() {
    check_commands_and_copies(3);
}

#[test]
fn commands_during_a_failed_trial_stay_on_one_node() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    node.run("echo 192.0.2.4 >> checkout/lists/guests");
    node.run(
        "lb cluster push --watch 600 --rollback-on none checkout/haproxy.cfg & \
         while kill -0 $! && ! lb ctl show acl lists/guests | grep -qF 192.0.2.4; do sleep .1; done; \
         lb ctl add acl lists/guests 192.0.2.5; lb ctl del acl lists/guests 192.0.2.2; \
         lb cluster rollback; wait",
    );
    fleet.await_entries("3 admin 5");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_rollback_revives_no_grant_that_began_as_a_command() {
    let fleet = Fleet::start(3);
    let last = &fleet.nodes[2];
    fleet.nodes[0].wait_for("lb ctl add acl lists/guests 192.0.2.8", 0, "");
    fleet.await_entries("2 3 admin 8");
    last.run("echo 192.0.2.8 >> checkout/lists/guests");
    push(last, "");
    last.run("sed -i '$d' checkout/lists/guests");
    push(last, "");
    roll_back(last, "0");
    fleet.await_entries("2 3 admin");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn storing_an_appended_line_keeps_the_commands_of_others() {
    let fleet = Fleet::start(3);
    fleet.nodes[0].wait_for("lb ctl del acl lists/guests 192.0.2.2", 0, "");
    fleet.nodes[1].wait_for("lb ctl add acl lists/guests 192.0.2.4", 0, "");
    fleet.nodes[0].run("echo 192.0.2.5 >> lists/guests");
    fleet.nodes[0].wait_for("lb cluster store lists/guests", 0, "Version");
    fleet.await_entries("3 admin 4 5");

    // Storing an untouched list keeps a line that another node has appended and added.
    fleet.nodes[0].run("echo 192.0.2.6 >> lists/guests");
    ctl(&fleet.nodes[0], "add acl lists/guests 192.0.2.6");
    fleet.await_entries("3 admin 4 5 6");
    fleet.nodes[1].wait_for("lb cluster store lists/guests", 0, "Version");
    fleet.await_entries("3 admin 4 5 6");

    // A deletion reaches the other nodes, although its own has already loaded the file without the line.
    fleet.nodes[1].run("sed -i /192.0.2.5/d lists/guests");
    fleet.reload();
    ctl(&fleet.nodes[1], "del acl lists/guests 192.0.2.5");
    fleet.await_entries("3 admin 4 6");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_keeps_a_command_that_has_followed_an_appended_line() {
    let fleet = Fleet::start(3);
    let [first, second, third] = &fleet.nodes[..] else { panic!("three nodes") };
    first.run("echo 192.0.2.4 >> lists/guests");
    ctl(first, "add acl lists/guests 192.0.2.4");
    // The node reads the file within three seconds of the command, and no command shows that it has.
    std::thread::sleep(std::time::Duration::from_secs(4));
    for node in [second, third] {
        node.run("echo 192.0.2.4 >> lists/guests");
        let reply = command(&node.path("master.sock"), "reload", wait::TIMEOUT).unwrap();
        assert!(reply.contains("Success=1"), "{reply}");
    }
    ctl(second, "del acl lists/guests 192.0.2.4");
    fleet.await_entries("2 3 admin");

    second.run("echo 192.0.2.5 >> lists/guests");
    deploy(second, &format!("push {QUICK} haproxy.cfg"));
    fleet.await_entries("2 3 admin 5");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_node_that_has_missed_two_pushes_keeps_no_edit_that_they_have_undone() {
    let fleet = Fleet::start(3);
    let [node, _, absent] = &fleet.nodes[..] else { panic!("three nodes") };
    push(node, "");
    fleet.everywhere("echo 192.0.2.4 >> lists/guests");
    fleet.reload();
    absent.crash();

    for edit in ["sed -i /192.0.2.4/d lists/guests", "echo 192.0.2.5 >> lists/guests"] {
        node.run(edit);
        deploy(node, &format!("push {QUICK} haproxy.cfg"));
    }
    fleet.restart(absent);
    fleet.await_entries("2 3 admin 5");
}

#[test]
fn a_committed_certificate_lasts_until_its_file_is_edited() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let renewed = String::from_utf8(self_signed("site.test", 2)).unwrap();
    let commit = || {
        let send = |line: &str| command(&node.path("admin.sock"), line, wait::TIMEOUT).unwrap();
        send(&format!("set ssl cert certs/site.pem <<\n{renewed}"));
        assert!(send("commit ssl cert certs/site.pem").contains("Success"));
    };
    let serial_after = |edit: &str| {
        node.run(edit);
        fleet.reload();
        served_serial(node)
    };

    commit();
    assert_eq!(serial_after("true"), 2);
    assert_eq!(serial_after("sed -i 's/nbthread 1/nbthread 2/' haproxy.cfg"), 2, "with a new worker");
    assert_eq!(serial_after("touch certs/site.pem"), 2);
    std::fs::write(node.path("edited.pem"), self_signed("site.test", 3)).unwrap();
    assert_eq!(serial_after("mv edited.pem certs/site.pem"), 3);
    commit();
    assert_eq!(serial_after("sed -i '/shared-config/a reload-state file' haproxy.cfg"), 3);
}

#[test]
fn changes_of_a_crt_list_last_until_their_lines_are_edited() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let send = |line: &str| command(&node.path("admin.sock"), line, wait::TIMEOUT).unwrap();
    let listed_after = |edit: &str| {
        node.run(edit);
        fleet.reload();
        let list = send("show ssl crt-list more");
        ["added.pem", "gone.pem"].map(|name| list.contains(name))
    };
    assert_eq!(listed_after("cp more/0.pem more/gone.pem"), [false, true]);

    let added = String::from_utf8(self_signed("added.test", 2)).unwrap();
    send("new ssl cert more/added.pem");
    send(&format!("set ssl cert more/added.pem <<\n{added}"));
    assert!(send("commit ssl cert more/added.pem").contains("Success"));
    assert!(send("add ssl crt-list more more/added.pem").contains("Success"));
    assert!(send("del ssl crt-list more more/gone.pem").contains("deleted"));
    assert_eq!(listed_after("true"), [true, false]);
    assert_eq!(
        listed_after("sed -i 's/nbthread 1/nbthread 2/' haproxy.cfg"),
        [true, false],
        "with a new worker"
    );
    assert_eq!(listed_after("cp more/0.pem more/other.pem"), [true, false]);

    assert_eq!(listed_after("rm more/gone.pem"), [true, false]);
    assert_eq!(listed_after("cp more/0.pem more/gone.pem"), [true, true]);
    assert_eq!(listed_after("sed -i '/shared-config/a reload-state file' haproxy.cfg"), [false, true]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_reload_names_the_committed_certificate_that_it_discards() {
    for size in [1, 3] {
        let fleet = Fleet::start(size);
        let node = &fleet.nodes[0];
        let send = |socket: &str, line: &str| command(&node.path(socket), line, wait::TIMEOUT).unwrap();
        let is_named =
            || send("master.sock", "reload").contains("Discarded runtime changes to certs/site.pem");
        let renewed = String::from_utf8(self_signed("site.test", 2)).unwrap();
        send("admin.sock", &format!("set ssl cert certs/site.pem <<\n{renewed}"));
        assert!(send("admin.sock", "commit ssl cert certs/site.pem").contains("Success"));

        std::fs::write(node.path("certs/site.pem"), &renewed).unwrap();
        assert!(!is_named(), "the file has the same certificate");

        let other = String::from_utf8(self_signed("site.test", 3)).unwrap();
        send("admin.sock", &format!("set ssl cert certs/site.pem <<\n{other}"));
        assert!(send("admin.sock", "commit ssl cert certs/site.pem").contains("Success"));
        std::fs::write(node.path("certs/site.pem"), self_signed("site.test", 4)).unwrap();
        assert!(is_named(), "{size} nodes");
        assert!(!is_named(), "it is named only once");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn bans_of_several_nodes_outlast_reloads_and_lifted_ones_do_not_return() {
    let fleet = Fleet::start(3);
    let clients = ["10.1.0.1", "10.1.0.2", "10.1.0.3"];
    for (node, client) in fleet.nodes.iter().zip(clients) {
        node.run(&format!("echo {client} >> lists/banned"));
        ctl(node, &format!("add acl lists/banned {client}"));
    }
    fleet.await_refused(&clients);
    fleet.reload();
    fleet.await_refused(&clients);

    let node = &fleet.nodes[0];
    node.run("echo 10.3.0.1 >> checkout/lists/banned");
    push(node, "");
    fleet.await_refused(&["10.3.0.1"]);
    fleet.await_refused(&clients);

    node.run("sed -i /10.1.0.1/d lists/banned");
    ctl(node, "del acl lists/banned 10.1.0.1");
    // The deletion is in force on all nodes, so it counts as a store, and the rollback needs a version.
    roll_back(node, "0");
    fleet.restart(&fleet.nodes[1]);
    fleet.await_served(&["10.3.0.1", "10.1.0.1"]);
    fleet.await_refused(&clients[1..]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_stored_ban_is_in_force_although_the_version_had_it_before() {
    let fleet = Fleet::start(3);
    let node = &fleet.nodes[1];
    let ban = format!("echo {INTRUDER} >> lists/banned");
    node.run(&ban);
    deploy(node, "store lists/banned");

    // A command has lifted the ban.
    ctl(node, &format!("del acl lists/banned {INTRUDER}"));
    fleet.await_served(&[INTRUDER]);
    node.run(&ban);
    deploy(node, "store lists/banned");
    fleet.await_refused(&[INTRUDER]);

    // An edit has lifted it on one node.
    node.run(&format!("sed -i /{INTRUDER}/d lists/banned"));
    fleet.reload();
    node.run(&ban);
    deploy(node, "store lists/banned");
    fleet.await_refused(&[INTRUDER]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_list_keeps_its_stored_bans_while_it_is_out_of_use() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    node.run(&format!("echo {INTRUDER} >> lists/banned"));
    deploy(node, "store lists/banned");
    node.run("sed -i 's|src -f lists/banned|always_false|' checkout/haproxy.cfg");
    push(node, "");
    fleet.await_served(&[INTRUDER]);

    node.run("sed -i 's|always_false|src -f lists/banned|' checkout/haproxy.cfg");
    node.run("echo 10.3.0.1 >> checkout/lists/banned");
    push(node, "");
    fleet.await_refused(&[INTRUDER, "10.3.0.1"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_keeps_a_name_that_clients_request_from_another_node() {
    let fleet = Fleet::start(3);
    let node = &fleet.nodes[0];
    let ca = Ca::new(&node.path(""), "ca.pem");
    let check_out = |name: &str, serial: u8| {
        fs::rename(ca.issue(name, serial), node.path("checkout/certs/site.pem")).unwrap();
    };
    push(node, "");
    check_out("unused.test", 2);
    push(node, "");
    check_out("site.test", 3);
    push(node, "");

    assert_eq!(served_serial(&fleet.nodes[1]), 3);
    check_out("blog.test", 4);
    let command = format!("lb cluster push {QUICK} checkout/haproxy.cfg");
    node.expect(&command, 1, "clients of site.test would reject");
    push(node, "--force");
    fleet.await_serial(4);
}
