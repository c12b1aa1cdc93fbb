//! The exchange loop: one request and its response, from the first byte to the log line.
//!
//! `receive` reads the request head, `route` runs the rules up to the backend, `forward` talks to a server,
//! `answer` sends what lb says itself, `service` what it says in pieces, `finish` counts and logs.

mod answer;
mod awaited;
mod buffering;
mod capture;
mod compression;
mod finish;
mod forward;
mod receive;
mod respond;
mod route;
mod service;
mod transfer;
mod tunnel;

use super::client::{Client, Received};
use super::h1::{Connection, ConnectionHeader};
use super::message::{Method, Version};
use super::work::{Parts, Work};
use crate::clock;
use crate::exchange::{Cause, Exchange, Meter, Phase as Stage, Session, Times};
use crate::permit::Permit;
use crate::process;
use crate::proxy::{Algorithm, Frontend, InBackend, Listener};
use crate::roll::{self, Entry, Mark};
use crate::rule::Room;
use crate::server::Server;
use crate::server::persistence::Found;
use crate::thread::{Phase, phase};
use haproxy_cfg_parser::model::KeepAlive;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime};

/// Why an idle connection has work to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wake {
    /// Bytes, an end or an error.
    Readable,
    /// The idle time is over.
    TimedOut,
    /// The engine is stopping.
    Stopping,
}

/// What becomes of the client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum After {
    /// The connection waits for the next request.
    KeepAlive,
    /// The connection ends.
    Close,
    /// The connection has turned out to carry HTTP/2.
    Multiplexed,
}

/// A running exchange with all that it uses.
struct Run<'a> {
    client: &'a mut Client,
    work: &'a mut Work,
    exchange: Exchange,
    /// What the request said about its connection.
    connection: Connection,
    /// The method as the client sent it: it decides which answers have a body, whatever rules have made of the request.
    asked: Method,
    /// The log line is written.
    logged: bool,
    /// The client's connection ends after this exchange.
    close: bool,
    /// The frontend's content rules have run, on the TCP session that the connection was.
    is_judged: bool,
    /// The server's connection ends after this exchange: it was told so.
    server_closes: bool,
    /// The server knows who is on its connection, which is for this client alone.
    bound: bool,
    /// The name by which requests find the server's connection; none: it suits all.
    name: Option<Box<[u8]>>,
    /// The client has ended its side.
    client_ended: bool,
    /// All of the request's body has been read.
    body_read: bool,
    /// The request's body is still to come, and to be passed over, behind an answer of lb's own.
    owes_body: bool,
    /// The client went away while its body was waited for.
    gave_up: bool,
    /// How the client wants its answer compressed, if at all.
    compression: Option<Algorithm>,
    /// What the persistence cookie said.
    persistence: Option<Persistence>,
    /// Counts the exchange among its backend's sessions.
    in_backend: Option<InBackend>,
    /// Lets operators see and end it, from its whole head on.
    entry: Option<Entry>,
    meter: Meter,
}

/// What the persistence cookie of a request said, kept for the response.
struct Persistence {
    found: Found,
    /// The server that cookie or rule asked for.
    direct: Option<Arc<Server>>,
}

/// Serves requests until the connection is idle or ends.
pub(super) async fn serve(client: &mut Client, work: &mut Work, mut wake: Wake) -> After {
    if wake == Wake::Stopping {
        return After::Close;
    }
    loop {
        match exchange(client, work, wake).await {
            After::KeepAlive if !work.client.is_empty() => wake = Wake::Readable,
            after => return after,
        }
    }
}

/// Serves the one request of a stream.
pub(super) async fn serve_stream(client: &mut Client, work: &mut Work) {
    exchange(client, work, Wake::Readable).await;
}

async fn exchange(client: &mut Client, work: &mut Work, wake: Wake) -> After {
    let Some(mut session) = client.session.take() else { return After::Close };
    let Some(frontend) = Listener::serving(&mut session.listener) else { return After::Close };
    session.requests += 1;
    let now = clock::now();
    let mut times = Times::begin(now, session.accepted_at);
    if session.requests == 1 {
        times.began = session.accepted;
    } else {
        times.began = client.idle_since;
        times.idle = now.saturating_duration_since(client.idle_since);
        times.began_at = SystemTime::now() - times.idle;
    }
    let mut run = Run::begin(client, work, session, frontend, times);
    if let Some(prelude) = run.client.received.take().and_then(|received| Received::into_prelude(*received)) {
        run.is_judged = true;
        prelude.precede(&mut run.exchange);
    }
    let after = run.go(wake).await;
    // Some ends are not counted.
    run.exchange.end_traces();
    // Taken apart where it stands: to move it would cost more than all that is done here.
    let Run { client, work, exchange, close, .. } = run;
    let Exchange {
        session,
        frontend,
        mut request,
        mut response,
        mut request_body,
        mut response_body,
        mut vars,
        ..
    } = exchange;
    request.clear();
    response.clear();
    request_body.clear();
    response_body.clear();
    vars.clear();
    work.parts = Some(Parts { request, response, request_body, response_body, vars });
    client.deadline.watch(Mark::default());
    client.session = Some(session);
    client.rest(&frontend);
    if close { After::Close } else { after }
}

impl<'a> Run<'a> {
    /// An exchange of which nothing has been read, with memory that the thread lends.
    #[inline(always)]
    fn begin(
        client: &'a mut Client,
        work: &'a mut Work,
        session: Box<Session>,
        frontend: Arc<Frontend>,
        times: Times,
    ) -> Self {
        let parts = work.parts.take().unwrap_or_default();
        let Parts { request, response, request_body, response_body, vars } = parts;
        let exchange = Exchange {
            session,
            request,
            response,
            request_body,
            response_body,
            frontend,
            backend: None,
            server: None,
            service: None,
            vars,
            tracked: Default::default(),
            caching: None,
            traces: None,
            sticky: Vec::new(),
            request_captures: Vec::new(),
            response_captures: Vec::new(),
            request_cookie: None,
            response_cookie: None,
            times,
            termination: Default::default(),
            bytes_in: 0,
            bytes_out: 0,
            retries: 0,
            redispatched: false,
            backend_queue: 0,
            server_queue: 0,
            log_level: None,
            retry_forbidden: false,
            limits: Default::default(),
            server_ends: (None, None),
            server_connection: Default::default(),
            unique_id: Default::default(),
            priority: Default::default(),
            lookup: None,
            src_override: None,
            dst_override: None,
            peeked: None,
            severed: None,
            request_room: Room::default(),
            response_room: Room::default(),
            lenient: false,
            last_rule: None,
            marking: Default::default(),
            server_marking: Default::default(),
            number: process::live().next_exchange(),
            stand_in: Default::default(),
        };
        Self {
            client,
            work,
            exchange,
            connection: Connection::default(),
            asked: Method::default(),
            close: false,
            logged: false,
            is_judged: false,
            server_closes: false,
            bound: false,
            name: None,
            client_ended: false,
            body_read: false,
            owes_body: false,
            gave_up: false,
            compression: None,
            persistence: None,
            in_backend: None,
            entry: None,
            meter: Meter::default(),
        }
    }
}

impl Run<'_> {
    /// The whole exchange.
    async fn go(&mut self, wake: Wake) -> After {
        if !self.receive(wake).await {
            return After::Close;
        }
        let entry = Entry::of(self.exchange.row(self.client.plan.generation), &self.client.woken);
        self.client.deadline.watch(entry.mark());
        self.entry = Some(entry);
        let backend = match self.route().await {
            route::Route::Backend(backend) => backend,
            route::Route::Done(after) => return after,
        };
        self.forward(backend).await
    }

    fn frontend(&self) -> &Arc<Frontend> {
        &self.exchange.frontend
    }

    /// Operators see that it goes on with something else.
    #[inline]
    fn enter(&self, stage: roll::Stage) {
        if let Some(entry) = &self.entry {
            entry.enter(stage);
        }
    }

    /// The exchange was ended from outside.
    fn was_cut(&self) -> bool {
        self.client.deadline.was_cut()
    }

    /// Ends the connection, and the exchange without an answer: it was ended from outside.
    fn killed(&mut self) -> After {
        self.terminate(Cause::Killed, Stage::Done);
        self.exchange.response.clear();
        self.exchange.bytes_out = 0;
        self.close = true;
        self.finish();
        After::Close
    }

    /// Waits so long; an error: it was ended from outside meanwhile, and all is said.
    async fn pause(&mut self, time: Duration) -> Result<(), After> {
        let deadline = &mut self.client.deadline;
        deadline.after(clock::now(), Some(time));
        poll_fn(
            |cx| if deadline.at().is_none() || deadline.poll(cx) { Poll::Ready(()) } else { Poll::Pending },
        )
        .await;
        if self.was_cut() { Err(self.killed()) } else { Ok(()) }
    }

    /// Sets how the exchange ended, unless that is known already.
    fn terminate(&mut self, cause: Cause, stage: Stage) {
        let cause = if cause == Cause::Server { self.exchange.by_server() } else { cause };
        let termination = &mut self.exchange.termination;
        if termination.cause == Cause::Normal {
            termination.cause = cause;
            termination.phase = stage;
        }
    }

    /// Answers end their connection: the process drains, or the address that the client reached moves to another node. Asked again when
    /// the answer's head is written: that may begin while a request waits.
    fn is_leaving(&self) -> bool {
        let session = &self.exchange.session;
        phase() >= Phase::Draining || session.listener.permit_for(session.ends.1).is_some_and(Permit::parts)
    }

    /// Decides whether the client's connection may go on after this exchange.
    fn settle_keep_alive(&mut self) {
        self.close |= self.connection.close
            || self.frontend().options.keep_alive == KeepAlive::Close
            || self.is_leaving()
            || self.exchange.session.listener.is_closing();
    }

    /// What the answer's head says about the client's connection, by the versions of both.
    fn client_header(&self) -> ConnectionHeader {
        if self.exchange.response.headers.upgrades() {
            return ConnectionHeader::None;
        }
        let old_client = self.exchange.request.version == Version::Http10;
        match (self.exchange.response.version, self.close) {
            (Version::Http10, true) => ConnectionHeader::None,
            (Version::Http10, false) => ConnectionHeader::KeepAlive,
            (Version::Http11 | Version::Http2, true) => ConnectionHeader::Close,
            (Version::Http11 | Version::Http2, false) if old_client => ConnectionHeader::KeepAlive,
            (Version::Http11 | Version::Http2, false) => ConnectionHeader::None,
        }
    }
}
