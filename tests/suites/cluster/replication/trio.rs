//! A three-node cluster controlled through its runtime API sockets.

use crate::support::cluster::Cluster;
use crate::support::cluster::config::{DEFAULTS, HAS_REALTIME, timer_lines};
use crate::support::cluster::layout::{self, members};
use lb_harness::{Launch, wait};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// Timeout for every wait. Generous, because a busy machine can cause extra elections.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const SHORT_TIMERS: &str = " election-timeout 300ms 600ms\n heartbeat 60ms\n";
/// Indexes of all nodes.
pub(crate) const ALL: [usize; 3] = [0, 1, 2];

pub(crate) type Trio = Cluster<Proxies>;

/// The setup in which each node has a map, two frontends and a backend for commands to change.
pub(crate) struct Proxies {
    own: Vec<SocketAddr>,
    /// Extra backend lines for each node's configuration.
    lines: Vec<String>,
}

/// Sends a command to a runtime API socket and returns the response, including its final blank
/// line.
pub(crate) fn socket_command(socket: &Path, line: &str) -> io::Result<String> {
    lb_harness::command(socket, line, TIMEOUT)
}

impl Trio {
    /// Starts three nodes and waits until they accept replicated commands.
    pub(crate) fn start() -> Self {
        Self::start_with(|_| String::new())
    }

    /// Starts three nodes, adding `lines(index)` to each node's backend.
    pub(crate) fn start_with(lines: impl Fn(usize) -> String) -> Self {
        let lines = members().map(lines).collect();
        let mut trio = Self::on_loopback(Proxies { own: layout::free_ports(), lines });
        trio.timeout = TIMEOUT;
        trio.repeats_commands = true;
        fs::write(trio.map(), "a 0\nb 0\n").unwrap();
        for index in members() {
            trio.start_node(index);
        }
        trio.settle();
        trio
    }

    /// Waits until every running node can commit a command.
    pub(crate) fn settle(&self) {
        for index in self.running() {
            wait::for_value("\n", || self.command(index, "set weight b/s3 1"));
        }
    }

    /// Waits until a node reports `follower` and a quorum, as a rolling restart does. A node that wins an election
    /// reports `leader` even before it has caught up, so it must step down first.
    pub(crate) fn wait_until_ready(&self, index: usize) {
        let is_ready = || {
            let status = self.command(index, "show cluster");
            if status.contains(", leader, ") {
                let _ = socket_command(&self.socket(index), "cluster step-down");
            }
            status.contains(", follower, ") && status.contains("quorum: yes")
        };
        wait::until("a follower with a quorum", is_ready);
    }

    /// Returns the path of the map file that all nodes load.
    pub(crate) fn map(&self) -> String {
        self.path("keys.map").display().to_string()
    }

    /// Returns the path of a node's second runtime API socket. It has none of lb's own options.
    pub(crate) fn plain_socket(&self, index: usize) -> PathBuf {
        self.node_file(index, "local").into()
    }

    /// Returns the address of a node's main frontend.
    pub(crate) fn front(&self, index: usize) -> SocketAddr {
        self.own[index]
    }

    fn config(&self, index: usize) -> String {
        let own = self.own[index];
        let timers = if *HAS_REALTIME { SHORT_TIMERS.to_owned() } else { timer_lines() };
        format!(
            "{} nbthread 1\n stats socket {} level admin\n{DEFAULTS}\
             frontend own\n bind {own}\n http-request set-header x-key %[path,map({})]\n \
             http-request return status 200 content-type text/plain string here unless {{ path_beg /b }}\n \
             default_backend b\n\
             frontend other\n bind unix@{}\n maxconn 10\n default_backend b\n\
             backend b\n balance roundrobin\n server s1 127.0.0.1:1\n server s2 127.0.0.1:2\n server s3 127.0.0.3:3\n{}\
             {}{timers}{}",
            self.global_section(index),
            self.plain_socket(index).display(),
            self.map(),
            self.node_file(index, "front"),
            self.lines[index],
            self.cluster_section(index),
            layout::section_lines(),
        )
    }

    /// Sets the extra lines in a node's `backend` section. They take effect at its next start or reload.
    pub(crate) fn set_backend_lines(&mut self, index: usize, lines: &str) {
        self.lines[index] = lines.to_owned();
        if self.running().contains(&index) {
            fs::write(self.node(index).dir().join("haproxy.cfg"), self.config(index)).unwrap();
        }
    }

    pub(crate) fn start_node(&mut self, index: usize) {
        let launch = Launch::new(crate::lb()).config(&self.config(index)).listening_on(self.own[index]);
        self.spawn(index, launch);
    }

    /// Returns a node's map entries and server states as text, for comparison with other nodes. Omits the
    /// entry IDs, which differ between nodes.
    pub(crate) fn state(&self, index: usize) -> String {
        let map = self.command(index, &format!("show map {}", self.map()));
        let pairs = map.lines().filter_map(|line| Some(line.split_once(' ')?.1.to_owned() + "\n"));
        let servers = self.command(index, "show servers state b");
        let columns = |line: &str| {
            let words: Vec<_> = line.split(' ').collect();
            // The name, address, administrative state, weight and port.
            [3, 4, 6, 7, 18].map(|at| *words.get(at).unwrap_or(&"")).join(" ") + "\n"
        };
        let servers: String = servers.lines().skip(2).filter(|line| !line.is_empty()).map(columns).collect();
        pairs.collect::<String>() + &servers
    }
}
