//! Everything that runs after the privileges have been dropped. The worker carries the traffic, and handles signals
//! until its connections have drained.
//!
//! This file is the main thread's event loop. It waits for signals, for requests of the *monitor* (the privileged
//! parent process), and for the traffic threads to exit. When a reload replaces this worker with a *successor*, the
//! monitor sends `OfferSockets`, `AwaitTurn`, `Release` and `Retire`, in that order.

mod cgroup;
pub(crate) mod inheritance;
mod inspection;
mod postponed_stop;
mod reclaimer;
mod reload;
mod report;
mod start;
mod stuck;
mod vacate;

pub(crate) use cgroup::MemoryFiles;
pub(crate) use start::{Host, Node, Resources};

use crate::channel::protocol::{Attempt, Message};
use crate::channel::reload_socket::{ReloadRequest, ReloadSocket};
use crate::channel::{
    ConfigHost, Control, Envelope, PushHandler, ReloadOutcome, RequestId, VIP_DRAIN_TIMEOUT,
};
use crate::cli::message::{Messages, cannot};
use crate::cli::transcript::Transcript;
use crate::load::{LoadKind, ReloadError};
use crate::sys::signals::{Signals, die_by, wait};
use haproxy_cfg_parser::Severity;
use inheritance::{Increments, Links, VipConnections};
use lb_cluster::Cluster;
use lb_engine::engine::Engine;
use lb_proxy::change::deploy::{Bundle, FilesVerdict};
use lb_proxy::model::log;
use lb_proxy::transfer;
use lb_wire::lease::ListenLease;
use lb_wire::operation;
use lb_wire::process::live;
use nix::sys::signal::Signal;
use postponed_stop::PostponedStop;
use reclaimer::PlanReclaimer;
use reload::WorkerReloader;
use std::io;
use std::ops::ControlFlow;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use stuck::StuckThreads;
use vacate::{await_turn, vacate};

/// Signals that the worker handles.
const SIGNALS: &[Signal] = &[
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGTTOU,
    Signal::SIGTTIN,
];

/// Time allowed for closing the remaining connections after a hard stop.
const HARD_STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves traffic until the proxy stops, and returns the exit code. If SIGTERM or SIGINT stops the proxy,
/// this function does not return: it kills the process with that signal.
///
/// - `cluster` is this process's cluster node, which stops together with the process.
/// - `monitor` is the channel to the supervising process; the worker exits when the channel closes.
/// - `push_handler` writes configuration files for the cluster, and is given only if this process is privileged.
/// - `ready` is called once signal handlers are installed.
///
/// # Errors
/// Fails if setting up signal handling or waiting fails.
fn serve(
    engine: Arc<Engine>,
    mut cluster: Option<Cluster>,
    mut reloader: WorkerReloader,
    monitor: Option<Control>,
    mut push_handler: Option<Box<dyn PushHandler>>,
    links: Links,
    ready: impl FnOnce(),
) -> io::Result<u8> {
    let messages = Arc::clone(&reloader.shared.messages);
    let messages = &*messages;
    let engine_exit = watch_engine_exit(Arc::clone(&engine))?;
    let mut signals = Signals::install(SIGNALS)?;
    match reloader.shared.options.memory_mib {
        Some(mib) => crate::sys::memory::reserve::create(mib),
        None => lb_wire::process::shortage::set_memory_recovery(crate::sys::memory::release_freed),
    }

    let reload_socket = if monitor.is_none() { ReloadSocket::open(messages) } else { None };
    messages.started();
    tracing::info!(threads = engine.plan().threads, "started");
    ready();
    if let Some(monitor) = &monitor {
        monitor.send(Message::Ready, Vec::new())?;
    }

    let mut postponed_stop = PostponedStop::default();
    let mut worker = Worker {
        engine: &engine,
        messages,
        cluster: &mut cluster,
        reloader: &mut reloader,
        monitor: monitor.as_ref(),
        push_handler: &mut push_handler,
        reclaimer: PlanReclaimer::new(Arc::clone(&engine)),
        stopping: Stopping::No,
        exit_signal: None,
        push_state: Vec::new(),
        increments: links.increments,
        vip_connections: links.vip_connections,
        stuck: StuckThreads::new(Arc::clone(&engine)),
    };

    let mut has_engine_exited = false;
    loop {
        worker.stuck.check(worker.monitor, !matches!(worker.stopping, Stopping::No));
        engine.plan().tables.expire_replaced_workers(Instant::now());
        let mut deadline = worker.stuck.watchdog.next_check();
        if let Some(next_send) = worker.send_increments(false) {
            deadline = deadline.min(next_send);
        }
        if let Some(next_poll) = worker.vip_connections.poll() {
            deadline = deadline.min(next_poll);
        }
        if let Some(next_stop_step) = postponed_stop.next_check().or(worker.stopping.deadline()) {
            deadline = deadline.min(next_stop_step);
        }

        let increments_fd = worker.increments.as_ref().and_then(Increments::source);
        let monitor_fd = worker.monitor.map(|channel| channel.as_fd());
        let pushes_fd = worker.push_handler.as_ref().map(|handler| handler.as_fd());
        // A worker without connections of its own keeps its node running for those of its predecessors.
        let awaits_predecessors = has_engine_exited && worker.vip_connections.has_predecessors();
        let engine_fd = (!awaits_predecessors).then(|| engine_exit.as_fd());
        let reload_fd = reload_socket.as_ref().map(AsFd::as_fd);
        let sources = [Some(signals.as_fd()), engine_fd, monitor_fd, pushes_fd, increments_fd, reload_fd];
        let [_, is_engine_done, has_request, has_push, has_increments, has_reload] =
            wait(&sources, Some(deadline))?;
        has_engine_exited |= is_engine_done;

        if has_increments && let Some(increments) = &worker.increments {
            increments.receive(&engine.plan());
        }
        if has_request {
            let is_connected = worker.serve_monitor(&mut signals);
            if !is_connected {
                log::stop_all_batching();
                return Ok(1);
            }
        }
        if has_push {
            worker.serve_config_writer();
        }
        if has_reload && let Some(request) = reload_socket.as_ref().and_then(ReloadSocket::accept) {
            worker.reload_for_request(request);
        }
        for signal in postponed_stop.filter(signals.take_pending(), worker.cluster.as_ref(), &engine) {
            worker.on_signal(signal);
        }

        if has_engine_exited && matches!(worker.stopping, Stopping::No) {
            messages.alert("The traffic threads exited unexpectedly.");
            return Ok(1);
        }
        let is_drained = has_engine_exited && !worker.vip_connections.has_predecessors();
        if is_drained || worker.stopping.advance(&engine, messages) {
            worker.send_increments(true);
            worker.finish(&signals)?;
            return Ok(0);
        }
    }
}

/// State of the event loop in [`serve`].
struct Worker<'a> {
    engine: &'a Arc<Engine>,
    messages: &'a Messages,
    cluster: &'a mut Option<Cluster>,
    reloader: &'a mut WorkerReloader,
    monitor: Option<&'a Control>,
    push_handler: &'a mut Option<Box<dyn PushHandler>>,
    /// Frees the compiled configurations that reloads have replaced, once their sessions have ended.
    reclaimer: PlanReclaimer,
    stopping: Stopping,
    /// The signal with which the process terminates itself after draining.
    exit_signal: Option<Signal>,
    /// The state of a configuration push at the time when the cluster node stopped for a successor.
    push_state: Vec<u8>,
    /// The channel on which replaced workers send their counter increments to the current one.
    increments: Option<Increments>,
    vip_connections: VipConnections,
    stuck: StuckThreads,
}

impl Worker<'_> {
    /// Handles one message from the monitor. Returns `false` if the worker must exit.
    fn serve_monitor(&mut self, signals: &mut Signals) -> bool {
        let Some(monitor) = self.monitor else { return true };
        let Ok(Some(Envelope { id, message, mut fds, .. })) = monitor.read() else { return false };

        // An arm returns early if its message needs no reply or a special one. Otherwise it yields the descriptors for
        // a `Done` reply, or the text for a `Failed` reply.
        let result = match message {
            Message::Reload { .. } if self.stuck.watchdog.has_stuck_thread() => {
                reply(monitor, id, decline_reload(Attempt::NeedsWorker("a thread is stuck".to_owned())));
                return true;
            }
            Message::Reload { hard, number } if !fds.is_empty() => {
                let _reload = number.map(|number| operation::reload(number).entered());
                let snapshot = fds.remove(0);
                match self.reload(snapshot, fds, hard) {
                    Message::Done => Ok(Vec::new()),
                    outcome => {
                        reply(monitor, id, outcome);
                        return true;
                    }
                }
            }
            Message::Session { level, buffered } if !fds.is_empty() => {
                self.engine.serve_session(fds.remove(0), level, buffered);
                return true;
            }
            // Cluster nodes restart one at a time, so wait until no other node is restarting.
            Message::AwaitTurn { hard } => match self.cluster.as_ref() {
                Some(cluster) => await_turn(cluster, hard, signals).map(|()| Vec::new()),
                None => Ok(Vec::new()),
            },
            Message::Ping => {
                self.stuck.on_ping();
                Ok(Vec::new())
            }
            Message::OfferSockets => {
                self.engine.offer_sockets().map_err(|error| cannot("pass the sockets", &error))
            }
            Message::Release { hard } => self.release_for_successor(hard, signals),
            Message::ReloadFailedWith(error) => {
                self.reloader.record_failure(&error);
                return true;
            }
            Message::Resume => {
                self.engine.hold_runtime_api(false);
                return true;
            }
            Message::Retire => {
                self.engine.retire();
                self.vip_connections.retire();
                self.on_signal(Signal::SIGUSR1);
                Ok(Vec::new())
            }
            Message::Failed(error) => {
                tracing::error!("{error}");
                Err(error)
            }
            _ => Err("The worker received an unexpected request.".to_owned()),
        };

        let sent = result
            .and_then(|fds| monitor.reply(id, Message::Done, fds).map_err(|error| cannot("reply", &error)));
        if let Err(error) = sent {
            reply(monitor, id, Message::Failed(error));
        }
        true
    }

    /// Reloads from the `snapshot` of the files that the monitor has read, and returns the reply. `Kept` is a success
    /// with a notice about the changes that were made through the runtime API.
    fn reload(&mut self, snapshot: OwnedFd, sockets: Vec<OwnedFd>, hard: bool) -> Message {
        let outcome = self.reloader.reload_in_worker(self.engine, snapshot, sockets, hard);
        let notice = match outcome {
            Ok(ControlFlow::Continue(())) => reload::describe_changes(&self.engine.plan()),
            _ => None,
        };
        self.reclaimer.reloaded();

        let result = match outcome {
            Ok(ControlFlow::Break(attempt)) => return decline_reload(attempt),
            Ok(ControlFlow::Continue(())) => Ok(()),
            Err(error) => Err(error),
        };
        trace_reload(&result, self.messages);
        match result {
            Ok(()) => notice.map_or(Message::Done, Message::Kept),
            Err(error) => Message::Failed(error.to_string()),
        }
    }

    /// Moves the VIPs away, stops the cluster node and suspends the runtime API. Returns the files with the state for
    /// the successor. Traffic continues, but that to the VIPs pauses until the successor's node has started.
    fn release_for_successor(&mut self, hard: bool, signals: &mut Signals) -> Result<Vec<OwnedFd>, String> {
        let began = Instant::now();
        if hard {
            self.vip_connections.close_predecessors();
        }
        if let Some(cluster) = self.cluster.as_ref() {
            vacate(cluster, self.engine, &mut self.vip_connections, hard, signals);
            if signals.has_stop_signal() {
                return Err("The worker is stopping.".to_owned());
            }
        }

        self.engine.hold_runtime_api(true);
        if let Some(cluster) = self.cluster.take() {
            self.push_state = cluster.observer().export_push();
            let keeps_connections = cluster.can_drain() && !hard;
            cluster.stop();
            if keeps_connections {
                let plan = self.engine.plan();
                let deadline = plan.hard_stop_after.and_then(|timeout| began.checked_add(timeout));
                self.vip_connections
                    .keep_open(&plan.permits, deadline)
                    .map_err(|error| cannot("keep the connections to the VIPs", &error))?;
            }
        }
        inheritance::export(self.engine, &self.push_state, &mut self.increments, &self.vip_connections)
            .map_err(|error| cannot("save the state", &error))
    }

    /// If this worker has been replaced, sends its counter increments to the current worker and returns the time for
    /// the next call.
    fn send_increments(&mut self, is_exiting: bool) -> Option<Instant> {
        let is_stopping = is_exiting || !matches!(self.stopping, Stopping::No);
        let is_replaced = transfer::is_under_way() && is_stopping;
        if !is_replaced {
            return None;
        }
        let increments = self.increments.as_mut()?;
        Some(increments.send(&self.engine.plan(), is_exiting))
    }

    /// Handles the cluster node's requests to write configuration files.
    fn serve_config_writer(&mut self) {
        let mut host =
            InProcessHost { reloader: self.reloader, engine: self.engine, reclaimer: &mut self.reclaimer };
        let Some(handler) = self.push_handler else { return };
        let is_open = handler.serve(&mut host);
        if !is_open {
            *self.push_handler = None;
        }
    }

    /// Returns whether the VIPs have connections that can finish after a handover to another node.
    fn has_vip_connections(&self) -> bool {
        let Some(cluster) = self.cluster.as_ref() else { return false };
        let plan = self.engine.plan();
        let has_kept_connections = plan.permits.all().any(ListenLease::has_kept_connections);
        let can_drain = cluster.can_drain() || !cluster.held_bind_only_vips().is_empty();
        has_kept_connections || can_drain && (plan.permits.running() > 0 || cluster.is_sending())
    }

    /// Hands the VIPs over for a stop, and lets their established connections finish.
    fn retire_node(&self) {
        let Some(cluster) = self.cluster.as_ref() else { return };
        vacate::keep_bind_only_connections(cluster, &self.engine.plan().permits);
        cluster.retire();
    }

    fn reload_for_request(&mut self, request: ReloadRequest) {
        let outcome = self.reload_for_operator();
        if outcome.success && self.reloader.shared.postpones_changes(&self.engine.plan().config) {
            request.respond_incomplete(&outcome);
        } else {
            request.respond(&outcome);
        }
    }

    /// Reloads a process that has no monitor, after a signal or `lb --reload`.
    fn reload_for_operator(&mut self) -> ReloadOutcome {
        let messages = self.messages;
        let _reload = operation::next_reload().entered();
        messages.progress(Severity::Notice, "Reloading.");
        let mut host =
            InProcessHost { reloader: self.reloader, engine: self.engine, reclaimer: &mut self.reclaimer };
        let (result, logs) = messages.record(|| {
            // The status quotes the error, and the mask ends with the record.
            host.reload_and_log(&LoadKind::Full).map_err(|error| messages.masked(&error.to_string()))
        });
        if let Err(error) = &result {
            self.reloader.record_failure(error);
        } else if let Some(handler) = self.push_handler {
            handler.loaded();
        }
        ReloadOutcome { success: result.is_ok(), logs }
    }

    fn on_signal(&mut self, signal: Signal) {
        let engine = self.engine;
        let messages = self.messages;
        let is_running = matches!(self.stopping, Stopping::No);

        match signal {
            // Hand the VIPs over to another node, and let the open connections on them finish. A second
            // SIGTERM stops the process immediately.
            Signal::SIGTERM if is_running && self.has_vip_connections() => {
                self.stopping.begin(engine, Some(VIP_DRAIN_TIMEOUT));
                self.exit_signal = Some(signal);
                self.retire_node();
                report::stopped(&engine.plan(), messages);
            }
            Signal::SIGINT | Signal::SIGTERM => {
                // Dropping the cluster node hands its VIPs over to another node.
                drop(self.cluster.take());
                self.send_increments(true);
                engine.flush();
                die_by(signal)
            }
            Signal::SIGUSR1 if is_running => {
                self.stopping.begin(engine, None);
                tracing::info!("draining");
                self.retire_node();
                report::stopped(&engine.plan(), messages);
            }
            Signal::SIGUSR2 if self.monitor.is_none() => {
                self.reload_for_operator();
            }
            Signal::SIGHUP => report::servers(&engine.plan(), messages),
            Signal::SIGTTOU => {
                report::paused(&engine.plan(), messages);
                engine.pause();
            }
            Signal::SIGTTIN => {
                report::resumed(&engine.plan(), messages);
                engine.resume();
            }
            _ => {}
        }
    }

    /// Completes the shutdown. Does not return if a terminating signal started it.
    fn finish(&mut self, signals: &Signals) -> io::Result<()> {
        // A traffic thread may have outlasted the hard stop.
        log::stop_all_batching();
        if let (Some(cluster), Stopping::Soft(deadline)) = (self.cluster.as_ref(), self.stopping) {
            // Wait for the kernel to finish sending responses on VIP connections, because stopping the
            // cluster node removes the VIPs and would truncate them.
            wait_while(|| cluster.is_sending(), signals, deadline)?;
        }
        if let Some(signal) = self.exit_signal {
            drop(self.cluster.take());
            die_by(signal)
        }
        Ok(())
    }
}

/// Sends a reply without descriptors.
fn reply(monitor: &Control, id: RequestId, message: Message) {
    // Traffic continues even if the monitor cannot take the reply.
    let _ = monitor.reply(id, message, Vec::new());
}

/// Returns the reply to a reload that this worker cannot perform.
fn decline_reload(attempt: Attempt) -> Message {
    Message::Attempted { result: Ok(attempt), logs: Transcript::default() }
}

/// Waits until `condition` becomes false, a signal arrives or `deadline` passes. Without a deadline, waits
/// for at most `VIP_DRAIN_TIMEOUT`.
fn wait_while(condition: impl Fn() -> bool, signals: &Signals, deadline: Option<Instant>) -> io::Result<()> {
    const POLL_INTERVAL: Duration = Duration::from_millis(100);
    let deadline = deadline.unwrap_or_else(|| Instant::now() + VIP_DRAIN_TIMEOUT);
    while Instant::now() < deadline && condition() {
        let [has_signal] = wait(&[Some(signals.as_fd())], Some(Instant::now() + POLL_INTERVAL))?;
        if has_signal {
            break;
        }
    }
    Ok(())
}

/// Performs configuration checks and reloads in single-process mode.
struct InProcessHost<'a> {
    reloader: &'a mut WorkerReloader,
    engine: &'a Engine,
    reclaimer: &'a mut PlanReclaimer,
}

impl InProcessHost<'_> {
    fn reload_and_log(&mut self, kind: &LoadKind) -> Result<(), ReloadError> {
        let messages = Arc::clone(&self.reloader.shared.messages);
        let outcome = self.reloader.reload_in_process(self.engine, kind);
        trace_reload(&outcome, &messages);
        self.reclaimer.reloaded();
        match &outcome {
            Ok(()) => messages.notice("Loading success."),
            Err(error) => {
                messages.alert(&error.to_string());
                messages.progress(Severity::Warning, "Loading failure! Keeping the running configuration.");
            }
        }
        outcome
    }
}

impl ConfigHost for InProcessHost<'_> {
    fn check(&mut self, changes: Bundle, kind: &LoadKind) -> Result<String, Transcript> {
        self.reloader.shared.check(changes, kind, Some(&self.engine.plan()))
    }

    fn check_installed(&mut self) -> FilesVerdict {
        self.reloader.shared.check_installed()
    }

    fn reload(&mut self, kind: &LoadKind) -> ReloadOutcome {
        let messages = Arc::clone(&self.reloader.shared.messages);
        let _reload = operation::next_reload().entered();
        messages.progress(Severity::Notice, "Reloading.");
        let (success, logs) = messages.record(|| self.reload_and_log(kind).is_ok());
        ReloadOutcome { success, logs }
    }
}

/// Emits a `tracing` event for the outcome of a reload.
fn trace_reload(outcome: &Result<(), ReloadError>, messages: &Messages) {
    match outcome {
        Ok(()) => tracing::info!("reloaded"),
        Err(error) => {
            tracing::error!(why = messages.masked(&error.to_string()), "configuration reload failed")
        }
    }
}

/// Returns a socket that reaches EOF when the engine has stopped.
fn watch_engine_exit(engine: Arc<Engine>) -> io::Result<UnixStream> {
    let (engine_exit, write_end) = UnixStream::pair()?;
    std::thread::Builder::new().name("lb-drain".into()).spawn(move || {
        engine.wait();
        drop(write_end);
    })?;
    Ok(engine_exit)
}

/// Progress of the worker's shutdown.
#[derive(Clone, Copy, Debug)]
enum Stopping {
    No,
    /// Soft stop: connections drain until the optional deadline, when they are closed.
    Soft(Option<Instant>),
    /// Hard stop: connections are being closed, and the process exits at the deadline regardless.
    Hard(Instant),
}

impl Stopping {
    fn deadline(self) -> Option<Instant> {
        match self {
            Self::No => None,
            Self::Soft(at) => at,
            Self::Hard(at) => Some(at),
        }
    }

    /// Starts a soft stop. Connections may drain for the `hard-stop-after` time, or for `limit` if that is not
    /// configured.
    fn begin(&mut self, engine: &Engine, limit: Option<Duration>) {
        let timeout = engine.plan().hard_stop_after.or(limit);
        *self = Self::Soft(timeout.and_then(|timeout| Instant::now().checked_add(timeout)));
        live().stopping.store(true, Ordering::Relaxed);
        engine.soft_stop();
    }

    /// Advances the shutdown if its deadline has passed. Returns `true` if the process should exit.
    fn advance(&mut self, engine: &Engine, messages: &Messages) -> bool {
        if self.deadline().is_none_or(|at| Instant::now() < at) {
            return false;
        }
        match self {
            Self::Hard(_) => true,
            _ => {
                report::hard_stopped(&engine.plan(), messages);
                *self = Self::Hard(Instant::now() + HARD_STOP_TIMEOUT);
                engine.stop();
                false
            }
        }
    }
}
