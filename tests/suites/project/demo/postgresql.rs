//! `./examples/run --postgres`: routing of writes between a PostgreSQL primary and its standby.

use crate::project::demo::fixture::{Demo, proxies};
use crate::project::demo::notes;
use lb_harness::{skip, wait};
use std::path::Path;

/// Kills the primary database, waits for the standby to take over, and repeats with the roles swapped.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn nothing_acknowledged_is_lost_when_the_primary_is_killed() {
    if !Path::new("/usr/lib/postgresql").is_dir() {
        skip::missing_tool("not installed: postgres (apt-get install postgresql)");
        return;
    }

    for proxy in proxies() {
        let demo = Demo::start_with(&proxy, &["--postgres"]);
        let site = demo.address("SITE");
        let mut written = Vec::new();
        for (primary, standby) in [("db1", "db2"), ("db2", "db1")] {
            // Wait until the standby has caught up with the primary. Only then is it UP in the `reads`
            // backend.
            let ready = || demo.is_server_up("db", primary) && demo.is_server_up("reads", standby);
            wait::until("the standby catches up", ready);
            assert!(!demo.is_server_up("db", standby), "a standby rejects writes");

            let writers = notes::Writers::start(site);
            wait::until("writes succeed", || writers.acknowledged() >= 50);
            demo.control("--kill", primary);
            wait::until("the standby is promoted", || demo.is_server_up("db", standby));
            let before = writers.acknowledged();
            wait::until("writes resume", || writers.acknowledged() >= before + 50);

            let ended = writers.end();
            // Ignore connection errors, because the VIP may move during this test. PostgreSQL and lb share
            // a disk, so PostgreSQL's fsyncs can stall lb's Raft log and cause a failover.
            let is_answer = |wrong: &&String| !wrong.starts_with("Err(");
            assert_eq!(ended.unexpected.iter().filter(is_answer).collect::<Vec<_>>(), [""; 0]);
            written.extend(ended.acknowledged);
            wait::until("the API recovers", || notes::api_works(site));
            notes::assert_all_present(site, &written);
        }
        notes::assert_backup_restores(&demo, &written);
    }
}
