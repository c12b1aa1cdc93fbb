//! The task of one TCP connection, from accept to its log line.

use super::buffer_pool;
use super::flow::Flow;
use super::inspect::Inspected;
use super::relay::{Relay, RelayTimeouts};
use crate::base::peeked::Peeked;
use crate::model::exchange::{Cause, Exchange, Meter, Phase, Session, Times};
use crate::model::filter;
use crate::model::guard::Detour;
use crate::model::plan::Plan;
use crate::model::plan::current::on_plan;
use crate::model::proxy::{Backend, Frontend, InBackend};
use crate::model::server::RequestKey;
use crate::serve::arrival::{Arrival, admit_boxed};
use crate::serve::http::client::{Client, InheritedState};
use crate::serve::trace;
use haproxy_cfg_parser::model::{Mode, OtelEvent as Event};
use lb_wire::net::{Buffer, Deadline, Io};
use lb_wire::sessions::{Entry, KillWatch, Stage};
use lb_wire::thread::{PhaseWatch, watch_phase};
use lb_wire::{clock, process};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

/// State of one TCP session.
pub(super) struct TcpSession {
    pub(super) io: Io,
    pub(super) deadline: Deadline,
    pub(super) plan: Arc<Plan>,
    pub(super) exchange: Exchange,
    pub(super) client: ClientSide,
    /// Guard that counts the session in its backend's current sessions.
    pub(super) in_backend: Option<InBackend>,
    /// Session table entry that lets operators list and kill the session.
    pub(super) entry: Entry,
    /// Registration that wakes the task whenever its thread's lifecycle phase changes (running, paused,
    /// draining or stopped).
    pub(super) phase_watch: PhaseWatch,
    /// Whether the log line has been written.
    pub(super) logged: bool,
    pub(super) meter: Meter,
}

/// State of the client connection before relaying starts.
#[derive(Debug)]
pub(super) struct ClientSide {
    /// Whether the client has closed its sending side.
    pub(super) ended: bool,
    /// Time of the client's last activity.
    pub(super) last_activity: Instant,
}

/// Starts the task of an accepted connection.
pub fn spawn(arrival: Arrival) {
    // Box the argument, because a task reserves space for its arguments for its whole lifetime.
    tokio::spawn(run(Box::new(arrival)));
}

async fn run(arrival: Box<Arrival>) {
    let phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    let Some(arrival) = admit_boxed(arrival).await else { return };
    let Arrival { io, deadline, session: Some(session), plan, frontend, counted, lease_term } =
        Arrival::unbox(arrival)
    else {
        return;
    };

    let generation = plan.generation;
    // Boxed to keep the task small: only connections to a VIP have a lease term.
    let lease_term = lease_term.map(Box::new);
    let mut tcp_session = TcpSession::new(io, deadline, session, plan, frontend, phase_watch);
    let is_upgraded = {
        let serving = pin!(tcp_session.serve());
        on_plan(generation, lease_term.as_deref(), serving).await
    };

    match is_upgraded {
        // Boxed because most sessions are never upgraded to HTTP.
        Some(true) => {
            Box::pin(
                tcp_session
                    .into_client()
                    .serve(lease_term.map(|lease_term| *lease_term), counted.open_streams()),
            )
            .await
        }
        Some(false) => {}
        // The session was cancelled before its end, for example because this node has lost the VIP.
        None => {
            if lease_term.is_some_and(|lease_term| lease_term.is_over()) {
                // Reset the connection so that a truncated stream does not appear complete.
                tcp_session.io.reset_on_close();
            }
        }
    }
    drop(counted);
}

/// Result of content rules and backend selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextStep {
    /// Relay the session to a server.
    Relay,
    /// Upgrade the session to HTTP.
    Http,
    /// The session has ended.
    Finish,
}

impl TcpSession {
    pub(super) fn new(
        io: Io,
        mut deadline: Deadline,
        session: Box<Session>,
        plan: Arc<Plan>,
        frontend: Arc<Frontend>,
        phase_watch: PhaseWatch,
    ) -> Self {
        let times = Times::begin(session.accepted, session.accepted_at);
        let last_activity = session.accepted;
        let size = plan.bufsize;
        let mut exchange = Exchange::new(session, frontend, times);
        exchange.session.requests = 1;
        exchange.number = process::live().next_exchange();
        exchange.peeked = Some(Box::new(Peeked::new(buffer_pool::take(size))));

        let client = ClientSide { ended: false, last_activity };
        let entry = Entry::of(exchange.row(plan.generation), &phase_watch);
        deadline = deadline.with_alarm(&phase_watch);
        deadline.watch(entry.kill_watch());
        Self {
            io,
            deadline,
            plan,
            exchange,
            client,
            in_backend: None,
            entry,
            phase_watch,
            logged: false,
            meter: Meter::default(),
        }
    }

    /// Serves the TCP session. Returns `true` if it must be upgraded to HTTP. The session then continues, so
    /// no log line is written and its filters stay active.
    async fn serve(&mut self) -> bool {
        trace::begin(&mut self.exchange);
        let next_step = self.route().await;
        self.restore_forwarded();
        match next_step {
            NextStep::Relay => self.forward().await,
            NextStep::Http => return true,
            NextStep::Finish => {}
        }
        self.finish();
        false
    }

    /// Converts the session into an HTTP client connection, keeping the data already received.
    fn into_client(self) -> Client {
        let is_routed = self.is_routing_final();
        let Self { io, mut deadline, plan, mut exchange, phase_watch, .. } = self;
        deadline.watch(KillWatch::default());
        exchange.frontend.stats.counters.mine().protocols().http_upgrades.inc();
        let received = exchange.peeked.take().map(|peeked| peeked.request);
        let (session, inherited) = InheritedState::from_upgrade(exchange, is_routed);
        Client::new(io, deadline, session, plan, phase_watch, received).with_inherited_state(inherited)
    }

    /// Returns whether the backend that the TCP session selected also applies to its first HTTP request.
    ///
    /// Otherwise `use_backend` runs again. That is needed if rules or filters may rewrite the request, or if the head
    /// had not arrived yet, because a client could then evade a rule by delaying its request.
    fn is_routing_final(&self) -> bool {
        let frontend = &self.exchange.frontend;
        let has_head = self.exchange.peeked.as_ref().is_some_and(|peeked| peeked.is_http());
        let may_rewrite = !frontend.rules.http_request.is_empty() || self.exchange.filters.is_some();
        !may_rewrite && (has_head || !frontend.reads_http)
    }

    /// Runs the frontend's rules, selects the backend and runs the backend's rules.
    async fn route(&mut self) -> NextStep {
        let frontend = Arc::clone(&self.exchange.frontend);
        self.exchange.start_filters(&frontend.filters);
        let rules = &frontend.rules.tcp_request_content;
        match self.inspect(rules, frontend.inspect_delay, frontend.reads_http).await {
            Inspected::Passed => {}
            Inspected::Http => return self.upgrade_to_http(Cause::Proxy),
            Inspected::Ended => return NextStep::Finish,
        }

        self.exchange.fire(&[Event::SwitchingRulesRequest]);
        let mut backend = frontend.switch(&self.exchange);
        let mut is_refused = false;
        if let (Some(guard), Some(selected)) = (&frontend.route_guard, &mut backend)
            // After an upgrade to HTTP, the exchange applies the guard.
            && selected.mode != Mode::Http
        {
            match guard.detour(&frontend, selected, &mut self.exchange) {
                Detour::None => {}
                Detour::Backend(other) if selected.is_open_to(&frontend) => *selected = other,
                // A session cannot pass the rules of two backends.
                Detour::Backend(_) | Detour::Refused(_) => is_refused = true,
            }
        }
        if self.exchange.take_failure(None) || is_refused {
            self.terminate(Cause::Proxy, Phase::Request);
            return NextStep::Finish;
        }
        let Some(backend) = backend else {
            self.try_read_client();
            self.terminate(Cause::Server, Phase::Connect);
            return NextStep::Finish;
        };
        if backend.mode == Mode::Http {
            // A refused upgrade is counted in the backend here. After an upgrade, the HTTP code counts each request.
            if self.exchange.session.listener.tcp_only {
                self.enter_backend(&backend);
            }
            self.exchange.backend = Some(backend);
            return self.upgrade_to_http(Cause::Resource);
        }

        self.enter_backend(&backend);
        self.exchange.start_backend_filters(backend.id, &backend.filters);
        if self.count_if_client_aborted() {
            return NextStep::Finish;
        }
        let rules = &backend.rules_for(&frontend).tcp_request_content;
        match self.inspect(rules, backend.inspect_delay, backend.reads_http).await {
            Inspected::Ended => NextStep::Finish,
            _ if self.count_if_client_aborted() => NextStep::Finish,
            Inspected::Passed => NextStep::Relay,
            Inspected::Http => NextStep::Http,
        }
    }

    /// Upgrades the session to HTTP. If its `bind` line disallows that, terminates the session with `refusal_cause`.
    fn upgrade_to_http(&mut self, refusal_cause: Cause) -> NextStep {
        if !self.exchange.session.listener.tcp_only {
            return NextStep::Http;
        }
        self.terminate(refusal_cause, Phase::Request);
        NextStep::Finish
    }

    /// Assigns the backend and counts the session there.
    pub(super) fn enter_backend(&mut self, backend: &Arc<Backend>) {
        self.exchange.enter(Arc::clone(backend));
        self.in_backend = Some(InBackend::enter(backend));
        self.entry.in_backend(backend);
        let counters = backend.stats.counters.mine();
        counters.sess_tot.inc();
        counters.sess_rate.add(1, clock::at(self.exchange.times.began));
    }

    /// Returns whether the client's connection failed or timed out during content inspection. If so,
    /// increments the request error and client abort counters.
    pub(super) fn count_if_client_aborted(&mut self) -> bool {
        let cause = self.exchange.termination.cause;
        if !matches!(cause, Cause::Client | Cause::ClientTimeout) {
            return false;
        }
        self.exchange.frontend.stats.counters.mine().ereq.inc();
        self.exchange.session.listener.count(|counters| counters.ereq.inc());
        self.count(|counters| counters.cli_abrt.inc());
        true
    }

    /// Connects to a server of the backend and relays the session.
    async fn forward(&mut self) {
        let Some(backend) = self.exchange.backend.clone() else { return };
        self.exchange.fire(&[
            Event::ProcessServerRulesRequest,
            Event::TcpRdpCookieRequest,
            Event::ProcessStickingRulesRequest,
        ]);
        let mut upstream = match Box::pin(self.connect(&backend)).await {
            Ok(connected) => connected,
            Err(reason) => {
                self.record_connect_failure(reason);
                return;
            }
        };

        self.exchange.fire_server_connected();
        self.log_early();
        // Deliver the trace to any live tap now, because the session may last for hours.
        if !self.exchange.is_rehearsal() {
            trace::end(&mut self.exchange);
        }

        self.entry.enter(Stage::Data);
        let Some(mut relay) = self.new_relay(&backend, &upstream.io) else { return };
        if !backend.rules.tcp_response_content.is_empty()
            || backend.has_store_response()
            || self.exchange.has_checkpoints()
        {
            Box::pin(self.inspect_response(&backend, &mut relay, &mut upstream.io)).await;
        }
        self.exchange.fire(&[Event::ProcessStoreRulesResponse]);
        relay.down.flow.set_filters(self.exchange.filter_stream(filter::Side::Response));

        relay.drops_sockets_at_end = true;
        if self.failover_sources(&backend).is_some() {
            // If this call relays the session to its end, the `run` below returns at once.
            Box::pin(self.start_supervised(&mut relay, &mut upstream)).await;
        }
        relay
            .run(&mut self.io, &mut upstream.io, &mut self.deadline, &mut self.exchange, &mut self.meter)
            .await;
        self.end_relay(&mut relay, &upstream.io);
    }

    #[inline]
    pub(super) fn end_relay(&mut self, relay: &mut Relay, server: &Io) {
        self.exchange.frontend.log.record_server_info(server, &mut self.exchange.server_connection);
        self.record_relay_end(relay);
        if relay.is_upload_truncated {
            server.reset_on_close();
        }
    }

    /// Creates the relay from the data received so far. This is separate from [`Self::forward`], whose future would
    /// otherwise have to hold these local variables.
    #[inline]
    pub(super) fn new_relay(&mut self, backend: &Backend, server: &Io) -> Option<Relay> {
        let peeked = self.exchange.peeked.as_mut()?;
        let request = std::mem::replace(&mut peeked.request, Buffer::none());
        let mut up = Flow::new(self.plan.bufsize, Some(request));
        // A script may have put data into the response buffer already.
        let mut response = None;
        if !peeked.response.is_empty() {
            response = Some(std::mem::replace(&mut peeked.response, Buffer::none()));
        }
        up.ended = self.client.ended;
        up.bytes_read = self.exchange.bytes_in;
        up.set_filters(self.exchange.filter_stream(filter::Side::Request));
        let mut down = Flow::new(self.plan.bufsize, response);

        if self.io.can_splice() && server.can_splice() {
            for options in [&self.exchange.frontend.options, &backend.options] {
                let (splices_request, splices_response, splices_both) = options.splice;
                if splices_request || splices_both {
                    up.enable_splicing(self.plan.pipes);
                }
                if splices_response || splices_both {
                    down.enable_splicing(self.plan.pipes);
                }
            }
        }

        let timeouts = RelayTimeouts::for_session(&self.exchange, backend);
        let mut relay = Relay::new(up, down, timeouts, Instant::now());
        relay.closes_with_client = backend.options.nolinger;
        relay.is_upload_truncated = self.exchange.termination.cause == Cause::Client;
        Some(relay)
    }

    /// Updates the counters and termination state from the finished relay, and records whether the server has served
    /// the session. A server that accepts the connection but then fails or never answers must not count as successful.
    fn record_relay_end(&mut self, relay: &mut Relay) {
        relay.record_end(&mut self.exchange);
        if relay.server_failed {
            self.exchange.revoke_success();
        } else if relay.is_unanswered() {
            self.exchange.count_late_failure();
        } else if let Some(server) = &self.exchange.server
            && let Some(since) = self.exchange.times.connected
        {
            match relay.down.flow.bytes_read {
                0 => server.count_abandoned(RequestKey::of(&self.exchange), since.elapsed()),
                _ => server.count_served(&self.exchange),
            }
        }
    }
}
