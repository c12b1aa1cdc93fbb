//! The control thread, which runs background work that must not delay traffic: health checks, email
//! alerts, DNS resolution and forwarding to ring servers.

use super::{Errands, Phase, Shared, Yielding, discovered};
use crate::acme::run::{self as acme, Deed, Maker, Speaks};
use crate::admin::{Authority, By, Change, PATIENCE, PatternEdit, Stage};
use crate::check::ProbePolicy;
use crate::check::driver::Drivers;
use crate::compile::Plan;
use crate::discover::run as discover;
use crate::listen::{self, Watcher};
use crate::log::{self, deliver::Outlets};
use crate::mail::deliver;
use crate::otel::deliver as traces;
use crate::peers::run as peers;
use crate::renewal;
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
const LOOK: Duration = Duration::from_millis(10);
/// How long an exiting process waits for the final span export, which itself times out after one
/// second.
const PATIENCE_AT_LAST: Duration = Duration::from_millis(1200);

/// Handle to the control thread, which is started lazily by the first plan that needs it.
pub(super) struct Control {
    probes: Arc<dyn ProbePolicy>,
    running: AtomicBool,
    /// Sends flush requests to the control thread once it is running.
    calls: Mutex<Option<UnboundedSender<Call>>>,
}

/// A request to export pending spans. The control thread drops it when the export is done.
type Call = mpsc::Sender<Infallible>;

impl Control {
    pub(super) fn new(probes: Arc<dyn ProbePolicy>) -> Self {
        Self { probes, running: AtomicBool::new(false), calls: Mutex::default() }
    }

    /// Exports the spans of finished requests before the process exits. Blocks briefly if tracing
    /// is configured.
    pub(super) fn flush(&self, plan: &Plan) {
        let calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (call, done) = mpsc::channel();
        if traces::is_needed(plan) && calls.is_some_and(|calls| calls.send(call).is_ok()) {
            let _ = done.recv_timeout(PATIENCE_AT_LAST);
        }
    }

    /// Starts the control thread if it is not running and the upcoming `plan` needs it.
    ///
    /// # Errors
    /// Fails if the runtime or the thread cannot be created.
    pub(super) fn start(&self, shared: &Shared, plan: &Plan) -> io::Result<()> {
        let checks = plan.backends.load().iter().any(|backend| !backend.watches.load().is_empty());
        // The runtime API may add servers with health checks later.
        let commands = plan.binds.iter().any(|bind| bind.listener.level.is_some());
        let probed = !listen::watched(plan).is_empty();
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
        let (calls, called) = unbounded_channel();
        let (held, handover) = mpsc::channel();
        let thread = Thread {
            plan: Arc::clone(&shared.plan),
            reloads: shared.reloads.subscribe(),
            phase: shared.phase.subscribe(),
            probes: Arc::clone(&self.probes),
            errands: shared.admin.errands.clone(),
            stage: Arc::clone(&shared.admin.stage),
            authority: Arc::clone(&shared.admin.authority),
            held,
            alive: Arc::clone(&shared.alive),
            called,
        };
        let started = std::thread::Builder::new().name("lb-control".into()).spawn(move || {
            LocalSet::new().block_on(&runtime, thread.run());
        });
        let told = |error: io::Error| io::Error::new(error.kind(), format!("no thread can be made: {error}"));
        started.map_err(told)?;
        *shared.handover.lock().unwrap_or_else(PoisonError::into_inner) = Some(handover);
        *self.calls.lock().unwrap_or_else(PoisonError::into_inner) = Some(calls);
        self.running.store(true, Ordering::Relaxed);
        Ok(())
    }
}

struct Thread {
    plan: Arc<arc_swap::ArcSwap<Plan>>,
    reloads: watch::Receiver<u64>,
    phase: watch::Receiver<Phase>,
    probes: Arc<dyn ProbePolicy>,
    errands: Errands,
    stage: Arc<Stage>,
    authority: Arc<dyn Authority>,
    /// Keeps the engine from finishing until it is dropped.
    held: mpsc::Sender<Infallible>,
    /// Number of traffic threads still running.
    alive: Arc<AtomicU32>,
    called: UnboundedReceiver<Call>,
}

impl Thread {
    /// Runs the background tasks of each successive plan. As in HAProxy, health checks stop when
    /// the engine starts draining. DNS resolution continues until exit because active requests may
    /// need it.
    async fn run(mut self) {
        let mut checks = Drivers::new(Arc::clone(&self.probes));
        let mut sections = Sections::default();
        let mut outlets = Outlets::default();
        let mut traces = traces::Tasks::default();
        let mut peers = peers::Sections::default();
        let mut watched = None;
        let mut authorities = acme::Tasks::default();
        let stage = Arc::clone(&self.stage);
        let mut responses = renewal::Task::default();
        let of_responses = Arc::clone(&self.stage);
        let vouch: renewal::Maker =
            Rc::new(move |response| of_responses.with(|plan| Change::Tls(Edit::Vouch(response)).apply(plan)));
        let authority = Arc::clone(&self.authority);
        let speaks: Speaks = {
            let authority = Arc::clone(&authority);
            Rc::new(move || authority.speaks())
        };
        let mut directories = discover::Tasks::default();
        let of_directories = Arc::clone(&self.stage);
        let change: discover::Maker =
            Rc::new(move |line, steps| discovered::make(&of_directories, line, steps));
        let make: Maker =
            Rc::new(move |deed| Box::pin(make(Arc::clone(&stage), Arc::clone(&authority), deed)));
        loop {
            self.reloads.borrow_and_update();
            let yielding = Yielding::begin();
            let plan = self.plan.load_full();
            let mut revised = plan.revised.subscribe();
            if watched != Some(plan.generation) {
                watched = Some(plan.generation);
                self.watch(&plan);
            }
            crate::http_client::configure(&plan.http_client);
            sections.serve(&plan);
            outlets.serve(&plan);
            traces.serve(&plan);
            peers.serve(&plan);
            responses.serve(&plan, &vouch);
            authorities.serve(plan.generation, &plan.acmes, &make, &speaks);
            directories.serve(&discovered::lines(&plan), &change);
            checks.serve(&plan);
            plan.backends
                .load()
                .iter()
                .filter_map(|backend| backend.announcer.mailbox.as_ref())
                .for_each(deliver::drive);
            drop((plan, yielding));
            tokio::select! {
                // Handle a pending reload before shutdown: its plan may have served requests whose
                // spans must be exported.
                biased;
                Ok(()) = self.reloads.changed() => {}
                Ok(()) = revised.changed() => {}
                Some(call) = self.called.recv() => {
                    std::mem::take(&mut traces).finish().await;
                    drop(call);
                }
                // An error means that the engine was dropped, which also ends the loop.
                _ = self.phase.wait_for(|phase| *phase >= Phase::Draining) => break,
            }
        }
        drop((checks, peers, authorities, responses, directories));
        for section in &self.plan.load().peers {
            let (section, held) = (Arc::clone(section), self.held.clone());
            crate::task::spawn_local(async move {
                peers::hand_on(section).await;
                drop(held);
            });
        }
        if !traces.is_empty() {
            // Wait for the last requests so that their spans are exported, unless a flush is
            // requested first.
            let mut call = None;
            while call.is_none() && self.alive.load(Ordering::Acquire) > 0 {
                tokio::select! {
                    () = tokio::time::sleep(LOOK) => {}
                    Some(called) = self.called.recv() => call = Some(called),
                }
            }
            traces.finish().await;
            drop(call);
        }
        drop(self.called);
        drop(self.held);
        let _ = self.phase.wait_for(|phase| *phase >= Phase::Stopped).await;
    }

    /// Starts the self-tests that check whether the VIP listeners are serving clients.
    fn watch(&self, plan: &Plan) {
        for listen::Watched { listener, frontend, probe, permits } in listen::watched(plan) {
            let watcher = Watcher {
                listener: Arc::clone(listener),
                frontend: frontend.to_owned(),
                probe: Arc::clone(probe),
                permits,
                phase: self.phase.clone(),
                errands: self.errands.clone(),
                probes: Arc::clone(&self.probes),
            };
            crate::task::spawn_local(watcher.watch());
        }
    }
}

/// Applies an action requested by an ACME task.
async fn make(stage: Arc<Stage>, authority: Arc<dyn Authority>, deed: Deed) -> Result<(), String> {
    let (list, edit) = match deed {
        // Replicate the challenge response, since the CA may query any node.
        Deed::Proof(map, token, print) => {
            (map, PatternEdit::Add { version: None, entries: vec![(token, Some(print))] })
        }
        Deed::Withdrawal(map, token) => (map, PatternEdit::Delete { key: token }),
        Deed::Event(text) => {
            log::tell_programs(&stage.plan().rings, &text);
            return Ok(());
        }
        Deed::Certificate(name, text) => {
            let change = Change::Tls(Edit::Replace(name.clone(), Secret(text)));
            stage.with(|plan| change.apply(plan))?;
            authority.spread(stage.plan().store.copies(&Edit::Commit(Kind::Certificate, name)));
            return Ok(());
        }
    };
    let by = By { socket: "acme".into(), ..By::default() };
    authority.propose(&stage, Change::Patterns { list, edit }, &by, Instant::now() + PATIENCE).await
}

/// The `resolvers` sections whose tasks are running.
#[derive(Default)]
struct Sections(Vec<Weak<Resolvers>>);

impl Sections {
    /// Starts the tasks of new `resolvers` sections and gives each section the current backends. A
    /// removed section gets none and ends with the last plan that references it.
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
