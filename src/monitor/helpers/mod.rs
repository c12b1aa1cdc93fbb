//! Privileged helpers of a cluster node: the VIP, session and route agents, the `notify` runner and the
//! `track-script` runner.
//!
//! Each is a thread in the privileged process, connected to the node by a socket. The configuration
//! fixes the operations that a helper can perform; the node only triggers them.
//!
//! The sockets are created before the fork. Afterwards the worker keeps its ends (`into_handles`) and the monitor
//! starts the threads (`start_threads`). A single process does both (`start_in_process`).

mod inspector;
mod keepalived;
mod vip_reload;

pub(crate) use vip_reload::VipReload;

use crate::channel::helpers::{GroupHandles, HelperHandles};
use crate::channel::inspection::Inspection;
use crate::cli::message::cannot;
use crate::load::cluster::Membership;
use inspector::Inspector;
use lb_vip::agent::{self, Remote, Service, VipUpdates};
use lb_vip::kernel::Linux;
use lb_vip::kernel::sessions::SessionAgent;
use lb_vip::notify::{self, Command, Runner, Sender, Verification};
use lb_vip::route::{RouteAgent, RouteClient};
use lb_vip::tie_breaker::{ProbeService, RemoteProber};
use lb_vip::track::policy::{GroupPolicy, PolicyService, PolicyThreads};
use lb_vip::track::{self, Account, Script, Tracker, Watch};
use lb_wire::process::{Severity, report};
use std::io;
use std::os::fd::OwnedFd;
use std::thread::JoinHandle;
use std::time::Duration;

/// Sockets and settings of the privileged helpers, prepared before any thread exists.
///
/// Each pair has the cluster node's handle first, and then the privileged side that a thread will run.
#[derive(Default)]
pub(crate) struct PrivilegedHelpers {
    /// Helpers of each VIP group.
    groups: Vec<GroupHelpers>,
    /// Runs the `track-script` checks that apply to all groups.
    tracker: Option<(Watch, TrackerSetup)>,
    /// Adds and withdraws the routes of `routed` and `anycast` addresses.
    routes: Option<(RouteClient, RouteAgent)>,
    /// Checks the node's scripts and interfaces, and records the node's removal from the cluster.
    inspector: Option<(Inspection, Inspector)>,
}

/// Helpers of one VIP group: the VIP agent, which adds the VIPs to interfaces, and the runner of
/// the `notify` command.
struct GroupHelpers {
    agent: Option<(Remote, AgentSetup)>,
    notify_runner: Option<(Sender, RunnerSetup)>,
    /// Runs the group's own scripts and checks, such as `notify-master`.
    policy: (GroupPolicy, PolicyService),
    /// For two-node clusters (`pair on`): the helper that pings the tie-breaker and sends ARP or NDP
    /// queries for the VIPs, with the node's handle to it.
    prober: Option<(RemoteProber, ProbeService)>,
    /// The agent that reads and rebuilds TCP connections for session failover.
    sessions: Option<(OwnedFd, SessionAgent)>,
}

/// A VIP agent that has not started yet.
struct AgentSetup {
    socket: OwnedFd,
    kernel: Linux,
    lease: Duration,
    updates: VipUpdates,
}

impl AgentSetup {
    fn start(self) -> io::Result<Service> {
        Service::start(self.socket, self.kernel, self.lease, self.updates)
    }
}

/// A runner of the `notify` command that has not started yet.
struct RunnerSetup {
    socket: OwnedFd,
    command: Command,
    verification: Option<Verification>,
    account: Option<Account>,
}

impl RunnerSetup {
    fn start(self) -> io::Result<Runner> {
        Runner::start(self.socket, self.command, self.verification, self.account)
    }
}

/// A runner of track scripts that has not started yet.
struct TrackerSetup {
    socket: OwnedFd,
    scripts: Vec<(Script, Option<Account>)>,
}

impl TrackerSetup {
    fn start(self) -> io::Result<Tracker> {
        Tracker::start(self.socket, self.scripts)
    }
}

/// Join handles of the cluster node's privileged helper threads, when these run in the monitor process.
#[derive(Default)]
pub(crate) struct HelperThreads {
    agents: Vec<Service>,
    runners: Vec<Runner>,
    policies: Vec<PolicyThreads>,
    tracker: Option<Tracker>,
    /// The probers, and the session and route agents.
    others: Vec<JoinHandle<()>>,
}

impl GroupHelpers {
    fn new(membership: &Membership, group: usize) -> Result<Self, String> {
        let mut agent = None;
        if let Some(kernel) = membership.open_kernel(group)? {
            let (remote, socket) = agent::pair().map_err(socket_pair_error)?;
            let updates = VipUpdates::new().map_err(|error| cannot("create an eventfd", &error))?;
            let setup = AgentSetup { socket, kernel, lease: membership.lease_duration(), updates };
            agent = Some((remote.at(membership.drainable_vips(group)), setup));
        }

        let mut notify_runner = None;
        if let Some(command) = membership.notify(group) {
            let (sender, socket) = notify::pair().map_err(socket_pair_error)?;
            let setup = RunnerSetup {
                socket,
                command,
                verification: membership.verification(),
                account: membership.script_account(),
            };
            notify_runner = Some((sender, setup));
        }

        Ok(Self {
            agent,
            notify_runner,
            policy: membership.policy(group).open().map_err(socket_pair_error)?,
            prober: membership.open_prober(group)?,
            sessions: membership.open_session_agent(group)?,
        })
    }

    /// Starts the group's threads. Each call of `with` makes a handle own the thread that serves it.
    fn start_in_process(self) -> io::Result<GroupHandles> {
        let agent = match self.agent {
            Some((remote, setup)) => Some(remote.with(setup.start()?)),
            None => None,
        };
        let notify = match self.notify_runner {
            Some((sender, setup)) => Some(sender.with(setup.start()?)),
            None => None,
        };
        let (prober, probe_service) = self.prober.unzip();
        if let Some(service) = probe_service {
            service.spawn()?;
        }

        let (policy, policy_service) = self.policy;
        let policy = policy.with(policy_service.start()?);
        let (sessions, session_agent) = self.sessions.unzip();
        if let Some(agent) = session_agent {
            agent.spawn(false)?;
        }
        Ok(GroupHandles { agent, notify, policy, prober, sessions })
    }
}

fn socket_pair_error(error: io::Error) -> String {
    cannot("create a socket pair", &error)
}

impl PrivilegedHelpers {
    /// Opens the sockets that the helper threads need, which requires privileges. Does not change the
    /// network configuration yet.
    ///
    /// # Errors
    /// Fails if a resource is missing or access is denied.
    pub(crate) fn new(membership: &Membership) -> Result<Self, String> {
        for problem in membership.missing_interfaces() {
            report(Severity::Warning, &format!("{problem} It counts as down until it appears."));
        }

        let mut tracker = None;
        let scripts = membership.shared_scripts();
        if !scripts.is_empty() {
            let (watch, socket) = track::pair().map_err(socket_pair_error)?;
            tracker = Some((watch, TrackerSetup { socket, scripts }));
        }

        let mut groups = Vec::new();
        for group in 0..membership.group_count() {
            groups.push(GroupHelpers::new(membership, group)?);
        }
        let inspector = Some(Inspector::new(membership).map_err(socket_pair_error)?);
        Ok(Self { groups, tracker, routes: membership.open_routes()?, inspector })
    }

    /// Returns the handle with which a reload changes the VIPs of the first group in place. It works only in the
    /// process that starts the threads.
    pub(crate) fn vip_reload(&self) -> VipReload {
        let Some(GroupHelpers { agent, prober, sessions, .. }) = self.groups.first() else {
            return VipReload::default();
        };
        VipReload {
            agent: agent.as_ref().map(|(_, setup)| setup.updates.clone()),
            prober: prober.as_ref().map(|(_, service)| service.updates()),
            sessions: sessions.as_ref().map(|(_, agent)| agent.allowed_vips()),
            inspector: self.inspector.as_ref().map(|(_, inspector)| inspector.vips.clone()),
        }
    }

    /// Starts the helper threads in the same process as the cluster node. Used when lb runs as a single
    /// process. The returned handles own the threads.
    pub(crate) fn start_in_process(self) -> Result<HelperHandles, String> {
        let failed = |error| cannot("start a thread", &error);
        let mut handles = HelperHandles::default();
        for group in self.groups {
            handles.groups.push(group.start_in_process().map_err(failed)?);
        }

        if let Some((watch, setup)) = self.tracker {
            let tracker = setup.start().map_err(failed)?;
            handles.watch = Some(watch.with(tracker));
        }
        if let Some((client, agent)) = self.routes {
            agent.spawn().map_err(failed)?;
            handles.routes = Some(client);
        }
        if let Some((channel, inspector)) = self.inspector {
            inspector.start().map_err(failed)?;
            handles.inspection = Some(channel);
        }
        Ok(handles)
    }

    /// Keeps only the cluster node's ends of the sockets to the helper threads. The worker process calls
    /// this after the fork, because the helper threads run in the parent process.
    pub(crate) fn into_handles(self) -> HelperHandles {
        let ends = |group: GroupHelpers| GroupHandles {
            agent: group.agent.map(|(remote, ..)| remote),
            notify: group.notify_runner.map(|(sender, ..)| sender),
            policy: group.policy.0,
            prober: group.prober.map(|(prober, _)| prober),
            sessions: group.sessions.map(|(channel, _)| channel),
        };
        HelperHandles {
            groups: self.groups.into_iter().map(ends).collect(),
            watch: self.tracker.map(|(watch, ..)| watch),
            routes: self.routes.map(|(client, _)| client),
            inspection: self.inspector.map(|(channel, _)| channel),
        }
    }

    /// Starts the helper threads (VIP agents and script runners) in the monitor process, which outlives the
    /// worker.
    pub(crate) fn start_threads(self) -> Result<HelperThreads, String> {
        let failed = |error| cannot("start a thread", &error);
        let mut threads = HelperThreads::default();

        // The worker's ends of the socket pairs, each `_` below, are closed on return. If this process kept them
        // open, the helper threads would not see EOF when the worker dies.
        for GroupHelpers { agent, notify_runner, prober, sessions, policy: (_, policy) } in self.groups {
            if let Some((_, agent)) = sessions {
                threads.others.push(agent.spawn(true).map_err(failed)?);
            }
            threads.policies.push(policy.start().map_err(failed)?);
            if let Some((_, service)) = prober {
                threads.others.push(service.spawn().map_err(failed)?);
            }
            if let Some((_, setup)) = agent {
                threads.agents.push(setup.start().map_err(failed)?);
            }
            if let Some((_, setup)) = notify_runner {
                threads.runners.push(setup.start().map_err(failed)?);
            }
        }

        if let Some((_, setup)) = self.tracker {
            threads.tracker = Some(setup.start().map_err(failed)?);
        }
        if let Some((_, agent)) = self.routes {
            threads.others.push(agent.spawn().map_err(failed)?);
        }
        if let Some((_, inspector)) = self.inspector {
            inspector.start().map_err(failed)?;
        }
        Ok(threads)
    }
}

impl HelperThreads {
    /// Waits until the helper threads have removed all VIPs and run all `notify` commands. Called after the
    /// cluster node has stopped.
    pub(super) fn wait(self) {
        for agent in self.agents {
            agent.wait();
        }
        for runner in self.runners {
            runner.wait();
        }
        for policy in self.policies {
            policy.wait();
        }
        if let Some(tracker) = self.tracker {
            tracker.wait();
        }
        for thread in self.others {
            let _ = thread.join(); // a panic has already been printed
        }
    }
}
