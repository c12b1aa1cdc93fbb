//! Reports settings that are incompatible with a proxy's `mode`.

use super::names::{self, Backends, alert};
use super::proxies::{proxy_diagnostic, title};
use crate::model::{Mode, Options, Proxy};
use crate::section::keywords::{BE, BOTH, FE};
use crate::{Diagnostic, Severity, setting};

/// Predicate that returns true if an option is enabled.
type IsOn = fn(&Options) -> bool;

/// Options that only work in HTTP mode, in the order in which HAProxy warns about them. Each entry has the
/// option's name, where it applies (frontend, backend or both), and a function that tests whether it is set.
const HTTP_OPTIONS: &[(&str, u8, IsOn)] = &[
    ("checkcache", BE, |options| options.has(setting::OPTION_CHECKCACHE)),
    ("http-buffer-request", BOTH, |options| options.http_buffer_request),
    ("http-drop-request-trailers", BE, |options| options.has(setting::OPTION_HTTP_DROP_REQUEST_TRAILERS)),
    ("http-drop-response-trailers", FE, |options| options.has(setting::OPTION_HTTP_DROP_RESPONSE_TRAILERS)),
    ("http-ignore-probes", FE, |options| options.http_ignore_probes),
    ("idle-close-on-response", FE, |options| options.has(setting::OPTION_IDLE_CLOSE_ON_RESPONSE)),
    ("prefer-last-server", BE, |options| options.prefer_last_server),
    ("accept-unsafe-violations-in-http-request", FE, |options| options.accept_invalid_request),
    ("accept-unsafe-violations-in-http-response", BE, |options| options.accept_invalid_response),
    ("http-use-proxy-header", FE, |options| options.http_use_proxy_header),
    ("http-pretend-keepalive", BE, |options| options.http_pretend_keepalive),
    ("http-no-delay", BOTH, |options| options.http_no_delay),
    ("disable-h2-upgrade", FE, |options| options.has(setting::OPTION_DISABLE_H2_UPGRADE)),
];

/// Warns about a setting of `proxy` that requires `mode http`.
fn warn(proxy: &Proxy, text: String, diagnostics: &mut Vec<Diagnostic>) {
    diagnostics.push(proxy_diagnostic(Severity::Warning, proxy, text, Some("add `mode http`")));
}

fn warn_ignored(proxy: &Proxy, setting: &str, diagnostics: &mut Vec<Diagnostic>) {
    warn(proxy, format!("{setting} ignored for {} as it requires HTTP mode.", title(proxy)), diagnostics);
}

/// Warns that `cookie` and layer 7 `balance` algorithms are ignored in a non-HTTP proxy.
pub(super) fn check_cookie_and_balance(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if proxy.mode == Mode::Http || !proxy.kind.is_backend() {
        return;
    }

    let title = title(proxy);
    let needs = "(needs 'mode http').";
    if proxy.cookie.is_some() {
        warn(proxy, format!("cookie will be ignored for {title} {needs}"), diagnostics);
    }
    if let Some(balance) = &proxy.balance
        && matches!(balance.algorithm, "uri" | "url_param" | "hdr")
    {
        let text = format!("Layer 7 hash not possible for {title} {needs} Falling back to round robin.");
        warn(proxy, text, diagnostics);
    }
}

/// Warns about HTTP rules, HTTP options and server cookies in a non-HTTP proxy.
pub(super) fn check_http_only_settings(
    proxy: &Proxy,
    backends: &Backends<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    if proxy.mode == Mode::Http {
        return;
    }
    if !names::may_upgrade_to_http(proxy, backends) {
        check_rules_and_options(proxy, diagnostics);
    }

    if !proxy.kind.is_backend() {
        return;
    }
    for server in proxy.servers.iter().filter(|server| server.cookie.is_some()) {
        let text = format!(
            "{} : ignoring cookie for server '{}' as HTTP mode is disabled.",
            title(proxy),
            server.name
        );
        warn(proxy, text, diagnostics);
    }
}

fn check_rules_and_options(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let is_frontend = proxy.kind.is_frontend();
    if proxy.stats.is_some() {
        warn_ignored(proxy, "'stats' statement", diagnostics);
    }
    if is_frontend && proxy.capture_cookie.is_some() {
        warn_ignored(proxy, "'capture' statement", diagnostics);
    }
    if is_frontend && proxy.monitor_uri.is_some() {
        warn_ignored(proxy, "'monitor-uri' statement", diagnostics);
    }

    let rulesets = [
        ("http-request", &proxy.http_request),
        ("http-response", &proxy.http_response),
        ("http-after-response", &proxy.http_after_response),
        ("redirect", &proxy.redirects),
    ];
    for (name, rules) in rulesets {
        if !rules.is_empty() {
            let text = format!("'{name}' rules ignored for {} as they require HTTP mode.", title(proxy));
            warn(proxy, text, diagnostics);
        }
    }

    for (name, sides, is_on) in HTTP_OPTIONS {
        let applies = (is_frontend && sides & FE != 0) || (proxy.kind.is_backend() && sides & BE != 0);
        if applies && is_on(&proxy.options) {
            warn_ignored(proxy, &format!("'option {name}'"), diagnostics);
        }
    }
}

/// Warns about `option forwarded`, `forwardfor` and `originalto` in a non-HTTP proxy.
pub(super) fn check_forwarding_options(
    proxy: &Proxy,
    backends: &Backends<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    if proxy.mode == Mode::Http || names::may_upgrade_to_http(proxy, backends) {
        return;
    }

    let options = &proxy.options;
    if options.forwarded.is_some() && proxy.kind.is_backend() {
        warn_ignored(proxy, "'option forwarded'", diagnostics);
    }
    if options.forwardfor.is_some() {
        warn_ignored(proxy, "'option forwardfor'", diagnostics);
    }
    if options.originalto.is_some() {
        warn_ignored(proxy, "'option originalto'", diagnostics);
    }
}

/// Checks that the `proto` of each `bind` and `server` line is usable in the proxy's mode.
pub(super) fn check_mux_protocols(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let is_usable = |name: &str, is_bind: bool| match proxy.mode {
        Mode::Http => matches!(name, "h1" | "h2" | "quic" | "spop") || (name == "fcgi" && !is_bind),
        Mode::Tcp => name == "none",
        Mode::Other(_) => true,
    };

    let title = title(proxy);
    for bind in &proxy.binds {
        if let Some(name) = bind.options.get(setting::PROTO).filter(|name| !is_usable(name, true)) {
            let text = bind.addresses.iter().map(|address| address.1.as_str()).collect::<Vec<_>>().join(",");
            let text = format!(
                "{title} : MUX protocol '{name}' is not usable for 'bind {text}' at [{}].",
                bind.place
            );
            diagnostics.push(alert(&bind.place, text));
        }
    }

    if !proxy.kind.is_backend() {
        return;
    }
    for server in &proxy.servers {
        if let Some(name) = server.get(setting::PROTO).filter(|name| !is_usable(name, false)) {
            let text = format!(
                "{title} : MUX protocol '{name}' is not usable for server '{}' at [{}].",
                server.name, server.place
            );
            diagnostics.push(alert(&server.place, text));
        }
    }
}
