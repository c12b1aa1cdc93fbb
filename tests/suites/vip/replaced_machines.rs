//! Machines that are replaced, cloned or renumbered.

use super::invited::{enter, front};
use super::world::World;
use crate::support::TIMEOUT;
use crate::support::machine::Machine;
use lb_harness::{try_get, wait};

const STATUS: &str = "lb cluster status";
const START: &str = "lb -W -D -f haproxy.cfg";

fn form_pair(first: &Machine, second: &Machine) {
    first.configure("frontend site\n bind :80\n http-request return status 200\n");
    first.init("--pair --vip 10.77.0.100");
    second.join(first);
    second.wait_for(STATUS, 0, "OK");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_replaced_machine_that_returns_is_revoked_and_reported() {
    let Some(world) = World::new("revoke", 3) else { return };
    world.add_default_routes();
    let [first, second, spare] = enter(&world);
    form_pair(&first, &second);
    first.crash();
    second.wait_for("lb ctl show cluster", 0, "pair: serving alone");
    spare.run(&spare.join_command(&second.invite("lb1")));
    first.start();
    first.wait_for(STATUS, 2, "was removed from the cluster");
    spare.wait_for(STATUS, 1, "lb2: the former member lb1 at 10.78.0.1:7000 is running");
    second.crash();
    spare.wait_for("lb ctl show cluster", 0, "pair: serving alone");
    assert!(!first.run("ip address").contains("10.77.0.100"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_clone_of_a_running_machine_takes_no_vip() {
    let Some(world) = World::new("clone", 3) else { return };
    world.add_default_routes();
    let [first, second, clone] = enter(&world);
    form_pair(&first, &second);
    second.crash();
    clone.run(&format!("cp -a {0}/haproxy.cfg {0}/data .", second.path("").display()));
    second.start();
    clone.start();
    clone.wait_for(STATUS, 2, "another machine runs as this node");
    first.crash();
    second.wait_for("lb ctl show cluster", 0, "pair: serving alone");
    assert!(!clone.run("ip address").contains("10.77.0.100"));

    second.crash();
    clone.crash();
    clone.wait_for("lb -W -D -f haproxy.cfg", 0, "");
    clone.wait_for(STATUS, 2, "another machine runs as this node");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn renumbered_machines_recover_at_their_new_addresses() {
    let Some(world) = World::new("renumber", 2) else { return };
    world.add_default_routes();
    let [first, mut second] = enter(&world);
    form_pair(&first, &second);

    for (machine, number) in [(&first, 1), (&second, 2)] {
        machine.crash();
        machine.run(&format!(
            "ip addr del 10.78.0.{number}/24 dev eth1; ip addr add 10.79.0.{number}/24 dev eth1"
        ));
    }

    first.start();
    first.wait_for(STATUS, 1, "this machine does not have the node's address 10.78.0.1");
    first.expect("lb cluster recover", 1, "node.json");

    first.crash();
    first.run("sed -i s/10.78.0.1:/10.79.0.1:/ data/node.json");
    first.start();
    first.wait_for("lb cluster recover", 0, "only member");

    second.run("rm -r data");
    second.address = [10, 79, 0, 2].into();
    second.join(&first);
    second.wait_for(STATUS, 0, "10.79.0.1:7000");
    wait::until("the VIP", || try_get(front(), TIMEOUT).is_some());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_founder_restored_from_before_its_peer_joined_leaves_the_vip_to_the_survivor() {
    let Some(world) = World::new("founder", 2) else { return };
    world.add_default_routes();
    let [first, second] = enter(&world);
    first.configure("frontend site\n bind :80\n http-request return status 200\n");
    first.init("--pair --vip 10.77.0.100");
    first.wait_for("ip address", 0, "10.77.0.100");
    first.crash();
    first.run("cp -a data snapshot");
    first.wait_for(START, 0, "");
    second.join(&first);
    second.wait_for(STATUS, 0, "OK");

    // A survivor that stalls loses the VIP, and the founder rightly takes it.
    let yields = (0..5).any(|_| {
        first.crash();
        second.wait_for("lb ctl show cluster", 0, "pair: serving alone");
        first.run("rm -r data; cp -a snapshot data");
        first.wait_for(START, 0, "");
        let outcome =
            "lb cluster status | grep 'outside its cluster' || lb ctl show cluster | grep '^holder: lb1'";
        first.wait_for(outcome, 0, "").contains("outside its cluster")
    });
    assert!(yields, "the founder took the VIP");
    second.wait_for("ip address", 0, "10.77.0.100");
}
