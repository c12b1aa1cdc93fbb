//! Bounds the number of first checks that run ahead of their schedule, and reviews the servers whose first check is slow.

use lb_proxy::model::plan::Plan;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

const MAX_CONCURRENT_CHECKS: usize = 64;
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

/// The first checks that are waiting or running.
pub(super) struct FirstChecks {
    permits: Semaphore,
    pending: Cell<usize>,
    has_pending: Notify,
    plan: RefCell<Weak<Plan>>,
}

/// Guard that counts a first check as pending until it is dropped.
pub(super) struct Turn<'a> {
    checks: &'a FirstChecks,
    permit: Option<SemaphorePermit<'a>>,
}

impl FirstChecks {
    pub(super) fn new() -> Self {
        Self {
            permits: Semaphore::new(MAX_CONCURRENT_CHECKS),
            pending: Cell::new(0),
            has_pending: Notify::new(),
            plan: RefCell::default(),
        }
    }

    pub(super) fn set_plan(&self, plan: &Arc<Plan>) {
        self.plan.replace(Arc::downgrade(plan));
    }

    /// Waits until a first check may start. It waits at most `max_delay`, its place in the evenly spread schedule, so
    /// that unresponsive servers cannot hold up the others for longer.
    pub(super) async fn turn(&self, max_delay: Duration) -> Turn<'_> {
        self.pending.set(self.pending.get() + 1);
        self.has_pending.notify_one();
        let mut turn = Turn { checks: self, permit: None };
        turn.permit = tokio::time::timeout(max_delay, self.permits.acquire()).await.ok().and_then(Result::ok);
        turn
    }

    /// Reviews all backends regularly while a first check is pending. Runs until the task is aborted.
    pub(super) async fn review(self: Rc<Self>) {
        loop {
            if self.pending.get() == 0 {
                self.has_pending.notified().await;
            }
            tokio::time::sleep(REVIEW_INTERVAL).await;

            let plan = self.plan.borrow().upgrade();
            if let Some(plan) = plan
                && self.pending.get() > 0
            {
                for backend in plan.backends.load().iter() {
                    backend.servers.review_first_checks();
                }
            }
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        drop(self.permit.take());
        self.checks.pending.set(self.checks.pending.get() - 1);
    }
}
