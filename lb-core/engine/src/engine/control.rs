//! The control thread, which runs background work that must not delay traffic: health checks, email alerts,
//! DNS resolution, forwarding to ring servers and the tasks of modules.
//!
//! The thread is a Pingora background service that sleeps until it is needed. Across a reload,
//! the tasks of unchanged servers continue, so that no server is checked twice.

use super::host::EngineHost;
use super::server::ShutdownGuard;
use super::watchdog::{Role, WatchList};
use super::{Shared, Yielding, local};
use crate::checks::CheckTasks;
use crate::listen::{self, ListenerProber};
use crate::ocsp_update;
use crate::tasks::mail;
use crate::tasks::rings::Outlets;
use crate::tasks::slow_start::SlowStarts;
use crate::{dns, peers};
use async_trait::async_trait;
use lb_proxy::change::ApplyChange;
use lb_proxy::compile::Plan;
use lb_proxy::model::check::{ProbePolicy, Unconditional};
use lb_proxy::model::module::{self, Task, TaskSpec};
use lb_proxy::model::plan::Revision;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::resolve::Resolvers;
use lb_wire::change::Change;
use lb_wire::change::tls::Edit;
use lb_wire::thread::{Mailboxes, Phase};
use parking_lot::Mutex;
use pingora_core::server::ShutdownWatch;
use pingora_core::services::background::BackgroundService;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};

/// Interval for polling whether the traffic threads have exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long an exiting process waits for modules to send their buffered data, such as OpenTelemetry spans.
/// Slightly longer than the one second that each module is allowed for this.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1200);
/// The minimum time from one update of the tasks to the next one that a runtime change causes. A burst of commands
/// then wakes the thread once per interval, not once per command.
const REVISION_INTERVAL: Duration = Duration::from_millis(5);

/// Handle to the control thread.
pub(super) struct Control {
    probes: Arc<dyn ProbePolicy>,
    /// Starts the control thread's work the first time that background tasks are needed. `None` after that.
    start_tx: Mutex<Option<oneshot::Sender<ControlThread>>>,
    /// Whether any configuration so far has needed a module's background task, such as the OpenTelemetry
    /// exporter. If not, no module has data to flush at exit.
    has_module_tasks: AtomicBool,
    /// Sends flush requests to the control thread once it is running.
    flush_tx: Mutex<Option<UnboundedSender<FlushRequest>>>,
}

/// Asks the control thread to make modules send their buffered data, such as OpenTelemetry spans. The thread
/// signals completion by dropping this sender.
type FlushRequest = mpsc::Sender<Infallible>;

/// The Pingora service that runs the control thread.
pub(super) struct ControlService(Mutex<Option<oneshot::Receiver<ControlThread>>>);

#[async_trait]
impl BackgroundService for ControlService {
    async fn start(&self, _shutdown: ShutdownWatch) {
        let start_rx = self.0.lock().take();
        if let Some(start_rx) = start_rx
            && let Ok(thread) = start_rx.await
        {
            local::run(move || thread.run()).await;
        }
    }
}

impl Control {
    pub(super) fn new(probes: Arc<dyn ProbePolicy>) -> (Self, ControlService) {
        let (start_tx, start_rx) = oneshot::channel();
        let control = Self {
            probes,
            start_tx: Mutex::new(Some(start_tx)),
            has_module_tasks: AtomicBool::new(false),
            flush_tx: Mutex::default(),
        };
        (control, ControlService(Mutex::new(Some(start_rx))))
    }

    /// Makes modules send their buffered data, such as OpenTelemetry spans, before the process exits.
    pub(super) fn flush(&self) {
        if !self.has_module_tasks.load(Ordering::Relaxed) {
            return;
        }
        let Some(flush_tx) = self.flush_tx.lock().clone() else { return };
        let (request, done) = mpsc::channel();
        if flush_tx.send(request).is_ok() {
            // The process exits whether the flush completes or times out.
            let _ = done.recv_timeout(FLUSH_TIMEOUT);
        }
    }

    /// Starts the background tasks if they are not running and the upcoming `plan` needs them.
    pub(super) fn start_if_needed(&self, shared: &Shared, plan: &Plan) {
        let has_module_tasks = module_tasks().any(|spec| (spec.is_needed)(plan));
        self.has_module_tasks.fetch_or(has_module_tasks, Ordering::Relaxed);
        if has_module_tasks || needs_core_tasks(plan) {
            self.start(shared);
        }
    }

    /// Starts the background tasks if they are not running.
    pub(super) fn start(&self, shared: &Shared) {
        let start_tx = self.start_tx.lock().take();
        let Some(start_tx) = start_tx else { return };

        let (flush_tx, flush_rx) = unbounded_channel();
        // The server delays its shutdown until the control thread has dropped all clones of this sender.
        let (shutdown_guard, control_finished) = tokio::sync::mpsc::channel(1);
        let thread = ControlThread {
            plan: Arc::clone(&shared.plan),
            reloads: shared.reloads.subscribe(),
            phase: shared.phase.subscribe(),
            probes: Arc::clone(&self.probes),
            mailboxes: shared.admin.mailboxes.clone(),
            host: EngineHost {
                active_plan: Arc::clone(&shared.admin.active_plan),
                authority: Arc::clone(&shared.admin.authority),
                admin: Arc::downgrade(&shared.admin),
            },
            shutdown_guard,
            running_threads: Arc::clone(&shared.running_threads),
            is_superseded: Arc::clone(&shared.is_superseded),
            flush_rx,
            watched: shared.watched.clone(),
        };

        *shared.control_finished.lock() = Some(control_finished);
        *self.flush_tx.lock() = Some(flush_tx);
        // Sending fails only if the server has already stopped.
        let _ = start_tx.send(thread);
    }
}

struct ControlThread {
    plan: Arc<arc_swap::ArcSwap<Plan>>,
    reloads: watch::Receiver<u64>,
    phase: watch::Receiver<Phase>,
    probes: Arc<dyn ProbePolicy>,
    mailboxes: Mailboxes,
    host: EngineHost,
    shutdown_guard: ShutdownGuard,
    /// Number of traffic threads still running.
    running_threads: Arc<AtomicU32>,
    is_superseded: Arc<AtomicBool>,
    flush_rx: UnboundedReceiver<FlushRequest>,
    watched: WatchList,
}

impl ControlThread {
    /// Runs the background tasks of the current configuration and updates them after each reload. Health checks and
    /// DNS resolution continue until exit, because the remaining sessions depend on them.
    async fn run(mut self) {
        self.watched.register(Role::Control);
        let mut health_checks = CheckTasks::new(Arc::clone(&self.probes));
        let mut slow_starts = SlowStarts::new();
        let mut resolvers = ResolverTasks::default();
        let mut ring_forwarders = Outlets::default();
        let mut modules: Vec<Box<dyn Task>> =
            module_tasks().map(|spec| (spec.start)(Rc::new(self.host.clone()))).collect();
        let mut peers = peers::Sections::default();
        let mut probed_generation = None;
        // Whether a revision of the plan has ended the last wait.
        let mut is_revised = false;
        let mut ocsp_updater = ocsp_update::OcspUpdater::default();
        let active_plan = Arc::clone(&self.host.active_plan);
        let set_ocsp_response: ocsp_update::InstallResponse =
            Rc::new(move |response| active_plan.with(|plan| Change::Tls(Edit::Vouch(response)).apply(plan)));

        loop {
            self.reloads.borrow_and_update();
            // Applying a large configuration is slow, so yield the CPU regularly until this guard is dropped.
            let yielding = Yielding::begin();
            let plan = self.plan.load_full();
            // Signals runtime changes to this plan, such as an added server.
            let mut revised = plan.revised.subscribe();
            let is_new = probed_generation != Some(plan.generation);
            if is_new {
                probed_generation = Some(plan.generation);
                self.spawn_listener_probes(&plan);
            }

            plan.tuning.install();
            match plan.take_revision() {
                Revision::Servers(servers) if is_revised && !is_new => {
                    for task in &mut modules {
                        task.update_servers(&plan, &servers);
                    }
                    health_checks.update_servers(&plan, &servers);
                    if servers.iter().any(|server| server.config.slowstart.is_some()) {
                        slow_starts.serve(&plan);
                    }
                }
                // Start, update or stop each kind of task to match `plan`.
                _ => {
                    lb_proxy::upstream::http_client::configure(&plan.http_client);
                    resolvers.serve(&plan);
                    ring_forwarders.serve(&plan);
                    peers.serve(&plan);
                    ocsp_updater.serve(&plan, &set_ocsp_response);
                    for task in &mut modules {
                        task.update(&plan);
                    }
                    health_checks.serve(&plan);
                    slow_starts.serve(&plan);
                    for backend in plan.backends.load().iter() {
                        if let Some(mailbox) = &backend.announcer.mailbox {
                            mail::drive(mailbox);
                        }
                    }
                }
            }
            drop(plan);
            drop(yielding);

            is_revised = false;
            let next_revision = async {
                tokio::time::sleep(REVISION_INTERVAL).await;
                revised.changed().await
            };
            tokio::select! {
                // If a reload and a shutdown are both pending, handle the reload first. Requests may already
                // have used the new configuration, and their data, such as trace spans, must still be
                // exported.
                biased;
                Ok(()) = self.reloads.changed() => {}
                Ok(()) = next_revision => is_revised = true,
                Some(request) = self.flush_rx.recv() => {
                    flush(&mut modules).await;
                    drop(request);
                }
                // An error means that the engine was dropped, which also ends the loop.
                _ = self.phase.wait_for(|phase| *phase >= Phase::Draining) => break,
            }
        }

        drop(ocsp_updater);
        // A cluster sends its verdicts to the new process, so this one decides alone.
        health_checks = CheckTasks::new(Arc::new(Unconditional));
        health_checks.serve(&self.plan.load_full());
        // Keep only the module tasks that have work to finish before the process exits.
        modules.retain(|task| task.has_output());
        self.finish(peers.stop(), modules).await;
    }

    /// Shuts the control thread down. Sends the stick tables to the process that replaces this one, makes
    /// `modules` send their buffered data, and waits for the engine to stop.
    async fn finish(mut self, sections: Vec<peers::Stopped>, mut modules: Vec<Box<dyn Task>>) {
        for section in sections {
            let shutdown_blocker = self.shutdown_guard.clone();
            let draining_threads =
                self.is_superseded.load(Ordering::Acquire).then(|| Arc::clone(&self.running_threads));
            lb_wire::task::spawn_local(async move {
                section.push_to_successor(draining_threads).await;
                drop(shutdown_blocker);
            });
        }

        if !modules.is_empty() {
            // Wait for the traffic threads to exit, so that the final flush includes the data of their last
            // requests, such as trace spans. An explicit flush request ends the wait early.
            let mut request = None;
            while request.is_none() && self.running_threads.load(Ordering::Acquire) > 0 {
                tokio::select! {
                    () = tokio::time::sleep(EXIT_POLL_INTERVAL) => {}
                    Some(received) = self.flush_rx.recv() => request = Some(received),
                }
            }
            flush(&mut modules).await;
            drop(request);
        }

        drop(self.flush_rx);
        drop(self.shutdown_guard);
        // An error means that the engine was dropped, which also ends the wait.
        let _ = self.phase.wait_for(|phase| *phase >= Phase::Stopped).await;
    }

    /// Starts the self-tests that check whether the VIP listeners are serving clients.
    fn spawn_listener_probes(&self, plan: &Plan) {
        let reachability = Rc::new(listen::Reachability::new(plan, Arc::clone(&self.probes)));
        for listen::ProbeTarget { listener, frontend, probe, permits } in listen::probe_targets(plan) {
            let watcher = ListenerProber {
                listener: Arc::clone(listener),
                frontend: frontend.to_owned(),
                probe: Arc::clone(probe),
                permits,
                phase: self.phase.clone(),
                mailboxes: self.mailboxes.clone(),
                reachability: Rc::clone(&reachability),
            };
            lb_wire::task::spawn_local(watcher.run());
        }
    }
}

/// Returns whether `plan` needs a background task other than those of modules, now or after a runtime API command.
fn needs_core_tasks(plan: &Plan) -> bool {
    let has_checks = plan.backends.load().iter().any(|backend| !backend.watches.load().is_empty());
    // A command may add a server with health checks later. A cluster node also applies the commands that other nodes
    // receive, so it needs no socket for that.
    let receives_commands =
        plan.config.cluster.is_some() || plan.binds.iter().any(|bind| bind.listener.level.is_some());
    let has_probes = !listen::probe_targets(plan).is_empty();
    has_checks
        || receives_commands
        || has_probes
        || !plan.resolvers.is_empty()
        || !plan.peers.is_empty()
        || Outlets::are_needed(plan)
        || plan.store.updates.is_any_enabled()
}

fn module_tasks() -> impl Iterator<Item = TaskSpec> {
    module::all().iter().filter_map(|module| module.task)
}

/// Makes all modules send their buffered data, such as OpenTelemetry spans, and waits for them.
async fn flush(modules: &mut [Box<dyn Task>]) {
    let flushes: Vec<_> = modules.iter_mut().map(|task| lb_wire::task::spawn_local(task.flush())).collect();
    for flush in flushes {
        // A module that panics must not keep the others from flushing.
        let _ = flush.await;
    }
}

/// The `resolvers` sections whose tasks are running.
#[derive(Default)]
struct ResolverTasks(Vec<Weak<Resolvers>>);

impl ResolverTasks {
    /// Updates the DNS tasks for the configuration `plan`. Starts a task for each new `resolvers` section,
    /// and gives every section the backends that use it. A removed section gets no backends, and its task ends
    /// when the old configurations that contain it are dropped.
    fn serve(&mut self, plan: &Plan) {
        let gone = |section: &Arc<Resolvers>| !plan.resolvers.iter().any(|known| Arc::ptr_eq(known, section));
        for section in self.0.iter().filter_map(Weak::upgrade).filter(gone) {
            section.serve(Vec::new());
        }
        self.0 = plan.resolvers.iter().map(Arc::downgrade).collect();
        for section in &plan.resolvers {
            // The task holds its backends until the next update, and would then have to free them.
            let uses_section = |backend: &&Arc<Backend>| {
                let servers = backend.servers.load();
                servers
                    .iter()
                    .any(|server| server.config.resolve.resolvers.as_ref() == Some(&section.config.name))
            };
            section.serve(plan.backends.load().iter().filter(uses_section).cloned().collect());
            if let Some(task) = dns::task(section) {
                lb_wire::task::spawn_local(task);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::needs_core_tasks;
    use lb_proxy::testing;

    #[test]
    fn cluster_node_without_a_socket_needs_the_control_thread() {
        let proxy = "listen l
            mode tcp
            timeout client 5s
            timeout server 5s
            timeout connect 5s
            bind 127.0.0.1:80
            server s 127.0.0.1:1\n";
        let cluster = "cluster edge
            node lb1 127.0.0.1:7001
            node lb2 127.0.0.2:7002
            node lb3 127.0.0.3:7003
            data-dir /var/lib/lb\n";

        let needs_thread = |text: &str| {
            let mut plan = testing::plan(text, None).unwrap();
            // The machine's resolv.conf may add a default section.
            plan.resolvers.clear();
            needs_core_tasks(&plan)
        };
        assert!(!needs_thread(proxy));
        assert!(needs_thread(&format!("{proxy}{cluster}")));
    }
}
