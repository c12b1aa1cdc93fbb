//! A test cluster with one process per node, normally three; see [`layout`].

use crate::cluster::layout::{self, members};
use crate::cluster::watch::probe_once;
use lb_harness::loopback::Network;
use lb_harness::{Launch, Proxy, command, eventually, loopback};
use nix::sys::signal::Signal;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// Timeout for every wait. Generous, because a busy machine can cause extra elections.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// The nodes of a test cluster and their addresses.
pub(crate) struct Nodes {
    dir: TempDir,
    /// Loopback network that contains the VIPs and the nodes' source addresses.
    pub(crate) network: Network,
    /// The VIP and its port.
    pub(crate) front: SocketAddr,
    own: Vec<SocketAddr>,
    links: Vec<SocketAddr>,
    nodes: Vec<Option<Proxy>>,
    /// Index of the witness node, which only votes.
    pub(crate) witness: Option<usize>,
    /// Nodes that have no `node` line in the configuration.
    pub(crate) omitted: Vec<usize>,
    /// Extra command-line arguments for every node.
    args: Vec<&'static str>,
    /// Extra lines for the `cluster` section, optionally followed by further sections.
    cluster_lines: String,
    /// Extra lines for the frontend that binds the VIP.
    pub(crate) frontend_lines: String,
    /// Certificate directory. If `None`, the nodes authenticate with a shared secret.
    pub(crate) keys: Option<PathBuf>,
    work: Vec<SocketAddr>,
}

impl Nodes {
    /// Creates a cluster without starting its nodes.
    pub(crate) fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("lbc").tempdir().unwrap();
        std::fs::write(dir.path().join("secret"), "shared by these three alone").unwrap();
        let network = Network::reserve().unwrap();
        let front = SocketAddr::new(
            layout::lan_address(100).unwrap_or(network.host(100)),
            loopback::free_port().unwrap().port(),
        );
        let (own, links) = (layout::free_ports(), layout::free_ports());
        Self {
            dir,
            network,
            front,
            own,
            links,
            nodes: members().map(|_| None).collect(),
            witness: None,
            omitted: Vec::new(),
            args: Vec::new(),
            cluster_lines: String::new(),
            frontend_lines: String::new(),
            keys: None,
            work: layout::free_ports(),
        }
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
        members().for_each(|index| self.start_node(index));
        self.wait_for_agreement();
        if layout::is_survivor() {
            self.stop_node(1, Signal::SIGKILL);
            self.wait_for_output(0, "show cluster", "\npair: serving alone");
        }
    }

    /// Returns the indexes of the running nodes.
    pub(crate) fn running(&self) -> Vec<usize> {
        members().filter(|index| self.nodes[*index].is_some()).collect()
    }

    /// Waits until all nodes report the same VIP holder.
    pub(crate) fn wait_for_agreement(&self) {
        let holder = |index| {
            let status = self.command(index, "show cluster");
            members().find(|holder| status.contains(&format!("\nholder: {}\n", Self::name(*holder))))
        };
        let agree = || holder(0).is_some_and(|first| members().all(|index| holder(index) == Some(first)));
        assert!(eventually(TIMEOUT, agree), "the nodes do not agree on a holder\n{}", self.all_stderr());
    }

    /// Allocates another node without starting it, and returns its index.
    pub(crate) fn allocate_node(&mut self) -> usize {
        self.own.push(loopback::free_port().unwrap());
        self.links.push(loopback::free_port().unwrap());
        self.work.push(loopback::free_port().unwrap());
        self.nodes.push(None);
        self.nodes.len() - 1
    }

    /// Sends a runtime API command to a node and returns the response.
    pub(crate) fn command(&self, index: usize, line: &str) -> String {
        command(&self.socket(index), line, TIMEOUT).unwrap_or_default()
    }

    /// Waits until a node's response to the command `line` contains `text`.
    pub(crate) fn wait_for_output(&self, index: usize, line: &str, text: &str) {
        let shown = eventually(TIMEOUT, || self.command(index, line).contains(text));
        assert!(shown, "{text:?} is not in\n{}", self.command(index, line));
    }

    /// Waits until a node is a follower in contact with a quorum. The role alone is restored from disk at start.
    pub(crate) fn wait_until_follower(&self, index: usize) {
        self.wait_for_output(index, "show cluster", " follower, term ");
        self.wait_for_output(index, "show cluster", "quorum: yes");
    }

    /// Appends lines to the `cluster` section of nodes started afterwards.
    pub(crate) fn append_config(&mut self, lines: &str) {
        self.cluster_lines += lines;
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the address of a node's own frontend, which does not depend on the VIP.
    pub(crate) fn own(&self, index: usize) -> SocketAddr {
        self.own[index]
    }

    /// Returns the path of a node's runtime API socket.
    pub(crate) fn socket(&self, index: usize) -> PathBuf {
        self.path(&format!("{}.sock", Self::name(index)))
    }

    /// Returns the address on which a node listens for other nodes.
    pub(crate) fn link(&self, index: usize) -> SocketAddr {
        self.links[index]
    }

    pub(crate) fn name(index: usize) -> String {
        format!("lb{}", index + 1)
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
        let (name, own, front) = (Self::name(index), self.own[index], self.front);
        let kind = |of| if self.witness == Some(of) { " witness" } else { "" };
        let node = |of| format!(" node {} {}{}\n", Self::name(of), self.links[of], kind(of));
        let nodes: String = (0..self.nodes.len()).filter(|of| !self.omitted.contains(of)).map(node).collect();
        let trust = match &self.keys {
            Some(keys) => format!("crt {0}/{name}.pem ca-file {0}/ca.pem", keys.display()),
            None => format!("secret-file {}", self.path("secret").display()),
        };
        let holding = if layout::is_pair() { "interface eth0\n pair on" } else { "bind-only" };
        let answer = format!(" http-request return status 200 content-type text/plain string {name}\n");
        format!(
            "global\n localpeer {name}\n nbthread 2\n stats socket {} level admin cluster-write\n\
             defaults\n mode http\n timeout client 5s\n timeout connect 5s\n timeout server 5s\n\
             frontend own\n bind {own}\n stats enable\n stats uri /stats\n \
             http-request use-service prometheus-exporter if {{ path /metrics }}\n \
             http-request return status 200 content-type text/plain string {name} unless {{ path /stats }}\n\
             frontend site\n bind {front}\n{}{} unless {{ path /slow }}\n\
             cluster edge\n{nodes} virtual-ip {} {holding}\n data-dir {}\n {trust}\n \
             election-timeout 500ms 1s\n heartbeat 100ms\n{}",
            self.socket(index).display(),
            self.frontend_lines,
            answer.trim_end(),
            front.ip(),
            self.path(&name).display(),
            self.cluster_lines
                .replace("%WORK%", &self.work[index].to_string())
                .replace("%SOURCE%", &self.source(index).to_string())
        )
    }

    /// Starts a node and waits until its frontend (for a witness, its cluster port) is listening.
    pub(crate) fn start_node(&mut self, index: usize) {
        let launch = Launch::new(crate::lb()).config(&self.config(index));
        let launch = self.args.iter().fold(launch, |launch, word| launch.arg(word));
        let listening = if self.witness == Some(index) { self.links[index] } else { self.own[index] };
        self.nodes[index] = Some(layout::start(index, launch.listening_on(listening)));
    }

    pub(crate) fn node(&mut self, index: usize) -> &mut Proxy {
        self.nodes[index].as_mut().unwrap()
    }

    pub(crate) fn pid(&self, index: usize) -> u32 {
        self.nodes[index].as_ref().unwrap().pid()
    }

    /// Sends a signal to a node.
    pub(crate) fn signal(&mut self, index: usize, signal: Signal) {
        self.node(index).signal(signal).unwrap();
    }

    /// Stops a node with `signal` and returns its stderr. If it was a pair's survivor, the other node starts alone.
    pub(crate) fn stop_node(&mut self, index: usize, signal: Signal) -> String {
        self.signal(index, signal);
        let mut node = self.nodes[index].take().unwrap();
        node.wait(TIMEOUT).expect("the process does not exit");
        if layout::is_survivor() && self.running().is_empty() {
            self.start_node(1 - index);
        }
        node.stderr()
    }

    /// Waits until a node has logged `text` and exited, and returns its stderr.
    pub(crate) fn wait_for_log_and_exit(&mut self, index: usize, text: &str) -> String {
        self.wait_for_log(index, text);
        let mut node = self.nodes[index].take().unwrap();
        node.wait(TIMEOUT).expect("the process does not exit");
        node.stderr()
    }

    /// Returns the index of the node that responds at `at`, if any.
    pub(crate) fn responder(&self, at: SocketAddr) -> Option<usize> {
        let text = probe_once(at)?;
        (0..self.nodes.len()).find(|index| Self::name(*index) == text)
    }

    /// Waits until a node responds on the VIP and returns its index.
    pub(crate) fn holder(&self) -> usize {
        self.holder_among(|_| true)
    }

    /// Waits until a node that matches `which` responds on the VIP and returns its index.
    pub(crate) fn holder_among(&self, which: impl Fn(usize) -> bool) -> usize {
        let mut holder = None;
        let found = eventually(TIMEOUT, || {
            holder = self.responder(self.front).filter(|index| which(*index));
            holder.is_some()
        });
        assert!(found, "no node responds at {}\n{}", self.front, self.all_stderr());
        holder.unwrap()
    }

    pub(crate) fn all_stderr(&self) -> String {
        self.nodes.iter().flatten().map(Proxy::stderr).collect()
    }

    /// Makes `holder` step down and returns the next holder.
    pub(crate) fn step_down(&self, holder: usize) -> usize {
        assert_eq!(self.command(holder, "cluster step-down"), "\n");
        self.holder_among(|index| index != holder)
    }

    /// Waits until a node has logged `text`.
    pub(crate) fn wait_for_log(&mut self, index: usize, text: &str) {
        let node = self.node(index);
        assert!(
            eventually(TIMEOUT, || node.stderr().contains(text)),
            "not logged: {text}\n{}",
            node.stderr()
        );
    }
}
