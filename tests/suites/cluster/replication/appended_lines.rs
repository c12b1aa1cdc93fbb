//! Scripts that append a line to a list's file and add the same entry with a command, without a reload.

use crate::cluster::replication::trio::{ALL, Trio};
use crate::support::client::get;
use lb_harness::wait;
use std::fs;
use std::time::Duration;

/// A node reads the file within three seconds of a command, and no command shows that it has.
const REREAD_TIME: Duration = Duration::from_secs(4);

#[test]
#[ignore = "runs with ./tests/run --all"]
fn deleting_an_appended_line_ends_its_grant_on_each_node_that_reloads() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("allowed");
    let name = path.display();
    fs::write(&path, "10.0.0.1\n10.0.0.3\n").unwrap();
    let lines = format!(
        " http-request deny unless {{ req.hdr_ip(client) -f {name} }}
          http-request return
         global
          master-worker\n"
    );
    let mut trio = Trio::start_with(|_| lines.clone());
    let allowed = |trio: &Trio, node: usize| {
        ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
            .map(|client| get(trio.front(node), "/b", &[("client", client)]).status == 200)
    };

    fs::write(&path, "10.0.0.1\n10.0.0.3\n10.0.0.2\n").unwrap();
    assert_eq!(trio.command(0, &format!("add acl {name} 10.0.0.2")), "\n");
    assert_eq!(trio.command(0, &format!("del acl {name} 10.0.0.3")), "\n");
    for node in ALL {
        wait::for_value([true, true, false], || allowed(&trio, node));
    }
    std::thread::sleep(REREAD_TIME);

    // The first node to reload is not the one that has received the commands.
    fs::write(&path, "10.0.0.1\n10.0.0.3\n").unwrap();
    for node in [1, 2, 0] {
        assert_eq!(allowed(&trio, node), [true, true, false], "node {node} before its reload");
        trio.reload(node);
        assert_eq!(allowed(&trio, node), [true, false, false], "node {node} after its reload");
    }

    trio.settle();
    trio.kill(1);
    trio.start_node(1);
    trio.settle();
    assert_eq!(allowed(&trio, 1), [true, false, false], "after a restart");
}
