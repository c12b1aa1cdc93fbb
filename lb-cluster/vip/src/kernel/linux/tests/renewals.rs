//! Renewals without a transaction. The kernel may defer a frame at the ingress hook, so the tests repeat them.

use super::{
    ARP, FRAME_WAIT, Far, IP, Kernel, Linux, TIMEOUT, claims_the_vip, output, probe, sh, with_both_hooks,
};
use crate::kernel::clock;
use crate::kernel::guard::{LEASE, Renewer};
use crate::kernel::netlink::{MessageBuffer, attributes};
use crate::kernel::nftables::{ACKNOWLEDGE, request, wall_clock};
use lb_harness::wait;
use std::thread::sleep;
use std::time::Duration;

const LENGTH: Duration = Duration::from_secs(600);

/// Starts a lease and lets it expire, so that only a renewal can open the guard.
fn start_and_expire(linux: &mut Linux) {
    sh("ip link set lo up");
    linux.enable_renewals(LENGTH, LENGTH).unwrap();
    linux.build().unwrap();
    linux.open(Duration::from_millis(20)).unwrap();
    sleep(FRAME_WAIT);
}

fn renew_from(linux: &mut Linux, start: Duration) {
    wait::until("the kernel applies the renewal", || linux.renew(start, &[(LEASE, LENGTH)]));
}

fn generation(linux: &mut Linux) -> Vec<u8> {
    const GET_GENERATION: u16 = 16;
    let mut query = MessageBuffer::default();
    request(&mut query, GET_GENERATION, ACKNOWLEDGE, |_| ());

    let mut id = None;
    let result = linux.filter.query(&query.0, |response| {
        id = attributes(&response.body[4..]).next().map(|(_, value)| value.to_vec());
    });
    result.unwrap();
    id.unwrap()
}

fn assert_no_transaction(linux: &mut Linux, action: fn(&mut Linux)) {
    wait::until("the ruleset keeps its generation", || {
        let before = generation(linux);
        action(linux);
        generation(linux) == before
    });
}

#[test]
fn holding_draining_and_standing_by_need_no_transaction() {
    with_both_hooks(|mut linux| {
        start_and_expire(&mut linux);
        assert_no_transaction(&mut linux, |linux| linux.open(LENGTH / 2).unwrap());
        assert_no_transaction(&mut linux, |linux| Kernel::drain(linux, LENGTH / 2).unwrap());

        linux.close();
        assert_no_transaction(&mut linux, |linux| {
            linux.armed_until = Some(clock());
            assert!(linux.keep_armed().unwrap() > clock());
        });
    });
}

#[test]
fn only_a_timely_renewal_of_a_started_lease_opens_the_guard() {
    with_both_hooks(|mut linux| {
        let far = Far::new(ARP);
        start_and_expire(&mut linux);
        renew_from(&mut linux, wall_clock() - LENGTH);
        assert!(!far.probe_is_answered(FRAME_WAIT));

        renew_from(&mut linux, wall_clock());
        assert!(far.probe_is_answered(TIMEOUT));

        // These frames stand for ones that the closing transaction has overtaken.
        linux.close();
        linux.running_timers.insert(LEASE);
        renew_from(&mut linux, wall_clock());
        assert!(!far.probe_is_answered(FRAME_WAIT));
    });
}

#[test]
fn shortcut_admits_packets_but_does_not_outlast_a_shortened_lease() {
    with_both_hooks(|mut linux| {
        let far = Far::new(ARP);
        start_and_expire(&mut linux);
        renew_from(&mut linux, wall_clock());
        sh("nft flush set netdev lb_edge lease_timer");
        assert!(far.probe_is_answered(TIMEOUT), "the gate's other rules need the timer");

        assert!(!linux.renew(wall_clock(), &[(LEASE, LENGTH / 8)]));
        linux.open(Duration::from_millis(20)).unwrap();
        sleep(FRAME_WAIT);
        assert!(!far.probe_is_answered(FRAME_WAIT));
    });
}

#[test]
fn shortcut_delivers_frames_to_a_virtual_mac_only_during_the_lease() {
    with_both_hooks(|mut linux| {
        const MAC: [u8; 6] = [0, 0, 0x5e, 0, 1, 1];
        let far = Far::new(ARP);
        let is_answered = |limit| {
            let (protocol, mut frame) = probe([2, 0, 0, 0, 0, 1], IP.into());
            frame[..MAC.len()].copy_from_slice(&MAC);
            far.drain();
            far.send((protocol, frame));
            far.receives(limit, claims_the_vip)
        };
        linux.options.macs.insert(IP.into(), MAC);
        linux.guard.configure(&linux.addresses, &linux.options.macs);
        start_and_expire(&mut linux);
        assert!(!is_answered(FRAME_WAIT));

        // The timer of the virtual MAC address stays expired, so only the shortcut can deliver the frame.
        renew_from(&mut linux, wall_clock());
        assert!(is_answered(TIMEOUT));

        // A drain restarts that timer while the lease's spans are still in their set.
        let has_rule = || output("nft list chain netdev lb_edge virtual_mac_shortcut").contains("accept");
        assert!(has_rule());
        Kernel::drain(&mut linux, LENGTH / 2).unwrap();
        assert!(!has_rule() && !is_answered(FRAME_WAIT));
    });
}

#[test]
fn short_renewal_does_not_use_the_shortcut() {
    with_both_hooks(|mut linux| {
        start_and_expire(&mut linux);
        wait::until("the kernel applies the renewal", || linux.renew(wall_clock(), &[(LEASE, LENGTH / 3)]));
        sh("nft flush set netdev lb_edge lease_timer");
        assert!(!Far::new(ARP).probe_is_answered(FRAME_WAIT));
    });
}

#[test]
fn another_socket_cannot_renew() {
    with_both_hooks(|mut linux| {
        start_and_expire(&mut linux);
        linux.renewer = Some(Renewer::open().unwrap());

        assert!(!linux.renew(wall_clock(), &[(LEASE, LENGTH)]));
        assert!(!Far::new(ARP).probe_is_answered(FRAME_WAIT));
    });
}

#[test]
fn saved_renewal_loads_and_admits_nothing() {
    with_both_hooks(|mut linux| {
        let far = Far::new(ARP);
        start_and_expire(&mut linux);
        renew_from(&mut linux, wall_clock());
        let saved = output("nft list ruleset");

        linux.build().unwrap();
        for prefix in ["", "flush ruleset"] {
            sh(&format!("nft -f - <<'E'\n{prefix}\n{saved}E"));
            assert!(!far.probe_is_answered(FRAME_WAIT), "{saved}");
        }
    });
}

#[test]
fn blocked_loopback_interface_does_not_end_the_lease() {
    with_both_hooks(|mut linux| {
        start_and_expire(&mut linux);
        sh("nft 'add table netdev own; add table inet own
            add chain netdev own in { type filter hook ingress device lo priority -1000; policy drop; }
            add chain inet own in { type filter hook prerouting priority -1000; policy drop; }'");
        linux.open(LENGTH).unwrap();
        assert!(Far::new(ARP).probe_is_answered(TIMEOUT));

        start_and_expire(&mut linux);
        sh("ip link set lo down");
        linux.open(LENGTH).unwrap();
        assert!(Far::new(ARP).probe_is_answered(TIMEOUT));
    });
}
