//! Replaces the actions and services that would wait or perform I/O in an offline run such as `lb explain`.
//!
//! An *opaque* action would run a script or contact a service. Its stand-in lets the request continue, unless the user
//! supplies a status, as in `--assume forward-auth=401`. `act(data, run)` builds an action that passes `data` to `run`.

use super::context::{RUN_CONTEXT, is_experiment, note_placeholders, report_assumption, supplied_value};
use super::{is_in_opaque_module, note_credentials};
use crate::request::Experiment;
use haproxy_cfg_parser::model::{ActionArg, Place, Rule};
use lb_proxy::base::http::message::Message;
use lb_proxy::base::table::write_key;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::proxy::Page;
use lb_proxy::model::rule::action::{Action, BuildResult, act};
use lb_proxy::model::rule::{Kind, Reply, Verdict};
use lb_proxy::model::service::{Answer, BuiltInServices, Choice, Service};
use std::sync::Arc;
use std::time::Duration;

/// Actions without an effect on this request's outcome.
const SKIPPED_ACTIONS: &[&str] =
    &["attach-srv", "do-log", "mirror", "otel-group", "pause", "set-bandwidth-limit", "set-retries"];
/// Actions whose purpose is to refuse requests.
const REFUSING_ACTIONS: &[&str] =
    &["auth", "deny", "forward-auth", "jwt-auth", "reject", "silent-drop", "tarpit"];

/// Builds the stand-in for an action. An action that refuses requests is skipped in `Experiment::Unguarded`.
pub(super) fn wrap_action(rule: &Rule, kind: Kind, real: &mut dyn FnMut() -> BuildResult) -> BuildResult {
    let stand_in = stand_in_action(rule, kind, real)?;
    if !is_guard(rule.action.name, &rule.action.args) {
        return Ok(stand_in);
    }
    act(stand_in, |stand_in, exchange| {
        if is_experiment(Experiment::Unguarded) {
            return Verdict::Continue;
        }
        stand_in.run(exchange)
    })
}

/// Returns whether an action refuses requests.
pub(crate) fn is_guard(name: &str, args: &[ActionArg]) -> bool {
    REFUSING_ACTIONS.contains(&name)
        || name == "return"
            && matches!(ActionArg::find(args, "status"), Some(ActionArg::Int(401 | 403 | 404 | 429)))
}

/// Selects the replacement for an action. `real` compiles the actual action, and is not called if that must not run.
fn stand_in_action(rule: &Rule, kind: Kind, real: &mut dyn FnMut() -> BuildResult) -> BuildResult {
    let name = rule.action.name;
    let place = rule.place.clone();
    let first_argument = if let Some(ActionArg::Str(word)) = rule.action.args.first() {
        word.display().to_owned()
    } else {
        String::new()
    };
    match name {
        _ if SKIPPED_ACTIONS.contains(&name) => act((), |(), _| Verdict::Continue),
        "track-sc" => tracking_action(rule, real()?),
        "cache-use" => cache_lookup(real()?, place, kind),
        "cache-store" => real(),
        // Respond as a tarpit does, but without the delay.
        "tarpit" => act(real()?, |real, exchange| {
            exchange.limits.tarpit = Some(Duration::ZERO);
            real.run(exchange)
        }),
        "use-service" => act((first_argument, place), move |(service, place), _| {
            report_assumption(None, place, format!("the service '{service}' succeeds; it is not run"));
            RUN_CONTEXT.with_borrow_mut(|context| context.service = Some(service.clone()));
            if kind == Kind::HttpRequest {
                Verdict::Service(Choice::Own(Arc::new(StandInService { is_page: false })))
            } else {
                Verdict::Close
            }
        }),
        "jwt-auth" => {
            let opaque = opaque_action(name.into(), place.clone(), kind)?;
            act((real()?, opaque, place), move |(real, opaque, place), exchange| {
                if supplied_value(name).is_some() {
                    return opaque.run(exchange);
                }
                let text =
                    "checks the token, but takes its signature as valid (values: 'continue', or a status)";
                report_assumption(Some(name), place, text);
                real.run(exchange)
            })
        }
        "lua" => opaque_action(first_argument, place, kind),
        _ if name == "do-resolve"
            || is_in_opaque_module(|module| module.actions.iter().any(|row| row.name == name)) =>
        {
            opaque_action(name.into(), place, kind)
        }
        _ => real(),
    }
}

/// Runs a `cache-use` rule, unless the user has supplied its result.
fn cache_lookup(real: Box<dyn Action>, place: Place, kind: Kind) -> BuildResult {
    const NAME: &str = "cache-use";
    let opaque = opaque_action(NAME.into(), place.clone(), kind)?;
    act((real, opaque, place), |(real, opaque, place), exchange| {
        if supplied_value(NAME).is_some() {
            return opaque.run(exchange);
        }
        let method = exchange.request.method_text();
        if (method == b"GET" || method == b"HEAD") && !is_experiment(Experiment::Cached) {
            report_assumption(
                Some(NAME),
                place,
                "starts with an empty cache (values: 'continue' for a miss, or a status)",
            );
            RUN_CONTEXT.with_borrow_mut(|context| {
                context.cache_lookup.get_or_insert_with(|| place.clone());
            });
        }
        real.run(exchange)
    })
}

/// Runs a `track-sc` rule and records its key.
fn tracking_action(rule: &Rule, real: Box<dyn Action>) -> BuildResult {
    let Some(ActionArg::Int(number)) = rule.action.args.first() else { return Ok(real) };
    let Ok(counter) = usize::try_from(*number) else { return Ok(real) };
    let tracked_key = move |exchange: &Exchange| {
        let tracker = exchange.tracker(counter)?;
        let mut key = String::new();
        write_key(tracker.table.spec.key, &tracker.entry.key, &mut key);
        Some(key)
    };
    act((real, rule.place.clone()), move |(real, place), exchange| {
        let previous = tracked_key(exchange);
        let verdict = real.run(exchange);
        if let Some(key) = tracked_key(exchange).filter(|key| Some(key) != previous.as_ref()) {
            RUN_CONTEXT.with_borrow_mut(|context| context.tracked.insert(place.clone(), key));
        }
        verdict
    })
}

/// Continues, or responds with the status that the user has supplied.
fn opaque_action(name: String, place: Place, kind: Kind) -> BuildResult {
    act((name, place), move |(name, place), exchange| {
        note_credentials(name, exchange);
        RUN_CONTEXT.with_borrow_mut(|context| context.has_foreign_variables |= name != "cache-use");

        let Some(value) = supplied_value(name) else {
            note_placeholders(place, name);
            RUN_CONTEXT.with_borrow_mut(|context| context.may_have_missed_denial = true);
            report_assumption(
                Some(name),
                place,
                "lets the message continue unchanged (values: 'continue', or a status)",
            );
            return Verdict::Continue;
        };
        if let Ok(status @ 200..600) = value.parse() {
            return Verdict::Reply(Reply::local(Arc::new(Message::new(status).body("")), kind));
        }
        if value != "continue" {
            let error = format!("The value of {name} must be 'continue' or a status.");
            RUN_CONTEXT.with_borrow_mut(|context| context.error = Some(error));
        }
        Verdict::Continue
    })
}

/// A service that always succeeds with an empty response.
pub(crate) struct StandInService {
    /// Whether it replaces the statistics page.
    pub(crate) is_page: bool,
}

impl Service for StandInService {
    fn name(&self) -> &'static str {
        if self.is_page { Page::NAME } else { "service" }
    }

    fn is_ruled(&self) -> bool {
        !self.is_page
    }

    fn reads_body(&self, _: &Exchange) -> bool {
        false
    }

    fn answer(self: Arc<Self>, exchange: &Exchange, _: Option<&[u8]>) -> Answer {
        // The real statistics page responds to its form with a redirect.
        let is_form = self.is_page && exchange.request.method_text() == b"POST";
        Answer::Message(Message::new(if is_form { 303 } else { 200 }).body(""))
    }
}

impl BuiltInServices for StandInService {
    fn page(&self, _: &Arc<Page>) -> Arc<dyn Service> {
        Arc::new(Self { is_page: true })
    }

    fn exporter(&self) -> Arc<dyn Service> {
        Arc::new(Self { is_page: false })
    }
}
