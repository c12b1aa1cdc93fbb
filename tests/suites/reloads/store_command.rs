//! `lb cluster store` beside trials, scripts and stale checkouts.

use crate::support::client::Tls;
use crate::support::machine::Machine;
use crate::support::pki::Ca;
use lb_harness::host::Need;
use lb_harness::loopback::Network;
use lb_harness::skip;
use std::fs;
use std::net::SocketAddr;
use std::process::{Child, Stdio};

const PUSH: &str = "lb cluster push --watch 1 --rollback-on none checkout/haproxy.cfg";
const ROLLBACK: &str = "lb cluster rollback --watch 1 --rollback-on none";
const BAN: &str = "echo 192.0.2.9 >> banned.lst; lb cluster store banned.lst";

const CONFIG: &str = "global
    shared-config restricted
    stats socket unix@admin.sock level admin cluster-write
    tune.lua.bool-sample-conversion normal
    lua-load script.lua
frontend site
    bind unix@site.sock
    http-request deny if { src -f banned.lst }
    http-request deny if { src -f read.lst }
backend app
    server one unix@absent.sock
";

/// Counts the uses of a command in a task, and reports a map's value and a file's first line.
const SCRIPT: &str = r#"
local roles = Map.new("roles.map", Map._str)
local line = io.open("read.lst"):read()
local requests, responses = core.queue(), core.queue()

core.register_task(function()
    for count = 1, 100 do
        requests:pop_wait()
        core.backends.app.servers.one:set_weight(count)
        responses:push(count)
    end
end)

core.register_cli({ "visit" }, "visit", function(applet)
    requests:push(true)
    applet:send(string.format("visit %d by %s after %s\n", responses:pop_wait(), roles:lookup("ann"), line))
end)
"#;

fn start() -> Machine {
    start_with(CONFIG, SCRIPT)
}

fn start_with(config: &str, script: &str) -> Machine {
    let node = Machine::new("lb1", Network::reserve().unwrap().host(1), None);
    node.configure(config);
    fs::write(node.path("script.lua"), script).unwrap();
    node.run("echo 192.0.2.1 | tee banned.lst > read.lst; echo ann guest > roles.map");
    node.run("mkdir checkout; cp haproxy.cfg banned.lst checkout");
    node.start();
    // Unlike a push, a store waits until the new process accepts changes.
    node.expect("echo bob guest >> roles.map; lb cluster store roles.map", 0, "Version 1 ");
    node
}

/// Starts a node that serves `site.pem`, a certificate for shop.test.
fn start_with_certificate() -> Machine {
    let node = Machine::new("lb1", Network::reserve().unwrap().host(1), None);
    let ca = Ca::new(&node.path(""), "ca.pem");
    fs::rename(ca.issue("shop.test", 2), node.path("site.pem")).unwrap();
    node.configure(
        &CONFIG.replace("lua-load script.lua", "").replace("site.sock", "site.sock ssl crt site.pem"),
    );
    node.run("touch banned.lst read.lst");
    node.start();
    node
}

fn spawn(node: &Machine, line: &str) -> Child {
    node.shell(line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn scripts_keep_running_unless_they_have_read_the_stored_file() {
    let node = start();
    node.expect("lb ctl visit", 0, "visit 1 by guest after 192.0.2.1");

    node.run("echo ann admin > roles.map; lb cluster store roles.map");
    node.expect("lb ctl visit", 0, "visit 2 by admin after 192.0.2.1");
    node.expect("lb ctl get weight app/one", 0, "2 (initial 1)");
    node.run("lb ctl set map roles.map ann owner");
    node.expect("lb ctl visit", 0, "visit 3 by owner");

    node.run("echo 192.0.2.2 > read.lst; lb cluster store read.lst");
    node.expect("lb ctl visit", 0, "visit 1 by owner after 192.0.2.2");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_store_that_makes_a_script_need_privileges_activates_no_other_edit() {
    if !skip::unless(&[Need::Root]) {
        return;
    }

    let config = format!("global\n user nobody\n chroot jail\n{CONFIG}");
    // A confined worker cannot reload a script that opens a file for writing while it loads.
    let script = format!("{SCRIPT}if line == '192.0.2.2' then io.open('written', 'w') end\n");
    let node = start_with(&config, &script);
    node.run("sed -i 's/absent.sock/absent.sock weight 7/' haproxy.cfg; echo 192.0.2.2 > upload");

    let refusal = "Storing the file needs a new worker, because a Lua script needs privileges";
    node.expect("lb cluster store read.lst upload", 1, refusal);
    node.expect("lb ctl get weight app/one", 0, "1 (initial 1)");
    assert_eq!(node.run("cat read.lst"), "192.0.2.1\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_restricted_push_sends_a_map_that_only_a_script_loads() {
    let node = start();
    node.run("echo ann nobody > checkout/roles.map");
    node.run(&format!("{PUSH} --prune"));
    node.expect("lb ctl visit", 0, "by nobody");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_store_waits_for_a_trial_and_outlasts_its_rollback() {
    let node = start();
    let lookup = "lb ctl get acl banned.lst 192.0.2.9";
    node.run("echo 192.0.2.2 >> checkout/banned.lst");
    let mut push = spawn(&node, &PUSH.replace("watch 1", "watch 3600"));
    node.wait_for("lb ctl get acl banned.lst 192.0.2.2", 0, "match=yes");

    let mut store = spawn(&node, BAN);
    node.wait_for("cat banned.lst", 0, "192.0.2.9");
    let mut next_push = spawn(&node, "lb cluster push --watch 1 haproxy.cfg");
    node.expect(lookup, 0, "match=no");
    assert!(store.try_wait().unwrap().is_none());

    node.expect("lb cluster rollback", 0, "Version 2 was rolled back");
    assert_eq!(push.wait().unwrap().code(), Some(1));
    assert!(store.wait().unwrap().success());
    assert!(next_push.wait().unwrap().success());
    node.expect(lookup, 0, "match=yes");
    assert_eq!(node.run("cat banned.lst"), "192.0.2.1\n192.0.2.9\n");

    node.run("echo 192.0.2.1 > banned.lst; lb cluster store banned.lst");
    node.expect(lookup, 0, "match=no");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_waits_for_the_trial_of_a_store() {
    let node = start();
    node.run("echo 192.0.2.2 >> checkout/banned.lst");
    let mut store = spawn(&node, &format!("{BAN} --watch 5"));
    node.wait_for("lb ctl get acl banned.lst 192.0.2.9", 0, "match=yes");

    node.expect(PUSH, 0, "Version 3 runs.");
    assert!(store.wait().unwrap().success());
    assert_eq!(node.run("sort banned.lst"), "192.0.2.1\n192.0.2.2\n192.0.2.9\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_log_gets_the_progress_and_standard_output_only_the_result() {
    let node = start();
    let mut push =
        spawn(&node, &format!("{} > result 2> progress", PUSH.replace("--watch 1", "--watch 600")));
    node.wait_for("cat progress", 0, " s; trying version 2.");
    node.run(ROLLBACK);
    assert_eq!(push.wait().unwrap().code(), Some(1));
    assert_eq!(node.run("cat result"), "");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn only_another_push_makes_a_checkout_stale() {
    let node = start();
    node.run("echo 192.0.2.3 >> checkout/banned.lst");
    node.expect(PUSH, 0, "Version 2 runs.");
    node.run(BAN);
    node.run("mkdir clone; cp checkout/* clone; echo 192.0.2.2 >> clone/banned.lst");
    node.expect(&format!("{} --base 2", PUSH.replace("checkout", "clone")), 0, "Version 4 runs.");

    for options in ["", "--base 2", "--base 3 --dry-run"] {
        let refusal = node.expect(&format!("{PUSH} {options}"), 1, "your copy lacks another push:");
        assert!(refusal.contains("  banned.lst: changed in version 4 by "), "{refusal}");
    }
    node.expect(&format!("{PUSH} --base 5"), 1, "Nothing was changed: the history has no version 5");
    node.expect("lb ctl get acl banned.lst 192.0.2.2", 0, "match=yes");

    node.expect(&format!("{PUSH} --base 4"), 0, "banned.lst: 0 entries added, 1 removed, 0 changed.");
    assert_eq!(node.run("sort banned.lst"), "192.0.2.1\n192.0.2.3\n192.0.2.9\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_copy_of_the_installed_directory_does_not_repeat_the_stores_that_it_contains() {
    let node = start();
    let store = "lb cluster store --watch 1 --rollback-on none banned.lst";
    node.run(&format!("echo 192.0.2.9 > banned.lst; {store}; cp -r .lb banned.lst checkout"));
    node.run(&format!("echo 192.0.2.1 > banned.lst; {store}"));

    node.run("echo 192.0.2.2 >> checkout/banned.lst");
    node.expect(PUSH, 0, "banned.lst: 1 entry added, 0 removed, 0 changed.");
    assert_eq!(node.run("sort banned.lst"), "192.0.2.1\n192.0.2.2\n");
    node.run("echo 192.0.2.9 > checkout/banned.lst");
    node.expect(PUSH, 0, "banned.lst: 0 entries added, 1 removed, 0 changed.");
    assert_eq!(node.run("cat banned.lst"), "192.0.2.1\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_rollback_after_a_store_needs_a_version() {
    let node = start();
    node.run("echo 192.0.2.2 >> checkout/banned.lst");
    node.run(PUSH);
    node.run(BAN);

    let refusal = node.expect(ROLLBACK, 1, "Nothing was changed: the last version, 3, is a store.");
    assert!(refusal.contains("lb cluster rollback --only 3"), "{refusal}");
    assert!(refusal.contains("lb cluster rollback 1"), "{refusal}");
    node.expect(&format!("{ROLLBACK} 2"), 1, "Nothing was changed: no push has followed version 2.");
    assert_eq!(node.run("sort banned.lst"), "192.0.2.1\n192.0.2.2\n192.0.2.9\n");

    node.expect(&format!("{ROLLBACK} 1"), 0, "It undoes version 2.");
    assert_eq!(node.run("sort banned.lst"), "192.0.2.1\n192.0.2.9\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_forced_rollback_saves_the_stored_file_that_it_deletes() {
    let node = start();
    node.run("echo 192.0.2.2 > checkout/added.lst; sed -i s/read.lst/added.lst/ checkout/haproxy.cfg");
    node.run(PUSH);
    node.run("echo 192.0.2.3 >> added.lst; lb cluster store --watch 1 --rollback-on none added.lst");

    node.expect(&format!("{ROLLBACK} --force 1"), 0, "discarded changes to added.lst; the file was saved as");
    assert_eq!(node.run("cat .*.state/config.history/replaced/added.lst.*"), "192.0.2.2\n192.0.2.3\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_history_names_the_file_of_a_store_whose_ban_was_in_force() {
    let node = start();
    node.run("lb ctl add acl banned.lst 192.0.2.9");
    node.expect(&format!("{BAN} --watch 1 --rollback-on none -m Scraper"), 0, "Version 3 runs.");
    node.expect("lb cluster history", 0, "store of banned.lst: Scraper");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_rollback_of_one_store_keeps_the_later_changes() {
    let node = start();
    node.expect(BAN, 0, "Version 2 ");
    node.run("echo 192.0.2.2 >> checkout/banned.lst");
    node.run(PUSH);
    node.run("echo 192.0.2.3 >> banned.lst; lb cluster store banned.lst");

    node.expect(&format!("{ROLLBACK} --only 2"), 0, "It undoes version 2.");
    node.expect("lb ctl get acl banned.lst 192.0.2.9", 0, "match=no");
    assert_eq!(node.run("sort banned.lst"), "192.0.2.1\n192.0.2.2\n192.0.2.3\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_store_reaches_the_named_node_from_the_directory_of_another() {
    let here = start();
    let there = start();
    there.run("echo 192.0.2.9 >> banned.lst");
    let config = there.path("haproxy.cfg");
    let list = there.path("banned.lst");
    let store = format!("lb cluster store -f {} banned.lst {}", config.display(), list.display());
    here.run(&store);
    there.expect("lb ctl get acl banned.lst 192.0.2.9", 0, "match=yes");

    there.crash();
    there.wait_for("lb ctl show info", 2, "Is lb running");
    here.expect(&store, 1, "Is lb running");
    here.expect("lb ctl get acl banned.lst 192.0.2.9", 0, "match=no");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_reload_names_and_saves_the_list_whose_commands_it_ends() {
    let reload = "lb ctl --raw --socket ./master.sock reload";
    let node = Machine::new("lb1", Network::reserve().unwrap().host(1), None);
    let with_map = "http-request deny if { path,map(roles.map) banned }\nbackend app";
    node.configure(&CONFIG.replace("lua-load script.lua", "").replace("backend app", with_map));
    node.run(
        "touch banned.lst read.lst; echo ann guest > roles.map; lb -W -D -S unix@master.sock -f haproxy.cfg",
    );
    node.wait_for("lb ctl set map roles.map ann owner", 0, "");
    node.run("lb ctl add acl read.lst 192.0.2.8");

    node.run("echo ann user > roles.map; echo 192.0.2.9 > read.lst");
    let reply = node.expect(reload, 0, "Discarded runtime changes to roles.map.");
    assert!(reply.contains("still override the file for the entries of 'read.lst'"), "{reply}");
    let copies = "cat .haproxy.cfg.state/config.history/replaced/roles.map.*";
    node.wait_for(copies, 0, "ann owner\n");

    // Another number of threads needs a new worker.
    node.run("lb ctl set map roles.map ann admin; echo ann guest > roles.map");
    node.run("sed -i 's/nbthread 1/nbthread 2/' haproxy.cfg");
    let reply = node.expect(reload, 0, "Discarded runtime changes to roles.map.");
    assert!(!reply.contains("in place"), "{reply}");
    node.wait_for(copies, 0, "ann admin\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_rollback_names_the_command_that_it_ends_and_revives_none() {
    let ended = "runtime edits of roles.map end; they were saved as";
    let node = start();
    node.run("lb ctl set map roles.map ann owner; echo ann user > checkout/roles.map");
    node.expect(PUSH, 0, ended);
    node.expect("lb ctl visit", 0, "by user");

    node.run("lb ctl set map roles.map ann admin");
    node.expect(ROLLBACK, 0, ended);
    node.expect("lb ctl visit", 0, "by guest");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_certificate_that_loses_a_name_needs_force() {
    let network = Network::reserve().unwrap();
    let node = Machine::new("lb1", network.host(1), None);
    let ca = Ca::new(&node.path(""), "ca.pem");
    fs::rename(ca.issue("old.test", 2), node.path("site.pem")).unwrap();
    ca.issue("shop.test", 3);
    ca.issue("blog.test", 4);
    node.configure(&format!(
        "global
             shared-config restricted
             stats socket unix@admin.sock level admin cluster-write
         frontend site
             bind {}:8443 ssl crt site.pem\n",
        node.address
    ));
    node.run("mkdir checkout; cp haproxy.cfg checkout");
    node.start();
    let request = |host: &str| {
        let address = SocketAddr::new(node.address, 8443);
        Tls::new(None).handshake(address, |ssl| ssl.set_hostname(host).unwrap()).unwrap();
    };

    // Only a push may drop a name that no client has requested.
    request("other.test");
    node.expect("lb cluster store site.pem shop.test.pem", 1, "clients of old.test would reject");
    node.wait_for(PUSH, 0, "Version");
    node.expect(&format!("cp shop.test.pem checkout/site.pem; {PUSH}"), 0, "Version");

    // A request counts after a renewal by a push, which reloads, and after one by a command.
    request("SHOP.test");
    ca.issue("shop.test", 5);
    node.run(&format!("cp shop.test.pem checkout/site.pem; {PUSH}"));
    ca.issue("shop.test", 6);
    node.run("lb ctl --payload shop.test.pem set ssl cert site.pem; lb ctl commit ssl cert site.pem");
    node.expect(
        &format!("cp blog.test.pem checkout/site.pem; {PUSH}"),
        1,
        "clients of shop.test would reject",
    );
    node.expect("lb ctl show ssl cert site.pem", 0, "DNS:shop.test");
    node.run("lb cluster store --force site.pem blog.test.pem");
    node.expect("lb ctl show ssl cert site.pem", 0, "DNS:blog.test");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn content_of_the_wrong_kind_is_refused_with_its_cause() {
    let node = start_with_certificate();
    let certificate = openssl::x509::X509::from_pem(&fs::read(node.path("site.pem")).unwrap()).unwrap();
    fs::write(node.path("site.der"), certificate.to_der().unwrap()).unwrap();
    node.expect("lb cluster store site.pem site.der", 1, "site.pem is not in PEM format");
    node.expect("lb cluster store site.pem site.der site.pem", 1, "site.der is not in PEM format");
    node.expect("lb cluster store banned.lst site.pem", 1, "banned.lst is a list or map");
}
