//! Replicated runtime API commands, each sent to every node in turn as existing HAProxy tools do.

use crate::cluster::replication::trio::{Trio, socket_command};
use crate::support::cluster::layout::{self, members};
use lb_harness::wait;

/// Sends a command to every running node and asserts that each responds with `expected`.
fn send_to_all(trio: &Trio, line: &str, expected: &str) {
    for index in trio.running() {
        assert_eq!(trio.command(index, line), expected, "{line}, node {index}\n{}", trio.stderr(index));
    }
}

fn assert_same_state(trio: &Trio) {
    let first = trio.state(0);
    for index in trio.running() {
        assert_eq!(trio.state(index), first, "node {index}");
    }
}

#[test]
fn commands_replicate_to_all_nodes_and_are_idempotent() {
    let mut trio = Trio::start();
    let map = trio.map();
    for (line, expected) in [
        ("set weight b/s1 7", "\n"),
        ("get weight b/s1", "7 (initial 1)\n\n"),
        ("set server b/s1 state drain", "\n"),
        ("disable server b/s2", "\n"),
        ("set maxconn server b/s1 9", "\n"),
        ("set maxconn frontend other 5", "\n"),
        ("disable frontend other", "\n"),
        ("enable frontend other", "\n"),
        ("unpublish backend b", "Backend unpublished.\n\n"),
        ("publish backend b", "Backend published.\n\n"),
        ("add map MAP k v", "\n"),
        ("set map MAP k topsecret", "\n"),
        ("del map MAP b", "\n"),
        ("del map MAP never", "Key not found.\n\n"),
        ("set map MAP never v", "entry not found.\n\n"),
        ("add server b/n 127.0.0.1:9 weight 3", "New server registered.\n\n"),
        ("add server b/n 127.0.0.1:8", "Already exists a server with the same name in backend.\n\n"),
        ("get weight b/n", "3 (initial 3)\n\n"),
        ("del server b/n", "Server deleted.\n\n"),
        ("add server b/p 127.0.0.1:9", "New server registered.\n\n"),
        ("enable server b/p", "\n"),
        ("purge server b/p", "Server deleted.\n\n"),
        ("wait 10s srv-unknown b/p", "Done.\n\n"),
        ("del server b/never", "No such server.\n\n"),
        ("add server b/kept 127.0.0.1:9 weight 4", "New server registered.\n\n"),
        ("enable server b/kept", "\n"),
        ("del server b/s2", "Server deleted.\n\n"),
        ("set server b/nowhere weight 1", "No such server.\n\n"),
        ("commit map @9 MAP", "Version number out of range.\n\n"),
    ] {
        let line = line.replace("MAP", &map);
        send_to_all(&trio, &line, expected);
    }

    // Send the same command to two nodes. The first reports the address change; the second has already
    // received it by replication and reports that nothing changed.
    for (index, expected) in
        ["IP changed from '127.0.0.3' to '127.0.0.9' by 'stats socket command'", "nothing changed"]
            .iter()
            .enumerate()
    {
        assert_eq!(trio.command(index, "set server b/s3 addr 127.0.0.9"), format!("{expected}\n\n"));
    }

    // A client may run `prepare map` on one node, then fill and commit the new map version on every node.
    assert_eq!(trio.command(1, &format!("prepare map {map}")), "New version created: 1\n\n");
    send_to_all(&trio, &format!("add map @1 {map} x 1"), "\n");
    send_to_all(&trio, &format!("commit map @1 {map}"), "\n");
    assert_eq!(trio.command(layout::last(), &format!("prepare map {map}")), "New version created: 2\n\n");
    assert_same_state(&trio);
    assert!(trio.state(0).starts_with("x 1\n"), "{}", trio.state(0));

    // Refer to a map entry by its ID, which is valid only on the node that reported it.
    let shown = trio.command(layout::last(), &format!("show map {map}"));
    let id = shown.split(' ').next().unwrap();
    assert_eq!(trio.command(layout::last(), &format!("set map {map} #{id} 2")), "\n");
    assert_same_state(&trio);
    assert!(trio.state(0).starts_with("x 2\n"), "{}", trio.state(0));

    // A command prefixed with `@local` changes only one node. Without the prefix, any socket changes all.
    assert_eq!(trio.command(0, "@local set weight b/s1 3"), "\n");
    assert_eq!(trio.command(0, "get weight b/s1"), "3 (initial 1)\n\n");
    assert_eq!(trio.command(1, "get weight b/s1"), "7 (initial 1)\n\n");
    assert_eq!(socket_command(&trio.plain_socket(1), "set weight b/s1 2").unwrap(), "\n");
    assert_eq!(trio.command(0, "get weight b/s1"), "2 (initial 1)\n\n");
    send_to_all(&trio, "set weight b/s1 7", "\n");

    let events = trio.command(layout::last(), "show cluster events");
    let event = "weight of b/s1 is 7 (requested by: lb1, ";
    let socket = format!("{}, uid ", trio.socket(0).display());
    assert!(events.contains(event) && events.contains(&socket), "{event}{socket}\n{events}");
    assert!(!events.contains("topsecret"), "{events}");

    // The state survives a restart of all nodes at once.
    let before = trio.state(0);
    for index in members() {
        trio.kill(index);
    }
    for index in members() {
        trio.start_node(index);
    }
    trio.settle();
    assert_same_state(&trio);
    assert_eq!(trio.state(0), before);

    // Changes made through the runtime API survive a reload. After one node's configuration is edited,
    // `show cluster config` must report that the nodes differ.
    trio.reload(0);
    assert_same_state(&trio);
    assert_eq!(trio.state(0), before);
    trio.set_backend_lines(0, " server s4 127.0.0.4:4\n");
    trio.reload(0);
    assert_eq!(trio.command(0, "get weight b/s1"), "7 (initial 1)\n\n");
    let shows = |text: &str| {
        let shown = || members().all(|index| trio.command(index, "show cluster config").contains(text));
        wait::until(text, shown);
    };
    shows("differs backend b\n");
    trio.wait_for_output(1, "show cluster status", "lb1 differs from lb2 in backend b");
    let json = trio.command(1, "show cluster config json");
    assert!(json.contains(r#"{"node":"lb1","section":"backend b","how":"differs"}"#), "{json}");

    for index in members().skip(1) {
        trio.set_backend_lines(index, " server s4 127.0.0.4:4\n");
    }
    for index in members().skip(1) {
        trio.reload(index);
    }
    let shown =
        || members().all(|index| trio.command(index, "show cluster config").contains("\nalike: yes\n"));
    wait::until("equal configurations", shown);
    assert_same_state(&trio);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn without_quorum_writes_fail_and_reads_are_marked_stale() {
    let mut trio = Trio::start();
    let last = trio.leader();
    let others: Vec<_> = members().filter(|index| *index != last).collect();
    for index in &others {
        trio.kill(*index);
    }
    trio.wait_for_status(last, "quorum: no");
    let refused = || trio.command(last, "set weight b/s1 9").starts_with("Not committed: no quorum");
    wait::until("a refusal for lack of a quorum", refused);
    // TLS files bypass the log, but the holder could not receive them either.
    assert!(trio.command(last, "new ssl crl-file extra.crl").starts_with("Not committed"));
    assert!(!trio.command(last, "show ssl crl-file").contains("extra.crl"));
    for command in ["set rate-limit ssl-sessions global 33", "set dynamic-cookie-key backend b other"] {
        let response = trio.command(last, command);
        assert!(response.starts_with("Not committed"), "{command}: {response}");
    }
    assert!(trio.command(last, "show info").contains("SslRateLimit: 0\n"));
    let read = trio.command(last, "get weight b/s1");
    assert!(read.starts_with("1 (initial 1)\n# this output may be stale: "), "{read}");
    assert!(!trio.command(last, "show stat").contains("may be stale"));
    assert_eq!(trio.command(last, "@local set weight b/s1 8"), "\n");
    trio.start_node(others[0]);
    trio.settle();
    assert_eq!(trio.command(others[0], "get weight b/s1"), "1 (initial 1)\n\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn renamed_server_is_replicated_and_survives_restarts() {
    let mut trio = Trio::start();
    assert_eq!(trio.command(0, "set weight b/s2 7"), "\n");
    assert_eq!(trio.command(0, "disable server b/s2"), "\n");
    assert_eq!(trio.command(0, "set server b/s2 name first"), "Server name updated.\n\n");
    assert_eq!(trio.command(1, "set server b/first name second"), "Server name updated.\n\n");
    let assert_renamed = |trio: &Trio| {
        send_to_all(trio, "get weight b/second", "7 (initial 1)\n\n");
        send_to_all(trio, "get weight b/s2", "No such server.\n\n");
        send_to_all(trio, "get weight b/first", "No such server.\n\n");
    };
    assert_renamed(&trio);
    trio.reload(0);
    assert_renamed(&trio);

    for index in members() {
        trio.kill(index);
    }
    for index in members() {
        trio.start_node(index);
    }
    trio.settle();
    assert_renamed(&trio);
}
