//! The SPOE filter, which sends messages to an agent and sets the variables that the agent returns.
//!
//! Messages are sent at an *event*, such as `on-frontend-http-request`, or as a *group* by a `send-spoe-group` rule.
//! The exchange is suspended until the agent has replied.

use crate::connection::{Failure, Reply};
use crate::engine::{self, Engine, Message};
use crate::frame::{self, Action, Status};
use haproxy_cfg_parser::model::SpoeEvent;
use lb_proxy::base::sample::{Needs, Sample, Type};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::{Checkpoint, Filter, FilterState};
use lb_proxy::model::log::{LEVEL_NOTICE, LEVEL_WARNING};
use lb_proxy::model::module::{ActionBuilder, ActionError, ActionSpec, BuildResult, act, action};
use lb_proxy::model::rule::{Kind, Verdict};
use lb_proxy::model::sample::RuntimeName;
use lb_proxy::model::sample::fetch::{FetchSpec, fetch, plain};
use lb_proxy::upstream::detached::Detached;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Values of the `set-on-error` variable; 0 means success. A protocol error is its status plus `PROTOCOL_ERROR_BASE`.
const TIMED_OUT: u32 = 1;
const TOO_BIG: u32 = 3;
const ABORTED: u32 = 4;
const PROTOCOL_ERROR_BASE: u32 = 256;

pub(crate) const ENGINE_ID: FetchSpec = fetch("spoe.engine-id", Type::Str, Needs::Nothing, |_, _| {
    plain(|_| {
        engine::ENCODING.with_borrow(|engine| Some(Sample::owned(engine.as_ref()?.id.clone().into_bytes())))
    })
});

pub(crate) const SEND_GROUP: ActionSpec = action(
    "send-spoe-group",
    &[Kind::TcpContent, Kind::TcpResponse, Kind::HttpRequest, Kind::HttpResponse],
    send_group,
);

fn send_group(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let name = build.text(0)?;
    let group = build.text(1)?;
    let section = engine::section(build.context, |engine| engine.name == name);
    let section = section.ok_or_else(|| {
        format!("unable to find SPOE engine '{name}' used by the send-spoe-group '{group}'")
    })?;
    let messages = section.groups.iter().find(|(known, _)| known == group).map(|(_, messages)| messages);
    let messages = messages.ok_or_else(|| {
        format!("unable to find SPOE group '{group}' into SPOE engine '{name}' configuration")
    })?;
    let messages: Option<Vec<Message>> =
        messages.iter().map(|message| Message::compile(message, build.place, build.context)).collect();
    let messages = messages.ok_or(ActionError::Reported)?;

    let mut filters = build.context.filters.iter().filter_map(|entry| entry.downcast::<Spoe>());
    let filter = filters.find(|filter| filter.0.name == name).ok_or(ActionError::Reported)?;
    let engine = Arc::clone(&filter.0);
    act((engine, messages, Arc::<str>::from(group)), |(engine, messages, group), exchange| {
        let attached =
            exchange.filter_states::<State>().find(|state| Arc::ptr_eq(&state.stream.engine, engine));
        let stream = attached.map_or_else(|| Stream::new(engine), |state| Arc::clone(&state.stream));
        stream.process(Trigger::Group(Arc::clone(group)), messages, exchange)
    })
}

pub(crate) struct Spoe(pub(crate) Arc<Engine>);

impl Filter for Spoe {
    fn attach(&self, _: &mut Exchange) -> Option<Box<dyn FilterState>> {
        Some(Box::new(State { stream: Stream::new(&self.0), handled_events: 0 }))
    }
}

struct State {
    stream: Arc<Stream>,
    /// One bit for each event that has been handled.
    handled_events: u8,
}

/// One exchange's SPOP stream: the part of the filter's state that is shared with a pending query.
struct Stream {
    engine: Arc<Engine>,
    last_frame_id: AtomicU64,
    total_millis: AtomicU64,
    /// Set by an error, unless the agent has `option continue-on-error`.
    is_disabled: AtomicBool,
}

enum Trigger {
    Event(SpoeEvent),
    Group(Arc<str>),
}

impl FilterState for State {
    fn uses_checkpoints(&self) -> bool {
        true
    }

    fn survives_upgrade(&mut self) -> bool {
        true
    }

    fn on_checkpoint(&mut self, checkpoint: Checkpoint, exchange: &mut Exchange) -> Verdict {
        use SpoeEvent::*;
        let has_backend = exchange.backend.is_some();
        // A `listen` section sends the messages of its backend events together with those of its frontend events. Mark
        // the backend events as handled, so that their messages are not sent twice.
        if self.stream.engine.is_in_listen && !has_backend {
            self.handled_events |= match checkpoint {
                Checkpoint::ContentRequest => 1 << BackendTcpRequest as u8,
                Checkpoint::HttpRequest => 1 << BackendHttpRequest as u8,
                _ => 0,
            };
        }

        let events: &[SpoeEvent] = match (checkpoint, has_backend) {
            (Checkpoint::ContentRequest, false) => &[ClientSession, FrontendTcpRequest],
            (Checkpoint::HttpRequest, false) => &[FrontendHttpRequest],
            (Checkpoint::ContentRequest, true) => &[BackendTcpRequest],
            (Checkpoint::HttpRequest, true) => &[BackendHttpRequest],
            (Checkpoint::ContentResponse, _) => &[ServerSession, TcpResponse],
            (Checkpoint::HttpResponse, _) => &[HttpResponse],
            _ => &[],
        };
        for &event in events {
            let bit = 1 << event as u8;
            let messages = &self.stream.engine.events[event as usize];
            if self.handled_events & bit != 0 || messages.is_empty() {
                continue;
            }

            self.handled_events |= bit;
            let verdict = Arc::clone(&self.stream).process(Trigger::Event(event), messages, exchange);
            if matches!(verdict, Verdict::Wait(_)) {
                return verdict;
            }
        }
        Verdict::Continue
    }
}

impl Stream {
    fn new(engine: &Arc<Engine>) -> Arc<Self> {
        Arc::new(Self {
            engine: Arc::clone(engine),
            last_frame_id: AtomicU64::new(0),
            total_millis: AtomicU64::new(0),
            is_disabled: AtomicBool::new(false),
        })
    }

    /// Sends `messages` and suspends the exchange until the agent has replied.
    fn process(self: Arc<Self>, trigger: Trigger, messages: &[Message], exchange: &mut Exchange) -> Verdict {
        let engine = &self.engine;
        if self.is_disabled.load(Relaxed) {
            return Verdict::Continue;
        }
        // A long document would not fit in a frame.
        let payload = exchange.with_short_body(|exchange| engine.encode(messages, exchange));
        if payload.is_empty() {
            return Verdict::Continue;
        }

        let started = Instant::now();
        let Some(backend) = engine.directory.backend(&engine.agent.backend) else {
            return self.complete(&trigger, started, Some(Err(Failure::Closed(Status::IO))), exchange);
        };
        let timeout = engine.agent.timeout.or(backend.timeouts.server).filter(|time| !time.is_zero());
        let id = (exchange.number.into(), self.last_frame_id.fetch_add(1, Relaxed) + 1);
        let query = Arc::clone(engine).query(Detached::new(exchange, backend), id, payload);
        exchange.suspend(timeout.unwrap_or(Duration::MAX), query, move |reply, exchange| {
            self.complete(&trigger, started, reply, exchange)
        })
    }

    /// Applies the agent's reply, which is `None` after a timeout.
    fn complete(
        &self,
        trigger: &Trigger,
        started: Instant,
        reply: Option<Reply>,
        exchange: &mut Exchange,
    ) -> Verdict {
        let engine = &*self.engine;
        let error_code = match reply {
            Some(Ok(payload)) => {
                // Actions are applied as they are parsed, so those that precede an invalid action still take effect.
                let parsed = frame::each_action(&payload, |action| self.apply(action, exchange));
                if parsed.is_some() { 0 } else { PROTOCOL_ERROR_BASE + Status::INVALID.0 }
            }
            Some(Err(Failure::TooBig)) => TOO_BIG,
            Some(Err(Failure::Aborted)) => ABORTED,
            Some(Err(Failure::Closed(status))) => PROTOCOL_ERROR_BASE.saturating_add(status.0),
            None => TIMED_OUT,
        };

        let now = Instant::now();
        match error_code {
            0 => engine.failures.record_success(now),
            // The client's data is too large, and the agent has not been queried.
            TOO_BIG => {}
            _ => engine.failures.record_failure(now, || engine.describe_failure()),
        }

        let millis = (now - started).as_millis() as u64;
        let total = self.total_millis.fetch_add(millis, Relaxed) + millis;
        if let Some(key) = engine.process_time_variable {
            exchange.set_var(key, Some(Sample::int(millis)));
        }
        if let Some(key) = engine.total_time_variable {
            exchange.set_var(key, Some(Sample::int(total)));
        }
        if error_code != 0
            && let Some(key) = engine.error_variable
        {
            exchange.set_var(key, Some(Sample::int(error_code)));
        }

        self.is_disabled.store(error_code != 0 && !engine.agent.continues_on_error, Relaxed);
        self.log(trigger, exchange.number, error_code, millis);
        Verdict::Continue
    }

    fn apply(&self, Action { scope, name, value }: Action<'_>, exchange: &mut Exchange) {
        let Ok(name) = str::from_utf8(name) else { return };
        let name = [scope, ".", &self.engine.prefix, ".", name].concat();
        let may_create = scope != "proc" || self.engine.agent.creates_variables;
        if let Some(name) = RuntimeName::parse(&name).filter(|name| may_create || name.exists()) {
            // This can only fail, for lack of room, for a variable that no rule reads.
            let _ = exchange.set_named_var(&name, value.map(Sample::into_owned));
        }
    }

    fn log(&self, trigger: &Trigger, stream: u32, error_code: u32, millis: u64) {
        let engine = &*self.engine;
        let Some(logger) = &engine.logger else { return };
        let processed = engine.processed.fetch_add(1, Relaxed) + 1;
        let errors = if error_code == 0 {
            engine.errors.load(Relaxed)
        } else {
            engine.errors.fetch_add(1, Relaxed) + 1
        };
        if error_code == 0 && engine.agent.logs_only_errors {
            return;
        }

        let (kind, name) = match trigger {
            Trigger::Event(event) => ("EVENT", event.name()),
            Trigger::Group(name) => ("GROUP", &**name),
        };
        let line = format!(
            "SPOE: [{}] <{kind}:{name}> sid={stream} st={error_code} {millis} {errors}/{processed}",
            engine.agent.name
        );
        logger.send(if error_code == 0 { LEVEL_NOTICE } else { LEVEL_WARNING }, line.as_bytes());
    }
}
