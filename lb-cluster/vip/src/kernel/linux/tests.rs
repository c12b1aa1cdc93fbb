//! Tests against the real kernel in a private network namespace. They need privileges, IPv6, `ip(8)`
//! and `nft(8)`.
#![allow(clippy::unwrap_used, clippy::panic)]

mod renewals;

use super::frames::{ARP, IPV6, announcements, parse_claim, probe};
use super::{GuardKind, InterfaceAddress, Kernel, Linux, VipOptions};
use crate::VipBackend;
use crate::agent::{self, Service, VipUpdates};
use crate::kernel::netlink::{MessageBuffer, Socket};
use crate::kernel::{VipLocation, VirtualRoute};
use lb_harness::host::Need;
use lb_harness::{debian, eventually, skip, wait};
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv, sendto, socket,
};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

const IP: Ipv4Addr = Ipv4Addr::new(10, 9, 8, 7);
const IP6: &str = "fd00::9";
/// Time for which a test watches for a frame that must not arrive.
const FRAME_WAIT: Duration = Duration::from_millis(100);
/// Timeout for an expected frame or event. The kernel reports carrier changes from a work queue that all network
/// namespaces share.
const TIMEOUT: Duration = Duration::from_secs(30);

fn sh(command: &str) {
    let status = Command::new("sh").args(["-ec", command]).status().unwrap();
    assert!(status.success(), "{command}");
}

fn output(command: &str) -> String {
    String::from_utf8(Command::new("sh").args(["-ec", command]).output().unwrap().stdout).unwrap()
}

/// Runs `test` in a new network namespace with the veth pair `near` and `far`, or skips it with a
/// reason.
fn in_a_namespace(test: impl FnOnce() + Send + 'static) {
    if debian::require_all([debian::IP, debian::NFT]).is_none()
        || !skip::unless(&[Need::Namespaces, Need::NetRaw, Need::Ipv6])
    {
        return;
    }
    let work = || {
        if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
            skip::because(format_args!("cannot create a network namespace: {error}"));
            return;
        }
        let wire = "ip link add near type veth peer name far; ip link set near up; ip link set far up
            nft 'add table netdev probe; add chain netdev probe in { type filter hook ingress device near priority 0; }'
            nft delete table netdev probe";
        if !Command::new("sh").args(["-ec", wire]).status().is_ok_and(|status| status.success()) {
            skip::missing_tool("cannot create a veth pair or a netdev table");
            return;
        }
        // An interface drops outgoing frames until the kernel has processed its carrier change.
        let is_up = |name| {
            let link = Command::new("ip").args(["link", "show", name]).output().unwrap();
            String::from_utf8_lossy(&link.stdout).contains(" state UP ")
        };
        wait::until("the veth pair is up", || is_up("near") && is_up("far"));
        test();
    };
    thread::spawn(work).join().unwrap();
}

/// Packet socket on the `far` end of the veth pair.
struct Far {
    socket: OwnedFd,
    index: u32,
}

impl Far {
    fn new(protocol: u16) -> Self {
        Self::on("far", protocol)
    }

    fn on(interface: &str, protocol: u16) -> Self {
        let index = nix::net::if_::if_nametoindex(interface).unwrap();
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let socket = socket(AddressFamily::Packet, SockType::Raw, flags, None::<SockProtocol>).unwrap();
        bind(socket.as_raw_fd(), &crate::sys::link_address(index, protocol).unwrap()).unwrap();
        Self { socket, index }
    }

    /// Returns whether a frame matching `is` arrives within `limit`.
    fn receives(&self, limit: Duration, is: impl Fn(&[u8]) -> bool) -> bool {
        let mut frame = [0; 128];
        eventually(limit, || {
            while let Ok(length) = recv(self.socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
                if is(&frame[..length]) {
                    return true;
                }
            }
            false
        })
    }

    fn drain(&self) {
        while recv(self.socket.as_raw_fd(), &mut [0; 128], MsgFlags::empty()).is_ok() {}
    }

    /// Sends an ARP probe for the VIP and returns whether it is answered.
    fn probe_is_answered(&self, limit: Duration) -> bool {
        self.drain();
        self.send(probe([2, 0, 0, 0, 0, 1], IP.into()));
        self.receives(limit, claims_the_vip)
    }

    /// Sends a frame. The guard may drop it.
    fn send(&self, (protocol, frame): (u16, Vec<u8>)) {
        let to = crate::sys::link_address(self.index, protocol).unwrap();
        let sent = sendto(self.socket.as_raw_fd(), &frame, &to, MsgFlags::empty());
        assert!(matches!(sent, Ok(_) | Err(nix::errno::Errno::ENOBUFS)), "{sent:?}");
    }

    /// Announces the VIPs and returns whether the announcement arrives.
    fn announcement_arrives(&self, linux: &mut Linux, limit: Duration) -> bool {
        self.drain();
        for frame in 0..linux.frames() {
            linux.announce(frame);
        }
        self.receives(limit, claims_the_vip)
    }
}

fn claims_the_vip(frame: &[u8]) -> bool {
    parse_claim(frame).is_some_and(|(_, ip)| ip == IpAddr::from(IP))
}

fn opened() -> Linux {
    let on = |ip: IpAddr, prefix| InterfaceAddress { ip, prefix, interface: "near".into() };
    let addresses = vec![on(IP.into(), 32), on(IP6.parse().unwrap(), 128)];
    let linux = Linux::open("edge", addresses, GuardKind::Kernel).unwrap();
    // These tests do not refresh the VIPs, which would expire after one second.
    linux.placement.configure(&linux.addresses, &linux.options, 600, &Default::default());
    linux
}

#[test]
fn guard_blocks_vip_traffic_without_a_lease() {
    in_a_namespace(|| {
        let mut linux = opened();
        let far = Far::new(ARP);
        let far6 = Far::new(IPV6);
        linux.build().unwrap();
        linux.add().unwrap();
        assert!(linux.carrier() && linux.frames() == 3);
        assert!(!far.probe_is_answered(FRAME_WAIT) && !far.announcement_arrives(&mut linux, FRAME_WAIT));
        let is_advertisement = |frame: &[u8]| frame.get(54) == Some(&136);
        far6.drain();
        linux.announce(2);
        assert!(!far6.receives(FRAME_WAIT, is_advertisement));

        linux.open(Duration::from_secs(60)).unwrap();
        assert!(far.probe_is_answered(TIMEOUT) && far.announcement_arrives(&mut linux, TIMEOUT));
        linux.announce(2);
        assert!(far6.receives(TIMEOUT, is_advertisement));
        // Each `open` call replaces the time for which the packet filter passes VIP traffic. This call
        // shortens it from 60 s to 100 ms, so the VIP must be blocked after the sleep.
        linux.open(Duration::from_millis(100)).unwrap();
        sleep(Duration::from_millis(150));
        assert!(!far.probe_is_answered(FRAME_WAIT) && !far.announcement_arrives(&mut linux, FRAME_WAIT));

        linux.open(Duration::from_secs(60)).unwrap();
        linux.close();
        assert!(!far.probe_is_answered(FRAME_WAIT));
        assert!(linux.remove() && linux.remove());
        linux.demolish();
    });
}

/// Runs `test` with a closed guard and the VIPs on `near`: with this kernel's hooks, then without the egress hook.
fn with_both_hooks(test: fn(Linux)) {
    for is_forced in [false, true] {
        in_a_namespace(move || {
            let mut linux = opened();
            linux.guard.uses_output_hooks |= is_forced;
            linux.build().unwrap();
            sh(&format!("ip addr add {IP}/24 dev near; ip addr add {IP6}/64 dev near nodad"));
            test(linux);
        });
    }
}

#[test]
fn nothing_claims_a_vip_without_a_lease() {
    with_both_hooks(|mut linux| {
        sh("ip neigh add 10.9.8.2 lladdr 02:00:00:00:00:02 dev near");
        let far = Far::new(ARP);
        let far4 = Far::new(0x0800);
        let far6 = Far::new(IPV6);
        let socket = UdpSocket::bind((IP, 0)).unwrap();
        let ip6: IpAddr = IP6.parse().unwrap();
        let mut unknown = 10..;
        let mut leaks = |linux: &mut Linux, limit| {
            for receiver in [&far, &far4, &far6] {
                receiver.drain();
            }
            // Sending fails while the guard is closed.
            let _ = socket.send_to(b"?", "10.9.8.2:9");
            let _ = socket.send_to(b"?", (Ipv4Addr::new(10, 9, 8, unknown.next().unwrap()), 9));
            let sends_request = far.receives(limit, claims_the_vip);
            // The kernel joins the VIP's multicast group from a work queue, so the probe is repeated.
            let advertises = eventually(limit, || {
                far6.send(probe([2, 0, 0, 0, 0, 1], ip6));
                far6.receives(FRAME_WAIT, |frame| parse_claim(frame).is_some_and(|(_, ip)| ip == ip6))
            });
            let sends_datagram = far4.receives(limit, |frame| frame.get(26..30) == Some(&IP.octets()[..]));
            let answers = far.probe_is_answered(limit);
            [sends_request, advertises, sends_datagram, answers, far.announcement_arrives(linux, limit)]
        };

        assert_eq!(leaks(&mut linux, FRAME_WAIT), [false; 5]);
        linux.open(10 * TIMEOUT).unwrap();
        assert_eq!(leaks(&mut linux, TIMEOUT), [true; 5]);
        linux.open(Duration::from_millis(20)).unwrap();
        sleep(FRAME_WAIT);
        assert_eq!(leaks(&mut linux, FRAME_WAIT), [false; 5]);
        if !linux.guard.uses_output_hooks {
            Far::on("near", ARP).send(announcements([2, 0, 0, 0, 0, 1], IP.into()).remove(0));
            assert!(!far.receives(FRAME_WAIT, claims_the_vip), "the egress hook covers packet sockets");
        }

        linux.open(10 * TIMEOUT).unwrap();
        Kernel::drain(&mut linux, 10 * TIMEOUT).unwrap();
        assert!(!far.announcement_arrives(&mut linux, FRAME_WAIT) && !far.probe_is_answered(FRAME_WAIT));
        linux.demolish();
        assert_eq!(output("nft list tables"), "");
    });
}

#[test]
fn closed_guard_admits_the_announcements_of_the_holder() {
    with_both_hooks(|_linux| {
        sh(&format!(
            "ip addr del {IP}/24 dev near; ip neigh add {IP} lladdr 02:00:00:00:00:01 dev near nud stale"
        ));
        let far = Far::new(ARP);
        for frame in announcements([2, 0, 0, 0, 0, 2], IP.into()) {
            far.send(frame);
        }
        wait::for_text("02:00:00:00:00:02", || output("ip neigh show dev near"));
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn saved_lease_does_not_open_the_guard() {
    with_both_hooks(|mut linux| {
        const LEASE: Duration = Duration::from_secs(3);
        let far = Far::new(ARP);
        linux.open(LEASE).unwrap();
        let saved = output("nft list ruleset");
        sleep(LEASE + FRAME_WAIT);
        for prefix in ["", "flush ruleset"] {
            sh(&format!("nft -f - <<'E'\n{prefix}\n{saved}E"));
            assert!(!far.probe_is_answered(FRAME_WAIT), "{}", output("nft list ruleset"));
        }
    });
}

#[test]
fn renewal_restores_a_deleted_guard() {
    with_both_hooks(|mut linux| {
        let far = Far::new(ARP);
        sh("nft flush ruleset");
        linux.open(TIMEOUT).unwrap();
        assert!(far.probe_is_answered(TIMEOUT));
        sh("nft flush ruleset");
        linux.close();
        assert!(linux.is_guard_in_force() && !far.probe_is_answered(FRAME_WAIT));
    });
}

#[test]
fn firewall_reload_during_a_handover_keeps_relaying_unlisted_connections() {
    in_a_namespace(|| {
        let mut linux = opened();
        let relays_unlisted =
            || output("nft list map netdev lb_edge_relay settling4").contains(&IP.to_string());
        linux.relay(&[VipLocation { ip: IP.into(), mac: [2; 6] }]).unwrap();
        assert!(relays_unlisted());

        sh("nft flush ruleset");
        linux.repair_handover_tables();
        assert!(relays_unlisted());

        linux.settle();
        linux.repair_handover_tables();
        assert!(!relays_unlisted());
    });
}

#[test]
fn vips_are_removed_at_the_end_of_the_lease_without_a_request() {
    in_a_namespace(|| {
        // Unlike an address, a route does not expire by itself.
        let route = VirtualRoute {
            destination: [10, 90, 0, 0].into(),
            prefix: 16,
            gateway: None,
            interface: Some("near".into()),
            source: None,
            metric: None,
            table: None,
        };
        let mut linux =
            opened().with_options(VipOptions { routes: vec![route], ..VipOptions::default() }).unwrap();
        let is_placed = || output("ip route").contains("10.90.0.0/16");
        linux.spawn_placement().unwrap();
        linux.build().unwrap();
        linux.open(10 * TIMEOUT).unwrap();
        linux.add().unwrap();
        wait::until("the route is added", is_placed);
        linux.open(Duration::from_millis(20)).unwrap();
        wait::until("the route is removed", || !is_placed());
        linux.open(10 * TIMEOUT).unwrap();
        wait::until("a renewal restores the route", is_placed);
    });
}

#[test]
fn new_vip_list_applies_in_place() {
    in_a_namespace(|| {
        let on = |ip: IpAddr| InterfaceAddress { ip, prefix: 32, interface: "near".into() };
        let kept = on([10, 9, 8, 1].into());
        let dropped = on([10, 9, 8, 2].into());
        let linux = Linux::open("edge", vec![kept.clone(), dropped], GuardKind::Kernel).unwrap();
        let (remote, orders) = agent::pair().unwrap();
        let updates = VipUpdates::new().unwrap();
        let service = Service::start(orders, linux, 10 * TIMEOUT, updates.clone()).unwrap();
        let mut remote = remote.with(service);
        let far = Far::new(ARP);

        remote.rebuild_guard();
        remote.open_guard(Instant::now() + 5 * TIMEOUT);
        let mut guarded_vips = || {
            remote.add_addresses();
            let shown = output("ip addr");
            let placed = ["10.9.8.1/", "10.9.8.2/", "10.9.8.7/"].map(|ip| shown.contains(ip));
            remote.status().guarded.then_some(placed)
        };
        wait::for_value(Some([true, true, false]), &mut guarded_vips);
        updates.send(vec![kept, on(IP.into())], VipOptions::default());
        wait::for_value(Some([true, false, true]), guarded_vips);
        assert!(
            far.receives(TIMEOUT, |frame| parse_claim(frame).is_some_and(|(_, ip)| ip == IpAddr::from(IP)))
        );
        remote.close_guard();
        wait::until("the guard is closed", || remote.status().settled);
        assert!(!far.probe_is_answered(FRAME_WAIT), "the guard covers the new VIP");
    });
}

#[test]
fn address_conflicts_are_detected_for_ipv4_and_ipv6() {
    in_a_namespace(|| {
        let mut linux = opened();
        let ip6: IpAddr = IP6.parse().unwrap();
        for (ip, claims) in [(IpAddr::from(IP), 2), (ip6, 1), ("fd00::8".parse().unwrap(), 0)] {
            for (protocol, frame) in announcements([2, 0, 0, 0, 0, 1], ip) {
                let far = Far::new(protocol);
                let to = crate::sys::link_address(far.index, protocol).unwrap();
                sendto(far.socket.as_raw_fd(), &frame, &to, MsgFlags::empty()).unwrap();
            }
            sleep(FRAME_WAIT);
            let mut reported = 0;
            wait::until(&format!("the claims for {ip} are reported"), || {
                reported += linux.take_events().claims;
                reported >= claims
            });
            assert_eq!(reported, claims, "{ip}");
        }
        // The socket that detects address conflicts must receive only neighbour advertisements, so an IPv6
        // ping must not reach it.
        sh(
            "ip -6 addr add fd00::1/64 dev near nodad; ping -6 -c 1 -W 1 -I near ff02::1 >/dev/null 2>&1 || true",
        );
        let [_, advertisements] = &linux.interfaces[0].conflict_sockets[..] else { panic!("not two") };
        assert!(recv(advertisements.as_raw_fd(), &mut [0; 128], MsgFlags::empty()).is_err());
    });
}

#[test]
fn only_external_changes_are_reported() {
    in_a_namespace(|| {
        let mut linux = opened();
        linux.build().unwrap();
        linux.open(Duration::from_millis(20)).unwrap();
        linux.add().unwrap();
        sleep(Duration::from_millis(60));
        assert_eq!(linux.take_events(), super::KernelEvents::default());
        sh("ip addr del 10.9.8.7/32 dev near");
        let events = linux.take_events();
        assert!(events.address_lost && !events.guard_lost, "{events:?}");

        sh("ip link set far down");
        let events =
            wait::for_some("the link goes down", || Some(linux.take_events()).filter(|events| events.link));
        assert!(!events.link_up && !linux.carrier(), "{events:?}");
        sh("ip link set far up");
        wait::until("the link comes up", || linux.take_events().link_up);
        assert!(linux.carrier());
        sh("ip link set near address 02:00:00:00:00:07");
        assert!(linux.take_events().link_up, "a new MAC address must be announced");

        for change in ["flush ruleset", "delete element netdev lb_edge addresses4 { 10.9.8.7 }"] {
            linux.build().unwrap();
            assert!(!linux.take_events().guard_lost);
            sh(&format!("nft '{change}'"));
            assert!(linux.take_events().guard_lost, "{change}");
        }
        sh("ip link del near");
        assert!(linux.take_events().link);
        assert!(linux.build().is_err() && !linux.carrier());
    });
}

#[test]
fn a_dump_that_a_change_interrupts_is_repeated() {
    in_a_namespace(|| {
        const RTM_GETADDR: u16 = 22;
        const DUMP: u16 = 0x301;
        // These addresses fill several datagrams.
        sh("for a in $(seq 8); do seq -f \"address add 10.1.$a.%g/32 dev near\" 250; done | ip -batch -");
        let mut request = MessageBuffer::default();
        request.message(RTM_GETADDR, DUMP, |body| body.0.extend_from_slice(&[2, 0, 0, 0, 0, 0, 0, 0]));

        let mut has_deleted = false;
        let mut routes = Socket::open(SockProtocol::NetlinkRoute, 0).unwrap();
        let found = routes.list(&request.0, |message| {
            if !std::mem::replace(&mut has_deleted, true) {
                sh("ip address del 10.1.1.1/32 dev near");
            }
            // The address is the first attribute after the `ifaddrmsg`.
            message.body.get(12..16).filter(|ip| ip.starts_with(&[10, 1])).map(<[u8]>::to_vec)
        });
        let found = found.unwrap();
        assert_eq!((found.len(), found.contains(&vec![10, 1, 1, 1])), (1999, false));
    });
}
