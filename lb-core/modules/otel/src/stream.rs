//! Traces one HTTP request or TCP session. At each processing event, runs the `otel-scope` sections that are
//! configured for that event.

use super::span::now;
use super::trace::{EventPoint, Trace};
use super::{Event, Filter, Scope};
use haproxy_cfg_parser::model::OtelSide;
use lb_proxy::base::sample::Sample;
use lb_proxy::builtin::fetch::random::uuid4;
use lb_proxy::model::exchange::{Cause, Exchange};
use lb_proxy::model::filter::{self, FilterEntry, FilterState};
use lb_proxy::model::rule::Kind;
use lb_wire::net::Deadline;
use std::sync::Arc;
use std::task;
use std::time::Instant;

/// A tracing filter as an entry of a proxy's filter chain.
pub(crate) struct Tracer(pub(crate) Arc<Filter>);

/// Returns the tracing filters among a proxy's filters.
pub(crate) fn tracers(filters: &[Arc<FilterEntry>]) -> impl Iterator<Item = &Arc<Filter>> {
    filters.iter().filter_map(|entry| Some(&entry.downcast::<Tracer>()?.0))
}

impl filter::Filter for Tracer {
    /// Starts tracing the request or TCP session, unless `rate-limit` excludes it.
    fn attach(&self, exchange: &mut Exchange) -> Option<Box<dyn FilterState>> {
        let filter = &self.0;
        if !filter.should_trace() {
            return None;
        }

        if let Some(uuid) = filter.uuid {
            exchange.set_var(uuid, Some(Sample::owned(uuid4().into_bytes())));
        }
        let mut state = Tracing {
            trace: Some(Trace::new(filter)),
            fired: 0,
            sees_responses: true,
            last_idle: Instant::now(),
            idle: Deadline::default(),
        };

        // A filter declared in a backend is attached too late to receive the client session start event, so
        // fire that event now.
        if exchange.backend.is_some() {
            state.on_event(Event::ClientSessionStart, exchange);
        }
        Some(Box::new(state))
    }
}

/// State of one tracing filter for one HTTP request or TCP session.
pub(crate) struct Tracing {
    /// The trace in progress. `None` once the request or TCP session has ended.
    trace: Option<Trace>,
    /// Bit set of the events fired so far.
    fired: u32,
    /// False if `filter-sequence response` omits the filter.
    sees_responses: bool,
    /// Time of the last idle timeout event.
    last_idle: Instant,
    idle: Deadline,
}

impl Tracing {
    fn has_fired(&self, event: Event) -> bool {
        self.fired >> event as u32 & 1 == 1
    }

    /// Runs the `otel-scope` sections that an `otel-group` rule names. `kind` is the type of that rule, such
    /// as `http-request`.
    pub(crate) fn run_scopes(&mut self, scopes: &[Scope], kind: Kind, exchange: &mut Exchange) {
        let side = if kind.is_response() { OtelSide::Response } else { OtelSide::Request };
        if let Some(trace) = &mut self.trace {
            trace.run(scopes, EventPoint { side, has_headers: true, at: now() }, exchange);
        }
    }
}

impl FilterState for Tracing {
    fn observes_events(&self) -> bool {
        true
    }

    fn on_omitted(&mut self, side: lb_proxy::model::filter::Side) {
        if side == filter::Side::Response {
            self.sees_responses = false;
        }
    }

    fn on_event(&mut self, event: Event, exchange: &mut Exchange) {
        self.fired |= 1 << event as u32;
        if let Some(trace) = &mut self.trace {
            trace.on_event(
                event,
                EventPoint { side: event.side(), has_headers: event.has_headers(), at: now() },
                exchange,
            );
        }
    }

    /// Polls the `idle-timeout` timer.
    fn poll_idle(&mut self, cx: &mut task::Context<'_>, last_activity: Instant, exchange: &mut Exchange) {
        let Some(interval) = self.trace.as_ref().and_then(|trace| trace.filter.idle) else { return };
        // Loop at most twice: if the timer has fired, the second pass rearms it and registers the waker.
        for _ in 0..2 {
            self.idle.after(self.last_idle.max(last_activity), Some(interval));
            if !self.idle.poll(cx) {
                return;
            }
            self.last_idle = Instant::now();
            self.on_event(Event::IdleTimeout, exchange);
        }
    }

    /// Called when a TCP session switches to HTTP. Discards the session's spans, because each HTTP request
    /// gets its own trace.
    fn survives_upgrade(&mut self) -> bool {
        if let Some(trace) = &mut self.trace {
            trace.discard();
        }
        false
    }

    /// Fires the final events and ends all open spans.
    fn on_end(&mut self, exchange: &mut Exchange) {
        let has_server = self.has_fired(Event::ServerSessionStart);
        let is_complete = has_server
            && !exchange.has_no_request()
            && matches!(exchange.termination.cause, Cause::Normal | Cause::Local);
        // Determine whether the request failed because no server was available. A request that lb denied or
        // answered itself does not count.
        let is_unavailable = !has_server
            && (self.sees_responses || exchange.times.connected.is_none())
            && (self.has_fired(Event::ProcessServerRulesRequest)
                || exchange.backend.is_none() && exchange.status() == 503);

        if is_complete {
            if !self.has_fired(Event::HttpEndRequest) {
                self.on_event(Event::HttpEndRequest, exchange);
            }
            self.on_event(Event::HttpEndResponse, exchange);
        }
        self.on_event(Event::ClientSessionEnd, exchange);
        if is_unavailable {
            self.on_event(Event::ServerUnavailable, exchange);
        }
        if has_server {
            self.on_event(Event::ServerSessionEnd, exchange);
        }
        self.on_event(Event::StreamStop, exchange);

        self.trace = None;
    }
}
