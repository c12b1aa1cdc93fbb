//! Compiles the TLS settings of `bind` and `server` lines.
//!
//! Diagnostics follow HAProxy's formats, so [`Context`] has several methods to record them: `error` takes a location,
//! `alert` takes none, and `problem` takes an optional one. `found` omits HAProxy's `config : parsing` prefix.

use super::Options;
use crate::base::sample::Place;
use crate::model::plan::Context;
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::{
    self, Arg, Bind, Call, CheckAction, CheckKind, CheckStep, Config, FormatPart, Mode, Proxy, ServerLine,
};
use haproxy_cfg_parser::{Diagnostic, Severity, SystemWorld, setting};
use lb_tls::{
    Connector, Endpoint, EndpointError, EndpointUse, HttpUse, SniExpression, SniSources, Store, needs_capture,
};
use std::sync::Arc;

/// Reads the certificates that the global and `crt-store` sections name.
pub(super) fn store(config: &Config, options: &Options<'_>, diagnostics: &mut Vec<Diagnostic>) -> Arc<Store> {
    let (store, errors) = Store::new(config, options.world);
    let mut context = Context::new(config, None);
    for (place, reason) in errors {
        context.problem(place.as_ref(), reason);
    }
    diagnostics.extend(context.take_diagnostics());
    // TLS session ticket keys are derived from seeds that the cluster shares. Keep the seeds, so that
    // existing tickets remain valid after a reload.
    if let Some(seeds) = options.previous.and_then(|plan| plan.store.derived_ticket_keys.seeds()) {
        store.seed(&seeds);
    }
    Arc::new(store)
}

/// Returns the warnings from loading certificates, such as a skipped `.ocsp` file, as diagnostics.
pub(super) fn store_diagnostics(store: &Store) -> Vec<Diagnostic> {
    let to_diagnostic = |(severity, text)| Diagnostic::new(severity, None, format!("config : {text}"));
    store.take_diagnostics().into_iter().map(to_diagnostic).collect()
}

/// Compiles the TLS endpoint of a `bind` line. Returns `None` without `ssl`, or after recording an
/// error.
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
    let usage = EndpointUse { speaks_http, captures: needs_captured_data(context) };
    let compiled = Endpoint::compile(line, proxy, usage, &context.store, options.world);

    let mut report_proxy_error = |reason: String| {
        context.record(Diagnostic::new(
            Severity::Alert,
            Some(line.place.clone()),
            format!("Proxy '{}': {reason}", proxy.name),
        ));
    };
    match compiled {
        Ok(endpoint) => {
            let endpoint = Arc::new(endpoint);
            for text in endpoint.expiry_warnings() {
                context.found(Severity::Notice, &line.place, text);
            }
            if endpoint.enables_excluded_version() {
                warn_of_ignored_exclusions(&format!("bind '{title}'"), &line.place, context);
            }
            context.store.register_endpoint(&endpoint);
            return Some(endpoint);
        }
        Err(EndpointError::Keyword(reason)) => {
            let reason = report_cause_and_return_summary(&reason, context);
            context.error(&line.place, format!("'bind {title}' in section 'frontend' : {reason}"));
        }
        Err(EndpointError::BindLine(message_start, message_end)) => {
            report_proxy_error(format!("{message_start} bind '{title}' at [{}]{message_end}", line.place));
        }
        Err(EndpointError::Prerequisite(reason)) => report_proxy_error(reason),
    }
    None
}

/// Compiles a server's TLS client configuration. Returns `None` if the server can never use TLS: not for
/// traffic, not for checks, and not after a runtime API command.
///
/// # Errors
/// Returns the reason why the `server` line is invalid.
pub(super) fn connector(
    line: &ServerLine,
    proxy: &Proxy,
    context: &mut Context<'_>,
) -> Result<Option<Arc<Connector>>, String> {
    let checks = &context.config.check_section(line, proxy).unwrap_or(proxy).checks;
    let uses_tls = |step: &CheckStep| matches!(&step.action, CheckAction::Connect(connect) if connect.ssl);
    let has_tls_checks = line.has(setting::CHECK_SSL) || checks.http.iter().chain(&checks.tcp).any(uses_tls);
    if !line.ssl && !line.may_use_ssl && !has_tls_checks {
        return Ok(None);
    }

    let sni_expression = line.sni.as_deref().map(|sni_expression| {
        Expr::compile_for_server(sni_expression, context).ok_or("the 'sni' expression cannot be used here")
    });
    let http_use = HttpUse {
        in_traffic: proxy.mode == Mode::Http,
        in_checks: matches!(checks.kind, CheckKind::Http(_)),
    };
    let explicit_sni_auto = line.has(setting::SNI_AUTO);
    // Whether the CA file has the system's CAs, which enable `sni-auto`, is known only once it is loaded.
    let may_have_sni_auto = explicit_sni_auto
        || line.is_quic()
        || line.has(setting::CA_FILE)
        || context.store.defaults.server.sni_auto == Some(true);
    if explicit_sni_auto && !http_use.in_traffic {
        let text = "'sni-auto' has no effect in 'mode tcp', where there is no Host header.";
        context.difference("Protocols", &line.place, text);
    }

    let boxed = |expression: Expr| -> Box<dyn SniExpression> { Box::new(expression) };
    let sni_sources = SniSources {
        explicit: sni_expression.transpose()?.map(boxed),
        host: if http_use.in_traffic && may_have_sni_auto {
            host_expression(line, context).map(boxed)
        } else {
            None
        },
        check_host: health_check_host(&checks.kind, &checks.http),
        omits_ip_sni: false,
    };
    build_connector(line, sni_sources, http_use, context).map(Some)
}

/// Compiles the expression that extracts the request's host, for `sni-auto`.
fn host_expression(line: &ServerLine, context: &mut Context<'_>) -> Option<Expr> {
    let expression = model::Expr {
        fetch: Call { name: "req.hdr", args: vec![Arg::Str("host".into())] },
        converters: vec![Call { name: "host_only", args: Vec::new() }],
        text: "req.hdr(host),host_only".into(),
        place: line.place.clone(),
    };
    // This `Place` is the processing stage that evaluates the expression. `model::Place` is a line in a file.
    Expr::compile(&expression, context, Place::HttpRequestBackend)
}

/// Returns the hostname from the `Host` header of the first `http-check send` or of `option httpchk`, without the port.
fn health_check_host(kind: &CheckKind, steps: &[CheckStep]) -> Option<String> {
    let CheckKind::Http(option) = kind else { return None };
    let sent = steps.iter().find_map(|step| match &step.action {
        CheckAction::Request(request) => Some(request),
        _ => None,
    });
    let mut headers = sent.into_iter().chain(option).flat_map(|request| &request.headers);
    let (_, value) = headers.find(|(name, _)| name.eq_ignore_ascii_case(b"host"))?;
    let [FormatPart::Text(host)] = &value.parts[..] else { return None };
    let host = host.display();
    let port = host.rfind(':').filter(|&colon| !host[colon..].contains(']'));
    Some(host[..port.unwrap_or(host.len())].to_ascii_lowercase())
}

/// Builds the TLS connector for a `server` line. `sni_sources` determines the SNI that the connector sends.
///
/// # Errors
/// Returns the reason why the `server` line is invalid.
pub(super) fn build_connector(
    line: &ServerLine,
    sni_sources: SniSources,
    http_use: HttpUse,
    context: &mut Context<'_>,
) -> Result<Arc<Connector>, String> {
    let host_files = SystemWorld::default();
    let file_access = context.read.unwrap_or(&host_files);
    let captures = needs_captured_data(context);
    let connector = Connector::compile(line, sni_sources, http_use, captures, &context.store, file_access)
        .map_err(|reason| report_cause_and_return_summary(&reason, context))?;

    // lb generates a nameless `server` line for its own HTTP client. The operator cannot edit it, so it gets no
    // warning.
    if !line.name.is_empty() && !line.is_quic() && connector.enables_excluded_version() {
        warn_of_ignored_exclusions(&format!("server '{}'", line.name), &line.place, context);
    }
    let has_own_name = line.sni.is_some() || line.has(setting::SNI_AUTO) || line.is_quic();
    if let Some(address) = connector.default_name()
        && line.ssl
        && !has_own_name
    {
        let name = if connector.name.is_some() {
            format!("the request's host or '{address}'")
        } else {
            format!("'{address}'")
        };
        let text = format!(
            "server '{}' trusts the system's CAs, so its certificate must match {name}. Set 'sni' or 'verifyhost' to \
             expect another name.",
            line.name
        );
        context.difference("TLS", &line.place, text);
    }
    let connector = Arc::new(connector);
    context.store.register_connector(&connector);
    Ok(connector)
}

fn warn_of_ignored_exclusions(subject: &str, place: &model::Place, context: &mut Context<'_>) {
    let remedy = "Use only 'ssl-min-ver' and 'ssl-max-ver' to fix.";
    context.warning(place, format!("no-sslv3/no-tlsv1x are ignored for {subject}. {remedy}"));
}

/// Returns the first line of an error. Any further lines hold the cause and are recorded as a
/// separate diagnostic.
fn report_cause_and_return_summary(reason: &str, context: &mut Context<'_>) -> String {
    let Some((first, cause)) = reason.split_once('\n') else { return reason.to_owned() };
    context.alert(format!("config : {cause}"));
    first.to_owned()
}

/// Returns whether the configuration uses a fetch, such as `ssl_fc_session_key`, whose data must be saved
/// during the TLS handshake.
fn needs_captured_data(context: &Context<'_>) -> bool {
    context.uses(needs_capture)
}
