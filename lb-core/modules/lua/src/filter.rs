//! The filters that scripts register (`filter lua.NAME`).
//!
//! This module maps lb's filter hooks to the callbacks of HAProxy's Lua API. For each direction, they run in this
//! order: `start_analyze`, `http_headers`, `http_payload` (or `tcp_payload`), `http_end` and `end_analyze`.
//!
//! A payload callback returns the number of bytes to forward. The rest is *held*, and offered again with the next data.
//! `exchange.peeked` is the buffer of a TCP session, so its presence distinguishes TCP from HTTP.

use crate::failure::Failure;
use crate::rule::{DEFAULT_WAKE_TIME, code, internal_error, session_timeout};
use crate::run::{self, Call, Effects, Inputs, Payload, Run};
use crate::value::Datum;
use crate::vm::Callback;
use lb_proxy::base::sample::Place;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::{Access, Boundary, Checkpoint, Chunk, Filter, FilterState, Flow, Side};
use lb_proxy::model::log::LEVEL_ERR;
use lb_proxy::model::module::FilterLine;
use lb_proxy::model::plan::Context;
use lb_proxy::model::rule::{Verdict, Wait};
use lb_wire::http::HeaderId;
use lb_wire::http::message::Framing;
use mlua::{Function, Value};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use tokio::time::Sleep;

/// The return codes `filter.WAIT` and `filter.ERROR` of the Lua API.
const WAIT: i64 = 0;
const ERROR: i64 = -1;

/// Maximum amount of payload that a script may hold back, in buffers.
pub(crate) const MAX_HELD_BUFFERS: usize = 16;

struct LuaFilter(Arc<Definition>);

struct Definition {
    /// Creates an instance, which is a function that takes the name of a callback.
    constructor: Callback,
    call: Call,
}

pub(crate) fn build(line: &FilterLine<'_>, context: &mut Context<'_>) -> Option<Box<dyn Filter>> {
    let (name, args) = line.args.split_first()?;
    let name = name.display();
    let constructor = match Callback::bind(context, "filter", name, "", args) {
        Ok(constructor) => constructor,
        Err(reason) => {
            context.error(line.place, format!("'filter' : {reason}."));
            return None;
        }
    };
    let call = Call::new(context, Place::HttpRequestBackend, false, session_timeout(context));
    Some(Box::new(LuaFilter(Arc::new(Definition { constructor, call }))))
}

impl Definition {
    /// Logs a failure, and records it for the status.
    fn report(&self, reason: &Failure, exchange: &Exchange) {
        self.constructor.results.record_failure(reason);
        let text = format!("Lua filter '{}': {reason}.", self.constructor.name.trim_start_matches("lua."));
        self.constructor.scripts.shared.log(LEVEL_ERR, text.as_bytes(), Some(exchange));
    }
}

impl Filter for LuaFilter {
    fn attach(&self, exchange: &mut Exchange) -> Option<Box<dyn FilterState>> {
        let run = self.0.constructor.start(Vec::new(), self.0.call);
        let results = run.and_then(|mut run| run.finish(Inputs::writing(exchange)));
        let instance = match results.map(|mut results| results.pop_front()) {
            Ok(Some(Value::Function(instance))) => Some(instance),
            Ok(_) => {
                self.0.constructor.results.record_success();
                return None;
            }
            Err(reason) => {
                self.0.report(&reason, exchange);
                None
            }
        };
        let has_failed = instance.is_none();
        Some(Box::new(State {
            definition: Arc::clone(&self.0),
            instance,
            has_failed,
            sides: Default::default(),
        }))
    }
}

/// The filter's state for one request or TCP session.
struct State {
    /// `None` if the constructor failed, which fails the exchange.
    instance: Option<Function>,
    definition: Arc<Definition>,
    /// Whether any callback has failed. Only a whole exchange counts as a success, because the many calls for a body
    /// would otherwise outweigh a callback that always fails.
    has_failed: bool,
    /// Indexed by [`Side`].
    sides: [Direction; 2],
}

/// The progress of the request or the response.
#[derive(Default)]
struct Direction {
    /// Whether `start_analyze` has run without requesting a wait.
    has_started: bool,
    /// Whether the script has registered for the payload.
    wants_data: bool,
    /// Whether the script has changed the message's length in `http_headers`.
    changes_length: bool,
    /// The number of bytes still to forward, if the length must stay the same.
    remaining: Option<u64>,
    payload: Payload,
    /// The delay that the script requested with `wake_time` when it held payload back.
    pause: Option<Pin<Box<Sleep>>>,
}

fn framing_headers(side: Side, exchange: &Exchange) -> [Option<Vec<u8>>; 2] {
    let headers = if side == Side::Request { &exchange.request.headers } else { &exchange.response.headers };
    [HeaderId::ContentLength, HeaderId::TransferEncoding].map(|id| headers.last_of(id).map(<[u8]>::to_vec))
}

impl State {
    /// Calls one of the script's callbacks. Returns the number that it returned, and its effects.
    fn call(&mut self, callback: &str, side: Side, exchange: &mut Exchange) -> (Option<i64>, Effects) {
        let Some(instance) = self.instance.clone() else { return (Some(ERROR), Effects::default()) };
        let definition = &self.definition;
        let direction = &mut self.sides[side as usize];
        let place = match (side, exchange.peeked.is_some()) {
            (Side::Request, true) => Place::TcpRequest,
            (Side::Request, false) => Place::HttpRequestBackend,
            (Side::Response, true) => Place::TcpResponse,
            (Side::Response, false) => Place::HttpResponse,
        };

        let args = vec![callback.into(), Datum::Bool(side == Side::Response)];
        let run = Run::new(
            &definition.constructor.for_current_thread().0,
            instance,
            args,
            Call { place, ..definition.call },
            definition.constructor.label,
        );
        let payload =
            (callback != "start_analyze" && callback != "end_analyze").then_some(&mut direction.payload);
        let inputs = Inputs { exchange: run::Access::Write(exchange), io: None, payload };
        let outcome = run.and_then(|mut run| {
            let results = run.finish(inputs)?;
            Ok((results, std::mem::take(&mut run.effects)))
        });

        match outcome {
            Ok((results, effects)) => {
                // The first result tells whether the script wants the payload.
                direction.wants_data =
                    results.front().and_then(Value::as_boolean).unwrap_or(direction.wants_data);
                (code(&results), effects)
            }
            Err(reason) => {
                definition.report(&reason, exchange);
                self.has_failed = true;
                (Some(ERROR), Effects::default())
            }
        }
    }

    /// Calls a callback that may stop or delay the exchange.
    fn call_for_verdict(&mut self, callback: &str, side: Side, exchange: &mut Exchange) -> Verdict {
        let kind = if side == Side::Request {
            lb_proxy::model::rule::Kind::HttpRequest
        } else {
            lb_proxy::model::rule::Kind::HttpResponse
        };
        match self.call(callback, side, exchange) {
            (_, Effects { verdict: Some(verdict), .. }) => verdict,
            (Some(WAIT), effects) => Verdict::Wait(Wait::Pause(
                effects.wake_after.filter(|time| !time.is_zero()).unwrap_or(DEFAULT_WAKE_TIME),
            )),
            (Some(..=ERROR), _) => internal_error(kind, exchange),
            _ => Verdict::Continue,
        }
    }

    fn call_start_analyze(&mut self, side: Side, exchange: &mut Exchange) -> Verdict {
        exchange.track_bodies();
        let verdict = if self.sides[side as usize].has_started {
            Verdict::Continue
        } else {
            self.call_for_verdict("start_analyze", side, exchange)
        };
        self.sides[side as usize].has_started = !matches!(verdict, Verdict::Wait(_));
        verdict
    }

    /// Calls `http_headers`. For a message without a body, also calls `http_end`, since no data will trigger it.
    fn call_http_headers(&mut self, side: Side, exchange: &mut Exchange) -> Verdict {
        let framing =
            if side == Side::Request { exchange.request.framing } else { exchange.response.framing };
        let before = framing_headers(side, exchange);
        self.sides[side as usize].payload.has_ended = framing == Framing::None || exchange.has_whole_body();
        let verdict = self.call_for_verdict("http_headers", side, exchange);
        let direction = &mut self.sides[side as usize];
        direction.changes_length |= framing_headers(side, exchange) != before;
        match verdict {
            Verdict::Continue if direction.wants_data && framing == Framing::None => {
                self.call_for_verdict("http_end", side, exchange)
            }
            verdict => verdict,
        }
    }

    /// Offers the held payload to the script until it forwards no more. Returns `false` if the script aborts.
    fn offer_payload(&mut self, side: Side, exchange: &mut Exchange) -> bool {
        let is_tunnel = exchange.peeked.is_some() || exchange.response.status == 101;
        let callback = if is_tunnel { "tcp_payload" } else { "http_payload" };
        loop {
            let held = self.sides[side as usize].payload.data.len();
            let (count, effects) = if self.sides[side as usize].wants_data {
                self.call(callback, side, exchange)
            } else {
                (None, Effects::default())
            };
            if let Some(verdict) = effects.verdict {
                exchange.abort_with(verdict);
                return false;
            }

            let Direction { payload, pause, .. } = &mut self.sides[side as usize];
            // A callback that returns no count forwards everything, and a negative count is an error.
            let Ok(count) = count.map_or(Ok(usize::MAX), usize::try_from) else { return false };
            // The end of the data cannot be delayed. If the script requests a delay there, forward everything instead.
            let count = if payload.has_ended && effects.wake_after.is_some() { usize::MAX } else { count };
            payload.forwarded.extend(payload.data.drain(..count.min(payload.data.len())));
            *pause = effects.wake_after.map(|delay| Box::pin(tokio::time::sleep(delay)));
            if payload.data.is_empty() || payload.data.len() >= held {
                return true;
            }
        }
    }
}

impl FilterState for State {
    fn uses_checkpoints(&self) -> bool {
        true
    }

    fn on_checkpoint(&mut self, checkpoint: Checkpoint, exchange: &mut Exchange) -> Verdict {
        match checkpoint {
            Checkpoint::ContentRequest | Checkpoint::HttpRequest => {
                self.call_start_analyze(Side::Request, exchange)
            }
            Checkpoint::ContentResponse => self.call_start_analyze(Side::Response, exchange),
            Checkpoint::RequestHead => self.call_http_headers(Side::Request, exchange),
            Checkpoint::ResponseHead => self.call_http_headers(Side::Response, exchange),
            _ => Verdict::Continue,
        }
    }

    fn on_head(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        let framing =
            if side == Side::Request { exchange.request.framing } else { exchange.response.framing };
        match (&mut self.sides[side as usize], framing) {
            (Direction { wants_data: false, .. }, _) => Access::None,
            (Direction { changes_length: false, remaining, .. }, Framing::Length(length)) => {
                *remaining = Some(length);
                Access::Edit
            }
            _ => Access::Rewrite,
        }
    }

    fn on_stream(&mut self, side: Side, _: &mut Exchange) -> Access {
        let direction = &mut self.sides[side as usize];
        direction.remaining = None;
        direction.payload.has_ended = false;
        if direction.wants_data { Access::Rewrite } else { Access::None }
    }

    fn poll_allowance(
        &mut self,
        cx: &mut std::task::Context<'_>,
        side: Side,
        available: usize,
    ) -> Poll<usize> {
        if let Some(pause) = &mut self.sides[side as usize].pause {
            ready!(pause.as_mut().poll(cx));
        }
        Poll::Ready(available)
    }

    /// Returns whether the script's `wake_time` has passed, so that the held payload must be offered again.
    fn is_held_data_due(&mut self, cx: &mut std::task::Context<'_>, side: Side) -> bool {
        let Direction { payload, pause, .. } = &mut self.sides[side as usize];
        if payload.data.is_empty() {
            return false;
        }
        let Some(timer) = pause else { return false };

        let has_expired = timer.as_mut().poll(cx).is_ready();
        if has_expired {
            *pause = None;
        }
        has_expired
    }

    fn on_data(&mut self, chunk: Chunk<'_>, out: &mut Vec<u8>, exchange: &mut Exchange) -> Flow {
        let side = chunk.side;
        let has_ended = chunk.boundary == Boundary::End;
        let payload = &mut self.sides[side as usize].payload;
        payload.data.extend_from_slice(chunk.data);
        payload.has_ended = has_ended;

        // Skip the callback for an empty chunk that only flushes, or that ends a TCP stream with no data held.
        let calls_payload_callback = chunk.boundary == Boundary::More
            || !chunk.data.is_empty()
            || (has_ended && (exchange.peeked.is_none() || !payload.data.is_empty()));
        if calls_payload_callback {
            let may_continue = self.offer_payload(side, exchange);
            if !may_continue {
                return Flow::Abort;
            }
        }

        let calls_http_end = has_ended && exchange.peeked.is_none() && exchange.response.status != 101;
        if calls_http_end
            && let verdict @ (Verdict::Reply(_) | Verdict::Reject) =
                self.call_for_verdict("http_end", side, exchange)
        {
            exchange.abort_with(verdict);
            return Flow::Abort;
        }

        let max_held = MAX_HELD_BUFFERS * self.definition.constructor.scripts.shared.limits.bufsize;
        let Direction { payload, remaining, .. } = &mut self.sides[side as usize];
        // A message whose length is already announced must neither grow nor shrink.
        let forwarded = payload.forwarded.len() as u64;
        if let Some(expected) = *remaining
            && (forwarded > expected || (has_ended && forwarded < expected))
        {
            self.definition
                .report(&Failure::new("the payload does not match Content-Length", None), exchange);
            self.has_failed = true;
            return Flow::Abort;
        }
        if payload.data.len() > max_held || (has_ended && !payload.data.is_empty()) {
            self.definition.report(&Failure::new("the payload is never forwarded", None), exchange);
            self.has_failed = true;
            return Flow::Abort;
        }

        if let Some(remaining) = remaining {
            *remaining -= forwarded;
        }
        out.append(&mut payload.forwarded);
        Flow::Replace
    }

    fn on_end(&mut self, exchange: &mut Exchange) {
        for side in [Side::Request, Side::Response] {
            if self.sides[side as usize].has_started {
                self.call("end_analyze", side, exchange);
            }
        }
        if !self.has_failed {
            self.definition.constructor.results.record_success();
        }
    }
}
