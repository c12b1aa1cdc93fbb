//! Admission of a new connection: connection rules, PROXY header, then session rules (manual 4.2
//! "tcp-request connection", "tcp-request session", 5.1 "accept-proxy").

use super::Arrival;
use super::handshake::{handshake, wrap_in_tls};
use crate::base::table::Event;
use crate::model::exchange::{Cause, Exchange, Phase, Session, Times};
use crate::model::proxy::{Frontend, ProxyCounters};
use crate::model::rule::{Ruleset, Verdict};
use crate::serve::delivery;
use crate::serve::delivery::Rejection;
use crate::serve::trace;
use lb_wire::lease::failover::Context;
use lb_wire::process;
use lb_wire::proxy_protocol::{self, Kind, Refusal};
use lb_wire::thread::Counter;
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::time::Instant;

/// Runs all admission steps, including the TLS handshake. Returns `None` if the connection must be
/// closed.
pub async fn admit_boxed(arrival: Box<Arrival>) -> Option<Box<Arrival>> {
    let rules = &arrival.frontend.rules;
    // The handshake is TLS, or a PROXY or NetScaler header.
    let has_handshake = arrival.session.as_ref().is_some_and(|session| session.listener.has_prelude());
    if !has_handshake && rules.tcp_request_connection.is_empty() && rules.tcp_request_session.is_empty() {
        arrival.count_session();
        return Some(arrival);
    }
    // Box this large future. Otherwise it would enlarge the task of every connection, even those that return
    // early above.
    Box::pin(run_admission(arrival)).await
}

async fn run_admission(mut arrival: Box<Arrival>) -> Option<Box<Arrival>> {
    let frontend = Arc::clone(&arrival.frontend);
    if !admit_connection(&mut arrival, &frontend).await {
        return None;
    }

    let endpoint = arrival.session.as_ref().and_then(|session| session.listener.tls.clone());
    // A simulated connection (a rehearsal, as in `lb explain`) already has its TLS results, and needs no handshake.
    if let Some(endpoint) = endpoint
        && !trace::is_rehearsing()
    {
        arrival = Box::new(wrap_in_tls(*arrival, &endpoint)?);
        if let Err(failure) = handshake(&mut arrival, &frontend).await {
            if !(failure.is_silent() && frontend.options.dontlognull) {
                log(&mut arrival, &frontend, &failure.to_string());
            }
            return None;
        }
    }

    if !admit_session(&mut arrival, &frontend) {
        return None;
    }
    Some(arrival)
}

/// Runs the connection and session rules on a session that has failed over from another node. The contents of its
/// PROXY header come from `context`. Returns `None` if the rules reject the session.
pub(crate) fn admit_resumed(arrival: &mut Arrival, context: &Context) -> Option<()> {
    let frontend = Arc::clone(&arrival.frontend);
    let session = arrival.session.as_mut()?;
    let age = context.accepted_at.elapsed().unwrap_or_default();
    session.accepted = session.accepted.checked_sub(age).unwrap_or(session.accepted);
    session.accepted_at = context.accepted_at;
    session.is_resumed = true;

    if !run_rules(arrival, &frontend, &frontend.rules.tcp_request_connection, |c| &c.dcon) {
        return None;
    }
    if expected_headers(arrival).iter().any(Option::is_some) {
        let session = arrival.session.as_mut()?;
        (session.src, session.dst) = context.addresses;
        let addresses = session.src.zip(session.dst);
        session.proxied =
            context.tlvs.clone().map(|tlvs| Box::new(proxy_protocol::Header { addresses, tlvs }));
    }
    if !run_rules(arrival, &frontend, &frontend.rules.tcp_request_session, |c| &c.dses) {
        return None;
    }
    arrival.count_session();
    Some(())
}

/// Checks an open connection against the connection and session rules that a reload has installed. If they admit it,
/// moves it to the new configuration's listener, so that it can stay open, and returns `true`.
#[cold]
#[inline(never)]
pub(crate) fn readmit(session: &mut Session) -> bool {
    let old = &session.listener;
    let Some(listener) = old.successor.load_full() else { return false };
    if !old.may_readmit.load(Acquire) {
        return false;
    }
    let Some(frontend) = listener.frontend.load_full() else { return false };

    let admits = |rules: &Ruleset, mut copy: Session| {
        copy.listener = Arc::clone(&listener);
        copy.vars.clear();
        let times = Times::begin(copy.accepted, copy.accepted_at);
        rules.would_admit(&Exchange::new(Box::new(copy), Arc::clone(&frontend), times))
    };

    // Connection rules run before the PROXY header and the handshake, so hide the results of both from them.
    let (src, dst) = session.ends;
    let before_handshake = Session { src, dst, proxied: None, tls: None, ..session.clone() };
    let is_admitted = admits(&frontend.rules.tcp_request_connection, before_handshake)
        && admits(&frontend.rules.tcp_request_session, session.clone());
    if is_admitted {
        session.listener = listener;
    }
    is_admitted
}

/// Runs the connection rules and reads any NetScaler and PROXY headers. Returns `false` if the
/// connection is rejected.
async fn admit_connection(arrival: &mut Arrival, frontend: &Arc<Frontend>) -> bool {
    if !run_rules(arrival, frontend, &frontend.rules.tcp_request_connection, |c| &c.dcon) {
        // Close the rejected connection with a TCP reset. No data has been exchanged yet, so this is safe.
        arrival.io.reset_on_close();
        return false;
    }

    for kind in expected_headers(arrival).into_iter().flatten() {
        if trace::is_rehearsing() {
            if let Some(session) = &mut arrival.session {
                trace::receive_proxy_header(session);
            }
        } else if let Err(refusal) = read_header(kind, arrival, frontend).await {
            if let Some(session) = &mut arrival.session {
                session.fault = Some(refusal.fault(kind));
            }
            // A timeout without any data also means a missing header: a client of a protocol such as SMTP waits for
            // the server's greeting.
            if !refusal.is_silent() || matches!(refusal, Refusal::TimedOut) {
                let reason = format_args!("{}.", refusal.fault(kind).text);
                delivery::count_rejection(frontend, arrival.session.as_deref(), Rejection::Invalid(&reason));
            }
            let silent = refusal.is_silent() && frontend.options.dontlognull;
            if !silent {
                log(arrival, frontend, refusal.log_message(kind));
            }
            return false;
        }
    }
    true
}

/// Runs the session rules. Returns `false` if the connection is rejected.
fn admit_session(arrival: &mut Arrival, frontend: &Arc<Frontend>) -> bool {
    if let Some(session) = &mut arrival.session {
        session.end_handshake();
    }
    if !run_rules(arrival, frontend, &frontend.rules.tcp_request_session, |c| &c.dses) {
        let is_encrypted = arrival.session.as_ref().is_some_and(|session| session.tls.is_some());
        let had_handshake = is_encrypted || expected_headers(arrival).iter().any(Option::is_some);
        if had_handshake && !frontend.options.dontlognull {
            // "Success" is the text that HAProxy 2.6 logs when a rule rejects a connection, because no
            // connection error occurred.
            log(arrival, frontend, "Success");
        }
        return false;
    }

    arrival.count_session();
    if let Some(session) = &arrival.session {
        session.count_tracked(&[(Event::Session, 1)]);
    }
    true
}

/// Returns which of the PROXY and NetScaler headers are expected at the start of the connection, in wire
/// order.
fn expected_headers(arrival: &Arrival) -> [Option<Kind>; 2] {
    let Some(session) = &arrival.session else { return [None; 2] };
    let listener = &session.listener;
    let netscaler = session.expects.netscaler || listener.accept_netscaler.is_some();
    let proxy = session.expects.proxy || listener.accept_proxy;
    // The magic number defaults to zero if the `bind` line has none.
    let magic = listener.accept_netscaler.unwrap_or(0);
    [netscaler.then_some(Kind::NetScaler(magic)), proxy.then_some(Kind::Proxy)]
}

/// Reads a PROXY or NetScaler header and copies its addresses to the session.
async fn read_header(kind: Kind, arrival: &mut Arrival, frontend: &Frontend) -> Result<(), Refusal> {
    let Some(session) = &mut arrival.session else { return Err(Refusal::Failed) };
    let timeouts = &frontend.timeouts;
    arrival.deadline.after(session.accepted, timeouts.client_hs.or(timeouts.client));
    let received =
        proxy_protocol::receive(kind, &mut arrival.io, &mut arrival.deadline, arrival.plan.bufsize).await;
    arrival.deadline.set(None);

    let (addresses, result) = match received {
        Ok(header) => {
            let addresses = header.addresses;
            if kind == Kind::Proxy {
                session.proxied = Some(Box::new(header));
            }
            (addresses, Ok(()))
        }
        Err((refusal, addresses)) => (addresses, Err(refusal)),
    };
    if let Some((src, dst)) = addresses {
        session.src = Some(src);
        session.dst = Some(dst);
    }
    result
}

/// Runs a ruleset. Returns `false` and increments the `denial_counter` counter if it rejects the
/// connection.
fn run_rules(
    arrival: &mut Arrival,
    frontend: &Arc<Frontend>,
    rules: &Ruleset,
    denial_counter: fn(&ProxyCounters) -> &Counter,
) -> bool {
    if rules.is_empty() {
        return true;
    }

    let outcome = with_exchange(arrival, frontend, |exchange| {
        let verdict = trace::run_connection_rules(rules, exchange);
        if let Some(place) = exchange.last_rule.take() {
            exchange.session.last_rule = Some(place);
        }
        (verdict, exchange.marking)
    });
    if let Some((verdict, marking)) = outcome {
        marking.apply(&arrival.io);
        match verdict {
            Verdict::Continue | Verdict::Accept => return true,
            Verdict::SilentDrop { ttl } => {
                arrival.io.close_silently(ttl);
            }
            _ => {}
        }
    }

    denial_counter(frontend.stats.counters.mine()).inc();
    delivery::count_rejection(frontend, arrival.session.as_deref(), Rejection::Rule);
    if let Some(session) = &arrival.session {
        session.listener.count(|counters| denial_counter(counters).inc());
    }
    false
}

/// Logs a connection that failed before becoming a session.
fn log(arrival: &mut Arrival, frontend: &Arc<Frontend>, reason: &str) {
    with_exchange(arrival, frontend, |exchange| {
        exchange.termination.cause = Cause::Proxy;
        exchange.termination.phase = Phase::Request;
        crate::model::log::refused(exchange, reason, Instant::now());
        if exchange.session.fault.is_some() {
            trace::end_as_rejected(exchange, reason);
        }
    });
}

/// Calls `action` with a temporary `Exchange` built around the connection's session, so that rules and log
/// formats can be evaluated before any request exists.
fn with_exchange<T>(
    arrival: &mut Arrival,
    frontend: &Arc<Frontend>,
    action: impl FnOnce(&mut Exchange) -> T,
) -> Option<T> {
    let session = arrival.session.take()?;
    let times = Times::begin(session.accepted, session.accepted_at);
    let mut exchange = Exchange::new(session, Arc::clone(frontend), times);
    exchange.number = process::live().next_exchange();
    let result = action(&mut exchange);
    arrival.session = Some(exchange.session);
    Some(result)
}
