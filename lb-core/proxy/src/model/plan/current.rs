//! Each traffic thread's view of the active plan (the compiled configuration), and cancellation of work on
//! replaced plans.
//!
//! After a reload, running exchanges and TCP sessions keep their plan, at most until `hard-stop-after`. An
//! HTTP connection switches to the active plan at its next request.

use super::Plan;
use arc_swap::{ArcSwap, Cache};
use lb_wire::clock;
use lb_wire::lease::LeaseTerm;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

/// A thread's cached reference to the active configuration. Reading it costs two pointer comparisons and no
/// reference count update.
struct CachedPlan {
    cache: Cache<Arc<ArcSwap<Plan>>, Arc<Plan>>,
    /// The plan whose `tune.*` settings are installed on this thread. Only compared, and kept alive by `cache`.
    tuned_for: *const Plan,
}

impl CachedPlan {
    /// Returns the active plan. Installs a new plan's settings first, so that its rules never run under old limits.
    #[inline]
    fn load(&mut self) -> &Arc<Plan> {
        let plan = self.cache.load();
        if Arc::as_ptr(plan) != self.tuned_for {
            self.tuned_for = Arc::as_ptr(plan);
            plan.tuning.install();
        }
        plan
    }
}

thread_local! {
    /// Per thread, so that reading the active plan writes to no shared memory.
    static PLAN: RefCell<Option<CachedPlan>> = const { RefCell::new(None) };
    /// Sessions that use a configuration older than this generation must end, because `hard-stop-after` has
    /// expired.
    static MIN_GENERATION: Cell<u64> = const { Cell::new(0) };
}

/// Sets the shared pointer from which the calling thread loads the active compiled configuration.
pub fn attach(plan: Arc<ArcSwap<Plan>>) {
    let mut cached = CachedPlan { cache: Cache::new(plan), tuned_for: std::ptr::null() };
    cached.load();
    PLAN.set(Some(cached));
}

/// Records on this thread that `hard-stop-after` has expired for all configurations older than
/// `generation`. Returns false if that was already recorded.
pub fn expire_plans_before(generation: u64) -> bool {
    let changed = generation > MIN_GENERATION.get();
    if changed {
        MIN_GENERATION.set(generation);
    }
    changed
}

/// Returns true once `hard-stop-after` has expired for the replaced configuration numbered `generation`.
pub(crate) fn has_ended(generation: u64) -> bool {
    generation < MIN_GENERATION.get()
}

/// Returns the active configuration, or `None` outside traffic threads. After a reload, the call also
/// releases this thread's cached reference to the old configuration.
pub fn plan() -> Option<Arc<Plan>> {
    with_plan(Arc::clone)
}

/// Calls `read` with the active plan, without writing to its reference count. `read` must not call into this module.
#[inline]
pub fn with_plan<T>(read: impl FnOnce(&Arc<Plan>) -> T) -> Option<T> {
    PLAN.with_borrow_mut(|plan| plan.as_mut().map(|plan| read(plan.load())))
}

/// Replaces `plan` with the active configuration. Returns true if that is a different one.
#[inline]
pub fn refresh(plan: &mut Arc<Plan>) -> bool {
    refresh_unless(plan, || false)
}

/// Replaces `plan` with the active configuration, unless `is_pinned` returns true. Returns whether `plan`
/// changed. A session that stays on an old configuration is cancelled when `hard-stop-after` expires.
#[inline]
pub(crate) fn refresh_unless(plan: &mut Arc<Plan>, is_pinned: impl FnOnce() -> bool) -> bool {
    PLAN.with_borrow_mut(|cached| {
        let Some(cached) = cached else { return false };
        let active = cached.load();
        let changed = !Arc::ptr_eq(active, plan) && !is_pinned();
        if changed {
            *plan = Arc::clone(active);
        }
        changed
    })
}

/// Runs `work` to completion, or cancels it and returns `None`. It is cancelled when `hard-stop-after`
/// expires for the configuration numbered `generation`, or when this node's lease on the VIP (`lease_term`)
/// ends.
// Not an `async fn`, which would store `work` twice in the future.
pub fn on_plan<T>(
    generation: u64,
    lease_term: Option<&LeaseTerm>,
    mut work: impl Future<Output = T> + Unpin,
) -> impl Future<Output = Option<T>> {
    // Check the VIP lease both before and after polling `work`. The first check catches a lease that expired
    // while the process was suspended.
    poll_fn(move |cx| {
        clock::step(|| {
            if lease_term.is_some_and(|term| term.is_over_at(clock::now())) {
                return Poll::Ready(None);
            }
            if let Poll::Ready(output) = Pin::new(&mut work).poll(cx) {
                return Poll::Ready(Some(output));
            }
            if generation < MIN_GENERATION.get() || lease_term.is_some_and(LeaseTerm::is_over) {
                return Poll::Ready(None);
            }
            Poll::Pending
        })
    })
}

/// Returns the `maxcomprate` of the active configuration, in kB/s.
pub fn compression_rate() -> u64 {
    PLAN.with_borrow_mut(|plan| plan.as_mut().map_or(0, |plan| plan.load().compression_rate.load(Relaxed)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn plan_with_uri_length(length: usize) -> Arc<Plan> {
        let text = format!(
            "global
                tune.http.logurilen {length}
            listen site
                bind 127.0.0.1:80\n"
        );
        Arc::new(crate::testing::plan(&text, None).unwrap())
    }

    #[test]
    fn a_reloaded_plan_comes_with_its_settings() {
        let mut connection_plan = plan_with_uri_length(100);
        let active = Arc::new(ArcSwap::new(Arc::clone(&connection_plan)));
        attach(Arc::clone(&active));
        assert_eq!(lb_wire::tuning::current().log_uri_len, Some(100));

        active.store(plan_with_uri_length(200));
        assert!(refresh(&mut connection_plan));
        assert_eq!(lb_wire::tuning::current().log_uri_len, Some(200));
        PLAN.set(None);
    }
}
