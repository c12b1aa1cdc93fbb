//! Background copies of a request (`Exchange::fork`), which the cache uses to refresh an entry.
//!
//! A copy runs like an ordinary request, with a local socket pair in place of the client connection. It
//! therefore needs no special code for queueing, retries, timeouts, response rules, logging or soft stops.

use crate::model::exchange::Limits;
use crate::model::filter::Fork;
use crate::model::plan::current::on_plan;
use crate::model::proxy::Backend;
use crate::serve::http::client::{Client, InheritedState};
use crate::serve::http::exchange::{Run, Skipped, serve_stream};
use crate::serve::http::work;
use lb_wire::clock;
use lb_wire::http::HeaderId;
use lb_wire::http::h1::Connection;
use lb_wire::http::message::Framing;
use lb_wire::net::{Deadline, Io};
use lb_wire::thread::watch_phase;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::SystemTime;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

/// Records how far a request had been routed when a background copy of it was made. The copy continues from
/// there.
pub(crate) struct Resumption {
    /// The backend of the original request, or `None` if none had been selected yet. A background copy skips
    /// the backend's rules, so it must use the same backend as the original.
    pub(super) backend: Option<Arc<Backend>>,
    pub(super) limits: Limits,
}

impl Run<'_> {
    /// Sends a copy of the request in the background, for example to refresh a cache entry. Does nothing if
    /// no file descriptors are available.
    #[cold]
    pub(super) fn start_fork(&self, fork: Fork) {
        let Fork { mut request, state: (id, state), max_bytes, timeout } = fork;
        let Ok((proxy_end, client_end)) = UnixStream::pair() else { return };
        request.framing = Framing::None;
        for name in [HeaderId::ContentLength, HeaderId::TransferEncoding, HeaderId::Expect, HeaderId::Upgrade]
        {
            request.headers.remove_of(name);
        }

        // The background request must not count against the client's rate limits or keep its HTTP/2 connection
        // open. Its rules must still be able to read the client's stick counters.
        let mut session = self.exchange.session.clone();
        session.tracked = session.tracked.as_ref().map(|tracked| Arc::new(tracked.detached_copy()));
        session.shared = None;
        session.accepted = clock::now();
        session.accepted_at = SystemTime::now();
        let resumption = Resumption { backend: self.exchange.backend.clone(), limits: self.exchange.limits };
        let inherited =
            InheritedState::for_fork(&self.exchange, id, state, Skipped::Fork(Box::new(resumption)));
        let plan = Arc::clone(&self.client.plan);

        let exchange: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move {
            let phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
            let generation = plan.generation;
            let mut work = work::take(plan.bufsize);
            *work.parts.get_or_insert_default().request = request;
            let mut client =
                Client::new(Io::Unix(proxy_end), Deadline::default(), session, plan, phase_watch, None);
            // Present the request as an already decoded, valid head, as for an HTTP/2 stream.
            client.decoded_head = Some(Some(Connection { close: true, ..Connection::default() }));
            client = client.with_inherited_state(inherited);
            on_plan(generation, None, pin!(serve_stream(&mut client, &mut work))).await;
            work::give(work);
        });
        lb_wire::task::spawn(exchange);
        // Act as the background request's client: read and discard the response. After `max_bytes` or
        // `timeout`, the socket is closed, which aborts the request like a client disconnect.
        lb_wire::task::spawn(async move {
            let mut response = client_end.take(max_bytes);
            let mut sink = tokio::io::sink();
            // Ignore the result, because the exchange logs its own failure.
            let _ = tokio::time::timeout(timeout, tokio::io::copy(&mut response, &mut sink)).await;
        });
    }
}
