//! A test cluster with one process per node, normally three; see [`layout`].

use crate::cluster::watch::probe_once;
pub(crate) use crate::support::cluster::TIMEOUT;
use crate::support::cluster::config::{DEFAULTS, timer_lines};
use crate::support::cluster::layout::{self, members};
use crate::support::cluster::{Cluster, HasVip, Node};
use lb_harness::loopback::Network;
use lb_harness::{Launch, loopback};
use nix::sys::signal::Signal;
use std::net::{IpAddr, SocketAddr};

pub(crate) type Nodes = Cluster<Frontends>;

/// The setup in which each node has a frontend of its own and one on the VIP.
pub(crate) struct Frontends {
    /// Loopback network that contains the VIPs and the nodes' source addresses.
    pub(crate) network: Network,
    /// The VIP and its port.
    pub(crate) front: SocketAddr,
    own: Vec<SocketAddr>,
    /// Extra command-line arguments for every node.
    pub(crate) args: Vec<&'static str>,
    /// Extra lines for the `cluster` section, optionally followed by further sections.
    cluster_lines: String,
    /// Extra lines for the frontend that binds the VIP.
    pub(crate) frontend_lines: String,
    work: Vec<SocketAddr>,
}

impl Nodes {
    /// Creates a cluster without starting its nodes.
    pub(crate) fn new() -> Self {
        let network = Network::reserve().unwrap();
        let front = SocketAddr::new(
            layout::lan_address(100).unwrap_or(network.host(100)),
            loopback::free_port().unwrap().port(),
        );
        Self::on_loopback(Frontends {
            network,
            front,
            own: layout::free_ports(),
            args: Vec::new(),
            cluster_lines: String::new(),
            frontend_lines: String::new(),
            work: layout::free_ports(),
        })
    }

    /// Starts three nodes and waits until one holds the VIP.
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts two regular nodes and a witness, which has index `witness`. A pair has only the former.
    pub(crate) fn start_with_witness(witness: usize) -> Self {
        let mut site = Self::new();
        site.witness = Some(witness).filter(|witness| members().contains(witness));
        site.start_all();
        site
    }

    /// Like [`Self::start`], with extra command-line arguments.
    pub(crate) fn start_with(args: &[&'static str]) -> Self {
        let mut site = Self::new();
        site.args = args.to_vec();
        site.start_all();
        site
    }

    /// Starts the nodes and waits until all of them report the same VIP holder. From then on, any two
    /// of them can form a quorum.
    pub(crate) fn start_all(&mut self) {
        for index in members() {
            self.start_node(index);
        }
        self.wait_for_agreement();
        if layout::is_survivor() {
            self.stop_node(1, Signal::SIGKILL);
            self.wait_for_status(0, "\npair: serving alone");
        }
    }

    /// Waits until all nodes report the same VIP holder.
    pub(crate) fn wait_for_agreement(&self) {
        let holder = |index| {
            let status = self.command(index, "show cluster");
            members().find(|holder| status.contains(&format!("\nholder: {}\n", Self::name(*holder))))
        };
        let agree = || holder(0).is_some_and(|first| members().all(|index| holder(index) == Some(first)));
        self.wait_until("agreement on a holder", agree);
    }

    /// Allocates another node without starting it, and returns its index.
    pub(crate) fn allocate_node(&mut self) -> usize {
        self.own.push(loopback::free_port().unwrap());
        self.work.push(loopback::free_port().unwrap());
        self.nodes.push(Node::new(loopback::free_port().unwrap(), None));
        self.nodes.len() - 1
    }

    /// Appends lines to the `cluster` section of nodes started afterwards.
    pub(crate) fn append_config(&mut self, lines: &str) {
        self.cluster_lines += lines;
    }

    /// Returns the address of a node's own frontend, which does not depend on the VIP.
    pub(crate) fn own(&self, index: usize) -> SocketAddr {
        self.own[index]
    }

    /// Returns a spare address on which node `index` can listen. Tests write it as `%WORK%` in their
    /// configuration lines.
    pub(crate) fn work(&self, index: usize) -> SocketAddr {
        self.work[index]
    }

    /// Returns the address from which node `index` connects to backend servers. Tests write it as `%SOURCE%`
    /// in their configuration lines.
    pub(crate) fn source(&self, index: usize) -> IpAddr {
        let host = u8::try_from(index + 1).unwrap();
        layout::lan_address(host).unwrap_or(self.network.host(host))
    }

    /// Returns a node's configuration. Both frontends respond with the node's name.
    pub(crate) fn config(&self, index: usize) -> String {
        let name = Self::name(index);
        let own = self.own[index];
        let front = self.front;
        let timers = timer_lines();
        let holding = if layout::is_pair() { "interface eth0\n pair on" } else { "bind-only" };
        format!(
            "{} nbthread 2\n{DEFAULTS}\
             frontend own\n bind {own}\n stats enable\n stats uri /stats\n \
             http-request use-service prometheus-exporter if {{ path /metrics }}\n \
             http-request return status 200 content-type text/plain string {name} unless {{ path /stats }}\n\
             frontend site\n bind {front}\n{} \
             http-request return status 200 content-type text/plain string {name} unless {{ path /slow }}\n\
             {} virtual-ip {} {holding}\n{timers}{}",
            self.global_section(index),
            self.frontend_lines,
            self.cluster_section(index),
            front.ip(),
            self.cluster_lines
                .replace("%WORK%", &self.work[index].to_string())
                .replace("%SOURCE%", &self.source(index).to_string())
        )
    }

    /// Starts a node and waits until its frontend (for a witness, its cluster port) is listening.
    pub(crate) fn start_node(&mut self, index: usize) {
        let launch = Launch::new(crate::lb()).config(&self.config(index));
        let launch = self.args.iter().fold(launch, |launch, word| launch.arg(word));
        let listening = if self.witness == Some(index) { self.link(index) } else { self.own[index] };
        self.spawn(index, launch.listening_on(listening));
    }

    /// Stops a node with `signal` and returns its stderr. If it was a pair's survivor, the other node starts alone.
    pub(crate) fn stop_node(&mut self, index: usize, signal: Signal) -> String {
        self.signal(index, signal);
        let stderr = self.reap(index);
        if layout::is_survivor() && self.running().is_empty() {
            self.start_node(1 - index);
        }
        stderr
    }

    /// Returns the index of the node that responds at `at`, if any.
    pub(crate) fn responder(&self, at: SocketAddr) -> Option<usize> {
        self.index_of(&probe_once(at)?)
    }
}

impl HasVip for Frontends {
    fn find_holder(site: &Nodes, which: impl Fn(usize) -> bool) -> Option<usize> {
        site.responder(site.front).filter(|index| which(*index))
    }
}
