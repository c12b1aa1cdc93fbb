//! Lets actions and filters control their exchange: suspend it until an asynchronous result arrives, abort it, or
//! change how its bodies and trailers are handled.

use crate::base::sample::Sample;
use crate::model::exchange::Exchange;
use crate::model::rule::{Verdict, Wait};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Polls an asynchronous operation, and applies its result to the exchange.
type Poller = Box<dyn FnMut(&mut Context<'_>, &mut Exchange) -> Poll<Verdict> + Send>;

/// The operation that a suspended exchange waits for. The mutex is never locked; it only makes the exchange
/// `Sync`.
pub(super) struct Pending(Mutex<Poller>);

impl Exchange {
    /// Suspends rule evaluation until `operation` finishes or `timeout` expires. The calling action or filter
    /// must return the verdict that this method returns.
    ///
    /// When the wait ends, `complete` is called with the operation's output, or with `None` after a timeout.
    /// It returns the rule's final verdict. If the client disconnects or the session is killed, the operation
    /// is dropped and `complete` is not called.
    ///
    /// Only `tcp-request content`, `tcp-response content`, `http-request` and `http-response` rules can wait.
    /// Suspending a `tcp-request connection` or `tcp-request session` rule rejects the connection. Suspending
    /// an `http-after-response` rule ends the ruleset.
    #[must_use]
    pub fn suspend<T: Send + 'static>(
        &mut self,
        timeout: Duration,
        operation: impl Future<Output = T> + Send + 'static,
        complete: impl FnOnce(Option<T>, &mut Self) -> Verdict + Send + 'static,
    ) -> Verdict {
        let mut future = Box::pin(async move { tokio::time::timeout(timeout, operation).await.ok() });
        let mut complete = Some(complete);
        self.suspend_polling(move |cx, exchange| {
            let output = ready!(future.as_mut().poll(cx));
            match complete.take() {
                Some(complete) => Poll::Ready(complete(output, exchange)),
                None => Poll::Ready(Verdict::Continue),
            }
        })
    }

    /// Sets the reply or rejection with which the exchange ends when the calling filter aborts a body. It has no
    /// effect once the client has received a response head.
    pub fn abort_with(&mut self, verdict: Verdict) {
        self.filters.get_or_insert_default().abort_verdict = Some(Box::new(verdict));
    }

    pub(crate) fn take_abort_verdict(&mut self) -> Option<Verdict> {
        self.filters.as_mut()?.abort_verdict.take().map(|verdict| *verdict)
    }

    /// Adds trailers, as HTTP/1 lines, to the `LocalResponse` that the calling filter is about to return.
    #[doc(hidden)]
    pub fn set_local_trailers(&mut self, trailers: Arc<[u8]>) {
        self.filters.get_or_insert_default().local_trailers = Some(trailers);
    }

    pub(crate) fn take_local_trailers(&mut self) -> Option<Arc<[u8]>> {
        self.filters.as_mut()?.local_trailers.take()
    }

    /// Enables [`Self::has_whole_body`] for the checkpoints that follow.
    pub fn track_bodies(&mut self) {
        self.filters.get_or_insert_default().has_whole_body = Some(false);
    }

    /// Returns whether the whole body has already arrived. Valid at the `RequestHead` and `ResponseHead` checkpoints,
    /// after a call to [`Self::track_bodies`].
    pub fn has_whole_body(&self) -> bool {
        self.filters.as_ref().is_some_and(|chain| chain.has_whole_body == Some(true))
    }

    /// Like [`Self::suspend`], for an operation that needs the exchange while it runs and has its own timeout.
    /// `poll` is called whenever the exchange's task wakes.
    #[doc(hidden)]
    #[must_use]
    pub fn suspend_polling(
        &mut self,
        poll: impl FnMut(&mut Context<'_>, &mut Self) -> Poll<Verdict> + Send + 'static,
    ) -> Verdict {
        self.filters.get_or_insert_default().pending = Some(Pending(Mutex::new(Box::new(poll))));
        // `Wait::Lookup` stands for every wait that `poll_suspended` completes, not only for DNS lookups.
        Verdict::Wait(Wait::Lookup)
    }

    /// Polls the operation that a suspended rule waits for: a `do-resolve` lookup or a future passed to
    /// [`Self::suspend`]. Returns the rule's verdict once the operation finishes.
    pub(crate) fn poll_suspended(&mut self, cx: &mut Context<'_>) -> Poll<Verdict> {
        if let Some(lookup) = &mut self.lookup {
            let address = ready!(Pin::new(&mut lookup.address).poll(cx));
            let variable = lookup.variable;
            self.lookup = None;
            if let Ok(address) = address {
                self.set_var(variable, Some(Sample::Ip(address)));
            }
            return Poll::Ready(Verdict::Continue);
        }

        let Some(mut pending) = self.filters.as_mut().and_then(|chain| chain.pending.take()) else {
            return Poll::Ready(Verdict::Continue);
        };
        let poll = pending.0.get_mut();
        let polled = poll(cx, self);
        if polled.is_pending() {
            self.filters.get_or_insert_default().pending = Some(pending);
        }
        polled
    }
}
