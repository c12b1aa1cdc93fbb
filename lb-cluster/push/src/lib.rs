//! Distribution of one configuration file to all nodes (`lb cluster push`).
//!
//! Every node validates the new configuration, then all load it for a trial period. All roll back if a node
//! fails to load it or if it causes servers to go down or requests to fail.
//!
//! # Terms
//!
//! - A *version* is a numbered configuration with its files. A *push* creates one from the operator's copies.
//! - A *store* (`lb cluster store`) creates a version that replaces only single files, such as a certificate.
//! - A *list* is an ACL or map file. *Commands* are its runtime edits, such as `add map`, which no file has.
//! - An *edit in place* is a change made directly to a file on a node.
//! - A *trial* is the period in which the nodes run a new version before it is accepted or rolled back.
//! - The *register* is the replicated record of which versions are accepted, on trial and rolled back.
//! - The *writer* is the privileged process that writes and loads the files. It responds to an `Order` with a `Report`.
//!
//! # Code map
//!
//! - `register` records the digest of the current version in the Raft log, and `history` lists the recent versions.
//! - `merge` merges files, and `change` expresses pushes, stores and rollbacks with it. Neither performs I/O.
//! - `document` describes a version by the digests of its files.
//! - [`disk`] builds and writes versions, in the privileged process.
//! - `deploy` distributes and loads a version.
//! - `trial` decides, on the leader, whether to keep the version or roll it back. Without a quorum, each
//!   node can still roll back its own file.
//! - `freshness` detects files that are older than a peer's, also without pushes.
//! - `reread` detects that a list's file has received the same edit as a command has made, also without pushes.
//! - `standalone` runs the same tasks without a cluster, on a state file instead of the Raft log.
//!
//! # Design
//!
//! The file's content is sent directly between nodes. It may be too large for a Raft log entry, and every
//! node stores it on disk anyway. A node acts only on the Raft state and its own disk, so it recovers from
//! a crash or a long downtime in the same way.
//!
//! Whoever controls the configuration can gain the rights of the privileged process. Each node must
//! therefore opt in with `shared-config`, and that process enforces `restricted`.
//!
//! # Invariants
//!
//! - **Every file is written by one function, `merge::merge`**, and nothing infers who wrote a line. A version has the
//!   merged contents, so a node needs none of the versions that it has missed.
//! - **A node that has installed a version has all contents that its document names.**
//! - **Runtime edits of a list are the difference between its live and loaded entries.** A version ends those of
//!   the keys that it writes, and lb-overrides keeps the others.
//! - **A date can refuse a change, but never selects a file.**
//! - **Private keys from runtime API commands never reach a disk.** `tls_edits` keeps a node's own in memory.

mod change;
pub mod commands;
mod deploy;
pub mod disk;
mod document;
mod freshness;
mod history;
mod merge;
mod names;
mod register;
mod reread;
mod scope;
mod standalone;
mod trial;

pub use crate::messages::config::Digest;
pub use deploy::config_store::Store;
pub use deploy::overrides::{VersionLoad, load_overrides};
pub(crate) use deploy::push::{INTERRUPTED, PushRequest};
pub use deploy::push::{STORE_WATCH, TRIAL_EXTRA_TIME, WATCH};
pub use deploy::step::FileStatus;
pub use deploy::tls_edits::{TlsEdits, replicated_tls_edits};
pub use disk::tls_paths::tls_paths;
pub use merge::list::{ListKind, Lists};
pub use merge::tls_files::{TlsFile, TlsFiles};
pub use register::Register;
pub use scope::Scope;
pub use standalone::Standalone;

use crate::events::Events;
use crate::messages::config::{ConfigRequest, ConfigResponse, TrialFailure, TrialStatus};
use crate::raft::{Node, Replica, View};
use crate::runtime::now;
use crate::state::Member;
use deploy::compose::ChangeError;
use deploy::log::{Log, StateFile};
use deploy::staging::{Candidate, InstallResults, StagingArea};
use deploy::{follow, observe, push};
use disk::writer::{ConfigWriter, Failure, Order, Report};
use lb_consensus::{events, messages, raft, runtime, state, transport};
use lb_proxy::change::ActivePlan;
use lb_proxy::change::deploy::DeployError;
use lb_proxy::compile::Plan;
use parking_lot::{Mutex, MutexGuard};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use trial::availability::Availability;

/// Default minimum percentage of each backend's servers that must stay up while a pushed configuration is
/// monitored, or else it is rolled back.
const MIN_UP: u8 = 50;
/// Maximum size of a pushed configuration, in bytes.
pub const MAX_TEXT: usize = (4 << 20) - (64 << 10);
/// The name of the first `-f` file in a [`Scope`].
pub const CONFIG: &str = merge::CONFIG;
/// Maximum number of push requests queued on this node.
const PUSH_QUEUE_CAPACITY: usize = 4;

/// Shared handle to this node's state for `lb cluster push`, which distributes a configuration file. A
/// handle created with `Default` has pushes disabled.
#[derive(Clone, Default)]
pub struct Files(Arc<Inner>);

#[derive(Default)]
struct Inner {
    events: Events,
    writer: Option<Arc<tokio::sync::Mutex<ConfigWriter>>>,
    /// Whether `shared-config` allows pushes to change this node's files.
    is_writable: bool,
    is_witness: bool,
    freshness: freshness::Freshness,
    /// `None` without a cluster.
    node_name: Option<String>,
    /// Unset without a cluster.
    replica: OnceLock<Arc<Replica>>,
    /// The running proxy.
    active_plan: OnceLock<Arc<ActivePlan>>,
    tasks: OnceLock<RunningTasks>,
    staging: Mutex<StagingArea>,
    /// Unused in a cluster.
    state_file: StateFile,
    /// In a cluster, only those of `@local` commands.
    tls_edits: Mutex<TlsEdits>,
    /// Wakes the [`follow`] task, which keeps this node's configuration file in line with the cluster's.
    wake: Notify,
    /// Held during a rehearsal, because the privileged process runs only one at a time.
    rehearsal_lock: tokio::sync::Mutex<()>,
    turns: deploy::turns::Queue,
}

/// The handles that exist once the tasks for pushes have started.
struct RunningTasks {
    push_tx: mpsc::Sender<PushRequest>,
    /// Empty without a cluster, or if this node accepts no pushes.
    node: Weak<Node>,
}

impl Files {
    /// Creates the state of the cluster node `me`, or of a process without a cluster. Pushes are enabled only if there
    /// is a `writer` and `is_writable` is set.
    pub fn new(events: Events, me: Option<&Member>, writer: Option<ConfigWriter>, is_writable: bool) -> Self {
        Self(Arc::new(Inner {
            events,
            is_writable: is_writable && writer.is_some(),
            writer: writer.map(|writer| Arc::new(writer.into())),
            is_witness: me.is_some_and(|me| me.witness),
            node_name: me.map(|me| me.name.clone()),
            ..Inner::default()
        }))
    }

    /// Returns whether this node takes part in configuration pushes, and can start one.
    fn accepts_pushes(&self) -> bool {
        self.follows_pushes() && !self.0.is_witness
    }

    /// Returns whether pushes may change this node's files.
    fn follows_pushes(&self) -> bool {
        self.0.is_writable
    }

    /// Sets the replica. Must be called before the node starts.
    pub fn attach_replica(&self, replica: Arc<Replica>) {
        self.0.replica.get_or_init(|| replica);
    }

    fn replica(&self) -> Option<&Replica> {
        self.0.replica.get().map(|replica| &**replica)
    }

    fn node_name(&self) -> Option<&str> {
        self.0.node_name.as_deref()
    }

    fn running_plan(&self) -> Option<Arc<Plan>> {
        self.0.active_plan.get().map(|active_plan| active_plan.plan())
    }

    /// Attaches the running proxy, whose server states are monitored after a configuration push to decide
    /// whether to roll it back. If there is a writer, also starts comparing edited lists with their files.
    pub fn attach_engine(&self, active_plan: &Arc<ActivePlan>) {
        // A witness runs no proxies.
        let is_first = !self.0.is_witness && self.0.active_plan.set(Arc::clone(active_plan)).is_ok();
        if is_first && self.0.writer.is_some() {
            reread::start(self, active_plan);
        }
    }

    /// Returns this node's copy of the replicated record of which configuration version is current.
    pub fn register(&self) -> Register {
        match self.replica() {
            Some(replica) => replica.look(|state, _| Register::read(state)),
            None => self.0.state_file.register(),
        }
    }

    /// Returns the record that this node follows: the replicated one, except that a trial that has failed here
    /// without a quorum counts as rolled back. The cluster's own verdict replaces that once it is committed.
    fn local_register(&self) -> Register {
        let register = self.register();
        match (&self.staging().results.abandoned, &register.trial) {
            (Some((number, reason)), Some(trial)) if trial.version.number == *number => {
                register.rolled_back(reason)
            }
            _ => register,
        }
    }

    /// Rolls back the trial of version `number` on this node only. The next leader reads the reason from
    /// [`Self::trial_status`], and rolls back the other nodes.
    fn abandon_trial(&self, number: u64, reason: String) {
        self.staging().results.abandoned = Some((number, reason));
        self.0.wake.notify_one();
    }

    /// Makes the trial of version `number` fail when this node is next polled.
    fn reject(&self, number: u64, reason: &str) {
        let rejected = &mut self.staging().results.rejected;
        if rejected.as_ref().is_none_or(|(earlier, _)| *earlier < number) {
            *rejected = Some((number, TrialFailure::Rejected(reason.to_owned())));
        }
    }

    /// Returns the configuration version running on this node.
    pub fn version(&self) -> u64 {
        self.staging().version
    }

    /// Lists the parts of the running configuration that `lb status` checks.
    pub fn status_coverage(&self) -> Vec<String> {
        self.0
            .active_plan
            .get()
            .map(|active_plan| lb_engine::status::checked(active_plan))
            .unwrap_or_default()
    }

    /// Returns whether the running configuration has a shared stick table.
    pub fn has_cluster_table(&self) -> bool {
        let Some(active_plan) = self.0.active_plan.get() else { return false };
        let plan = active_plan.plan();
        plan.tables.all().iter().any(|table| table.spec.cluster)
    }

    /// Returns the running configuration's settings for the status.
    pub fn status_settings(&self) -> Option<Arc<lb_engine::status::Settings>> {
        lb_engine::status::Settings::of(&self.0.active_plan.get()?.plan())
    }

    /// Returns whether the version on trial is failing on this node, or has run too briefly to be judged. `time` is how
    /// long it has run. In a rolling restart, the next node waits until this returns false.
    pub fn is_unproven(&self, time: Duration) -> bool {
        let Some(trial) = self.register().trial else { return false };
        let TrialStatus { failed, low, .. } = self.trial_status();
        let has_failed = failed.is_some_and(|(number, _)| number == trial.version.number);
        let min_time = Duration::from_secs(trial.watch.min(WATCH)) / trial::LOW_AVAILABILITY_DIVISOR;
        has_failed || low.is_some() || time < min_time
    }

    /// Returns whether the cluster has rolled back the version that this node is still loading.
    pub fn is_loading_rejected_version(&self) -> bool {
        let loading = self.staging().results.loading;
        self.register().undone.is_some_and(|undone| Some(undone.number) == loading)
    }

    /// Returns a hash of the running configuration before its variables were expanded.
    pub fn text_hash(&self) -> Option<u64> {
        Some(self.0.active_plan.get()?.plan().config.digests.text_hash)
    }

    /// Returns the hashes of the loaded TLS files. Beyond a size limit, the rest share one entry.
    pub fn tls_files(&self) -> std::collections::BTreeMap<String, u64> {
        let files = self
            .0
            .active_plan
            .get()
            .map(|active_plan| lb_proxy::compile::tls_files(&active_plan.plan()))
            .unwrap_or_default();
        state::Sections::new(state::NodeId::default(), String::new(), files).sections
    }

    /// Returns what a new worker needs in order to continue a trial.
    pub fn export(&self) -> Vec<u8> {
        serde_json::to_vec(&self.staging().results).unwrap_or_default()
    }

    /// Restores the state from [`Self::export`]. `has_failed` means that the worker for the new version failed to
    /// start.
    pub fn import(&self, state: &[u8], has_failed: bool) {
        // The state is empty if the previous worker was not in a cluster.
        let mut results: InstallResults = serde_json::from_slice(state).unwrap_or_default();
        let loading = results.loading.take();
        results.restarted_for = None;
        if has_failed {
            results.load = None;
            if let Some(number) = loading {
                results.failed =
                    Some((number, "The new worker failed to start; see the node's log.".to_owned()));
            }
        } else {
            results.restarted_for = loading;
        }
        self.staging().results = results;
    }

    /// Queues a request to push a configuration to all nodes.
    ///
    /// # Errors
    /// Fails if pushes are disabled, the node is not running, or the queue is full.
    pub(crate) fn submit_push(&self, request: PushRequest) -> Result<(), ChangeError> {
        if !self.accepts_pushes() {
            return Err(DeployError::Disabled(push::PUSH_DISABLED_MESSAGE.to_owned()).into());
        }
        let Some(tasks) = self.0.tasks.get() else {
            return Err(ChangeError::Leaderless(push::NOT_JOINED.to_owned()));
        };
        tasks.push_tx.try_send(request).map_err(|_| {
            DeployError::Unavailable("This node is stopping or busy with other pushes.".to_owned()).into()
        })
    }

    /// Returns the queue of the requests from [`Self::submit_push`].
    fn open_push_queue(&self, node: Weak<Node>) -> mpsc::Receiver<PushRequest> {
        let (push_tx, receiver) = mpsc::channel(PUSH_QUEUE_CAPACITY);
        self.0.tasks.get_or_init(|| RunningTasks { push_tx, node });
        receiver
    }

    fn staging(&self) -> MutexGuard<'_, StagingArea> {
        self.0.staging.lock()
    }

    /// Sends `order` to the privileged process that writes the configuration file, and returns the
    /// response. That may take minutes, so the wait runs on its own thread. A `spawn_blocking` task would
    /// delay shutdown.
    async fn call_writer(&self, order: Order) -> Result<Report, Failure> {
        let Some(writer) = self.0.writer.clone() else {
            return Err(push::PUSH_DISABLED_MESSAGE.to_owned().into());
        };
        let writer = writer.lock_owned().await;

        let (done, response) = oneshot::channel();
        let (detached, detached_signal) = oneshot::channel::<()>();
        let work = move || {
            let result = writer.call(&order);
            // The send fails if the caller has stopped waiting.
            let _ = done.send(result);
            // Stay alive until the handle is dropped, because `pthread_detach` reads freed memory if the
            // thread exits during the call (glibc bug 19951).
            let _ = detached_signal.blocking_recv();
        };
        let spawned = std::thread::Builder::new().name("lb-file".into()).spawn(work);
        let handle = spawned.map_err(|error| format!("cannot start a thread: {error}"))?;
        drop(handle);
        drop(detached);

        response.await.unwrap_or_else(|_| Err("this node is stopping".to_owned().into()))
    }

    /// Handles a request that belongs to a configuration push, sent by the node named `from`.
    pub async fn handle_request(&self, from: &str, request: ConfigRequest) -> ConfigResponse {
        match request {
            ConfigRequest::Compare(message) => self.compare(from, &message),
            _ if !self.follows_pushes() => ConfigResponse::Closed,
            ConfigRequest::SharedLines(number) => self.shared_lines(number).await,
            ConfigRequest::Digests | ConfigRequest::Baseline | ConfigRequest::ListHistory(_) => {
                ConfigResponse::Closed
            }
            ConfigRequest::LocalEdits(offset) => self.edits_chunk(offset).await,
            ConfigRequest::OldestChange(offset) => push::chunk_response(self.0.turns.encode_age(), offset),
            ConfigRequest::RequestedNames(certificate, offset) => {
                let names = self.names_requested_here(&certificate);
                push::chunk_response(postcard::to_allocvec(&names).ok(), offset)
            }
            ConfigRequest::RestoreNotes(offset) => {
                let restored = self.staging().restored.clone();
                push::chunk_response(postcard::to_allocvec(&restored).ok(), offset)
            }
            ConfigRequest::CheckLines(lines) => self.check_lines(lines).await,
            ConfigRequest::Check { .. } if self.register().trial.is_some() => ConfigResponse::Busy,
            ConfigRequest::Check { push, digest, .. } => {
                let candidate = Candidate { push, from: from.to_owned(), digest };
                let response = self.staging().submit(candidate, now());
                self.0.wake.notify_one();
                response
            }
            ConfigRequest::Withdraw(push) => {
                self.staging().withdraw(push);
                ConfigResponse::Noted
            }
            ConfigRequest::Piece(digest, offset) => self.chunk(&digest, offset).await,
            ConfigRequest::State => ConfigResponse::State(self.trial_status()),
            // The sender queries whether this node has completed the rollback: `Noted` is yes, and `Busy` is not yet.
            ConfigRequest::RolledBack(number) => {
                let StagingArea { version, last_finished_trial, .. } = *self.staging();
                if version != number && last_finished_trial >= number {
                    ConfigResponse::Noted
                } else {
                    ConfigResponse::Busy
                }
            }
            ConfigRequest::Traffic(number) => ConfigResponse::Traffic(self.traffic_report(number)),
            ConfigRequest::Observations(number) => ConfigResponse::Piece(self.encode_baseline(number).await),
        }
    }

    fn trial_status(&self) -> TrialStatus {
        let trial = self.register().trial;
        let is_undecided = trial.as_ref().is_some_and(|trial| self.is_traffic_undecided(trial));
        let checked_trial = trial.filter(|trial| trial.min_up > 0).zip(self.running_plan());
        let checked_trial = checked_trial.map(|(trial, plan)| (trial, Availability::read(&plan)));
        let StagingArea { version, results, .. } = &*self.staging();

        // A node that has restarted copies the baseline from another. Until then, it assumes that all servers were up.
        let regression = checked_trial.and_then(|(trial, availability)| {
            let baseline =
                results.baseline.as_ref().filter(|baseline| baseline.version == trial.version.number);
            // Consider only the backends whose health checks the version can affect.
            let reach = baseline.and_then(|baseline| baseline.reach.as_ref());
            let is_affected = |backend: &str| reach.is_none_or(|reach| reach.directly_affects(backend));
            availability.find_regression(
                baseline.map(|baseline| &baseline.servers),
                trial.min_up,
                is_affected,
            )
        });

        let not_loaded = |failure: &Option<(u64, String)>| {
            failure.clone().map(|(number, error)| (number, TrialFailure::NotLoaded(error)))
        };
        let failures =
            [not_loaded(&results.abandoned), results.rejected.clone(), not_loaded(&results.failed)];
        let latest_failure = failures.into_iter().flatten().max_by_key(|(number, _)| *number);
        TrialStatus { version: *version, failed: latest_failure, low: regression, is_undecided }
    }
}

/// Joins the names of nodes for a message.
fn join_names(names: &[String]) -> String {
    match names {
        [] => "no node".to_owned(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Runs the tasks for configuration pushes and for the comparison of files until the future is dropped.
pub async fn run(node: Arc<Node>, files: Files, view: watch::Receiver<Option<View>>) {
    let Some(me) = files.node_name() else { return };
    let pushing_node = if files.accepts_pushes() { Arc::downgrade(&node) } else { Weak::new() };
    let requests = files.open_push_queue(pushing_node);
    freshness::await_first_load(&files).await;

    let compare_files = async {
        if !files.0.is_witness {
            freshness::run(&node, &files).await;
        }
    };
    let log = Log::Raft { node: Arc::clone(&node), view };
    let complete_stores = async {
        if files.accepts_pushes() {
            deploy::alone::complete_stores(&log, &files).await;
        }
    };
    tokio::join!(compare_files, complete_stores, drive(&log, &files, me, requests));
}

/// Runs the tasks for pushes on the node `me`, with or without a cluster, until the future is dropped.
async fn drive(log: &Log, files: &Files, me: &str, requests: mpsc::Receiver<PushRequest>) {
    let follow_versions = async {
        if files.follows_pushes() {
            follow::follow(log, files, me).await;
        }
    };
    let judge_trials = async {
        if files.accepts_pushes() {
            tokio::join!(observe::observe_trials(log, files, me), push::supervise_trials(log, files, me));
        }
    };
    tokio::join!(follow_versions, push::serve(log, files, me, requests), judge_trials);
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_node_that_may_still_load_a_version_does_not_confirm_its_rollback() {
        let files = Files(Arc::new(Inner { is_writable: true, ..Inner::default() }));
        for (version, ended, is_confirmed) in [(1, 1, false), (2, 2, false), (1, 2, true)] {
            files.staging().version = version;
            files.staging().last_finished_trial = ended;
            let response = files.handle_request("lb1", ConfigRequest::RolledBack(2)).now_or_never();
            assert_eq!(matches!(response, Some(ConfigResponse::Noted)), is_confirmed, "{version} {ended}");
        }
    }
}
