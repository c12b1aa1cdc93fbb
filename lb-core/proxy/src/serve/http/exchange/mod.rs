//! The exchange loop: one request and its response, from the first byte to the log line.
//!
//! Every exchange takes the same three steps, whatever the client's protocol:
//!
//! 1. `request` receives the head and runs the request rules, which select a target.
//! 2. `origin` obtains a response head and a body source from that target.
//! 3. `response` runs the response rules and sends the message.
//!
//! The `stage` module calls the filters between the rulesets, `wait` suspends rules, and `arrived` gives rules access
//! to the body bytes received so far. The loop has no code for any particular filter.
//!
//! All of these steps are methods of [`Run`], which joins the [`Exchange`] that rules see with the client's connection
//! and the buffers. A step returns a [`Stop`] to skip the remaining ones.

mod arrived;
mod buffering;
mod capture;
mod departure;
mod document;
mod finish;
mod origin;
mod request;
mod response;
mod stage;
mod wait;

use super::client::{Client, Received};
use super::work::Work;
use crate::base::http::message::Message;
use crate::model::exchange::{Cause, Exchange, Meter, Parts, Phase, Session, Times};
use crate::model::filter::Checkpoint;
use crate::model::proxy::{Frontend, InBackend, Listener};
use crate::model::server::Server;
use crate::serve::ending::Ending;
use crate::serve::trace;
use crate::upstream::connection::Upstream;
use crate::upstream::persistence::Found;
use haproxy_cfg_parser::model::KeepAlive;
use lb_wire::http::h1::{Body, Connection};
use lb_wire::http::message::Method;
use lb_wire::lease::ListenLease;
use lb_wire::sessions::{self, Entry, KillWatch};
use lb_wire::{clock, process, thread};
use origin::Source;
use request::Target;
use response::Tunnel;
use std::pin::Pin;
use std::sync::Arc;

/// Reason why an idle connection was woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wake {
    /// Data, EOF or an error is available.
    Readable,
    /// The idle timeout expired.
    TimedOut,
    /// The connection must close, for example because the process is stopping.
    Stopping,
}

/// Next step for the client connection after an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum After {
    /// Wait for the next request.
    KeepAlive,
    /// Close the connection.
    Close,
    /// Switch to HTTP/2, whose preface was received.
    Multiplexed,
}

/// Reason why an exchange skips its remaining steps.
enum Stop {
    /// The client gets this local reply, such as an error page.
    Reply(Arc<Message>),
    /// The exchange has ended without a response, and its connection must close.
    Closed,
}

/// State of one HTTP request and response in progress, with its client connection and buffers.
struct Run<'a> {
    client: &'a mut Client,
    /// The buffers: `client` and `server` hold the bytes read from each side, and `out` holds a head to be sent.
    work: &'a mut Work,
    exchange: Exchange,
    /// The exchange's frontend. A step can hold this reference while it changes the exchange, and so need not write to
    /// the reference count, which all threads share.
    frontend: &'a Frontend,
    /// Connection options from the request head.
    connection: Connection,
    /// Method as sent by the client. Determines whether the response has a body, even if rules
    /// rewrite the request.
    original_method: Method,
    /// Whether the log line has been written.
    logged: bool,
    /// Whether to close the client connection after this exchange.
    close: bool,
    /// Rules to skip because they have already run, for example before an upgrade from TCP to HTTP.
    skipped: Skipped,
    /// Whether to close the server connection after this exchange.
    server_closes: bool,
    /// Whether the server connection has connection-level authentication, and so is private to this
    /// client.
    has_connection_auth: bool,
    /// Whether a `close` action has shut down the server connection. A truncated body is then no server error.
    has_cut_off_server: bool,
    /// Key that a later request must match to reuse the server connection from the idle pool. `None` if any
    /// request may reuse it.
    reuse_key: Option<Box<[u8]>>,
    /// Whether the client has closed its sending side.
    client_half_closed: bool,
    /// Whether the `departure` module has classified that close.
    is_close_recorded: bool,
    /// Whether a close withdraws the request until it has been sent, because it has waited for the end of an outage.
    withdraws_on_close: bool,
    /// Whether the client has reset its connection or cancelled its stream. A socket reports that only once.
    client_failed: bool,
    /// Number of headers that the response had before the rules ran.
    original_header_count: u16,
    /// Progress of reading the request body.
    body: RequestBody,
    /// The filters that process the request body. `None` if no filter does.
    upload: Option<Box<request::FilteredUpload>>,
    /// Result of the persistence cookie lookup.
    persistence: Option<Persistence>,
    /// Guard that counts the exchange in its backend's current sessions.
    in_backend: Option<InBackend>,
    /// Entry in the thread's session table, through which the runtime API can list and kill this request.
    /// Set once the request head has been received completely.
    entry: Option<Entry>,
    meter: Meter,
    /// The server connection, once it has switched protocols. The exchange then continues as a [`Tunnel`].
    switched: Option<Box<Upstream>>,
}

/// The rules that a request skips, because it inherits their results from an earlier run.
pub(super) enum Skipped {
    Nothing,
    /// The frontend's content rules, which ran in the TCP session before the upgrade to HTTP.
    ContentRules,
    /// The frontend's content rules and its `use_backend` rules, which may depend on the raw bytes of the TCP session.
    Switching,
    /// This request is a background copy, so it skips the rules that already ran for the original.
    Fork(Box<request::Resumption>),
}

/// Progress of reading a request body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestBody {
    /// No byte has been taken from the client's buffer.
    Unread,
    /// The client disconnected while the body was being buffered.
    Aborted,
    /// Only part of the body was forwarded. The start of the next request cannot be found, so the connection
    /// must close.
    Partial,
    /// lb responds to the request itself, so the rest of the body must be read and discarded.
    MustDrain(Body),
    /// The whole body has been taken from the client's buffer.
    Read,
}

/// Result of the request's persistence cookie lookup, kept for the response.
struct Persistence {
    found: Found,
    /// Server selected by a persistence cookie or by a rule, bypassing load balancing.
    direct: Option<Arc<Server>>,
}

/// The future that serves an active HTTP/1 connection.
pub(super) type Serving<'a> = Pin<Box<dyn Future<Output = Served<'a>> + Send + 'a>>;

/// Number of bytes that TCP sends without waiting for an acknowledgement (RFC 6928).
const INITIAL_WINDOW: u64 = 14_600;

/// Result of a [`Serving`] future.
pub(super) enum Served<'a> {
    Done(After),
    /// The connection has become a tunnel, which this smaller future serves.
    Continued(Serving<'a>),
}

/// Result of an exchange's request and response.
enum ExchangeOutcome {
    Done(After),
    Upgraded(Box<Tunnel>),
}

/// Serves requests until the connection is idle or ends.
pub(super) async fn serve<'a>(client: &'a mut Client, work: &'a mut Work, mut wake: Wake) -> Served<'a> {
    if wake == Wake::Stopping {
        return Served::Done(After::Close);
    }
    loop {
        match run_exchange(client, work, wake).await {
            // A pipelined request is already in the buffer.
            ExchangeOutcome::Done(After::KeepAlive) if !work.client.is_empty() => wake = Wake::Readable,
            ExchangeOutcome::Done(after) => return Served::Done(after),
            ExchangeOutcome::Upgraded(tunnel) => {
                return Served::Continued(Box::pin(async move {
                    tunnel.relay(client, work).await;
                    Served::Done(After::Close)
                }));
            }
        }
    }
}

/// Serves the single request of an HTTP/2 stream.
pub(super) async fn serve_stream(client: &mut Client, work: &mut Work) {
    let ExchangeOutcome::Upgraded(tunnel) = run_exchange(client, work, Wake::Readable).await else { return };
    tunnel.relay(client, work).await;
}

async fn run_exchange(client: &mut Client, work: &mut Work, wake: Wake) -> ExchangeOutcome {
    let Some(mut session) = client.session.take() else { return ExchangeOutcome::Done(After::Close) };
    session.requests += 1;

    let now = clock::now();
    let mut times = Times::begin(now, session.accepted_at);
    // The timers of a first request start when the connection was accepted, and later ones when it became idle.
    if client.idle_since == session.accepted || session.requests == 1 {
        times.began = session.accepted;
        times.idle = now.saturating_duration_since(session.ready_at());
    } else {
        times.began = client.idle_since;
        times.idle = now.saturating_duration_since(client.idle_since);
        times.began_at = clock::wall_time(client.idle_since);
    }

    let Some(frontend) = Listener::serving(&mut session.listener) else {
        return ExchangeOutcome::Done(After::Close);
    };
    let mut run = Run::begin(client, work, session, &frontend, times);
    if let Some(inherited) =
        run.client.received.take().and_then(|received| Received::into_inherited_state(*received))
    {
        run.skipped = inherited.apply_to(&mut run.exchange);
    }
    let after = run.run(wake).await;
    if let Some(upstream) = run.switched.take() {
        return ExchangeOutcome::Upgraded(Tunnel::new(run, upstream));
    }

    // Notify the filters that the exchange has ended. `finish` normally does so, but some exit paths skip it.
    run.exchange.end_filters();
    if run.holds_long_document() {
        run.end_document();
    }
    if run.exchange.inspection.large_response.is_some() {
        run.end_large_response();
    }
    // The end of a larger response may still be in the socket's send buffer.
    if run.close && run.exchange.bytes_out > INITIAL_WINDOW {
        Box::pin(run.finish_delivery()).await;
    }
    // Extract the request, response and variables, so that the next request can reuse their allocations. This
    // is done inline, because moving the large `Run` into a function would cost more than clearing them.
    let Run { client, work, exchange, close, .. } = run;
    let Exchange {
        session,
        frontend: exchange_frontend,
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
    client.deadline.watch(KillWatch::default());
    client.session = Some(session);
    client.start_keep_alive(&frontend);
    // Release both references together, so that the cache line of their count moves only once.
    drop(exchange_frontend);
    drop(frontend);
    ExchangeOutcome::Done(if close { After::Close } else { after })
}

impl<'a> Run<'a> {
    /// Creates a new exchange from the thread's pooled allocations.
    #[inline(always)]
    fn begin(
        client: &'a mut Client,
        work: &'a mut Work,
        session: Box<Session>,
        frontend: &'a Arc<Frontend>,
        times: Times,
    ) -> Self {
        let parts = work.parts.take().unwrap_or_default();
        let mut exchange = Exchange::with_parts(session, Arc::clone(frontend), times, parts);
        exchange.number = process::live().next_exchange();
        Self::new(client, work, frontend, exchange)
    }

    #[inline(always)]
    fn new(client: &'a mut Client, work: &'a mut Work, frontend: &'a Frontend, exchange: Exchange) -> Self {
        Self {
            client,
            work,
            exchange,
            frontend,
            connection: Connection::default(),
            original_method: Method::default(),
            close: false,
            logged: false,
            skipped: Skipped::Nothing,
            server_closes: false,
            has_connection_auth: false,
            has_cut_off_server: false,
            reuse_key: None,
            client_half_closed: false,
            is_close_recorded: false,
            withdraws_on_close: false,
            client_failed: false,
            original_header_count: 0,
            body: RequestBody::Unread,
            upload: None,
            persistence: None,
            in_backend: None,
            entry: None,
            meter: Meter::default(),
            switched: None,
        }
    }
}

impl Run<'_> {
    /// Runs the exchange from the request head to the end of the response.
    async fn run(&mut self, wake: Wake) -> After {
        if !self.receive(wake).await {
            return After::Close;
        }

        let entry = Entry::of(self.exchange.row(self.client.plan.generation), &self.client.phase_watch);
        self.client.deadline.watch(entry.kill_watch());
        if self.exchange.frontend.log.logger.is_some() {
            entry.set_request_line(self.exchange.request.original_line());
        }
        self.entry = Some(entry);
        trace::begin(&mut self.exchange);

        // `Err` is not a failure here: it holds any target other than a backend, such as a service or a redirect.
        let mut target = match self.route().await {
            Ok(backend) => Target::Backend(backend),
            Err(target) => target,
        };
        if self.exchange.has_checkpoints() && !matches!(target, Target::Stop(_)) {
            // A filter may replace the target.
            target = Box::pin(self.request_checkpoint(Checkpoint::RequestHead)).await.err().unwrap_or(target);
        }

        // The target stores the response body's source here. `origin` is the kind of sender, which selects the rules.
        let mut source = Source::default();
        let origin = match target {
            Target::Backend(backend) => self.forward(backend, &mut source).await,
            Target::Service(choice) => self.open_service(&choice, &mut source).await,
            Target::Filter(response) => Ok(self.open_filter_response(response, &mut source)),
            Target::Stored(response) => {
                self.exchange.backend = None;
                Ok(self.open_filter_response(response, &mut source))
            }
            Target::Stop(stop) => Err(stop),
        };

        let processed = match origin {
            Ok(origin) => self.process_head(origin, &mut source).await,
            Err(stop) => Err(stop),
        };
        match (processed, &mut source) {
            (Ok(filters), Source::Server(_)) => self.send_forwarded(&mut source, filters).await,
            (Ok(filters), Source::Local(local)) => self.send_local(local, filters).await,
            (Err(Stop::Reply(message)), _) => {
                self.discard_response(&mut source);
                self.send_reply(&message).await
            }
            (Err(Stop::Closed), _) => After::Close,
        }
    }

    /// Updates the processing stage that `show sess` reports for this exchange.
    #[inline]
    fn set_stage(&self, stage: sessions::Stage) {
        if let Some(entry) = &self.entry {
            entry.enter(stage);
        }
    }

    /// Returns whether the exchange was killed from outside its task, for example by `shutdown session`.
    fn was_killed(&self) -> bool {
        self.client.deadline.was_killed()
    }

    /// Sets the termination state unless it is already set.
    fn terminate(&mut self, cause: Cause, phase: Phase) {
        Ending::new(cause, phase).terminate(&mut self.exchange);
    }

    /// Returns whether responses must close their connection, because the process is draining or
    /// the VIP is being handed over. Checked again when the response head is written, since either
    /// can start while a request waits.
    fn is_draining(&self) -> bool {
        let session = &self.exchange.session;
        thread::must_close(session.number)
            || session.listener.lease_for(session.ends.1).is_some_and(ListenLease::is_draining)
    }

    /// Decides whether the client connection stays open after this exchange.
    fn decide_keep_alive(&mut self) {
        self.close |= self.connection.close
            || self.frontend.options.keep_alive == KeepAlive::Close
            || self.is_draining()
            || self.exchange.session.listener.is_closing();
    }
}
