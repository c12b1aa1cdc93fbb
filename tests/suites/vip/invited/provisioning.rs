//! Nodes that find their own interface, name and addresses.

use super::{STATUS, enter, front};
use crate::support::machine::Machine;
use crate::vip::world::World;
use lb_harness::{try_get, wait};
use std::fs;
use std::time::Duration;

const SITE: &str = "frontend site\n bind :80\n http-request return status 200\n";
const RELOAD: &str = "kill -USR2 $(cat data/lb.pid)";

fn is_served() -> bool {
    try_get(front(), Duration::from_secs(1)).is_some()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn each_node_selects_its_interface_also_before_the_network_is_up() {
    let Some(world) = World::new("iface", 3) else { return };
    let [first, second, third] = enter(&world);
    first.configure(SITE);
    second.run("ip link set eth0 down; ip link set eth0 name ens3; ip link set ens3 up");
    first.init("--vip 10.77.0.100 --set 'prefer lb2' --set 'preempt-delay 1s'");
    second.join(&first);
    third.join(&first);
    second.wait_for("ip address show ens3", 0, "10.77.0.100");
    second.wait_for(STATUS, 0, "OK");
    let worker = second.run("lb ctl show info | grep ^Pid");
    second.run(&format!("echo ' virtual-ip 10.77.0.101' >> haproxy.cfg; {RELOAD}"));
    second.wait_for("ip address show ens3", 0, "10.77.0.101");
    assert_eq!(second.run("lb ctl show info | grep ^Pid"), worker);

    // The default route of another interface appears first.
    second.crash();
    second.run("ip address flush ens3; ip route add default via 10.78.0.1");
    second.start();
    second.run("ip address add 10.77.0.2/24 dev ens3");
    second.wait_for("ip address show ens3", 0, "10.77.0.100");
    wait::until("the VIP", is_served);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn init_refuses_a_vip_that_another_machine_has() {
    let Some(world) = World::new("probe", 2) else { return };
    let [first] = enter(&world);
    first.configure(SITE);
    let init = "lb cluster init --name lb1 --data-dir data --no-start --vip";
    for vip in ["10.77.0.99", "fd77::99"] {
        first.expect(&format!("{init} 10.77.0.100 --vip {vip}"), 1, "Another machine answers");
        assert!(!first.path("data").exists());
    }
    first.expect(&format!("{init} 10.77.0.99 --force"), 0, "Wrote");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn init_adopts_a_vip_that_is_the_primary_address() {
    let Some(world) = World::new("adopt", 2) else { return };
    let [first] = enter(&world);
    first.configure(SITE);
    first.run(
        "echo 0 | tee /proc/sys/net/ipv4/conf/all/promote_secondaries /proc/sys/net/ipv4/conf/eth0/promote_secondaries
         ip -4 address flush eth0
         ip address add 10.77.0.100/24 dev eth0
         ip address add 10.77.0.1/24 dev eth0",
    );
    let init =
        "lb cluster init --name lb1 --data-dir data --set 'election-timeout 500ms 1s' --vip 10.77.0.100";
    first.expect(&format!("{init}/25"), 1, "already an address of eth0");
    first.expect(&format!("{init} --address 10.77.0.100"), 1, "cannot be both");
    first.expect(init, 0, "lb takes over");
    first.expect(init, 0, "Nothing was changed");
    first.expect("cat data/node.json", 0, "10.77.0.1:7000");
    wait::until("the VIP", is_served);

    first.run("kill $(cat data/lb.pid)");
    first.wait_for("ip -4 address show eth0 | grep -F 10.77.0.100", 1, "");
    first.expect("ip -4 address show eth0", 0, "10.77.0.1/24");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn init_selects_no_temporary_address() {
    let Some(world) = World::new("temp", 2) else { return };
    let [first] = enter(&world);
    first.configure(SITE);
    first.run(
        "cd /proc/sys/net/ipv6/conf; echo 2 > eth0/use_tempaddr; echo 0 > eth0/dad_transmits\n\
         ip address add fd79::1/64 dev eth0 mngtmpaddr nodad",
    );
    first.wait_for("ip -6 route get fd79::100 | grep -v 'src fd79::1 '", 0, "src fd79:");
    first.run("lb cluster init --name lb1 --data-dir data --no-start --vip fd79::100");
    first.expect("cat data/node.json", 0, "[fd79::1]:7000");
}

/// Starts lb with `hosts` as its only source of addresses, and returns its messages.
fn start_with_hosts(machine: &Machine, hosts: &str) -> String {
    fs::write(machine.path("hosts"), hosts).unwrap();
    let start = "mount --bind hosts /etc/hosts; mkdir -p data; lb -W -D -f haproxy.cfg -p data/lb.pid";
    machine.wait_for(&format!("unshare -m sh -ec '{start}'"), 0, "")
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn one_file_with_host_names_is_valid_on_every_node() {
    let Some(world) = World::new("names", 3) else { return };
    let machines: [Machine; 3] = enter(&world);
    let hosts = "10.78.0.1 a.test\n10.78.0.2 b.test\n10.78.0.3 c.test\n";
    for machine in &machines {
        machine.configure(&format!(
            "{SITE}cluster edge
                 node a a.test:7000
                 node b b.test:7000
                 node c c.test:7000
                 virtual-ip 10.77.0.100
                 election-timeout 500ms 1s
                 data-dir data
                 secret-file secret\n"
        ));
        machine.run("echo 0123456789abcdef > secret");
        start_with_hosts(machine, &hosts.replace(&machine.address.to_string(), "127.0.1.1"));
    }

    let [first, second, third] = &machines;
    second.wait_for(STATUS, 0, "10.78.0.2:7000");
    wait::until("the VIP", is_served);

    first.crash();
    assert!(start_with_hosts(first, "").contains("uses its last address, 10.78.0.2"));
    first.wait_for(STATUS, 0, "OK");
    second.crash();
    assert!(start_with_hosts(second, &hosts.replace(".2 ", ".9 ")).contains("keeps this node's address"));
    third.run(&format!(
        "echo 10.78.0.9 a.test c.test > hosts; echo ' heartbeat 100ms' >> haproxy.cfg; {RELOAD}"
    ));
    third.wait_for("lb ctl show cluster", 0, "heartbeat 100 ms");
    for machine in &machines {
        machine.wait_for(STATUS, 0, "OK");
    }
}
