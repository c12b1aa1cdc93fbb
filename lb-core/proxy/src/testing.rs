//! Test helpers that build an exchange from a configuration and raw request bytes, without sockets.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use crate::compile::{Options, compile};
use crate::model::exchange::{Exchange, Session, Times};
use crate::model::plan::Plan;
use crate::model::proxy::Frontend;
use haproxy_cfg_parser::{Diagnostic, Severity, Source, SystemWorld, parse};
use lb_wire::http::Request;
use lb_wire::http::h1::{Connection, Parsed, parse_request, parse_response};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The default of `tune.http.maxhdr`.
const MAX_HEADERS: usize = 101;

/// Returns the options for compiling a test configuration with one thread. `previous` is the configuration
/// being reloaded, if any.
pub fn options(previous: Option<&Plan>) -> Options<'_> {
    static WORLD: LazyLock<SystemWorld> = LazyLock::new(SystemWorld::default);
    Options { maxconn: 100, previous, ..Options::new(&*WORLD) }
}

/// Compiles a configuration, as a reload of `previous` if given. Returns all errors on failure.
pub fn plan(text: &str, previous: Option<&Plan>) -> Result<Plan, Vec<Diagnostic>> {
    let (config, mut findings) = parse(&[Source::new("test.cfg", text)], &SystemWorld::default());
    findings.retain(|finding| finding.severity == Severity::Alert);
    if !findings.is_empty() {
        return Err(findings);
    }
    compile(&Arc::new(config), &options(previous)).map(|(plan, _)| plan)
}

/// Compiles a configuration and returns its first frontend, or all errors.
pub fn frontend(text: &str) -> Result<Arc<Frontend>, Vec<Diagnostic>> {
    // Leak the compiled configuration to keep it alive. The returned frontend's expressions still need it to
    // look up other proxies.
    let plan = Box::leak(Box::new(plan(text, None)?));
    Ok(Arc::clone(plan.frontends.first().unwrap()))
}

/// Compiles an HTTP frontend named `f` containing the given directives.
#[cfg(test)]
pub(crate) fn http_frontend(lines: &str) -> Arc<Frontend> {
    let text = format!(
        "defaults
            mode http
            timeout client 2s
            timeout server 2s
            timeout connect 2s
        listen f
            bind 127.0.0.1:80\n{lines}\n"
    );
    frontend(&text).unwrap_or_else(|findings| panic!("{lines}\n{findings:#?}"))
}

/// Builds an exchange for client 127.0.0.1:1234, accepted on 127.0.0.1:80 at 2023-11-14
/// 22:13:20.123 UTC.
pub fn exchange(frontend: Arc<Frontend>, head: &[u8]) -> Exchange {
    let now = Instant::now();
    let wall = UNIX_EPOCH + Duration::from_millis(1_700_000_000_123);
    let mut request = Request::default();
    if !head.is_empty() {
        let parsed = parse_request(head, MAX_HEADERS, &mut request, &mut Connection::default());
        assert!(matches!(parsed, Parsed::Complete(_)), "{parsed:?}");
    }

    let listener = frontend.listeners.first().unwrap().upgrade().unwrap();
    let src = "127.0.0.1:1234".parse().ok();
    let dst = "127.0.0.1:80".parse().ok();
    let session = Session { requests: 1, ..Session::new(listener, (src, dst), now, wall) };
    Exchange {
        request: Box::new(request),
        ..Exchange::new(Box::new(session), frontend, Times::begin(now, wall))
    }
}

/// Parses `head` as the response of `exchange`.
pub fn respond(exchange: &mut Exchange, head: &[u8]) {
    let method = exchange.request.method();
    let parsed =
        parse_response(head, MAX_HEADERS, method, &mut exchange.response, &mut Connection::default());
    assert!(matches!(parsed, Parsed::Complete(_)), "{parsed:?}");
}
