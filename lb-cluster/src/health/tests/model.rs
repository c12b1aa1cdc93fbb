//! Deterministic simulation of nodes, servers and the network on a virtual clock. The nodes run health checks
//! as the real proxy does. Messages and Raft commits take simulated time. All randomness comes from one seed.

use crate::health::core::{Core, HealthEvent};
use crate::health::{Frame, Standing, View};
use crate::state::{Decision, Finding, Found, NodeId, Ruling, State, TargetId};
use fastrand::Rng;
use lb_proxy::base::check::{Health, Status};
use lb_proxy::model::check::Wake;
use std::time::Duration;

const STEP: Duration = Duration::from_millis(5);
pub(super) const INTER: Duration = Duration::from_millis(1000);
pub(super) const FAST: Duration = Duration::from_millis(300);
pub(super) const DOWN: Duration = Duration::from_millis(700);
pub(super) const RISE: u32 = 2;
pub(super) const FALL: u32 = 3;
/// Duration of a check that receives no response.
pub(super) const TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum simulated time to commit a Raft log entry.
pub(super) const COMMIT: Duration = Duration::from_millis(30);

/// Connectivity from one node to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Good,
    /// Connections are refused.
    Refused,
    /// All packets are dropped.
    Silent,
    /// Half of the packets are lost.
    Half,
}

pub(super) struct Server {
    pub(super) alive: bool,
    /// Whether connections to the dead server time out instead of being refused.
    pub(super) hangs: bool,
    /// Time and node index of each check of this server.
    pub(super) checks: Vec<(Duration, usize)>,
}

#[derive(Clone)]
struct Task {
    health: Health,
    due: Duration,
    /// Time at which the next regular check is due. An extra check before then counts towards `rise` or
    /// `fall` only if its result differs from the previous one.
    regular_due: Duration,
    /// Whether the last check passed.
    good: Option<bool>,
    /// End time and result of the check in progress.
    busy: Option<(Duration, bool, Status)>,
    must_check: bool,
    must_resolve: bool,
    answered: Option<Duration>,
    last_failure: Option<Duration>,
}

pub(super) struct Node {
    pub(super) core: Core,
    pub(super) alive: bool,
    /// Per server: the state used for load balancing.
    pub(super) state: Vec<Standing>,
    /// For each server, the ID by which this node identifies it in shared health checks.
    pub(super) ids: Vec<TargetId>,
    tasks: Vec<Task>,
    revision: Option<u64>,
    proposed: Option<Duration>,
    last_sent: Vec<Duration>,
    pub(super) events: Vec<(Duration, HealthEvent)>,
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) now: Duration,
    pub(super) nodes: Vec<Node>,
    pub(super) servers: Vec<Server>,
    /// Connectivity, indexed by node and then by server.
    pub(super) reach: Vec<Vec<Reach>>,
    /// A pair of nodes `(from, to)` between which all health messages are lost in that direction.
    pub(super) lost: Option<(usize, usize)>,
    state: State,
    pub(super) entries: usize,
    pub(super) traffic: bool,
    /// Maximum number of decisions on server health in one Raft log entry.
    pub(super) max_findings: usize,
    /// Size in bytes of the largest health message sent between nodes.
    pub(super) max_frame_size: usize,
    /// Highest number of servers that a node has evaluated in one step of the simulation.
    pub(super) max_tick_work: usize,
    commits: Vec<(Duration, usize, Vec<Finding>)>,
    /// Health messages in flight between nodes: arrival time, destination node, message, and whether it is
    /// a request.
    frames: Vec<(Duration, usize, Frame, bool)>,
}

fn node_id(node: usize) -> NodeId {
    NodeId(node as u64 + 100)
}

fn check_health() -> Health {
    let mut health = Health::new(RISE, FALL);
    health.set(u32::MAX);
    health
}

impl World {
    pub(super) fn new(seed: u64, nodes: usize, servers: usize) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut world = Self {
            now: Duration::ZERO,
            nodes: Vec::new(),
            servers: (0..servers)
                .map(|_| Server { alive: true, hangs: rng.bool(), checks: Vec::new() })
                .collect(),
            reach: vec![vec![Reach::Good; servers]; nodes],
            lost: None,
            state: State::default(),
            entries: 0,
            traffic: true,
            max_findings: 3,
            max_frame_size: 0,
            max_tick_work: 0,
            commits: Vec::new(),
            frames: Vec::new(),
            rng,
        };
        for node in 0..nodes {
            let ids = (0..servers).map(|server| TargetId(server as u128 * 7919 + u128::from(seed))).collect();
            let fresh = world.node(node, ids, nodes);
            world.nodes.push(fresh);
        }
        world
    }

    fn node(&mut self, node: usize, ids: Vec<TargetId>, nodes: usize) -> Node {
        let rng = &mut self.rng;
        let first = self.now;
        let mut task = || Task {
            health: check_health(),
            due: first + INTER.mul_f64(rng.f64()),
            regular_due: first,
            good: None,
            busy: None,
            must_check: false,
            must_resolve: false,
            answered: None,
            last_failure: None,
        };
        Node {
            core: Core::new(node_id(node)),
            alive: true,
            state: vec![Standing::Up; ids.len()],
            tasks: ids.iter().map(|_| task()).collect(),
            ids,
            revision: None,
            proposed: None,
            last_sent: vec![Duration::ZERO; nodes],
            events: Vec::new(),
        }
    }

    /// Kills a node or restarts it with empty state.
    pub(super) fn set_alive(&mut self, node: usize, alive: bool) {
        if alive && !self.nodes[node].alive {
            let ids = self.nodes[node].ids.clone();
            self.nodes[node] = self.node(node, ids, self.nodes.len());
        }
        self.nodes[node].alive = alive;
    }

    /// Sets a node's connectivity to all servers.
    pub(super) fn set_reach(&mut self, node: usize, reach: Reach) {
        self.reach[node].fill(reach);
    }

    pub(super) fn run(&mut self, time: Duration, mut each: impl FnMut(&mut Self)) {
        let end = self.now + time;
        while self.now < end {
            self.step();
            each(self);
        }
    }

    fn quorum(&self) -> bool {
        self.nodes.iter().filter(|node| node.alive).count() * 2 > self.nodes.len()
    }

    fn step(&mut self) {
        self.now += STEP;
        let now = self.now;
        let quorum = self.quorum();
        let due = |at: &Duration| *at <= now;
        let ready: Vec<_> = self.commits.extract_if(.., |(at, ..)| due(at)).collect();
        for (_, by, findings) in ready {
            if quorum {
                self.entries += 1;
                self.state.apply(0, &Decision::Health(findings));
            }
            self.nodes[by].proposed = None;
        }

        let arrived: Vec<_> = self.frames.extract_if(.., |(at, ..)| due(at)).collect();
        for (_, to, frame, is_request) in arrived {
            if !self.nodes[to].alive {
                continue;
            }
            let from = frame.from;
            self.nodes[to].core.receive(frame, now);
            if is_request {
                let answer = self.nodes[to].core.status_frame(from);
                let back = (0..self.nodes.len()).find(|node| node_id(*node) == from).unwrap();
                self.send(back, answer, false);
            }
        }

        let leader = self.nodes.iter().position(|node| node.alive);
        for node in 0..self.nodes.len() {
            if self.nodes[node].alive {
                self.node_step(node, quorum, leader == Some(node));
            }
        }
    }

    fn send(&mut self, to: usize, frame: Frame, is_request: bool) {
        if self.lost.is_some_and(|(from, lost)| node_id(from) == frame.from && lost == to) {
            return;
        }
        let at = self.now + Duration::from_millis(self.rng.u64(1..8));
        let length = postcard::experimental::serialized_size(&frame).unwrap();
        self.max_frame_size = self.max_frame_size.max(length);
        self.frames.push((at, to, frame, is_request));
    }

    fn node_step(&mut self, node: usize, quorum: bool, leads: bool) {
        let now = self.now;
        let others: Vec<_> = (0..self.nodes.len()).filter(|other| *other != node).collect();
        let own = &mut self.nodes[node];
        own.core.update_membership(node_id(node), others.iter().map(|other| node_id(*other)), quorum, leads);
        let verdicts = self.state.health();
        if own.revision != Some(verdicts.revision()) && self.rng.u8(..4) == 0 {
            own.revision = Some(verdicts.revision());
            own.core.apply_verdicts(verdicts, now);
        }

        let room = if own.proposed.is_none() && quorum { self.max_findings } else { 0 };
        let findings = own.core.tick(room, 0, now);
        self.max_tick_work = self.max_tick_work.max(own.core.work);
        if !findings.is_empty() {
            own.proposed = Some(now);
            let at = now + COMMIT.mul_f64(self.rng.f64());
            self.commits.push((at, node, findings));
        }

        for other in others {
            let own = &mut self.nodes[node];
            let to = node_id(other);
            if own.core.has_updates(to) || now >= own.last_sent[other] + Duration::from_millis(250) {
                own.last_sent[other] = now;
                let frame = own.core.frame(to);
                self.send(other, frame, true);
            }
        }

        let count = self.nodes[node].ids.len();
        for server in 0..count {
            self.check(node, server);
            if self.traffic && self.rng.u8(..20) == 0 {
                self.request(node, server);
            }
        }
        self.wake(node);
    }

    /// Wakes the simulated health check tasks for which `node` has requested a wake-up, and records the
    /// health events that the node has emitted.
    fn wake(&mut self, node: usize) {
        let own = &mut self.nodes[node];
        for (id, wake) in std::mem::take(&mut own.core.wakes) {
            let Some(at) = own.ids.iter().position(|known| *known == id) else { continue };
            match wake {
                Wake::Now => own.tasks[at].must_check = true,
                Wake::Look => own.tasks[at].must_resolve = true,
                Wake::Soon => {}
            }
        }
        let now = self.now;
        own.events.extend(std::mem::take(&mut own.core.events).into_iter().map(|event| (now, event)));
    }

    /// Simulates one client request from `node` to `server`.
    fn request(&mut self, node: usize, server: usize) {
        if self.nodes[node].state[server] == Standing::Down {
            return;
        }
        let answered = self.answers(node, server);
        let now = self.now;
        let own = &mut self.nodes[node];
        if answered {
            own.tasks[server].answered = Some(now);
            return;
        }

        let previous = own.tasks[server].last_failure.replace(now);
        if previous.is_none_or(|at| at + Duration::from_millis(1) < now) {
            own.core.on_connect_failure(own.ids[server], now);
        }
    }

    fn answers(&mut self, node: usize, server: usize) -> bool {
        self.servers[server].alive
            && match self.reach[node][server] {
                Reach::Good => true,
                Reach::Half => self.rng.bool(),
                Reach::Refused | Reach::Silent => false,
            }
    }

    /// Records the result of a check, and schedules the next one.
    fn finish_check(&mut self, node: usize, server: usize, good: bool, status: Status) {
        let now = self.now;
        let own = &mut self.nodes[node];
        let task = &mut own.tasks[server];
        let is_repetition = now < task.regular_due && task.good == Some(good);
        task.busy = None;
        task.good = Some(good);
        if !is_repetition {
            if good {
                task.health.pass();
            } else {
                task.health.fail();
            }
        }

        let standing = if task.health.is_up() { Standing::Up } else { Standing::Down };
        let found = Found { status: status as u8, ..Found::default() };
        own.core.on_check_result(own.ids[server], View { good, standing, found }, own.state[server], now);
        self.settle(node, server);
        if is_repetition {
            return;
        }

        let own = &mut self.nodes[node];
        let task = &mut own.tasks[server];
        let is_down = own.state[server] == Standing::Down && task.health.value() == 0;
        let interval = if task.health.is_full() {
            INTER
        } else if is_down {
            DOWN
        } else {
            FAST
        };
        task.due = now + interval;
        task.regular_due = task.due;
    }

    /// Simulates one step of the task that runs the health check of `server` on `node`.
    fn check(&mut self, node: usize, server: usize) {
        let now = self.now;
        if let Some((end, good, status)) = self.nodes[node].tasks[server].busy {
            if end > now {
                return;
            }
            self.finish_check(node, server, good, status);
        }

        self.wake(node);
        if std::mem::take(&mut self.nodes[node].tasks[server].must_resolve) {
            self.settle(node, server);
        }
        let own = &mut self.nodes[node];
        let task = &mut own.tasks[server];
        let is_woken = std::mem::take(&mut task.must_check);
        if !is_woken && task.due > now {
            return;
        }

        let id = own.ids[server];
        own.core.register(id, &format!("b/s{server}"), INTER, own.state[server]);
        own.core.sync_state(id, own.state[server], own.tasks[server].health.is_up());
        self.settle(node, server);
        let own = &mut self.nodes[node];
        if !own.core.should_check(id, own.state[server], now) {
            let task = &mut own.tasks[server];
            if task.due <= now {
                task.due = (task.due + INTER).max(now);
            }
            return;
        }

        let good = self.answers(node, server);
        let target = &mut self.servers[server];
        target.checks.push((now, node));
        let silent = if target.alive { self.reach[node][server] != Reach::Refused } else { target.hangs };
        let (time, status) = match (good, silent) {
            (true, _) => (Duration::from_millis(2), Status::L4Ok),
            (false, true) => (TIMEOUT, Status::L4Timeout),
            (false, false) => (Duration::from_millis(2), Status::L4Connect),
        };
        self.nodes[node].tasks[server].busy = Some((now + time, good, status));
    }

    fn settle(&mut self, node: usize, server: usize) {
        let now = self.now;
        let own = &mut self.nodes[node];
        let task = &mut own.tasks[server];
        let answered = task.answered.filter(|at| task.last_failure.is_none_or(|failed| *at > failed));
        let answered = answered.map(|at| now - at);
        let settled = own.core.resolve_state(own.ids[server], own.state[server], answered, now);
        if let Some((to, _)) = settled {
            if task.health.is_up() != to.is_up() {
                task.health.set(if to.is_up() { u32::MAX } else { 0 });
                task.good = Some(to.is_up());
            }
            own.state[server] = to;
        }
    }

    /// Returns the health state of `server` that the cluster has committed to the Raft log, or `Up` if it
    /// has committed none.
    pub(super) fn ruling(&self, server: usize) -> Ruling {
        self.state.health().get(self.nodes[0].ids[server]).map_or(Ruling::Up, |verdict| verdict.ruling)
    }
}
