//! Tunnel after a protocol upgrade (RFC 9110 7.8) or `CONNECT`. Once the response head is sent, the relay of
//! `mode tcp` carries the bytes.

use crate::model::exchange::{Cause, Exchange, Meter, Phase};
use crate::model::filter::Side;
use crate::model::proxy::InBackend;
use crate::serve::ending::Ending;
use crate::serve::http::client::Client;
use crate::serve::http::exchange::Run;
use crate::serve::http::work::Work;
use crate::serve::tcp::{Flow, Relay, RelayTimeouts};
use crate::upstream::connection::Upstream;
use lb_wire::clock;
use lb_wire::http::Link;
use lb_wire::net::{Buffer, Closing, Fail, Io};
use lb_wire::sessions::{Entry, Stage};
use std::sync::Arc;

/// An exchange that has switched protocols. It continues in a future of its own, because that of a request is
/// twice as large and a tunnel may stay open for hours.
pub(crate) struct Tunnel {
    exchange: Exchange,
    upstream: Box<Upstream>,
    logged: bool,
    in_backend: Option<InBackend>,
    entry: Option<Entry>,
    meter: Meter,
}

impl Tunnel {
    #[cold]
    pub(crate) fn new(run: Run<'_>, upstream: Box<Upstream>) -> Box<Self> {
        let Run { mut exchange, logged, in_backend, entry, meter, .. } = run;
        exchange.server_connection.is_tunnel = true;
        Box::new(Self { exchange, upstream, logged, in_backend, entry, meter })
    }

    /// Relays data until the tunnel closes. The client connection cannot be used afterwards.
    pub(crate) async fn relay(mut self: Box<Self>, client: &mut Client, work: &mut Work) {
        let Some(mut relay) = self.new_relay(work, client.plan.bufsize) else { return };
        self.free_spare_memory(work, client.plan.bufsize);

        let Self { exchange, upstream, meter, .. } = &mut *self;
        relay.run(&mut client.link, &mut upstream.io, &mut client.deadline, exchange, meter).await;
        self.finish(&mut relay, client, work);
    }

    /// Creates the relay, with the bytes that have followed the two heads.
    fn new_relay(&mut self, work: &mut Work, bufsize: usize) -> Option<Relay> {
        let exchange = &mut self.exchange;
        let mut up = take_flow(&mut work.client, bufsize);
        up.bytes_read += exchange.bytes_in;
        up.set_filters(exchange.filter_stream(Side::Request));

        let mut down = take_flow(&mut work.server, bufsize);
        down.bytes_read += exchange.bytes_out;
        down.set_filters(exchange.filter_stream(Side::Response));

        let backend = exchange.backend.as_ref()?;
        let mut relay = Relay::new(up, down, RelayTimeouts::for_tunnel(exchange, backend), clock::now());
        if let Link::Own(io) = &mut self.upstream.io {
            // Unlike HTTP, the new protocol may distinguish a close from a reset.
            io.set_closing(if backend.options.nolinger { Closing::Reset } else { Closing::Brief });
            relay.closes_with_client = backend.options.nolinger;
        }
        Some(relay)
    }

    fn free_spare_memory(&mut self, work: &mut Work, bufsize: usize) {
        self.exchange.request.headers.shrink_to_fit();
        self.exchange.response.headers.shrink_to_fit();
        work.out = Vec::new();
        work.release_idle_buffers(bufsize);
    }

    /// Closes the server connection, updates the counters and writes the log line.
    #[allow(clippy::boxed_local, reason = "unboxing in the caller would enlarge its future")]
    fn finish(self: Box<Self>, relay: &mut Relay, client: &mut Client, work: &mut Work) {
        let Self { mut exchange, upstream, logged, in_backend, entry, meter } = *self;
        // An unfinished stream is reset when it is dropped.
        if relay.is_upload_truncated && upstream.io.is_http1() {
            upstream.io.with_io(Io::reset_on_close);
        }
        drop(upstream);

        relay.record_end(&mut exchange);
        work.ensure_buffers(client.plan.bufsize);
        let frontend = Arc::clone(&exchange.frontend);
        let mut run = Run { logged, in_backend, entry, meter, ..Run::new(client, work, &frontend, exchange) };
        run.finish();
    }
}

/// Creates a flow that starts with the contents of `received`, and empties that buffer.
fn take_flow(received: &mut Buffer, bufsize: usize) -> Flow {
    if received.is_empty() {
        return Flow::new(bufsize, None);
    }
    let mut buffer = Buffer::new(received.len().max(bufsize));
    buffer.fill(received.filled());
    received.clear();
    Flow::new(bufsize, Some(buffer))
}

impl Run<'_> {
    /// Sends the response head, after which the exchange continues as a [`Tunnel`] to `upstream`.
    pub(super) async fn switch_protocols(&mut self, upstream: Box<Upstream>) {
        self.close = true;
        self.set_stage(Stage::Data);
        let Err(failure) = self.send_interim().await else {
            self.switched = Some(upstream);
            return;
        };

        drop(upstream);
        let ending = match failure {
            Fail::Timeout if self.was_killed() => Ending::forced(&self.client.deadline, Phase::Done),
            Fail::Timeout => Ending::new(Cause::ClientTimeout, Phase::Data),
            Fail::Io(_) => Ending::new(Cause::Client, Phase::Data),
        };
        ending.record(&mut self.exchange);
        self.finish();
    }
}
