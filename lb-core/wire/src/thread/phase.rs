//! Lifecycle phase of a traffic thread, and the tasks to wake when it changes.
//!
//! Three mechanisms use the same list of tasks:
//!
//! - *Alarms* replace tokio timers for distant timeouts. The thread regularly advances a *horizon*, a time in the near
//!   future, and wakes the tasks whose timeouts fall before it. Only those tasks start a timer.
//! - `close-spread-time` divides the connections into batches, which close one after another in a soft stop.
//! - A worker is *superseded* once a new one serves its listening sockets after a reload.

use slab::Slab;
use std::cell::{Cell, RefCell};
use std::task::Waker;
use std::time::Instant;

/// Lifecycle phase of a traffic thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Accepting and serving connections.
    #[default]
    Running,
    /// Temporarily not accepting; existing connections continue (SIGTTOU).
    Paused,
    /// Soft stop: no more accepts, idle connections close and active ones finish (SIGUSR1).
    Draining,
    /// Hard stop: all connections close immediately.
    Stopped,
}

thread_local! {
    static PHASE: Cell<Phase> = const { Cell::new(Phase::Running) };
    static WATCHERS: RefCell<Slab<Watcher>> = const { RefCell::new(Slab::new()) };
    /// The time up to which alarms have fired. `None` on a thread that does not use alarms.
    static HORIZON: Cell<Option<Instant>> = const { Cell::new(None) };
}

struct Watcher {
    waker: Waker,
    /// A distant timeout, shortly before which the task must be woken.
    alarm: Option<Instant>,
}

/// Wakes the tasks whose alarm is due by `horizon`, so that they start precise timers. The caller must call this
/// again before `horizon`, or later timeouts are missed.
pub fn ring_alarms(horizon: Instant) {
    HORIZON.set(Some(horizon));
    WATCHERS.with_borrow_mut(|watchers| {
        for (_, watcher) in watchers {
            if watcher.alarm.is_some_and(|at| at <= horizon) {
                watcher.alarm = None;
                watcher.waker.wake_by_ref();
            }
        }
    });
}

/// Arranges a wake-up before `at` for the watcher `key`. Returns `false` if `at` is too near or there is no such watcher.
#[inline]
pub(crate) fn set_alarm(key: usize, at: Instant) -> bool {
    if HORIZON.get().is_none_or(|horizon| at <= horizon) {
        return false;
    }
    WATCHERS.with_borrow_mut(|watchers| {
        let Some(watcher) = watchers.get_mut(key) else { return false };
        watcher.alarm = Some(at);
        true
    })
}

/// Returns the calling thread's phase.
#[inline]
pub fn phase() -> Phase {
    PHASE.get()
}

/// Number of batches in which `close-spread-time` closes the connections.
const CLOSE_BATCHES: u32 = 64;

thread_local! {
/// Number of batches that must close by now in a soft stop. Without `close-spread-time`, all are due at once.
    static DUE_BATCHES: Cell<u32> = const { Cell::new(CLOSE_BATCHES) };
}

/// Returns whether a soft stop requires the client connection with the sequence number `connection` to close.
#[inline]
pub fn must_close(connection: u64) -> bool {
    if phase() < Phase::Draining {
        return false;
    }
    // Reversing the bits spreads consecutive connections evenly over the batches.
    let batch = connection.wrapping_add(1).reverse_bits() >> (u64::BITS - CLOSE_BATCHES.ilog2());
    phase() == Phase::Stopped || batch < u64::from(DUE_BATCHES.get())
}

/// Time for which a superseded worker keeps idle connections open, because a request may already be in transit.
pub const GRACE_PERIOD: std::time::Duration = std::time::Duration::from_secs(2);

thread_local! {
    static IS_SUPERSEDED: Cell<bool> = const { Cell::new(false) };
    static IS_IN_GRACE_PERIOD: Cell<bool> = const { Cell::new(false) };
}

/// Records that a new worker serves the calling thread's listening sockets, and starts the grace period.
pub fn supersede() {
    let was_superseded = IS_SUPERSEDED.replace(true);
    if !was_superseded && let Ok(runtime) = tokio::runtime::Handle::try_current() {
        IS_IN_GRACE_PERIOD.set(true);
        runtime.spawn(async {
            tokio::time::sleep(GRACE_PERIOD).await;
            IS_IN_GRACE_PERIOD.set(false);
            wake_all();
        });
    }
    wake_all();
}

/// Returns whether a new worker serves the listening sockets. The sockets are shared, so this worker must no longer
/// change their state.
#[inline]
pub fn is_superseded() -> bool {
    IS_SUPERSEDED.get()
}

/// Returns whether a connection that must close may still start a request, because this worker was only just
/// superseded.
#[inline]
pub fn is_in_grace_period() -> bool {
    IS_IN_GRACE_PERIOD.get()
}

/// Starts the timer that releases one batch of connections after another.
fn start_closing_in_batches() {
    let Some(window) = crate::tuning::current().close_spread else { return };
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
    DUE_BATCHES.set(0);

    // With `close-spread-time infinite`, no batch ever becomes due.
    if window < std::time::Duration::MAX {
        let start = tokio::time::Instant::now();
        let step = window / CLOSE_BATCHES;
        runtime.spawn(async move {
            for due in 1..=CLOSE_BATCHES {
                tokio::time::sleep_until(start + step * due).await;
                DUE_BATCHES.set(due);
                wake_all();
            }
        });
    }
}

/// Registration of a task to be woken when its thread's lifecycle phase (running, paused, draining or
/// stopped) changes. Dropping it deregisters the task.
#[derive(Debug)]
pub struct PhaseWatch(usize);

impl PhaseWatch {
    /// Returns the key to pass to [`wake`].
    #[inline]
    pub(crate) fn key(&self) -> usize {
        self.0
    }
}

/// Returns the number of tasks on this thread that are woken when it pauses, resumes or stops. These are
/// the tasks that accept or serve connections.
pub fn phase_watchers() -> usize {
    WATCHERS.with_borrow(Slab::len)
}

/// Wakes the task registered under `key`.
#[inline]
pub(crate) fn wake(key: usize) {
    WATCHERS.with_borrow(|watchers| {
        if let Some(Watcher { waker, .. }) = watchers.get(key) {
            waker.wake_by_ref();
        }
    });
}

/// Registers `waker` to be woken whenever this thread pauses, resumes or stops. Dropping the returned value
/// cancels the registration.
#[inline]
pub fn watch_phase(waker: &Waker) -> PhaseWatch {
    PhaseWatch(
        WATCHERS.with_borrow_mut(|watchers| watchers.insert(Watcher { waker: waker.clone(), alarm: None })),
    )
}

impl Drop for PhaseWatch {
    #[inline]
    fn drop(&mut self) {
        WATCHERS.with_borrow_mut(|watchers| {
            watchers.try_remove(self.0);
        });
    }
}

/// Sets the calling thread's phase and wakes its registered tasks.
pub fn set_phase(phase: Phase) {
    let previous = PHASE.replace(phase);
    if previous < Phase::Draining && phase >= Phase::Draining {
        start_closing_in_batches();
    }
    wake_all();
}

/// Wakes all registered tasks of the calling thread.
pub fn wake_all() {
    WATCHERS.with_borrow(|watchers| {
        for (_, Watcher { waker, .. }) in watchers {
            waker.wake_by_ref();
        }
    });
}
