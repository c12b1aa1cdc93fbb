//! The enabled, disabled or shut-down state of a frontend, as set through the runtime API.

use lb_wire::change::FrontendState;
use parking_lot::Mutex;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::Waker;

/// The atomically shared state of a frontend. It survives reloads.
#[derive(Debug, Default)]
pub struct Gate {
    state: AtomicU8,
    /// Whether the state was set on this node of a cluster only.
    is_local: AtomicBool,
    /// The tasks that accept the frontend's connections, on all threads.
    watchers: Mutex<Vec<Arc<Waker>>>,
}

// A panic cannot leave the list of watchers inconsistent.
impl RefUnwindSafe for Gate {}

impl Gate {
    /// Returns the frontend's current state.
    #[inline]
    pub fn get(&self) -> FrontendState {
        match self.state.load(Ordering::Relaxed) {
            0 => FrontendState::Open,
            1 => FrontendState::Paused,
            _ => FrontendState::Shut,
        }
    }

    /// Sets the frontend's state, and wakes its accept loops.
    pub fn set(&self, state: FrontendState) {
        self.state.store(state as u8, Ordering::Relaxed);
        self.is_local.store(false, Ordering::Relaxed);
        for waker in self.watchers.lock().iter() {
            waker.wake_by_ref();
        }
    }

    /// Records that the other nodes of a cluster do not share the current state.
    pub fn mark_local(&self) {
        self.is_local.store(true, Ordering::Relaxed);
    }

    pub fn is_local(&self) -> bool {
        self.is_local.load(Ordering::Relaxed)
    }

    /// Returns true if the frontend accepts connections.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.get() == FrontendState::Open
    }
}

/// Registration of a task to be woken when a frontend's state changes. Dropping it deregisters the task.
#[derive(Debug)]
pub struct GateWatch {
    /// The allocation's address identifies this registration.
    waker: Arc<Waker>,
    gate: Option<Arc<Gate>>,
}

impl GateWatch {
    /// Creates a registration that has no gate yet.
    pub fn new(waker: &Waker) -> Self {
        Self { waker: Arc::new(waker.clone()), gate: None }
    }

    /// Returns whether `gate` is open, and wakes the task when that changes. Takes a lock only if the previous call
    /// had another gate, as after a reload that has moved a listener to another frontend.
    #[inline]
    pub fn is_open(&mut self, gate: &Arc<Gate>) -> bool {
        if !self.gate.as_ref().is_some_and(|watched| Arc::ptr_eq(watched, gate)) {
            self.move_to(gate);
        }
        gate.is_open()
    }

    #[cold]
    fn move_to(&mut self, gate: &Arc<Gate>) {
        self.deregister();
        gate.watchers.lock().push(Arc::clone(&self.waker));
        self.gate = Some(Arc::clone(gate));
    }

    fn deregister(&mut self) {
        if let Some(gate) = self.gate.take() {
            gate.watchers.lock().retain(|waker| !Arc::ptr_eq(waker, &self.waker));
        }
    }
}

impl Drop for GateWatch {
    fn drop(&mut self) {
        self.deregister();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Wake;

    #[derive(Default)]
    struct WakeCount(AtomicU8);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_gate_wakes_only_its_own_watchers() {
        let count = Arc::new(WakeCount::default());
        let wakes = || count.0.swap(0, Ordering::Relaxed);
        let first = Arc::new(Gate::default());
        let second = Arc::new(Gate::default());
        let mut watch = GateWatch::new(&Waker::from(Arc::clone(&count)));

        assert!(watch.is_open(&first));
        second.set(FrontendState::Paused);
        assert_eq!(wakes(), 0);
        first.set(FrontendState::Paused);
        assert_eq!(wakes(), 1);

        assert!(!watch.is_open(&second));
        first.set(FrontendState::Open);
        assert_eq!(wakes(), 0);
        second.set(FrontendState::Open);
        assert_eq!(wakes(), 1);

        drop(watch);
        second.set(FrontendState::Shut);
        assert_eq!(wakes(), 0);
    }
}
