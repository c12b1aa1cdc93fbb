//! The `tap` command, which shows how the rules handle live requests that match a condition.
//!
//! Each node collects the traces of its matching requests in a buffer, its *tap*. The node that runs the command polls
//! all taps, and merges their traces into one stream with *notes*: status lines such as `# lb2: listening`.

use super::remote::{self, Query};
use super::{Context, management};
use futures_util::future::join_all;
use lb_proxy::change::ActivePlan;
use lb_proxy::change::peers::Peers;
use lb_proxy::model::plan::Plan;
use lb_proxy::serve::trace::{Trace, tap};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

pub const MAX_COUNT: u64 = 1000;
pub const MAX_SECONDS: u64 = 600;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Last note of a tap whose worker stops. `lb ctl`, which may be of another version, receives only the text and passes
/// it to [`continuation`], so neither this nor [`RESTART_HINT`] may change.
const STOPPED_NOTE: &str = "the tap ends, because this worker is stopping";
/// Follows [`STOPPED_NOTE`] if another worker has taken over, and precedes the options for the rest of the tap.
const RESTART_HINT: &str = "; after a reload, start it again with: ";

/// Returns the options that continue a tap in the new worker, if `line` is the note that gives them.
pub fn continuation(line: &str) -> Option<Vec<String>> {
    let json: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
    let note = json["note"].as_str().or_else(|| Some(line.strip_prefix("# ")?.split_once(": ")?.1))?;
    Some(super::words(note.strip_prefix(STOPPED_NOTE)?.strip_prefix(RESTART_HINT)?.trim_end()))
}

pub struct Options {
    pub condition: Vec<String>,
    pub count: u64,
    pub time: Duration,
    pub is_json: bool,
    pub is_local: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            condition: Vec::new(),
            count: 10,
            time: Duration::from_secs(30),
            is_json: false,
            is_local: false,
        }
    }
}

/// One poll of a node's tap.
#[derive(Clone, Serialize, Deserialize)]
pub struct Read {
    /// A random number that identifies the tap on every node.
    id: u64,
    node: String,
    condition: Vec<String>,
    /// The number of traces still wanted. The last poll has 0, which ends the tap.
    max_traces: usize,
    is_json: bool,
}

impl Read {
    pub(super) fn run(&self, plan: &Plan) -> Result<Vec<String>, String> {
        let node = &self.node;
        let at = format!("{:.0}", jiff::Timestamp::now());
        let render = |trace: &Trace| {
            if self.is_json {
                format!("{}\n", json!({ "node": node, "at": at, "trace": trace }))
            } else {
                format!("--- {at} on {node}\n{trace}")
            }
        };
        Ok(tap::read(plan, self.id, &self.condition, self.max_traces)?.iter().map(render).collect())
    }

    fn note(&self, text: &str) -> String {
        if self.is_json {
            format!("{}\n", json!({ "node": self.node, "note": text }))
        } else {
            format!("# {}: {text}\n", self.node)
        }
    }
}

/// The state that the polling loops of all nodes share.
struct TapStream {
    active_plan: Arc<ActivePlan>,
    output: mpsc::Sender<String>,
    /// The number of traces that may still be sent.
    remaining: AtomicUsize,
    deadline: Instant,
}

/// Starts a tap, which ends after its count or time, or when the receiver is dropped.
pub fn start(context: &Context, options: Options) -> super::command::Deferred<mpsc::Receiver<String>> {
    let active_plan = Arc::clone(&context.active_plan);
    let peers = context.authority.peers();
    let started = management::run(async move {
        let Options { condition, count, time, is_json, is_local } = options;
        if !(1..=MAX_COUNT).contains(&count) || time > Duration::from_secs(MAX_SECONDS) {
            return Err(format!("A tap shows 1 to {MAX_COUNT} requests, for at most {MAX_SECONDS} s."));
        }

        let nodes = peers.as_ref().map(|peers| peers.nodes()).unwrap_or_default();
        let node = nodes
            .iter()
            .find(|node| node.is_local)
            .map_or_else(lb_wire::process::hostname, |node| node.name.clone());
        let read =
            Read { id: RandomState::new().hash_one(0), node, condition, max_traces: count as usize, is_json };
        // The first poll opens the local tap, and reports an invalid condition.
        read.run(&active_plan.plan())?;

        let (output, receiver) = mpsc::channel(1);
        let stream = TapStream {
            active_plan,
            output,
            remaining: read.max_traces.into(),
            deadline: Instant::now() + time,
        };
        tokio::spawn(async move {
            if is_local && nodes.len() > 1 {
                stream.send(read.note("this node only")).await;
            }

            let mut readers = vec![stream.follow(read.clone(), None)];
            for node in nodes.into_iter().filter(|node| !(is_local || node.is_local || node.is_witness)) {
                readers.push(stream.follow(Read { node: node.name, ..read.clone() }, peers.as_ref()));
            }
            join_all(readers).await;
            if let Some(note) = stream.interruption_note() {
                stream.send(read.note(&note)).await;
            }
        });
        Ok(receiver)
    });
    Box::pin(async { started.await? })
}

impl TapStream {
    async fn send(&self, text: String) {
        // If the client has left, `follow` ends at its next poll.
        _ = self.output.send(text).await;
    }

    /// Returns the note for a tap that has ended before its count and its time.
    fn interruption_note(&self) -> Option<String> {
        let count = self.remaining.load(Relaxed);
        let millis = self.deadline.saturating_duration_since(Instant::now()).as_millis();
        if count == 0 || millis == 0 {
            return None;
        }
        if lb_wire::process::live().handed_over.load(Relaxed) {
            Some(format!("{STOPPED_NOTE}{RESTART_HINT}count {count} for {millis}ms"))
        } else {
            Some(STOPPED_NOTE.to_owned())
        }
    }

    /// Polls one node until the tap ends. `peers` is `None` for this node.
    async fn follow(&self, mut read: Read, peers: Option<&Arc<dyn Peers>>) {
        // `None` before the first poll. A note is sent after that poll, and whenever the node's reachability changes.
        let mut was_answering = None;
        loop {
            let is_stopping = lb_wire::process::live().stopping.load(Relaxed);
            let is_over = Instant::now() >= self.deadline || self.output.is_closed() || is_stopping;
            read.max_traces = if is_over { 0 } else { self.remaining.load(Relaxed) };
            let result = match peers {
                Some(peers) => remote::query(peers, &read.node, &Query::Tap(read.clone()))
                    .await
                    .map_err(|error| format!("no answer: {error}")),
                None => read.run(&self.active_plan.plan()),
            };

            if was_answering != Some(result.is_ok()) {
                was_answering = Some(result.is_ok());
                let status = match &result {
                    Ok(_) => "listening",
                    Err(error) => error.as_str(),
                };
                self.send(read.note(status)).await;
            }

            let traces = result.unwrap_or_default();
            let was_full = traces.len() >= tap::MAX_WAITING;
            for trace in traces {
                if self.remaining.fetch_update(Relaxed, Relaxed, |count| count.checked_sub(1)).is_ok() {
                    self.send(trace).await;
                }
            }
            if was_full && self.remaining.load(Relaxed) > 0 {
                self.send(read.note("too many requests match; some are left out")).await;
            }

            if read.max_traces == 0 {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
