//! Stored commands and `@local` changes across reloads.

use crate::cluster::replication::trio::Trio;
use crate::support::client::get;
use lb_harness::{OkServer, wait};

#[test]
#[ignore = "runs with ./tests/run --all"]
fn reload_replays_nothing_on_live_servers_and_local_changes_are_reported() {
    // A change of `node` needs a new worker.
    let line = |weight: u32, node: &str| {
        format!(" server s4 127.0.0.1:4 weight {weight}\nglobal\n master-worker\n node {node}\n")
    };
    let mut trio = Trio::start_with(|_| line(0, "a"));
    let origin = OkServer::start().unwrap();
    for command in [
        "set server b/s1 state ready",
        "set server b/s1 state maint",
        "disable server b/s2",
        "del server b/s2",
        "set server b/s3 state ready",
        "@local set server b/s3 state maint",
        "set server b/s4 state drain",
        "set weight b/s4 7",
        &format!("add server b/added {}", origin.address()),
        "enable server b/added",
        "@local set weight b/added 5",
    ] {
        trio.command(0, command);
    }
    assert_eq!(get(trio.front(0), "/b", &[]).status, 200);
    let state = trio.state(0);
    let logged = trio.stderr(0).len();

    // The stored weight lasts until the weight is edited.
    for (configured, weight, node) in
        [(0, 7, "a"), (0, 7, "b"), (2, 2, "a"), (0, 0, "b"), (2, 2, "b"), (0, 0, "b")]
    {
        trio.set_backend_lines(0, &line(configured, node));
        trio.reload(0);
        assert_eq!(trio.state(0), state.replace(" 7 4\n", &format!(" {weight} 4\n")));
    }
    assert!(!trio.stderr(0)[logged..].contains("Server b/"), "{}", trio.stderr(0));
    assert!(trio.command(0, "show info").contains("node: b\n"));
    let statistics = trio.command(0, "show stat");
    let added = statistics.lines().find(|row| row.starts_with("b,added,")).unwrap();
    assert_eq!(added.split(',').nth(7), Some("1"));

    let wait_for = |text: &str| trio.wait_for_output(1, "show cluster config", text);
    wait_for("lb1 added @local server b/added weight\nlb1 added @local server b/s3 state\n");
    trio.command(0, "@local set weight b/added 1");
    trio.command(1, "set server b/s3 state maint");
    wait_for("alike: yes");

    // A list differs until each edited key is as on the other nodes, even across a change of the worker.
    let map = trio.map();
    trio.command(0, &format!("@local add map {map} undone 1"));
    trio.command(0, &format!("@local add map {map} spread 1"));
    trio.set_backend_lines(0, &line(0, "a"));
    trio.reload(0);
    let wait_for = |text: &str| trio.wait_for_output(1, "show cluster config", text);
    wait_for("lb1 added @local list ");
    assert_eq!(trio.command(0, &format!("@local del map {map} undone")), "\n");
    trio.command(1, &format!("add map {map} spread 1"));
    wait_for("alike: yes");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn discarded_edits_are_not_reported_as_kept() {
    let trio = Trio::start_with(|_| "global\n master-worker\n".to_owned());
    assert_eq!(trio.command(0, &format!("set map {} a 1", trio.map())), "\n");
    std::fs::write(trio.map(), "a 2\n").unwrap();
    trio.reload(0);
    trio.wait_for_log(0, "Discarded runtime changes");
    assert!(!trio.stderr(0).contains("still override"), "{}", trio.stderr(0));
}

/// Versions up to 0.3 ignore `-u`, so they store the list names that a file without it has.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn stored_acl_edits_keep_their_lists_when_ids_change() {
    let lines = |before: &str, flag: &str| {
        format!(
            "{before} acl one path /same\n acl two path {flag} /same\n acl three path -u 9 /same\n \
             http-request deny deny_status 404 if one\n http-request deny deny_status 410 if two\n \
             http-request deny deny_status 429 if three\n"
        )
    };
    let mut trio = Trio::start_with(|_| lines("", ""));
    for command in ["add acl #2 /b1", "prepare acl #3", "add acl @1 #3 /b2", "add acl #9 /b3"] {
        trio.command(0, command);
    }

    let restart = |trio: &mut Trio, before: &str| {
        trio.set_backend_lines(1, &lines(before, "-u 2"));
        trio.kill(1);
        trio.start_node(1);
        trio.settle();
    };
    restart(&mut trio, " http-request deny if { path -u 0 }\n");
    assert_eq!(trio.command(1, "commit acl @1 #2"), "\n");
    trio.settle();
    for node in trio.running() {
        assert_eq!(
            ["/b1", "/b2", "/b3"].map(|path| get(trio.front(node), path, &[]).status),
            [404, 410, 429]
        );
    }
    restart(&mut trio, " http-request deny if { path /same }\n");
    assert_eq!(get(trio.front(1), "/b3", &[]).status, 429);
}

/// The first configuration spells out what versions up to 0.3 read in the second.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn stored_acl_edits_survive_the_changed_reading_of_lists() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display();
    let lines = |test: &str| {
        format!(
            " http-request set-header a b if {{ {test} }}\n http-request deny deny_status 404 if {{ path /x }}\n \
             http-request deny deny_status 410 if {{ path -M -f {path} }}\n"
        )
    };
    std::fs::write(file.path(), "/key\n").unwrap();
    let mut trio = Trio::start_with(|_| lines("path -- not"));
    assert_eq!(trio.command(0, "add acl #3 /b1"), "\n");
    assert_eq!(trio.command(0, &format!("add acl {path} /b2")), "\n");
    std::fs::write(file.path(), "/key value\n").unwrap();
    trio.set_backend_lines(1, &lines("ssl_fc, not"));
    trio.kill(1);
    trio.start_node(1);
    trio.settle();
    assert_eq!(["/b1", "/b2"].map(|path| get(trio.front(1), path, &[]).status), [404, 410]);
}

/// Each check reserves a descriptor, and so lowers the automatic `maxconn`, as an upgrade may.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn stored_limits_survive_a_change_of_the_automatic_maxconn() {
    let mut trio = Trio::start();
    trio.command(1, "set maxconn global 77");
    trio.command(1, "set maxconn frontend own 66");
    trio.set_backend_lines(1, " server c1 127.0.0.1:4 check\n server c2 127.0.0.1:5 check\n");
    trio.kill(1);
    trio.start_node(1);
    trio.settle();
    assert!(trio.command(1, "show info").contains("\nMaxconn: 77\n"));
    let statistics = trio.command(1, "show stat");
    let frontend = statistics.lines().find(|row| row.starts_with("own,FRONTEND,")).unwrap();
    assert_eq!(frontend.split(',').nth(6), Some("66"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_edited_file_overrides_a_stored_rate_limit_and_variable() {
    let lines = |limit: u32| format!("global\n maxconnrate {limit}\n set-var proc.limit int({limit})\n");
    let assert_limit = |trio: &Trio, index: usize, limit: u32| {
        trio.wait_for_output(index, "show info", &format!("ConnRateLimit: {limit}\n"));
        trio.wait_for_output(index, "get var proc.limit", &format!("value=<{limit}>"));
    };
    let mut trio = Trio::start_with(|_| lines(500));
    trio.command(0, "set rate-limit connections global 900");
    trio.command(0, "experimental-mode on; set var proc.limit int(900)");
    trio.reload(0);
    assert_limit(&trio, 0, 900);

    trio.set_backend_lines(0, &lines(100));
    trio.reload(0);
    assert_limit(&trio, 0, 100);
    assert_limit(&trio, 1, 900);
}

#[test]
fn an_entry_that_another_nodes_edit_brings_back_has_its_place_in_the_file() {
    let trio = Trio::start();
    let map = trio.map();
    let load = |text: &str| {
        std::fs::write(&map, text).unwrap();
        trio.reload(0);
    };
    let has_entries = |node: usize, entries: &str| trio.state(node).starts_with(entries);

    load("a 1\nb 0\n");
    wait::until("the edit", || has_entries(0, "a 1\nb 0\n"));
    assert_eq!(trio.command(1, &format!("del map {map} a")), "\n");
    wait::until("the deletion", || has_entries(0, "b 0\n"));

    // The other nodes have loaded this file at their start.
    load("a 0\nb 0\n");
    for node in trio.running() {
        wait::until("the file's order", || has_entries(node, "a 0\nb 0\n"));
    }
}
