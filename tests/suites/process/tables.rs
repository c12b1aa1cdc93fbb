//! Stick table entries survive reloads and are transferred to a new process.

use crate::process::program::{Exit, Sandbox};
use crate::reloads::process::{DEFAULTS, cli, reload_with, start_master};
use lb_harness::{loopback, wait};

fn entry(sandbox: &Sandbox, key: &str) -> String {
    let answer = cli(sandbox, &format!("show table t key {key}"));
    answer
        .lines()
        .nth(1)
        .and_then(|line| line.split_once(" shard=0 "))
        .map_or_else(String::new, |(_, rest)| rest.to_owned())
}

#[test]
fn entries_outlive_reloads() {
    if !crate::process::program::needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let text = |store: &str| {
        format!(
            "global
                 stats socket {} level admin
             {DEFAULTS}
             frontend f
                 bind {}
                 http-request return status 200
             backend t
                 stick-table type string size 100 store {store}\n",
            sandbox.path("cli").display(),
            sandbox.front
        )
    };

    let _running = start_master(&sandbox, &text("gpc0"));
    assert_eq!(cli(&sandbox, "set table t key a data.gpc0 7").trim(), "");
    reload_with(&sandbox, &text("gpc0"));
    assert_eq!(entry(&sandbox, "a"), "gpc0=7");
    reload_with(&sandbox, &text("gpt0,gpc0"));
    assert_eq!(entry(&sandbox, "a"), "gpt0=0 gpc0=7");
}

#[test]
fn entries_are_transferred_to_a_new_process() {
    assert_transferred("string", &["a"]);
}

#[test]
fn both_families_of_an_ip_table_are_transferred_to_a_new_process() {
    if crate::process::program::needs_lb() {
        assert_transferred("ip", &["192.0.2.1", "2001:db8::1", "192.0.2.2", "2001:db8::2"]);
    }
}

/// Checks that the old process sends its entries to the new one through the local peer before it exits.
fn assert_transferred(key_type: &str, keys: &[&str]) {
    let sandbox = Sandbox::new();
    let peer = loopback::free_port().unwrap();
    let config = sandbox.write(
        "peers.cfg",
        &format!(
            "global
                 localpeer me
                 stats socket {} level admin expose-fd listeners
             {DEFAULTS}
             peers p
                 peer me {peer}
             frontend f
                 bind {}
                 http-request return status 200
             backend t
                 stick-table type {key_type} size 100 store gpc0 peers p\n",
            sandbox.path("cli").display(),
            sandbox.front
        ),
    );
    let config = config.to_str().unwrap();
    let mut before = sandbox.start(["-db", "-f", config]);
    for key in keys {
        assert_eq!(cli(&sandbox, &format!("set table t key {key} data.gpc0 7")).trim(), "");
    }

    let socket = sandbox.path("cli");
    let pid = before.pid().to_string();
    let _after = sandbox.spawn(["-db", "-f", config, "-x", socket.to_str().unwrap(), "-sf", &pid]);
    assert_eq!(before.wait(), Exit::Code(0));
    for key in keys {
        wait::for_value("gpc0=7", || entry(&sandbox, key));
    }
}
