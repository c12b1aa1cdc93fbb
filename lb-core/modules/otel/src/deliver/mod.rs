//! Exports spans on the control thread, with one task per filter.

mod file;
mod http;

use super::export_config::ExportConfig;
use super::queue::SpanReceiver;
use super::setup::Exporter;
use super::span::Span;
use crate::stream::tracers;
use file::RotatingFile;
use haproxy_cfg_parser::Severity;
use lb_proxy::model::module::{self, LocalFuture};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::server::Server;
use lb_wire::backoff::Backoff;
use lb_wire::process;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Initial and maximum delay between export retries.
const RETRY_DELAY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));
/// Time allowed for exporting the remaining spans at shutdown.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Upper limit on the retry delay that an overloaded OpenTelemetry collector may request.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// Reason why an export failed.
enum Failure {
    /// The destination is unreachable or temporarily unavailable; the batch is retried.
    Unavailable(String),
    /// The collector is overloaded and requests this delay before the next attempt.
    Throttled(String, Duration),
    /// The collector rejected the batch permanently.
    Refused(String),
}

/// The export tasks of all tracing filters.
pub(crate) struct Tasks {
    running: Vec<JoinHandle<()>>,
    shutdown: watch::Sender<bool>,
}

impl Default for Tasks {
    fn default() -> Self {
        Self { running: Vec::new(), shutdown: watch::Sender::new(false) }
    }
}

impl module::Task for Tasks {
    /// Spawns an export task for each tracing filter of the configuration, on the calling thread's
    /// `LocalSet`. A task ends once its filter is dropped and its queue is empty.
    fn update(&mut self, plan: &Plan) {
        self.running.retain(|task| !task.is_finished());
        for filter in filters(plan) {
            if let Some((config, receiver)) = filter.export() {
                let task = Task::new(config, receiver, self.shutdown.subscribe());
                self.running.push(lb_wire::task::spawn_local(task.run()));
            }
        }
    }

    fn update_servers(&mut self, _: &Plan, _: &[Arc<Server>]) {}

    fn flush(&mut self) -> LocalFuture {
        let Self { running, shutdown } = std::mem::take(self);
        shutdown.send_replace(true);
        let all = async {
            for task in running {
                // A task that has failed has nothing left to export.
                let _ = task.await;
            }
        };
        Box::pin(async {
            // After the timeout, the remaining spans are dropped so that the process can exit.
            let _ = timeout(SHUTDOWN_FLUSH_TIMEOUT, all).await;
        })
    }

    fn has_output(&self) -> bool {
        !self.running.is_empty()
    }
}

/// Returns the tracing filters of all proxies. A `listen` section is both a frontend and a backend, so its
/// filters appear twice.
fn filters(plan: &Plan) -> Vec<Arc<super::Filter>> {
    let mut filters = Vec::new();
    for frontend in plan.frontends.iter() {
        filters.extend(tracers(&frontend.filters).cloned());
    }
    for backend in plan.backends.load().iter() {
        filters.extend(tracers(&backend.filters).cloned());
    }
    filters
}

/// Returns whether the configuration has any OpenTelemetry tracing filter.
pub(crate) fn is_needed(plan: &Plan) -> bool {
    !filters(plan).is_empty()
}

/// Waits for shutdown.
async fn wait_for_shutdown(shutdown: &mut watch::Receiver<bool>) {
    // An error means that the sender was dropped, which also signals shutdown.
    let _ = shutdown.wait_for(|shutdown| *shutdown).await;
}

struct Task {
    config: Arc<ExportConfig>,
    receiver: SpanReceiver,
    shutdown: watch::Receiver<bool>,
    files: RotatingFile,
    /// The spans being exported.
    batch: Vec<Span>,
    /// Whether the current export failure has been logged.
    is_failure_logged: bool,
}

impl Task {
    fn new(config: Arc<ExportConfig>, receiver: SpanReceiver, shutdown: watch::Receiver<bool>) -> Self {
        Self {
            config,
            receiver,
            shutdown,
            files: RotatingFile::default(),
            batch: Vec::new(),
            is_failure_logged: false,
        }
    }

    async fn run(mut self) {
        loop {
            let is_shutting_down = tokio::select! {
                () = self.receiver.wakeup.notified() => false,
                () = sleep(self.config.batching.delay) => false,
                () = wait_for_shutdown(&mut self.shutdown) => true,
            };

            loop {
                let is_closed = self.fill_batch();
                let is_idle = self.batch.is_empty();
                if !is_idle {
                    self.send().await;
                }
                if is_closed {
                    return;
                }
                if is_idle {
                    break;
                }
            }
            if is_shutting_down {
                return;
            }
        }
    }

    /// Moves queued spans into the batch. Returns `true` if no more spans will arrive, because the queue is
    /// empty and its filter has been dropped.
    fn fill_batch(&mut self) -> bool {
        while self.batch.len() < self.config.batching.batch {
            match self.receiver.spans.try_recv() {
                Ok(span) => self.batch.push(span),
                Err(TryRecvError::Empty) => return false,
                Err(TryRecvError::Disconnected) => return true,
            }
        }
        false
    }

    /// Exports the batch, retrying temporary failures. At shutdown, makes one last attempt.
    async fn send(&mut self) {
        let mut backoff = RETRY_DELAY.first;
        let mut is_shutting_down = false;
        loop {
            // A successful export returns the number of spans that the destination has rejected.
            let sent = match &self.config.exporter {
                Exporter::Http(http) => http::send(&self.config, http, &self.batch).await,
                Exporter::File(file) => self.files.write(&self.config, file, &self.batch).map(|()| 0),
            };

            let mut delay = backoff;
            match sent {
                Ok(rejected) => {
                    let rejected = rejected.min(self.batch.len() as u64);
                    self.receiver.counts.sent.fetch_add(self.batch.len() as u64 - rejected, Relaxed);
                    self.receiver.counts.dropped.fetch_add(rejected, Relaxed);
                    self.log_recovery();
                    break;
                }
                Err(Failure::Refused(reason)) => {
                    self.log_failure(&reason);
                    self.receiver.counts.dropped.fetch_add(self.batch.len() as u64, Relaxed);
                    break;
                }
                Err(Failure::Unavailable(reason)) => self.log_failure(&reason),
                Err(Failure::Throttled(reason, requested)) => {
                    self.log_failure(&reason);
                    delay = requested.clamp(backoff, MAX_RETRY_AFTER);
                }
            }

            if is_shutting_down {
                break;
            }
            is_shutting_down = tokio::select! {
                () = sleep(delay) => false,
                () = wait_for_shutdown(&mut self.shutdown) => true,
            };
            backoff = RETRY_DELAY.after(backoff);
        }
        self.batch.clear();
    }

    /// Logs an export failure, once per outage.
    fn log_failure(&mut self, reason: &str) {
        if !self.is_failure_logged {
            self.is_failure_logged = true;
            let ExportConfig { id, batching, .. } = &*self.config;
            let target = self.config.target();
            let queue = batching.queue;
            let text = format!(
                "opentelemetry '{id}': cannot export spans to {target}: {reason}; up to {queue} are queued and \
                 the rest are dropped."
            );
            process::report(Severity::Warning, &text);
        }
    }

    /// Logs a recovery from export failures and the number of spans dropped.
    fn log_recovery(&mut self) {
        let dropped = self.receiver.counts.dropped.load(Relaxed);
        let lost = dropped - self.receiver.counts.reported_drops.swap(dropped, Relaxed);
        if self.is_failure_logged || lost > 0 {
            self.is_failure_logged = false;
            let id = &self.config.id;
            let target = self.config.target();
            process::report(
                Severity::Notice,
                &format!(
                    "opentelemetry '{id}': spans are being exported to {target}; {lost} were dropped earlier."
                ),
            );
        }
    }
}
