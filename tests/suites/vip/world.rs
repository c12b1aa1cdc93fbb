//! The test network: private network namespaces for the hosts and a client, joined by bridges. Each
//! host has `eth0` towards clients, `eth1` towards the other nodes and, if there are backend
//! servers, `eth2` towards them. It also has a [firewall](super::firewall), and routes for a container behind `veth0`.

use crate::support::cluster::{Cluster, Node};
use crate::vip::firewall::{FIREWALL, MASQUERADE};
use lb_harness::host::Need;
use lb_harness::{debian, skip};
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use tempfile::TempDir;

/// The IPv4 VIP.
pub(crate) const VIP: [u8; 4] = [10, 77, 0, 100];
pub(crate) const VIP6: &str = "fd77::100";
/// The client's IPv4 address.
pub(crate) const CLIENT: [u8; 4] = [10, 77, 0, 99];
pub(crate) const CLIENT6: &str = "fd77::99";

pub(crate) fn vips() -> [IpAddr; 2] {
    [VIP.into(), VIP6.parse().unwrap()]
}

pub(crate) type Mac = [u8; 6];

/// Returns the client-facing MAC address of host `number`. The client has number 0x99.
pub(crate) const fn mac(number: u8) -> Mac {
    [2, 0x4c, 0x42, 0, 0, number]
}

pub(crate) const CLIENT_MAC: Mac = mac(0x99);

/// The network namespaces of one test, deleted on drop.
pub(crate) struct World {
    tag: String,
    pub(crate) hosts: usize,
    /// Number of hosts that follow those of the cluster.
    spares: usize,
    /// Whether a wait for the holder also demands that the hosts and their containers reach the VIPs. A test that
    /// clears this gives its reason.
    pub(crate) has_local_clients: bool,
    /// Whether lb runs with `user` and `chroot`, as it is usually deployed.
    pub(crate) is_confined: bool,
    /// Index of the host that runs a witness: an lb node that votes but never holds the VIP.
    pub(crate) witness: Option<usize>,
    pub(crate) dir: Arc<TempDir>,
}

impl World {
    /// Creates the namespaces, or skips the test and returns `None` if that is not possible.
    pub(crate) fn new(name: &str, hosts: usize) -> Option<Self> {
        Self::create(name, hosts, 0)
    }

    /// Like [`Self::new`], with a further host that is no member of the cluster.
    pub(crate) fn with_spare(name: &str, hosts: usize) -> Option<Self> {
        Self::create(name, hosts, 1)
    }

    fn create(name: &str, hosts: usize, spares: usize) -> Option<Self> {
        static CREATED: AtomicUsize = AtomicUsize::new(0);
        if !skip::unless(&[Need::Root, Need::Namespaces, Need::NetRaw]) {
            return None;
        }
        debian::require_all([debian::IP, debian::NFT])?;

        let tag = format!("lbv{}{name}{}-", std::process::id(), CREATED.fetch_add(1, Relaxed));
        let dir = Arc::new(tempfile::Builder::new().prefix("lbv").tempdir().unwrap());
        let is_pair = crate::support::cluster::layout::is_pair();
        let hosts = if is_pair { 2 } else { hosts };
        let world =
            Self { tag, hosts, spares, has_local_clients: true, is_confined: true, witness: None, dir };
        if !world.try_sh(&format!("ip netns add {}", world.net())) {
            skip::because("cannot create a network namespace");
            return None;
        }

        // Creating a namespace succeeded, so privileges are sufficient. A failure here means a bug in the
        // setup script or a missing kernel feature.
        if !world.try_sh(&world.script()) {
            // IPv6 is not probed earlier, because a new namespace can have it although the host has disabled it.
            if skip::unless(&[Need::Ipv6]) {
                skip::missing_tool("cannot create a bridge, a veth pair, a NAT chain or a netdev table");
            }
            return None;
        }

        if is_pair {
            world.add_default_routes();
        }
        world.warm_neighbour_caches();
        Some(world)
    }

    /// Returns the setup script. It starts few processes, because every test runs it.
    fn script(&self) -> String {
        let net = self.net();
        let client = self.client();
        let wire = |port: &str, bridge: &str, namespace: &str, name: &str, mac: &str| {
            format!(
                "link add {port} up master {bridge} type veth peer name {name} address 02:4c:42:00:{mac} netns {namespace}\n"
            )
        };

        let mut namespaces = format!("netns add {client}\n");
        let mut wires = "link add br0 up type bridge\nlink add br1 up type bridge\n".to_owned();
        wires += &wire("client", "br0", &client, "eth0", "00:99");
        let mut hosts = batch(&client, &(interface("eth0", "10.77.0.99", CLIENT6) + "link set lo up\n"));
        for host in 0..self.hosts + self.spares {
            let namespace = self.host(host);
            let number = host + 1;
            namespaces += &format!("netns add {namespace}\nnetns add {}\n", self.container(host));
            wires += &wire(&format!("p{host}"), "br0", &namespace, "eth0", &format!("00:0{number}"));
            wires += &wire(&format!("q{host}"), "br1", &namespace, "eth1", &format!("01:0{number}"));
            hosts += &self.host_script(host);
        }
        format!("ip -batch - <<E\n{namespaces}E\n{}{hosts}", batch(&net, &wires))
    }

    fn host_script(&self, host: usize) -> String {
        let namespace = self.host(host);
        let container = self.container(host);
        let number = host + 1;
        let gateway = format!("10.88.{number}.1");
        let gateway6 = format!("fd88:{number}::1");
        // Forwarding needs a link-local address for neighbour solicitations, and the automatic one is tentative at first.
        let outside = format!(
            "link set lo up\n{}link set eth1 up\naddr add 10.78.0.{number}/24 dev eth1\n\
             link add veth0 type veth peer name eth0 netns {container}\n{}addr add fe80::1/64 dev veth0 nodad\n",
            interface("eth0", &format!("10.77.0.{number}"), &format!("fd77::{number}")),
            interface("veth0", &gateway, &gateway6)
        );
        let inside = format!(
            "link set lo up\n{}route add default via {gateway}\nroute add default via {gateway6}\n",
            interface("eth0", &format!("10.88.{number}.2"), &format!("fd88:{number}::2"))
        );

        // The table `probe` fails early if the kernel lacks the netdev ingress and egress hooks. lb uses them to
        // block VIP traffic on a node that has no lease.
        let probe = "table netdev probe {\nchain in { type filter hook ingress device eth0 priority 0; }\n\
                     chain out { type filter hook egress device eth0 priority 0; }\n}\n";
        let [probe, cleanup] = if host == 0 { [probe, "nft delete table netdev probe"] } else { ["", ""] };
        format!(
            "{}{}ip netns exec {namespace} sh -ec 'cd /proc/sys/net; echo 1 >ipv4/ip_forward\n\
             echo 1 >ipv6/conf/all/forwarding; nft -f -; {cleanup}' <<E\n{FIREWALL}{MASQUERADE}{probe}E\n",
            batch(&namespace, &outside),
            batch(&container, &inside)
        )
    }

    /// Creates a cluster with a node on each host, without starting the nodes. `setup` must keep the network.
    pub(crate) fn into_cluster<S>(self, setup: impl FnOnce(Self) -> S) -> Cluster<S> {
        let link = |host: usize| format!("10.78.0.{}:7000", host + 1).parse().unwrap();
        let nodes = (0..self.hosts).map(|host| Node::new(link(host), Some(self.host(host)))).collect();
        let witness = self.witness;
        let is_confined = self.is_confined;
        let mut cluster = Cluster::with_nodes(Arc::clone(&self.dir), nodes, setup(self));
        cluster.witness = witness;
        if is_confined {
            cluster.confine();
        }
        cluster
    }

    /// Makes all hosts resolve each other and the client. Otherwise a new holder's own ARP requests, which have the
    /// VIP as their sender, would update its neighbours even if they missed its announcements.
    pub(crate) fn warm_neighbour_caches(&self) {
        const DISCARD: u16 = 9;
        let hosts = self.hosts;
        let greet = move || {
            for (any, network) in [("0.0.0.0", "10.77.0."), ("::", "fd77::")] {
                let socket = UdpSocket::bind((any, 0)).unwrap();
                for number in (1..=hosts).chain([99]) {
                    // A fault may have removed the route.
                    let _ = socket.send_to(&[], (format!("{network}{number}"), DISCARD));
                }
            }
        };

        let threads: Vec<_> = (0..hosts).map(|host| Self::within(&self.host(host), greet)).collect();
        for thread in threads {
            thread.join().unwrap();
        }
    }

    /// Makes the client the default gateway of all hosts.
    pub(crate) fn add_default_routes(&self) {
        let routes = format!("route replace default via 10.77.0.99\nroute replace default via {CLIENT6}\n");
        let hosts = (0..self.hosts + self.spares).map(|host| batch(&self.host(host), &routes));
        self.sh(&hosts.collect::<String>());
    }

    /// Returns the name of the backend servers' namespace.
    pub(crate) fn servers(&self) -> String {
        format!("{}s", self.tag)
    }

    /// Returns the name of the network namespace that contains the bridges. Host N's `eth0`, `eth1` and
    /// `eth2` are connected to the bridge ports `pN`, `qN` and `rN`.
    pub(crate) fn net(&self) -> String {
        format!("{}n", self.tag)
    }

    /// Returns the name of a host's namespace.
    pub(crate) fn host(&self, index: usize) -> String {
        format!("{}{index}", self.tag)
    }

    /// Returns the name of the namespace of a host's container.
    pub(crate) fn container(&self, index: usize) -> String {
        format!("{}k{index}", self.tag)
    }

    /// Returns the index of the spare host.
    pub(crate) fn spare(&self) -> usize {
        assert!(self.spares > 0, "the network has no spare host");
        self.hosts
    }

    pub(crate) fn client(&self) -> String {
        format!("{}c", self.tag)
    }

    /// Returns a name prefix unique to this test.
    pub(crate) fn tag(&self) -> &str {
        &self.tag
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn sh(&self, script: &str) {
        assert!(self.try_sh(script), "{script}");
    }

    pub(crate) fn try_sh(&self, script: &str) -> bool {
        Command::new("sh").args(["-ec", script]).stdin(Stdio::null()).status().unwrap().success()
    }

    /// Runs `work` on a new thread in a network namespace.
    pub(crate) fn within<T: Send + 'static>(
        namespace: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let namespace = File::open(format!("/run/netns/{namespace}")).unwrap();
        thread::spawn(move || {
            setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
            work()
        })
    }

    /// Runs `work` on a new thread in the client's namespace.
    pub(crate) fn on_client<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        Self::within(&self.client(), work)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let others = [self.client(), self.servers(), self.net()];
        let hosts = (0..self.hosts + self.spares).flat_map(|index| [self.host(index), self.container(index)]);
        let lines: String = hosts.chain(others).map(|name| format!("netns del {name}\n")).collect();
        self.try_sh(&format!("ip -force -batch - 2>/dev/null <<E\n{lines}E"));
    }
}

/// Returns a shell command that runs the `ip` commands in `lines` in a namespace.
fn batch(namespace: &str, lines: &str) -> String {
    format!("ip -n {namespace} -batch - <<E\n{lines}E\n")
}

/// Returns the `ip` commands that bring up an interface with an address of each family.
fn interface(name: &str, ipv4: &str, ipv6: &str) -> String {
    format!("link set {name} up\naddr add {ipv4}/24 dev {name}\naddr add {ipv6}/64 dev {name} nodad\n")
}
