//! TLS of `bind` and `server` lines.

use super::{Context, Options};
use crate::sample::{Expr, Place};
use crate::tls::{Connector, Endpoint, Names, Spoken, Store, Wrong, is_kept};
use haproxy_cfg_parser::model::{
    self, Arg, Bind, Call, CheckAction, CheckKind, CheckStep, Config, FormatPart, Mode, Proxy, ServerLine,
};
use haproxy_cfg_parser::{Diagnostic, Severity, SystemWorld};
use std::sync::Arc;

/// Reads the certificates that the global and `crt-store` sections name.
pub(super) fn store(config: &Config, options: &Options<'_>, findings: &mut Vec<Diagnostic>) -> Arc<Store> {
    let (store, wrong) = Store::new(config, options.world);
    let mut context = Context::new(config, None);
    for (place, reason) in wrong {
        context.problem(place.as_ref(), reason);
    }
    findings.append(&mut context.diagnostics);
    // Tickets that other nodes can open are good beyond a reload.
    if let Some(seeds) = options.previous.and_then(|plan| plan.store.lines.seeds()) {
        store.seed(&seeds);
    }
    Arc::new(store)
}

/// A finding for each thing beside certificates that was left out.
pub(super) fn remarks(store: &Store) -> Vec<Diagnostic> {
    let finding = |(severity, text)| Diagnostic {
        severity,
        place: None,
        span: None,
        message: format!("config : {text}"),
        help: None,
    };
    store.remarks().into_iter().map(finding).collect()
}

/// The maker of TLS sessions for clients of a `bind` line; none without `ssl`, and where the line is wrong.
pub(super) fn endpoint(
    line: &Bind,
    proxy: &Proxy,
    options: &Options<'_>,
    context: &mut Context<'_>,
) -> Option<Arc<Endpoint>> {
    if !line.options.ssl {
        return None;
    }
    let speaks_http = proxy.mode == Mode::Http;
    let addresses: Vec<&str> = line.addresses.iter().map(|address| address.1.as_str()).collect();
    let title = addresses.join(",");
    let keeps = keeps(context);
    let compiled = Endpoint::compile(line, proxy, (speaks_http, keeps), &context.store, options.world);
    let mut wrong = |reason: String| {
        context.diagnostics.push(Diagnostic {
            severity: Severity::Alert,
            place: Some(line.place.clone()),
            span: None,
            message: format!("Proxy '{}': {reason}", proxy.name),
            help: None,
        });
    };
    match compiled {
        Ok(endpoint) => {
            let endpoint = Arc::new(endpoint);
            for text in endpoint.remarks() {
                context.found(Severity::Notice, &line.place, text);
            }
            context.store.follow(&endpoint);
            return Some(endpoint);
        }
        Err(Wrong::Word(reason)) => {
            let reason = apart(&reason, context);
            context.error(&line.place, format!("'bind {title}' in section 'frontend' : {reason}"));
        }
        Err(Wrong::Line(reason, end)) => {
            wrong(format!("{reason} bind '{title}' at [{}]{end}", line.place));
        }
        Err(Wrong::Need(reason)) => wrong(reason),
    }
    None
}

/// The maker of TLS sessions to a server; none without `ssl` and `check-ssl`, and where no command may switch it on.
///
/// # Errors
/// The server's line is wrong: why.
pub(super) fn connector(
    line: &ServerLine,
    proxy: &Proxy,
    context: &mut Context<'_>,
) -> Result<Option<Arc<Connector>>, String> {
    let encrypted = |step: &CheckStep| matches!(&step.action, CheckAction::Connect(connect) if connect.ssl);
    let checks = line.others.iter().any(|(name, _)| *name == "check-ssl")
        || proxy.checks.http.iter().chain(&proxy.checks.tcp).any(encrypted);
    if !line.ssl && !line.may_use_ssl && !checks {
        return Ok(None);
    }
    let name = line.sni.as_ref().map(|name| {
        Expr::compile(name, context, Place::HttpRequestBackend)
            .ok_or("the 'sni' expression cannot be used here")
    });
    let speaks_http = Spoken {
        in_traffic: proxy.mode == Mode::Http,
        in_checks: matches!(proxy.checks.kind, CheckKind::Http(_)),
    };
    let says = line.others.iter().any(|(name, _)| *name == "sni-auto");
    let asks = says || context.store.defaults.server.asks_host == Some(true);
    if says && !speaks_http.in_traffic {
        let text = "'sni-auto' has no effect in 'mode tcp', where requests have no host.";
        context.found(Severity::Notice, &line.place, text);
    }
    let names = Names {
        said: name.transpose()?,
        host: if speaks_http.in_traffic && asks { host(line, context) } else { None },
        checked: checked_host(&proxy.checks.kind),
        omits_ip_sni: false,
    };
    session(line, names, speaks_http, context).map(Some)
}

/// The host that a request is for.
fn host(line: &ServerLine, context: &mut Context<'_>) -> Option<Expr> {
    let expression = model::Expr {
        fetch: Call { name: "req.hdr", args: vec![Arg::Str("host".into())] },
        converters: vec![Call { name: "host_only", args: Vec::new() }],
        text: "req.hdr(host),host_only".into(),
        place: line.place.clone(),
    };
    Expr::compile(&expression, context, Place::HttpRequestBackend)
}

/// The host that the line `option httpchk` names.
fn checked_host(kind: &CheckKind) -> Option<String> {
    let CheckKind::Http(Some(request)) = kind else { return None };
    let (_, value) = request.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("host"))?;
    let [FormatPart::Text(host)] = &value.parts[..] else { return None };
    let port = host.rfind(':').filter(|&colon| !host[colon..].contains(']'));
    Some(host[..port.unwrap_or(host.len())].to_ascii_lowercase())
}

/// The maker of a line's TLS sessions, which ask for one of `names`.
///
/// # Errors
/// The server's line is wrong: why.
pub(super) fn session(
    line: &ServerLine,
    names: Names,
    spoken: Spoken,
    context: &mut Context<'_>,
) -> Result<Arc<Connector>, String> {
    let system = SystemWorld::default();
    let world = context.read.unwrap_or(&system);
    let keeps = keeps(context);
    let connector = Connector::compile(line, (names, spoken, keeps), &context.store, world)
        .map_err(|reason| apart(&reason, context))?;
    let connector = Arc::new(connector);
    context.store.follow_server(&connector);
    Ok(connector)
}

/// Tells the cause of what is wrong, where it stands on a second line, as a finding of its own, and returns the first line.
fn apart(reason: &str, context: &mut Context<'_>) -> String {
    let (first, cause) =
        reason.split_once('\n').map_or((reason, None), |(first, cause)| (first, Some(cause)));
    if let Some(cause) = cause {
        context.alert(format!("config : {cause}"));
    }
    first.to_owned()
}

/// Some expression asks sessions for what they keep only then.
fn keeps(context: &Context<'_>) -> bool {
    context.config.uses.first(|word| is_kept(word.name)).is_some()
}
