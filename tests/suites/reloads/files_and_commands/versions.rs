//! A reload replaces the worker of the earlier release, and keeps its history and runtime commands.

use super::fleet::{Fleet, ctl, install, push, roll_back, store_ban, store_renewal};
use crate::support::releases::build_earlier_release;
use std::path::Path;

const STORED: &str = "10.1.0.1";
const COMMANDED: &str = "10.1.0.2";
const WRONG_BAN: &str = "10.1.0.3";

#[test]
#[ignore = "builds version 0.8, which takes minutes; `just vip rolling-upgrades` runs it"]
fn a_binary_upgrade_keeps_the_history_and_commands() {
    let fleet = Fleet::start_with(1, &build_earlier_release());
    let node = &fleet.nodes[0];
    node.run(&format!("echo {WRONG_BAN} >> checkout/lists/banned"));
    push(node, "");
    store_ban(node, STORED);
    store_renewal(node, 2);
    ctl(node, &format!("add acl lists/banned {COMMANDED}"));

    let worker = node.run("lb ctl show info | grep ^Pid:");
    install(node, Path::new(crate::lb()));
    fleet.reload();
    assert_ne!(node.run("lb ctl show info | grep ^Pid:"), worker);
    fleet.await_refused(&[STORED, COMMANDED, WRONG_BAN]);

    roll_back(node, "0");
    fleet.await_served(&[WRONG_BAN]);
    fleet.await_refused(&[STORED, COMMANDED]);
    fleet.await_serial(2);
}
