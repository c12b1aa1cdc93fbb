//! Replication of broadcast commands, such as `purge cache`, and of the key of QUIC's stateless resets.
//!
//! The commands need no quorum and may contain keys, so each node keeps the latest in a `log` in memory, and passes
//! them on to the peers that lack them (`exchange`). A node that cannot obtain a command, or cannot rule out that it
//! has missed one (`peers`), empties its caches instead.
//!
//! For example, lb2 is cut off while an operator purges a URL on lb1. Before lb2 acquires a VIP, it must fetch and run
//! that command, or it would serve the purged response. An *origin* is a process that issues commands. A node's
//! `origins` are a version vector, with the latest command that it has from each.

mod exchange;
mod log;
mod peers;

use crate::events::Events;
use crate::messages::broadcasts::{Command, CommandId, ResetKey, Update};
use crate::runtime::{incarnation_id, now, since, timeout, wall_millis};
use lb_consensus::raft::Status;
use lb_engine::admin::broadcast::{self, Setting};
use lb_engine::admin::management;
use lb_proxy::change::ActivePlan;
use lb_proxy::compile::Plan;
use lb_proxy::model::module::CommandSpec;
use lb_wire::process::Severity;
use log::Log;
use parking_lot::Mutex;
use peers::{Peers, SYNC_VALIDITY};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Maximum time for which a new leader waits for missed commands before it empties its caches.
const MAX_TAKEOVER_DELAY: Duration = Duration::from_millis(300);
/// Maximum time for which a response waits for a command to run.
const RUN_TIMEOUT: Duration = Duration::from_secs(2);

/// Shared handle to this node's broadcast commands.
#[derive(Clone, Default)]
pub(crate) struct Broadcasts(Arc<Inner>);

#[derive(Default)]
struct Inner {
    engine: OnceLock<Engine>,
    state: Mutex<State>,
    /// Signalled when there may be something to run or to send.
    changed: watch::Sender<()>,
    /// Signalled to synchronise with all peers at once.
    sync_requested: watch::Sender<()>,
}

struct Engine {
    active_plan: Arc<ActivePlan>,
    events: Events,
    /// Identifies this process in the IDs of its commands.
    origin: u64,
}

/// The state that a new worker inherits.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Inherited {
    log: Log,
    /// Creation time of `log`, in milliseconds since the Unix epoch, or 0 before the first worker has started.
    created: u64,
    reset_key: Option<ResetKey>,
}

#[derive(Default)]
struct State {
    inherited: Inherited,
    peers: Peers,
    /// Last time at which this node held a VIP.
    last_held_vip: Option<Instant>,
    takeover: Option<Takeover>,
    /// Whether the caches were emptied, but the memory of their responses has yet to be freed.
    must_free_responses: bool,
}

/// An attempt to acquire a VIP while this node may lack commands.
struct Takeover {
    started: Instant,
    last_polled: Instant,
    has_emptied_caches: bool,
}

impl Broadcasts {
    /// Connects to the running proxy, and continues from the state of the previous worker, if any.
    pub(crate) fn attach_engine(
        &self,
        active_plan: &Arc<ActivePlan>,
        events: Events,
        mut inherited: Inherited,
    ) {
        if inherited.created == 0 {
            inherited.created = wall_millis();
        }
        if inherited.reset_key.is_none()
            && let Some(bytes) = lb_tls::secret()
        {
            inherited.reset_key = Some(ResetKey { is_new: true, created: wall_millis(), bytes });
        }
        if let Some(key) = inherited.reset_key {
            broadcast::set_quic_reset_key(key.bytes);
        }

        self.0.state.lock().inherited = inherited;
        let origin = getrandom::u64().unwrap_or_else(|_| incarnation_id());
        self.0.engine.get_or_init(|| Engine { active_plan: Arc::clone(active_plan), events, origin });
        self.0.changed.send_replace(());
    }

    pub(crate) fn export(&self) -> Inherited {
        self.0.state.lock().inherited.clone()
    }

    fn plan(&self) -> Option<Arc<Plan>> {
        self.0.engine.get().map(|engine| engine.active_plan.plan())
    }

    fn has_caches(&self) -> bool {
        self.plan().is_some_and(|plan| !plan.config.caches.is_empty())
    }

    pub(super) fn set_members(&self, status: &Status) {
        if !status.seats.is_empty() {
            let voters = status.proxy_peers().into_values().map(|member| member.name).collect();
            let is_member = |name: &str| status.seats.iter().any(|seat| seat.member.name == name);
            self.0.state.lock().peers.set_members(voters, is_member);
        }
    }

    /// Returns whether a started node has yet to fetch or run the commands of its peers.
    pub(super) fn is_catching_up(&self) -> bool {
        let state = self.0.state.lock();
        self.0.engine.get().is_some()
            && (!state.peers.has_synced_with_all() || state.inherited.log.next_pending().is_some())
    }

    /// Records that this node holds a VIP.
    pub(crate) fn record_holding(&self) {
        let mut state = self.0.state.lock();
        state.last_held_vip = Some(now());
    }

    /// Returns whether this node may acquire a VIP without serving a purged response. If it may have missed a
    /// purge, it waits briefly for its peers, unless it `is_alone`, and then empties its caches.
    pub(crate) fn prepare_takeover(&self, is_alone: bool) -> bool {
        if !self.has_caches() {
            return true;
        }

        let now = now();
        let mut state = self.0.state.lock();
        if state.peers.is_up_to_date(now) && state.inherited.log.next_pending().is_none() {
            state.takeover = None;
            return true;
        }

        // An attempt that is no longer polled has been abandoned.
        state.takeover.take_if(|takeover| now > takeover.last_polled + MAX_TAKEOVER_DELAY);
        if state.takeover.is_none() {
            self.0.sync_requested.send_replace(());
        }
        let takeover = state.takeover.get_or_insert(Takeover {
            started: now,
            last_polled: now,
            has_emptied_caches: false,
        });
        takeover.last_polled = now;
        if !is_alone && now < takeover.started + MAX_TAKEOVER_DELAY {
            return false;
        }

        if !takeover.has_emptied_caches {
            takeover.has_emptied_caches = true;
            self.empty_caches(&mut state, "it takes over without the other nodes' commands");
        }
        true
    }

    /// Invalidates all cached responses, and logs `reason`. [`Self::run_commands`] frees their memory later.
    fn empty_caches(&self, state: &mut State, reason: &str) {
        let Some(engine) = self.0.engine.get() else { return };
        if !self.has_caches() {
            return;
        }

        broadcast::discard_responses(&engine.active_plan.plan());
        state.must_free_responses = true;
        self.0.changed.send_replace(());
        let text = format!("this node has emptied its caches, because it may have missed a purge: {reason}.");
        engine.events.record(Severity::Notice, text);
    }

    /// Empties the caches because a peer cannot pass on its commands.
    ///
    /// The VIP holder keeps its caches, or every restart of the standby in a two-node cluster would empty them. If the
    /// holder has missed a command, the operator has received an error and can repeat the command.
    fn empty_caches_unless_holding(&self, state: &mut State, reason: &str) {
        if state.last_held_vip.is_none_or(|at| since(at) > SYNC_VALIDITY) {
            self.empty_caches(state, reason);
        }
    }

    fn empty_caches_after_gap(&self, state: &mut State) {
        if state.inherited.log.take_gap() {
            self.empty_caches(state, "the log of commands has overflowed");
        }
    }

    /// Logs a command that has run on this node. Returns `None` if the proxy has not started.
    fn append(&self, words: &[String]) -> Option<CommandId> {
        let engine = self.0.engine.get()?;
        let configured = Setting::of(words).map(|setting| setting.configured(&engine.active_plan.plan()));
        let mut state = self.0.state.lock();
        let id = state.inherited.log.append(engine.origin, wall_millis(), words.to_vec(), configured);
        self.empty_caches_after_gap(&mut state);
        self.0.changed.send_replace(());
        Some(id)
    }

    /// Builds a request or response for the peer `name`. The peer delays its response until it has run the command
    /// `awaited`.
    fn update_for(&self, name: &str, awaited: Option<CommandId>) -> Update {
        let mut state = self.0.state.lock();
        let State { inherited, peers, .. } = &mut *state;
        let delta = inherited.log.delta(peers.get(name).origins.as_ref().unwrap_or(inherited.log.origins()));
        Update { created: inherited.created, delta, reset_key: inherited.reset_key, awaited, failure: None }
    }

    /// Merges a message of the peer `name`. `sent` is the send time of the request, if the message is a response.
    fn receive(&self, name: &str, update: &Update, sent: Option<Instant>) {
        let mut state = self.0.state.lock();
        let was_up_to_date = state.peers.is_up_to_date(now());
        let State { inherited, peers, .. } = &mut *state;
        let old_origins = inherited.log.origins().clone();
        let is_merged = inherited.log.merge(&update.delta);

        // All nodes converge on the key that sorts first.
        let old_key = inherited.reset_key;
        let winner = match (old_key, update.reset_key) {
            (Some(own), Some(received)) => Some(own.min(received)),
            (own, received) => own.or(received),
        };
        inherited.reset_key = winner.map(|key| ResetKey { is_new: false, ..key });
        if inherited.reset_key != old_key
            && let Some(key) = inherited.reset_key
        {
            broadcast::set_quic_reset_key(key.bytes);
        }

        let peer = peers.get(name);
        let has_changed = peer.origins.as_ref() != Some(&update.delta.origins)
            || old_origins != *inherited.log.origins()
            || old_key != inherited.reset_key;
        let has_restarted = peer.created.is_some_and(|created| created != update.created);
        peer.created = Some(update.created);
        peer.origins = Some(update.delta.origins.clone());
        peer.reset_key = update.reset_key;
        peer.last_received = Some(now());
        if is_merged {
            peer.last_synced = peer.last_synced.max(sent);
        }

        if has_restarted && !was_up_to_date {
            self.empty_caches_unless_holding(&mut state, &format!("{name} has restarted while out of reach"));
        }
        self.empty_caches_after_gap(&mut state);
        if has_changed {
            self.0.changed.send_replace(());
        }
    }

    /// Handles a request of the peer `name`. Returns `None` if the proxy has not started.
    pub(crate) async fn handle_update(&self, name: &str, update: Update) -> Option<Update> {
        self.0.engine.get()?;
        self.receive(name, &update, None);
        let failure = match update.awaited {
            Some(id) => {
                let result = timeout(RUN_TIMEOUT, self.wait_for_result(id)).await;
                result.unwrap_or_else(|_| Err("the command is still running".to_owned())).err()
            }
            None => None,
        };
        Some(Update { failure, ..self.update_for(name, None) })
    }

    async fn wait_for_result(&self, id: CommandId) -> Result<(), String> {
        let mut changed = self.0.changed.subscribe();
        loop {
            let result = self.0.state.lock().inherited.log.result(id);
            if let Some(result) = result {
                return result;
            }
            // `self` owns the sender, so this cannot fail.
            let _ = changed.changed().await;
        }
    }

    /// Runs the received commands in order, and frees discarded responses, until the future is dropped.
    pub(super) async fn run_commands(self) {
        let mut changed = self.0.changed.subscribe();
        loop {
            let (command, created, must_free_responses) = {
                let mut state = self.0.state.lock();
                let must_free_responses = std::mem::take(&mut state.must_free_responses);
                (state.inherited.log.next_pending().cloned(), state.inherited.created, must_free_responses)
            };
            if must_free_responses && let Some(plan) = self.plan() {
                // Without the thread, the responses stay until they are evicted.
                let _ = management::run(async move { broadcast::free_discarded(&plan).await }).await;
            }
            match command.zip(self.plan()) {
                Some((command, plan)) => {
                    let result = execute(plan, &command, created).await;
                    self.0.state.lock().inherited.log.finish(command.id, result);
                    self.0.changed.send_replace(());
                }
                None => {
                    // `self` owns the sender, so this cannot fail.
                    let _ = changed.changed().await;
                }
            }
        }
    }
}

/// Runs another node's command. `started` is the time at which this node started.
///
/// A command from before that time is skipped if this node configures the setting differently than the command's
/// origin did, because the file has probably been edited since.
async fn execute(plan: Arc<Plan>, command: &Command, started: u64) -> Result<(), String> {
    let configured = Setting::of(&command.words).map(|setting| setting.configured(&plan));
    if command.id.stamp < started && configured != command.configured {
        return Err("its configuration has another value".to_owned());
    }
    let run = || {
        let plan = Arc::clone(&plan);
        let words = command.words.clone();
        async move { CommandSpec::run_broadcast(&plan, &words).await }
    };
    // Scanning a large cache would delay the heartbeats, so the cluster thread is only the fallback.
    match management::run(run()).await {
        Ok(result) => result,
        Err(_) => run().await,
    }
}
