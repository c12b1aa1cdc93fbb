//! Tracks whether this node's files are current, so that it ranks below other nodes while they are not.
//!
//! A node that was down during a change would otherwise take the VIPs and serve an old configuration. Each node keeps a
//! *ledger*, with a hash and a change counter for each section and pattern file. A section *lags* if a peer has a later
//! change. A node has *missed* that change if it was unreachable when the peer loaded it.
//! In a *round*, a node sends the current revision of its ledger to every peer, and each peer responds with its own.
//! A starting node counts as outdated until its first round is done.
//!
//! The nodes exchange their [ledgers](crate::freshness::ledger) directly, and only when one starts or changes. They cannot use the
//! Raft log: the survivor of a pair cannot commit, and a node that has just started has not received the log.

pub(crate) mod ledger;

use super::Files;
use crate::disk::writer::Order;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::raft::{Node, Status};
use crate::runtime::{now, since, sleep};
use crate::state::{Member, NodeId, Sections};
use crate::transport;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lb_wire::process::Severity;
use ledger::{Cause, Hashes, LagSummary, Ledger, SectionStates};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// A peer that receives the ledger within this time after a change has not missed that change.
const TIMELY_NOTICE_LIMIT: Duration = Duration::from_secs(5);
/// Time after which a starting node stops waiting for the other peers once one has responded.
const FIRST_ROUND_TIME: Duration = Duration::from_millis(300);
/// Time before a lag is reported, unless the change was missed. The nodes load a push at slightly different times.
const REPORT_DELAY: Duration = Duration::from_secs(10);
/// Delay after a commit, which may have changed the membership.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(100);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LISTED_SECTIONS: usize = 5;
const OUTDATED_FILES_PROBLEM: &str = "older-files";

/// The body of [`ConfigRequest::Compare`] and of its response. Encoded with postcard, so it cannot gain fields.
#[derive(Serialize, Deserialize)]
struct Message {
    from: NodeId,
    /// Whether the sender's files have just changed, and the receiver was reachable then.
    is_timely: bool,
    section_states: SectionStates,
}

/// The result of sending the ledger to a peer.
#[derive(Clone, Copy)]
struct Attempt {
    revision: u64,
    is_delivered: bool,
}

/// Shared state of the comparison of files.
#[derive(Default)]
pub(super) struct Freshness {
    state: Mutex<State>,
    /// Wakes the task that exchanges ledgers.
    wake: Notify,
    /// Wakes the task that stores the ledger.
    save_needed: Notify,
}

#[derive(Default)]
struct State {
    /// The section hashes from the proxy's last configuration load, until they are entered in the ledger.
    pending_load: Option<(Hashes, Cause)>,
    /// Whether the proxy has loaded a configuration since this process started.
    has_loaded: bool,
    /// This node's ID, which is set together with `ledger`.
    me: NodeId,
    /// This node's ledger, once it has been read from the disk.
    ledger: Option<Ledger>,
    /// Time of the last change of this node's files.
    changed_at: Option<Instant>,
    /// The names of the peers that a request has failed to reach since that change.
    unreachable_peers: BTreeSet<String>,
    /// Whether a peer has reported its sections since that change.
    has_response: bool,
    /// The peers that have reported their sections since this node started.
    compared_peers: BTreeSet<NodeId>,
    /// Whether this node has compared its files with those of its peers since it started.
    is_first_round_done: bool,
    lag_summary: LagSummary,
    /// Whether this node has yet to install the accepted version, or has failed to undo a rolled-back one.
    lacks_version: bool,
    /// Whether the last attempt to reach the accepted version has failed.
    is_stuck: bool,
    /// Whether this node has received the register that the cluster had at the node's start.
    has_current_register: bool,
}

impl State {
    fn message_for(&self, peer: &str) -> Option<Vec<u8>> {
        let ledger = self.ledger.as_ref()?;
        let is_timely = self.changed_at.is_some_and(|at| since(at) < TIMELY_NOTICE_LIMIT)
            && !self.unreachable_peers.contains(peer);
        postcard::to_allocvec(&Message { from: self.me, is_timely, section_states: ledger.section_states() })
            .ok()
    }

    fn receive(&mut self, bytes: &[u8]) {
        let Some(ledger) = &mut self.ledger else { return };
        let Ok(message) = postcard::from_bytes::<Message>(bytes) else { return };

        // A change that precedes the first contact was missed, however recent it is.
        let is_first_contact = self.compared_peers.insert(message.from);
        ledger.compare(message.from, &message.section_states, message.is_timely && !is_first_contact);
        self.lag_summary = ledger.lag_summary();
        self.has_response = true;
    }

    /// Enters the last load in the ledger. Returns whether there was one.
    fn apply_pending_load(&mut self) -> bool {
        let Some(ledger) = &mut self.ledger else { return false };
        let Some((hashes, cause)) = self.pending_load.take() else { return false };
        if ledger.load(&hashes, cause) {
            self.changed_at = Some(now());
            self.unreachable_peers.clear();
            self.has_response = false;
        }
        true
    }

    fn revision(&self) -> u64 {
        self.ledger.as_ref().map_or(0, |ledger| ledger.revision)
    }

    /// Brings the ledger and `lag_summary` up to date. Returns whether the ledger has changed.
    fn update_ledger(
        &mut self,
        status: &Status,
        attempts: &BTreeMap<NodeId, Attempt>,
        started: Instant,
    ) -> bool {
        let mut has_changed = self.apply_pending_load();
        let peers: BTreeSet<NodeId> = status.proxy_peers().into_keys().collect();
        let has_members = !status.seats.is_empty();
        if has_members {
            self.compared_peers.retain(|peer| peers.contains(peer));
        }

        // A round is over once the current revision has been sent to every peer, successfully or not.
        let revision = self.revision();
        let is_tried = |peer: &NodeId| attempts.get(peer).is_some_and(|attempt| attempt.revision == revision);
        let is_round_over = has_members && peers.iter().all(is_tried);
        if let Some(ledger) = &mut self.ledger {
            if is_round_over {
                has_changed |= ledger.end_round(&peers, self.has_response);
            }
            has_changed |= ledger.expire(now());
            self.lag_summary = ledger.lag_summary();
        }

        let has_waited_enough = since(started) >= FIRST_ROUND_TIME && (self.has_response || !has_members);
        if is_round_over || has_waited_enough {
            self.is_first_round_done = true;
        }
        has_changed
    }

    fn encode_ledger(&self) -> Option<Vec<u8>> {
        serde_json::to_vec(self.ledger.as_ref()?).ok()
    }
}

impl Files {
    /// Records the names and hashes of the sections and pattern files that the proxy has loaded.
    pub fn record_load(&self, sections: Vec<(String, u64)>) {
        let hashes = Sections::new(NodeId::default(), String::new(), sections).sections;
        let is_catching_up = std::mem::take(&mut self.staging().results.is_catching_up);

        let mut state = self.0.freshness.state.lock();
        let cause = if is_catching_up {
            Cause::CatchUp
        } else if state.has_loaded {
            Cause::Reload
        } else {
            Cause::Start
        };
        state.has_loaded = true;
        state.pending_load = Some((hashes, cause));
        self.0.freshness.wake.notify_one();
    }

    /// Returns whether this node must rank below nodes with current files. This is also true for a starting node until
    /// its first round is done. `last_holder` returns the node that holds the VIPs or held them last.
    pub fn is_outdated(&self, last_holder: impl FnOnce() -> Option<NodeId>) -> bool {
        let state = self.0.freshness.state.lock();
        let is_starting = state.has_loaded && !state.is_first_round_done && !self.0.is_witness;
        is_starting || state.lacks_version || state.lag_summary.is_outdated(last_holder)
    }

    pub(super) fn set_lacks_version(&self, is_lacking: bool) {
        self.0.freshness.state.lock().lacks_version = is_lacking;
    }

    /// Records the result of an attempt to reach the accepted version.
    pub(super) fn set_is_stuck(&self, is_stuck: bool) {
        let mut state = self.0.freshness.state.lock();
        state.is_stuck = is_stuck;
        state.lacks_version = is_stuck;
    }

    pub(super) fn set_has_current_register(&self) {
        self.0.freshness.state.lock().has_current_register = true;
    }

    /// Returns whether this newly started node may have missed a push or a rollback, and is not stuck.
    pub fn awaits_version(&self) -> bool {
        let state = self.0.freshness.state.lock();
        if !self.follows_pushes() || state.is_stuck {
            return false;
        }
        if !state.has_current_register {
            return true;
        }
        drop(state);

        let register = self.register();
        let installed = self.version();
        register.is_ahead_of(installed) || register.history.has_rolled_back(installed)
    }

    /// Handles [`ConfigRequest::Compare`] from the node named `from`.
    pub(super) fn compare(&self, from: &str, bytes: &[u8]) -> ConfigResponse {
        let freshness = &self.0.freshness;
        let mut state = freshness.state.lock();
        state.apply_pending_load();
        state.receive(bytes);
        freshness.wake.notify_one();
        freshness.save_needed.notify_one();
        state.message_for(from).map_or(ConfigResponse::Wait, |bytes| ConfigResponse::Piece(Some(bytes)))
    }
}

/// Waits until the proxy has started. By then, a new worker has the state of its predecessor.
pub(super) async fn await_first_load(files: &Files) {
    let freshness = &files.0.freshness;
    let has_loaded = || freshness.state.lock().has_loaded;
    while !has_loaded() {
        freshness.wake.notified().await;
    }
}

/// Compares this node's files with those of its peers until the future is dropped.
pub(super) async fn run(node: &Node, files: &Files) {
    let freshness = &files.0.freshness;
    // Without a stored ledger, this node compares itself like a new member.
    let stored = files.request_text(Order::LoadLedger).await.unwrap_or_default();
    let ledger: Ledger = serde_json::from_slice(&stored).unwrap_or_default();
    let me = node.status().node;
    {
        let mut state = freshness.state.lock();
        state.me = me;
        state.ledger = Some(ledger);
    }
    futures_util::future::join(exchange(node, files), save(files, stored)).await;
}

/// Stores the ledger whenever it has changed. After a failure, the next change tries again.
async fn save(files: &Files, mut stored: Vec<u8>) {
    let freshness = &files.0.freshness;
    loop {
        freshness.save_needed.notified().await;
        let Some(text) = freshness.state.lock().encode_ledger() else { continue };
        if text == stored {
            continue;
        }
        if files.perform(Order::SaveLedger(text.clone())).await.is_ok() {
            stored = text;
        }
    }
}

/// Sends each revision of the ledger to each peer, until the peer has it.
async fn exchange(node: &Node, files: &Files) {
    let freshness = &files.0.freshness;
    let started = now();
    let mut commits = node.replica().places();
    let mut deliveries = FuturesUnordered::new();
    let mut in_flight: BTreeSet<NodeId> = BTreeSet::new();
    let mut attempts: BTreeMap<NodeId, Attempt> = BTreeMap::new();
    let mut lags_since: Option<Instant> = None;

    loop {
        let status = node.status();
        let peers = status.proxy_peers();
        attempts.retain(|peer, _| peers.contains_key(peer));
        let (revision, is_first_round_done, lag_summary) = {
            let mut state = freshness.state.lock();
            if state.update_ledger(&status, &attempts, started) {
                freshness.save_needed.notify_one();
            }
            (state.revision(), state.is_first_round_done, state.lag_summary.clone())
        };

        for (peer, member) in peers {
            let delay = match attempts.get(&peer) {
                Some(last) if last.revision == revision && last.is_delivered => continue,
                Some(last) if last.revision == revision => RETRY_DELAY,
                _ => Duration::ZERO,
            };
            if in_flight.insert(peer) {
                deliveries.push(deliver(node, files, peer, member, delay));
            }
        }

        if lag_summary.sections.is_empty() {
            lags_since = None;
        } else if lags_since.is_none() {
            lags_since = Some(now());
        }
        report(files, &status, &lag_summary, lags_since);

        let committed = async {
            // The sender lives as long as the node.
            let _ = commits.changed().await;
            sleep(DEBOUNCE_DELAY).await;
        };
        let interval = if is_first_round_done { EXPIRY_INTERVAL } else { DEBOUNCE_DELAY };
        tokio::select! {
            biased;
            Some((peer, attempt)) = deliveries.next() => {
                in_flight.remove(&peer);
                attempts.insert(peer, attempt);
            }
            () = freshness.wake.notified() => {}
            () = committed => {}
            () = sleep(interval), if !is_first_round_done || lags_since.is_some() => {}
        }
    }
}

/// Exchanges ledgers with a peer after `delay`.
async fn deliver(
    node: &Node,
    files: &Files,
    peer: NodeId,
    member: Member,
    delay: Duration,
) -> (NodeId, Attempt) {
    if !delay.is_zero() {
        sleep(delay).await;
    }

    let freshness = &files.0.freshness;
    let name = member.name.clone();
    let (revision, message) = {
        let state = freshness.state.lock();
        (state.revision(), state.message_for(&name).unwrap_or_default())
    };
    let mut line = node.line(peer, member);
    let response = line.send_config_request(ConfigRequest::Compare(message), REQUEST_TIMEOUT).await;

    // A peer that is merely slow still counts as present, if a retry reaches it within `TIMELY_NOTICE_LIMIT`.
    let is_slow = matches!(response, Err(transport::Error::Late(_)));
    let mut state = freshness.state.lock();
    let is_delivered = match response {
        Ok(ConfigResponse::Piece(Some(bytes))) => {
            state.receive(&bytes);
            freshness.save_needed.notify_one();
            true
        }
        _ => false,
    };
    if !is_delivered && !is_slow && state.revision() == revision {
        state.unreachable_peers.insert(name);
    }
    (peer, Attempt { revision, is_delivered })
}

/// Raises a problem for `lb status` that names the lagging sections, or resolves it once none lags.
fn report(files: &Files, status: &Status, lag_summary: &LagSummary, lags_since: Option<Instant>) {
    let events = &files.0.events;
    let Some(started) = lags_since else {
        if events.resolve(OUTDATED_FILES_PROBLEM, "") {
            events.record(Severity::Notice, "this node's files are current again.".to_owned());
        }
        return;
    };
    if lag_summary.ahead.is_empty() || (!lag_summary.is_missed && since(started) < REPORT_DELAY) {
        return;
    }

    let peers: Vec<String> = lag_summary.ahead.iter().map(|peer| status.name(*peer)).collect();
    let listed: Vec<&str> =
        lag_summary.sections.iter().take(MAX_LISTED_SECTIONS).map(String::as_str).collect();
    let more = if lag_summary.sections.len() > MAX_LISTED_SECTIONS { " and others" } else { "" };
    let effect = if lag_summary.is_missed {
        "it holds VIPs only if no current node can"
    } else {
        "it does not take VIPs from there"
    };
    let confirmation = if lag_summary.is_acceptable { "just reload it" } else { "edit that part here too" };

    let text = format!(
        "this node's files lack a change to {}{more} on {}, so {effect}. Push or copy the files, and reload; if the \
         difference is intended, {confirmation}.",
        listed.join(", "),
        super::join_names(&peers)
    );
    events.raise(OUTDATED_FILES_PROBLEM, "", text);
}
