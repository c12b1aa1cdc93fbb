//! Runs futures that are not `Send` inside a Pingora service, whose own future must be `Send`.
//!
//! The future lives in a thread-local slot, and the service's task only polls that slot. This works because a
//! runtime without work stealing never moves a task to another thread.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use tokio::task::LocalSet;

thread_local! {
    static FUTURE: RefCell<Option<Pin<Box<dyn Future<Output = ()>>>>> = const { RefCell::new(None) };
}

/// Guard that drops the thread's future when the service ends or is cancelled, while the runtime still exists.
struct ClearOnDrop;

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        drop(FUTURE.try_with(RefCell::take));
    }
}

/// Runs the future that `create` returns on a [`LocalSet`]. Each thread may run one such future at a time.
pub(super) async fn run<F: Future<Output = ()> + 'static>(create: impl FnOnce() -> F + Send + 'static) {
    FUTURE.set(Some(Box::pin(async move { LocalSet::new().run_until(create()).await })));
    let _clear = ClearOnDrop;
    poll_fn(|cx| {
        FUTURE
            .with_borrow_mut(|slot| slot.as_mut().map_or(Poll::Ready(()), |future| future.as_mut().poll(cx)))
    })
    .await;
}
