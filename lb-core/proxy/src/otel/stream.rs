//! OpenTelemetry tracing of a request or TCP session: selects the filters that trace it, and runs their
//! `otel-scope` sections as it reaches each processing event.

use super::span::now;
use super::trace::{EventPoint, Trace};
use super::{Event, Filter, Scope};
use crate::exchange::{Cause, Exchange};
use crate::net::Deadline;
use crate::rule::Kind;
use crate::sample::{Sample, uuid4};
use haproxy_cfg_parser::model::OtelSide;
use std::sync::Arc;
use std::task;
use std::time::{Duration, Instant};

/// The OpenTelemetry traces of one request, one for each tracing filter that traces it.
#[derive(Debug)]
pub struct Traces {
    all: Vec<Trace>,
    /// Bit set of the events fired so far.
    fired: u32,
    idle: Option<IdleTimer>,
}

/// Timer for idle timeout events.
#[derive(Debug)]
struct IdleTimer {
    every: Duration,
    last: Instant,
    deadline: Deadline,
}

/// Returns whether `event` is in the bit set `passed`.
fn is_in(passed: u32, event: Event) -> bool {
    passed >> event as u32 & 1 == 1
}

impl Traces {
    fn has(&self, event: Event) -> bool {
        is_in(self.fired, event)
    }
}

impl Exchange {
    /// Starts tracing this exchange with those `filters` whose `rate-limit` admits it.
    pub(crate) fn trace(&mut self, filters: &[Arc<Filter>]) {
        let chosen: Vec<Trace> =
            filters.iter().filter(|filter| filter.should_trace()).map(Trace::new).collect();
        let Some(first) = chosen.first() else { return };
        if let Some(uuid) = first.filter.uuid {
            self.set_var(uuid, Some(Sample::owned(uuid4().into_bytes())));
        }
        let every = chosen.iter().filter_map(|trace| trace.filter.idle).min();
        let traces =
            self.traces.get_or_insert_with(|| Box::new(Traces { all: Vec::new(), fired: 0, idle: None }));
        traces.all.extend(chosen);
        if let (Some(every), None) = (every, &traces.idle) {
            traces.idle = Some(IdleTimer { every, last: Instant::now(), deadline: Deadline::default() });
        }
    }

    /// Fires `events` if this exchange is traced.
    #[inline]
    pub(crate) fn trace_events(&mut self, events: &[Event]) {
        if self.traces.is_some() {
            self.fire_events(events);
        }
    }

    /// Fires the events that precede the frontend's or backend's HTTP request rules.
    #[inline]
    pub(crate) fn trace_http_request(&mut self) {
        if self.traces.is_some() {
            self.fire_events(match self.backend {
                Some(_) => &[Event::BackendHttpRequest],
                None => &[Event::HttpWaitRequest, Event::HttpBodyRequest, Event::FrontendHttpRequest],
            });
        }
    }

    /// Fires the server connection events, once per exchange even if it reconnects.
    #[inline]
    pub(crate) fn trace_server_connected(&mut self) {
        if self.traces.as_ref().is_some_and(|traces| !traces.has(Event::ServerSessionStart)) {
            self.fire_events(&[Event::ServerSessionStart, Event::TcpResponse]);
        }
    }

    #[inline(never)]
    fn fire_events(&mut self, events: &[Event]) {
        let Some(mut traces) = self.traces.take() else { return };
        for event in events {
            traces.fired |= 1 << *event as u32;
            let here = EventPoint { side: event.side(), has_headers: event.has_headers(), at: now() };
            for trace in &mut traces.all {
                trace.on_event(*event, here, self);
            }
        }
        self.traces = Some(traces);
    }

    /// Runs the `otel-scope` sections `scopes` for an `otel-group` rule in the ruleset `kind`, if `filter`
    /// traces this exchange.
    pub(crate) fn run_scopes(&mut self, filter: &Arc<Filter>, scopes: &[Scope], kind: Kind) {
        let Some(mut traces) = self.traces.take() else { return };
        let side = if kind.is_response() { OtelSide::Response } else { OtelSide::Request };
        if let Some(trace) = traces.all.iter_mut().find(|trace| Arc::ptr_eq(&trace.filter, filter)) {
            trace.run(scopes, EventPoint { side, has_headers: true, at: now() }, self);
        }
        self.traces = Some(traces);
    }

    /// Fires the backend selection events and starts the backend's filters.
    #[inline]
    pub(crate) fn trace_backend(&mut self) {
        if self.traces.is_some() || self.backend.as_ref().is_some_and(|backend| !backend.filters.is_empty()) {
            self.enter_traced();
        }
    }

    #[inline(never)]
    fn enter_traced(&mut self) {
        let Some(backend) = self.backend.clone() else { return };
        if backend.id == self.frontend.id {
            return self.trace_events(&[Event::BackendTcpRequest]);
        }
        self.trace_events(&[Event::BackendSet]);
        let before = self.traces.take();
        if !backend.filters.is_empty() {
            self.trace(&backend.filters);
            self.trace_events(&[Event::ClientSessionStart]);
        }
        match (before, &mut self.traces) {
            (Some(mut before), Some(new)) => {
                before.all.append(&mut new.all);
                before.idle = before.idle.take().or(new.idle.take());
                self.traces = Some(before);
            }
            (Some(before), None) => self.traces = Some(before),
            (None, _) => {}
        }
        self.trace_events(&[Event::BackendTcpRequest]);
    }

    /// Fires the final events and ends all open spans.
    #[inline]
    pub(crate) fn end_traces(&mut self) {
        if self.traces.is_some() {
            self.conclude_traces();
        }
    }

    #[inline(never)]
    fn conclude_traces(&mut self) {
        let passed = self.traces.as_ref().map_or(0, |traces| traces.fired);
        let has = |event| is_in(passed, event);
        let is_whole = matches!(self.termination.cause, Cause::Normal | Cause::Local);
        let (answered, is_http) = (has(Event::ServerSessionStart), !self.has_no_request());
        // Determine whether the request failed because no server was available. A request that lb denied or
        // answered itself does not count.
        let unserved = !answered
            && (has(Event::ProcessServerRulesRequest) || self.backend.is_none() && self.status() == 503);
        let last = [
            (Event::HttpEndRequest, answered && is_http && is_whole && !has(Event::HttpEndRequest)),
            (Event::HttpEndResponse, answered && is_http && is_whole),
            (Event::ClientSessionEnd, true),
            (Event::ServerUnavailable, unserved),
            (Event::ServerSessionEnd, answered),
            (Event::StreamStop, true),
        ];
        for (event, happens) in last {
            if happens {
                self.fire_events(&[event]);
            }
        }
        self.traces = None;
    }

    /// Discards the traces of a TCP session that is switching to HTTP. Each HTTP request then gets its own
    /// traces.
    pub(crate) fn discard_traces(&mut self) {
        for trace in self.traces.take().iter_mut().flat_map(|traces| &mut traces.all) {
            trace.discard();
        }
    }

    /// Polls the `idle-timeout` timer of a waiting stream whose last activity was at `last_activity`.
    #[inline]
    pub(crate) fn poll_trace_idle(&mut self, cx: &mut task::Context<'_>, last_activity: Instant) {
        if self.traces.as_ref().is_some_and(|traces| traces.idle.is_some()) {
            self.poll_idle_timer(cx, last_activity);
        }
    }

    #[inline(never)]
    fn poll_idle_timer(&mut self, cx: &mut task::Context<'_>, last_activity: Instant) {
        // Loop at most twice: if the idle timer has fired, the second pass rearms it and registers the
        // waker for the next deadline.
        for _ in 0..2 {
            let Some(idle) = self.traces.as_mut().and_then(|traces| traces.idle.as_mut()) else { return };
            idle.deadline.after(idle.last.max(last_activity), Some(idle.every));
            if !idle.deadline.poll(cx) {
                return;
            }
            idle.last = Instant::now();
            self.fire_events(&[Event::IdleTimeout]);
        }
    }
}
