//! The Rust half of HAProxy's Lua API.
//!
//! Classes such as `core` and `TXN` are written in Lua, in the *prelude* (`prelude/*.lua`). They call *primitives*: the
//! Rust functions of this module's children, which the prelude receives in a table. A primitive reaches the current
//! request through a `Frame` (see `run`), and returns a `Datum`, a value that needs no interpreter.

mod applet;
mod args;
mod channel;
mod control;
mod http;
pub(crate) mod memory;
mod network;
pub(crate) mod patterns;
mod proxies;
pub(crate) mod samples;
mod tables;
mod txn;

pub(crate) use args::Args;

use crate::events::Events;
use crate::run::{Access, Call, Effects, Frame, Inputs};
use crate::shared::{Linked, Shared};
use crate::sys;
use crate::value::Datum;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::sample::RuntimeName;
use mlua::{IntoLua, LightUserData, Lua, MultiValue, Table, Value};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The state that the primitives of one interpreter share.
pub(crate) struct Environment {
    pub(crate) shared: Arc<Shared>,
    /// The value of `core.thread`.
    pub(crate) number: usize,
    pub(crate) events: Arc<Events>,
    pub(crate) samples: Mutex<samples::Cache>,
    pub(crate) variables: Mutex<foldhash::HashMap<Vec<u8>, RuntimeName>>,
    pub(crate) maps: patterns::Maps,
    pub(crate) memory: memory::Account,
}

/// The result of a primitive. An error is raised in the script.
pub(crate) type Outcome = Result<Datum, String>;
/// The running operation of a primitive that may wait.
pub(crate) type Waiting = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// A primitive that returns at once.
type Immediate = (&'static str, fn(&Environment, &mut Frame<'_>, &Args) -> Outcome);
/// A primitive that may wait.
type Deferred = (&'static str, fn(Arc<Environment>, Args) -> Waiting);

const IMMEDIATE: [&[Immediate]; 10] = [
    applet::IMMEDIATE,
    channel::IMMEDIATE,
    control::IMMEDIATE,
    http::IMMEDIATE,
    network::IMMEDIATE,
    patterns::IMMEDIATE,
    proxies::IMMEDIATE,
    samples::IMMEDIATE,
    tables::IMMEDIATE,
    txn::IMMEDIATE,
];

const DEFERRED: [&[Deferred]; 4] =
    [applet::DEFERRED, channel::DEFERRED, control::DEFERRED, network::DEFERRED];

/// Creates the table of primitives. Those that may wait are in its field `deferred`, and return their errors for the
/// prelude to raise.
pub(crate) fn table(lua: &Lua, environment: &Arc<Environment>, exports: &Table) -> mlua::Result<Table> {
    let host = lua.create_table()?;
    for &(name, primitive) in IMMEDIATE.into_iter().flatten() {
        let environment = Arc::clone(environment);
        let call = move |args: &Args| in_frame(|frame| primitive(&environment, frame, args));
        host.set(name, sys::create_primitive(lua, exports, call)?)?;
    }
    host.set("method", sys::create_method_binder(lua)?)?;

    let deferred = lua.create_table()?;
    for &(name, primitive) in DEFERRED.into_iter().flatten() {
        let environment = Arc::clone(environment);
        let call = move |lua: Lua, args: MultiValue| {
            let lua = lua.weak();
            // The frame shares the slot of the pending operation, so that ending the call can cancel the operation.
            // The slot stays empty if the caller cannot wait.
            let slot = Arc::new(Mutex::new(None));
            let can_wait = in_frame(|frame| {
                frame.effects.waiting = Some(Arc::clone(&slot));
                frame.call.can_wait
            });
            if can_wait {
                let waiting = primitive(Arc::clone(&environment), Args::Owned(args));
                *slot.lock() = Some(waiting);
            }

            poll_fn(move |cx| {
                let outcome = match slot.lock().as_mut() {
                    Some(waiting) => ready!(waiting.as_mut().poll(cx)),
                    None => Err("yield not allowed".to_owned()),
                };
                *slot.lock() = None;
                Poll::Ready(Ok(lua.try_upgrade().map(|lua| results(&lua, outcome)).unwrap_or_default()))
            })
        };
        deferred.set(name, lua.create_async_function(call)?)?;
    }

    // Never completes. `Run::poll` ends the call when it finds `Effects::done`.
    deferred.set("halt", lua.create_async_function(|_, ()| std::future::pending::<mlua::Result<()>>())?)?;
    host.set("deferred", deferred)?;
    // A marker that the prelude returns when no `register_init` function remains.
    host.set("nothing_left", LightUserData(std::ptr::null_mut()))?;
    Ok(host)
}

/// Converts a primitive's outcome to the Lua results `value, error`. The error is `nil`, a message, or `true` if memory
/// is exhausted. The prelude raises the message itself, because mlua would raise a userdata instead of a string.
pub(crate) fn results(lua: &Lua, outcome: Outcome) -> (Value, Value) {
    let converted = match outcome {
        Ok(value) => value.into_lua(lua).map(|value| (value, Value::Nil)),
        Err(reason) => reason.into_lua(lua).map(|reason| (Value::Nil, reason)),
    };
    converted.unwrap_or((Value::Nil, Value::Boolean(true)))
}

/// Calls `act` with the current frame. A finaliser that runs outside any call gets an empty one.
fn in_frame<R>(mut act: impl FnMut(&mut Frame<'_>) -> R) -> R {
    sys::with_frame(&mut act).unwrap_or_else(|| {
        act(&mut Frame {
            inputs: Inputs::default(),
            effects: &mut Effects::default(),
            call: Call::LOADING,
            waker: None,
        })
    })
}

/// Returns a future that calls `step` with the current frame until it is ready.
fn polling(
    mut step: impl FnMut(&mut Frame<'_>, &mut Context<'_>) -> Poll<Outcome> + Send + 'static,
) -> Waiting {
    Box::pin(poll_fn(move |cx| in_frame(|frame| step(frame, cx))))
}

impl Environment {
    /// Returns the compiled configuration, which does not exist yet while a script's top-level code runs.
    fn linked(&self) -> Result<&Linked, String> {
        self.shared.linked.get().ok_or_else(|| "not available in the body of a script".to_owned())
    }
}

/// Calls `read`, and returns an error if that records a failure. The script must not continue as if the value were
/// absent, because a service, or an action that has waited, can respond before anything takes the failure.
fn read_checked<T>(exchange: &Exchange, read: impl FnOnce() -> T) -> Result<T, String> {
    let had_failure = exchange.has_failure();
    let value = read();
    if exchange.has_failure() && !had_failure {
        return Err("the value could not be computed".to_owned());
    }
    Ok(value)
}

impl Frame<'_> {
    fn exchange(&self) -> Result<&Exchange, String> {
        self.inputs.exchange().ok_or_else(|| "the transaction has ended".to_owned())
    }

    fn exchange_mut(&mut self) -> Result<&mut Exchange, String> {
        match &mut self.inputs.exchange {
            Access::Write(exchange) => Ok(exchange),
            Access::Read(_) => Err("a sample fetch or converter cannot modify the transaction".to_owned()),
            Access::None => Err("the transaction has ended".to_owned()),
        }
    }
}
