//! Sends spans on the control thread: a task for each filter.

mod file;
mod http;

use super::outlet::Outlet;
use super::queue::End;
use super::setup::Exporter;
use super::span::Span;
use crate::plan::Plan;
use crate::process;
use file::Files;
use haproxy_cfg_parser::Severity;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// From one attempt to the next where nobody takes spans, at first and at last.
const PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));
/// How long the last spans may take when the process ends.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Limit on the delay that a collector may request.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// Why spans were not taken.
enum Failure {
    /// Nobody was there, or had time: the same is sent again.
    Unreached(String),
    /// The collector is overloaded and requests this delay before the next attempt.
    Throttled(String, Duration),
    /// They are not wanted as they are.
    Refused(String),
}

/// The tasks of all filters.
pub(crate) struct Tasks {
    running: Vec<JoinHandle<()>>,
    ends: watch::Sender<bool>,
}

impl Default for Tasks {
    fn default() -> Self {
        Self { running: Vec::new(), ends: watch::Sender::new(false) }
    }
}

impl Tasks {
    /// Starts the tasks of a plan's filters on the calling thread's `LocalSet`. A task ends when its filter is gone and all is sent.
    pub(crate) fn serve(&mut self, plan: &Plan) {
        self.running.retain(|task| !task.is_finished());
        for filter in filters(plan) {
            if let Some((outlet, end)) = filter.outlet() {
                let task = Task::new(outlet, end, self.ends.subscribe());
                self.running.push(crate::task::spawn_local(task.run()));
            }
        }
    }

    /// Has all that waits sent, which may take a moment and no longer.
    pub(crate) async fn finish(self) {
        self.ends.send_replace(true);
        let all = async {
            for task in self.running {
                let _ = task.await;
            }
        };
        let _ = timeout(LAST_WORDS, all).await;
    }

    /// There is none.
    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }
}

/// The filters of a plan; one of a `listen` section comes twice.
fn filters(plan: &Plan) -> Vec<Arc<super::Filter>> {
    let of_frontends = plan.frontends.iter().flat_map(|frontend| frontend.filters.iter().cloned());
    let of_backends = plan.backends.load();
    let of_backends = of_backends.iter().flat_map(|backend| backend.filters.iter().cloned());
    of_frontends.chain(of_backends).collect()
}

/// A plan has something to send.
pub(crate) fn is_needed(plan: &Plan) -> bool {
    !filters(plan).is_empty()
}

/// Waits until the process ends.
async fn ended(ends: &mut watch::Receiver<bool>) {
    // An error means that nobody is left who could say so.
    let _ = ends.wait_for(|ends| *ends).await;
}

struct Task {
    outlet: Arc<Outlet>,
    end: End,
    ends: watch::Receiver<bool>,
    files: Files,
    /// Spans that are being sent.
    batch: Vec<Span>,
    /// The operator knows that nobody takes them.
    is_told: bool,
    /// Spans lost so far that the operator knows of.
    known: u64,
}

impl Task {
    fn new(outlet: Arc<Outlet>, end: End, ends: watch::Receiver<bool>) -> Self {
        Self { outlet, end, ends, files: Files::default(), batch: Vec::new(), is_told: false, known: 0 }
    }

    async fn run(mut self) {
        loop {
            let is_last = tokio::select! {
                () = self.end.bell.notified() => false,
                () = sleep(self.outlet.pace.delay) => false,
                () = ended(&mut self.ends) => true,
            };
            loop {
                let is_over = self.gather();
                let is_idle = self.batch.is_empty();
                if !is_idle {
                    self.send().await;
                }
                if is_over {
                    return;
                }
                if is_idle {
                    break;
                }
            }
            if is_last {
                return;
            }
        }
    }

    /// Takes what waits, as much as goes at once. True: the filter is gone, and nothing more will come.
    fn gather(&mut self) -> bool {
        while self.batch.len() < self.outlet.pace.batch {
            match self.end.spans.try_recv() {
                Ok(span) => self.batch.push(span),
                Err(TryRecvError::Empty) => return false,
                Err(TryRecvError::Disconnected) => return true,
            }
        }
        false
    }

    /// Sends the batch, as often as it takes; when the process ends, once more.
    async fn send(&mut self) {
        let (mut pause, mut is_last) = (PAUSE.0, false);
        loop {
            let sent = match &self.outlet.exporter {
                Exporter::Http(http) => http::send(&self.outlet, http, &self.batch).await,
                Exporter::File(file) => self.files.write(&self.outlet, file, &self.batch).map(|()| 0),
            };
            let mut delay = pause;
            match sent {
                Ok(rejected) => {
                    let rejected = rejected.min(self.batch.len() as u64);
                    self.end.counts.sent.fetch_add(self.batch.len() as u64 - rejected, Relaxed);
                    self.end.counts.dropped.fetch_add(rejected, Relaxed);
                    self.taken();
                    break;
                }
                Err(Failure::Refused(why)) => {
                    self.tell(&why);
                    self.end.counts.dropped.fetch_add(self.batch.len() as u64, Relaxed);
                    break;
                }
                Err(Failure::Unreached(why)) => self.tell(&why),
                Err(Failure::Throttled(why, requested)) => {
                    self.tell(&why);
                    delay = requested.clamp(pause, MAX_RETRY_AFTER);
                }
            }
            if is_last {
                break;
            }
            is_last = tokio::select! {
                () = sleep(delay) => false,
                () = ended(&mut self.ends) => true,
            };
            pause = PAUSE.1.min(pause * 2);
        }
        self.batch.clear();
    }

    /// Tells, once, that nobody takes the spans.
    fn tell(&mut self, why: &str) {
        if !std::mem::replace(&mut self.is_told, true) {
            let Outlet { id, pace, .. } = &*self.outlet;
            let (target, queue) = (self.outlet.target(), pace.queue);
            let text = format!(
                "opentelemetry '{id}': spans do not reach {target}: {why}; {queue} of them can wait, others are dropped."
            );
            process::tell(Severity::Warning, &text);
        }
    }

    /// Tells that they are taken again, and how many were lost meanwhile.
    fn taken(&mut self) {
        let dropped = self.end.counts.dropped.load(Relaxed);
        let lost = dropped - self.known;
        if std::mem::take(&mut self.is_told) || lost > 0 {
            self.known = dropped;
            let (id, target) = (&self.outlet.id, self.outlet.target());
            process::tell(
                Severity::Notice,
                &format!("opentelemetry '{id}': spans reach {target}; {lost} were dropped before."),
            );
        }
    }
}
