//! The Rust functions behind Lua's `TXN` class: the variables, private data and settings of a transaction.
//!
//! A transaction is an `Exchange`: an HTTP request with its response, or a TCP session. `Exchange::peeked` holds the
//! buffered payload of a TCP session, and is `None` for HTTP.

use super::http::message;
use super::{Args, Environment, Immediate, Outcome, read_checked};
use crate::run::{Access, Frame};
use crate::value::{Datum, Scalar};
use lb_proxy::base::sample::Sample;
use lb_proxy::model::exchange::{Cause, Phase};
use lb_proxy::model::log::LEVEL_ERR;
use lb_proxy::model::rule::{Reply, Verdict};
use lb_proxy::model::sample::{RuntimeName, VarError};
use mlua::Value;
use parking_lot::Mutex;
use std::sync::Arc;

/// Number of parsed variable names that an interpreter keeps, and the maximum length of each.
const MAX_CACHED_NAMES: usize = 1024;
const MAX_CACHED_NAME_LEN: usize = 256;

/// The value of `set_priv` for each interpreter that has handled an exchange.
type PrivateData = Mutex<Vec<(usize, Value)>>;

/// The functions that the Lua classes in `prelude/` call as `host.NAME(...)`. None of them waits. Each receives the
/// interpreter's state, the current call with its request, and the Lua arguments. An `Err` is raised in the script.
pub(super) const IMMEDIATE: &[Immediate] = &[
    ("get_var", get_var),
    ("set_var", set_var),
    ("unset_var", unset_var),
    ("get_priv", get_priv),
    ("set_priv", set_priv),
    ("set_option", set_option),
    ("is_http", is_http),
    ("end_txn", end_txn),
];

/// Takes a variable's name, and returns its value or nil. Outside a transaction, only process variables exist.
fn get_var(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let value = match (variable(environment, args)?, frame.inputs.exchange()) {
        (Some(name), Some(exchange)) => read_checked(exchange, || exchange.var(name.key()))?,
        (Some(name), None) => environment.shared.process_variable(name.key()),
        (None, _) => None,
    };
    Ok(value.map(|value| Datum::from_sample(value, environment.shared.settings.keeps_booleans)).into())
}

/// Takes a variable's name, a value and HAProxy's `ifexist` flag. Returns whether the value was stored.
fn set_var(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let must_exist = matches!(args.scalar(2), Scalar::Bool(true));
    let Some(name) = variable(environment, args)? else { return Ok(false.into()) };
    if must_exist && name.key().is_process() && !name.exists() {
        return Ok(false.into());
    }
    let is_stored = store(environment, frame, &name, Some(args.scalar(1).into_sample().into_owned()));
    Ok(is_stored.into())
}

/// Takes a variable's name. Returns whether the removal succeeded.
fn unset_var(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let Some(name) = variable(environment, args)? else { return Ok(false.into()) };
    let is_removed = store(environment, frame, &name, None);
    Ok(is_removed.into())
}

/// Returns the value that this interpreter has stored with `set_priv`, or nil.
fn get_priv(environment: &Environment, frame: &mut Frame<'_>, _: &Args) -> Outcome {
    let data = frame.exchange()?.script_data.get();
    let Some(private) = data.and_then(|data| data.downcast_ref::<PrivateData>()) else {
        return Ok(Datum::Nil);
    };
    let values = private.lock();
    let entry = values.iter().find(|(number, _)| *number == environment.number);
    Ok(entry.map_or(Datum::Nil, |(_, value)| Datum::Lua(value.clone())))
}

/// Stores a Lua value in the transaction. Each interpreter has its own entry, because a value is only valid there.
fn set_priv(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let value = args.value(0)?;
    let data = frame.exchange()?.script_data.get_or_init(|| Box::new(PrivateData::default()));
    if let Some(mut private) = data.downcast_ref::<PrivateData>().map(Mutex::lock) {
        private.retain(|(number, _)| *number != environment.number);
        private.push((environment.number, value));
    }
    Ok(Datum::Nil)
}

/// Takes the name of a setting and an integer. Implements `txn:set_loglevel`, `txn:set_priority_class` and the like.
fn set_option(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let exchange = frame.exchange_mut()?;
    let value = args.int::<i64>(1)?;
    match &*args.bytes(0)? {
        b"mark" => exchange.marking.mark = Some(value as u32),
        b"tos" => exchange.marking.tos = Some(value as u8),
        // The queue priority is limited to HAProxy's ranges.
        b"class" => exchange.priority.class = value.clamp(-2047, 2047) as i32,
        b"offset" => exchange.priority.offset = value.clamp(-524_287, 524_287) as i32,
        // The remaining option is the log level, where -1 disables logging.
        _ if (-1..=7).contains(&value) => exchange.log_level = Some(u8::try_from(value).ok()),
        _ => return Err("Bad loglevel. It must be between -1 and 7".to_owned()),
    }
    Ok(Datum::Nil)
}

/// Returns whether the script runs for an HTTP transaction.
fn is_http(_: &Environment, frame: &mut Frame<'_>, _: &Args) -> Outcome {
    Ok(frame.inputs.exchange().is_some_and(|exchange| exchange.peeked.is_none()).into())
}

/// Implements `txn:done`. Takes the status, reason, headers and body of an optional HTTP reply.
fn end_txn(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let kind = frame.call.direction();
    frame.effects.verdict = match &mut frame.inputs.exchange {
        // HTTP with a reply.
        Access::Write(exchange) if exchange.peeked.is_none() && args.flag(0) => {
            // The transaction ends even if the reply is invalid, because the script may be refusing the client.
            let reply = message(args, false).and_then(|head| Ok(head.body(args.bytes(3)?.to_vec())));
            match reply {
                Ok(reply) => Some(Verdict::Reply(Reply::local(Arc::new(reply), kind))),
                Err(_) => Some(crate::rule::internal_error(kind, exchange)),
            }
        }
        // HTTP without a reply.
        Access::Write(exchange) if exchange.peeked.is_none() => {
            exchange.termination.cause = Cause::Local;
            exchange.termination.phase = if kind.is_response() { Phase::Headers } else { Phase::Request };
            Some(Verdict::Reject)
        }
        // TCP.
        Access::Write(exchange) => {
            // The client receives only what the script has sent or forwarded.
            if let Some(peeked) = &mut exchange.peeked {
                peeked.response.clear();
            }
            exchange.termination.cause = Cause::Local;
            exchange.termination.phase = if kind.is_response() { Phase::Data } else { Phase::Request };
            Some(Verdict::Close)
        }
        // A fetch or converter cannot end the transaction.
        _ => None,
    };
    // End the script as `core.done` without an argument does.
    frame.effects.done = Some(None);
    Ok(Datum::Nil)
}

/// Returns the variable that the first argument names, or `None` if the name is invalid. Parsed names are cached.
fn variable(environment: &Environment, args: &Args) -> Result<Option<RuntimeName>, String> {
    let text = args.bytes(0)?;
    let mut cache = environment.variables.lock();
    if let Some(name) = cache.get(&*text) {
        return Ok(Some(name.clone()));
    }

    let name = str::from_utf8(&text).ok().and_then(RuntimeName::parse);
    if let Some(name) = &name
        && text.len() <= MAX_CACHED_NAME_LEN
    {
        if cache.len() >= MAX_CACHED_NAMES {
            cache.clear();
        }
        cache.insert(text.to_vec(), name.clone());
    }
    Ok(name)
}

/// Sets or removes a variable. Returns whether that succeeded.
pub(super) fn store(
    environment: &Environment,
    frame: &mut Frame<'_>,
    name: &RuntimeName,
    value: Option<Sample<'static>>,
) -> bool {
    let result = match &mut frame.inputs.exchange {
        Access::Write(exchange) => exchange.set_named_var(name, value),
        // A fetch or converter has only shared access, so its change is deferred.
        Access::Read(exchange) => exchange.set_named_var_later(name, value),
        Access::None => Err(VarError::Refused),
    };

    if result == Err(VarError::TooManyNames) && frame.effects.verdict.is_none() {
        let exchange = frame.inputs.exchange();
        environment.shared.log(
            LEVEL_ERR,
            b"Lua: cannot set a variable, because its scope holds too many names.",
            exchange,
        );
        // Scripts rarely check the result, so a client could otherwise suppress a variable by filling its scope.
        if let Some(exchange) = exchange
            && !name.key().is_process()
        {
            if matches!(frame.inputs.exchange, Access::Read(_)) {
                // A fetch or converter has no verdict.
                exchange.record_failure(None, "a scope holds too many variables");
            }
            frame.effects.verdict = Some(crate::rule::internal_error(frame.call.direction(), exchange));
        }
    }
    result.is_ok()
}
