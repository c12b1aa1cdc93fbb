//! Suspension of content rules while an action waits for an asynchronous result.

use super::session::Stream;
use crate::clock;
use crate::exchange::{Cause, Phase};
use crate::rule::{Verdict, Wait};
use std::future::poll_fn;
use std::task::Poll;

impl Stream {
    /// Waits until a suspended content rule finishes, and returns its verdict. Never returns `Verdict::Wait`.
    ///
    /// Returns `None` if the session is killed. Also returns `None` if the client connection fails before a
    /// server has been selected.
    pub(super) async fn wait(&mut self, mut wait: Wait) -> Option<Verdict> {
        loop {
            let since = clock::now();
            self.deadline.after(since, if let Wait::Pause(delay) = wait { Some(delay) } else { None });
            let verdict = poll_fn(|cx| {
                if self.deadline.poll(cx) {
                    return Poll::Ready(Some(Verdict::Continue));
                }
                if self.deadline.at().is_none()
                    && let Poll::Ready(verdict) = self.exchange.poll_suspended(cx)
                {
                    return Poll::Ready(Some(verdict));
                }
                if self.exchange.server.is_none() {
                    self.poll_client(cx);
                    if self.exchange.termination.cause == Cause::Client {
                        return Poll::Ready(None);
                    }
                }
                self.exchange.poll_filters(cx, since);
                Poll::Pending
            })
            .await?;
            match verdict {
                _ if self.deadline.was_cut() => {
                    self.terminate(Cause::Killed, Phase::Done);
                    return None;
                }
                Verdict::Wait(next) => wait = next,
                verdict => return Some(verdict),
            }
        }
    }
}
