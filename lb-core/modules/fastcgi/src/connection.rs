//! A connection to a FastCGI application.
//!
//! The connection has no task of its own. Whichever request is polled performs the I/O for all requests, and the socket
//! wakes every request that is waiting. FastCGI has no flow control, so reading pauses while any request's buffer is
//! full.

use crate::accept::Unaccepted;
use crate::gateway::Application;
use crate::record::{self, Decoder, Record};
use lb_proxy::model::log::{LEVEL_ERR, Logger};
use lb_wire::net::Io;
use parking_lot::{Mutex, MutexGuard};
use std::cell::RefCell;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// Number of buffered bytes, in either direction, at which the sender has to wait.
pub(crate) const MAX_BUFFERED: usize = 64 * 1024;

/// `protocolStatus` values with which an application declines a request without processing it.
const CANT_MPX_CONN: u8 = 1;
const OVERLOADED: u8 = 2;

/// Number of request IDs. Some applications read them as signed.
pub(crate) const ID_COUNT: usize = i16::MAX as usize;

thread_local! {
    /// The read buffer, which a thread's connections share so that a waiting one needs none.
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_BUFFERED]);
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) application: Arc<Application>,
    state: Mutex<State>,
    waiters: Arc<Waiters>,
    /// Wakes `waiters`.
    waker: Waker,
}

/// The tasks that are waiting for the connection.
#[derive(Debug, Default)]
struct Waiters(Mutex<Vec<Waker>>);

impl Wake for Waiters {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        for waker in self.0.lock().drain(..) {
            waker.wake();
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) io: Option<Io>,
    /// Records that have not been sent yet.
    pub(crate) out: Vec<u8>,
    decoder: Decoder,
    /// Offset of the request IDs, which changes whenever a pooled socket is reused. After `fastcgi_finish_request`, PHP
    /// can still write output, which must not be mistaken for the response to the next request.
    id_offset: usize,
    /// The requests, in the order of their IDs. `None` marks a free ID.
    requests: Vec<Option<Output>>,
    pub(crate) has_write_failed: bool,
    pub(crate) has_read_ended: bool,
    pub(crate) is_malformed: bool,
    /// Whether the application has yet to reply to `GET_VALUES`.
    is_awaiting_values: bool,
    /// Detects that a new connection is stuck in the application's listen backlog. `None` after the first read.
    unaccepted: Option<Unaccepted>,
}

/// The application's output for one request.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Received `STDOUT`, of which the first `consumed` bytes have been read.
    stdout: Vec<u8>,
    consumed: usize,
    /// Whether `STDOUT` is complete, which an empty record or `END_REQUEST` shows.
    pub(crate) is_complete: bool,
    /// Whether `END_REQUEST` has arrived.
    pub(crate) has_ended: bool,
    /// Whether the application declined the request.
    pub(crate) was_refused: bool,
    /// Whether the request was dropped. Its ID stays reserved until `END_REQUEST`.
    is_abandoned: bool,
    logger: Option<Arc<Logger>>,
}

impl Output {
    pub(crate) fn unread(&self) -> &[u8] {
        &self.stdout[self.consumed..]
    }

    pub(crate) fn consume(&mut self, length: usize) {
        self.consumed = self.consumed.saturating_add(length).min(self.stdout.len());
    }

    fn receive(&mut self, Record { kind, content, .. }: Record<'_>) {
        match kind {
            record::STDOUT if !self.is_abandoned && !self.is_complete => {
                self.is_complete = content.is_empty();
                self.stdout.drain(..self.consumed);
                self.consumed = 0;
                self.stdout.extend_from_slice(content);
            }
            record::STDERR => {
                if let Some(logger) = &self.logger {
                    log_lines(logger, content);
                }
            }
            record::END_REQUEST => {
                self.is_complete = true;
                self.has_ended = true;
                self.was_refused = matches!(content.get(4), Some(&(CANT_MPX_CONN | OVERLOADED)));
            }
            _ => {}
        }
    }
}

/// Returns the position of a request in [`State::requests`].
fn index_of(id: u16, offset: usize) -> usize {
    (usize::from(id) + ID_COUNT - 1 - offset) % ID_COUNT
}

fn log_lines(logger: &Logger, text: &[u8]) {
    for line in text.split(|byte| matches!(byte, b'\r' | b'\n')).filter(|line| !line.is_empty()) {
        let line: Vec<u8> =
            line.iter().map(|byte| if byte.is_ascii_control() { b' ' } else { *byte }).collect();
        logger.send(LEVEL_ERR, &line);
    }
}

impl Connection {
    pub(crate) fn new(
        io: Io,
        application: Arc<Application>,
        queries_limits: bool,
        unaccepted: Option<Unaccepted>,
        id_offset: usize,
    ) -> Arc<Self> {
        let mut state = State {
            id_offset,
            io: Some(io),
            is_awaiting_values: queries_limits,
            unaccepted,
            ..State::default()
        };
        if queries_limits {
            let mut names = Vec::new();
            record::put_pair(b"FCGI_MAX_REQS", b"", &mut names);
            record::put_pair(b"FCGI_MPXS_CONNS", b"", &mut names);
            record::write(record::GET_VALUES, 0, &names, &mut state.out);
        }

        let waiters = Arc::<Waiters>::default();
        Arc::new(Self { application, state: Mutex::new(state), waker: Arc::clone(&waiters).into(), waiters })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Makes the next event on the connection wake the task of `cx`. Call this before any I/O, because a pooled
    /// connection may receive its events on another thread.
    pub(crate) fn register(&self, cx: &Context<'_>) {
        let mut waiters = self.waiters.0.lock();
        if !waiters.iter().any(|known| known.will_wake(cx.waker())) {
            waiters.push(cx.waker().clone());
        }
    }

    /// Wakes the waiting requests, if the connection has ever carried more than one.
    pub(crate) fn notify(&self, state: &State) {
        if state.requests.len() > 1 {
            self.waker.wake_by_ref();
        }
    }

    /// Sends as much of the queued records as the socket takes.
    pub(crate) fn flush(&self, state: &mut State) {
        let mut cx = Context::from_waker(&self.waker);
        let mut sent = 0;
        while sent < state.out.len()
            && let Some(io) = &mut state.io
        {
            match io.poll_write(&mut cx, &state.out[sent..]) {
                Poll::Ready(Ok(length @ 1..)) => sent += length,
                // The application may have responded before it stopped reading.
                Poll::Ready(_) => {
                    state.has_write_failed = true;
                    sent = state.out.len();
                }
                Poll::Pending => break,
            }
        }

        if sent > 0 {
            let was_full = state.out.len() >= MAX_BUFFERED;
            state.out.drain(..sent);
            if was_full {
                self.waker.wake_by_ref();
            }
        }
    }

    /// Reads from the socket once, and distributes the records to their requests. Returns whether data or the end of
    /// the input has arrived.
    pub(crate) fn receive(&self, state: &mut State) -> bool {
        let limit = MAX_BUFFERED.max(self.application.max_head);
        let is_full = state.requests.iter().flatten().any(|output| output.unread().len() >= limit);
        if is_full || state.has_read_ended {
            return false;
        }
        let Some(io) = &mut state.io else { return false };

        let has_progressed = READ_BUFFER.with_borrow_mut(|buffer| {
            let Poll::Ready(read) = io.poll_read(&mut Context::from_waker(&self.waker), buffer) else {
                return false;
            };
            let bytes = &buffer[..read.unwrap_or(0)];
            let decoded = state.decoder.feed(bytes, |record| {
                // ID 0 marks a management record, which belongs to no request.
                if record.id == 0 {
                    // An application without `GET_VALUES` replies with `UNKNOWN_TYPE`.
                    state.is_awaiting_values = false;
                    let values: &[u8] =
                        if record.kind == record::GET_VALUES_RESULT { record.content } else { b"" };
                    self.application.set_values(values);
                } else if let Some(slot) = state.requests.get_mut(index_of(record.id, state.id_offset)) {
                    if let Some(output) = slot.as_mut()
                        && !output.has_ended
                    {
                        output.receive(record);
                    }
                    slot.take_if(|output| output.is_abandoned && output.has_ended);
                }
            });
            state.is_malformed = decoded.is_err();
            state.has_read_ended = bytes.is_empty() || state.is_malformed;
            true
        });

        if has_progressed {
            state.unaccepted = None;
            self.notify(state);
        } else if let Some(unaccepted) = &mut state.unaccepted {
            unaccepted.poll(&mut Context::from_waker(&self.waker));
        }
        has_progressed
    }

    /// Abandons the request `id`. Sends `ABORT_REQUEST` if the request `has_begun` and has not ended.
    pub(crate) fn close(self: &Arc<Self>, id: u16, has_begun: bool) {
        let mut state = self.lock();
        state.close(id, has_begun);
        // If no other request shares the connection, it is about to close, which also aborts the request.
        if Arc::strong_count(self) > 1 {
            self.flush(&mut state);
            self.notify(&state);
        }
    }
}

impl State {
    fn is_healthy(&self) -> bool {
        self.io.is_some() && !self.has_write_failed && !self.has_read_ended
    }

    pub(crate) fn has_room(&self, capacity: usize) -> bool {
        self.is_healthy() && self.requests.iter().flatten().count() < capacity
    }

    /// Reserves a request ID.
    pub(crate) fn open(&mut self, logger: Option<Arc<Logger>>) -> u16 {
        let index = self.requests.iter().position(Option::is_none).unwrap_or(self.requests.len());
        if index == self.requests.len() {
            self.requests.push(None);
        }
        self.requests[index] = Some(Output { logger, ..Output::default() });
        ((index + self.id_offset) % ID_COUNT) as u16 + 1
    }

    pub(crate) fn output(&mut self, id: u16) -> Option<&mut Output> {
        self.requests.get_mut(index_of(id, self.id_offset))?.as_mut()
    }

    fn close(&mut self, id: u16, has_begun: bool) {
        let Some(slot) = self.requests.get_mut(index_of(id, self.id_offset)) else { return };
        slot.take_if(|output| output.has_ended || !has_begun);
        if let Some(output) = slot {
            *output = Output { is_abandoned: true, logger: output.logger.take(), ..Output::default() };
            record::write(record::ABORT_REQUEST, id, b"", &mut self.out);
        }
    }

    /// Returns the socket if the request `id` is the only one and nothing more is expected on it.
    pub(crate) fn release(&mut self, id: u16) -> Option<Io> {
        let is_idle = self.is_healthy()
            && self.out.is_empty()
            && !self.is_awaiting_values
            && self.decoder.is_between_records()
            && self.requests.iter().flatten().count() == 1
            && self.output(id)?.has_ended;
        if is_idle { self.io.take() } else { None }
    }
}
