//! Compiles a proxy section into a frontend.

use super::page::page;
use super::{Options, condition, registry};
use crate::base::access::{self, Analysis, Refusal};
use crate::base::http::compression::Compression;
use crate::base::log::builtin::Builtin;
use crate::base::sample::Place;
use crate::model::acl::Selector;
use crate::model::filter::FilterEntry;
use crate::model::guard::RouteGuard;
use crate::model::log::{Format, Identity, Logger, Steps, Style, resolve};
use crate::model::plan::Context;
use crate::model::proxy::{ForwardFor, Frontend, Listener, Logging, Rules, Switch, SwitchTarget};
use crate::model::rule::{Kind, Replies, Ruleset};
use crate::model::sample::scan;
use haproxy_cfg_parser::model::{self, FormatPart, Mode};
use haproxy_cfg_parser::{may_serve_http, setting};
use lb_wire::http::HeaderKey;
use lb_wire::net::Probes;
use std::sync::{Arc, OnceLock, Weak};

/// The log-format aliases that delay a TCP session's log line until the session ends.
const END_OF_SESSION_ALIASES: &[&str] = &[
    "B", "ID", "U", "TR", "Ta", "Tc", "Td", "Th", "Ti", "Tq", "Tr", "Tt", "Tu", "Tw", "ac", "bc", "bq", "fc",
    "rc", "sc", "sq", "ts",
];

/// Name suffixes of the sample fetches that also delay the line. HAProxy does not wait for these fetches, and so logs
/// the values that they have at the start of the session.
const END_OF_SESSION_FETCHES: &[&str] =
    &["bytes_in", "bytes_out", "timer.data", "timer.total", "timer.user", "term_state", "term_events"];

/// Default of `tune.http.cookielen`.
const DEFAULT_COOKIE_LEN: usize = 63;

/// Compiles the frontend side of a proxy. Its backends are linked after all proxies are compiled.
pub(super) fn frontend(
    proxy: &model::Proxy,
    id: u32,
    listeners: Vec<Weak<Listener>>,
    options: &Options<'_>,
    context: &mut Context<'_>,
) -> Frontend {
    let limit = effective_maxconn(proxy.maxconn, options);
    let place = Place::HttpRequestFrontend;
    let monitor_fail = proxy
        .monitor_fail
        .iter()
        .filter_map(|fail| condition(Some(fail), context, place).ok().flatten())
        .collect();
    let (switching, text_maps): (Vec<Switch>, _) = context.with_text_maps(|context| {
        proxy.use_backend.iter().filter_map(|rule| compile_use_backend(rule, context)).collect()
    });

    let unique_id = proxy.unique_id_format.as_ref().and_then(|(format, place)| {
        if references_unique_id(format) {
            context.error(
                place,
                "'unique-id-format' : the format cannot refer to the unique ID itself; remove '%ID' and \
                 'unique-id'.",
            );
            return None;
        }
        // Compile `unique-id-format` like a backend's `http-request` rule, which allows both frontend and
        // backend fetches. The parser has already rejected fetches that this section may not use.
        let place = Place::HttpRequestBackend;
        let header = proxy.unique_id_header.as_ref().map(|name| HeaderKey::new(name));
        Some((Format::styled(format, context, place, Style::Id)?, header))
    });

    if !context.config.serves_http2() {
        for bind in proxy.binds.iter().filter(|bind| bind.options.get(setting::PROTO) == Some("h2")) {
            context.error(&bind.place, format!("{}.", model::Refusal::DisabledHttp2Listener));
        }
    }

    let rules = rules(proxy, context);
    let max_cookie_len = context.config.global.tune.http_cookielen.unwrap_or(DEFAULT_COOKIE_LEN);
    let log_steps = Steps::from_proxy(proxy);
    let step_logger = log_steps.map(|steps| Arc::new(FilterEntry::new("log-steps", Box::new(steps))));

    Frontend {
        extras: super::extras::frontend_extras(proxy, context),
        name: proxy.name.clone(),
        description: proxy.description.clone(),
        id,
        mode: proxy.mode,
        connections: registry::frontend_connections(options.previous, &proxy.name, limit),
        gate: registry::gate(
            if crate::model::plan::keeps_changes(context.config) { options.previous } else { None },
            &proxy.name,
        ),
        maxconn: limit,
        rate_limit: proxy.rate_limit_sessions.map_or(0, |max| u32::try_from(max).unwrap_or(u32::MAX)),
        timeouts: model::Timeouts {
            // Ignore `timeout connect` in a `frontend` section, which opens no server connections but may
            // inherit the setting from `defaults`.
            connect: if proxy.kind.is_backend() { proxy.timeouts.connect } else { None },
            ..proxy.timeouts
        },
        keeps_idle: proxy.options.has(setting::OPTION_IDLE_CLOSE_ON_RESPONSE),
        refuses_miscased_methods: !access::is_literal(proxy) && tests_method(proxy, context),
        turns_to_h2: context.config.serves_http2() && !proxy.options.has(setting::OPTION_DISABLE_H2_UPGRADE),
        // `tcpka` and `h1_case_adjust` are pairs of the client-side and the server-side setting.
        probes: proxy.options.tcpka.0.then(|| Probes::new(&proxy.client_probes)),
        options: effective_options(proxy, log_steps.is_some()),
        forwardfor: proxy.options.forwardfor.as_ref().map(forward_for),
        originalto: proxy.options.originalto.as_ref().map(forward_for),
        rules,
        cases: if proxy.options.h1_case_adjust.0 { context.cases.clone() } else { None },
        compression: Compression::of(proxy),
        filters: step_logger.into_iter().chain(context.filters.iter().cloned()).collect(),
        status_codes: context.config.global.status_codes,
        inspect_delay: proxy.tcp_inspect_delay,
        asks_kernel: context.uses_tcp_info(),
        reads_http: std::mem::take(&mut context.reads_http),
        // The guard comes first, because it determines whether the selector ignores case.
        route_guard: RouteGuard::new(proxy, &switching, &text_maps, context),
        switch_selector: Selector::new(switching.iter().map(|rule| rule.condition.as_ref()), context),
        switching,
        backends: OnceLock::new(),
        switch_places: proxy
            .use_backend
            .iter()
            .map(|rule| &rule.place)
            .chain(proxy.default_backend.iter().map(|(_, place)| place))
            .cloned()
            .collect(),
        default_backend: OnceLock::new(),
        log: logging(proxy, context),
        replies: Arc::new(Replies::compile(proxy, context)),
        monitor_uri: proxy.monitor_uri.as_ref().map(|uri| uri.to_vec()),
        monitor_fail,
        page: page(proxy, context),
        request_captures: std::mem::take(&mut context.request_captures),
        response_captures: std::mem::take(&mut context.response_captures),
        cookie_capture: proxy
            .capture_cookie
            .as_ref()
            .map(|capture| (capture.name.to_vec(), max_cookie_len.min(capture.len as usize))),
        unique_id,
        stats: registry::frontend_stats(options, &proxy.name),
        listeners,
    }
}

/// Returns true if a format references the unique ID, which would make `unique-id-format`
/// recursive.
fn references_unique_id(format: &model::LogFormat) -> bool {
    format.parts.iter().any(|part| match part {
        FormatPart::Text(_) => false,
        FormatPart::Alias { name, .. } => name == "ID",
        FormatPart::Expr { expr, .. } => expr.fetch.name == "unique-id",
    })
}

/// Returns the proxy's `maxconn`, falling back to the global one.
fn effective_maxconn(configured: Option<u64>, options: &Options<'_>) -> u32 {
    u32::try_from(configured.unwrap_or(options.maxconn)).unwrap_or(u32::MAX)
}

/// Compiles `option forwardfor` or `option originalto`.
pub(super) fn forward_for(option: &model::ForwardFor) -> ForwardFor {
    ForwardFor {
        header: HeaderKey::new(&option.header),
        except: option.except.clone(),
        if_none: option.if_none,
    }
}

/// Returns whether `option http-restrict-req-hdr-names` applies to the section.
pub(super) fn has_name_policy(proxy: &model::Proxy, config: &model::Config) -> bool {
    proxy.options.unusual_names != model::UnusualNames::Preserve
        || config.modules.preserving_proxies.contains(&proxy.place)
}

/// Compiles a proxy's rulesets. Both sides of a `listen` section share them.
pub(super) fn rules(proxy: &model::Proxy, context: &mut Context<'_>) -> Rules {
    // HTTP rules are dropped from proxies that never see HTTP; the parser has already warned about
    // them.
    let config = context.config;
    // Test `is_empty` first because `may_serve_http` is slow: it searches the backends. Most TCP proxies have
    // no HTTP rules.
    let if_serves_http =
        |rules| if <[_]>::is_empty(rules) || may_serve_http(proxy, config) { rules } else { &[] };
    // Password hashes are computed asynchronously, by implicit rules. The conditions of lines such as `use_backend`
    // cannot wait, so their implicit rules are added to the `redirect` ruleset. That ruleset runs last, and also after
    // `http-request allow`.
    let routing_hash_rules = std::mem::take(&mut context.hash_rules.pending);
    Rules {
        tcp_request_connection: Ruleset::compile(&proxy.tcp_request_connection, Kind::TcpConnection, context),
        tcp_request_session: Ruleset::compile(&proxy.tcp_request_session, Kind::TcpSession, context),
        tcp_request_content: Ruleset::compile(&proxy.tcp_request_content, Kind::TcpContent, context),
        // The frontend gets no `tcp-response content` rules, because the backend runs them, even in a
        // `listen` section.
        tcp_response_content: Ruleset::default(),
        http_request: Ruleset::compile(if_serves_http(&proxy.http_request), Kind::HttpRequest, context),
        unusual_names: proxy.options.unusual_names,
        has_name_policy: has_name_policy(proxy, config),
        header_names: super::header_names::header_names(proxy),
        is_literal: access::is_literal(proxy),
        tests_documents: tests_documents(proxy, context),
        refusal: Refusal::of(proxy),
        can_stop: access::can_stop(proxy),
        redirect: {
            context.hash_rules.pending = routing_hash_rules;
            Ruleset::compile(if_serves_http(&proxy.redirects), Kind::HttpRequest, context)
        },
        http_response: Ruleset::compile(if_serves_http(&proxy.http_response), Kind::HttpResponse, context),
        http_after_response: Ruleset::compile(
            if_serves_http(&proxy.http_after_response),
            Kind::HttpAfterResponse,
            context,
        ),
    }
}

/// Returns whether a refusal by the section, or by a backend that it can select, depends on a field of the body.
pub(crate) fn tests_documents(proxy: &model::Proxy, context: &Context<'_>) -> bool {
    let has_rules = proxy.rules().next().is_some() || proxy.kind.is_frontend();
    has_rules && context.uses_fetch_prefix("req.body") && context.access().tests_documents(proxy)
}

/// Returns whether the frontend, or a backend that it can select, reads the request's method.
fn tests_method(frontend: &model::Proxy, context: &Context<'_>) -> bool {
    let reads_method = |proxy: &model::Proxy| {
        let of_rules = proxy.rules().filter_map(|rule| rule.condition.as_ref());
        let conditions = of_rules.chain(proxy.use_backend.iter().filter_map(|rule| rule.condition.as_ref()));
        let mut terms = conditions.flat_map(|condition| condition.any_of.iter().flatten());
        terms.any(|term| matches!(&term.test, model::Test::Named(name) if name.starts_with("METH_")))
            || scan::expressions(proxy)
                .into_iter()
                .any(|expr| expr.fetch.name == "method" && !is_in_reply(proxy, expr))
    };
    let is_reading_backend = |proxy: &model::Proxy| proxy.kind.is_backend() && reads_method(proxy);
    context.uses(|name| name == "method")
        && (reads_method(frontend)
            || Analysis::can_select(frontend, |name| match name {
                Some(name) => context.has_proxy(name, is_reading_backend),
                None => context.config.proxies.iter().any(is_reading_backend),
            }))
}

/// Returns whether `expr` is part of the response of a `return` rule, where it decides nothing.
fn is_in_reply(proxy: &model::Proxy, expr: &model::Expr) -> bool {
    let replies = proxy.rules().filter(|rule| rule.action.name == "return");
    replies.flat_map(|rule| &rule.action.args).flat_map(scan::in_argument).any(|own| std::ptr::eq(own, expr))
}

/// Compiles a `use_backend` rule. The backend name is resolved after all backends are compiled.
fn compile_use_backend(rule: &model::UseBackend, context: &mut Context<'_>) -> Option<Switch> {
    let condition = condition(rule.condition.as_ref(), context, Place::HttpRequestFrontend).ok()?;
    let target = match &rule.target.parts[..] {
        [] => SwitchTarget::Fixed(OnceLock::new(), String::new()),
        [FormatPart::Text(name)] => SwitchTarget::Fixed(OnceLock::new(), name.display().to_owned()),
        _ => SwitchTarget::Computed(Format::compile(&rule.target, context, Place::HttpRequestFrontend)?),
    };
    Some(Switch { condition, target })
}

/// Compiles the proxy's log targets.
pub(super) fn logger(proxy: &model::Proxy, context: &mut Context<'_>) -> Option<Arc<Logger>> {
    let global = &context.config.global;
    let targets = resolve(proxy, global);
    let identity = Identity::of(Some(proxy), global);
    Logger::compile(&targets, identity, context).map(Arc::new)
}

/// Compiles the proxy's log targets and format. The format is `log-format` if set, otherwise that of an
/// option such as `option httplog`, otherwise the default for the proxy's mode.
fn logging(proxy: &model::Proxy, context: &mut Context<'_>) -> Logging {
    let logger = logger(proxy, context);
    let is_http = proxy.mode == Mode::Http;
    // The value of `httplog` is whether the option has the `clf` argument.
    let builtin = match (proxy.options.httplog, proxy.options.tcplog) {
        (Some(true), _) if is_http => Builtin::Clf,
        (Some(false), _) if is_http => Builtin::Http,
        _ if is_http && proxy.options.httpslog => Builtin::Https,
        (_, true) if proxy.options.tcplog_clf => Builtin::TcpClf,
        (_, true) => Builtin::Tcp,
        // The parser has warned about these fallbacks.
        (Some(true), _) if proxy.mode == Mode::Tcp => Builtin::TcpClf,
        (httplog, _) if proxy.mode == Mode::Tcp && (httplog.is_some() || proxy.options.httpslog) => {
            Builtin::Tcp
        }
        _ if is_http => Builtin::DefaultHttp,
        _ => Builtin::DefaultTcp,
    };

    let configured = proxy.log_format.as_ref().map(|(format, _)| format.clone());
    // As in HAProxy, the default HTTP format logs only the requests that could be parsed.
    let readable_only = configured.is_none() && builtin == Builtin::DefaultHttp;
    let format = configured.unwrap_or_else(|| builtin.format());
    let error_format =
        proxy.error_log_format.as_ref().and_then(|(format, _)| Format::compile(format, context, Place::Log));

    // List every format that this frontend may log. That includes all log profiles, because `do-log` can name any.
    let config = context.config;
    let steps = || config.log_profiles.iter().flat_map(|profile| &profile.steps);
    let formats = || {
        let configured = std::iter::once(&format).chain(proxy.log_format_sd.iter().map(|(format, _)| format));
        configured.chain(steps().flat_map(|step| step.format.iter().chain(&step.sd)))
    };

    if context.uses(|name| name == "txn.id32") {
        lb_wire::process::live().number_exchanges_consecutively();
    }

    // The start of the line for a connection that fails before it becomes a session, as in a failed TLS handshake.
    let refusal = Format::compile(&Builtin::Refusal.format(), context, Place::Log);
    Logging {
        logger,
        // The server connection's local address, remote address, TCP statistics and TLS session are each collected only
        // if a fetch reads them.
        asks_near: context.uses_fetch_prefix("bc_src"),
        asks_far: context.uses_fetch_prefix("bc_dst"),
        asks_server_kernel: context.uses_fetch_prefix("bc_rtt"),
        asks_server_tls: context.uses_fetch_prefix("ssl_bc") || context.uses_fetch_prefix("ssl_s_"),
        // A TCP session is logged as soon as the server is connected, unless a format needs its final values.
        early: !is_http && Steps::from_proxy(proxy).is_none() && !formats().any(needs_end_of_session),
        // The targets of a `log-forward` section receive only relayed messages.
        refusal: if proxy.mode == Mode::LOG { None } else { refusal },
        format: Format::compile(&format, context, Place::Log),
        error_format,
        readable_only,
        ..Logging::default()
    }
}

/// Returns the section's options, without those that other settings override.
fn effective_options(proxy: &model::Proxy, has_log_steps: bool) -> model::Options {
    let mut options = proxy.options.clone();
    // `log-steps` overrides `option logasap`. `option dontlog-normal` does not suppress the `Connect from` line.
    options.logasap &= !has_log_steps;
    options.dontlog_normal &= has_log_steps || !uses_default_log_format(proxy);
    options
}

/// Returns whether the proxy logs the default `Connect from` line, which does not depend on the outcome.
fn uses_default_log_format(proxy: &model::Proxy) -> bool {
    let options = &proxy.options;
    let has_format =
        proxy.log_format.is_some() || options.httplog.is_some() || options.httpslog || options.tcplog;
    !has_format && matches!(proxy.mode, Mode::Http | Mode::Tcp)
}

/// Returns true if the format shows a value that is only known when a TCP session has ended.
fn needs_end_of_session(format: &model::LogFormat) -> bool {
    format.parts.iter().any(|part| match part {
        FormatPart::Text(_) => false,
        FormatPart::Alias { name, .. } => END_OF_SESSION_ALIASES.contains(&name.as_str()),
        FormatPart::Expr { expr, .. } => {
            END_OF_SESSION_FETCHES.iter().any(|ending| expr.fetch.name.ends_with(ending))
        }
    })
}
