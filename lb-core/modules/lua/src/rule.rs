//! The actions, fetches and converters that scripts register.

use crate::failure::Failure;
use crate::run::{Access, Call, Inputs, Run};
use crate::value::{Datum, Scalar};
use crate::vm::{Callback, Scripts};
use haproxy_cfg_parser::model::Place;
use haproxy_cfg_parser::setting;
use lb_proxy::base::sample::{Needs, Sample, Type};
use lb_proxy::model::exchange::{Cause, Exchange};
use lb_proxy::model::log::LEVEL_ERR;
use lb_proxy::model::module::{ActionBuilder, ActionSpec, BuildResult, act, action};
use lb_proxy::model::plan::Context;
use lb_proxy::model::rule::{Kind, Reply, Verdict, error_reply, refuse};
use lb_proxy::model::sample::converter::{self, ConverterSpec};
use lb_proxy::model::sample::fetch::{self, Args, FetchSpec};
use mlua::MultiValue;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::time::Sleep;

/// Delay before a script that returned `act.YIELD` or `filter.WAIT` without `wake_time` runs again.
pub(crate) const DEFAULT_WAKE_TIME: Duration = Duration::from_millis(10);

/// The return codes of an action, such as `act.STOP` in the Lua API.
const STOP: i64 = 1;
const YIELD: i64 = 2;
const ERROR: i64 = 3;
const DONE: i64 = 4;
const DENY: i64 = 5;
const ABORT: i64 = 6;
const INVALID: i64 = 7;

pub(crate) const ACTION: ActionSpec = action(
    "lua",
    &[Kind::TcpContent, Kind::TcpResponse, Kind::HttpRequest, Kind::HttpResponse, Kind::HttpAfterResponse],
    build_action,
);

pub(crate) const FETCH: FetchSpec = fetch::fetch("lua", Type::Str, Needs::Nothing, |args, context| {
    fetch::with(ScriptFunction::for_sample("sample-fetch", args, context)?, |function, exchange| {
        function.sample(Vec::new(), exchange)
    })
});

pub(crate) const CONVERTER: ConverterSpec =
    converter::convert("lua", Type::Str, Type::Str, |args, context| {
        converter::with(
            ScriptFunction::for_sample("converter", args, context)?,
            |function, input, exchange| {
                function.sample(vec![Datum::Bytes(input.into_bytes().into_owned())], exchange)
            },
        )
    });

/// A script's function as one rule or expression calls it.
struct ScriptFunction {
    callback: Callback,
    call: Call,
    /// The word for the function in error messages.
    kind_name: &'static str,
    /// Whether an error fails the request. Otherwise a client that can cause one would skip the script's checks.
    fails_request: bool,
}

/// Returns whether the section that `context` compiles ignores the errors of scripts, as HAProxy does.
fn is_literal(context: &Context<'_>) -> bool {
    context.proxy.is_some_and(|proxy| proxy.options.has(setting::OPTION_LITERAL_RULES))
}

pub(crate) fn session_timeout(context: &Context<'_>) -> Option<Duration> {
    context.modules.get::<Scripts>()?.shared.settings.session_timeout
}

impl ScriptFunction {
    fn for_sample(kind: &'static str, args: &Args<'_>, context: &Context<'_>) -> Result<Self, String> {
        let words: Vec<_> =
            (1..args.list.len()).map(|index| args.bytes(index).cloned().unwrap_or_default()).collect();
        let callback = Callback::bind(context, kind, args.required(0)?, "", &words)?;
        Ok(Self {
            callback,
            call: Call::new(context, args.place, false, session_timeout(context)),
            kind_name: kind,
            fails_request: !is_literal(context),
        })
    }

    /// Calls a fetch or converter.
    fn sample(&self, args: Vec<Datum>, exchange: &Exchange) -> Option<Sample<'static>> {
        let inputs = Inputs { exchange: Access::Read(exchange), ..Inputs::default() };
        let results = self.callback.start(args, self.call).and_then(|mut run| run.finish(inputs));
        match results {
            Ok(results) => {
                self.callback.results.record_success();
                results.back().map(|value| Scalar::new(value).into_sample())
            }
            Err(reason) => {
                self.report(&reason, exchange);
                if self.fails_request {
                    exchange.record_failure(None, format_args!("'{}' has failed", self.callback.name));
                }
                None
            }
        }
    }

    /// Logs a failure, and records it for the status.
    fn report(&self, reason: &Failure, exchange: &Exchange) {
        self.callback.results.record_failure(reason);
        let name = self.callback.name.trim_start_matches("lua.");
        let text = format!("Lua {} '{name}': {reason}.", self.kind_name);
        self.callback.scripts.shared.log(LEVEL_ERR, text.as_bytes(), Some(exchange));
    }
}

fn build_action(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let line = build.context.here.clone();
    let ruleset = match build.kind {
        Kind::TcpContent => "tcp-req",
        Kind::TcpResponse => "tcp-res",
        Kind::HttpRequest => "http-req",
        Kind::HttpResponse => "http-res",
        _ => "http-after-res",
    };
    let words: Vec<_> =
        (1..build.args.len()).map(|index| build.bytes(index).cloned().unwrap_or_default()).collect();
    let callback = Callback::bind(build.context, "action", build.text(0)?, ruleset, &words)?;
    let call = Call::new(
        build.context,
        build.place,
        build.kind != Kind::HttpAfterResponse,
        session_timeout(build.context),
    );

    let inspect_delay = match build.kind {
        Kind::TcpContent => build.context.proxy.and_then(|proxy| proxy.tcp_inspect_delay),
        Kind::TcpResponse => build.context.proxy.and_then(|proxy| proxy.tcp_response_delay),
        _ => None,
    };
    let inspect_delay = inspect_delay.filter(|delay| !delay.is_zero());

    let fails_request =
        matches!(build.kind, Kind::TcpContent | Kind::HttpRequest) && !is_literal(build.context);
    let function = ScriptFunction { callback, call, kind_name: "function", fails_request };
    act(Arc::new(Action { function, kind: build.kind, line, inspect_delay }), Action::run)
}

/// A rule that calls a script.
struct Action {
    function: ScriptFunction,
    kind: Kind,
    line: Place,
    /// The `inspect-delay` of a TCP content rule, which limits how long its script may wait.
    inspect_delay: Option<Duration>,
}

/// The state of an action between two polls.
#[derive(Default)]
enum Progress {
    #[default]
    NotStarted,
    Running(Box<Run>),
    /// The script has returned `act.YIELD`. It runs again after the delay, or when [`input_state`] changes.
    Yielded(Pin<Box<Sleep>>, InputState),
}

#[derive(PartialEq)]
struct InputState {
    buffered: usize,
    has_ended: bool,
}

/// Returns the amount of buffered data, and whether it is known to be complete.
fn input_state(exchange: &Exchange) -> InputState {
    match &exchange.peeked {
        Some(peeked) => {
            InputState { buffered: peeked.request.len() + peeked.response.len(), has_ended: peeked.has_ended }
        }
        None => InputState { buffered: exchange.request_body.len(), has_ended: false },
    }
}

impl Action {
    fn run(self: &Arc<Self>, exchange: &mut Exchange) -> Verdict {
        // Most scripts finish at once, so poll without a waker first, and suspend the exchange only if necessary.
        let mut progress = Progress::default();
        if let Poll::Ready(verdict) = self.poll(&mut progress, None, self.function.call.can_wait, exchange) {
            return verdict;
        }

        // The delay starts again for each action, or a client could skip one by stalling an earlier rule.
        let deadline = match self.inspect_delay {
            Some(delay) => Instant::now().checked_add(delay),
            None => exchange.peeked.as_ref().and_then(|peeked| peeked.deadline),
        };
        let mut timer = deadline.map(|at| Box::pin(tokio::time::sleep_until(at.into())));

        let action = Arc::clone(self);
        exchange.suspend_polling(move |cx, exchange| {
            let can_wait = timer.as_mut().is_none_or(|timer| timer.as_mut().poll(cx).is_pending());
            action.poll(&mut progress, Some(cx.waker()), can_wait, exchange)
        })
    }

    /// Starts or resumes the script. If `can_wait` is false, the script must finish now or it fails.
    fn poll(
        &self,
        progress: &mut Progress,
        waker: Option<&Waker>,
        can_wait: bool,
        exchange: &mut Exchange,
    ) -> Poll<Verdict> {
        let function = &self.function;
        loop {
            if let Progress::Yielded(pause, previous_input) = progress
                && can_wait
                && *previous_input == input_state(exchange)
            {
                let mut cx = std::task::Context::from_waker(waker.unwrap_or(Waker::noop()));
                ready!(pause.as_mut().poll(&mut cx));
            }

            let mut run = match std::mem::take(progress) {
                Progress::Running(run) => *run,
                _ => match function.callback.start(Vec::new(), function.call) {
                    Ok(run) => run,
                    Err(reason) => return Poll::Ready(self.fail(&reason, None, exchange)),
                },
            };
            let inputs = Inputs::writing(exchange);
            let polled = if can_wait { run.poll(waker, inputs) } else { Poll::Ready(run.finish(inputs)) };
            let Poll::Ready(results) = polled else {
                *progress = Progress::Running(Box::new(run));
                return Poll::Pending;
            };

            let decided = run.effects.verdict.take();
            // The file has limited the wait with `inspect-delay`. As after an agent's timeout, the next rule runs.
            let has_timed_out = waker.is_some() && !can_wait;
            let fail = |reason: &Failure, decided: Option<Verdict>, exchange: &mut Exchange| {
                if has_timed_out {
                    function.report(reason, exchange);
                    return decided.unwrap_or(Verdict::Continue);
                }
                self.fail(reason, decided, exchange)
            };
            let verdict = match results.as_ref().map(code) {
                Ok(Some(YIELD)) if can_wait && decided.is_none() => {
                    let delay =
                        run.effects.wake_after.unwrap_or(DEFAULT_WAKE_TIME).max(Duration::from_millis(1));
                    *progress = Progress::Yielded(Box::pin(tokio::time::sleep(delay)), input_state(exchange));
                    continue;
                }
                Ok(Some(YIELD)) => fail(&Failure::new("yield not allowed", None), decided, exchange),
                Ok(code) => {
                    function.callback.results.record_success();
                    decided.unwrap_or_else(|| verdict_of(code, self.kind, exchange))
                }
                Err(reason) => fail(reason, decided, exchange),
            };
            return Poll::Ready(verdict);
        }
    }

    /// Reports a failure, and returns the rule's verdict. `decided` is any verdict that the script has already caused.
    fn fail(&self, reason: &Failure, decided: Option<Verdict>, exchange: &mut Exchange) -> Verdict {
        let function = &self.function;
        function.report(reason, exchange);
        if !function.fails_request {
            return decided.unwrap_or(Verdict::Continue);
        }
        exchange.record_failure(None, format_args!("'{}' has failed", function.callback.name));
        // The ruleset takes the failure of an action only if that has not waited.
        refuse(self.kind, Some(&self.line), exchange)
    }
}

/// Returns the last result of a function if it converts to an integer.
pub(crate) fn code(results: &MultiValue) -> Option<i64> {
    results.back().and_then(|value| Scalar::new(value).to_integer())
}

fn verdict_of(code: Option<i64>, kind: Kind, exchange: &Exchange) -> Verdict {
    let status = |request_status: u16| if kind.is_response() { 502 } else { request_status };
    let is_content = matches!(kind, Kind::TcpContent | Kind::TcpResponse);
    match code {
        Some(STOP | DONE) => Verdict::Accept,
        Some(ABORT) => Verdict::Reject,
        Some(DENY | INVALID | ERROR) if is_content => Verdict::Reject,
        Some(DENY) => Verdict::Reply(Reply::denied(error_reply(exchange, status(403)), kind)),
        Some(INVALID) => Verdict::Reply(Reply::denied(error_reply(exchange, status(400)), kind)),
        Some(ERROR) => internal_error(kind, exchange),
        _ => Verdict::Continue,
    }
}

pub(crate) fn internal_error(kind: Kind, exchange: &Exchange) -> Verdict {
    Verdict::Reply(Reply {
        cause: Cause::Internal,
        denied: false,
        ..Reply::denied(error_reply(exchange, 500), kind)
    })
}
