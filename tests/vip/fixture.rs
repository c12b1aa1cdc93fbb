//! Runs lb on the test hosts, either as a cluster or behind keepalived.

use crate::cluster::layout;
use crate::vip::client::{Client, Echo, Observations, probe_http};
use crate::vip::fault::Fault;
use crate::vip::freezer::Freezer;
use crate::vip::world::{VIP6, World};
use lb_harness::{command, eventually};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Timeout for every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// Time for the test client's periodic probes to show which host holds the VIP.
pub(crate) const OBSERVATION_TIME: Duration = Duration::from_millis(500);

/// The mechanism that moves the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failover {
    /// An lb cluster. `long_timeouts` lengthens the election timeouts. `front` adds configuration lines
    /// after the frontend, and `more` adds them after the cluster section.
    Lb { long_timeouts: bool, arguments: &'static [&'static str], more: &'static str, front: &'static str },
    /// keepalived, with this advertisement interval in seconds.
    Keepalived(&'static str),
    /// keepalived with the file `config`, in which `%PID%` stands for the proxy's process, and `%PRIORITY%` for
    /// `priority` on the first host and for less on the others.
    KeepalivedWith { config: &'static str, priority: u8, front: &'static str },
}

/// The lb setup for most tests, with long election timeouts because the machine may be busy.
pub(crate) const LB: Failover = Failover::Lb { long_timeouts: true, arguments: &[], more: "", front: "" };

/// The test hosts and the processes running on them.
pub(crate) struct Lan {
    pub(crate) world: World,
    pub(crate) failover: Failover,
    /// The lb binary that hosts start.
    pub(crate) program: PathBuf,
    running: Vec<Vec<Child>>,
    frozen: Option<Freezer>,
    /// Processes that were sent SIGKILL and may not have exited yet.
    killed: Mutex<Vec<Pid>>,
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

    /// Starts three hosts with the lb binary `program`.
    pub(crate) fn start_with_binary(name: &str, failover: Failover, program: &Path) -> Option<Self> {
        World::new(name, 3).map(|world| Self::start_with(world, failover, program))
    }

    /// Starts lb on the hosts of an existing network.
    pub(crate) fn start_in(world: World, failover: Failover) -> Self {
        Self::start_with(world, failover, Path::new(crate::lb()))
    }

    fn start_with(world: World, failover: Failover, program: &Path) -> Self {
        let hosts = world.hosts;
        let names = (0..hosts).map(Self::name);
        let mut keygen = Command::new(crate::lb());
        keygen.args(["cluster", "keygen"]).arg(world.path("keys")).args(names).stdout(Stdio::null());
        assert!(keygen.status().unwrap().success());
        let (running, echo) = ((0..hosts).map(|_| Vec::new()).collect(), Echo::start(&world));
        let program = program.to_owned();
        let mut site =
            Self { world, failover, program, running, frozen: None, killed: Mutex::default(), _echo: echo };
        (0..hosts).for_each(|index| site.start_host(index));
        if layout::is_survivor() {
            (0..hosts).for_each(|index| site.wait_until_following(index));
            site.signal(1, Signal::SIGKILL);
            assert!(eventually(TIMEOUT, || site.command(0, "show cluster").contains("pair: serving alone")));
        }
        site.holder();
        site
    }

    pub(crate) fn is_lb(&self) -> bool {
        matches!(self.failover, Failover::Lb { .. })
    }

    pub(crate) fn name(index: usize) -> String {
        format!("lb{}", index + 1)
    }

    /// Returns a host's log output so far.
    pub(crate) fn log(&self, index: usize) -> String {
        fs::read_to_string(self.world.path(&format!("{}.log", Self::name(index)))).unwrap_or_default()
    }

    pub(crate) fn start_host(&mut self, index: usize) {
        let name = Self::name(index);
        let path = |end: &str| self.world.path(&format!("{name}.{end}"));
        let answer = format!("http-request return status 200 content-type text/plain string {name}");
        let proxy = format!(
            "global\n localpeer {name}\n nbthread 1\n stats socket {} level admin cluster-write\ndefaults\n mode http\n \
             timeout client 5s\n timeout connect 5s\n timeout server 5s\nfrontend own\n bind 10.77.0.{}:8080\n \
             http-request use-service prometheus-exporter\n",
            path("sock").display(),
            index + 1
        );
        let role = |node| if self.world.witness == Some(node) { " witness" } else { "" };
        let nodes: String = (0..self.world.hosts)
            .map(|node| format!(" node {} 10.78.0.{}:7000{}\n", Self::name(node), node + 1, role(node)))
            .collect();
        let (config, arguments) = match self.failover {
            Failover::Lb { long_timeouts, arguments, more, front } => {
                let pair = if layout::is_pair() { " pair on\n" } else { "" };
                let times = if long_timeouts { " election-timeout 500ms 1s\n heartbeat 100ms\n" } else { "" };
                let config = format!(
                    "{proxy}frontend site\n bind 10.77.0.100:80\n bind {VIP6}:80\n {answer}\n{front}\
                     cluster edge\n{nodes} \
                     virtual-ip 10.77.0.100 interface eth0\n virtual-ip {VIP6} interface eth0\n \
                     data-dir {}\n crt {}/{name}.pem ca-file {}/ca.pem\n{pair}{times}{more}",
                    path("data").display(),
                    self.world.path("keys").display(),
                    self.world.path("keys").display()
                );
                (config, arguments)
            }
            Failover::Keepalived(_) => (format!("{proxy}frontend site\n bind *:80\n {answer}\n"), &[][..]),
            Failover::KeepalivedWith { front, .. } => {
                (format!("{proxy}frontend site\n bind *:80\n {answer}\n{front}"), &["-W"][..])
            }
        };
        fs::write(path("cfg"), config).unwrap();
        let log = File::options().create(true).append(true).open(path("log")).unwrap();
        let run = |program: &str, arguments: &[&str]| {
            let mut command = Command::new("ip");
            command
                .args(["netns", "exec", &self.world.host(index), program])
                .args(arguments)
                .env("NODE", &name);
            command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log.try_clone().unwrap());
            command.spawn().unwrap()
        };
        let file = path("cfg").display().to_string();
        let arguments = [arguments, &["-f", &file]].concat();
        let program = self.program.display().to_string();
        let mut running = vec![run(&program, &arguments)];
        if let Some(config) = self.keepalived_config(index, running[0].id()) {
            fs::write(path("keepalived"), config).unwrap();
            let (file, pid) = (path("keepalived").display().to_string(), path("pid").display().to_string());
            let vrrp = path("vrrp").display().to_string();
            // keepalived does not start while a pid file names a killed process that init has not reaped.
            let _ = (fs::remove_file(&pid), fs::remove_file(&vrrp));
            running.push(run("keepalived", &["-n", "-l", "-D", "-P", "-f", &file, "-p", &pid, "-r", &vrrp]));
        }
        self.running[index] = running;
    }

    fn keepalived_config(&self, index: usize, proxy: u32) -> Option<String> {
        match self.failover {
            Failover::Lb { .. } => None,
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
        Pid::from_raw(self.running[index][1].id().cast_signed())
    }

    /// Returns the PIDs of a host's processes and their children.
    fn processes(&self, index: usize) -> Vec<Pid> {
        let mut all: Vec<u32> = self.running[index].iter().map(Child::id).collect();
        for parent in all.clone() {
            all.extend(children(parent));
        }
        all.into_iter().map(|pid| Pid::from_raw(i32::try_from(pid).unwrap())).collect()
    }

    /// Returns the PID of a host's lb worker, which is the first child of the master process.
    pub(crate) fn worker(&self, index: usize) -> Pid {
        let monitor = self.running[index][0].id();
        Pid::from_raw(i32::try_from(children(monitor)[0]).unwrap())
    }

    pub(crate) fn signal(&self, index: usize, signal: Signal) {
        // Send SIGTERM only to the parent processes, because they stop their own children. Send any other
        // signal to parents and children.
        let asked = if signal == Signal::SIGTERM { self.running[index].len() } else { usize::MAX };
        for process in self.processes(index).into_iter().take(asked) {
            let _ = kill(process, signal);
            if signal == Signal::SIGKILL {
                self.killed.lock().unwrap().push(process);
            }
        }
    }

    /// Waits for a host's processes to exit.
    pub(crate) fn reap(&mut self, index: usize) {
        for mut child in std::mem::take(&mut self.running[index]) {
            child.wait().unwrap();
        }
        // A killed worker can outlive its master, and holds its ports and the data directory until then.
        let killed = std::mem::take(self.killed.get_mut().unwrap());
        assert!(eventually(TIMEOUT, || killed.iter().all(has_exited)) || std::thread::panicking());
    }

    /// Freezes all processes of a host.
    pub(crate) fn freeze(&mut self, index: usize) {
        let processes: Vec<_> = self.processes(index).into_iter().map(Pid::as_raw).collect();
        self.frozen = Some(Freezer::new(&format!("{}freeze", self.world.tag()), &processes));
    }

    pub(crate) fn thaw(&mut self) {
        self.frozen = None;
    }

    /// Sends a command to a host's runtime API and returns the response.
    pub(crate) fn command(&self, index: usize, line: &str) -> String {
        let socket = self.world.path(&format!("{}.sock", Self::name(index)));
        command(&socket, line, TIMEOUT).unwrap_or_default()
    }

    /// Returns the PID of a host's main lb process.
    pub(crate) fn process(&self, index: usize) -> Option<u32> {
        self.running[index].first().map(Child::id)
    }

    /// Kills any processes on a host and starts it again.
    pub(crate) fn restart(&mut self, index: usize) {
        self.signal(index, Signal::SIGCONT);
        self.signal(index, Signal::SIGKILL);
        self.reap(index);
        self.start_host(index);
    }

    /// Reloads a host's configuration and waits for the result.
    pub(crate) fn reload(&self, index: usize) {
        let reloads = || self.log(index).matches("Loading success.").count();
        let before = reloads();
        kill(self.processes(index)[0], Signal::SIGUSR2).unwrap();
        assert!(eventually(TIMEOUT, || reloads() > before), "{}", self.log(index));
    }

    /// Waits until a host has caught up with the cluster and has a quorum.
    pub(crate) fn wait_until_following(&self, index: usize) {
        let follows = || {
            let status = self.command(index, "show cluster");
            status.contains("\nquorum: yes\n") && !status.contains(", silent")
        };
        assert!(eventually(TIMEOUT, follows), "{}\n{}", self.command(index, "show cluster"), self.all_logs());
    }

    /// Waits until one host responds on the VIPs and returns its index.
    pub(crate) fn holder(&self) -> usize {
        self.holder_among(|_| true)
    }

    pub(crate) fn holder_among(&self, which: impl Fn(usize) -> bool) -> usize {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT {
            let who = self.responder("10.77.0.100").filter(|index| which(*index));
            if let Some(who) = who
                && (!self.is_lb() || self.responder(VIP6) == Some(who))
            {
                return who;
            }
            sleep(Duration::from_millis(20));
        }
        panic!("no node responds\n{}", self.all_logs());
    }

    /// Makes `holder` step down and returns the next holder.
    pub(crate) fn step_down(&self, holder: usize) -> usize {
        assert_eq!(self.command(holder, "cluster step-down"), "\n");
        self.holder_among(|host| host != holder)
    }

    pub(crate) fn all_logs(&self) -> String {
        (0..self.world.hosts).map(|index| self.log(index)).collect()
    }

    /// Returns the index of the host that responds at `ip`, if any.
    pub(crate) fn responder(&self, ip: &str) -> Option<usize> {
        let ip = ip.parse().unwrap();
        let name = self.world.on_client(move || probe_http(ip)).join().unwrap()?;
        (0..self.world.hosts).find(|index| Self::name(*index) == name)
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
        let struck = Instant::now();
        let mut second = None;
        let limit = fault.observation_time().unwrap_or(if self.is_lb() { TIMEOUT } else { TIMEOUT / 4 });
        while struck.elapsed() < limit && (second.is_none() || fault.observation_time().is_some()) {
            sleep(Duration::from_millis(10));
            let name = client.answered_since(struck);
            second = (0..self.world.hosts).find(|index| *index != first && Some(Self::name(*index)) == name);
        }
        assert!(
            second.is_some() || !self.is_lb() || fault.observation_time().is_some(),
            "{fault:?}: {}",
            self.all_logs()
        );
        sleep(OBSERVATION_TIME);
        let healed = Instant::now();
        fault.heal(self, first);
        // Let the cluster settle: a restarted lb node first waits for its earlier leases to expire, and
        // with keepalived the original VRRP master takes the VIP back.
        sleep(OBSERVATION_TIME * if self.is_lb() { 4 } else { 12 });
        Episode { seen: client.stop(), begun: started, healed, first, second }
    }
}

/// Returns an unseeded random number.
pub(crate) fn random() -> u32 {
    use std::hash::{BuildHasher, RandomState};
    let bits = RandomState::new().hash_one(0);
    u32::try_from(bits >> 32).unwrap()
}

impl Drop for Lan {
    fn drop(&mut self) {
        self.thaw();
        for index in 0..self.world.hosts {
            self.signal(index, Signal::SIGCONT);
            self.signal(index, Signal::SIGKILL);
            self.reap(index);
        }
    }
}

/// Returns whether all threads of a process have exited. The main thread can be a zombie before the others.
fn has_exited(pid: &Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    status.is_empty() || status.contains("State:\tZ") && status.contains("Threads:\t1\n")
}

fn children(pid: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    list.split_whitespace().filter_map(|child| child.parse().ok()).collect()
}
