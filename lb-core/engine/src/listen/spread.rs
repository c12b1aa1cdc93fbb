//! Evens out the number of client connections among the traffic threads.
//!
//! The kernel assigns connections to threads by a hash. That is even for many connections, but of eight long ones, one
//! of four threads typically gets three or four. A thread that has clearly more connections than another therefore
//! *offers* it a new connection, before reading from it.
//!
//! The offering thread remains responsible for the connection, and serves it itself unless the other thread takes it
//! soon. A thread that is stuck or has stopped therefore loses no connection.

use super::accept::spawn_session;
use lb_proxy::model::plan::current;
use lb_proxy::serve::arrival::{Arrival, OpenConnections};
use lb_wire::thread::{self, Phase, phase, watch_phase};
use lb_wire::{clock, task};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Time after which a thread takes back the connection that it has offered.
const OFFER_TIMEOUT: Duration = Duration::from_millis(20);
/// Maximum number of offers that wait for one thread.
const MAX_OFFERS: usize = 64;

/// A thread keeps a connection unless its count exceeds another thread's by more than that count divided by this.
const TOLERANCE_DIVISOR: u64 = 16;
/// A thread gets no offers from threads that are less busy by more than this many percentage points. Its few
/// connections may be more work than their many.
const MAX_EXCESS_BUSY_PERCENT: u64 = 25;

/// Number of connections for which an accept loop compares the threads in a burst, and the interval at which it does so
/// afterwards. A comparison reads a cache line of every thread, and the hash spreads frequent connections well enough.
const COMPARISON_BURST: u32 = 64;
const COMPARISON_INTERVAL: Duration = Duration::from_millis(20);

/// A connection on its way between two threads. The first thread to take it serves it.
type Offer = Arc<Mutex<Option<Arrival>>>;

/// The traffic threads of an engine, by index. Each is set once it runs.
#[derive(Default)]
pub(crate) struct Spreader(Box<[OnceLock<Arc<Member>>]>);

/// The state that one thread publishes for the others.
struct Member {
    open: Arc<OpenConnections>,
    /// The share of the last second for which the thread was busy.
    busy_percent: AtomicU64,
    offers: mpsc::Sender<Offer>,
    /// Number of offers in `offers` that were taken back. The thread is unresponsive until it has discarded them.
    expired_offers: AtomicU64,
}

impl Member {
    /// Returns the thread's load. Connections count from their offer, so that a burst does not all go to one thread.
    fn load(&self) -> Load {
        let offered = MAX_OFFERS - self.offers.capacity();
        Load {
            connections: self.open.get() + offered as u64,
            busy_percent: self.busy_percent.load(Relaxed),
            is_responsive: self.expired_offers.load(Relaxed) == 0 && !self.offers.is_closed(),
        }
    }
}

#[derive(Clone, Copy)]
struct Load {
    connections: u64,
    busy_percent: u64,
    is_responsive: bool,
}

impl Load {
    /// Returns whether a thread with this load should serve a new connection of a thread with the load `giver`.
    fn can_relieve(self, giver: Self) -> bool {
        self.is_responsive
            && self.connections + self.connections / TOLERANCE_DIVISOR < giver.connections
            && self.busy_percent <= giver.busy_percent + MAX_EXCESS_BUSY_PERCENT
    }
}

impl Spreader {
    pub(crate) fn new(threads: usize) -> Self {
        Self((0..threads).map(|_| OnceLock::new()).collect())
    }

    /// Makes the calling traffic thread take offers.
    pub(crate) fn join(&self) {
        if self.0.len() < 2 {
            return;
        }
        let Some(slot) = self.0.get(thread::index()) else { return };
        let (offers, receiver) = mpsc::channel(MAX_OFFERS);
        let member = slot.get_or_init(|| {
            Arc::new(Member {
                open: OpenConnections::of_this_thread(),
                busy_percent: AtomicU64::new(0),
                offers,
                expired_offers: AtomicU64::new(0),
            })
        });
        task::spawn(take_offers(Arc::clone(member), receiver));
    }

    /// Publishes the share of the last second for which the calling thread was busy.
    pub(crate) fn set_busy_percent(&self, percent: u64) {
        if let Some(own) = self.own() {
            own.busy_percent.store(percent, Relaxed);
        }
    }

    fn own(&self) -> Option<&Arc<Member>> {
        self.0.get(thread::index())?.get()
    }

    /// Returns the thread that should serve the connection that the calling thread has just counted, if it is another.
    #[inline(never)]
    fn choose(&self) -> Option<&Arc<Member>> {
        let mut own = self.own()?.load();
        own.connections = own.connections.saturating_sub(1);

        // Start with the next thread, so that threads which choose at the same time break ties differently.
        let index = thread::index();
        let others = (index + 1..self.0.len()).chain(0..index).filter_map(|other| self.0[other].get());
        let loads = others.map(|member| (member, member.load()));
        let candidates = loads.filter(|(_, load)| load.can_relieve(own));
        candidates.min_by_key(|(_, load)| load.connections).map(|(member, _)| member)
    }
}

/// Starts the connections of one accept loop, on its own thread or a less loaded one.
pub(super) struct Dispatcher {
    spreader: Arc<Spreader>,
    /// `None` if the engine has one thread.
    comparisons: Option<Allowance>,
}

impl Dispatcher {
    pub(super) fn new(spreader: &Arc<Spreader>) -> Self {
        let comparisons = spreader.own().map(|_| Allowance::new(Instant::now()));
        Self { spreader: Arc::clone(spreader), comparisons }
    }

    #[inline]
    pub(super) fn dispatch(&mut self, arrival: Arrival) {
        if let Some(comparisons) = &mut self.comparisons
            && comparisons.try_take(clock::now())
            && phase() == Phase::Running
            && let Some(member) = self.spreader.choose()
        {
            offer(arrival, member);
        } else {
            spawn_session(arrival);
        }
    }
}

/// A token bucket that limits the comparisons of one accept loop.
struct Allowance {
    tokens: u32,
    next_refill: Instant,
}

impl Allowance {
    fn new(now: Instant) -> Self {
        Self { tokens: COMPARISON_BURST, next_refill: now }
    }

    #[inline]
    fn try_take(&mut self, now: Instant) -> bool {
        if now >= self.next_refill {
            let missed = (now - self.next_refill).div_duration_f32(COMPARISON_INTERVAL) as u32;
            self.tokens = missed.saturating_add(self.tokens + 1).min(COMPARISON_BURST);
            self.next_refill = now + COMPARISON_INTERVAL;
        }
        let has_token = self.tokens > 0;
        self.tokens = self.tokens.saturating_sub(1);
        has_token
    }
}

/// Offers a connection to another thread, and serves it here if that thread does not take it in time.
#[inline(never)]
fn offer(arrival: Arrival, member: &Arc<Member>) {
    let Ok(permit) = member.offers.try_reserve() else {
        spawn_session(arrival);
        return;
    };
    arrival.leave_thread();
    let offer = Arc::new(Mutex::new(Some(arrival)));
    permit.send(Arc::clone(&offer));

    // A stopping thread exits once it has no phase watchers.
    let phase_watch = watch_phase(Waker::noop());
    let member = Arc::clone(member);
    task::spawn(async move {
        tokio::time::sleep(OFFER_TIMEOUT).await;
        take_back(&offer, &member);
        drop(phase_watch);
    });
}

fn take_back(offer: &Offer, member: &Member) {
    let mut slot = offer.lock();
    let Some(arrival) = slot.take() else { return };
    // Counting under the lock puts this before the decrement in `take_offers`.
    member.expired_offers.fetch_add(1, Relaxed);
    drop(slot);
    serve_here(arrival);
}

/// Serves the connections that are offered to the calling thread, until it starts to stop.
async fn take_offers(own: Arc<Member>, mut offers: mpsc::Receiver<Offer>) {
    while let Some(offer) = offers.recv().await {
        if phase() >= Phase::Draining {
            // The thread's event loop may already have ended. The offering threads take their connections back.
            return;
        }
        let arrival = offer.lock().take();
        match arrival {
            Some(arrival) => serve_here(arrival),
            None => {
                own.expired_offers.fetch_sub(1, Relaxed);
            }
        }
    }
}

fn serve_here(mut arrival: Arrival) {
    // The connection may come from a plan that this thread has not loaded yet. Loading installs the plan's settings.
    current::with_plan(|_| ());
    arrival.join_thread();

    // The session's task becomes a phase watcher only when it first runs. Keep the thread from exiting until then,
    // with a task that runs after it.
    let phase_watch = watch_phase(Waker::noop());
    spawn_session(arrival);
    task::spawn(async move { drop(phase_watch) });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn idle(connections: u64) -> Load {
        Load { connections, busy_percent: 0, is_responsive: true }
    }

    #[test]
    fn the_difference_in_connections_is_relative() {
        assert!(idle(0).can_relieve(idle(1)));
        assert!(idle(2).can_relieve(idle(3)));
        assert!(!idle(2).can_relieve(idle(2)));
        assert!(!idle(1000).can_relieve(idle(1050)));
        assert!(idle(1000).can_relieve(idle(1100)));
    }

    #[test]
    fn a_busier_or_unresponsive_thread_gets_no_offers() {
        let saturated = |connections| Load { busy_percent: 100, ..idle(connections) };
        assert!(!saturated(1).can_relieve(idle(10)));
        assert!(saturated(1).can_relieve(saturated(2)));
        assert!(!Load { is_responsive: false, ..idle(0) }.can_relieve(idle(10)));
    }

    #[test]
    fn frequent_connections_are_rarely_compared() {
        let start = Instant::now();
        let mut allowance = Allowance::new(start);
        let mut compared =
            |at: Duration| (0..1000).map(|_| u32::from(allowance.try_take(start + at))).sum::<u32>();
        assert_eq!(compared(Duration::ZERO), COMPARISON_BURST);
        assert_eq!(compared(COMPARISON_INTERVAL), 1);
        assert_eq!(compared(Duration::from_secs(3600)), COMPARISON_BURST);
    }
}
