//! Runs lb on the test hosts, either as a cluster or behind keepalived.

pub(crate) use crate::support::cluster::TIMEOUT;
use crate::support::cluster::config::{DEFAULTS, LONG_TIMEOUTS};
use crate::support::cluster::{Cluster, HasVip, layout};
use crate::vip::client::{Client, Echo, LocalClient, Observations, probe_http};
use crate::vip::fault::Fault;
use crate::vip::world::{VIP6, World, vips};
use lb_harness::Proxy;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Time for the test client's periodic probes to show which host holds the VIP.
pub(crate) const OBSERVATION_TIME: Duration = Duration::from_millis(500);

/// The mechanism that moves the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failover {
    /// An lb cluster. `long_timeouts` lengthens the election timeouts. `front` adds configuration lines
    /// after the frontend, and `more` adds them after the cluster section.
    Lb { long_timeouts: bool, arguments: &'static [&'static str], more: &'static str, front: &'static str },
    /// An lb cluster whose nodes have [one file](super::shared_file), and disks that a test can slow down.
    SharedFile { long_timeouts: bool, more: &'static str },
    /// keepalived, with this advertisement interval in seconds.
    Keepalived(&'static str),
    /// keepalived with the file `config`, in which `%PID%` stands for the proxy's process, and `%PRIORITY%` for
    /// `priority` on the first host and for less on the others.
    KeepalivedWith { config: &'static str, priority: u8, front: &'static str },
}

/// The lb setup for most tests, with long election timeouts because the machine may be busy.
pub(crate) const LB: Failover = Failover::Lb { long_timeouts: true, arguments: &[], more: "", front: "" };

pub(crate) type Lan = Cluster<Hosts>;

/// The setup in which each node has a host of its own, and the VIP moves between their interfaces.
pub(crate) struct Hosts {
    pub(crate) world: World,
    pub(crate) failover: Failover,
    /// The lb binary that hosts start.
    pub(crate) program: PathBuf,
    /// The node that a shared file prefers, on the nodes that start afterwards.
    pub(crate) preferred: Option<usize>,
    _echo: Echo,
}

/// Observations from injecting one fault.
pub(crate) struct Episode {
    pub(crate) seen: Observations,
    pub(crate) begun: Instant,
    /// Time at which the fault was removed.
    pub(crate) healed: Instant,
    pub(crate) first: usize,
    /// The host that took over the VIP, if any.
    pub(crate) second: Option<usize>,
}

impl Lan {
    /// Starts three hosts. Returns `None` if network namespaces are unavailable.
    pub(crate) fn start(name: &str, failover: Failover) -> Option<Self> {
        Self::start_with_hosts(name, failover, 3)
    }

    /// Starts `hosts` hosts. Returns `None` if network namespaces are unavailable.
    pub(crate) fn start_with_hosts(name: &str, failover: Failover, hosts: usize) -> Option<Self> {
        World::new(name, hosts).map(|world| Self::start_in(world, failover))
    }

    /// Starts three hosts with the earlier release `program`.
    pub(crate) fn start_with_binary(name: &str, failover: Failover, program: &Path) -> Option<Self> {
        World::new(name, 3).map(|world| Self::start_with(world, failover, program))
    }

    /// Starts lb on the hosts of an existing network.
    pub(crate) fn start_in(world: World, failover: Failover) -> Self {
        Self::start_with(world, failover, Path::new(crate::lb()))
    }

    fn start_with(world: World, failover: Failover, program: &Path) -> Self {
        let hosts = world.hosts;
        let echo = Echo::start(&world);
        let program = program.to_owned();
        let mut site =
            world.into_cluster(|world| Hosts { world, failover, program, preferred: None, _echo: echo });
        site.create_keys();
        if matches!(failover, Failover::SharedFile { .. }) {
            site.use_slow_disks();
        }

        for index in 0..hosts {
            site.start_host(index);
        }
        if layout::is_survivor() {
            for index in 0..hosts {
                site.wait_until_following(index);
            }
            site.signal_all(1, Signal::SIGKILL);
            site.wait_for_status(0, "pair: serving alone");
        }
        site.holder();
        site
    }

    pub(crate) fn is_lb(&self) -> bool {
        matches!(self.failover, Failover::Lb { .. } | Failover::SharedFile { .. })
    }

    /// Returns the indexes of the nodes other than the witness.
    pub(crate) fn proxies(&self) -> Vec<usize> {
        (0..self.world.hosts).filter(|host| self.witness != Some(*host)).collect()
    }

    pub(crate) fn start_host(&mut self, index: usize) {
        let name = Self::name(index);
        let answer = format!("http-request return status 200 content-type text/plain string {name}");
        let proxy = format!(
            "{} nbthread 1
             {DEFAULTS}frontend own
             bind 10.77.0.{}:8080
             http-request use-service prometheus-exporter\n",
            self.global_section(index),
            index + 1
        );
        let (config, arguments) = match self.failover {
            Failover::Lb { long_timeouts, arguments, more, front } => {
                let pair = if layout::is_pair() { " pair on\n" } else { "" };
                let times = if long_timeouts { LONG_TIMEOUTS } else { "" };
                let config = format!(
                    "{proxy}frontend site
                         bind 10.77.0.100:80
                         bind {VIP6}:80
                         {answer}
                     {front}{} virtual-ip 10.77.0.100 interface eth0
                         virtual-ip {VIP6} interface eth0
                     {pair}{times}{more}\n",
                    self.cluster_section(index)
                );
                (config, arguments)
            }
            Failover::SharedFile { .. } => {
                let launch = self.shared_launch(index, index, self.directory());
                return self.spawn(index, launch);
            }
            Failover::Keepalived(_) => (format!("{proxy}frontend site\n bind *:80\n {answer}\n"), &[][..]),
            Failover::KeepalivedWith { front, .. } => {
                (format!("{proxy}frontend site\n bind *:80\n {answer}\n{front}"), &["-W"][..])
            }
        };

        let file = self.node_file(index, "cfg");
        fs::write(&file, config).unwrap();
        let mut lb = self.on_host(index, &[self.program.to_str().unwrap()]).env("NODE", &name);
        for argument in arguments {
            lb = lb.arg(argument);
        }
        let lb = lb.arg("-f").arg(file);
        self.spawn(index, lb);
        if let Some(config) = self.keepalived_config(index, self.node(index).pid()) {
            let keepalived = start_keepalived(self, index, &config);
            self.nodes[index].processes.push(keepalived);
        }
    }

    fn keepalived_config(&self, index: usize, proxy: u32) -> Option<String> {
        match self.failover {
            Failover::Lb { .. } | Failover::SharedFile { .. } => None,
            Failover::Keepalived(interval) => {
                let peers: String = (0..self.world.hosts)
                    .filter(|peer| *peer != index)
                    .map(|peer| format!("10.77.0.{}\n", peer + 1))
                    .collect();
                let config = format!(
                    "vrrp_instance v {{\nstate BACKUP\ninterface eth0\nvirtual_router_id 7\npriority {}\nadvert_int {interval}\n\
                     nopreempt\nversion 3\nunicast_src_ip 10.77.0.{}\nunicast_peer {{\n{peers}}}\nvirtual_ipaddress {{\n10.77.0.100/32\n}}\n}}\n",
                    100 + index,
                    index + 1
                );
                Some(config)
            }
            Failover::KeepalivedWith { config, priority, .. } => {
                let priority = usize::from(priority) - 20 * index;
                Some(config.replace("%PID%", &proxy.to_string()).replace("%PRIORITY%", &priority.to_string()))
            }
        }
    }

    /// Returns the PID of a host's main keepalived process.
    pub(crate) fn keepalived(&self, index: usize) -> Pid {
        Pid::from_raw(self.nodes[index].processes[1].pid().cast_signed())
    }

    /// Kills any processes on a host and starts it again.
    pub(crate) fn restart(&mut self, index: usize) {
        self.kill_all(index);
        self.start_host(index);
    }

    /// Waits until a host has caught up with the cluster and has a quorum.
    pub(crate) fn wait_until_following(&self, index: usize) {
        let follows = || {
            let status = self.command(index, "show cluster");
            status.contains("\nquorum: yes\n") && !status.contains(", silent")
        };
        self.wait_until(&format!("{} follows the cluster", Self::name(index)), follows);
    }

    /// Runs `lb cluster` with `words` for a host. Returns the exit code and the standard error.
    pub(crate) fn operate(&self, index: usize, words: &str) -> (Option<i32>, String) {
        let mut lb = std::process::Command::new(crate::lb());
        lb.arg("cluster").args(words.split(' ')).arg("--socket").arg(self.socket(index));
        let output = lb.output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Returns the index of the host that responds at `ip`, if any.
    pub(crate) fn responder(&self, ip: &str) -> Option<usize> {
        let ip = ip.parse().unwrap();
        let name = self.world.on_client(move || probe_http(ip)).join().unwrap()?;
        self.index_of(&name)
    }

    /// Returns the host that serves all VIPs to the outside client, if `which` accepts it.
    pub(crate) fn outside_holder(&self, which: impl Fn(usize) -> bool) -> Option<usize> {
        let holder = self.responder("10.77.0.100").filter(|index| which(*index))?;
        (!self.is_lb() || self.responder(VIP6) == Some(holder)).then_some(holder)
    }

    /// Asserts that `holder` soon serves the clients on all hosts and in all containers, whatever their state.
    #[track_caller]
    pub(crate) fn assert_local_clients_reach(&self, holder: usize) {
        let clients = LocalClient::all(0..self.world.hosts, &vips());
        self.assert_none(
            holder,
            &LocalClient::unserved(&self.world, clients, &Self::name(holder), |all| all),
        );
    }

    #[track_caller]
    fn assert_none(&self, holder: usize, unserved: &[LocalClient]) {
        let name = Self::name(holder);
        assert!(
            unserved.is_empty(),
            "{name} serves the outside client, but not {unserved:?}\n{}",
            self.all_logs()
        );
    }

    /// Injects `fault` into the VIP holder under traffic, waits for another host to take over, and removes
    /// the fault.
    ///
    /// Panics if the fault requires a failover and lb performs none. keepalived is allowed to miss a
    /// failover.
    pub(crate) fn run_fault(&mut self, fault: Fault, round: usize) -> Episode {
        let first = self.holder();
        let client = Client::start(&self.world, self.is_lb());
        let started = Instant::now();
        sleep(OBSERVATION_TIME);

        // Randomise the fault's timing relative to the heartbeats.
        sleep(Duration::from_millis(u64::from(random() % 103)));
        fault.inject(self, first, round);
        let injected = Instant::now();

        let mut second = None;
        let limit = fault.observation_time().unwrap_or(if self.is_lb() { TIMEOUT } else { TIMEOUT / 4 });
        while injected.elapsed() < limit && (second.is_none() || fault.observation_time().is_some()) {
            sleep(Duration::from_millis(10));
            let name = client.answered_since(injected);
            second = (0..self.world.hosts).find(|index| *index != first && Some(Self::name(*index)) == name);
        }
        assert!(
            second.is_some() || !self.is_lb() || fault.observation_time().is_some(),
            "{fault:?}: {}",
            self.all_logs()
        );
        if let Some(second) = second
            && self.is_lb()
            && fault.observation_time().is_none()
        {
            self.wait_until("responses on both VIPs", || client.is_served_by(&Self::name(second)));
        }

        sleep(OBSERVATION_TIME);
        let healed = Instant::now();
        fault.heal(self, first);
        // Let the cluster settle: a restarted lb node first waits for its earlier leases to expire, and
        // with keepalived the original VRRP master takes the VIP back.
        sleep(OBSERVATION_TIME * if self.is_lb() { 4 } else { 12 });
        Episode { seen: client.stop(), begun: started, healed, first, second }
    }
}

impl HasVip for Hosts {
    /// Also waits for the clients on the live nodes that reach the holder's host, and in their containers. Their
    /// requests keep the neighbour caches warm for the next move.
    fn find_holder(site: &Lan, which: impl Fn(usize) -> bool) -> Option<usize> {
        let holder = site.outside_holder(which)?;
        if !site.is_lb() || !site.world.has_local_clients {
            return Some(holder);
        }

        let clients = LocalClient::all((0..site.world.hosts).filter(|host| site.is_live(*host)), &vips());
        let mut has_moved = false;
        let unserved = LocalClient::unserved(&site.world, clients, &Lan::name(holder), |failed| {
            has_moved = site.responder("10.77.0.100").is_some_and(|host| host != holder);
            if has_moved { Vec::new() } else { LocalClient::connected_to(&site.world, &failed, holder) }
        });

        if has_moved || !unserved.is_empty() && site.outside_holder(|host| host == holder).is_none() {
            return None;
        }
        site.assert_none(holder, &unserved);
        site.world.warm_neighbour_caches();
        Some(holder)
    }
}

pub(crate) fn start_keepalived<S>(site: &Cluster<S>, host: usize, config: &str) -> Proxy {
    let [file, pid, vrrp] =
        ["conf", "pid", "vrrp"].map(|end| site.node_file(host, &format!("keepalived.{end}")));
    fs::write(&file, config).unwrap();
    // keepalived does not start while a pid file names a killed process that init has not reaped.
    let _ = (fs::remove_file(&pid), fs::remove_file(&vrrp));
    let words = ["keepalived", "-n", "-l", "-D", "-P", "-f", &file, "-p", &pid, "-r", &vrrp];
    site.on_host(host, &words).start().unwrap()
}

/// Returns an unseeded random number.
pub(crate) fn random() -> u32 {
    use std::hash::{BuildHasher, RandomState};
    let bits = RandomState::new().hash_one(0);
    u32::try_from(bits >> 32).unwrap()
}
