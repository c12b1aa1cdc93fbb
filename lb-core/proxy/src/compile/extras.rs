//! Compiles the rarely used settings of a proxy into [`Extras`].

use crate::base::sample::Place;
use crate::model::acl::Condition;
use crate::model::log::{Format, Steps, resolve};
use crate::model::module::{self, Observer};
use crate::model::plan::Context;
use crate::model::proxy::{Extras, InitialAction, Persist};
use haproxy_cfg_parser::model::{self, Mode, Proxy};
use haproxy_cfg_parser::setting;
use lb_wire::http::HeaderKey;
use lb_wire::lease::Sources;

/// Compiles the frontend's settings. Returns `None` if it has none.
pub(super) fn frontend_extras(proxy: &Proxy, context: &mut Context<'_>) -> Option<Box<Extras>> {
    let lines = proxy.lines_of(setting::FORCE_BE_SWITCH);
    let extras = Extras {
        force_switch: lines
            .filter_map(|(.., line)| condition(line, Place::HttpRequestFrontend, context))
            .collect(),
        quic_rules: quic_rules(proxy, context),
        structured_data: proxy
            .log_format_sd
            .as_ref()
            .and_then(|(format, _)| Format::compile(format, context, Place::Log)),
        drops_trailers: proxy.options.has(setting::OPTION_HTTP_DROP_RESPONSE_TRAILERS),
        log_steps: Steps::from_proxy(proxy),
        log_forward: (context.config.log_forwards.iter())
            .find(|section| proxy.mode == Mode::LOG && section.place == proxy.place)
            .map(|section| Box::new(section.clone())),
        max_private_connections: proxy.get(setting::MAX_SESSION_SRV_CONNS),
        observers: observers(context),
        failover_sources: failover_sources(proxy, context),
        ..Extras::default()
    };

    let is_used = !extras.force_switch.is_empty()
        || !extras.quic_rules.is_empty()
        || extras.structured_data.is_some()
        || extras.drops_trailers
        || extras.failover_sources.is_some()
        || extras.log_steps.is_some()
        || extras.log_forward.is_some()
        || !extras.observers.is_empty()
        || extras.max_private_connections.is_some()
        // `log::emit` applies log profiles only if the frontend has `Extras`.
        || resolve(proxy, &context.config.global).iter().any(|target| target.profile.is_some());
    is_used.then(|| Box::new(extras))
}

/// Compiles the backend's settings. Returns `None` if it has none.
pub(super) fn backend_extras(proxy: &Proxy, context: &mut Context<'_>) -> Option<Box<Extras>> {
    let redirecting = proxy.servers.iter().find(|server| server.redir.is_some());
    if let Some(server) = redirecting
        && proxy.mode != Mode::Http
    {
        let text = format!(
            "proxy '{}' : server cannot have cookie or redirect prefix in non-HTTP mode.",
            proxy.name
        );
        context.error(&server.place, text);
    }

    let mut persist_rules = Vec::new();
    for (key, _, line) in proxy.lines() {
        let persist = if key == setting::FORCE_PERSIST {
            Persist::Forced
        } else if key == setting::IGNORE_PERSIST {
            Persist::Ignored
        } else {
            continue;
        };
        if let Some(condition) = condition(line, Place::HttpRequestBackend, context) {
            persist_rules.push((persist, condition));
        }
    }

    let extras = Extras {
        persist_rules,
        name_header: name_header(proxy, context),
        // A negative value means no limit.
        max_keep_alive_queue: proxy.get(setting::MAX_KEEP_ALIVE_QUEUE),
        has_adaptive_lifo: proxy.options.has(setting::OPTION_ADAPTIVE_LIFO),
        waits_for_server: waits_for_server(proxy, context),
        engine: super::engine::of_backend(proxy, context),
        checks_cache: proxy.options.has(setting::OPTION_CHECKCACHE),
        may_refuse_responses: !context.config.caches.is_empty() && may_refuse_responses(proxy),
        drops_trailers: proxy.options.has(setting::OPTION_HTTP_DROP_REQUEST_TRAILERS),
        starts_unpublished: proxy.has(setting::BE_UNPUBLISHED),
        // The frontend side of a `listen` section already has the section's observers.
        observers: if proxy.kind.is_frontend() { Vec::new() } else { observers(context) },
        failover_sources: failover_sources(proxy, context),
        ..Extras::default()
    };

    let is_used = !extras.persist_rules.is_empty()
        || extras.name_header.is_some()
        || extras.max_keep_alive_queue.is_some()
        || extras.has_adaptive_lifo
        || extras.waits_for_server
        || extras.engine.is_some()
        || extras.checks_cache
        || extras.may_refuse_responses
        || !extras.observers.is_empty()
        || extras.drops_trailers
        || extras.failover_sources.is_some()
        || extras.starts_unpublished
        || redirecting.is_some();
    is_used.then(|| Box::new(extras))
}

/// Returns whether `proxy` has a response rule that is not known to only edit or record the response.
fn may_refuse_responses(proxy: &Proxy) -> bool {
    const HARMLESS: [&str; 10] =
        ["accept", "add-", "allow", "cache-store", "capture", "del-", "replace-", "sc-", "set-", "track-sc"];
    let mut rules = proxy.http_response.iter().chain(&proxy.tcp_response_content);
    rules.any(|rule| !HARMLESS.iter().any(|prefix| rule.action.name.starts_with(prefix)))
}

fn observers(context: &mut Context<'_>) -> Vec<Observer> {
    module::all().iter().filter_map(|module| module.observer?(context)).collect()
}

fn quic_rules(proxy: &Proxy, context: &mut Context<'_>) -> Vec<(InitialAction, Option<Condition>)> {
    let lines = proxy.lines_of(setting::QUIC_INITIAL);
    let rules = lines.map(|(args, line)| {
        let action = match args.first().map(|word| word.display()) {
            Some("accept") => InitialAction::Accept,
            Some("dgram-drop") => InitialAction::Drop,
            Some("send-retry") => InitialAction::Retry,
            _ => InitialAction::Reject,
        };
        (action, condition(line, Place::TcpConnection, context))
    });
    rules.collect()
}

fn name_header(proxy: &Proxy, context: &mut Context<'_>) -> Option<HeaderKey> {
    let name = proxy.bytes(setting::HTTP_SEND_NAME_HEADER)?;
    let place = proxy.place_of(setting::HTTP_SEND_NAME_HEADER)?;
    if proxy.mode != Mode::Http {
        // Report the line only if it is in this section. One inherited from `defaults` is meant for HTTP backends.
        if place.file == proxy.place.file && place.line > proxy.place.line {
            context.difference(
                "Protocols",
                place,
                "'http-send-name-header' has no effect without 'mode http'.",
            );
        }
        return None;
    }
    if !lb_wire::http::header::is_token(name) {
        context.error(place, "'http-send-name-header' : the header name contains an invalid character.");
    }
    Some(HeaderKey::new(name))
}

fn waits_for_server(proxy: &Proxy, context: &mut Context<'_>) -> bool {
    if !proxy.options.has(setting::OPTION_WAIT_FOR_SERVER) {
        return false;
    }
    let Mode::Other(mode) = proxy.mode else { return true };
    let text = format!(
        "'option wait-for-server' ignored for {} '{}' as it requires HTTP or TCP mode, not '{mode}'.",
        proxy.kind.name(),
        proxy.name
    );
    context.warning(&proxy.place, text);
    false
}

fn failover_sources(proxy: &Proxy, context: &Context<'_>) -> Option<Sources> {
    if !proxy.options.has(setting::OPTION_SESSION_FAILOVER) {
        return None;
    }
    context.config.cluster.as_ref().map(Sources::from_cluster)
}

/// Compiles the condition of the configuration line at `line`. `place` is the processing stage that evaluates it.
fn condition(line: &model::Place, place: Place, context: &mut Context<'_>) -> Option<Condition> {
    let config = context.config;
    context.here = line.clone();
    Condition::compile(config.line_conditions.get(line)?, context, place)
}
