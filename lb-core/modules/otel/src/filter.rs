//! The compiled form of `filter opentelemetry`.

use super::Event;
use super::export_config::ExportConfig;
use super::names::Names;
use super::queue::Queue;
use super::sampler::Sampler;
use super::scope::{Scope, place};
use super::setup::Setup;
use haproxy_cfg_parser::model::{self, Class, Otel};
use lb_proxy::base::sample::Place;
use lb_proxy::model::log::Logger;
use lb_proxy::model::plan::Context;
use lb_proxy::model::sample::VarKey;
use lb_tls::Connector;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A compiled `filter opentelemetry` directive.
#[derive(Debug)]
pub(crate) struct Filter {
    /// The filter's `id` argument.
    pub(crate) id: String,
    /// Probability of tracing a stream (`rate-limit`), scaled so that 2^32 means 100%. `None` traces every
    /// stream.
    rate: Option<u32>,
    /// Whether a tracing error stops tracing for the rest of the exchange (`option hard-errors`).
    pub(super) hard_errors: bool,
    /// The `otel-scope` sections to run, indexed by the event that triggers them.
    scopes: Box<[Vec<Scope>]>,
    /// Interval between idle timeout events on an inactive stream.
    pub(super) idle: Option<Duration>,
    pub(super) names: Arc<Names>,
    pub(super) sampler: Sampler,
    pub(super) queue: Queue,
    /// Logger for tracing errors.
    pub(super) logger: Option<Logger>,
    /// The variable `sess.otel.uuid`, which is set to a new UUID for each traced stream. `None` if the
    /// configuration never uses the `var` fetch.
    pub(super) uuid: Option<VarKey>,
    /// Settings for the background task that exports the spans.
    export_config: Arc<ExportConfig>,
}

impl Filter {
    /// Compiles a filter for the current proxy section. Errors are recorded in `context`.
    pub(crate) fn compile<'a>(
        line: &'a Otel,
        setup: Setup,
        connector: Option<Arc<Connector>>,
        logger: Option<Logger>,
        context: &mut Context<'a>,
    ) -> Self {
        let names = Arc::new(Names::default());
        let mut scopes: Vec<Vec<Scope>> = (0..Event::COUNT).map(|_| Vec::new()).collect();
        for scope in &line.scopes {
            let Some(event) = scope.event else { continue };
            let compiled = Scope::compile(scope, &line.acls, &names, context, place(event));
            if let Some(compiled) = compiled
                && let Some(list) = scopes.get_mut(event as usize)
            {
                list.push(compiled);
            }
        }

        let reads_variables =
            context.config.uses.first(|word| word.class == Class::Fetch && word.name == "var");
        let uuid = model::VarName { scope: model::Scope::Sess, name: "otel.uuid".into() };
        let Setup { scope, resources, exporter, sampler, batching } = setup;
        let rate = if line.disabled { 0.0 } else { line.rate_limit / 100.0 };
        Self {
            id: line.id.clone(),
            rate: (rate < 1.0).then_some((rate * f64::from(u32::MAX)) as u32),
            hard_errors: line.hard_errors,
            idle: line.scopes.iter().filter_map(|scope| scope.idle).min(),
            scopes: scopes.into(),
            queue: Queue::new(batching),
            sampler,
            logger,
            uuid: reads_variables.map(|_| VarKey::new(&uuid)),
            export_config: Arc::new(ExportConfig {
                id: line.id.clone(),
                names: Arc::clone(&names),
                scope,
                resources,
                exporter,
                connector,
                batching,
            }),
            names,
        }
    }

    /// Compiles the `otel-scope` sections of the group `name`, for use by an `otel-group` rule. Returns
    /// `None` if the group does not exist.
    pub(crate) fn group<'a>(
        &self,
        line: &'a Otel,
        name: &str,
        context: &mut Context<'a>,
        place: Place,
    ) -> Option<Vec<Scope>> {
        let group = line.groups.iter().find(|group| group.name == name)?;
        let compile = |scope| Scope::compile(scope, &line.acls, &self.names, context, place);
        Some(group.scopes.iter().filter_map(compile).collect())
    }

    /// Decides whether to trace a new stream (`rate-limit`).
    pub(super) fn should_trace(&self) -> bool {
        self.rate.is_none_or(|rate| rate > fastrand::u32(..))
    }

    /// Returns a one-line status summary for operators.
    pub(crate) fn status(&self) -> String {
        let counts = &self.queue.counts;
        let sent = counts.sent.load(Relaxed);
        let dropped = counts.dropped.load(Relaxed);
        let state = match self.rate {
            Some(0) => "off".to_owned(),
            Some(rate) => format!("on for {:.2} % of streams", f64::from(rate) / f64::from(u32::MAX) * 100.0),
            None => "on".to_owned(),
        };
        format!("{state}, {} spans queued, {sent} sent, {dropped} dropped", self.queue.len())
    }

    pub(super) fn scopes(&self, event: Event) -> &[Scope] {
        self.scopes.get(event as usize).map_or(&[], |scopes| scopes)
    }

    /// Returns the export settings and the queue's receiver. Only the first call gets them.
    pub(super) fn export(&self) -> Option<(Arc<ExportConfig>, super::queue::SpanReceiver)> {
        Some((Arc::clone(&self.export_config), self.queue.take_receiver()?))
    }
}
