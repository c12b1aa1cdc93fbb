//! Polls for the outcome of a push that has restarted the receiving node, and so has closed the client's connection.
//!
//! A pushed version is on *trial* for some time, after which it is either accepted or rolled back.

use super::PushOutcome;
use crate::commands::client::connect;
use lb_push::TRIAL_EXTRA_TIME;
use lb_push::commands::Outcome;
use serde::Deserialize;
use std::io::Write;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time without a response after which the node has stopped, rather than restarted.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);

/// The relevant part of `show cluster config json`.
#[derive(Deserialize)]
pub(super) struct Status {
    /// Absent without a cluster.
    node: Option<String>,
    pub(super) pushed: Pushed,
}

#[derive(Deserialize)]
pub(super) struct Pushed {
    /// The latest accepted version.
    version: Option<u64>,
    #[serde(rename = "tried")]
    pub(super) on_trial: Option<u64>,
    /// The latest version that was rolled back, and the reason.
    #[serde(rename = "undone")]
    rolled_back: Option<(u64, String)>,
    #[serde(rename = "runs")]
    running_version: u64,
    #[serde(default)]
    notes: String,
}

/// Waits for the verdict on version `number`, whose trial takes `watch` seconds.
pub(super) fn outcome(socket: &str, number: u64, watch: u64) -> Option<PushOutcome> {
    let mut responded = Instant::now();
    let deadline = responded + Duration::from_secs(watch) + TRIAL_EXTRA_TIME;
    while Instant::now() < deadline.min(responded + RESTART_TIMEOUT) {
        std::thread::sleep(POLL_INTERVAL);
        let Some(Status { node, pushed }) = query(socket, None) else { continue };
        responded = Instant::now();

        let is_cluster = node.is_some();
        if pushed.version == Some(number) {
            let place = if is_cluster { " on all reachable nodes" } else { "" };
            let report = format!("Version {number} runs{place}.\n{}", pushed.notes);
            return Some(PushOutcome::Done(Outcome { version: Some(number), report }));
        }
        if let Some((version, reason)) = pushed.rolled_back
            && version == number
            && pushed.running_version != number
        {
            let remark =
                if is_cluster { "The nodes return to their previous configuration in turn.\n" } else { "" };
            return Some(PushOutcome::Refused(format!("Rolled back version {number}: {reason}\n{remark}")));
        }
    }
    None
}

/// Requests the state of the pushes from the node at `socket`.
pub(super) fn query(socket: &str, timeout: Option<Duration>) -> Option<Status> {
    let mut stream = connect(socket).ok()?;
    stream.set_read_timeout(timeout).ok()?;
    stream.write_all(b"show cluster config json\n").ok()?;
    serde_json::from_reader(std::io::BufReader::new(stream)).ok()
}
