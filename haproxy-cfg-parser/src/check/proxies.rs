//! Per-proxy checks, such as missing `bind` lines, timeouts and log targets.

use super::{datagrams, inspection, modes, names, prerequisites, raw_bytes, references, servers, tls};
use crate::context::{Cx, FORMATS, ReportPhase};
use crate::model::{Capture, Mode, Proxy};
use crate::section::fcgi_app;
use crate::section::proxy::timeout;
use crate::{Diagnostic, Severity};
use std::collections::HashMap;
use std::time::Duration;

/// Reports each proxy's missing settings, mode conflicts and undefined references, in the same
/// order as HAProxy.
pub(super) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    let backends = names::backends(cx);
    names::check_defaults_tables(cx, &mut diagnostics);
    let mut references = references::check(cx);
    diagnostics.extend(references.remove("").unwrap_or_default());

    let mut deferred: HashMap<(usize, ReportPhase), Vec<&Diagnostic>> = HashMap::new();
    for (proxy_index, phase, diagnostic) in &cx.deferred {
        deferred.entry((*proxy_index, *phase)).or_default().push(diagnostic);
    }

    for (index, proxy) in cx.config.proxies.iter().enumerate().filter(|(_, proxy)| !proxy.disabled) {
        let mut report_deferred = |phase, diagnostics: &mut Vec<Diagnostic>| {
            diagnostics.extend(deferred.remove(&(index, phase)).unwrap_or_default().into_iter().cloned());
        };

        modes::check_cookie_and_balance(proxy, &mut diagnostics);
        report_deferred(ReportPhase::LogOption, &mut diagnostics);
        let parsed_ok = !cx.invalid_sections.contains(&proxy.place);
        if parsed_ok && !cx.invalid_bind_proxies.contains(&proxy.name) {
            check_has_bind(proxy, &mut diagnostics);
        }
        check_dispatch(proxy, &mut diagnostics);
        report_deferred(ReportPhase::HttpCheck, &mut diagnostics);
        prerequisites::check(proxy, &mut diagnostics);

        names::check(cx, proxy, &backends, &mut diagnostics);
        inspection::check(proxy, &mut diagnostics);
        datagrams::check(proxy, &mut diagnostics);
        raw_bytes::check(proxy, &mut diagnostics);
        servers::check_email_alert(cx, proxy, parsed_ok, &mut diagnostics);

        for (_, phase) in FORMATS {
            report_deferred(phase, &mut diagnostics);
        }
        diagnostics.extend(references.remove(proxy.name.as_str()).unwrap_or_default());
        check_cookie_capture_length(cx, proxy, &mut diagnostics);
        if parsed_ok && needs_timeouts(cx, proxy) {
            check_timeouts(proxy, &mut diagnostics);
        }
        report_deferred(ReportPhase::TcpCheck, &mut diagnostics);

        check_server_state_file(cx, proxy, &mut diagnostics);
        report_deferred(ReportPhase::Servers, &mut diagnostics);
        names::check_track_targets(proxy, &backends, &mut diagnostics);
        check_log_target(cx, proxy, &mut diagnostics);

        modes::check_http_only_settings(proxy, &backends, &mut diagnostics);
        fcgi_app::check_app_reference(cx, proxy, &mut diagnostics);
        names::check_caches(cx, proxy, &mut diagnostics);
        modes::check_mux_protocols(proxy, &mut diagnostics);
        tls::check(&cx.config.global, proxy, &mut diagnostics);
        report_deferred(ReportPhase::Certificates, &mut diagnostics);
    }

    for (index, proxy) in cx.config.proxies.iter().enumerate().filter(|(_, proxy)| !proxy.disabled) {
        let forwarded = deferred.remove(&(index, ReportPhase::Forwarded)).unwrap_or_default();
        diagnostics.extend(forwarded.into_iter().cloned());
        servers::check_cookies(proxy, &mut diagnostics);
        modes::check_forwarding_options(proxy, &backends, &mut diagnostics);
    }
    diagnostics
}

pub(super) fn proxy_diagnostic(
    severity: Severity,
    proxy: &Proxy,
    message: String,
    help: Option<&str>,
) -> Diagnostic {
    Diagnostic {
        help: help.map(str::to_owned),
        ..Diagnostic::new(severity, Some(proxy.place.clone()), message)
    }
}

/// Formats the proxy as diagnostics refer to it, e.g. `frontend 'web'`.
pub(super) fn title(proxy: &Proxy) -> String {
    format!("{} '{}'", proxy.kind.title(), proxy.name)
}

fn check_has_bind(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if proxy.kind.is_frontend() && proxy.binds.is_empty() {
        let title = title(proxy);
        let text =
            format!("{title} has no 'bind' directive. Please declare it as a backend if this was intended.");
        diagnostics.push(proxy_diagnostic(Severity::Warning, proxy, text, None));
    }
}

/// Returns false for the backends of logs and SPOE agents, which HAProxy exempts from the warning.
fn needs_timeouts(cx: &Cx<'_>, proxy: &Proxy) -> bool {
    let serves_agent = cx.config.modules.spoe.iter().any(|engine| engine.agent.backend == proxy.name);
    let is_exempt = serves_agent || matches!(proxy.mode, Mode::LOG | Mode::Other("spop"));
    proxy.kind.is_frontend() || !is_exempt
}

fn check_timeouts(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let timeouts = &proxy.timeouts;
    // A zero timeout counts as unset.
    let is_set = |time: Option<Duration>| time.is_some_and(|time| !time.is_zero());
    let lacks_client_side = proxy.kind.is_frontend() && !is_set(timeouts.client);

    // Outside HTTP mode every connection is a tunnel, so `timeout tunnel` can replace
    // `timeout server`.
    let has_server_timeout = is_set(timeouts.server) || (proxy.mode != Mode::Http && is_set(timeouts.tunnel));
    let has_servers = proxy.kind.is_backend() && !proxy.servers.is_empty();
    let lacks_server_side = has_servers && !(is_set(timeouts.connect) && has_server_timeout);

    if lacks_client_side || lacks_server_side {
        let message = timeout::missing_timeouts_warning(proxy.kind.title(), &proxy.name);
        diagnostics.push(proxy_diagnostic(
            Severity::Warning,
            proxy,
            message,
            Some("add `timeout client`, `timeout connect` and `timeout server`"),
        ));
    }
}

/// Warns if the `capture cookie` length exceeds `tune.http.cookielen`.
fn check_cookie_capture_length(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let max_len = cx.config.global.tune.http_cookielen.unwrap_or(63);
    let is_too_long = |capture: &Capture| u64::from(capture.len) > max_len as u64;
    if proxy.kind.is_frontend() && proxy.capture_cookie.as_ref().is_some_and(is_too_long) {
        let text = format!("truncating capture length to {max_len} bytes for {}.", title(proxy));
        diagnostics.push(proxy_diagnostic(
            Severity::Warning,
            proxy,
            text,
            Some("raise `tune.http.cookielen`"),
        ));
    }
}

/// Warns that `dispatch` is ignored if `balance` is also set.
fn check_dispatch(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if proxy.kind.is_backend() && proxy.dispatch.is_some() && proxy.balance.is_some() {
        let text = format!("dispatch address of {} will be ignored in balance mode.", title(proxy));
        diagnostics.push(proxy_diagnostic(Severity::Warning, proxy, text, None));
    }
}

/// Warns about `load-server-state-from-file global` without a global `server-state-file`.
fn check_server_state_file(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let global = proxy.load_server_state.as_deref() == Some("global");
    if proxy.kind.is_backend() && global && cx.config.global.server_state_file.is_none() {
        // HAProxy's message uses the word "backend" even for a `listen` section.
        let text = format!(
            "backend '{}' configured to load server state file from global section 'server-state-file' directive. Unfortunately, 'server-state-file' is not set!",
            proxy.name
        );
        diagnostics.push(proxy_diagnostic(Severity::Warning, proxy, text, None));
    }
}

/// Warns if a frontend has a log format but no log target.
fn check_log_target(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    // `log global` refers to the targets of the `global` section, which may have none.
    let has_no_target =
        proxy.logs.iter().all(|target| target.address.is_none() && cx.config.global.logs.is_empty());
    let options = &proxy.options;
    let has_format =
        proxy.log_format.is_some() || options.httplog.is_some() || options.tcplog || options.httpslog;
    if proxy.kind.is_frontend() && has_format && has_no_target {
        let text = format!("log format ignored for {} since it has no log address.", title(proxy));
        diagnostics.push(proxy_diagnostic(Severity::Warning, proxy, text, Some("add `log global`")));
    }
}
