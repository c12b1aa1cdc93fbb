//! Settings of one VIP group: state scripts, tracking and the preemption delay.

use crate::vip::fixture::{Failover, Lan};
use crate::vip::world::{VIP6, World};
use nix::sys::signal::{Signal, kill};
use std::fs;

/// Starts two groups that both prefer the first node. Only the IPv6 group tracks anything or has state scripts.
fn start(name: &str, hosts: usize, arguments: &'static [&'static str]) -> Option<Lan> {
    let world = World::new(name, hosts)?;
    world.add_default_routes();
    let dir = world.dir.path().display();
    world.sh(&format!("chmod 777 {dir}"));
    for host in (0..hosts).map(|host| world.host(host)) {
        world.sh(&format!(
            "ip -n {host} link add up0 type veth peer name up1
             ip -n {host} link set up0 up
             ip -n {host} link set up1 up"
        ));
    }

    let mut more = format!(
        " pair {}
         spread on
         prefer lb1 lb2
         preempt-delay 1h
         preempt-delay 0 for {VIP6}
         preempt-delay 0 for 10.77.0.100
         script-user nobody
         track-interface up0 for {VIP6}
         track-script \"/usr/bin/test ! -e {dir}/$NODE.sick\" interval 200ms timeout 20s for {VIP6}\n",
        if hosts == 2 { "on" } else { "off" }
    );
    for (state, user) in [("master", ""), ("backup", ""), ("fault", "user daemon"), ("stop", "")] {
        let script = format!("umask 0; echo {state} `id -un` >>{dir}/$NODE.states");
        more += &format!(" notify-{state} \"/bin/sh -c '{script}'\" {user} for {VIP6}\n");
    }
    Some(Lan::start_in(world, Failover::Lb { long_timeouts: true, arguments, more: more.leak(), front: "" }))
}

#[track_caller]
fn wait_for_states(site: &Lan, host: usize, last: &str) {
    let file = site.node_file(host, "states");
    site.wait_until(last, || fs::read_to_string(&file).is_ok_and(|states| states.ends_with(last)));
}

/// Waits until the IPv6 group is on `holder` and the other group is on the first node.
#[track_caller]
fn wait_for_holder(site: &Lan, holder: usize) {
    wait_for_states(site, holder, "master nobody\n");
    let holders = || (site.responder("10.77.0.100"), site.responder(VIP6));
    site.wait_until("the holders", || holders() == (Some(0), Some(holder)));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn failing_script_moves_only_its_group_and_runs_the_state_scripts() {
    let Some(site) = start("gs", 3, &["-W"]) else { return };
    wait_for_holder(&site, 0);
    fs::write(site.world.path("lb1.sick"), "").unwrap();
    wait_for_holder(&site, 1);
    wait_for_states(&site, 0, "fault daemon\n");
    fs::remove_file(site.world.path("lb1.sick")).unwrap();
    wait_for_holder(&site, 0);
    wait_for_states(&site, 1, "backup nobody\n");
    kill(site.worker(0), Signal::SIGKILL).unwrap();
    wait_for_states(&site, 0, "fault daemon\nstop nobody\n");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn lost_carrier_moves_only_its_group_in_a_pair() {
    let Some(site) = start("gp", 2, &[]) else { return };
    wait_for_holder(&site, 0);
    site.world.sh(&format!("ip -n {} link set up1 down", site.world.host(0)));
    wait_for_holder(&site, 1);
    site.signal_all(1, Signal::SIGTERM);
    wait_for_states(&site, 1, "backup nobody\nstop nobody\n");
    wait_for_holder(&site, 0);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn vip_that_only_one_node_declares_is_reported() {
    let more = ".if streq(\"$NODE\",lb2)\n virtual-ip 10.77.0.101 interface eth0\n.endif\n";
    let Some(site) = Lan::start("gd", Failover::Lb { long_timeouts: true, arguments: &[], more, front: "" })
    else {
        return;
    };
    site.wait_until("the VIPs", || {
        site.command(0, "show cluster config").ends_with("section\nlb2 added virtual-ip 10.77.0.101\n\n")
    });
    site.wait_until("the warning", || {
        site.command(0, "show cluster status").contains("virtual-ip 10.77.0.101")
    });
}
