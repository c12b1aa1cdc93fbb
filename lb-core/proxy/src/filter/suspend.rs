//! Suspension of rules while an action waits for an asynchronous result.

use crate::exchange::Exchange;
use crate::rule::{Verdict, Wait};
use crate::sample::Sample;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Applies the result of an asynchronous operation to the exchange.
type Completion = Box<dyn FnOnce(&mut Exchange) -> Verdict + Send>;

/// The operation that a suspended exchange waits for. The mutex is never locked; it only makes the exchange
/// `Sync`.
pub(super) struct Pending(Mutex<Pin<Box<dyn Future<Output = Completion> + Send>>>);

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
        let future = async move {
            let output = tokio::time::timeout(timeout, operation).await.ok();
            Box::new(move |exchange: &mut Self| complete(output, exchange)) as Completion
        };
        self.filters.get_or_insert_default().pending = Some(Pending(Mutex::new(Box::pin(future))));
        Verdict::Wait(Wait::Lookup)
    }

    /// Polls the operation that a suspended rule waits for: a `do-resolve` lookup or a future passed to
    /// [`Self::suspend`]. Returns the rule's verdict once the operation finishes.
    pub(crate) fn poll_suspended(&mut self, cx: &mut Context<'_>) -> Poll<Verdict> {
        if let Some(lookup) = &mut self.lookup {
            let (address, variable) = (ready!(Pin::new(&mut lookup.address).poll(cx)), lookup.variable);
            self.lookup = None;
            if let Ok(address) = address {
                self.set_var(variable, Some(Sample::Ip(address)));
            }
            return Poll::Ready(Verdict::Continue);
        }
        let Some(pending @ Some(_)) = self.filters.as_mut().map(|chain| &mut chain.pending) else {
            return Poll::Ready(Verdict::Continue);
        };
        let future =
            pending.as_mut().map(|Pending(future)| future.get_mut().unwrap_or_else(PoisonError::into_inner));
        let Some(Poll::Ready(complete)) = future.map(|future| future.as_mut().poll(cx)) else {
            return Poll::Pending;
        };
        *pending = None;
        Poll::Ready(complete(self))
    }
}
