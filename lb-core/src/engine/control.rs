//! The control thread, which runs background work that must not delay traffic: health checks, email alerts,
//! DNS resolution and forwarding to ring servers.
//!
//! The thread has its own runtime and starts with the first configuration that needs it. Across a reload,
//! the tasks of unchanged servers continue, so that no server is checked twice.

use super::{Mailboxes, Phase, Shared, Yielding, discovered};
use crate::acme::run::{self as acme, AcmeAction, ApplyAction, IsLeader};
use crate::admin::{ActivePlan, Authority, COMMIT_TIMEOUT, Change, PatternEdit, Requester};
use crate::check::ProbePolicy;
use crate::check::driver::Drivers;
use crate::compile::Plan;
use crate::discover::run as discover;
use crate::listen::{self, ListenerProber};
use crate::log::{self, deliver::Outlets};
use crate::mail::deliver;
use crate::ocsp_update;
use crate::otel::deliver as traces;
use crate::peers::run as peers;
use crate::resolve::Resolvers;
use crate::tls::{Edit, Kind, Secret};
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::LocalSet;

/// Interval for polling whether the traffic threads have exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long an exiting process waits for the final span export, which itself times out after one
/// second.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1200);

/// Handle to the control thread, which is started lazily by the first plan that needs it.
pub(super) struct Control {
    probes: Arc<dyn ProbePolicy>,
    running: AtomicBool,
    /// Sends flush requests to the control thread once it is running.
    flush_tx: Mutex<Option<UnboundedSender<FlushRequest>>>,
}

/// A request to export pending spans. The control thread drops it when the export is done.
type FlushRequest = mpsc::Sender<Infallible>;

impl Control {
    pub(super) fn new(probes: Arc<dyn ProbePolicy>) -> Self {
        Self { probes, running: AtomicBool::new(false), flush_tx: Mutex::default() }
    }

    /// Exports the spans of finished requests before the process exits. Blocks briefly if tracing
    /// is configured.
    pub(super) fn flush(&self, plan: &Plan) {
        let calls = self.flush_tx.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (call, done) = mpsc::channel();
        if traces::is_needed(plan) && calls.is_some_and(|calls| calls.send(call).is_ok()) {
            let _ = done.recv_timeout(FLUSH_TIMEOUT);
        }
    }

    /// Starts the control thread if it is not running and the upcoming `plan` needs it.
    ///
    /// # Errors
    /// Fails if the runtime or the thread cannot be created.
    pub(super) fn start(&self, shared: &Shared, plan: &Plan) -> io::Result<()> {
        let checks = plan.backends.load().iter().any(|backend| !backend.watches.load().is_empty());
        // A runtime API socket also requires the control thread, because servers with health checks may be
        // added through it later.
        let commands = plan.binds.iter().any(|bind| bind.listener.level.is_some());
        let probed = !listen::probe_targets(plan).is_empty();
        let idle = plan.resolvers.is_empty()
            && plan.peers.is_empty()
            && plan.outlets.is_empty()
            && plan.acmes.is_empty()
            && plan.store.updates.is_empty()
            && !checks
            && !commands
            && !traces::is_needed(plan)
            && discovered::lines(plan).is_empty()
            && !probed;
        if idle || self.running.load(Ordering::Relaxed) {
            return Ok(());
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
        let (calls, flush_rx) = unbounded_channel();
        let (shutdown_guard, handover) = mpsc::channel();
        let thread = ControlThread {
            plan: Arc::clone(&shared.plan),
            reloads: shared.reloads.subscribe(),
            phase: shared.phase.subscribe(),
            probes: Arc::clone(&self.probes),
            errands: shared.admin.errands.clone(),
            stage: Arc::clone(&shared.admin.stage),
            authority: Arc::clone(&shared.admin.authority),
            shutdown_guard,
            alive: Arc::clone(&shared.alive),
            flush_rx,
        };
        let started = std::thread::Builder::new().name("lb-control".into()).spawn(move || {
            LocalSet::new().block_on(&runtime, thread.run());
        });
        let with_context =
            |error: io::Error| io::Error::new(error.kind(), format!("cannot start a thread: {error}"));
        started.map_err(with_context)?;
        *shared.handover.lock().unwrap_or_else(PoisonError::into_inner) = Some(handover);
        *self.flush_tx.lock().unwrap_or_else(PoisonError::into_inner) = Some(calls);
        self.running.store(true, Ordering::Relaxed);
        Ok(())
    }
}

struct ControlThread {
    plan: Arc<arc_swap::ArcSwap<Plan>>,
    reloads: watch::Receiver<u64>,
    phase: watch::Receiver<Phase>,
    probes: Arc<dyn ProbePolicy>,
    errands: Mailboxes,
    stage: Arc<ActivePlan>,
    authority: Arc<dyn Authority>,
    /// Never used to send. The engine's shutdown waits until this sender has been dropped.
    shutdown_guard: mpsc::Sender<Infallible>,
    /// Number of traffic threads still running.
    alive: Arc<AtomicU32>,
    flush_rx: UnboundedReceiver<FlushRequest>,
}

impl ControlThread {
    /// Runs the background tasks of the current configuration and updates them after each reload. As in
    /// HAProxy, health checks stop when the process starts draining connections. DNS resolution continues
    /// until exit because active requests may need it.
    async fn run(mut self) {
        let mut checks = Drivers::new(Arc::clone(&self.probes));
        let mut sections = ResolverTasks::default();
        let mut outlets = Outlets::default();
        let mut traces = traces::Tasks::default();
        let mut peers = peers::Sections::default();
        let mut watched = None;
        let mut acme_tasks = acme::Tasks::default();
        let stage = Arc::clone(&self.stage);
        let mut responses = ocsp_update::OcspUpdater::default();
        let of_responses = Arc::clone(&self.stage);
        let set_ocsp_response: ocsp_update::InstallResponse =
            Rc::new(move |response| of_responses.with(|plan| Change::Tls(Edit::Vouch(response)).apply(plan)));
        let authority = Arc::clone(&self.authority);
        let speaks: IsLeader = {
            let authority = Arc::clone(&authority);
            Rc::new(move || authority.speaks())
        };
        let mut directories = discover::Tasks::default();
        let of_directories = Arc::clone(&self.stage);
        let change: discover::ApplyChanges =
            Rc::new(move |line, steps| discovered::apply_steps(&of_directories, line, steps));
        let make: ApplyAction = Rc::new(move |deed| {
            Box::pin(apply_acme_action(Arc::clone(&stage), Arc::clone(&authority), deed))
        });
        loop {
            self.reloads.borrow_and_update();
            let yielding = Yielding::begin();
            let plan = self.plan.load_full();
            let mut revised = plan.revised.subscribe();
            if watched != Some(plan.generation) {
                watched = Some(plan.generation);
                self.spawn_listener_probes(&plan);
            }
            crate::http_client::configure(&plan.http_client);
            sections.serve(&plan);
            outlets.serve(&plan);
            traces.serve(&plan);
            peers.serve(&plan);
            responses.serve(&plan, &set_ocsp_response);
            acme_tasks.serve(plan.generation, &plan.acmes, &make, &speaks);
            directories.serve(&discovered::lines(&plan), &change);
            checks.serve(&plan);
            plan.backends
                .load()
                .iter()
                .filter_map(|backend| backend.announcer.mailbox.as_ref())
                .for_each(deliver::drive);
            drop((plan, yielding));
            tokio::select! {
                // Handle a pending reload before shutdown: the new configuration may already have served
                // requests whose OpenTelemetry spans must be exported.
                biased;
                Ok(()) = self.reloads.changed() => {}
                Ok(()) = revised.changed() => {}
                Some(call) = self.flush_rx.recv() => {
                    std::mem::take(&mut traces).finish().await;
                    drop(call);
                }
                // An error means that the engine was dropped, which also ends the loop.
                _ = self.phase.wait_for(|phase| *phase >= Phase::Draining) => break,
            }
        }
        drop((checks, peers, acme_tasks, responses, directories));
        for section in &self.plan.load().peers {
            let (section, held) = (Arc::clone(section), self.shutdown_guard.clone());
            crate::task::spawn_local(async move {
                peers::push_to_successor(section).await;
                drop(held);
            });
        }
        if !traces.is_empty() {
            // Wait for the traffic threads to finish their last requests, so that those OpenTelemetry spans
            // are exported too, unless a flush is requested first.
            let mut call = None;
            while call.is_none() && self.alive.load(Ordering::Acquire) > 0 {
                tokio::select! {
                    () = tokio::time::sleep(EXIT_POLL_INTERVAL) => {}
                    Some(called) = self.flush_rx.recv() => call = Some(called),
                }
            }
            traces.finish().await;
            drop(call);
        }
        drop(self.flush_rx);
        drop(self.shutdown_guard);
        let _ = self.phase.wait_for(|phase| *phase >= Phase::Stopped).await;
    }

    /// Starts the self-tests that check whether the VIP listeners are serving clients.
    fn spawn_listener_probes(&self, plan: &Plan) {
        for listen::ProbeTarget { listener, frontend, probe, permits } in listen::probe_targets(plan) {
            let watcher = ListenerProber {
                listener: Arc::clone(listener),
                frontend: frontend.to_owned(),
                probe: Arc::clone(probe),
                permits,
                phase: self.phase.clone(),
                errands: self.errands.clone(),
                probes: Arc::clone(&self.probes),
            };
            crate::task::spawn_local(watcher.run());
        }
    }
}

/// Applies an action requested by an ACME task.
async fn apply_acme_action(
    stage: Arc<ActivePlan>,
    authority: Arc<dyn Authority>,
    deed: AcmeAction,
) -> Result<(), String> {
    let (list, edit) = match deed {
        // Replicate the challenge response, since the CA may query any node.
        AcmeAction::AddChallenge(map, token, print) => {
            (map, PatternEdit::Add { version: None, entries: vec![(token, Some(print))] })
        }
        AcmeAction::RemoveChallenge(map, token) => (map, PatternEdit::Delete { key: token }),
        AcmeAction::Event(text) => {
            log::publish_event(&stage.plan().rings, &text);
            return Ok(());
        }
        AcmeAction::Certificate(name, text) => {
            let change = Change::Tls(Edit::Replace(name.clone(), Secret(text)));
            stage.with(|plan| change.apply(plan))?;
            authority.spread(stage.plan().store.copies(&Edit::Commit(Kind::Certificate, name)));
            return Ok(());
        }
    };
    let by = Requester { socket: "acme".into(), ..Requester::default() };
    authority.propose(&stage, Change::Patterns { list, edit }, &by, Instant::now() + COMMIT_TIMEOUT).await
}

/// The `resolvers` sections whose tasks are running.
#[derive(Default)]
struct ResolverTasks(Vec<Weak<Resolvers>>);

impl ResolverTasks {
    /// Starts a task for each new `resolvers` section and passes the backends of `plan`, the compiled
    /// configuration, to every section. A removed section gets an empty backend list. Its task ends once no
    /// compiled configuration references the section.
    fn serve(&mut self, plan: &Plan) {
        let gone = |section: &Arc<Resolvers>| !plan.resolvers.iter().any(|known| Arc::ptr_eq(known, section));
        for section in self.0.iter().filter_map(Weak::upgrade).filter(gone) {
            section.serve(Vec::new());
        }
        self.0 = plan.resolvers.iter().map(Arc::downgrade).collect();
        for section in &plan.resolvers {
            section.serve(plan.backends.load().to_vec());
            if let Some(task) = section.task() {
                crate::task::spawn_local(task);
            }
        }
    }
}
