//! `./examples/run --postgres`: routing of writes between a PostgreSQL primary and its standby.

use crate::project::demo::fixture::{Demo, TIMEOUT, proxies};
use crate::project::demo::notes;
use lb_harness::{eventually, skip};
use std::path::Path;

/// Kills the primary database, waits for the standby to take over, and repeats with the roles swapped.
#[test]
fn nothing_acknowledged_is_lost_when_the_primary_is_killed() {
    if !Path::new("/usr/lib/postgresql").is_dir() {
        return skip::missing_tool("not installed: postgres (apt-get install postgresql)");
    }
    for proxy in proxies() {
        let Some(demo) = Demo::start_with(&proxy, &["--postgres"]) else { return };
        let site = demo.address("SITE");
        let mut written = Vec::new();
        for (primary, standby) in [("db1", "db2"), ("db2", "db1")] {
            // Wait until the standby has caught up with the primary. Only then is it UP in the `reads`
            // backend.
            let ready = || demo.is_server_up("db", primary) && demo.is_server_up("reads", standby);
            assert!(eventually(TIMEOUT, ready), "{}", demo.output());
            assert!(!demo.is_server_up("db", standby), "a standby rejects writes");
            let writers = notes::Writers::start(site);
            assert!(eventually(TIMEOUT, || writers.acknowledged() >= 50));
            demo.control("--kill", primary);
            assert!(eventually(TIMEOUT, || demo.is_server_up("db", standby)), "{}", demo.output());
            let before = writers.acknowledged();
            assert!(eventually(TIMEOUT, || writers.acknowledged() >= before + 50), "{}", demo.output());
            let ended = writers.end();
            // Ignore connection errors, because the VIP may move during this test. PostgreSQL and lb share
            // a disk, so PostgreSQL's fsyncs can stall lb's Raft log and cause a failover.
            let is_answer = |wrong: &&String| !wrong.starts_with("Err(");
            assert_eq!(ended.unexpected.iter().filter(is_answer).collect::<Vec<_>>(), [""; 0]);
            written.extend(ended.acknowledged);
            notes::wait_for_recovery(site);
            notes::assert_all_present(site, &written);
        }
        notes::assert_backup_restores(&demo, &written);
    }
}
