//! The plan that runs, as a traffic thread knows it, and work that ends with plans that reloads have left.

use super::Plan;
use crate::clock;
use crate::permit::Tenure;
use arc_swap::{ArcSwap, Cache};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

/// The plan that runs, with a copy that is compared rather than counted at each look.
type Running = Cache<Arc<ArcSwap<Plan>>, Arc<Plan>>;

thread_local! {
    static PLAN: RefCell<Option<Running>> = const { RefCell::new(None) };
    /// Work on plans before this generation is over: its `hard-stop-after` has passed.
    static ENDED: Cell<u64> = const { Cell::new(0) };
}

/// Says where the calling thread finds the plan that runs.
pub(crate) fn follow(plan: Arc<ArcSwap<Plan>>) {
    PLAN.set(Some(Cache::new(plan)));
}

/// Says that work on plans before that generation is over; false: that has been said before.
pub(crate) fn end_before(generation: u64) -> bool {
    let is_news = generation > ENDED.get();
    if is_news {
        ENDED.set(generation);
    }
    is_news
}

/// Returns true once `hard-stop-after` has passed for the plan of that generation.
pub(crate) fn has_ended(generation: u64) -> bool {
    generation < ENDED.get()
}

/// The plan that this thread's new connections take; none outside traffic threads. The thread lets go of the one before.
pub(crate) fn plan() -> Option<Arc<Plan>> {
    PLAN.with_borrow_mut(|plan| plan.as_mut().map(|plan| Arc::clone(plan.load())))
}

/// Replaces a plan that a reload has left behind by the one that runs; true: it was another.
#[inline]
pub fn refresh(plan: &mut Arc<Plan>) -> bool {
    refresh_unless(plan, || false)
}

/// Like [`refresh`], but keeps the old plan if `is_pinned`, so that `hard-stop-after` applies to the caller.
#[inline]
pub(crate) fn refresh_unless(plan: &mut Arc<Plan>, is_pinned: impl FnOnce() -> bool) -> bool {
    PLAN.with_borrow_mut(|running| {
        let Some(running) = running else { return false };
        let now = running.load();
        let is_news = !Arc::ptr_eq(now, plan) && !is_pinned();
        if is_news {
            *plan = Arc::clone(now);
        }
        is_news
    })
}

/// Does something that belongs to a plan of that generation, and to a tenure of an address that is not always this
/// node's; none: it was ended, long after a reload had left the plan, or since the address is another's now.
// No `async fn`, which would keep the work twice.
pub fn on_plan<T>(
    generation: u64,
    tenure: Option<&Tenure>,
    mut work: impl Future<Output = T> + Unpin,
) -> impl Future<Output = Option<T>> {
    // Before each step, too: this process may have been stopped for long.
    let is_over = move || tenure.is_some_and(Tenure::is_over);
    poll_fn(move |cx| match () {
        () if is_over() => Poll::Ready(None),
        () => match clock::step(|| Pin::new(&mut work).poll(cx)) {
            Poll::Pending if generation < ENDED.get() || is_over() => Poll::Ready(None),
            poll => poll.map(Some),
        },
    })
}
