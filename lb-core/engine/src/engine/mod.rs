//! The handle through which the binary starts, reloads, drains and stops the traffic threads.
//!
//! The threads are services of a Pingora server; see `server`. `docs/pingora-and-modules.md` explains why lb forwards
//! traffic with its own code.
//!
//! Traffic threads receive the phase (running, paused, draining or stopped) through a watch channel
//! and wake their connections, so that idle ones can close.

mod alert;
mod control;
mod host;
mod local;
mod resources;
mod server;
mod succession;
mod threads;
mod watchdog;
mod yielding;

use control::Control;
pub use threads::admin;
pub use watchdog::Watchdog;
pub use yielding::Yielding;

pub use crate::activity::ThreadActivity;

use crate::extension::Extension;
use crate::listen::{self, ForwardedSession, Sockets};
use crate::{admin, stats};
use arc_swap::ArcSwap;
use haproxy_cfg_parser::setting;
use lb_proxy::change::{ActivePlan, Authority};
use lb_proxy::compile::{self, Plan};
use lb_proxy::model::check::ProbePolicy;
use lb_proxy::model::log;
use lb_proxy::transfer::State;
use lb_wire::thread::{Mailboxes, Phase, ThreadJob};
use lb_wire::{clock, process, task, timeline};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Callbacks and settings that the binary supplies to the engine.
pub struct Hooks {
    /// Called on each traffic thread before it serves traffic, with its zero-based index. Used for
    /// `cpu-map`.
    pub thread_start: Box<dyn Fn(usize) + Send + Sync>,
    /// Applies the changes that runtime API commands request. In a cluster, it replicates them first.
    pub authority: Arc<dyn Authority>,
    /// Process information for `show info` and the statistics page.
    pub process: Arc<stats::Process>,
    /// Decides whether this node runs health checks and how their results are used.
    pub probes: Arc<dyn ProbePolicy>,
    /// Idle timeout of a runtime API session (`stats timeout`).
    pub admin_timeout: Duration,
    /// Additional commands, metrics and statistics panels.
    pub extension: Extension,
}

/// State shared by all threads of an engine.
pub(crate) struct Shared {
    plan: Arc<ArcSwap<Plan>>,
    /// Handle to the active compiled configuration. Its lock keeps a runtime API change and a reload from
    /// running at the same time.
    active_plan: Arc<ActivePlan>,
    threads: usize,
    /// Reload counter. Threads pick up the new plan when it changes.
    pub(crate) reloads: watch::Sender<u64>,
    /// The oldest generation that hard reloads and `mworker-max-reloads` allow. Sessions that still use an
    /// older configuration are terminated immediately.
    min_generation: AtomicU64,
    phase: watch::Sender<Phase>,
    thread_start: Box<dyn Fn(usize) + Send + Sync>,
    admin: Arc<admin::Context>,
    /// Number of traffic threads still running.
    running_threads: Arc<AtomicU32>,
    /// Queue of the runtime API connections passed to [`Engine::serve_session`]. One traffic thread serves
    /// all of them. Connections accepted on a `stats socket` do not go through this queue.
    sessions: mpsc::Sender<ForwardedSession>,
    session_receiver: Mutex<Option<mpsc::Receiver<ForwardedSession>>>,
    /// The receiving end of each thread's mailbox, taken by that thread at startup.
    mailboxes: Vec<Mutex<Option<mpsc::Receiver<ThreadJob>>>>,
    /// Plans (compiled configurations) replaced by reloads. They are kept until unused, so that the slow
    /// work of dropping one never falls on a traffic thread.
    retired_plans: Arc<Mutex<Vec<Arc<Plan>>>>,
    /// For each thread, the listening sockets that it has not picked up yet.
    sockets: Vec<Mutex<Sockets>>,
    socket_owners: Arc<listen::SocketOwners>,
    spreader: Arc<listen::Spreader>,
    /// Lets an exiting process wait until its stick tables have been sent to the new process. The control
    /// thread closes this channel when it has sent them. `None` if the control thread was never started.
    control_finished: Mutex<Option<mpsc::Receiver<Infallible>>>,
    watched: watchdog::WatchList,
    /// The indexes of the traffic threads that are stuck.
    stuck: watch::Sender<Vec<usize>>,
    /// Whether a reload has replaced this worker.
    is_superseded: Arc<std::sync::atomic::AtomicBool>,
}

/// Maximum number of runtime API sessions queued for a traffic thread.
const MAX_PENDING_SESSIONS: usize = 64;

/// Restores another process's [`Engine::export_state`] into a newly compiled plan, keeping what a reload would keep.
/// Call this before [`Engine::start`].
///
/// # Errors
/// Fails if the data is malformed or has an unknown version. The plan is then unchanged.
pub fn import_state(plan: &Plan, bytes: &[u8]) -> Result<(), String> {
    State::decode(bytes)?.restore(plan);
    Ok(())
}

/// A running proxy.
pub struct Engine {
    shared: Arc<Shared>,
    control: Control,
    server: Mutex<Option<JoinHandle<()>>>,
}

impl Engine {
    /// Starts the traffic threads with the compiled configuration `plan`. `sockets` are its listening
    /// sockets, created by [`crate::listen::bind`].
    pub fn start(plan: Arc<Plan>, sockets: Sockets, hooks: Hooks) -> io::Result<Self> {
        let threads = plan.threads;
        let Hooks { thread_start, authority, process, probes, admin_timeout: timeout, extension } = hooks;
        lb_wire::process::live().stopping.store(false, std::sync::atomic::Ordering::Relaxed);
        let bufsize = plan.bufsize;
        let plan = Arc::new(ArcSwap::new(plan));
        let active_plan = Arc::new(ActivePlan::new(Arc::clone(&plan)));
        let retired_plans = Arc::<Mutex<Vec<Arc<Plan>>>>::default();
        let (mailboxes, receivers) = Mailboxes::new(threads);
        let admin = admin::Context {
            active_plan: Arc::clone(&active_plan),
            plans: Box::new({
                let active_plan = Arc::clone(&active_plan);
                let retired_plans = Arc::clone(&retired_plans);
                move || {
                    let retired_plans = retired_plans.lock();
                    std::iter::once(active_plan.plan()).chain(retired_plans.iter().cloned()).collect()
                }
            }),
            mailboxes,
            process,
            authority,
            timeout,
            bufsize,
            extension: Arc::new(extension),
        };

        let (sessions, session_receiver) = mpsc::channel(MAX_PENDING_SESSIONS);
        let shared = Arc::new(Shared {
            mailboxes: receivers.into_iter().map(|receiver| Mutex::new(Some(receiver))).collect(),
            retired_plans,
            sessions,
            session_receiver: Mutex::new(Some(session_receiver)),
            phase: watch::Sender::new(Phase::Running),
            thread_start,
            admin: Arc::new(admin),
            running_threads: Arc::new(AtomicU32::new(u32::try_from(threads).unwrap_or(u32::MAX))),
            sockets: sockets.split(threads)?.into_iter().map(Mutex::new).collect(),
            socket_owners: Arc::default(),
            spreader: Arc::new(listen::Spreader::new(threads)),
            reloads: watch::Sender::new(0),
            min_generation: AtomicU64::new(0),
            control_finished: Mutex::default(),
            watched: Default::default(),
            stuck: Default::default(),
            is_superseded: Arc::default(),
            threads,
            active_plan,
            plan,
        });

        shared.admin.authority.begin(&shared.active_plan);
        shared.active_plan.with(compile::activate);
        // Start the management thread now. Later, there may be no memory for it just when the status must report that,
        // and the cluster thread would pass its priority on.
        let management = admin::management::runtime().map_err(io::Error::other)?;
        management.spawn(task::boxed(admin::expire_timers(Arc::downgrade(&shared.admin))));
        if let Some(peers) = shared.admin.authority.peers() {
            peers.set_responder(admin::remote::responder(&shared.admin));
        }

        let (control, service) = Control::new(probes);
        control.start_if_needed(&shared, &shared.plan.load());
        let server = server::start(&shared, service)?;

        // Record the process's start time only if it is still unset, so that neither a reload nor starting
        // another `Engine` in the same process changes it.
        let _ =
            process::live().boot.compare_exchange(0, clock::millis(), Ordering::Relaxed, Ordering::Relaxed);
        Ok(Self { shared, control, server: Mutex::new(Some(server)) })
    }

    /// Stops accepting connections, closes idle ones and lets active exchanges finish.
    pub fn soft_stop(&self) {
        self.shared.phase.send_if_modified(|phase| {
            let is_modified = *phase < Phase::Draining;
            *phase = (*phase).max(Phase::Draining);
            is_modified
        });
    }

    /// Writes the pending log lines, and makes modules send their buffered data, such as OpenTelemetry spans. Call this
    /// before exiting while the traffic threads are still running. Blocks for up to about two seconds.
    pub fn flush(&self) {
        log::stop_all_batching();
        self.control.flush();
    }

    /// Stops the engine and terminates all connections immediately.
    pub fn stop(&self) {
        self.shared.phase.send_replace(Phase::Stopped);
    }

    /// Stops accepting connections until [`Self::resume`] is called.
    pub fn pause(&self) {
        self.change_phase(Phase::Running, Phase::Paused);
    }

    /// Resumes accepting connections after [`Self::pause`].
    pub fn resume(&self) {
        self.change_phase(Phase::Paused, Phase::Running);
    }

    fn change_phase(&self, from: Phase, to: Phase) {
        self.shared.phase.send_if_modified(|phase| {
            let is_modified = *phase == from;
            if is_modified {
                *phase = to;
            }
            is_modified
        });
    }

    /// Returns the holder of the active plan and of the state that survives reloads.
    pub fn active_plan(&self) -> &ActivePlan {
        &self.shared.active_plan
    }

    /// Returns the active plan, which is the compiled configuration that new requests use.
    pub fn plan(&self) -> Arc<Plan> {
        self.shared.plan.load_full()
    }

    /// Switches to the new configuration `plan`. It must have been compiled as a reload of the active
    /// configuration. `sockets` are the listening sockets for newly added addresses
    /// ([`crate::listen::bind_new`]).
    ///
    /// New requests use the new configuration. Requests in progress finish with the old one, or are
    /// terminated if `hard` is set.
    ///
    /// A listening socket stays open if its address is still configured. Otherwise it is closed after its
    /// pending connections have been accepted.
    ///
    /// # Errors
    /// Fails if a file descriptor cannot be duplicated. The active configuration then stays in place.
    pub fn reload(&self, plan: Arc<Plan>, sockets: Sockets, hard: bool) -> io::Result<()> {
        let _yielding = Yielding::begin();
        let shared = &self.shared;
        let sets = sockets.split(shared.threads)?;
        self.control.start_if_needed(shared, &plan);

        // The rest of the reload cannot fail, so it is never left half applied.
        for (slot, set) in shared.sockets.iter().zip(sets) {
            slot.lock().extend(set);
        }
        let previous = shared.active_plan.replace(&plan, |previous, plan| {
            lb_proxy::serve::trace::tap::reload(previous, plan);
            compile::prepare(previous, plan, &|plan| {
                shared.admin.authority.prepare(&shared.active_plan, plan)
            });
        });
        listen::hand_over(&previous, &plan);
        compile::retire(&previous, &plan);
        shared.retired_plans.lock().push(previous);

        // `mworker-max-reloads` limits how many reloads one of HAProxy's old workers survives. Here it applies to the
        // sessions of replaced plans.
        let max_reloads = if hard { Some(0) } else { plan.config.global.get(setting::MWORKER_MAX_RELOADS) };
        if let Some(max) = max_reloads {
            shared
                .min_generation
                .fetch_max(plan.generation.saturating_sub(u64::from(max)), Ordering::Release);
        }

        timeline::record(timeline::Kind::Reload, process::Severity::Notice, "Reloaded the configuration.");
        timeline::record_change("The configuration was reloaded.");
        shared.reloads.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Encodes the state that a reload keeps, for [`import_state`] in the process that replaces this one. The result
    /// includes secrets and must never reach a disk.
    pub fn export_state(&self) -> Vec<u8> {
        let Shared { active_plan, admin, .. } = &*self.shared;
        let state = active_plan
            .with_owner(|owner, plan| State::capture(plan, owner, &admin.authority.export_state()));
        state.encode(&self.plan())
    }

    /// Drops the compiled configurations that reloads have replaced and that are no longer in use. Returns
    /// true if some remain, in which case the caller should try again later. Dropping a large configuration
    /// is slow, so it happens here rather than on a traffic thread.
    pub fn sweep(&self) -> bool {
        let mut retired = self.shared.retired_plans.lock();
        let unused: Vec<_> = retired.extract_if(.., |plan| Arc::strong_count(plan) == 1).collect();
        let has_remaining = !retired.is_empty();

        // Release the lock before the slow part.
        drop(retired);
        drop(unused);
        has_remaining
    }

    /// Serves a runtime API session on `socket`, from which `received` has already been read. Closes
    /// the socket if too many sessions are queued.
    pub fn serve_session(&self, socket: OwnedFd, level: haproxy_cfg_parser::model::Level, received: Vec<u8>) {
        // The session may add a server with health checks, although the configuration has no `stats socket`.
        self.control.start(&self.shared);
        // A full queue drops the socket, which closes it.
        let _ = self.shared.sessions.try_send((socket, level, received));
    }

    /// Returns true once all traffic threads have exited.
    pub fn is_finished(&self) -> bool {
        self.shared.running_threads.load(Ordering::Acquire) == 0
    }

    /// Blocks until all traffic threads have exited. Only the first caller blocks; later calls
    /// return immediately.
    pub fn wait(&self) {
        let server = self.server.lock().take();
        if let Some(server) = server {
            // The thread catches and logs its own panics.
            let _ = server.join();
        }
    }
}
