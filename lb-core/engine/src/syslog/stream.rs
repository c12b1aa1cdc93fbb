//! Receives syslog messages on a TCP, TLS or Unix stream connection.

use super::framing::{self, Frame};
use lb_proxy::model::plan::current::on_plan;
use lb_proxy::model::proxy::{Frontend, Listener};
use lb_proxy::serve::arrival::{Arrival, admit_boxed};
use lb_wire::net::{Buffer, Deadline, Io};
use lb_wire::thread::{Phase, phase, watch_phase};
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

/// Starts the task of an accepted connection.
pub(crate) fn spawn(arrival: Arrival) {
    tokio::spawn(run(Box::new(arrival)));
}

async fn run(arrival: Box<Arrival>) {
    // While this guard exists, the task is woken when its thread pauses or stops.
    let _phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    let Some(arrival) = admit_boxed(arrival).await else { return };
    // `_counted` keeps the connection in the listener's counts until it closes. `lease_term` is the term of the VIP lease in
    // which it was accepted, if its listener is on a VIP.
    let Arrival { io, deadline, session, plan, frontend, counted: _counted, lease_term } = *arrival;
    let Some(session) = session else { return };
    let mut connection = Connection {
        io,
        deadline,
        buffer: Buffer::new(plan.bufsize),
        sender: session.src.map(|address| address.ip()),
        listener: Arc::clone(&session.listener),
        is_half_closed: false,
    };
    // The connection follows reloads, so it must not keep the configuration that accepted it.
    drop((plan, frontend, session));
    // No reload has a later generation than this, so only the end of the lease cancels the connection.
    on_plan(u64::MAX, lease_term.as_ref(), pin!(connection.serve())).await;
}

struct Connection {
    io: Io,
    deadline: Deadline,
    buffer: Buffer,
    sender: Option<IpAddr>,
    listener: Arc<Listener>,
    is_half_closed: bool,
}

impl Connection {
    async fn serve(&mut self) {
        while self.read().await {
            let Some(frontend) = Listener::serving(&mut self.listener) else { return };
            let is_well_formed = self.forward_buffered(&frontend);
            // A message that fills the buffer can never be completed.
            if !is_well_formed || self.buffer.is_full() || self.listener.is_closing() {
                return;
            }
            drop(frontend);
            // A sender that never pauses must not starve the other tasks of this thread.
            tokio::task::yield_now().await;
        }
    }

    /// Waits for more data. Returns false if the connection must close.
    async fn read(&mut self) -> bool {
        let timeout =
            Listener::with_frontend(&mut self.listener, |frontend| frontend.timeouts.client).flatten();
        self.deadline.after(Instant::now(), timeout.filter(|timeout| !timeout.is_zero()));
        poll_fn(|cx| match self.io.poll_read(cx, self.buffer.space()) {
            Poll::Ready(Ok(0) | Err(_)) => Poll::Ready(false),
            Poll::Ready(Ok(count)) => {
                self.buffer.advance(count);
                Poll::Ready(true)
            }
            Poll::Pending => {
                // Follow any reload that has happened while this task was waiting.
                Listener::serving(&mut self.listener);
                let is_stopping = phase() >= Phase::Draining || self.listener.is_closing();
                let is_lingering = lb_wire::thread::is_in_grace_period();
                if is_lingering && !self.is_half_closed {
                    // Make the sender reconnect to the new worker, but still read the messages in transit.
                    self.is_half_closed = self.io.poll_shutdown(cx).is_ready();
                }
                // A stopping connection closes between messages, once the grace period is over.
                let closes =
                    (is_stopping && !is_lingering && self.buffer.is_empty()) || self.deadline.poll(cx);
                if closes { Poll::Ready(false) } else { Poll::Pending }
            }
        })
        .await
    }

    /// Forwards the complete messages in the buffer. Returns false if the stream is malformed.
    fn forward_buffered(&mut self, frontend: &Frontend) -> bool {
        let Some(section) = super::section(frontend) else { return false };
        loop {
            match framing::next(self.buffer.filled(), section.assume_rfc6587_ntf) {
                Frame::Complete(message, size) => {
                    if !message.is_empty() {
                        super::forward(frontend, message, self.sender);
                    }
                    self.buffer.consume(size);
                }
                Frame::Partial => return true,
                Frame::Invalid => return false,
            }
        }
    }
}
