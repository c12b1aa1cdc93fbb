//! Compiles a proxy's `filter opentelemetry` lines and their exporter configuration files.

use crate::Filter;
use crate::setup::{self, Exporter, Setup};
use crate::stream::Tracer;
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::{self, Mode, Otel, OtelOther, Place, Proxy, Refusal};
use lb_proxy::compile::Context;
use lb_proxy::model::log::{Identity, Logger, resolve};
use lb_proxy::model::module::FilterLine;
use lb_tls::Connector;
use std::sync::Arc;

/// Compiles one filter, recording diagnostics for it and its files.
pub(crate) fn build(
    line: &FilterLine<'_>,
    context: &mut Context<'_>,
) -> Option<Box<dyn lb_proxy::model::filter::Filter>> {
    let proxy = context.proxy?;
    let line = proxy.otel.iter().find(|otel| otel.place == *line.place)?;
    let mut filter = filter(proxy, line, context)?;
    if let Some(all) = context.modules.get::<crate::queue::AllCounts>()
        && let Some(counts) = all.0.get(&(proxy.name.clone(), line.id.clone()))
    {
        filter.queue.counts = Arc::clone(counts);
    }
    Some(Box::new(Tracer(Arc::new(filter))))
}

fn filter<'a>(proxy: &'a Proxy, line: &'a Otel, context: &mut Context<'a>) -> Option<Filter> {
    report_unsupported(line, context);
    if proxy.mode == Mode::Tcp {
        let scopes = line.scopes.iter().chain(line.groups.iter().flat_map(|group| &group.scopes));
        let uses = |scope: &&model::OtelScope| {
            !scope.contexts.is_empty() || scope.spans.iter().any(|span| !span.inject.is_empty())
        };
        for scope in scopes.filter(uses) {
            let text = format!(
                "otel-scope '{}' : in 'mode tcp' there are no headers to inject or extract.",
                scope.name
            );
            context.warning(&scope.place, text);
        }
    }

    let file: Arc<str> = line.setup.path.as_str().into();
    let (setup, diagnostics) = setup::read(&line.setup.content);
    for (severity, number, text) in diagnostics {
        let place = Place { file: Arc::clone(&file), line: number };
        match severity {
            Severity::Alert => context.error(&place, format!("{text}.")),
            severity => context.found(severity, &place, format!("{text}.")),
        }
    }

    let setup = setup?;
    let connector = connector(&setup, line, context)?;
    let mut logs = Proxy::default();
    logs.logs.clone_from(&line.logs);
    let targets = resolve(&logs, &context.config.global);
    let identity = Identity::of(Some(proxy), &context.config.global);
    let logger = Logger::compile(&targets, identity, context);
    Some(Filter::compile(line, setup, connector, logger, context))
}

/// Reports the filter directives that lb does not implement, such as those for metrics and logs. Harmless
/// ones get a notice, and the others an error.
fn report_unsupported(line: &Otel, context: &mut Context<'_>) {
    for (other, place) in &line.others {
        let text = match other {
            OtelOther::DebugLevel => {
                let text = "'debug-level' has no effect in lb and is ignored.";
                context.found(Severity::Notice, place, text);
                continue;
            }
            OtelOther::Instrument => Refusal::OtelMetrics,
            OtelOther::LogRecord => Refusal::OtelLogs,
            OtelOther::UseVars => Refusal::OtelVariables,
        };
        context.error(place, format!("{text}."));
    }
    if !line.logs.is_empty() && !line.dontlog_normal {
        let text = "lb logs only the errors of traces, as if 'option dontlog-normal' were set.";
        context.difference("Tracing", &line.place, text);
    }
}

/// Builds the TLS connector for the collector. Returns `Some(None)` if TLS is not used, and `None`
/// after recording an error.
fn connector(setup: &Setup, line: &Otel, context: &mut Context<'_>) -> Option<Option<Arc<Connector>>> {
    let Exporter::Http(http) = &setup.exporter else { return Some(None) };
    if !http.url.starts_with("https:") {
        return Some(None);
    }
    let verify = http.skip_verify.then_some(false);
    match lb_proxy::compile::http_connector(&line.place, http.ca_file.as_deref(), verify, context) {
        Ok(connector) => Some(Some(connector)),
        Err(reason) => {
            context.error(&line.place, format!("'filter opentelemetry' : {}: {reason}", http.url));
            None
        }
    }
}
