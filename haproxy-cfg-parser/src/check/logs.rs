//! Checks `mode log` backends, and the references from `log` lines to backends and log profiles.

use super::names::{advisory, alert};
use super::proxies::{proxy_diagnostic, title};
use crate::context::Cx;
use crate::model::{Address, Config, LogTarget, Mode, Proxy};
use crate::{Diagnostic, Severity};
use std::collections::HashSet;

pub(super) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let config = &cx.config;
    let proxies = || config.proxies.iter().filter(|proxy| !proxy.disabled);
    let mut diagnostics: Vec<Diagnostic> = proxies().filter_map(check_proxy).collect();
    for proxy in proxies().filter(|proxy| proxy.mode == Mode::LOG) {
        check_ignored_rules(proxy, &mut diagnostics);
    }

    let forwarded = config.log_forwards.iter().flat_map(|section| &section.logs);
    let targets = config.global.logs.iter().chain(proxies().flat_map(|proxy| &proxy.logs)).chain(forwarded);
    // Every proxy has a copy of the `log` lines of its `defaults` section.
    let mut seen = HashSet::new();
    for target in targets {
        let place = &target.place;
        let is_new = seen.insert(place);
        if is_new && let Some(text) = check_target(config, target) {
            diagnostics.push(alert(place, format!("parsing [{place}] : 'log' : {text}.")));
        }
    }
    diagnostics
}

fn check_proxy(proxy: &Proxy) -> Option<Diagnostic> {
    let name = &proxy.name;
    let algorithm = proxy.effective_balance().algorithm;
    let (severity, text) = match proxy.mode {
        Mode::LOG if !proxy.kind.is_backend() => (
            Severity::Alert,
            format!(
                "parsing [{}] : mode syslog is only applicable on proxies with backend capability.",
                proxy.place
            ),
        ),
        Mode::LOG if !proxy.binds.is_empty() => {
            (Severity::Alert, format!("in proxy '{name}': {}.", crate::model::Refusal::LogListener))
        }
        Mode::LOG if !matches!(algorithm, "roundrobin" | "random" | "sticky" | "log-hash") => (
            Severity::Alert,
            format!(
                "in backend '{name}': \"balance\" only supports 'roundrobin', 'random', 'sticky' and 'log-hash'."
            ),
        ),
        Mode::Tcp | Mode::Http if algorithm == "log-hash" && proxy.kind.is_backend() => (
            Severity::Warning,
            format!(
                "Unusable balance algorithm for backend '{name}' (needs 'mode log'). Falling back to round robin."
            ),
        ),
        _ => return None,
    };
    Some(proxy_diagnostic(severity, proxy, text, None))
}

/// Warns about the rules of a log backend, which never run.
fn check_ignored_rules(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let counts = [
        ("tcp-request", proxy.tcp_request_content.len()),
        ("tcp-response", proxy.tcp_response_content.len()),
        ("sticking", proxy.stick.len()),
        ("\"use-server\"", proxy.use_server.len()),
    ];
    for (kind, _) in counts.into_iter().filter(|(_, count)| *count > 0) {
        let text =
            format!("Cannot use {kind} rules with 'mode log' in {}. They will be ignored.", title(proxy));
        diagnostics.push(advisory(&proxy.place, &text));
    }
}

/// Returns an error message if `target` names a log profile or a backend that it cannot use.
fn check_target(config: &Config, target: &LogTarget) -> Option<String> {
    if let Some(name) = &target.profile
        && config.log_profiles.iter().all(|profile| profile.name != *name)
    {
        return Some(format!("unknown log-profile '{name}'"));
    }

    let Some(Address::Other(prefix, name)) = &target.address else { return None };
    if prefix != "backend" {
        return None;
    }
    match config.proxies.iter().find(|proxy| proxy.kind.is_backend() && proxy.name == *name) {
        None => Some(format!("uses unknown log backend '{name}'")),
        Some(backend) if backend.mode != Mode::LOG => Some(format!("uses incompatible log backend '{name}'")),
        Some(_) => None,
    }
}
