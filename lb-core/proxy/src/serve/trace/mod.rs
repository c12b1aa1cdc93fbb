//! Attaches a recorder to the exchanges that a tap (live traffic) or a rehearsal (a simulated request, as in
//! `lb explain`) selects, and delivers their traces.

mod lines;
mod mask;
pub(super) mod reason;
mod report;
pub mod tap;

pub use crate::base::pattern::OFFLINE_RESOLVER;
pub use crate::model::acl::predefined::acl as predefined_acl;
pub use lines::{RuleLine, rule_lines};
pub use report::Trace;

use crate::model::exchange::{Cause, Exchange, Phase, Session};
use crate::model::plan::Plan;
use crate::model::recorder::{Recorder, request_head};
use crate::model::rule::{Ruleset, Verdict};
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Number of running taps and rehearsals. It is global so that an untraced request costs only one load.
static OBSERVERS: AtomicUsize = AtomicUsize::new(0);

struct Rehearsal {
    recorder: Arc<Recorder>,
    /// The trace of the first exchange that has ended.
    trace: Option<Trace>,
}

thread_local! {
    /// The rehearsal that this thread is running.
    static REHEARSAL: RefCell<Option<Rehearsal>> = const { RefCell::new(None) };
}

/// Returns the trace of the first exchange that `serve` runs on this thread. Resets the process's variables, and must
/// therefore not be called in a process that carries traffic.
pub fn rehearse(plan: &Plan, recorder: Recorder, serve: impl FnOnce()) -> Option<Trace> {
    plan.tuning.install();
    crate::model::sample::clear_process_variables();
    plan.variables.set(&plan.checks);

    let recorder = Arc::new(Recorder { is_rehearsal: true, ..recorder });
    REHEARSAL.set(Some(Rehearsal { recorder, trace: None }));
    OBSERVERS.fetch_add(1, Relaxed);
    serve();
    OBSERVERS.fetch_sub(1, Relaxed);

    let Rehearsal { recorder, trace } = REHEARSAL.take()?;
    recorder.restore_lists();
    trace
}

pub(super) fn is_rehearsing() -> bool {
    OBSERVERS.load(Relaxed) > 0 && REHEARSAL.with_borrow(Option::is_some)
}

/// Gives `session` the addresses of the PROXY header that the running rehearsal simulates.
#[cold]
pub(super) fn receive_proxy_header(session: &mut Session) {
    let addresses = REHEARSAL.with_borrow(|rehearsal| rehearsal.as_ref()?.recorder.proxied);
    (session.src, session.dst) = addresses.unzip();
    session.proxied = Some(Box::new(lb_wire::proxy_protocol::Header { addresses, tlvs: Default::default() }));
}

/// Starts recording `exchange` if a tap or a rehearsal selects it.
#[inline]
pub(super) fn begin(exchange: &mut Exchange) {
    if OBSERVERS.load(Relaxed) > 0 {
        attach(exchange);
    }
}

#[cold]
fn attach(exchange: &mut Exchange) {
    let rehearsal =
        REHEARSAL.with_borrow(|current| current.as_ref().map(|rehearsal| Arc::clone(&rehearsal.recorder)));
    // A rehearsal simulates an HTTP/3 request over HTTP/2.
    if rehearsal.as_ref().is_some_and(|recorder| recorder.is_http3)
        && exchange.request.version == lb_wire::http::Version::Http2
    {
        exchange.request.mark_as_http3();
    }

    let recorder = rehearsal.or_else(|| tap::recorder(exchange));
    if let Some(recorder) = &recorder {
        recorder.lock().request = request_head(exchange);
    }
    exchange.recorder = recorder;
}

/// Stops recording `exchange`, and delivers its trace to the rehearsal or the taps.
#[inline]
pub(super) fn end(exchange: &mut Exchange) {
    if exchange.recorder.is_some() {
        deliver(exchange);
    }
}

#[cold]
fn deliver(exchange: &mut Exchange) {
    let Some(recorder) = exchange.recorder.take() else { return };
    let recording = std::mem::take(&mut *recorder.lock());
    REHEARSAL.with_borrow_mut(|rehearsal| match rehearsal {
        Some(rehearsal) => {
            rehearsal.trace.get_or_insert_with(|| Trace::new(recording, exchange));
        }
        None => tap::offer(recording, exchange),
    });
}

/// Marks a connection or stream as closed by lb without a response, and delivers its trace at once.
#[cold]
pub(super) fn end_as_rejected(exchange: &mut Exchange, reason: &str) {
    if exchange.recorder.is_none() {
        begin(exchange);
    }
    if let Some(recorder) = &exchange.recorder {
        recorder.lock().reason = Some(reason::rejection(reason, exchange.session.tls.as_deref()));
    }
    exchange.termination.cause = Cause::Proxy;
    exchange.termination.phase = Phase::Request;
    end(exchange);
}

/// Runs connection or session rules. A trace is delivered only if they reject the connection.
pub(super) fn run_connection_rules(rules: &Ruleset, exchange: &mut Exchange) -> Verdict {
    begin(exchange);
    let verdict = rules.run(exchange);
    if exchange.recorder.is_some() && !matches!(verdict, Verdict::Continue | Verdict::Accept) {
        end_as_rejected(exchange, "A rule rejected the connection.");
    }
    exchange.recorder = None;
    verdict
}
