//! Time and tasks: the system's clock, and tokio's timers and tasks. In tests those of a simulation, on a thread that
//! runs one (`sim`): so whatever a node does or waits for goes through here.

mod leisure;

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

#[cfg(test)]
use crate::sim::{self, Tasks as Simulated};
/// A set of tasks that are aborted when it is dropped.
#[derive(Default)]
pub(crate) struct Tasks {
    real: JoinSet<()>,
    #[cfg(test)]
    simulated: Simulated,
}

/// A future took longer than its limit.
#[derive(Debug)]
pub(crate) struct Elapsed;

/// The clock of this machine that only goes on.
pub(crate) fn now() -> Instant {
    #[cfg(test)]
    if let Some(now) = sim::now() {
        return now;
    }
    Instant::now()
}

/// How long ago an instant was.
pub(crate) fn since(instant: Instant) -> Duration {
    now().saturating_duration_since(instant)
}

/// The clock on the wall, which may be set at any time.
pub(crate) fn time_of_day() -> SystemTime {
    #[cfg(test)]
    if let Some(time) = sim::time_of_day() {
        return time;
    }
    SystemTime::now()
}

/// The time of day, in milliseconds since 1970; 0 before.
pub(crate) fn wall_millis() -> u64 {
    let since = time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// A number for this life of the node, which no other of its lives has.
pub(crate) fn life() -> u64 {
    let since = time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Waits.
pub(crate) async fn sleep(time: Duration) {
    #[cfg(test)]
    if let Some(sleep) = sim::sleep(time) {
        return sleep.await;
    }
    tokio::time::sleep(time).await;
}

/// What comes of a future, if it does within a time.
pub(crate) async fn timeout<F: Future>(limit: Duration, future: F) -> Result<F::Output, Elapsed> {
    #[cfg(test)]
    if let Some(sleep) = sim::sleep(limit) {
        return sim::before(sleep, future).await.ok_or(Elapsed);
    }
    tokio::time::timeout(limit, future).await.map_err(|_| Elapsed)
}

/// How wide the slots are in which tokio keeps timers that are not near: one that ends within a slot has the thread wake at the slot's
/// beginning as well.
const SLOT: Duration = Duration::from_millis(64);
/// Timers are meant to end so long before a slot begins, since tokio takes a moment that has just begun for the next millisecond.
const EARLY: Duration = Duration::from_micros(500);
/// How long a wait that need not be exact leaves to something else to wake the thread: a little longer than from one heartbeat to the
/// next but one, by the default times.
const LEISURE: Duration = Duration::from_millis(104);

/// Waits for about so long: until the thread is awake for something else afterwards, or a sixth of a second more.
pub(crate) async fn rest(time: Duration) {
    let from = now() + time;
    leisure::between(from, latest(from)).await;
}

/// A clock that ticks: at once, and then each time so long after the tick before was taken. Long periods need not be exact.
#[derive(Debug)]
pub(crate) struct Interval {
    next: Instant,
    /// Until when the next tick may wait for something else to wake the thread.
    latest: Instant,
    period: Duration,
}

/// Begins one.
pub(crate) fn interval(period: Duration) -> Interval {
    let now = now();
    Interval { next: now, latest: now, period }
}

impl Interval {
    /// Ticks so often from now on.
    pub(crate) fn pace(&mut self, period: Duration) {
        if period != self.period {
            self.period = period;
            self.set();
        }
    }

    /// Ticks next when the thread is awake after an instant, as [`rest`] ends. What follows is to be said by then.
    pub(crate) fn after(&mut self, next: Instant) {
        (self.next, self.latest, self.period) = (next, latest(next), Duration::ZERO);
    }

    /// Ticks next at an instant. What follows is to be said by then.
    pub(crate) fn at(&mut self, next: Instant) {
        (self.next, self.latest, self.period) = (next, next, Duration::ZERO);
    }

    /// Waits for the next tick. One that is dropped has not taken it.
    pub(crate) async fn tick(&mut self) {
        if self.next < self.latest {
            leisure::between(self.next, self.latest).await;
        } else {
            let left = self.next.saturating_duration_since(now());
            if !left.is_zero() {
                sleep(left).await;
            }
        }
        self.set();
    }

    fn set(&mut self) {
        self.next = now() + self.period;
        self.latest = if self.period < SLOT { self.next } else { latest(self.next) };
    }
}

/// Until when a wait may go on that may end at an instant: the beginning of a slot.
fn latest(from: Instant) -> Instant {
    let latest = from + LEISURE;
    let past = (clock(latest) + EARLY).as_nanos() % SLOT.as_nanos();
    latest + SLOT - Duration::from_nanos(u64::try_from(past).unwrap_or_default())
}

/// When the process made its first runtime here: slots are counted from then.
static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// The runtime of a cluster's thread.
pub(crate) fn build() -> io::Result<Runtime> {
    ORIGIN.get_or_init(Instant::now);
    Builder::new_current_thread().enable_all().on_thread_unpark(leisure::end_due).build()
}

/// The time that the clock shows at an instant: the same origin for all threads of the process.
fn clock(instant: Instant) -> Duration {
    #[cfg(test)]
    if let Some(shown) = sim::monotonic() {
        return shown + instant.saturating_duration_since(now());
    }
    instant.saturating_duration_since(*ORIGIN.get_or_init(Instant::now))
}

/// Results of work that would hold up the node's thread.
pub(crate) async fn aside<T: Default + Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    #[cfg(test)]
    if sim::now().is_some() {
        return work();
    }
    tokio::task::spawn_blocking(work).await.unwrap_or_default()
}

impl Tasks {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn spawn(&mut self, future: impl Future<Output = ()> + Send + 'static) {
        // tokio compiles its task machinery four times per future type. Boxed futures share one copy.
        let future: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(future);
        #[cfg(test)]
        if sim::now().is_some() {
            return self.simulated.spawn(future);
        }
        self.real.spawn(future);
    }

    /// Waits until a task ends. Returns `None` if the set is empty.
    pub(crate) async fn join_next(&mut self) -> Option<()> {
        #[cfg(test)]
        if sim::now().is_some() {
            return self.simulated.join_next().await;
        }
        self.real.join_next().await.map(drop)
    }

    pub(crate) async fn shutdown(&mut self) {
        #[cfg(test)]
        drop(std::mem::take(&mut self.simulated));
        self.real.shutdown().await;
    }
}
