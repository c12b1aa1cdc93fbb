//! Distribution of one configuration file to all nodes (`lb cluster push`).
//!
//! Every node validates the new configuration, then all load it. All roll back if a node fails to
//! load it or if it causes servers to go down.
//!
//! - [`register`]: the Raft log records the current version by digest. The content is transferred
//!   directly between nodes and stored in each node's file.
//! - [`step`]: derives a node's next action from the register and its disk, so that a node catches
//!   up after downtime.
//! - [`shelf`] and [`clerk`]: the privileged process writes the file and triggers the reload.
//! - [`push`] and [`judge`]: the initiating node coordinates validation and the commit; the leader
//!   evaluates the trial.

pub mod clerk;
mod desk;
mod follow;
mod judge;
mod levels;
mod push;
mod register;
pub mod shelf;
mod step;
mod talk;

pub(crate) use push::Wish;
pub use push::{DONE, MIN_UP, WATCH};
pub use register::{Digest, Register};
pub use step::{Mark, Standing};
pub(crate) use talk::{Ask, Told};

use crate::cluster::View;
use crate::events::Events;
use crate::raft::{Node, Replica};
use crate::runtime::now;
use clerk::{Clerk, Order, Report};
use desk::{Candidate, Desk, Text};
use lb_core::admin::Stage;
use levels::Levels;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use talk::{Condition, PIECE};
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// Maximum size of a pushed configuration, in bytes.
pub const MAX_TEXT: usize = (4 << 20) - (64 << 10);
/// Maximum number of push requests queued on this node.
const WISHES: usize = 4;

/// Shared handle to this node's configuration push state. The default value does not take part in
/// pushes.
#[derive(Clone, Default)]
pub struct Files(Arc<Inner>);

#[derive(Default)]
struct Inner {
    events: Events,
    clerk: OnceLock<Arc<Clerk>>,
    /// The local replica of the cluster state, and this node's name.
    place: OnceLock<(Arc<Replica>, String)>,
    stage: OnceLock<Arc<Stage>>,
    desk: Mutex<Desk>,
    /// Wakes the [`follow`] task.
    rung: Notify,
    wishes: OnceLock<mpsc::Sender<Wish>>,
}

impl Files {
    /// Creates the push state, which logs to `events`.
    pub(crate) fn new(events: Events) -> Self {
        Self(Arc::new(Inner { events, ..Inner::default() }))
    }

    /// Enables configuration pushes, using `clerk` to write the file.
    pub fn employ(&self, clerk: Clerk) {
        let _ = self.0.clerk.set(Arc::new(clerk));
    }

    /// Returns whether this node accepts configuration pushes.
    pub(crate) fn are_open(&self) -> bool {
        self.0.clerk.get().is_some()
    }

    /// Sets the replica and the node name. Must be called before the node starts.
    pub(crate) fn follow(&self, replica: Arc<Replica>, name: String) {
        let _ = self.0.place.set((replica, name));
    }

    /// Attaches the engine, whose server states are monitored during a trial.
    pub(crate) fn begin(&self, stage: &Arc<Stage>) {
        let _ = self.0.stage.set(Arc::clone(stage));
    }

    /// Returns the version register from the local replica.
    pub(crate) fn register(&self) -> Register {
        self.0
            .place
            .get()
            .map(|(replica, _)| replica.look(|state, _| Register::read(state)))
            .unwrap_or_default()
    }

    /// Returns the configuration version running on this node.
    pub(crate) fn version(&self) -> u64 {
        self.desk().version
    }

    /// Queues a request to push a configuration to all nodes.
    ///
    /// # Errors
    /// Fails if pushes are disabled, the node is not running, or the queue is full.
    pub(crate) fn wish(&self, wish: Wish) -> Result<(), String> {
        if !self.are_open() {
            return Err(push::CLOSED.to_owned());
        }
        let Some(wishes) = self.0.wishes.get() else { return Err(push::STARTING.to_owned()) };
        wishes.try_send(wish).map_err(|_| "This node is stopping, or has other pushes in hand.".to_owned())
    }

    fn desk(&self) -> MutexGuard<'_, Desk> {
        self.0.desk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn levels(&self) -> Option<Levels> {
        self.0.stage.get().map(|stage| Levels::read(&stage.plan()))
    }

    /// Sends `order` to the config writer on a dedicated thread. The response may take minutes, and
    /// the runtime's blocking pool would delay shutdown until then.
    async fn order(&self, order: Order) -> Result<Report, String> {
        let Some(clerk) = self.0.clerk.get().cloned() else { return Err(push::CLOSED.to_owned()) };
        let (done, told) = oneshot::channel();
        let work = move || {
            let _ = done.send(clerk.ask(&order));
        };
        let started = std::thread::Builder::new().name("lb-file".into()).spawn(work);
        started.map_err(|error| format!("there can be no thread: {error}"))?;
        told.await.unwrap_or_else(|_| Err("this node is ending".to_owned()))
    }

    /// Returns the configuration with the given digest from the cache or the local file.
    async fn text(&self, digest: &Digest) -> Option<Text> {
        let held = self.desk().text(digest);
        if held.is_some() {
            return held;
        }
        let Ok(Report::Text(text)) = self.order(Order::Read).await else { return None };
        let (of, text) = (Digest::of(&text), Arc::new(text));
        self.desk().hold(of.clone(), Arc::clone(&text));
        (of == *digest).then_some(text)
    }

    /// Handles a push-related request from the node named `from`.
    pub(crate) async fn hear(&self, from: &str, ask: Ask) -> Told {
        if !self.are_open() {
            return Told::Closed;
        }
        match ask {
            Ask::Check { .. } if self.register().trial.is_some() => Told::Busy,
            Ask::Check { push, digest, length } => {
                let candidate = Candidate { push, from: from.to_owned(), digest, length };
                let told = self.desk().ask(candidate, now());
                self.0.rung.notify_one();
                told
            }
            Ask::Withdraw(push) => {
                self.desk().withdraw(push);
                Told::Noted
            }
            Ask::Piece(digest, from) => {
                let text = self.text(&digest).await;
                let piece = text.and_then(|text| {
                    let rest = text.get(from..)?;
                    Some(rest.get(..PIECE).unwrap_or(rest).to_vec())
                });
                Told::Piece(piece)
            }
            Ask::State => Told::State(self.condition()),
        }
    }

    fn condition(&self) -> Condition {
        let min_up = self.register().trial.map_or(0, |trial| trial.min_up);
        let now = if min_up == 0 { None } else { self.levels() };
        let desk = self.desk();
        let low = now.zip(desk.before.as_ref()).and_then(|(now, before)| now.fallen(before, min_up));
        Condition { version: desk.version, failed: desk.failed.clone(), low }
    }
}

/// Runs the configuration push tasks until the future is dropped.
pub(crate) async fn run(node: Arc<Node>, files: Files, view: watch::Receiver<Option<View>>) {
    let Some((_, me)) = files.0.place.get() else { return };
    let (wishes, wished) = mpsc::channel(WISHES);
    let _ = files.0.wishes.set(wishes);
    tokio::join!(
        follow::follow(&node, &files, me),
        push::serve(&node, &files, me, wished),
        push::watch_over(&node, &files, me, view),
    );
}
