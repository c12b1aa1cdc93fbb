//! Lifecycle phase of a traffic thread, and the tasks to wake when it changes.

use slab::Slab;
use std::cell::{Cell, RefCell};
use std::task::Waker;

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
    static WAKERS: RefCell<Slab<Waker>> = const { RefCell::new(Slab::new()) };
}

/// Returns the calling thread's phase.
#[inline]
pub fn phase() -> Phase {
    PHASE.get()
}

/// Registration of a task to be woken when its thread's lifecycle phase (running, paused, draining or
/// stopped) changes. Dropping it deregisters the task.
#[derive(Debug)]
pub struct PhaseWatch(usize);

impl PhaseWatch {
    /// Returns the key to pass to [`wake`].
    #[inline]
    pub fn key(&self) -> usize {
        self.0
    }
}

/// Returns the number of tasks on this thread that are woken when it pauses, resumes or stops. These are
/// the tasks that accept or serve connections.
pub fn phase_watchers() -> usize {
    WAKERS.with_borrow(Slab::len)
}

/// Wakes the task registered under `key`.
#[inline]
pub fn wake(key: usize) {
    WAKERS.with_borrow(|wakers| {
        if let Some(waker) = wakers.get(key) {
            waker.wake_by_ref();
        }
    });
}

/// Registers `waker` to be woken whenever this thread pauses, resumes or stops. Dropping the returned value
/// cancels the registration.
#[inline]
pub fn watch_phase(waker: &Waker) -> PhaseWatch {
    PhaseWatch(WAKERS.with_borrow_mut(|wakers| wakers.insert(waker.clone())))
}

impl Drop for PhaseWatch {
    #[inline]
    fn drop(&mut self) {
        WAKERS.with_borrow_mut(|wakers| {
            wakers.try_remove(self.0);
        });
    }
}

/// Sets the calling thread's phase and wakes its registered tasks.
pub fn set_phase(phase: Phase) {
    PHASE.set(phase);
    wake_all();
}

/// Wakes all registered tasks of the calling thread.
pub fn wake_all() {
    WAKERS.with_borrow(|wakers| {
        for (_, waker) in wakers {
            waker.wake_by_ref();
        }
    });
}
