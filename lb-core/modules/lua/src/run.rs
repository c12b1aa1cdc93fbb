//! One call into a script: a coroutine with its time limits, and the frame through which it accesses the request.
//!
//! A `Run` is the call in progress. The script uses lb through *primitives*, the Rust functions in `host`. Each time the
//! coroutine is resumed, they receive a `Frame` with the borrowed request (`Inputs`) and a place for results (`Effects`).
//!
//! The coroutine yields for two reasons. It *waits* when a primitive needs I/O or a timer, which some callers, such as
//! fetches, do not allow. It is *preempted* by Lua's instruction hook (`tune.lua.forced-yield`), so that the time limits
//! can be checked and other tasks can run.

use crate::failure::Failure;
use crate::host::Waiting;
use crate::host::memory::Charge;
use crate::stopwatch::Stopwatch;
use crate::sys::{self, Limits};
use crate::value::Datum;
use crate::vm::Vm;
use haproxy_cfg_parser::model::Proxy;
use lb_proxy::base::sample::Place;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::plan;
use lb_proxy::model::rule::{Kind, Verdict};
use lb_proxy::model::service::AppletIo;
use lb_proxy::model::written::Cause;
use lb_wire::thread::Label;
use mlua::thread::AsyncThread;
use mlua::{Error, Function, MultiValue, Thread, Value, Variadic};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Time limit of a script's body, and of each `register_init` function.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit of the `__close` handlers of an unfinished call.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of instructions between two checks of [`CLOSE_TIMEOUT`].
const CLOSE_CHECK_INTERVAL: i32 = 10_000;

/// Where a script is called from, and what it may do there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    /// Index in the configuration of the proxy that calls.
    pub(crate) proxy: Option<usize>,
    /// The processing stage, which determines the available fetches.
    pub(crate) place: Place,
    pub(crate) can_wait: bool,
    /// Whether only this node of a cluster makes the call, or every node.
    pub(crate) cause: Cause,
    /// Limit on the total time that the script runs, without its waits.
    pub(crate) timeout: Option<Duration>,
}

impl Call {
    pub(crate) const LOADING: Self = Self {
        proxy: None,
        place: Place::Configuration,
        can_wait: false,
        cause: Cause::Task,
        timeout: Some(LOAD_TIMEOUT),
    };

    /// Describes a call from the proxy that `context` compiles.
    pub(crate) fn new(
        context: &plan::Context<'_>,
        place: Place,
        can_wait: bool,
        timeout: Option<Duration>,
    ) -> Self {
        let index =
            |proxy: &Proxy| context.config.proxies.iter().position(|known| std::ptr::eq(known, proxy));
        // Use the backend's stage, so that a frontend's script may call backend fetches. They have no value until a
        // backend is selected.
        let place = if place == Place::HttpRequestFrontend { Place::HttpRequestBackend } else { place };
        Self { proxy: context.proxy.and_then(index), place, can_wait, cause: Cause::Client, timeout }
    }

    /// Describes a call that belongs to no request.
    pub(crate) fn background(cause: Cause, timeout: Option<Duration>) -> Self {
        Self { proxy: None, place: Place::Log, can_wait: true, cause, timeout }
    }

    /// Returns the HTTP ruleset for the direction that the call belongs to.
    pub(crate) fn direction(self) -> Kind {
        if self.place.is_response() { Kind::HttpResponse } else { Kind::HttpRequest }
    }
}

/// A script's access to the exchange. Fetches and converters can only read it.
#[derive(Default)]
pub(crate) enum Access<'a> {
    #[default]
    None,
    Read(&'a Exchange),
    Write(&'a mut Exchange),
}

/// The payload that a filter is processing.
#[derive(Default)]
pub(crate) struct Payload {
    /// Bytes that the script has not forwarded yet.
    pub(crate) data: Vec<u8>,
    pub(crate) forwarded: Vec<u8>,
    pub(crate) has_ended: bool,
}

/// The data that a script borrows from its caller while it runs.
#[derive(Default)]
pub(crate) struct Inputs<'a> {
    pub(crate) exchange: Access<'a>,
    pub(crate) io: Option<&'a mut AppletIo>,
    pub(crate) payload: Option<&'a mut Payload>,
}

impl<'a> Inputs<'a> {
    pub(crate) fn writing(exchange: &'a mut Exchange) -> Self {
        Self { exchange: Access::Write(exchange), ..Self::default() }
    }

    fn reborrow(&mut self) -> Inputs<'_> {
        let exchange = match &mut self.exchange {
            Access::None => Access::None,
            Access::Read(exchange) => Access::Read(exchange),
            Access::Write(exchange) => Access::Write(exchange),
        };
        Inputs { exchange, io: self.io.as_deref_mut(), payload: self.payload.as_deref_mut() }
    }

    pub(crate) fn exchange(&self) -> Option<&Exchange> {
        match &self.exchange {
            Access::None => None,
            Access::Read(exchange) => Some(exchange),
            Access::Write(exchange) => Some(exchange),
        }
    }
}

/// The side effects that primitives record during a call.
#[derive(Default)]
pub(crate) struct Effects {
    /// Set once the script has called `core.done`. The inner value is its optional argument.
    pub(crate) done: Option<Option<Value>>,
    /// The result of `txn:done`.
    pub(crate) verdict: Option<Verdict>,
    /// The argument of `wake_time`.
    pub(crate) wake_after: Option<Duration>,
    /// The operation that the script waits for. It is kept here so that ending the call cancels it at once, instead of
    /// at the next garbage collection.
    pub(crate) waiting: Option<Arc<Mutex<Option<Waiting>>>>,
    /// The sockets that the script has opened.
    pub(crate) sockets: Vec<Weak<Charge>>,
}

/// Everything that a primitive can reach.
pub(crate) struct Frame<'a> {
    pub(crate) inputs: Inputs<'a>,
    pub(crate) effects: &'a mut Effects,
    pub(crate) call: Call,
    /// The waker of the task that runs the script. `None` during the first attempt of an action.
    pub(crate) waker: Option<&'a Waker>,
}

/// A call in progress.
pub(crate) struct Run {
    future: AsyncThread<MultiValue>,
    /// The Lua coroutine that `future` resumes.
    thread: Thread,
    /// The name under which the watchdog reports this call if it blocks the thread.
    label: Label,
    call: Call,
    pub(crate) effects: Effects,
    run_time: Duration,
    /// Whether the function has returned normally, so that its coroutine can be reused without closing it.
    has_returned: bool,
    /// Whether the previous poll ended with a preemption instead of a wait.
    was_preempted: bool,
    /// Declared last, because the other fields need the interpreter when they are dropped.
    vm: Arc<Vm>,
}

impl Run {
    pub(crate) fn new(
        vm: &Arc<Vm>,
        function: Function,
        args: Vec<Datum>,
        call: Call,
        label: Label,
    ) -> Result<Self, Failure> {
        let create = || {
            let thread = vm.take_thread(function)?;
            Ok((thread.clone().into_async(Variadic::from(args))?, thread))
        };
        let (future, thread) = label
            .run(|| vm.lua.exec_raw_lua(|_| create()))
            .map_err(|error: Error| Failure::from_error(&error, None))?;
        Ok(Self {
            future,
            label,
            thread,
            call,
            effects: Effects::default(),
            run_time: Duration::ZERO,
            has_returned: false,
            was_preempted: false,
            vm: Arc::clone(vm),
        })
    }

    /// Runs the script to its end, without letting it wait any more.
    pub(crate) fn finish(&mut self, mut inputs: Inputs<'_>) -> Result<MultiValue, Failure> {
        self.call.can_wait = false;
        // A preempted script may still yield once for a wait that has since ended. Allow that with an extra poll.
        if self.was_preempted
            && let Poll::Ready(result) = self.poll(None, inputs.reborrow())
        {
            return result;
        }
        match self.poll(None, inputs) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(self.with_location("yield not allowed")),
        }
    }

    /// Runs the script until it ends, waits or is preempted. Without a `waker`, the caller must poll again after
    /// `Pending`.
    pub(crate) fn poll(
        &mut self,
        waker: Option<&Waker>,
        inputs: Inputs<'_>,
    ) -> Poll<Result<MultiValue, Failure>> {
        // `exec_raw_lua` holds the interpreter's lock for the whole poll. The wait for that lock then does not count as
        // run time, and no other thread runs in the middle of a call that cannot wait.
        self.label.run(|| Arc::clone(&self.vm).lua.exec_raw_lua(|_| self.poll_locked(waker, inputs)))
    }

    fn poll_locked(
        &mut self,
        waker: Option<&Waker>,
        mut inputs: Inputs<'_>,
    ) -> Poll<Result<MultiValue, Failure>> {
        let settings = &self.vm.environment.shared.settings;
        // The burst timeout limits this poll, except during loading. The call's timeout limits all polls together.
        let burst = if self.call.place == Place::Configuration { None } else { settings.burst_timeout };
        let remaining_time = self.call.timeout.map(|timeout| timeout.saturating_sub(self.run_time));
        let limit = match (burst, remaining_time) {
            (Some(burst), Some(remaining_time)) => Some(burst.min(remaining_time)),
            _ => burst.or(remaining_time),
        };
        let stopwatch = Stopwatch::start();
        let limits =
            Limits { instructions: settings.forced_yield, deadline: limit.map(|limit| (stopwatch, limit)) };

        let mut cx = Context::from_waker(waker.unwrap_or(Waker::noop()));
        loop {
            let mut frame =
                Frame { inputs: inputs.reborrow(), effects: &mut self.effects, call: self.call, waker };
            let resume = || Pin::new(&mut self.future).poll(&mut cx);
            let (polled, was_preempted) = sys::enter(&self.vm.lua, &self.thread, &mut frame, limits, resume);

            self.has_returned = matches!(polled, Poll::Ready(Ok(_)));
            if let Some(result) = self.effects.done.take() {
                return Poll::Ready(Ok(result.into_iter().collect()));
            }
            if let Poll::Ready(Ok(results)) = polled {
                return Poll::Ready(Ok(results));
            }
            if limit.is_some_and(|limit| stopwatch.has_exceeded(limit)) {
                let problem = if limit == remaining_time { "execution timeout" } else { "burst timeout" };
                return Poll::Ready(Err(self.with_location(problem)));
            }

            match polled {
                Poll::Ready(result) => {
                    return Poll::Ready(
                        result.map_err(|error| Failure::from_error(&error, self.location().as_deref())),
                    );
                }
                // The caller cannot wait, so resume the script at once.
                Poll::Pending if was_preempted && !self.call.can_wait => {}
                Poll::Pending => {
                    // The previous preemption may have come between polling a primitive and yielding for it. The primitive
                    // has then not registered the current waker, so request another poll.
                    if self.was_preempted {
                        cx.waker().wake_by_ref();
                    }
                    self.was_preempted = was_preempted;
                    self.run_time += stopwatch.elapsed();
                    return Poll::Pending;
                }
            }
        }
    }

    fn location(&self) -> Option<String> {
        sys::location(&self.vm.lua, &self.thread)
    }

    fn with_location(&self, kind: &str) -> Failure {
        Failure::new(kind, self.location().as_deref())
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if let Some(slot) = self.effects.waiting.take() {
            // Cancel the pending operation, outside the lock.
            let operation = slot.lock().take();
            drop(operation);
        }

        if self.has_returned {
            self.vm.recycle(self.thread.clone());
        } else if let Ok(idle) = self.vm.exports.get("idle") {
            // Resetting the coroutine to the placeholder function `idle` runs its `__close` handlers. They are script
            // code, so they need a time limit.
            let limits = Limits {
                instructions: CLOSE_CHECK_INTERVAL,
                deadline: Some((Stopwatch::start(), CLOSE_TIMEOUT)),
            };
            let mut effects = Effects::default();
            let mut frame =
                Frame { inputs: Inputs::default(), effects: &mut effects, call: Call::LOADING, waker: None };
            let (reset, _) =
                sys::enter(&self.vm.lua, &self.thread, &mut frame, limits, || self.thread.reset(idle));
            if reset.is_ok() {
                self.vm.recycle(self.thread.clone());
            }
        }

        // Only the garbage collector closes a socket that the script has left open. Run it now, because file
        // descriptors would run out before memory use triggers a collection.
        if self.effects.sockets.iter().any(|socket| socket.strong_count() > 0) {
            // After a failure, the next regular collection closes the socket.
            let _ = self.vm.lua.gc_collect();
        }
    }
}
