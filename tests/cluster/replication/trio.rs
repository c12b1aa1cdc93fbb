//! A three-node cluster controlled through its runtime API sockets.

use crate::cluster::layout::{self, members};
use lb_harness::{Launch, Proxy, eventually};
use nix::sys::signal::Signal;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// Timeout for every wait. Generous, because a busy machine can cause extra elections.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Indexes of all nodes.
pub(crate) const ALL: [usize; 3] = [0, 1, 2];

/// The three nodes of a test cluster.
pub(crate) struct Trio {
    dir: TempDir,
    own: Vec<SocketAddr>,
    links: Vec<SocketAddr>,
    nodes: Vec<Option<Proxy>>,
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
        let dir = tempfile::Builder::new().prefix("lbs").tempdir().unwrap();
        std::fs::write(dir.path().join("secret"), "shared by these three alone").unwrap();
        std::fs::write(dir.path().join("keys.map"), "a 0\nb 0\n").unwrap();
        let ports = layout::free_ports;
        let mut trio = Self {
            dir,
            own: ports(),
            links: ports(),
            nodes: vec![None, None, None],
            lines: members().map(lines).collect(),
        };
        members().for_each(|index| trio.start_node(index));
        trio.settle();
        trio
    }

    /// Waits until every running node can commit a command.
    pub(crate) fn settle(&self) {
        for index in self.running() {
            let told = || self.command(index, "set weight b/s3 1") == "\n";
            assert!(eventually(TIMEOUT, told), "{}", self.command(index, "show cluster"));
        }
    }

    /// Waits until a node reports `follower` and a quorum, as a rolling restart does. A node that wins an election
    /// reports `leader` even before it has caught up, so it must step down first.
    pub(crate) fn wait_until_ready(&self, index: usize) {
        let status = || self.command(index, "show cluster");
        let is_ready = || {
            let status = status();
            if status.contains(", leader, ") {
                let _ = socket_command(&self.socket(index), "cluster step-down");
            }
            status.contains(", follower, ") && status.contains("quorum: yes")
        };
        assert!(eventually(TIMEOUT, is_ready), "{}", status());
    }

    /// Returns the indexes of the running nodes.
    pub(crate) fn running(&self) -> Vec<usize> {
        ALL.into_iter().filter(|index| self.nodes[*index].is_some()).collect()
    }

    /// Returns the path of the map file that all nodes load.
    pub(crate) fn map(&self) -> String {
        self.dir.path().join("keys.map").display().to_string()
    }

    pub(crate) fn name(index: usize) -> String {
        format!("lb{}", index + 1)
    }

    /// Returns a node's data directory.
    pub(crate) fn data_dir(&self, index: usize) -> PathBuf {
        self.dir.path().join(Self::name(index))
    }

    /// Returns the path of a node's runtime API socket that has `cluster-write`.
    pub(crate) fn socket(&self, index: usize) -> PathBuf {
        self.dir.path().join(format!("{}.sock", Self::name(index)))
    }

    /// Returns the path of a node's second runtime API socket. It lacks the `cluster-write` option, so it
    /// rejects commands that would change the whole cluster.
    pub(crate) fn local_only_socket(&self, index: usize) -> PathBuf {
        self.dir.path().join(format!("{}n.sock", Self::name(index)))
    }

    /// Returns the address of a node's main frontend.
    pub(crate) fn front(&self, index: usize) -> SocketAddr {
        self.own[index]
    }

    fn config(&self, index: usize) -> String {
        let (name, own) = (Self::name(index), self.own[index]);
        let node = |of: usize| format!(" node {} {}\n", Self::name(of), self.links[of]);
        let nodes: String = members().map(node).collect();
        let path = |name: &str| self.dir.path().join(name).display().to_string();
        format!(
            "global\n localpeer {name}\n nbthread 1\n stats socket {} level admin cluster-write\n \
             stats socket {} level admin\n\
             defaults\n mode http\n timeout client 5s\n timeout connect 5s\n timeout server 5s\n\
             frontend own\n bind {own}\n http-request set-header x-key %[path,map({})]\n \
             http-request return status 200 content-type text/plain string here unless {{ path_beg /b }}\n \
             default_backend b\n\
             frontend other\n bind {}\n maxconn 10\n default_backend b\n\
             backend b\n balance roundrobin\n server s1 127.0.0.1:1\n server s2 127.0.0.1:2\n server s3 127.0.0.3:3\n{}\
             cluster edge\n{nodes} data-dir {}\n secret-file {}\n election-timeout 300ms 600ms\n heartbeat 60ms\n{}",
            self.socket(index).display(),
            self.local_only_socket(index).display(),
            self.map(),
            self.other(index),
            self.lines[index],
            path(&name),
            path("secret"),
            layout::section_lines(),
        )
    }

    /// Returns the bind address of a node's second frontend.
    fn other(&self, index: usize) -> String {
        format!("unix@{}", self.dir.path().join(format!("{}.front", Self::name(index))).display())
    }

    /// Sets the extra lines in a node's `backend` section. They take effect at its next start or reload.
    pub(crate) fn set_backend_lines(&mut self, index: usize, lines: &str) {
        self.lines[index] = lines.to_owned();
    }

    pub(crate) fn start_node(&mut self, index: usize) {
        let launch = Launch::new(crate::lb()).config(&self.config(index));
        self.nodes[index] = Some(layout::start(index, launch.listening_on(self.own[index])));
    }

    /// Rewrites a node's configuration and reloads it.
    pub(crate) fn reload(&mut self, index: usize) {
        let config = self.config(index);
        let node = self.nodes[index].as_mut().unwrap();
        let before = node.stderr().matches("Loading success.").count();
        std::fs::write(node.dir().join("haproxy.cfg"), config).unwrap();
        node.signal(Signal::SIGUSR2).unwrap();
        let loaded = || node.stderr().matches("Loading success.").count() > before;
        assert!(eventually(TIMEOUT, loaded), "{}", node.stderr());
    }

    pub(crate) fn signal(&mut self, index: usize, signal: Signal) {
        self.nodes[index].as_mut().unwrap().signal(signal).unwrap();
    }

    /// Kills a node with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self, index: usize) {
        let mut node = self.nodes[index].take().unwrap();
        node.signal(Signal::SIGKILL).unwrap();
        node.wait(TIMEOUT).expect("the process does not exit");
    }

    /// Sends a command to a node and returns the response, or an empty string on an I/O error.
    ///
    /// A busy machine can cause a leader change, which makes a command fail temporarily. Such a command is
    /// retried if at least two nodes are running.
    pub(crate) fn command(&self, index: usize, line: &str) -> String {
        const TRANSIENT_ERRORS: [&str; 4] =
            ["Not committed:", "Commit status unknown", "Committed, but", "# this output may be stale"];
        let mut answer = String::new();
        let majority = self.running().len() > 1;
        let _ = eventually(TIMEOUT, || {
            answer = socket_command(&self.socket(index), line).unwrap_or_default();
            !majority || !TRANSIENT_ERRORS.iter().any(|lost| answer.contains(lost))
        });
        answer
    }

    /// Returns a node's stderr.
    pub(crate) fn stderr(&self, index: usize) -> String {
        self.nodes[index].as_ref().map(Proxy::stderr).unwrap_or_default()
    }

    /// Waits for a node that reports itself as leader with a quorum, and returns its index.
    pub(crate) fn leader(&self) -> usize {
        let mut leader = None;
        let found = eventually(TIMEOUT, || {
            let all = self.running();
            leader = all.iter().copied().find(|index| {
                let shown = self.command(*index, "show cluster");
                shown.contains(", leader, term") && shown.contains("quorum: yes")
            });
            leader.is_some()
        });
        assert!(found, "there is no leader");
        leader.unwrap()
    }

    /// Returns a node's map entries and server states as text, for comparison with other nodes. Omits the
    /// entry IDs, which differ between nodes.
    pub(crate) fn state(&self, index: usize) -> String {
        let map = self.command(index, &format!("show map {}", self.map()));
        let pairs = map.lines().filter_map(|line| Some(line.split_once(' ')?.1.to_owned() + "\n"));
        let servers = self.command(index, "show servers state b");
        let columns = |line: &str| {
            let words: Vec<_> = line.split(' ').collect();
            [3, 4, 6, 7, 18].map(|at| *words.get(at).unwrap_or(&"")).join(" ") + "\n"
        };
        let servers: String = servers.lines().skip(2).filter(|line| !line.is_empty()).map(columns).collect();
        pairs.collect::<String>() + &servers
    }
}
