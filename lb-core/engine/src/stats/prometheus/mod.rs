//! The Prometheus exporter (`http-request use-service prometheus-exporter`), which uses HAProxy's metric
//! names.
//!
//! The response is encoded a few hundred proxies or servers at a time. Even with many servers, a scrape
//! therefore uses little memory and delays other connections only briefly.

mod columns;
mod extension;
mod family;
mod latency;
mod lines;
mod metric;
mod query;
mod rows;

use crate::admin;
use family::{Family, FamilyCollector, Source};
use lb_proxy::base::http::message::Message;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::rule::error_reply;
use lb_proxy::model::service::{Answer, PIECE, Pieces, Service};
use prometheus::TextEncoder;
use prometheus::proto::MetricFamily;
use query::Query;
use std::sync::Arc;

/// The `prometheus-exporter` service.
pub(crate) struct Exporter {
    pub(crate) admin: Arc<admin::Context>,
}

impl Service for Exporter {
    fn name(&self) -> &'static str {
        "<PROMEX>"
    }

    fn reads_body(&self, _: &Exchange) -> bool {
        false
    }

    fn answer(self: Arc<Self>, exchange: &Exchange, _: Option<&[u8]>) -> Answer {
        let text = String::from_utf8_lossy(exchange.request.query().unwrap_or_default());
        let Some(query) = Query::parse(&text) else {
            return Answer::Message(error_reply(exchange, 400).as_ref().clone());
        };
        let head = Message::new(200)
            .header("cache-control", "no-cache")
            .header("content-type", prometheus::TEXT_FORMAT);
        let source = Arc::new(Source {
            plan: self.admin.active_plan.plan(),
            process: Arc::clone(&self.admin.process),
            query,
        });

        let mut metrics = self.admin.extension.metrics.as_ref().map(|metrics| metrics()).unwrap_or_default();
        for read in lb_proxy::model::module::all().iter().filter_map(|module| module.metrics) {
            metrics.extend(read(&source.plan));
        }
        // The problems belong to the engine, and `Module::metrics` receives only the plan.
        metrics.extend(crate::status::metrics(&self.admin, &source.plan));
        let added = extension::families(metrics, &source.query);

        let is_wanted = |name: &str| source.query.wants(query::Scope::Process, &query::with_prefix(name));
        let streamed = lb_proxy::model::module::all()
            .iter()
            .filter_map(|module| module.exposition)
            .map(|start| start(&source.plan, &is_wanted))
            .collect();
        Answer::Pieces(
            head,
            Box::new(Scrape { source, families: family::all(), current: None, rows: None, added, streamed }),
        )
    }
}

/// The state of a scrape response that is being generated.
struct Scrape<I> {
    source: Arc<Source>,
    families: I,
    current: Option<FamilyCollector>,
    rows: Option<rows::Rows>,
    /// Metric families contributed from outside this crate, such as the cluster's. They are written last.
    added: Vec<MetricFamily>,
    /// The remaining text of the modules that encode their own metrics. It is written first.
    streamed: Vec<Box<dyn Pieces>>,
}

impl<I: Iterator<Item = Family> + Send> Pieces for Scrape<I> {
    fn next(&mut self, out: &mut String) -> bool {
        while let Some(pieces) = self.streamed.last_mut() {
            if !pieces.next(out) {
                self.streamed.pop();
            }
            if !out.is_empty() {
                return true;
            }
        }

        for _ in 0..MAX_BATCHES {
            if !self.write_batch(out) {
                return false;
            }
            if out.len() >= PIECE {
                break;
            }
        }
        true
    }
}

/// Maximum number of row batches to process for one chunk of the response. Without this limit, filling a
/// chunk could take a long time when most rows are filtered out.
const MAX_BATCHES: usize = 16;

impl<I: Iterator<Item = Family>> Scrape<I> {
    /// Appends the next batch. Returns false after the last.
    fn write_batch(&mut self, out: &mut String) -> bool {
        let Some(current) = &mut self.current else {
            let Some(family) = self.families.next() else {
                self.rows = None;
                // The encoder fails only for a family without a name or samples.
                let _ = TextEncoder::new().encode_utf8(&self.added, out);
                return false;
            };
            if self.rows.as_ref().is_some_and(|rows| !rows.is_reusable_for(family.scope())) {
                self.rows = None;
            }
            self.current = Some(family.collector(&self.source));
            return true;
        };
        if !current.write_batch(&mut self.rows, out) {
            self.current = None;
        }
        true
    }
}

#[cfg(test)]
mod tests;
