//! Incoming side of a planned handover: relays packets to previous VIP holders that still serve
//! established connections.
//!
//! A previous holder keeps serving (*drains*) its connections, but their packets now arrive here. It controls the relay
//! with a sequence of [`HandoverMessage`]s, of which `registration` sends all but the first:
//!
//! 1. `Leaves` starts the relay before the VIPs move, and is confirmed once the relay is in place. A holder that
//!    resumes after a pause sends `Returns` instead.
//! 2. `Update` adds connections to its list, and removes those that have ended.
//! 3. `Stays` marks the list as complete, and is repeated as a keepalive.
//! 4. `Over` ends the relay.
//!
//! Sessions with `option session-failover` move to this node instead. It *claims* their connections by no longer
//! relaying them.

use super::context::{Context, Local};
use super::grace::Grace;
use super::previous_holder::discount_connections;
use super::sessions::Sessions;
use crate::runtime::{now, since};
use crate::status::restart_flag_name;
use lb_consensus::raft::HandoverMessage;
use lb_consensus::raft::Status;
use lb_vip::kernel::{Connection, VipLocation};
use lb_wire::process::Severity;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Lower bound of [`relay_idle_timeout`].
const MIN_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Lower bound of [`relay_crash_timeout`].
const MIN_CRASH_TIMEOUT: Duration = Duration::from_millis(1200);
/// Replaces both timeouts for a node that restarts for a reload, because its new worker continues the drain.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15);
/// Age from which a relay's last message belongs to an earlier handover or drain, and not to the present takeover.
const STALE_MESSAGE_AGE: Duration = Duration::from_millis(1200);

/// State of packet relaying to one previous VIP holder.
///
/// The flags are independent, because one relay can span several handovers. For example, `awaits_list` and
/// `has_list` are both set if the holder hands over again before the relay of its earlier drain has timed out.
///
/// | Flag | Set by | Cleared by |
/// |---|---|---|
/// | `awaits_list` | `Leaves` | `Stays` |
/// | `has_list` | `Stays` | An `Update` that starts a new list, or [`Relays::invalidate_list`] |
/// | `is_returning` | `Returns` | Any other message |
/// | `has_restarted` | [`Relays::record_restart`] | Any message |
#[derive(Debug)]
struct Relay {
    /// The previous holder's MAC address for each VIP.
    places: Vec<VipLocation>,
    last_message: Instant,
    /// Whether this node is taking over the VIPs and still awaits the previous holder's list of established
    /// connections. Meanwhile, the kernel relays every connection that is not this node's own.
    awaits_list: bool,
    /// Whether the previous holder has finished sending its latest list of connections. Its sessions can be claimed
    /// only then.
    has_list: bool,
    /// Whether the last message was [`HandoverMessage::Returns`].
    is_returning: bool,
    /// Whether the previous holder has restarted since its last message.
    has_restarted: bool,
    /// Number of connections that the previous holder has listed, for the log message about the handover.
    listed: usize,
    /// The connections of the last batch of sessions taken over from the previous holder, until it has removed them
    /// from its list.
    claimed: HashSet<Connection>,
}

impl Relay {
    fn new() -> Self {
        Self {
            places: Vec::new(),
            last_message: now(),
            awaits_list: false,
            has_list: false,
            is_returning: false,
            has_restarted: false,
            listed: 0,
            claimed: HashSet::new(),
        }
    }

    fn is_stale(&self) -> bool {
        since(self.last_message) >= STALE_MESSAGE_AGE
    }
}

/// The previous VIP holders to which this node relays the packets of established connections.
#[derive(Default)]
pub(super) struct Relays {
    by_name: BTreeMap<String, Relay>,
}

impl Relays {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.by_name.keys()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    /// Returns the name of the previous VIP holder if it has not yet reported which connections it still
    /// serves.
    pub(super) fn pending_predecessor(&self) -> Option<&str> {
        self.by_name.iter().find(|(_, relay)| relay.awaits_list).map(|(name, _)| name.as_str())
    }

    /// Returns whether the holder has just announced a planned handover to this node. A holder does not report that it
    /// has cancelled one, so an older announcement does not explain why this node acquires the VIPs.
    pub(super) fn is_handover_recent(&self) -> bool {
        self.by_name.values().any(|relay| relay.awaits_list && !relay.is_stale())
    }

    /// Returns the locations of the previous holder `name` if its list of connections is complete.
    pub(super) fn listed_locations(&self, name: &str) -> Option<Vec<VipLocation>> {
        self.by_name.get(name).filter(|relay| relay.has_list).map(|relay| relay.places.clone())
    }

    /// Marks the list of `name` as incomplete, because that node has held the VIPs again since it sent the list.
    pub(super) fn invalidate_list(&mut self, cx: &mut Context, name: &str) {
        let Some(relay) = self.by_name.get_mut(name) else { return };
        relay.has_list = false;

        // Stop a relay that remains from an earlier drain, because it would keep this node from resuming the sessions.
        if !relay.awaits_list && relay.is_stale() {
            cx.node.relay_inbox().end(name);
            self.stop_relay(cx, name);
        }
    }

    /// Returns whether `name` has returned from a pause, and has not begun to list its connections.
    pub(super) fn is_returning(&self, grace: &Grace, name: &str) -> bool {
        grace.is_running() && self.by_name.get(name).is_some_and(|relay| relay.is_returning)
    }

    /// Records the `connections` of a batch of sessions from `name`. They replace those of the previous batch, because
    /// `name` sends one batch at a time.
    pub(super) fn record_claim(&mut self, name: &str, connections: Vec<Connection>) {
        if let Some(relay) = self.by_name.get_mut(name) {
            relay.claimed = HashSet::from_iter(connections);
        }
    }

    /// Records that `name` has restarted. Unless it sends further messages, its relay ends like that of a dead node.
    pub(super) fn record_restart(&mut self, name: &str) {
        if let Some(relay) = self.by_name.get_mut(name) {
            relay.has_restarted = true;
        }
    }

    /// Returns whether a previous holder still lists connections whose sessions have moved to this node.
    pub(super) fn has_unconfirmed_claims(&self) -> bool {
        self.by_name.values().any(|relay| !relay.claimed.is_empty())
    }

    /// Processes messages from previous VIP holders and expires inactive relays.
    pub(super) fn update(
        &mut self,
        cx: &mut Context,
        local: Local,
        grace: &mut Grace,
        sessions: &mut Sessions,
        status: &Status,
    ) {
        for (from, message) in cx.node.relay_inbox().take() {
            self.handle_handover_message(cx, grace, sessions, &from, message);
        }

        if let Some(name) = self.find_silent_relay(cx, local, grace, status) {
            cx.node.relay_inbox().end(&name);
            let has_restarted = self.by_name.get(&name).is_some_and(|relay| relay.has_restarted);
            if local.holds_vips() {
                let state = if has_restarted { "has restarted" } else { "does not respond" };
                cx.config
                    .events
                    .record(Severity::Notice, format!("stopped relaying to {name}, which {state}."));
                // The silent node's packets are about to reach this node, which must resume or reset its connections.
                sessions.expect_orphans(cx);
                discount_connections(cx, status, &name);
            }
            self.stop_relay(cx, &name);
        }

        // Refuse new relay requests while the VIP backend has a backlog of relay updates. A new relay would
        // be set up late, possibly after this node has acquired the VIPs.
        let ready =
            !local.holds_vips() && cx.config.backend.can_drain() && !cx.config.backend.has_relay_backlog();
        cx.node.relay_inbox().set_ready(ready, self.pending_predecessor());
    }

    /// Returns the name of a previous holder whose relay has timed out.
    fn find_silent_relay(
        &self,
        cx: &Context,
        local: Local,
        grace: &Grace,
        status: &Status,
    ) -> Option<String> {
        let idle_timeout = relay_idle_timeout(grace);
        let crash_timeout = relay_crash_timeout(cx, grace);
        for (name, relay) in &self.by_name {
            let silence = since(relay.last_message);
            let is_down =
                || heartbeat_silence(cx, local, status, name).is_some_and(|time| time >= crash_timeout);
            let has_crashed = silence >= crash_timeout && (relay.has_restarted || is_down());
            let has_timed_out = has_crashed || silence >= idle_timeout;
            if has_timed_out && (silence >= RESTART_TIMEOUT || !is_restarting(cx, name)) {
                return Some(name.clone());
            }
        }
        None
    }

    fn handle_handover_message(
        &mut self,
        cx: &mut Context,
        grace: &mut Grace,
        sessions: &mut Sessions,
        from: &str,
        message: HandoverMessage,
    ) {
        let backend = &mut cx.config.backend;
        let relay = self.by_name.entry(from.to_owned()).or_insert_with(Relay::new);
        relay.last_message = now();
        relay.has_restarted = false;
        relay.has_list |= message == HandoverMessage::Stays;
        relay.is_returning = message == HandoverMessage::Returns;

        match message {
            HandoverMessage::Leaves(places) => {
                // The sender repeats its request while the agent is slow, and the copies could fill the agent's socket.
                let is_repeated = relay.awaits_list && relay.places == places && backend.is_starting_relay();
                if !is_repeated {
                    backend.start_relay(&places);
                }
                relay.places = places;
                relay.awaits_list = true;
                relay.listed = 0;
            }
            HandoverMessage::Update(update) => {
                if update.first && !update.added.is_empty() {
                    // The backend sets up QUIC relaying only for an update without connections, so send an empty one
                    // first.
                    backend.update_relayed(&update.places, &[], &[]);
                }
                backend.update_relayed(&update.places, &update.added, &update.ended);
                relay.listed = relay.listed.saturating_add(update.added.len());
                if update.first {
                    relay.has_list = false;
                }
                for connection in &update.ended {
                    if relay.claimed.remove(connection) {
                        sessions.record_arrival();
                    }
                }
                // Later updates have only the locations that they need.
                if update.first || relay.places.is_empty() {
                    relay.places = update.places;
                }
            }
            HandoverMessage::Stays if relay.awaits_list => {
                relay.awaits_list = false;
                backend.complete_relay_list();
                if relay.listed > 0 {
                    let text =
                        format!("relaying {} connections to {from}, which is draining them.", relay.listed);
                    cx.config.events.record(Severity::Notice, text);
                }
            }
            HandoverMessage::Stays | HandoverMessage::Runs => {}
            HandoverMessage::Returns => grace.record_return(from),
            HandoverMessage::Over => {
                sessions.record_drained(from);
                self.stop_relay(cx, from);
            }
        }
    }

    fn stop_relay(&mut self, cx: &mut Context, name: &str) {
        // `places` lists the VIP and MAC addresses that this relay forwards to. Never pass an empty list to
        // `StopRelay`, because that would stop relaying to all nodes.
        if let Some(relay) = self.by_name.remove(name).filter(|relay| !relay.places.is_empty()) {
            if relay.awaits_list {
                cx.config.backend.complete_relay_list();
            }
            cx.config.backend.stop_relay(&relay.places);
        }
    }
}

/// Returns whether it is the turn of the node `name` in a rolling restart.
fn is_restarting(cx: &Context, name: &str) -> bool {
    let parent = cx.config.parent.as_ref();
    let replica = parent.map_or_else(|| cx.node.replica(), |main| Arc::clone(&main.replica));
    replica.look(|state, _| state.in_maintenance(&restart_flag_name(name)))
}

/// Returns the time without a handover message after which any relay ends.
fn relay_idle_timeout(grace: &Grace) -> Duration {
    MIN_IDLE_TIMEOUT.max(grace.length())
}

/// Returns the time after which a relay ends early, if its node has restarted or acknowledges no heartbeats either.
/// The clients of a crashed node hang until then. A long `pause-grace` or election timeout can raise this time
/// above [`relay_idle_timeout`], which then ends the relay first.
fn relay_crash_timeout(cx: &Context, grace: &Grace) -> Duration {
    let election_timeout = cx.config.election_timeout;
    // A holder keeps its connections through a pause of this length, so such a pause is no crash.
    let longest_pause = election_timeout + grace.length();
    // A cluster with a long election timeout expects slow responses.
    let slowest_response = election_timeout * 3;
    MIN_CRASH_TIMEOUT.max(longest_pause).max(slowest_response)
}

/// Returns for how long the member `name` has acknowledged no heartbeat. That is unknown on a node that neither
/// leads nor holds the VIPs.
fn heartbeat_silence(cx: &Context, local: Local, status: &Status, name: &str) -> Option<Duration> {
    let seat = status.seats.iter().find(|seat| seat.member.name == name)?;
    if let Some(acked) = status.acked.get(&seat.node) {
        return Some(since(*acked));
    }
    // A node that died during the handover has never responded to this leader, so count from the takeover.
    let held_since = local.held_since?;
    Some(since(cx.origin + held_since))
}
