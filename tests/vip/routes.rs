//! `routed` and `anycast` addresses: three nodes run BIRD with the example configuration, and a multipath router
//! connects them to a client.

use crate::vip::fixture::TIMEOUT;
use crate::vip::world::World;
use lb_harness::{command, debian, eventually};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const ANYCAST: &str = "203.0.113.10";
const ANYCAST6: &str = "2001:db8:a::10";
const ROUTED: &str = "203.0.113.20";

const ROUTER: &str = "router id 10.77.0.99;\nprotocol device {}\n\
    protocol kernel { merge paths on; ipv4 { export all; }; }\nprotocol kernel { merge paths on; ipv6 { export all; }; }\n\
    template bgp node { local 10.77.0.99 as 65000; passive on; error wait time 1, 1;\n\
    ipv4 { import all; export none; }; ipv6 { import all; export none; }; }\n";

struct RoutedNetwork {
    nodes: Vec<Child>,
    daemons: Vec<Child>,
    world: World,
}

impl RoutedNetwork {
    fn start(name: &str) -> Option<Self> {
        let bird = debian::BIRD.require()?.display().to_string();
        let mut site = Self { nodes: Vec::new(), daemons: Vec::new(), world: World::new(name, 3)? };
        let (router, client) = (site.world.client(), site.world.servers());
        site.world.add_default_routes();
        site.world.sh(&format!(
            "ip netns add {client}\nip -n {router} link add outside type veth peer name eth0 netns {client}\n\
             ip -n {router} link set outside up\nip -n {client} link set eth0 up\n\
             ip -n {router} addr add 10.80.0.1/24 dev outside\nip -n {router} addr add fd80::1/64 dev outside nodad\n\
             ip -n {client} addr add 10.80.0.2/24 dev eth0\nip -n {client} addr add fd80::2/64 dev eth0 nodad\n\
             ip -n {client} route add default via 10.80.0.1\nip -n {client} route add default via fd80::1\n\
             ip netns exec {router} sh -ec 'cd /proc/sys/net; for file in ipv4/ip_forward ipv6/conf/all/forwarding \
             ipv[46]/fib_multipath_hash_policy; do echo 1 >$file; done'"
        ));
        fs::write(site.world.path("secret"), "shared by these three alone").unwrap();
        fs::create_dir(site.world.path("jail")).unwrap();
        let mut configs = vec![(router, ROUTER.to_owned())];
        for number in 1..=3 {
            configs[0].1 += &format!("protocol bgp from node {{ neighbor 10.77.0.{number} as 65001; }}\n");
            let own = include_str!("../../examples/routing/bird.conf")
                .replace("192.0.2.11", &format!("10.77.0.{number}"));
            configs.push((site.world.host(number - 1), own.replace("192.0.2.1", "10.77.0.99")));
        }
        for (namespace, config) in configs {
            let [file, socket] = ["conf", "ctl"].map(|end| site.file(&format!("{namespace}.{end}")));
            fs::write(&file, config).unwrap();
            site.daemons.push(site.spawn(&namespace, &[&bird, "-f", "-c", &file, "-s", &socket]));
        }
        site.nodes = (0..3).map(|index| site.start_node(index)).collect();
        site.wait_for(ANYCAST, &[0, 1, 2]);
        Some(site)
    }

    fn file(&self, name: &str) -> String {
        self.world.path(name).display().to_string()
    }

    fn spawn(&self, namespace: &str, words: &[&str]) -> Child {
        let log = File::options().create(true).append(true).open(self.file("log")).unwrap();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", namespace]).args(words).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap()
    }

    fn start_node(&self, index: usize) -> Child {
        let path = |end: &str| self.file(&format!("{index}.{end}"));
        let nodes: String = (0..3).map(|node| format!(" node n{node} 10.78.0.{}:7000\n", node + 1)).collect();
        let config = format!(
            "global\n localpeer n{index}\n nbthread 1\n chroot {}\n user nobody\n stats socket {} level admin cluster-write\n\
             defaults\n mode http\n timeout client 5s\n\
             frontend site\n bind {ANYCAST}:80,{ANYCAST6}:80,{ROUTED}:80\n \
             http-request use-service prometheus-exporter if {{ path /metrics }}\n \
             http-request return status 200 content-type text/plain string {index}\n\
             udp-lb echo\n dgram-bind *:7\n server s 10.77.0.99:7\n\
             cluster edge\n{nodes} virtual-ip {ANYCAST} anycast\n virtual-ip {ANYCAST6} anycast\n virtual-ip {ROUTED} routed\n \
             data-dir {}\n secret-file {}\n election-timeout 500ms 1s\n heartbeat 100ms\n track-interface eth1\n \
             track-script \"/usr/bin/test ! -e {}\" interval 200ms timeout 20s\n",
            self.file("jail"),
            path("sock"),
            path("data"),
            self.file("secret"),
            path("sick")
        );
        fs::write(path("cfg"), config).unwrap();
        self.spawn(&self.world.host(index), &[crate::lb(), "-W", "-db", "-f", &path("cfg")])
    }

    fn pid(&self, index: usize) -> Pid {
        Pid::from_raw(self.nodes[index].id().cast_signed())
    }

    fn command(&self, index: usize, line: &str) -> String {
        command(&self.world.path(&format!("{index}.sock")), line, TIMEOUT).unwrap_or_default()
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
    fn wait(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let paced = || condition() || (std::thread::sleep(Duration::from_millis(10)), false).1;
        assert!(eventually(2 * TIMEOUT, paced), "{what}\n{}", fs::read_to_string(self.file("log")).unwrap());
    }

    #[track_caller]
    fn wait_for(&self, address: &str, nodes: &[usize]) {
        self.wait(&format!("{address} via {nodes:?}"), || self.next_hops(address) == nodes);
    }

    /// Opens `count` connections from the client, and returns how many each node answered.
    fn spread(&self, address: &str, count: usize) -> [usize; 3] {
        let address = SocketAddr::new(address.parse().unwrap(), 80);
        let ask = move |_| {
            let mut stream = TcpStream::connect_timeout(&address, TIMEOUT / 10).ok()?;
            stream.set_read_timeout(Some(TIMEOUT / 10)).ok()?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
            let mut response = Vec::new();
            stream.read_to_end(&mut response).ok()?;
            response.pop()
        };
        let names: Vec<u8> =
            World::within(&self.world.servers(), move || (0..count).filter_map(ask).collect())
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
        [&server, &client].iter().for_each(|socket| socket.set_read_timeout(Some(TIMEOUT / 10)).unwrap());
        client.connect((address, 7)).and_then(|()| client.send(b"a")).unwrap();
        let forwarded = server.recv_from(&mut [0]).and_then(|(_, from)| server.send_to(b"b", from));
        let echoed = client.recv(&mut [0]);
        assert!(
            echoed.is_ok(),
            "{forwarded:?} {echoed:?}\n{}",
            fs::read_to_string(self.file("log")).unwrap()
        );
    }

    /// Returns the node that serves the routed address, once it is the only one and is among `nodes`.
    #[track_caller]
    fn holder_among(&self, nodes: &[usize]) -> usize {
        let mut hops = Vec::new();
        self.wait("a holder", || {
            hops = self.next_hops(ROUTED);
            matches!(hops[..], [only] if nodes.contains(&only) && self.spread(ROUTED, 1)[only] == 1)
        });
        hops[0]
    }
}

impl Drop for RoutedNetwork {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().chain(&mut self.daemons) {
            if child.try_wait().is_ok_and(|status| status.is_none()) {
                let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
                let _ = child.wait();
            }
        }
    }
}

#[test]
fn anycast_flows_are_spread_over_the_healthy_nodes() {
    let Some(mut site) = RoutedNetwork::start("ra") else { return };
    site.wait_for(ANYCAST6, &[0, 1, 2]);
    kill(site.pid(0), Signal::SIGUSR2).unwrap();
    for address in [ANYCAST, ANYCAST6] {
        let spread = site.spread(address, 300);
        assert!(spread.iter().sum::<usize>() == 300 && spread.iter().all(|count| *count > 50), "{spread:?}");
    }
    site.assert_echoes(ANYCAST);
    let address = SocketAddr::new(ANYCAST.parse().unwrap(), 80);
    let scrape = move || lb_harness::http_request(address, "GET /metrics", &[], "").unwrap().text();
    // A node polls for its BGP session, so the router can have the route before the node reports it.
    site.wait("the metric", || {
        let metrics = World::within(&site.world.servers(), scrape).join().unwrap();
        metrics.contains(&format!("\nlb_cluster_announces_address{{address=\"{ANYCAST}\"}} 1\n"))
    });

    site.wait("maintenance", || site.command(1, "cluster maintenance on") == "\n");
    site.wait_for(ANYCAST, &[0, 2]);
    site.wait("the reason for the withdrawal", || {
        site.command(1, "show cluster routes")
            .contains("203.0.113.10: withdrawn, this node is in maintenance")
    });
    site.wait("the end of maintenance", || site.command(1, "cluster maintenance off") == "\n");
    site.wait_for(ANYCAST, &[0, 1, 2]);
    fs::write(site.file("2.sick"), "").unwrap();
    site.wait_for(ANYCAST, &[0, 1]);
    fs::remove_file(site.file("2.sick")).unwrap();
    site.world.sh(&format!("ip -n {} link set q0 down", site.world.net()));
    site.wait_for(ANYCAST, &[1, 2]);
    site.world.sh(&format!("ip -n {} link set q0 up", site.world.net()));

    for signal in [Signal::SIGSTOP, Signal::SIGKILL, Signal::SIGTERM, Signal::SIGUSR1] {
        site.wait_for(ANYCAST, &[0, 1, 2]);
        let (begun, is_fault) = (Instant::now(), matches!(signal, Signal::SIGSTOP | Signal::SIGKILL));
        if is_fault { killpg(site.pid(0), signal) } else { kill(site.pid(0), signal) }.unwrap();
        site.wait_for(ANYCAST, &[1, 2]);
        println!("{signal}: withdrawn after {:?}", begun.elapsed());
        site.wait_for(ANYCAST6, &[1, 2]);
        assert_eq!(site.spread(ANYCAST, 30).iter().sum::<usize>(), 30);
        if signal == Signal::SIGSTOP {
            killpg(site.pid(0), Signal::SIGCONT).unwrap();
        } else {
            assert!(
                eventually(TIMEOUT, || site.nodes[0].try_wait().unwrap().is_some()),
                "{signal} is ignored"
            );
            site.wait("the worker's exit", || site.command(0, "show info").is_empty());
            site.nodes[0] = site.start_node(0);
        }
    }
}

#[test]
fn only_the_holder_announces_a_routed_address() {
    let Some(site) = RoutedNetwork::start("rr") else { return };
    let others = |holder| (0..3).filter(|index| *index != holder).collect::<Vec<_>>();
    // The holder cannot step down until another node has a BGP session.
    site.wait_for(ANYCAST, &[0, 1, 2]);
    let first = site.holder_among(&[0, 1, 2]);
    assert!(site.command(first, "show cluster").contains("address: 203.0.113.20 (routed)"));
    site.assert_echoes(ROUTED);
    assert_eq!(site.command(first, "cluster step-down"), "\n");
    let second = site.holder_among(&others(first));
    let begun = Instant::now();
    killpg(site.pid(second), Signal::SIGKILL).unwrap();
    site.holder_among(&others(second));
    println!("moved after {:?}", begun.elapsed());
    site.assert_echoes(ROUTED);
}

#[test]
fn holder_without_a_bgp_session_hands_over() {
    let Some(mut site) = RoutedNetwork::start("rb") else { return };
    let first = site.holder_among(&[0, 1, 2]);
    site.daemons[first + 1].kill().unwrap();
    site.holder_among(&[(first + 1) % 3, (first + 2) % 3]);
    site.wait("the reason", || site.command(first, "show cluster routes").contains("no BGP session"));
}

#[test]
fn best_remaining_node_announces_the_anycast_address() {
    let Some(site) = RoutedNetwork::start("rl") else { return };
    for node in [1, 2] {
        site.wait("maintenance", || site.command(node, "cluster maintenance on") == "\n");
    }
    site.wait_for(ANYCAST, &[0]);
    killpg(site.pid(0), Signal::SIGKILL).unwrap();
    site.wait("a node in maintenance", || matches!(site.next_hops(ANYCAST)[..], [1 | 2]));
    let other = 3 - site.holder_among(&[1, 2]);
    fs::write(site.file(&format!("{other}.sick")), "").unwrap();
    site.wait("the end of maintenance", || site.command(other, "cluster maintenance off") == "\n");
    site.wait_for(ANYCAST, &[other]);
}
