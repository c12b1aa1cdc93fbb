//! Logging at individual processing steps: `log-steps`, `log-profile` and `do-log` (HAProxy manual 8.3.5).
//!
//! An exchange normally logs one line, when it ends. With `log-steps accept,close`, it also logs one when it starts. A
//! log profile gives a target its own format for a step, or drops that step's line.

use super::Format;
use crate::base::sample::Place;
use crate::model::exchange::{Cause, Exchange};
use crate::model::filter::{Filter, FilterState};
use crate::model::plan::Context;
use haproxy_cfg_parser::model::{self, Mode, OtelEvent as Event};
use haproxy_cfg_parser::setting;
use std::cell::Cell;
use std::time::Instant;

/// A point at which a log line can be emitted. Holds the name that `log-steps` and `on` lines use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step(pub(crate) &'static str);

thread_local! {
    /// The step whose log line this thread is rendering, unless it is the exchange's regular line. Rendering never
    /// yields, so a thread-local can pass the step to `%OG` without a parameter on every alias.
    static CURRENT: Cell<Option<Step>> = const { Cell::new(None) };
}

impl Step {
    const ACCEPT: Self = Self("accept");
    const REQUEST: Self = Self("request");
    const CONNECT: Self = Self("connect");
    const RESPONSE: Self = Self("response");
    const CLOSE: Self = Self("close");
    /// A connection that failed before it carried a valid request.
    pub(super) const ERROR: Self = Self("error");

    /// Returns the step of the line that is being rendered for `exchange`.
    pub(crate) fn current(exchange: &Exchange) -> Self {
        if let Some(step) = CURRENT.get() {
            return step;
        }

        // This is the exchange's regular line. It is written before the end with `option logasap`, or if a TCP format
        // needs no final values.
        let frontend = &exchange.frontend;
        let is_early = (frontend.options.logasap || frontend.log.early)
            && exchange.times.connected.is_some()
            && exchange.termination.cause == Cause::Normal;
        match frontend.mode {
            Mode::Http if super::emit::lacks_valid_request(exchange) => Self::ERROR,
            Mode::Http if is_early => Self::RESPONSE,
            _ if is_early => Self::CONNECT,
            _ => Self::CLOSE,
        }
    }

    /// Runs `render` with this step as the current one.
    pub(super) fn scope(self, render: impl FnOnce()) {
        let outer = CURRENT.replace(Some(self));
        render();
        CURRENT.set(outer);
    }

    /// Returns the value of `%OG`.
    pub(crate) fn origin(self) -> &'static str {
        match self {
            Self::ACCEPT => "txn_accept",
            Self::REQUEST => "txn_request",
            Self::CONNECT => "txn_connect",
            Self::RESPONSE => "txn_response",
            Self::CLOSE => "txn_close",
            Self::ERROR => "sess_error",
            Self(name) => name,
        }
    }
}

/// The `on` lines of a `log-profile` section, compiled for one proxy.
#[derive(Debug)]
pub(crate) struct Profile(Vec<(Step, Override)>);

/// The changes that a log profile makes at one step.
#[derive(Debug, Default)]
pub(super) struct Override {
    pub(super) drops: bool,
    pub(super) format: Option<Format>,
    pub(super) structured_data: Option<Format>,
}

impl Profile {
    /// Compiles the profile called `name`. Returns `None` if there is none.
    pub(crate) fn compile(name: &str, context: &mut Context<'_>) -> Option<Self> {
        let config = context.config;
        let section = config.log_profiles.iter().find(|profile| profile.name == name)?;
        let mut steps: Vec<(Step, Override)> = Vec::new();
        for line in &section.steps {
            // Several lines for one step are merged, and the later settings win.
            let earlier = match steps.iter().position(|(step, _)| step.0 == line.step) {
                Some(index) => steps.swap_remove(index).1,
                None => Override::default(),
            };
            let mut compile =
                |format: &Option<model::LogFormat>| Format::compile(format.as_ref()?, context, Place::Log);
            let merged = Override {
                drops: line.drop,
                format: compile(&line.format).or(earlier.format),
                structured_data: compile(&line.sd).or(earlier.structured_data),
            };
            steps.push((Step(line.step), merged));
        }
        Some(Self(steps))
    }

    /// Returns the changes for `step`, or else those of `on any`.
    pub(super) fn at(&self, step: Step) -> Option<&Override> {
        let find = |key: Step| self.0.iter().find(|(step, _)| *step == key);
        find(step).or_else(|| find(Step("any"))).map(|(_, changes)| changes)
    }
}

/// The steps of a `log-steps` line. It acts as a filter, so frontends without the keyword pay nothing for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Steps {
    accept: bool,
    request: bool,
    connect: bool,
    response: bool,
    pub(super) close: bool,
}

impl Steps {
    /// Returns the steps of a frontend, or `None` if it has no `log-steps` line.
    pub(crate) fn from_proxy(proxy: &model::Proxy) -> Option<Self> {
        let has = |step: Step| proxy.items(setting::LOG_STEPS).any(|name| name == step.0 || name == "all");
        proxy.has(setting::LOG_STEPS).then(|| Self {
            accept: has(Step::ACCEPT),
            request: has(Step::REQUEST),
            connect: has(Step::CONNECT),
            response: has(Step::RESPONSE),
            close: has(Step::CLOSE),
        })
    }
}

impl Filter for Steps {
    fn attach(&self, exchange: &mut Exchange) -> Option<Box<dyn FilterState>> {
        if self.accept {
            exchange
                .ignoring_failure(|exchange| super::emit::at_step(Step::ACCEPT, exchange, Instant::now()));
        }
        if self.request || self.connect || self.response { Some(Box::new(*self)) } else { None }
    }
}

impl FilterState for Steps {
    fn observes_events(&self) -> bool {
        true
    }

    fn on_event(&mut self, event: Event, exchange: &mut Exchange) {
        let (step, head_size) = match event {
            Event::FrontendHttpRequest if self.request => (Step::REQUEST, 0),
            Event::ServerSessionStart if self.connect => (Step::CONNECT, 0),
            // A response that a rule generates is not a step.
            Event::HttpHeadersResponse
                if self.response
                    && (exchange.server_connection.status != 0 || exchange.service.is_some()) =>
            {
                (Step::RESPONSE, exchange.response.head_size())
            }
            _ => return,
        };

        // The response head has not been sent yet, but `%B` includes it in this line.
        exchange.bytes_out += head_size;
        exchange.ignoring_failure(|exchange| super::emit::at_step(step, exchange, Instant::now()));
        exchange.bytes_out -= head_size;
    }
}
