//! Clock, timers and tasks, backed by the system clock and tokio.
//!
//! On a thread that runs a [`simulation`], the simulated versions are used instead, so all
//! timing and spawning in a node must go through this module.

mod coarse_timer;

use futures_util::future::Either;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::simulation;

/// A set of tasks that are aborted when it is dropped.
#[derive(Default)]
pub struct Tasks {
    real: JoinSet<()>,
    simulated: simulation::Tasks,
}

/// Error returned when a future exceeds its timeout.
#[derive(Debug)]
pub struct Elapsed;

/// Returns the current monotonic time. It comes from tokio, so that it agrees with the timers in a test that
/// pauses the clock.
pub fn now() -> Instant {
    match simulation::current() {
        Some(simulator) => simulator.now(),
        None => tokio::time::Instant::now().into_std(),
    }
}

/// Returns the time elapsed since `instant`.
pub fn since(instant: Instant) -> Duration {
    now().saturating_duration_since(instant)
}

/// Returns the wall-clock time, which may jump in either direction.
pub(crate) fn time_of_day() -> SystemTime {
    simulation::current().map_or_else(SystemTime::now, |simulator| simulator.time_of_day())
}

/// Returns the wall-clock time in milliseconds since the Unix epoch, or 0 if the clock is earlier.
pub fn wall_millis() -> u64 {
    let since = time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the wall-clock time in whole seconds since the Unix epoch.
pub fn wall_seconds() -> i64 {
    (wall_millis() / 1000).cast_signed()
}

/// Returns a time-based identifier that distinguishes this run of the node from its other runs.
pub fn incarnation_id() -> u64 {
    let since = time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

pub async fn sleep(time: Duration) {
    match simulation::current() {
        Some(simulator) => simulator.sleep_until(now() + time).await,
        None => tokio::time::sleep(time).await,
    }
}

/// Awaits `future` for at most `limit`.
pub async fn timeout<F: Future>(limit: Duration, future: F) -> Result<F::Output, Elapsed> {
    let timer = match simulation::current() {
        Some(simulator) => Either::Left(simulator.sleep_until(now() + limit)),
        // Exempt from tokio's budget, so that a busy `future` cannot postpone the timeout.
        None => Either::Right(tokio::task::unconstrained(tokio::time::sleep(limit))),
    };
    let mut timer = pin!(timer);
    let mut future = pin!(future);
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Ok(output)),
        Poll::Pending => timer.as_mut().poll(context).map(|()| Err(Elapsed)),
    })
    .await
}

/// tokio's timer wheel groups distant timers into slots of this length. A timer due in the middle of a slot
/// wakes the thread twice: at the start of the slot, and again when it is due.
const TIMER_WHEEL_SLOT: Duration = Duration::from_millis(64);
/// tokio rounds timer deadlines up to the next millisecond. To make a timer fire exactly at the start of a
/// timer wheel slot, its deadline is set this much earlier.
const SLOT_MARGIN: Duration = Duration::from_micros(500);
/// How long an overdue coarse timer waits, at least, before it wakes the thread itself. Until then, it fires
/// only if something else wakes the thread. The value is just over two default Raft heartbeat intervals.
const COARSE_TIMER_SLACK: Duration = Duration::from_millis(104);

/// Sleeps for at least `time`, and then until another event wakes the thread, which saves a separate
/// wake-up. The extra delay is at most about 170 ms.
pub async fn sleep_coarse(time: Duration) {
    let from = now() + time;
    coarse_timer::sleep_between(from, coarse_deadline(from)).await;
}

/// Periodic timer. The first tick is immediate. Each later tick is due one period after the previous `tick`
/// call returned.
///
/// If the period is long, a tick may come slightly late, so that it can share a thread wake-up with another
/// event.
#[derive(Debug)]
pub struct Interval {
    next: Instant,
    /// Deadline for the next tick. Between `next` and this time, the tick fires only if something else wakes
    /// the thread.
    latest: Instant,
    period: Duration,
}

/// Creates an interval whose first tick is immediate.
pub fn interval(period: Duration) -> Interval {
    let now = now();
    Interval { next: now, latest: now, period }
}

impl Interval {
    /// Changes the period, restarting the timer if the period differs.
    pub fn set_period(&mut self, period: Duration) {
        if period != self.period {
            self.period = period;
            self.schedule_next();
        }
    }

    /// Schedules the next tick for `next` or slightly later, like [`sleep_coarse`]. Clears the period, so the
    /// caller must also schedule the tick after that.
    pub fn reset_coarse(&mut self, next: Instant) {
        *self = Self { next, latest: coarse_deadline(next), period: Duration::ZERO };
    }

    /// Schedules an exact tick at `next`. Clears the period, so the caller must schedule the
    /// following tick.
    pub fn reset_exact(&mut self, next: Instant) {
        *self = Self { next, latest: next, period: Duration::ZERO };
    }

    /// Waits for the next tick. Cancel safe: dropping the future does not consume the tick.
    pub async fn tick(&mut self) {
        if self.next < self.latest {
            coarse_timer::sleep_between(self.next, self.latest).await;
        } else {
            let left = self.next.saturating_duration_since(now());
            if !left.is_zero() {
                sleep(left).await;
            }
        }
        self.schedule_next();
    }

    fn schedule_next(&mut self) {
        self.next = now() + self.period;
        self.latest = if self.period < TIMER_WHEEL_SLOT { self.next } else { coarse_deadline(self.next) };
    }
}

/// Returns the deadline for a timer that is due at `from` but is allowed to fire late. The deadline is `from`
/// plus `COARSE_TIMER_SLACK`, rounded up to the start of a slot in tokio's timer wheel.
fn coarse_deadline(from: Instant) -> Instant {
    let deadline = from + COARSE_TIMER_SLACK;
    let offset_in_slot = (since_origin(deadline) + SLOT_MARGIN).as_nanos() % TIMER_WHEEL_SLOT.as_nanos();
    deadline + TIMER_WHEEL_SLOT - Duration::from_nanos(u64::try_from(offset_in_slot).unwrap_or_default())
}

/// Time at which the first cluster runtime was built. tokio's timer wheel starts with its runtime, so the
/// wheel's slot boundaries are calculated from this time. One value per process suffices, because a misaligned timer
/// only costs an extra wake-up.
static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// Builds the single-threaded runtime of the cluster thread.
pub fn build() -> io::Result<Runtime> {
    ORIGIN.get_or_init(Instant::now);
    lb_wire::task::runtime_builder().on_thread_unpark(coarse_timer::fire_due).build()
}

/// Converts `instant` to an offset from an origin shared by all threads of the process.
fn since_origin(instant: Instant) -> Duration {
    if let Some(simulator) = simulation::current() {
        return simulator.monotonic() + instant.saturating_duration_since(now());
    }
    instant.saturating_duration_since(*ORIGIN.get_or_init(Instant::now))
}

/// Runs `work` on the blocking pool so that it does not stall the cluster thread.
pub async fn run_blocking<T: Default + Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    if simulation::current().is_some() {
        return work();
    }
    lb_wire::task::run_blocking(work).await.unwrap_or_default()
}

impl Tasks {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn spawn(&mut self, future: impl Future<Output = ()> + Send + 'static) {
        // The compiler generates four copies of tokio's task code for each type of spawned future. Boxing
        // gives all futures the same type, which reduces the code size.
        let future: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(future);
        if let Some(simulator) = simulation::current() {
            self.simulated.spawn(simulator, future);
        } else {
            self.real.spawn(future);
        }
    }

    /// Waits until a task ends. Returns `None` if the set is empty.
    pub async fn join_next(&mut self) -> Option<()> {
        if simulation::current().is_some() {
            return self.simulated.join_next().await;
        }
        self.real.join_next().await.map(drop)
    }

    /// Aborts all tasks and waits for them to end.
    pub async fn shutdown(&mut self) {
        self.simulated = simulation::Tasks::default();
        self.real.shutdown().await;
    }
}
