//! Reports settings that are incompatible with a proxy's `mode`.

use super::names::{self, Backends, alert};
use super::proxies::{proxy_diagnostic, title};
use crate::model::{Mode, Options, Proxy};
use crate::section::keywords::{BE, BOTH, FE};
use crate::{Diagnostic, Severity};

/// Predicate that returns true if an option is enabled.
type IsOn = fn(&Options) -> bool;

/// Options that only work in HTTP mode, in the order in which HAProxy warns about them. Each entry has the
/// option's name, where it applies (frontend, backend or both), and a function that tests whether it is set.
const HTTP_OPTIONS: &[(&str, u8, IsOn)] = &[
    ("checkcache", BE, |options| has_untyped_option(options, "option checkcache")),
    ("http-buffer-request", BOTH, |options| options.http_buffer_request),
    ("http-drop-request-trailers", BE, |options| {
        has_untyped_option(options, "option http-drop-request-trailers")
    }),
    ("http-drop-response-trailers", FE, |options| {
        has_untyped_option(options, "option http-drop-response-trailers")
    }),
    ("http-ignore-probes", FE, |options| options.http_ignore_probes),
    ("idle-close-on-response", FE, |options| has_untyped_option(options, "option idle-close-on-response")),
    ("prefer-last-server", BE, |options| options.prefer_last_server),
    ("accept-unsafe-violations-in-http-request", FE, |options| options.accept_invalid_request),
    ("accept-unsafe-violations-in-http-response", BE, |options| options.accept_invalid_response),
    ("http-use-proxy-header", FE, |options| options.http_use_proxy_header),
    ("http-pretend-keepalive", BE, |options| options.http_pretend_keepalive),
    ("http-no-delay", BOTH, |options| options.http_no_delay),
    ("disable-h2-upgrade", FE, |options| has_untyped_option(options, "option disable-h2-upgrade")),
];

/// Returns true if the option is in `others`, the list of options that have no field of their own.
fn has_untyped_option(options: &Options, name: &str) -> bool {
    options.others.iter().any(|other| other.0 == name)
}

/// Adds a warning about `proxy` for each (condition, message) pair whose condition is true.
fn warn<const N: usize>(proxy: &Proxy, texts: [(bool, String); N], diagnostics: &mut Vec<Diagnostic>) {
    for (_, text) in texts.into_iter().filter(|(met, _)| *met) {
        diagnostics.push(proxy_diagnostic(Severity::Warning, proxy, text, Some("add `mode http`")));
    }
}

/// Warns that `cookie` and layer 7 `balance` algorithms are ignored in a non-HTTP proxy.
pub(super) fn check_cookie_and_balance(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if proxy.mode == Mode::Http {
        return;
    }
    let back = proxy.kind.is_backend();
    let balance = proxy.balance.as_ref();
    let layer_7 = balance.is_some_and(|balance| matches!(balance.algorithm, "uri" | "url_param" | "hdr"));
    let (title, needs) = (title(proxy), "(needs 'mode http').");
    let texts = [
        (back && proxy.cookie.is_some(), format!("cookie will be ignored for {title} {needs}")),
        (
            back && layer_7,
            format!("Layer 7 hash not possible for {title} {needs} Falling back to round robin."),
        ),
    ];
    warn(proxy, texts, diagnostics);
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
        rules_and_options(proxy, diagnostics);
    }
    let back = proxy.kind.is_backend();
    for server in proxy.servers.iter().filter(|server| back && server.cookie.is_some()) {
        let text = format!(
            "{} : ignoring cookie for server '{}' as HTTP mode is disabled.",
            title(proxy),
            server.name
        );
        warn(proxy, [(true, text)], diagnostics);
    }
}

fn rules_and_options(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let title = title(proxy);
    let (front, back) = (proxy.kind.is_frontend(), proxy.kind.is_backend());
    let requires = "as it requires HTTP mode.";
    let rules = |name: &str, list: &[_]| {
        (!list.is_empty(), format!("'{name}' rules ignored for {title} as they require HTTP mode."))
    };
    let texts = [
        (proxy.stats.is_some(), format!("'stats' statement ignored for {title} {requires}")),
        (
            front && proxy.capture_cookie.is_some(),
            format!("'capture' statement ignored for {title} {requires}"),
        ),
        (
            front && proxy.monitor_uri.is_some(),
            format!("'monitor-uri' statement ignored for {title} {requires}"),
        ),
        rules("http-request", &proxy.http_request),
        rules("http-response", &proxy.http_response),
        rules("http-after-response", &proxy.http_after_response),
        rules("redirect", &proxy.redirects),
    ];
    warn(proxy, texts, diagnostics);
    for (name, sides, is_on) in HTTP_OPTIONS {
        let acts = front && sides & FE != 0 || back && sides & BE != 0;
        let text = format!("'option {name}' ignored for {title} {requires}");
        warn(proxy, [(acts && is_on(&proxy.options), text)], diagnostics);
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
    let text = |name: &str| format!("'option {name}' ignored for {} as it requires HTTP mode.", title(proxy));
    let options = &proxy.options;
    let texts = [
        (options.forwarded.is_some() && proxy.kind.is_backend(), text("forwarded")),
        (options.forwardfor.is_some(), text("forwardfor")),
        (options.originalto.is_some(), text("originalto")),
    ];
    warn(proxy, texts, diagnostics);
}

/// Checks that the `proto` of each `bind` and `server` line is usable in the proxy's mode.
pub(super) fn check_mux_protocols(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let usable = |name: &str, listens: bool| match proxy.mode {
        Mode::Http => matches!(name, "h1" | "h2" | "quic") || name == "fcgi" && !listens || name == "spop",
        Mode::Tcp => name == "none",
        Mode::Other(_) => true,
    };
    let named = |others: &[(&'static str, Vec<String>)]| {
        let proto = others.iter().rev().find(|other| other.0 == "proto")?;
        proto.1.first().cloned()
    };
    let title = title(proxy);
    for bind in &proxy.binds {
        if let Some(name) = named(&bind.options.others).filter(|name| !usable(name, true)) {
            let text = bind.addresses.iter().map(|address| address.1.as_str()).collect::<Vec<_>>().join(",");
            let text = format!(
                "{title} : MUX protocol '{name}' is not usable for 'bind {text}' at [{}].",
                bind.place
            );
            diagnostics.push(alert(&bind.place, text));
        }
    }
    for server in proxy.servers.iter().filter(|_| proxy.kind.is_backend()) {
        if let Some(name) = named(&server.others).filter(|name| !usable(name, false)) {
            let text = format!(
                "{title} : MUX protocol '{name}' is not usable for server '{}' at [{}].",
                server.name, server.place
            );
            diagnostics.push(alert(&server.place, text));
        }
    }
}
