//! Stick table entries survive reloads and are transferred to a new process.

use crate::process::program::{End, LIMIT, Place};
use crate::process::reload::{DEFAULTS, change_to, cli, start_master};
use lb_harness::{eventually, loopback};

fn entry(place: &Place, key: &str) -> String {
    let answer = cli(place, &format!("show table t key {key}"));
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
    let place = Place::new();
    let text = |store: &str| {
        format!(
            "global\n stats socket {} level admin\n{DEFAULTS}frontend f\n bind {}\n http-request return status 200\n\
             backend t\n stick-table type string size 100 store {store}\n",
            place.path("cli").display(),
            place.front
        )
    };
    let _running = start_master(&place, &text("gpc0"));
    assert_eq!(cli(&place, "set table t key a data.gpc0 7").trim(), "");
    change_to(&place, &text("gpc0"));
    assert_eq!(entry(&place, "a"), "gpc0=7");
    change_to(&place, &text("gpt0,gpc0"));
    assert_eq!(entry(&place, "a"), "gpt0=0 gpc0=7");
}

/// The old process sends its entries to the new one through the local peer before it exits.
#[test]
fn a_successor_learns_what_tables_hold() {
    let place = Place::new();
    let peer = loopback::free_port().unwrap();
    let config = place.write(
        "peers.cfg",
        &format!(
            "global\n localpeer me\n stats socket {} level admin expose-fd listeners\n{DEFAULTS}\
             peers p\n peer me {peer}\nfrontend f\n bind {}\n http-request return status 200\n\
             backend t\n stick-table type string size 100 store gpc0 peers p\n",
            place.path("cli").display(),
            place.front
        ),
    );
    let config = config.to_str().unwrap();
    let mut before = place.start(["-db", "-f", config]);
    assert_eq!(cli(&place, "set table t key a data.gpc0 7").trim(), "");
    let socket = place.path("cli");
    let pid = before.pid().to_string();
    let _after = place.spawn(["-db", "-f", config, "-x", socket.to_str().unwrap(), "-sf", &pid]);
    assert_eq!(before.wait(), End::Code(0));
    assert!(eventually(LIMIT, || entry(&place, "a") == "gpc0=7"), "{}", cli(&place, "show peers"));
}
