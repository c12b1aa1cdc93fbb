//! `routed` and `anycast` addresses: three nodes run BIRD with the example configuration, and a multipath router
//! connects them to a client.

use crate::support::cluster::config::LONG_TIMEOUTS;
use crate::support::cluster::{Cluster, HasVip, TIMEOUT, in_namespace};
use crate::vip::client::LocalClient;
use crate::vip::world::World;
use lb_harness::{Proxy, debian};
use nix::sys::signal::Signal;
use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::process::Command;
use std::time::Instant;

const ANYCAST: &str = "203.0.113.10";
const ANYCAST6: &str = "2001:db8:a::10";
const ROUTED: &str = "203.0.113.20";
const ROUTED6: &str = "2001:db8:a::20";

const ROUTER: &str = "router id 10.77.0.99;\nprotocol device {}\n\
    protocol kernel { merge paths on; ipv4 { export all; }; }\nprotocol kernel { merge paths on; ipv6 { export all; }; }\n\
    template bgp node { local 10.77.0.99 as 65000; passive on; error wait time 1, 1;\n\
    ipv4 { import all; export none; }; ipv6 { import all; export none; }; }\n";

type RoutedNetwork = Cluster<Routers>;

struct Routers {
    /// BIRD on the router, and then on each node.
    daemons: Vec<Proxy>,
    world: World,
}

impl RoutedNetwork {
    fn start(name: &str) -> Option<Self> {
        let bird = debian::BIRD.require()?.display().to_string();
        let mut site = World::new(name, 3)?.into_cluster(|world| Routers { daemons: Vec::new(), world });
        site.timeout = 2 * TIMEOUT;
        let router = site.world.client();
        let client = site.world.servers();
        site.world.add_default_routes();
        site.world.sh(&format!(
            "ip netns add {client}
             ip -n {router} link add outside type veth peer name eth0 netns {client}
             ip -n {router} link set outside up
             ip -n {client} link set eth0 up
             ip -n {router} addr add 10.80.0.1/24 dev outside
             ip -n {router} addr add fd80::1/64 dev outside nodad
             ip -n {client} addr add 10.80.0.2/24 dev eth0
             ip -n {client} addr add fd80::2/64 dev eth0 nodad
             ip -n {client} route add default via 10.80.0.1
             ip -n {client} route add default via fd80::1
             ip netns exec {router} sh -ec 'cd /proc/sys/net; for file in ipv4/ip_forward ipv6/conf/all/forwarding; do echo 1 >$file; done'"
        ));

        // Policy 3 hashes these fields: addresses, protocol and ports. Policy 1 would reuse the hash of the client's
        // socket, which crosses a veth pair and changes with every retransmission timeout.
        site.world.sh(&format!(
            "ip netns exec {router} sh -ec 'for family in /proc/sys/net/ipv[46]; do \
             echo 0x37 >$family/fib_multipath_hash_fields; echo 3 >$family/fib_multipath_hash_policy; done'"
        ));

        let mut configs = vec![(router, ROUTER.to_owned())];
        for number in 1..=3 {
            configs[0].1 += &format!("protocol bgp from node {{ neighbor 10.77.0.{number} as 65001; }}\n");
            let own = include_str!("../../../examples/routing/bird.conf")
                .replace("192.0.2.11", &format!("10.77.0.{number}"));
            configs.push((site.world.host(number - 1), own.replace("192.0.2.1", "10.77.0.99")));
        }

        for (namespace, config) in configs {
            let [file, socket] =
                ["conf", "ctl"].map(|end| site.path(&format!("{namespace}.{end}")).display().to_string());
            fs::write(&file, config).unwrap();
            site.daemons
                .push(in_namespace(&namespace, &[&bird, "-f", "-c", &file, "-s", &socket]).start().unwrap());
        }

        for index in 0..3 {
            site.start_node(index);
        }
        site.wait_for(ANYCAST, &[0, 1, 2]);
        Some(site)
    }

    fn start_node(&mut self, index: usize) {
        let config = format!(
            "{} nbthread 1
             defaults
                 mode http
                 timeout client 5s
             frontend site
                 bind {ANYCAST}:80,{ANYCAST6}:80,{ROUTED}:80,{ROUTED6}:80
                 http-request use-service prometheus-exporter if {{ path /metrics }}
                 http-request return status 200 content-type text/plain string {index}
             udp-lb echo
                 dgram-bind *:7
                 server s 10.77.0.99:7
             {} virtual-ip {ANYCAST} anycast
                 virtual-ip {ANYCAST6} anycast
                 virtual-ip {ROUTED} routed
                 virtual-ip {ROUTED6} routed
             {LONG_TIMEOUTS} track-interface eth1
                 track-script \"/usr/bin/test ! -e {}\" interval 200ms timeout 20s\n",
            self.global_section(index),
            self.cluster_section(index),
            self.node_file(index, "sick")
        );

        let file = self.node_file(index, "cfg");
        fs::write(&file, config).unwrap();
        let launch = self.on_host(index, &[crate::lb(), "-W", "-db", "-f", &file]);
        self.spawn(index, launch);
    }

    /// Returns the nodes to which the router sends packets for `address`.
    fn next_hops(&self, address: &str) -> Vec<usize> {
        let (family, network) = if address.contains(':') { ("-6", "fd77::") } else { ("-4", "10.77.0.") };
        let output =
            Command::new("ip").args([family, "-n", &self.world.client(), "route", "show", address]).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        (0..3).filter(|index| text.contains(&format!("via {network}{} ", index + 1))).collect()
    }

    #[track_caller]
    fn wait_for(&self, address: &str, nodes: &[usize]) {
        self.wait_until(&format!("{address} via {nodes:?}"), || self.next_hops(address) == nodes);
    }

    /// Opens `count` connections from the client, and returns how many each node answered.
    fn spread(&self, address: &str, count: usize) -> [usize; 3] {
        let address = SocketAddr::new(address.parse().unwrap(), 80);
        let request = move || {
            let mut stream = TcpStream::connect_timeout(&address, TIMEOUT / 10)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            let mut response = Vec::new();
            stream.read_to_end(&mut response).map(|_| response.pop())
        };
        let request = move |_| request().inspect_err(|error| println!("{address}: {error}")).ok()?;
        let names: Vec<u8> =
            World::within(&self.world.servers(), move || (0..count).filter_map(request).collect())
                .join()
                .unwrap();
        [b'0', b'1', b'2'].map(|name| names.iter().filter(|one| **one == name).count())
    }

    /// Asserts that a datagram to `address` is echoed from that address.
    #[track_caller]
    fn assert_echoes(&self, address: &str) {
        let server = self.world.on_client(|| UdpSocket::bind("10.77.0.99:7").unwrap()).join().unwrap();
        let client =
            World::within(&self.world.servers(), || UdpSocket::bind("10.80.0.2:0").unwrap()).join().unwrap();
        for socket in [&server, &client] {
            socket.set_read_timeout(Some(TIMEOUT / 10)).unwrap();
        }
        client.connect((address, 7)).and_then(|()| client.send(b"a")).unwrap();
        let forwarded = server.recv_from(&mut [0]).and_then(|(_, from)| server.send_to(b"b", from));
        let echoed = client.recv(&mut [0]);
        assert!(echoed.is_ok(), "{forwarded:?} {echoed:?}\n{}", self.all_logs());
    }
}

impl HasVip for Routers {
    fn find_holder(site: &RoutedNetwork, which: impl Fn(usize) -> bool) -> Option<usize> {
        let [only] = site.next_hops(ROUTED)[..] else { return None };
        if !which(only) || site.spread(ROUTED, 1)[only] != 1 {
            return None;
        }
        let vips = [ROUTED, ROUTED6].map(|vip| vip.parse::<IpAddr>().unwrap());
        let clients = LocalClient::all((0..3).filter(|host| site.is_live(*host)), &vips);
        let is_unmoved = || site.next_hops(ROUTED) == [only];
        let unserved = LocalClient::unserved(&site.world, clients, &only.to_string(), |failed| failed);
        assert!(
            unserved.is_empty() || !is_unmoved(),
            "{only} does not serve {unserved:?}\n{}",
            site.all_logs()
        );
        unserved.is_empty().then_some(only)
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn anycast_flows_are_spread_over_the_healthy_nodes() {
    let Some(mut site) = RoutedNetwork::start("ra") else { return };
    site.wait_for(ANYCAST6, &[0, 1, 2]);
    site.signal(0, Signal::SIGUSR2);
    for address in [ANYCAST, ANYCAST6] {
        let spread = site.spread(address, 300);
        assert!(
            spread.iter().sum::<usize>() == 300 && spread.iter().all(|count| *count > 50),
            "{spread:?}\n{}",
            site.all_logs()
        );
    }
    site.assert_echoes(ANYCAST);

    let address = SocketAddr::new(ANYCAST.parse().unwrap(), 80);
    let scrape = move || lb_harness::http_request(address, "GET /metrics", &[], "").unwrap().text();
    // A node polls for its BGP session, so the router can have the route before the node reports it.
    site.wait_until("the metric", || {
        let metrics = World::within(&site.world.servers(), scrape).join().unwrap();
        metrics.contains(&format!("\nlb_cluster_announces_address{{address=\"{ANYCAST}\"}} 1\n"))
    });

    site.wait_until("maintenance", || site.command(1, "cluster maintenance on") == "\n");
    site.wait_for(ANYCAST, &[0, 2]);
    site.wait_until("the reason for the withdrawal", || {
        site.command(1, "show cluster routes")
            .contains("203.0.113.10: withdrawn, this node is in maintenance")
    });
    site.wait_until("the end of maintenance", || site.command(1, "cluster maintenance off") == "\n");
    site.wait_for(ANYCAST, &[0, 1, 2]);
    fs::write(site.node_file(2, "sick"), "").unwrap();
    site.wait_for(ANYCAST, &[0, 1]);
    fs::remove_file(site.node_file(2, "sick")).unwrap();
    site.world.sh(&format!("ip -n {} link set q0 down", site.world.net()));
    site.wait_for(ANYCAST, &[1, 2]);
    site.world.sh(&format!("ip -n {} link set q0 up", site.world.net()));

    for signal in [Signal::SIGSTOP, Signal::SIGKILL, Signal::SIGTERM, Signal::SIGUSR1] {
        site.wait_for(ANYCAST, &[0, 1, 2]);
        let begun = Instant::now();
        match signal {
            Signal::SIGSTOP | Signal::SIGKILL => site.signal_all(0, signal),
            _ => site.signal(0, signal),
        }
        site.wait_for(ANYCAST, &[1, 2]);
        println!("{signal}: withdrawn after {:?}", begun.elapsed());
        site.wait_for(ANYCAST6, &[1, 2]);
        assert_eq!(site.spread(ANYCAST, 30).iter().sum::<usize>(), 30);

        if signal == Signal::SIGSTOP {
            site.signal_all(0, Signal::SIGCONT);
        } else {
            site.reap(0);
            site.wait_until("the worker's exit", || site.command(0, "show info").is_empty());
            site.start_node(0);
        }
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn only_the_holder_announces_a_routed_address() {
    let Some(site) = RoutedNetwork::start("rr") else { return };
    // The holder cannot step down until another node has a BGP session.
    site.wait_for(ANYCAST, &[0, 1, 2]);
    let first = site.holder();
    assert!(site.command(first, "show cluster").contains("address: 203.0.113.20 (routed)"));
    site.assert_echoes(ROUTED);

    // The holder refuses until the other nodes' new ranks have reached it.
    site.wait_until("the step-down", || {
        site.command(first, "cluster step-down");
        lb_harness::eventually(TIMEOUT / 10, || site.next_hops(ROUTED) != [first])
    });
    let second = site.holder_among(|index| index != first);

    let begun = Instant::now();
    site.signal_all(second, Signal::SIGKILL);
    site.holder_among(|index| index != second);
    println!("moved after {:?}", begun.elapsed());
    site.assert_echoes(ROUTED);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn holder_without_a_bgp_session_hands_over() {
    let Some(mut site) = RoutedNetwork::start("rb") else { return };
    let first = site.holder();
    site.daemons[first + 1].signal(Signal::SIGKILL).unwrap();
    site.holder_among(|index| index != first);
    site.wait_until("the reason", || site.command(first, "show cluster routes").contains("no BGP session"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn best_remaining_node_announces_the_anycast_address() {
    let Some(site) = RoutedNetwork::start("rl") else { return };
    for node in [1, 2] {
        site.wait_until("maintenance", || site.command(node, "cluster maintenance on") == "\n");
    }
    site.wait_for(ANYCAST, &[0]);
    site.signal_all(0, Signal::SIGKILL);
    site.wait_until("a node in maintenance", || matches!(site.next_hops(ANYCAST)[..], [1 | 2]));
    let other = 3 - site.holder_among(|index| index != 0);
    fs::write(site.node_file(other, "sick"), "").unwrap();
    site.wait_until("the end of maintenance", || site.command(other, "cluster maintenance off") == "\n");
    site.wait_for(ANYCAST, &[other]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn thawed_node_catches_up_before_it_announces_the_anycast_address() {
    let Some(site) = RoutedNetwork::start("rf") else { return };
    site.signal_all(0, Signal::SIGSTOP);
    site.wait_for(ANYCAST, &[1, 2]);
    assert_catches_up_after_thaw(&site);
}

/// The monitor's freeze lets the route expire, and the worker's requests to announce it pile up meanwhile.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_catches_up_after_its_route_has_expired_however_briefly_the_worker_was_frozen() {
    let Some(site) = RoutedNetwork::start("rm") else { return };
    site.signal(0, Signal::SIGSTOP);
    site.wait_for(ANYCAST, &[1, 2]);
    site.signal_all(0, Signal::SIGSTOP);
    assert_catches_up_after_thaw(&site);
}

fn assert_catches_up_after_thaw(site: &RoutedNetwork) {
    // Without the other nodes, the thawed one cannot catch up. It announces the address once its wait has ended.
    for node in [1, 2] {
        site.signal_all(node, Signal::SIGKILL);
    }
    site.signal_all(0, Signal::SIGCONT);
    site.wait_until("the wait for the other nodes", || {
        site.command(0, "show cluster routes").contains("203.0.113.10: withdrawn, this node is catching up")
    });
    site.wait_for(ANYCAST, &[0]);
}
