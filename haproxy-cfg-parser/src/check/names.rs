//! Checks that the backends, servers, stick tables and resolvers referenced by rules and servers
//! exist.

use crate::ByteString;
use crate::context::Cx;
use crate::model::{
    ActionArg, ErrorPage, FormatPart, HttpErrors, LogFormat, Mode, Place, Proxy, Rule, ServerLine,
};
use crate::{Config, Diagnostic, Severity, setting};
use std::collections::HashMap;
use std::sync::Arc;

/// Backends by name.
pub(super) type Backends<'c> = HashMap<&'c str, &'c Proxy>;

/// Indexes the configuration's backends by name.
pub(super) fn backends<'c>(cx: &'c Cx<'_>) -> Backends<'c> {
    let backends = cx.config.proxies.iter().filter(|proxy| proxy.kind.is_backend());
    backends.map(|proxy| (proxy.name.as_str(), proxy)).collect()
}

/// Reports undefined or unusable references in a proxy's rules.
pub(super) fn check(cx: &Cx<'_>, proxy: &Proxy, backends: &Backends<'_>, diagnostics: &mut Vec<Diagnostic>) {
    if proxy.kind.is_frontend() {
        check_backend_targets(proxy, backends, diagnostics);
        check_unused_servers(proxy, backends, diagnostics);
    }
    check_use_server(proxy, diagnostics);
    check_tables(cx, proxy, diagnostics);
    check_rule_resolvers(cx, proxy, diagnostics);
    check_captures(proxy, diagnostics);
    check_upgrade_without_backend(proxy, diagnostics);
}

pub(super) fn alert(place: &Place, message: String) -> Diagnostic {
    Diagnostic::new(Severity::Alert, Some(place.clone()), message)
}

/// Creates a warning that `zero-warning` tolerates.
pub(super) fn advisory(place: &Place, text: &str) -> Diagnostic {
    Diagnostic::advisory(Some(place.clone()), text)
}

fn check_backend_targets(proxy: &Proxy, backends: &Backends<'_>, diagnostics: &mut Vec<Diagnostic>) {
    if let Some((name, place)) = &proxy.default_backend
        && let Err(message) = check_backend_target(proxy, backends, "default_backend", name)
    {
        diagnostics.push(alert(place, message));
    }
    for rule in &proxy.use_backend {
        if let Some(name) = constant_text(&rule.target)
            && let Err(message) = check_backend_target(proxy, backends, "use_backend", &name)
        {
            diagnostics.push(alert(&rule.place, message));
        }
    }
}

/// Checks that `proxy` can route to the backend `name`, which is the argument of `keyword`.
fn check_backend_target(
    proxy: &Proxy,
    backends: &Backends<'_>,
    keyword: &str,
    name: &str,
) -> Result<(), String> {
    let Some(&backend) = backends.get(name) else {
        return Err(format!("Proxy '{}': unable to find required {keyword}: '{name}'.", proxy.name));
    };
    if std::ptr::eq(backend, proxy) {
        return Err(format!("Proxy '{name}': loop detected for {keyword}: '{name}'."));
    }
    if modes_compatible(proxy, backend) || proxy.disabled {
        return Ok(());
    }

    let usage =
        if keyword == "default_backend" { "as its default backend" } else { "in a 'use_backend' rule" };
    Err(format!("{} tries to use incompatible {} {usage} (see 'mode').", describe(proxy), describe(backend)))
}

/// Formats a proxy with its mode and location, e.g. `http frontend 'web' (lb.cfg:3)`.
fn describe(proxy: &Proxy) -> String {
    let mode = proxy.mode.name();
    format!("{mode} {} '{}' ({})", proxy.kind.title(), proxy.name, proxy.place)
}

/// Returns the text of a log format that consists only of literals, or `None` if it is dynamic.
fn constant_text(format: &LogFormat) -> Option<String> {
    let mut text = String::new();
    for part in &format.parts {
        let FormatPart::Text(literal) = part else { return None };
        text.push_str(literal.display());
    }
    Some(text)
}

/// Warns if a proxy's own servers are never used because `default_backend` takes precedence.
fn check_unused_servers(proxy: &Proxy, backends: &Backends<'_>, diagnostics: &mut Vec<Diagnostic>) {
    let Some((name, place)) = &proxy.default_backend else { return };
    let Some(&backend) = backends.get(name.as_str()) else { return };
    if proxy.servers.is_empty() || std::ptr::eq(backend, proxy) || !modes_compatible(proxy, backend) {
        return;
    }

    let text = format!(
        "In {} '{}', the 'default_backend' rule always has precedence over the servers, which will never be used.",
        proxy.kind.title(),
        proxy.name
    );
    diagnostics.push(Diagnostic { severity: Severity::Warning, ..alert(place, text) });
}

/// Returns true if `proxy` may route to `backend`: their modes match, or a TCP proxy routes to an
/// HTTP backend.
fn modes_compatible(proxy: &Proxy, backend: &Proxy) -> bool {
    proxy.mode == backend.mode || (proxy.mode, backend.mode) == (Mode::Tcp, Mode::Http)
}

/// Returns true if a TCP frontend may upgrade connections to HTTP, through an HTTP backend or a
/// `switch-mode` rule.
pub(super) fn may_upgrade_to_http(proxy: &Proxy, backends: &Backends<'_>) -> bool {
    let is_http = |name: &str| backends.get(name).is_some_and(|backend| backend.mode == Mode::Http);
    proxy.kind.is_frontend()
        && proxy.mode == Mode::Tcp
        && (may_route_to(proxy, is_http) || switch_mode_rule(proxy).is_some())
}

/// Returns true if the proxy may route to a backend whose name satisfies `predicate`. A `use_backend` name
/// that is computed at run time could be any backend, so it always matches.
fn may_route_to(proxy: &Proxy, predicate: impl Fn(&str) -> bool) -> bool {
    proxy.default_backend.as_ref().is_some_and(|(name, _)| predicate(name))
        || proxy
            .use_backend
            .iter()
            .any(|rule| constant_text(&rule.target).is_none_or(|name| predicate(&name)))
}

/// Returns true if a proxy may process HTTP requests: it is in HTTP mode, or its connections may be
/// upgraded to HTTP.
pub fn may_serve_http(proxy: &Proxy, config: &Config) -> bool {
    let is_http = |name: &str| {
        config
            .proxies
            .iter()
            .any(|backend| backend.kind.is_backend() && backend.mode == Mode::Http && backend.name == name)
    };
    proxy.mode == Mode::Http
        || proxy.tcp_request_content.iter().any(|rule| rule.action.name == "switch-mode")
        || proxy.kind.is_frontend() && proxy.mode == Mode::Tcp && may_route_to(proxy, is_http)
}

/// Returns the proxy's first `switch-mode` rule, ignoring rules inherited from a `defaults`
/// section.
fn switch_mode_rule(proxy: &Proxy) -> Option<&Rule> {
    let is_own = |rule: &&Rule| rule.place.file == proxy.place.file && rule.place.line > proxy.place.line;
    proxy.tcp_request_content.iter().filter(is_own).find(|rule| rule.action.name == "switch-mode")
}

/// Warns about `switch-mode http` in a TCP `listen` section that names no backend. The upgraded connections
/// could only go to the section's own TCP servers, which is not supported.
fn check_upgrade_without_backend(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let names_backend = proxy.default_backend.is_some() || !proxy.use_backend.is_empty();
    if proxy.mode != Mode::Tcp || proxy.servers.is_empty() || names_backend || !proxy.kind.is_frontend() {
        return;
    }

    if let Some(rule) = switch_mode_rule(proxy) {
        let text = format!(
            "Proxy '{}' : 'switch-mode http' configured for a tcp proxy with no backend. Incoming connections upgraded to HTTP cannot be routed to TCP servers",
            proxy.name
        );
        diagnostics.push(Diagnostic { severity: Severity::Warning, ..alert(&rule.place, text) });
    }
}

/// Checks that the servers named by `use-server` rules exist.
fn check_use_server(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    for rule in &proxy.use_server {
        let [FormatPart::Text(name)] = &rule.target.parts[..] else { continue };
        let name = name.display();
        if !has_server(proxy, name) {
            let title = format!("{} '{}'", proxy.kind.title(), proxy.name);
            diagnostics.push(alert(
                &rule.place,
                format!("{title} : unable to find server '{name}' referenced in a 'use-server' rule."),
            ));
        }
    }
}

/// Returns true if the proxy has a server with this name, including servers generated by
/// `server-template`.
pub(super) fn has_server(proxy: &Proxy, name: &str) -> bool {
    proxy.servers.iter().any(|server| match server.template {
        None => server.name == name,
        Some((low, high)) => name
            .strip_prefix(server.name.as_str())
            .and_then(|digits| digits.parse().ok())
            .is_some_and(|number| (low..=high).contains(&number)),
    })
}

/// Checks that the `resolvers` sections referenced by servers exist.
pub(super) fn check_server_resolvers(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    for server in &proxy.servers {
        let Some(name) = &server.resolve.resolvers else { continue };
        if name == "default" || cx.named.contains(&("resolvers", name.clone())) {
            continue;
        }

        let title = format!("{} '{}'", proxy.kind.title(), proxy.name);
        for server_name in server.names() {
            let message =
                format!("{title}, server '{server_name}': unable to find required resolvers '{name}'");
            diagnostics.push(alert(&server.place, message));
        }
    }
}

/// Checks that the `resolvers` sections referenced by `do-resolve` actions exist.
fn check_rule_resolvers(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let rules = proxy.tcp_request_content.iter().chain(&proxy.http_request);
    for rule in rules.filter(|rule| rule.action.name == "do-resolve") {
        let Some(ActionArg::Str(name)) = rule.action.args.get(1) else { continue };
        let name = name.display();
        if name != "default" && !cx.named.contains(&("resolvers", name.to_owned())) {
            let owner = &proxy.name;
            let text =
                format!("Proxy '{owner}': Can't find resolvers section '{name}' for do-resolve action.");
            diagnostics.push(alert(&rule.place, text));
        }
    }
}

/// Checks that the servers referenced by `track` exist.
pub(super) fn check_track_targets(proxy: &Proxy, backends: &Backends<'_>, diagnostics: &mut Vec<Diagnostic>) {
    for server in &proxy.servers {
        let Some(name) = &server.check.track else { continue };
        let (backend_name, tracked, backend) = match name.split_once('/') {
            Some((backend_name, tracked)) => (backend_name, tracked, backends.get(backend_name).copied()),
            None => (proxy.name.as_str(), name.as_str(), Some(proxy)),
        };
        let may_be_tracked = |other: &Arc<ServerLine>| other.name == tracked || other.template.is_some();
        let missing = match backend {
            None => format!("proxy '{backend_name}'"),
            Some(backend) if backend.servers.iter().any(may_be_tracked) => continue,
            Some(_) => format!("server '{tracked}'"),
        };

        let title = format!("[{}] : 'server {}/{}'", server.place, proxy.name, server.name);
        let text = format!("{title} : unable to find required {missing} for tracking.");
        diagnostics.push(alert(&server.place, text));
    }
}

/// Checks the stick tables referenced by rules in `defaults` sections. A rule without a table name is an
/// error, because a `defaults` section cannot have a table of its own.
pub(super) fn check_defaults_tables(cx: &Cx<'_>, diagnostics: &mut Vec<Diagnostic>) {
    for section in &cx.config.defaults {
        let named = Proxy { name: section.name.clone(), ..Proxy::clone(&section.base) };
        check_tables(cx, &named, diagnostics);
    }
}

/// Checks that the tables referenced by `stick` and `track-sc` rules, and the `peers` section of
/// `stick-table`, exist.
fn check_tables(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let exists = |table: &str| cx.named.contains(&("table", table.to_owned()));
    let owner = &proxy.name;
    let rules = [
        setting::STICK_MATCH,
        setting::STICK_ON,
        setting::STICK_STORE_REQUEST,
        setting::STICK_STORE_RESPONSE,
    ];
    for (_, words, place) in proxy.lines().filter(|(key, ..)| rules.iter().any(|rule| rule == key)) {
        let table = word_after(words, "table").unwrap_or(owner);
        if !exists(table) {
            let text = format!("Proxy '{owner}': unable to find stick-table '{table}'.");
            diagnostics.push(alert(place, text));
        }
    }

    let lists = [
        &proxy.tcp_request_connection,
        &proxy.tcp_request_session,
        &proxy.tcp_request_content,
        &proxy.http_request,
        &proxy.http_response,
    ];
    for rule in lists.into_iter().flatten().filter(|rule| rule.action.name == "track-sc") {
        let Some(ActionArg::Int(number)) = rule.action.args.first() else { continue };
        let table = match keyed_arg(rule, "table") {
            Some(ActionArg::Str(table)) => table.display(),
            _ => owner,
        };
        if !exists(table) {
            let text =
                format!("Proxy '{owner}': unable to find table '{table}' referenced by track-sc{number}.");
            diagnostics.push(alert(&rule.place, text));
        }
    }

    if let Some((words, place)) = proxy.line_of(setting::STICK_TABLE)
        && let Some(peers) = word_after(words, "peers")
        && !cx.named.contains(&("peers", peers.to_owned()))
    {
        let text = format!("Proxy '{owner}': unable to find sync peers '{peers}'.");
        diagnostics.push(alert(place, text));
    }
}

/// Returns the word that follows `key`.
fn word_after<'w>(words: &'w [ByteString], key: &str) -> Option<&'w str> {
    let at = words.iter().position(|word| word == key)?;
    words.get(at + 1).map(ByteString::display)
}

/// Returns the value of the rule's argument `key`, e.g. 0 for `id` in `capture ... id 0`.
fn keyed_arg<'r>(rule: &'r Rule, key: &str) -> Option<&'r ActionArg> {
    ActionArg::find(&rule.action.args, key)
}

/// Checks that the slots referenced by `capture ... id` rules are declared.
fn check_captures(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if !proxy.kind.is_frontend() {
        return;
    }

    let lists = [
        ("http-request", &proxy.http_request, proxy.request_slots.len()),
        ("http-response", &proxy.http_response, proxy.response_slots.len()),
    ];
    for (keyword, rules, slots) in lists {
        for rule in rules.iter().filter(|rule| rule.action.name == "capture") {
            let Some(ActionArg::Int(id)) = keyed_arg(rule, "id") else { continue };
            if usize::try_from(*id).is_ok_and(|id| id >= slots) {
                let name = &proxy.name;
                let text = format!(
                    "Proxy '{name}': unable to find capture id '{id}' referenced by {keyword} capture rule."
                );
                diagnostics.push(alert(&rule.place, text));
            }
        }
    }
}

/// Checks that referenced `http-errors` sections exist and define the required status codes.
pub(super) fn check_error_pages(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let owner = &proxy.name;
    let find_section = |name: &str| cx.config.http_errors.iter().find(|section| section.name == name);
    let has_page =
        |section: &HttpErrors, status: i64| section.files.iter().any(|file| i64::from(file.status) == status);

    for page in &proxy.error_pages {
        let ErrorPage::Section { name, statuses, place } = page else { continue };
        let Some(section) = find_section(name) else {
            let text = format!("proxy '{owner}': unknown http-errors section '{name}' (at {place}).");
            diagnostics.push(alert(place, text));
            continue;
        };
        for status in statuses.iter().filter(|status| !has_page(section, i64::from(**status))) {
            let text = format!(
                "config: proxy '{owner}' : status '{status}' not declared in http-errors section '{name}' (at {place})."
            );
            diagnostics.push(Diagnostic { severity: Severity::Warning, ..alert(place, text) });
        }
    }

    let rules = proxy.http_request.iter().chain(&proxy.http_response).chain(&proxy.http_after_response);
    for rule in rules {
        let Some(ActionArg::Str(name)) = keyed_arg(rule, "errorfiles") else { continue };
        let name = name.display();
        let Some(section) = find_section(name) else {
            let text = format!(
                "Proxy '{owner}': unknown http-errors section '{name}' referenced by an http reply ."
            );
            diagnostics.push(alert(&rule.place, text));
            continue;
        };

        let default_status = match rule.action.name {
            "return" => 200,
            "tarpit" => 500,
            _ if proxy.http_request.iter().any(|other| std::ptr::eq(other, rule)) => 403,
            _ => 502,
        };
        let status = match keyed_arg(rule, "status").or_else(|| keyed_arg(rule, "deny_status")) {
            Some(ActionArg::Int(status)) => *status,
            _ => default_status,
        };
        if !has_page(section, status) {
            let text = format!(
                "Proxy '{owner}': status '{status}' referenced by an http reply not declared in http-errors section '{name}'."
            );
            diagnostics.push(Diagnostic { severity: Severity::Warning, ..alert(&rule.place, text) });
        }
    }
}

/// Checks that the caches referenced by `cache-use`, `cache-store` and `filter cache` exist.
pub(super) fn check_caches(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let title = format!("{} '{}'", proxy.kind.title(), proxy.name);
    let mut check_cache = |name: &str, place: &Place| {
        if !cx.named.contains(&("cache", name.to_owned())) {
            let text = format!(
                "config: {title}: unable to find the cache '{name}' referenced by the filter 'cache'."
            );
            diagnostics.push(alert(place, text));
        }
    };

    for rule in proxy.http_request.iter().chain(&proxy.http_response) {
        if matches!(rule.action.name, "cache-use" | "cache-store")
            && let Some(ActionArg::Str(name)) = rule.action.args.first()
        {
            check_cache(name.display(), &rule.place);
        }
    }
    for (words, place) in proxy.lines_of(setting::FILTER_CACHE) {
        if let Some(name) = words.first() {
            check_cache(name.display(), place);
        }
    }
}
