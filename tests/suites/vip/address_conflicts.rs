//! The status names a machine that has a VIP without a lease, and a server that refuses a VIP as the source.

use crate::vip::fixture::{Failover, LB, Lan, TIMEOUT, start_keepalived};
use lb_harness::debian;
use nix::sys::signal::Signal;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

const PROBLEMS: &str = "show problems";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_machine_that_announces_the_vip_is_reported_until_it_drops_the_address() {
    let Some(site) = Lan::start("ca", LB) else { return };
    let client = site.world.client();
    let problem = "clients may not reach this node, because 02:4c:42:00:00:98 answers for 10.77.0.100";
    site.world.sh(&format!(
        "ip netns exec {client} sh -c 'echo 1 >/proc/sys/net/ipv4/conf/eth0/arp_notify'
         ip -n {client} addr add 10.77.0.100/32 dev eth0"
    ));

    // Setting the MAC address announces the VIP. That is repeated, in case the holder changes.
    site.wait_until("the problem", || {
        site.world.sh(&format!("ip -n {client} link set eth0 address 02:4c:42:00:00:98"));
        site.command(0, PROBLEMS).contains(problem)
    });

    site.world.sh(&format!("ip -n {client} addr del 10.77.0.100/32 dev eth0"));
    site.wait_until("the end of the problem", || !site.command(0, PROBLEMS).contains(problem));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_vip_that_is_also_a_static_address_is_reported() {
    let Some(site) = Lan::start("cs", LB) else { return };
    let host = site.world.host(0);
    let problem = "lb1: VIP 10.77.0.100 is also a static address";

    site.world.sh(&format!("ip -n {host} addr add 10.77.0.100/24 dev eth0"));
    site.wait_for_output(0, PROBLEMS, problem);

    site.world.sh(&format!("ip -n {host} addr del 10.77.0.100/24 dev eth0"));
    site.wait_until("the end of the problem", || !site.command(0, PROBLEMS).contains(problem));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn keepalived_beside_lb_is_reported_and_does_not_take_the_vip() {
    let Some(_) = debian::KEEPALIVED.require() else { return };
    let Some(site) = Lan::start("ck", LB) else { return };
    let config = "
        vrrp_instance site {
            state MASTER
            interface eth0
            virtual_router_id 51
            priority 255
            virtual_ipaddress {
                10.77.0.100
            }
        }\n";
    let holder = site.holder();

    for host in [(holder + 1) % site.world.hosts, holder] {
        let problem = format!("{}: keepalived runs on this machine with VIP 10.77.0.100", Lan::name(host));
        let mut keepalived = start_keepalived(&site, host, config);
        site.wait_for_output(host, PROBLEMS, &problem);
        assert!(!site.command(host, PROBLEMS).contains(&format!("{}: VIP", Lan::name(host))));
        // Clients on a standby itself reach keepalived's local address, which the guard blocks.
        site.wait_until("the holder's response", || site.outside_holder(|_| true) == Some(holder));

        keepalived.signal(Signal::SIGTERM).unwrap();
        keepalived.wait(TIMEOUT).expect("keepalived does not exit");
        site.wait_until("the end of the problem", || !site.command(host, PROBLEMS).contains(&problem));
        assert_eq!(site.holder(), holder);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn failed_connections_from_the_vip_name_their_source() {
    let front = "
        defaults
            mode tcp
            retries 0
            timeout connect 1s
            timeout client 1m
            timeout server 1m
        frontend database
            bind 10.77.0.100:84
            option session-failover
            default_backend closed
        backend closed
            server s 10.77.0.99:1
\n";
    let setup = Failover::Lb { long_timeouts: true, arguments: &[], more: "", front };
    let Some(site) = Lan::start("cf", setup) else { return };

    site.wait_until("the problem", || {
        let connect = || TcpStream::connect_timeout(&([10, 77, 0, 100], 84).into(), Duration::from_secs(1));
        let _client = site.world.on_client(connect).join().unwrap();
        sleep(Duration::from_millis(100));
        site.command(0, PROBLEMS).contains("failed connections. With 'option session-failover'")
    });
}
