//! Interleaves a thread's TLS handshakes with its other work.
//!
//! tokio runs tasks in order of arrival, and a signature takes up to a millisecond. Without this queue, each step of a
//! request would wait for all pending handshakes. Between two polls of the sockets, handshakes get as much time as the
//! other tasks took, so neither can starve the other.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// Time that handshakes may take between two polls of the sockets, however little other work there is.
const MIN_BUDGET: Duration = Duration::from_millis(1);
/// Lower bound of a handshake's estimated cost, so that a run of failures does not release the whole queue.
const MIN_COST: Duration = Duration::from_micros(200);
/// Maximum number of handshakes between two polls of the sockets.
const MAX_BATCH: u32 = 64;
/// Time in the queue that indicates overload.
const LONG_WAIT: Duration = Duration::from_millis(100);

type Waiter = oneshot::Sender<()>;

thread_local! {
    /// Time that handshakes have taken in the current round.
    static SPENT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The waiting handshakes. The channel is open while [`release`] runs.
    static QUEUE: RefCell<Option<mpsc::UnboundedSender<Waiter>>> = const { RefCell::new(None) };
}

/// A handshake's place in the queue. Dropping it gives the place up.
#[derive(Default)]
pub(super) struct Ticket(Option<Queued>);

struct Queued {
    /// Completes when the handshake may run.
    turn: oneshot::Receiver<()>,
    since: Instant,
}

impl Ticket {
    pub(super) fn is_delayed(&self) -> bool {
        self.0.as_ref().is_some_and(|queued| queued.since.elapsed() >= LONG_WAIT)
    }

    /// Runs `step` when its turn has come. Must not be called again after it has returned `Ready`.
    pub(super) fn poll_run<T>(
        &mut self,
        cx: &mut Context<'_>,
        step: impl FnOnce(&mut Context<'_>) -> T,
    ) -> Poll<T> {
        if self.0.is_none() {
            self.0 = enqueue().map(|turn| Queued { turn, since: Instant::now() });
        }
        if let Some(Queued { turn, .. }) = &mut self.0 {
            // An error means that the runtime is shutting down.
            let _ = ready!(Pin::new(turn).poll(cx));
        }

        let start = Instant::now();
        let result = step(cx);
        SPENT.set(SPENT.get() + start.elapsed());
        Poll::Ready(result)
    }
}

/// Joins the queue. Returns `None` if the handshake can run at once.
fn enqueue() -> Option<oneshot::Receiver<()>> {
    QUEUE.with_borrow_mut(|queue| {
        if queue.as_ref().is_none_or(|sender| sender.is_closed()) {
            if SPENT.get() < MIN_BUDGET {
                return None;
            }
            let (sender, waiters) = mpsc::unbounded_channel();
            tokio::spawn(release(waiters));
            *queue = Some(sender);
        }

        let (waiter, turn) = oneshot::channel();
        queue.as_ref()?.send(waiter).ok()?;
        Some(turn)
    })
}

/// Wakes one batch of handshakes per poll of the sockets, until none is waiting.
async fn release(mut waiters: mpsc::UnboundedReceiver<Waiter>) {
    let mut batch = 1_u32;
    loop {
        SPENT.set(Duration::ZERO);
        let mut released = 0_u32;
        while released < batch
            && let Ok(waiter) = waiters.try_recv()
        {
            if waiter.send(()).is_ok() {
                released += 1;
            }
        }
        if released == 0 {
            return;
        }

        // Let the released handshakes and all other tasks run. Then size the next batch to take as long as those
        // other tasks did.
        let start = Instant::now();
        tokio::task::yield_now().await;
        let budget = start.elapsed().saturating_sub(SPENT.get()).max(MIN_BUDGET);
        let cost = (SPENT.get() / released).max(MIN_COST);
        batch = (budget.div_duration_f32(cost) as u32).clamp(1, MAX_BATCH);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

    use super::*;
    use std::future::poll_fn;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    #[tokio::test]
    async fn other_tasks_overtake_waiting_handshakes_which_finish_in_order() {
        let finished = Arc::new(AtomicU32::new(0));
        let handshake = |_| {
            let finished = Arc::clone(&finished);
            let mut ticket = Ticket::default();
            tokio::spawn(poll_fn(move |cx| {
                ticket.poll_run(cx, |_| {
                    SPENT.set(SPENT.get() + MIN_BUDGET);
                    finished.fetch_add(1, Relaxed)
                })
            }))
        };
        let handshakes: Vec<_> = (0..200).map(handshake).collect();
        let request = tokio::spawn(async move { finished.load(Relaxed) });
        assert_eq!(request.await.unwrap(), 1);
        for (position, handshake) in (0_u32..).zip(handshakes) {
            assert_eq!(handshake.await.unwrap(), position);
        }
    }
}
