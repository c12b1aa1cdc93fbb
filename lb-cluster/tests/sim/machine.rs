//! A simulated machine: its clocks, disk and kernel, and the lb process, which can be killed and
//! restarted.

use super::backend::InstrumentedBackend;
use super::disk::{self, Disk};
use super::executor::Time;
use super::kernel::{self, AgentProcess, KernelState};
use super::network::Endpoint;
use super::prober::SimProber;
use super::world::{ELECTION, MS};
use super::{network, rule, tables, with, with_clock};
use crate::cluster::{DriverConfig, run_node};
use crate::control::{DriverCommand, View};
use crate::health::Health;
use crate::raft::{Listen, Node, NodeSetup, Replica, Role, Status};
use crate::state::{Member, NodeId};
use crate::store::Writer;
use crate::transport::{Credentials, Identity};
use lb_cluster::raft::Settings;
use lb_vip::kernel::InterfaceAddress;
use lb_vip::pair::ProbeEvent;
use lb_vip::track::policy::GroupPolicy;
use lb_vip::{DefaultVipBackend, Lease, Moment, agent};
use lb_wire::lease::ListenLease;
use openraft::SnapshotPolicy;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// A monotonic clock with its own offset and drift.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    offset: u64,
    rate: f64,
    /// Start and length of the machine's only pause with a stopped clock.
    stopped_at: Time,
    stopped_for: Time,
}

impl Clock {
    pub(super) fn new(random: &mut fastrand::Rng) -> Self {
        // Pick a random clock rate; the slowest and the fastest possible rates differ by 9%.
        let rate = 0.957 + random.f64() * 0.086;
        let ends = [0.957, 1.043];
        let rate = if random.bool() { ends[random.usize(..2)] } else { rate };
        // A listen lease reads the real clock, which must never catch up with this one.
        Self { offset: random.u64(1_000_000..2_000_000) * 1000 * MS, rate, stopped_at: 0, stopped_for: 0 }
    }

    /// Stops the clock from `now` for `length`.
    pub(super) fn stop(&mut self, now: Time, length: Time) {
        assert_eq!(self.stopped_for, 0, "a clock can stop only once");
        self.stopped_at = now;
        self.stopped_for = length;
    }

    /// Returns this clock's reading at the global simulation time `time`.
    pub(super) fn at(&self, time: Time) -> Moment {
        let time = time - time.saturating_sub(self.stopped_at).min(self.stopped_for);
        Duration::from_nanos(self.offset + (time as f64 * self.rate) as u64)
    }

    /// Returns the earliest global simulation time at which this clock reads at least `moment`.
    pub(super) fn when(&self, moment: Moment) -> Time {
        let since = u64::try_from(moment.as_nanos()).unwrap_or(u64::MAX).saturating_sub(self.offset);
        let mut time = (since as f64 / self.rate) as Time;
        if self.at(self.stopped_at) < moment {
            time += self.stopped_for;
        }
        while self.at(time) < moment {
            time += 1;
        }
        time
    }
}

/// State of one simulated machine.
pub(super) struct Machine {
    pub(super) member: Member,
    pub(super) clock: Clock,
    /// Offset of the machine's wall clock, in seconds.
    pub(super) wall: u64,
    pub(super) disk: Disk,
    pub(super) kernel: KernelState,
    pub(super) agent: AgentProcess,
    /// Executor ID of the worker process, if it is running.
    pub(super) process: Option<usize>,
    pub(super) node: Weak<Node>,
    pub(super) commands: Option<mpsc::Sender<DriverCommand>>,
    pub(super) view: Option<watch::Receiver<Option<View>>>,
    pub(super) endpoint: Option<Endpoint>,
    /// The process's replicated stick tables, if the run has any.
    pub(super) tables: Option<tables::Replica>,
    pub(super) election: (Duration, Duration),
    pub(super) listed: Vec<Member>,
    pub(super) preferred: Vec<String>,
    /// Time, on this machine's clock, until which the node last asked the packet filter to admit VIP traffic.
    pub(super) granted: Option<Moment>,
    /// Simulation time of the last request to open the guard.
    pub(super) last_renewal: Time,
    /// Whether a graceful stop has been requested.
    pub(super) stopping: bool,
    /// Whether the machine is outside the cluster: not yet added, or removed.
    pub(super) outside: bool,
    /// Whether all messages to and from the cluster port are dropped.
    pub(super) is_isolated: bool,
    /// Whether all connections to and from this node fail their TLS handshake.
    pub(super) certificate_expired: bool,
    pub(super) script_fails: bool,
    pub(super) has_old_files: bool,
    /// Results of simulated network probes that the machine's lb process has yet to read.
    pub(super) probe_events: VecDeque<ProbeEvent>,
}

impl Machine {
    pub(super) fn new(member: Member, random: &mut fastrand::Rng) -> Self {
        Self {
            member,
            clock: Clock::new(random),
            wall: 1_700_000_000,
            disk: Disk::new(random.u64(1..)),
            kernel: KernelState::default(),
            agent: AgentProcess::default(),
            process: None,
            node: Weak::new(),
            commands: None,
            view: None,
            endpoint: None,
            tables: None,
            election: ELECTION,
            listed: Vec::new(),
            preferred: Vec::new(),
            granted: None,
            last_renewal: 0,
            stopping: false,
            outside: false,
            is_isolated: false,
            certificate_expired: false,
            script_fails: false,
            has_old_files: false,
            probe_events: VecDeque::new(),
        }
    }

    pub(super) fn id(&self) -> NodeId {
        let id = self.disk.contents.fact(crate::store::Fact::Node).and_then(|id| id.try_into().ok());
        NodeId(id.map(u64::from_le_bytes).unwrap_or_default())
    }

    pub(super) fn status(&self) -> Option<Status> {
        let node = self.node.upgrade()?;
        Some(with_clock(&self.clock, || node.status()))
    }

    pub(super) fn leads(&self) -> bool {
        self.status().is_some_and(|status| status.role == Role::Leader && status.settled)
    }

    /// Returns whether the lb process is running but has not started its Raft node yet. After a restart, it
    /// first waits for any VIP lease that it acknowledged before the restart to expire.
    pub(super) fn is_in_quarantine(&self) -> bool {
        self.process.is_some() && self.node.strong_count() == 0
    }
}

/// Returns the credentials of all nodes. They never change, so all simulations in this process share them.
fn identity() -> &'static Identity {
    static IDENTITY: OnceLock<Identity> = OnceLock::new();
    IDENTITY.get_or_init(|| {
        let secret = Credentials::Secret(b"0123456789abcdef".to_vec());
        Identity::new(&secret).unwrap_or_else(|error| unreachable!("{error}"))
    })
}

fn vip_backend(machine: usize, process: usize, remote: agent::Remote) -> InstrumentedBackend {
    let prober = with(|sim| sim.world.is_pair).then_some(SimProber(machine));
    let mut policy = GroupPolicy::default();
    policy.pause_grace = with(|sim| sim.world.options.pause_grace);

    let lease = ListenLease::default();
    let vip = InterfaceAddress { ip: [10, 0, 0, 1].into(), prefix: 32, interface: "eth0".into() };
    let backend = DefaultVipBackend::new(lease.clone(), Some(remote.at(vec![vip])))
        .with_prober(prober)
        .with_policy(policy);
    InstrumentedBackend::new(machine, process, backend, lease)
}

/// Starts the lb process on `machine`, unless it is already running.
pub(super) fn start(machine: usize) {
    let identity = identity();
    let begun = with(|sim| {
        if sim.world.machines[machine].process.is_some() {
            return None;
        }
        let quarantined = sim.world.machines.iter().filter(|machine| machine.is_in_quarantine()).count();
        if quarantined > 0 && sim.executor.now() > 500 * MS {
            sim.world.coverage.count("two nodes in quarantine");
        }

        let process = sim.executor.start_process(machine);
        let this = &mut sim.world.machines[machine];
        this.process = Some(process);
        this.probe_events.clear();
        let settings = Settings {
            cluster: "edge".into(),
            me: this.member.clone(),
            listen: this.member.address,
            listed: this.listed.clone(),
            identity: identity.clone(),
            data_dir: Default::default(),
            heartbeat: Duration::from_millis(50),
            election: this.election,
            succession: Duration::ZERO,
            preferred: this.preferred.clone(),
            events: Default::default(),
            counts: Default::default(),
            health: Health::new(false, Default::default(), Default::default()),
            table_replicator: Default::default(),
            files: None,
        };
        let contents = this.disk.contents.clone();
        let id = this.id();
        sim.world.ids.insert(id, machine);
        sim.trace(|| format!("{machine} starts as {id}"));
        Some((process, settings, contents))
    });
    let Some((process, mut settings, contents)) = begun else { return };
    settings.table_replicator = tables::start(machine, process);

    let Ok((remote, agent_socket)) = agent::pair() else { return };
    kernel::start_agent(machine, agent_socket, Lease::new(settings.election.1));
    let backend = vip_backend(machine, process, remote);

    let (commands, command_rx) = mpsc::channel(8);
    let (view_tx, view) = watch::channel(None);
    let (writer, work) = Writer::new();
    let mut driver_config = DriverConfig::new(&settings, Box::new(backend), None, view_tx);
    // If the test has disabled safety rule 8 (a witness never holds VIPs), run the witness as a normal node.
    driver_config.witness &= !super::is_rule_disabled(rule::WITNESS_NEVER_HOLDS);

    let mut setup =
        NodeSetup::new(settings.of_node(), contents).unwrap_or_else(|error| unreachable!("{error}"));
    let config = Arc::make_mut(&mut setup.config);
    // Snapshot after very few entries, so that short runs exercise log compaction.
    config.snapshot_policy = SnapshotPolicy::LogsSinceLast(12);
    config.max_in_snapshot_log_to_keep = 3;

    let run = async move {
        let starting = async {
            let replica = Arc::new(Replica::load(&setup.contents)?);
            let listen: Listen = Box::new(move |listener, service| {
                Box::pin(network::listen(machine, process, listener, service))
            });
            let node = Node::join(setup, replica, writer, None, listen);
            let node = Arc::new(node.await?);
            with(|sim| {
                sim.trace(|| format!("{machine} joins"));
                sim.world.machines[machine].node = Arc::downgrade(&node);
            });
            Ok(node)
        };
        run_node(starting, driver_config, command_rx).await;
        with(|sim| {
            let now = sim.executor.now();
            sim.executor.at(now, move || on_exit(machine, process));
        });
    };

    with(|sim| {
        let this = &mut sim.world.machines[machine];
        this.commands = Some(commands);
        this.view = Some(view);
        sim.executor.spawn(process, Box::pin(disk::write(machine, work)));
        sim.executor.spawn(process, Box::pin(run));
    });
}

/// Cleans up after a process that has exited on its own.
fn on_exit(machine: usize, process: usize) {
    if with(|sim| sim.world.machines[machine].process == Some(process)) {
        with(|sim| sim.trace(|| format!("{machine} has exited")));
        kill(machine);
    }
}

/// Kills the worker process. The VIP agent detects this and releases the VIP.
pub(super) fn kill(machine: usize) {
    // The process's tasks and channels are dropped outside `with`, because their destructors use the simulation.
    let remains = with(|sim| {
        let finishes = sim.world.random.bool();
        let this = &mut sim.world.machines[machine];
        this.node = Weak::new();
        this.stopping = false;
        this.tables = None;
        this.disk.crash(finishes);
        let channels = (this.commands.take(), this.view.take(), this.endpoint.take());
        let process = this.process.take()?;
        sim.trace(|| format!("{machine} is killed"));
        Some((sim.executor.kill(process), channels))
    });
    drop(remains);
    kernel::wake_agent(machine);
}

/// Kills both the worker and the VIP agent, leaving the kernel state in place.
pub(super) fn kill_all(machine: usize) {
    let monitor = with(|sim| {
        sim.trace(|| format!("{machine}'s VIP agent is killed"));
        sim.world.machines[machine].agent.kill()
    });
    kill(machine);
    drop(monitor);
}

/// Simulates a power loss: kills all processes and clears the kernel state.
pub(super) fn reset(machine: usize) {
    kill_all(machine);
    with(|sim| sim.world.machines[machine].kernel.reset());
}
