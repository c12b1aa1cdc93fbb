//! Runs the traffic threads and the control thread inside a Pingora server.
//!
//! Each thread is a Pingora service with its own single-threaded runtime. Work stealing is off: it would
//! force threads to share every buffer and pool, and to wake each other. Pingora's proxy layer, signal
//! handling and daemon mode are not used.

use super::Shared;
use super::control::ControlService;
use super::threads::TrafficThread;
use async_trait::async_trait;
use lb_wire::task::BLOCKING_THREAD_IDLE_TIME;
use lb_wire::thread::Phase;
use parking_lot::RwLock;
use pingora_core::server::configuration::ServerConf;
use pingora_core::server::{RunArgs, Server, ShutdownSignal, ShutdownSignalWatch};
use pingora_core::services::background::GenBackgroundService;
use std::convert::Infallible;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::thread::{self, JoinHandle};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Mutex, mpsc};

/// Number of threads that carry no traffic. One is the control thread, one runs Pingora's main loop, and one
/// starts Pingora and waits for it to finish.
const SUPPORT_THREADS: usize = 3;

const LIMITS_REMEDY: &str = "lower 'nbthread', or raise the limits on processes and open files";

/// Keeps the Pingora server running. Each traffic thread holds a clone, and the server stops once all clones
/// are dropped.
pub(super) type ShutdownGuard = mpsc::Sender<Infallible>;

/// Starts the Pingora server on a new thread, and waits until the server has created all its threads. The new thread
/// exits once the traffic threads and the control thread have finished.
///
/// # Errors
/// Fails if the process may not create enough threads or file descriptors.
pub(super) fn start(shared: &Arc<Shared>, control: ControlService) -> io::Result<JoinHandle<()>> {
    check_limits(shared.threads + SUPPORT_THREADS)?;
    for sockets in &shared.sockets {
        sockets.lock().activate(&shared.plan.load())?;
    }

    let shared = Arc::clone(shared);
    let (started_tx, started_rx) = std::sync::mpsc::channel();
    let server = thread::Builder::new().name("lb-server".into()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(|| run(&shared, control, started_tx))).is_err() {
            tracing::error!("cannot run the traffic threads; stopping");
            shared.phase.send_replace(Phase::Stopped);
        }
        shared.running_threads.store(0, Ordering::Release);
    })?;

    // Another process may have used up a shared limit since the check.
    started_rx
        .recv()
        .map_err(|_| io::Error::other(format!("the system refused a thread; {LIMITS_REMEDY}")))?;
    Ok(server)
}

/// Checks that resource limits allow `count` threads and runtimes, by briefly creating them. Without this
/// check, a low limit would make Pingora panic.
fn check_limits(count: usize) -> io::Result<()> {
    let explain = |error: io::Error| {
        io::Error::new(error.kind(), format!("cannot start {count} threads: {error}; {LIMITS_REMEDY}"))
    };
    let runtimes = (0..count).map(|_| Builder::new_current_thread().enable_all().build());
    let _runtimes: Vec<Runtime> = runtimes.collect::<io::Result<_>>().map_err(explain)?;

    // The threads block on this lock, so that all exist at the same time.
    let gate = RwLock::new(());
    thread::scope(|scope| {
        let closed = gate.write();
        let mut threads = Vec::new();
        let mut result = Ok(());
        for _ in 0..count {
            match thread::Builder::new().spawn_scoped(scope, || drop(gate.read())) {
                Ok(thread) => threads.push(thread),
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        drop(closed);

        // Join each thread, so that it stops counting against the thread limit. `thread::scope` alone waits
        // only for the closures to return.
        for thread in threads {
            // The closure cannot panic.
            _ = thread.join();
        }
        result.map_err(explain)
    })
}

fn run(shared: &Arc<Shared>, control: ControlService, started: Sender<()>) {
    let conf = ServerConf {
        threads: 1,
        work_stealing: false,
        grace_period_seconds: Some(0),
        blocking_threads_ttl_seconds: Some(BLOCKING_THREAD_IDLE_TIME.as_secs()),
        ..ServerConf::default()
    };
    let mut server = Server::new_with_opt_and_conf(None, conf);
    server.bootstrap();

    let (running, finished) = mpsc::channel(1);
    for index in 0..shared.threads {
        server.add_service(TrafficThread::new(index, shared, running.clone()));
    }
    drop(running);
    server.add_service(GenBackgroundService::new("lb-control".into(), Arc::new(control)));

    let signal = WorkFinished { started, traffic: Mutex::new(finished), shared: Arc::clone(shared) };
    server.run(RunArgs { shutdown_signal: Box::new(signal) });
}

/// Triggers Pingora's shutdown once all work has finished. It replaces Pingora's default trigger, Unix
/// signals, which lb handles itself.
struct WorkFinished {
    /// Receives a message once Pingora begins to wait for this trigger, which follows the creation of its threads.
    started: Sender<()>,
    /// Channel that closes once every traffic thread has left its event loop.
    traffic: Mutex<mpsc::Receiver<Infallible>>,
    shared: Arc<Shared>,
}

#[async_trait]
impl ShutdownSignalWatch for WorkFinished {
    async fn recv(&self) -> ShutdownSignal {
        // `start` keeps the receiver until the first message.
        _ = self.started.send(());
        self.traffic.lock().await.recv().await;

        // In an orderly stop, also wait for the control thread to hand over the stick tables and flush the modules.
        let control_finished = self.shared.control_finished.lock().take();
        let is_stopping = *self.shared.phase.borrow() >= Phase::Draining;
        if is_stopping && let Some(mut control_finished) = control_finished {
            control_finished.recv().await;
        }
        ShutdownSignal::FastShutdown
    }
}
