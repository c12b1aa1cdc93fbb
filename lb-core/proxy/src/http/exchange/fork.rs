//! Background copies of a request (`Exchange::fork`).
//!
//! A copy is an ordinary exchange whose client is one end of a socket pair. It therefore gets queueing,
//! retries, timeouts, response rules, logging and graceful shutdown without special cases.

use super::{Run, Skipped, serve_stream};
use crate::clock;
use crate::exchange::Limits;
use crate::filter::Fork;
use crate::http::client::{Client, InheritedState};
use crate::http::h1::Connection;
use crate::http::message::Framing;
use crate::http::{HeaderId, work};
use crate::net::{Deadline, Io};
use crate::plan::current::on_plan;
use crate::proxy::Backend;
use crate::thread::watch_phase;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::SystemTime;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

/// The point at which a copy resumes the routing of its original.
pub(crate) struct Resumption {
    /// The backend whose rules the original has passed, or `None` if it has only passed the frontend's. The
    /// copy must not select a backend again, because it would skip the rules of a different one.
    pub(super) backend: Option<Arc<Backend>>,
    pub(super) limits: Limits,
}

impl Run<'_> {
    /// Starts a background copy of the request. Does nothing if no file descriptors are available.
    #[cold]
    pub(super) fn start_fork(&self, Fork { mut request, state: (id, state), max_bytes, timeout }: Fork) {
        let Ok((near, far)) = UnixStream::pair() else { return };
        request.framing = Framing::None;
        for name in [HeaderId::ContentLength, HeaderId::TransferEncoding, HeaderId::Expect, HeaderId::Upgrade]
        {
            request.headers.remove_of(name);
        }
        // The copy must not count against the client's rate limits, nor keep its HTTP/2 connection alive.
        let mut session = self.exchange.session.clone();
        (session.tracked, session.shared) = (None, None);
        (session.accepted, session.accepted_at) = (clock::now(), SystemTime::now());
        let resumption = Resumption { backend: self.exchange.backend.clone(), limits: self.exchange.limits };
        let inherited =
            InheritedState::of_fork(&self.exchange, id, state, Skipped::Fork(Box::new(resumption)));
        let plan = Arc::clone(&self.client.plan);

        let exchange: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move {
            let woken = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
            let (generation, mut work) = (plan.generation, work::take(plan.bufsize));
            *work.parts.get_or_insert_default().request = request;
            let mut client = Client::of(Io::Unix(near), Deadline::default(), session, plan, woken, None);
            client.opened = Some(Some(Connection { close: true, ..Connection::default() }));
            client = client.with_inherited_state(inherited);
            on_plan(generation, None, pin!(serve_stream(&mut client, &mut work))).await;
            work::give(work);
        });
        crate::task::spawn(exchange);
        // Closing this end makes the exchange fail as if its client had disconnected.
        crate::task::spawn(async move {
            let (mut response, mut sink) = (far.take(max_bytes), tokio::io::sink());
            let _ = tokio::time::timeout(timeout, tokio::io::copy(&mut response, &mut sink)).await;
        });
    }
}
