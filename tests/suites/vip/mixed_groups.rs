//! Clusters that have `bind-only` or `routed` VIPs beside those on an interface.

use crate::vip::fixture::{Failover, Lan, OBSERVATION_TIME};
use crate::vip::takeover::{responds, session, sessions, site_with_local_servers};
use nix::sys::signal::Signal;
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::thread::sleep;

const OTHER_VIP: &str = "203.0.113.20";
const BIND_ONLY: &str = "virtual-ip 203.0.113.20 bind-only\n";
const ROUTED: &str = "virtual-ip 203.0.113.20 routed\n";

fn start(name: &str, more: &'static str) -> Option<Lan> {
    let front = "\
        listen sessions
            mode tcp
            timeout client 2m
            timeout server 2m
            bind 10.77.0.100:82,fd77::100:82,203.0.113.20:82
            server inner 127.0.0.1:83\n";
    let site =
        site_with_local_servers(name, Failover::Lb { long_timeouts: true, arguments: &["-W"], more, front })?;
    for host in 0..3 {
        site.wait_until_following(host);
    }
    Some(site)
}

fn listens_on_other_vip(site: &Lan, host: usize) -> bool {
    let namespace = site.world.host(host);
    site.world.try_sh(&format!("ip netns exec {namespace} ss -Hltn | grep -q {OTHER_VIP}:82"))
}

fn announces(site: &Lan, host: usize) -> bool {
    let namespace = site.world.host(host);
    site.world.try_sh(&format!("ip -n {namespace} address show dev lb-route0 | grep -q {OTHER_VIP}"))
}

/// Routes the client's packets for the other VIP to `host`, and connects to it.
fn session_on_other_vip(site: &Lan, host: usize) -> TcpStream {
    site.wait_until("a listener on the other VIP", || listens_on_other_vip(site, host));
    site.world.sh(&format!(
        "ip -n {} route replace local {OTHER_VIP} dev lo table local
         ip -n {} route replace {OTHER_VIP} via 10.77.0.{}",
        site.world.host(host),
        site.world.client(),
        host + 1
    ));
    session(site, &format!("{OTHER_VIP}:82"))
}

#[track_caller]
fn assert_survive(site: &Lan, streams: &mut [TcpStream]) {
    sleep(3 * OBSERVATION_TIME);
    assert!(streams.iter_mut().all(responds), "{}", site.all_logs());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn connections_outlive_a_step_down_and_a_stop_beside_a_bind_only_vip() {
    let Some(site) = start("xb", BIND_ONLY) else { return };
    let first = site.holder();
    let mut kept = sessions(&site, 2);
    kept.push(session_on_other_vip(&site, first));
    let second = site.step_down(first);
    assert_survive(&site, &mut kept);

    drop(kept);
    site.wait_until("the end of the drain", || !listens_on_other_vip(&site, first));
    let mut kept = sessions(&site, 2);
    kept.push(session_on_other_vip(&site, second));
    site.signal(second, Signal::SIGUSR1);
    site.holder_among(|host| host != second);
    assert_survive(&site, &mut kept);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn draining_node_withdraws_its_routed_vip_and_resets_only_its_clients() {
    let Some(site) = start("xr", ROUTED) else { return };
    let first = site.holder();
    site.wait_until("the announcement", || announces(&site, first));
    let mut kept = sessions(&site, 2);
    let mut routed = session_on_other_vip(&site, first);

    let (code, text) = site.operate(first, "step-down");
    assert!(code == Some(3) && text.contains("has reset 1 connections to routed VIPs"), "{code:?}: {text}");
    let second = site.holder_among(|host| host != first);
    site.wait_until("the move of the route", || announces(&site, second) && !announces(&site, first));
    assert_eq!(routed.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    assert_survive(&site, &mut kept);

    // A stop first waits for the connections, and must then still arrange the relay.
    kept.extend(sessions(&site, 2));
    assert_eq!(site.command(3 - first - second, "cluster maintenance on"), "\n");
    site.signal(second, Signal::SIGUSR1);
    site.holder_among(|host| host == first);
    site.wait_until("the return of the route", || announces(&site, first) && !announces(&site, second));
    assert_survive(&site, &mut kept);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn isolated_holder_closes_its_bind_only_vip_before_the_next_opens_it() {
    let Some(site) = start("xi", BIND_ONLY) else { return };
    let first = site.holder();
    site.wait_until("a listener on the other VIP", || listens_on_other_vip(&site, first));
    site.world.sh(&format!("ip -n {} link set q{first} down", site.world.net()));
    site.holder_among(|host| host != first);
    assert!(!listens_on_other_vip(&site, first), "{}", site.all_logs());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn each_spread_group_keeps_its_connections_in_its_own_way() {
    const SPREAD: &str = "virtual-ip 203.0.113.20 bind-only\n spread on\n prefer lb1\n preempt-delay 1s\n";
    let Some(site) = start("xs", SPREAD) else { return };
    site.holder_among(|host| host == 0);
    let mut kept = sessions(&site, 2);
    kept.push(session_on_other_vip(&site, 0));

    site.signal(0, Signal::SIGUSR1);
    site.wait_until("another holder of the VIP", || {
        site.responder("10.77.0.100").is_some_and(|host| host != 0)
    });
    site.wait_until("the release of the other VIP", || !listens_on_other_vip(&site, 0));
    assert_survive(&site, &mut kept);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn move_under_the_weak_guard_reports_the_connections_that_it_closes() {
    let Some(mut site) = start("xw", "virtual-ip 203.0.113.20 bind-only\n guard weak\n") else { return };
    // The weak guard neither diverts nor relays the packets of programs on the nodes.
    site.world.has_local_clients = false;
    let first = site.holder();
    let _open = session_on_other_vip(&site, first);
    let (code, text) = site.operate(first, "step-down");
    assert!(code == Some(3) && text.contains("no node relays their packets"), "{code:?}: {text}");

    let second = site.holder_among(|host| host != first);
    let _open = session_on_other_vip(&site, second);
    site.signal(second, Signal::SIGUSR1);
    site.wait_for_log(second, "no node relays their packets");
}
