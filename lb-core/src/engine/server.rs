//! The Pingora server that owns the traffic threads and the control thread.
//!
//! Each thread is a service with a single-threaded runtime. Work stealing is off, because it would require
//! every buffer and pool to be shared and would add cross-thread wake-ups. Pingora's proxy layer, signal
//! handling and daemon mode are not used.

use super::control::ControlService;
use super::threads::TrafficThread;
use super::{Phase, Shared};
use async_trait::async_trait;
use pingora_core::server::configuration::ServerConf;
use pingora_core::server::{RunArgs, Server, ShutdownSignal, ShutdownSignalWatch};
use pingora_core::services::background::GenBackgroundService;
use std::convert::Infallible;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock};
use std::thread::{self, JoinHandle};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Mutex, mpsc};

/// Number of threads besides the traffic threads: the control thread, Pingora's main loop, and the thread that
/// runs the server.
const SUPPORT_THREADS: usize = 3;

/// Guard that keeps the server running. The server stops all runtimes once every clone has been dropped.
pub(super) type Running = mpsc::Sender<Infallible>;

/// Starts the server on a new thread, which exits after the traffic threads and the control service.
///
/// # Errors
/// Fails if the process may not create enough threads or file descriptors.
pub(super) fn start(shared: &Arc<Shared>, control: ControlService) -> io::Result<JoinHandle<()>> {
    check_limits(shared.threads + SUPPORT_THREADS)?;
    let shared = Arc::clone(shared);
    thread::Builder::new().name("lb-server".into()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(|| run(&shared, control))).is_err() {
            tracing::error!("cannot run the traffic threads; stopping");
            shared.phase.send_replace(Phase::Stopped);
        }
        shared.alive.store(0, Ordering::Release);
    })
}

/// Creates `count` threads and runtimes and releases them again. Pingora panics if it cannot create its own,
/// so this turns an insufficient resource limit into an error at startup.
fn check_limits(count: usize) -> io::Result<()> {
    let explain = |error: io::Error| {
        let remedy = "lower 'nbthread', or raise the limits on processes and open files";
        io::Error::new(error.kind(), format!("cannot start {count} threads: {error}; {remedy}"))
    };
    let runtimes = (0..count).map(|_| Builder::new_current_thread().enable_all().build());
    let _runtimes: Vec<Runtime> = runtimes.collect::<io::Result<_>>().map_err(explain)?;
    let gate = RwLock::new(());
    thread::scope(|scope| {
        let closed = gate.write().unwrap_or_else(PoisonError::into_inner);
        let mut threads = Vec::new();
        let result = (0..count).try_for_each(|_| {
            threads.push(thread::Builder::new().spawn_scoped(scope, || drop(gate.read()))?);
            Ok(())
        });
        drop(closed);
        // Join explicitly: the end of the scope does not wait until the system has released a thread.
        threads.into_iter().for_each(|thread| drop(thread.join()));
        result.map_err(explain)
    })
}

fn run(shared: &Arc<Shared>, control: ControlService) {
    let conf = ServerConf {
        threads: 1,
        work_stealing: false,
        grace_period_seconds: Some(0),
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
    let signal = WorkFinished { traffic: Mutex::new(finished), shared: Arc::clone(shared) };
    server.run(RunArgs { shutdown_signal: Box::new(signal) });
}

/// Pingora's shutdown signal, which fires once no work is left. The binary handles Unix signals itself.
struct WorkFinished {
    /// Channel that closes once every traffic thread has left its event loop.
    traffic: Mutex<mpsc::Receiver<Infallible>>,
    shared: Arc<Shared>,
}

#[async_trait]
impl ShutdownSignalWatch for WorkFinished {
    async fn recv(&self) -> ShutdownSignal {
        self.traffic.lock().await.recv().await;
        let handover = self.shared.handover.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(mut handover) = handover.filter(|_| *self.shared.phase.borrow() >= Phase::Draining) {
            handover.recv().await;
        }
        ShutdownSignal::FastShutdown
    }
}
