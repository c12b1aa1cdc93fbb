//! Replication of runtime API commands.
//!
//! A change is proposed, committed, and applied to every node's engine in log order. The client
//! receives its response once the local node has applied the change. A read first waits for the
//! node to catch up with the leader's read index.
//!
//! Three components take part: runtime API sessions on the traffic threads; [`desk`] on the cluster
//! thread, which communicates with the other nodes; and [`maker`], which updates the engine on its
//! own thread because large pattern lists are slow to rebuild.

mod agreement;
mod complaint;
mod desk;
mod maker;
mod waiting;

pub(crate) use desk::{Ask, serve};
pub use maker::Maker;

use crate::counts::Counts;
use crate::events::Events;
use crate::mirror::Mirror;
use crate::raft::{Replica, Undecided};
use crate::runtime::{life, wall_millis};
use crate::shares::Shares;
use crate::state::{Decision, NodeId, Outcome, Proposal, RequestId};
use async_trait::async_trait;
use lb_core::admin::{Applied, Authority, By, Change, Stage};
use lb_core::compile::{Plan, sections};
use lb_core::tls::FileCopy;
use maker::Order;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use waiting::Waiting;

/// Capacity of the request channel to the cluster thread.
const ASKED: usize = 256;
/// Maximum time a reload waits for runtime changes to be reapplied.
const REPLAY: Duration = Duration::from_secs(10);

/// State shared by the sessions, the cluster thread and the applier.
#[derive(Debug)]
pub(crate) struct Common {
    pub(crate) replica: Arc<Replica>,
    pub(crate) counts: Arc<Counts>,
    pub(crate) events: Events,
    /// This node's ID and incarnation.
    me: (NodeId, u64),
    waiting: Waiting,
    /// Log index up to which changes have been applied to the engine.
    made: watch::Sender<u64>,
    /// Read index obtained at start-up. Later entries are live changes; earlier ones are replayed
    /// history.
    present_from: AtomicU64,
    /// Names and fingerprints of the local configuration sections, or `None` until the engine has
    /// started.
    sections: watch::Sender<Option<Vec<(String, u64)>>>,
}

impl Common {
    /// Records the log index after which entries are live changes. Only the first call has an
    /// effect.
    fn present(&self, place: u64) {
        let _ = self.present_from.compare_exchange(u64::MAX, place, Ordering::AcqRel, Ordering::Acquire);
    }
}

/// `Authority` of a cluster node, which replicates changes through the Raft log.
pub struct Sharing {
    common: Arc<Common>,
    asks: mpsc::Sender<Ask>,
    orders: Mutex<Option<mpsc::UnboundedSender<Order>>>,
    /// Table, secret and configuration replication, which also need access to the engine.
    shares: Shares,
}

/// Receiving end of the sessions' requests, owned by the cluster thread.
pub(crate) struct Questions {
    pub(crate) common: Arc<Common>,
    pub(crate) asks: mpsc::Receiver<Ask>,
}

impl Sharing {
    /// Creates the authority and the request queue that must be passed to [`serve`].
    pub(crate) fn new(
        node: NodeId,
        replica: Arc<Replica>,
        counts: Arc<Counts>,
        events: Events,
    ) -> (Self, Questions) {
        let (asks, asked) = mpsc::channel(ASKED);
        let common = Arc::new(Common {
            replica,
            counts,
            events,
            me: (node, life()),
            waiting: Waiting::default(),
            made: watch::Sender::new(0),
            present_from: AtomicU64::new(u64::MAX),
            sections: watch::Sender::new(None),
        });
        let questions = Questions { common: Arc::clone(&common), asks: asked };
        (Self { common, asks, orders: Mutex::default(), shares: Shares::default() }, questions)
    }

    /// Attaches table, secret and configuration replication.
    pub(crate) fn with(self, shares: Shares) -> Self {
        Self { shares, ..self }
    }

    async fn ask<T>(&self, make: impl FnOnce(oneshot::Sender<T>) -> Ask) -> Result<T, Undecided> {
        let (answer, told) = oneshot::channel();
        if self.asks.try_send(make(answer)).is_err() {
            return Err(Undecided::Not("this node has too much to do, or is ending".to_owned()));
        }
        // The request may already have been forwarded to the leader.
        told.await.map_err(|_| Undecided::Unknown("this node is ending".to_owned()))
    }

    /// Waits until the engine has applied all entries up to log index `place`.
    async fn reach(&self, place: u64, deadline: Instant) -> Result<(), String> {
        let mut made = self.common.made.subscribe();
        let reached = made.wait_for(|made| *made >= place);
        match tokio::time::timeout_at(deadline.into(), reached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err("this node is behind the others".to_owned()),
        }
    }

    async fn decide(&self, plan: &Plan, change: Change, by: &By, deadline: Instant) -> Result<(), Failure> {
        let common = &self.common;
        if let Err(why) = change.check(plan) {
            // Succeed if the same change was already committed through another node.
            let holds = common.replica.look(|state, _| state.changes().holds(&change));
            return if holds { Ok(()) } else { Err(Failure::Refused(why)) };
        }
        let (node, life) = common.me;
        let place = common.waiting.enter();
        let proposal = Proposal {
            id: RequestId { node, life, number: place.number() },
            floor: place.floor(),
            base: change.base(plan),
            change,
            by: by.clone(),
            at: wall_millis(),
        };
        let decision = Decision::Change(Box::new(proposal));
        let decided = self.ask(|answer| Ask::Agree { decision, deadline, answer }).await.flatten();
        let (at, outcome) = decided.map_err(|undecided| match undecided {
            Undecided::Not(why) => Failure::Not(why),
            Undecided::Unknown(why) => Failure::Unknown(why),
        })?;
        // Wait even if the change was rejected, so that a retry runs against the state that caused
        // the rejection.
        let reached = self.reach(at, deadline + REPLAY).await;
        if let Outcome::Refused(why) = outcome {
            return Err(Failure::Refused(why));
        }
        reached.map_err(|_| Failure::Late)?;
        place.result().map_err(Failure::Refused)
    }
}

/// Reason why a replicated command failed.
#[derive(Debug)]
enum Failure {
    Refused(String),
    Not(String),
    Unknown(String),
    Late,
}

impl Failure {
    fn text(self) -> String {
        match self {
            Self::Refused(why) => why,
            Self::Not(why) => format!("Not committed: {why}. Nothing was changed."),
            Self::Unknown(why) => {
                format!(
                    "It is not known whether this was committed: {why}. It is safe to repeat the command."
                )
            }
            Self::Late => "Committed, but not made on this node yet.".to_owned(),
        }
    }
}

#[async_trait]
impl Authority for Sharing {
    async fn propose(&self, stage: &Stage, change: Change, by: &By, deadline: Instant) -> Applied {
        let begun = Instant::now();
        let done = self.decide(&stage.plan(), change, by, deadline).await;
        let counts = &self.common.counts.proposals;
        counts.took.observe(begun.elapsed());
        match &done {
            Ok(()) => counts.made.inc(),
            Err(Failure::Refused(_)) => counts.refused.inc(),
            Err(Failure::Not(_)) => counts.uncommitted.inc(),
            Err(Failure::Unknown(_) | Failure::Late) => counts.unknown.inc(),
        }
        done.map_err(Failure::text)
    }

    async fn catch_up(&self, deadline: Instant) -> Applied {
        let asked = self.ask(|answer| Ask::Place { deadline, answer }).await;
        let place = asked.map_err(Undecided::why)??;
        self.reach(place, deadline).await
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn spread(&self, copies: Vec<FileCopy>) {
        if let Some(mirror) = self.shares.mirror() {
            mirror.spread(copies);
        }
    }

    fn speaks(&self) -> bool {
        self.shares.mirror().is_none_or(Mirror::leads)
    }

    fn begin(&self, stage: &Arc<Stage>) {
        self.common.sections.send_replace(Some(stage.with(sections)));
        self.shares.begin(stage);
        let (orders, ordered) = mpsc::unbounded_channel();
        *self.orders.lock().unwrap_or_else(PoisonError::into_inner) = Some(orders);
        let maker = Maker::new(Arc::clone(&self.common), Arc::clone(stage));
        if let Err(error) = maker.start(ordered) {
            let text = format!("no thread can be started for what commands change: {error}.");
            self.common.events.tell(lb_core::process::Severity::Alert, text);
        }
    }

    fn reloaded(&self) {
        if let Some(mirror) = self.shares.mirror() {
            mirror.again(REPLAY);
        }
        let (done, told) = std::sync::mpsc::sync_channel(1);
        let orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if orders.is_some_and(|orders| orders.send(Order::Replay(done)).is_ok()) {
            // On timeout, the applier continues the replay in the background.
            let _ = told.recv_timeout(REPLAY);
        }
    }
}

#[cfg(test)]
mod tests;
