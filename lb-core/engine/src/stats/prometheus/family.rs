//! Defines the metric families and collects their samples in batches.

use super::columns::{ColumnReader, write_extra};
use super::latency::{self, LATENCIES};
use super::lines::Lines;
use super::metric::{self, Form, Metric};
use super::query::{Query, Scope};
use super::rows::Rows;
use crate::stats::column::Column;
use crate::stats::resolvers::{COUNTERS, NameserverCounter, nameservers};
use crate::stats::{FIELDS, Process, Row, Value, column};
use haproxy_cfg_parser::raw;
use lb_proxy::base::table::Table;
use lb_proxy::model::plan::Plan;
use prometheus::{TextEncoder, proto};
use std::sync::Arc;

/// The inputs of one scrape.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) plan: Arc<Plan>,
    pub(super) process: Arc<Process>,
    pub(super) query: Query,
}

/// A Prometheus metric family. The variant determines where its samples come from.
#[derive(Clone, Copy)]
pub(super) enum Family {
    /// A process metric, usually a field of `show info`.
    Process(&'static metric::ProcessMetric),
    /// A column of `show stat`.
    Column(Scope, &'static Metric),
    /// A column of `show stat` that only `extra-counters` selects.
    Extra(Scope, &'static Column),
    /// A latency histogram, by its index in `LATENCIES`, which lists pairs of name and help text.
    Latency(Scope, usize),
    /// A per-nameserver counter.
    Nameserver(&'static NameserverCounter),
    /// A per-stick-table gauge.
    Table(&'static TableMetric),
}

/// A stick table metric: its name, help text and reader.
pub(super) type TableMetric = (&'static str, &'static str, fn(&Table) -> u64);

const TABLES: &[TableMetric] = &[
    ("size", "Stick table size.", |table| table.spec.size),
    ("used", "Number of entries used in this stick table.", |table| table.used() as u64),
    (
        "local_updates",
        "Updates of this stick table that this process has queued for others.",
        Table::local_updates,
    ),
];

/// Iterates over all families: HAProxy's first, then lb's own.
pub(super) fn all() -> impl Iterator<Item = Family> + Send {
    let scopes = [Scope::Frontend, Scope::Listener, Scope::Backend, Scope::Server];
    let process = metric::PROCESS_METRICS.iter().map(Family::Process);
    let columns = scopes.into_iter().flat_map(|scope| {
        let in_scope = metric::METRICS.iter().filter(move |metric| metric.scopes & scope as u8 != 0);
        let extra = column::protocol_columns().map(move |column| Family::Extra(scope, column));
        in_scope.map(move |metric| Family::Column(scope, metric)).chain(extra)
    });
    let latencies = [Scope::Backend, Scope::Server]
        .into_iter()
        .flat_map(|scope| (0..LATENCIES.len()).map(move |index| Family::Latency(scope, index)));
    let tables = TABLES.iter().map(Family::Table);
    process.chain(columns).chain(tables).chain(COUNTERS.iter().map(Family::Nameserver)).chain(latencies)
}

impl Family {
    /// Returns the family's full metric name.
    pub(super) fn name(self) -> String {
        let scope = |scope| match scope {
            Scope::Process => "process",
            Scope::Frontend => "frontend",
            Scope::Listener => "listener",
            Scope::Backend => "backend",
            Scope::Server => "server",
            Scope::Resolver => "resolver",
            Scope::Table => "sticktable",
        };
        match self {
            Self::Process(metric) => format!("haproxy_process_{}", metric.name),
            Self::Nameserver(counter) => format!("haproxy_resolver_{}", counter.name),
            Self::Table((name, ..)) => format!("haproxy_sticktable_{name}"),
            Self::Column(object_scope, metric) => format!("haproxy_{}_{}", scope(object_scope), metric.name),
            Self::Extra(object_scope, column) => format!("haproxy_{}_{}", scope(object_scope), column.name),
            Self::Latency(object_scope, index) => {
                format!(
                    "lb_{}_{}_time_seconds",
                    scope(object_scope),
                    LATENCIES.get(index).map_or("", |one| one.0)
                )
            }
        }
    }

    pub(super) fn scope(self) -> Scope {
        match self {
            Self::Process(_) => Scope::Process,
            Self::Nameserver(_) => Scope::Resolver,
            Self::Table(_) => Scope::Table,
            Self::Column(scope, _) | Self::Extra(scope, _) | Self::Latency(scope, _) => scope,
        }
    }

    /// Returns whether the switches in `query` allow this family, whatever `scope` and `metrics` select.
    fn is_enabled_by(self, query: &Query) -> bool {
        match self {
            Self::Extra(..) => query.has_extra_counters,
            Self::Latency(Scope::Server, _) => !query.no_server_histograms,
            _ => true,
        }
    }

    /// Returns the text of the `# HELP` line.
    pub(super) fn help(self) -> &'static str {
        match self {
            Self::Process(metric) => metric.help(),
            Self::Nameserver(counter) => counter.doc,
            Self::Table((_, doc, _)) => doc,
            Self::Column(_, metric) if metric.form == Form::Codes => "Responses by status class",
            Self::Column(_, metric) => {
                let doc = column::named(metric.column).map_or(metric.column, |column| column.doc);
                // The metric's name has the unit, which is not the column's.
                doc.trim_end_matches(", in milliseconds")
            }
            Self::Extra(_, column) => column.doc,
            Self::Latency(_, index) => LATENCIES.get(index).map_or("", |one| one.1),
        }
    }

    /// Returns the Prometheus metric type.
    fn kind(self) -> proto::MetricType {
        match self {
            Self::Process(metric) if metric.counter => proto::MetricType::COUNTER,
            Self::Column(_, metric) if metric.counter => proto::MetricType::COUNTER,
            // HAProxy declares all of these as counters, even the numbers of open connections.
            Self::Extra(..) => proto::MetricType::COUNTER,
            Self::Latency(..) => proto::MetricType::HISTOGRAM,
            _ => proto::MetricType::GAUGE,
        }
    }

    /// Creates a collector that reads this family from `source`.
    pub(super) fn collector(self, source: &Arc<Source>) -> FamilyCollector {
        FamilyCollector { family: self, source: Arc::clone(source), has_header: false }
    }
}

/// Collects the samples of one family in batches.
pub(super) struct FamilyCollector {
    family: Family,
    source: Arc<Source>,
    /// Whether the `# HELP` and `# TYPE` lines have been written. A family without samples has none.
    has_header: bool,
}

impl FamilyCollector {
    /// Appends the next samples, if there are any. Returns whether another batch follows. `rows` is kept from one
    /// family to the next.
    pub(super) fn write_batch(&mut self, rows: &mut Option<Rows>, out: &mut String) -> bool {
        let family = self.family;
        if !family.is_enabled_by(&self.source.query) {
            return false;
        }
        let name = family.name();
        if !self.source.query.wants(family.scope(), &name) {
            return false;
        }

        let metrics: Vec<Sample> = match family {
            Family::Process(metric) => metric.metric(&self.source).into_iter().collect(),
            Family::Nameserver(counter) => nameservers(&self.source.plan)
                .map(|(section, server)| {
                    let labels =
                        vec![label("resolver", &section.config.name), label("nameserver", &server.name)];
                    number(labels, as_number(&Value::U64(counter.read(server))).unwrap_or_default())
                })
                .collect(),
            Family::Table((.., read)) => {
                let table_sample = |table: &Arc<Table>| {
                    let labels = vec![label("name", &table.spec.name), label("type", table.spec.key.name())];
                    number(labels, as_number(&Value::U64(read(table))).unwrap_or_default())
                };
                self.source.plan.tables.all().iter().map(table_sample).collect()
            }
            Family::Column(_, metric) => {
                let reader = ColumnReader::new(metric);
                return self.write_rows(rows, out, &name, |row, lines| reader.write(row, lines));
            }
            Family::Extra(_, column) => {
                return self.write_rows(rows, out, &name, |row, lines| write_extra(column, row, lines));
            }
            Family::Latency(_, index) => {
                return self.write_rows(rows, out, &name, |row, lines| latency::write(index, row, lines));
            }
        };

        let mut encoded = proto::MetricFamily::default();
        encoded.set_name(name);
        encoded.set_help(family.help().to_owned());
        encoded.set_field_type(family.kind());
        encoded.set_metric(metrics.into_iter().map(|one| one.finish(family.kind())).collect());
        // The encoder fails, without writing anything, only for a family that has no samples.
        let _ = TextEncoder::new().encode_utf8(&[encoded], out);
        false
    }

    /// Appends what `write` produces for the next batch of rows, with the header before the first sample.
    fn write_rows(
        &mut self,
        rows: &mut Option<Rows>,
        out: &mut String,
        name: &str,
        write: impl Fn(&Row<'_>, &mut Lines<'_>),
    ) -> bool {
        let rows = rows.get_or_insert_with(|| Rows::new(self.family.scope(), &self.source.plan));
        let start = out.len();
        let has_more = rows.write_batch(&self.source, out, name, write);

        if out.len() > start && !self.has_header {
            self.has_header = true;
            let help = self.family.help().replace('\\', "\\\\").replace('\n', "\\n");
            let kind = match self.family.kind() {
                proto::MetricType::COUNTER => "counter",
                proto::MetricType::GAUGE => "gauge",
                proto::MetricType::HISTOGRAM => "histogram",
                proto::MetricType::SUMMARY => "summary",
                proto::MetricType::UNTYPED => "untyped",
            };
            out.insert_str(start, &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        }
        has_more
    }
}

/// A value or histogram with its labels.
pub(super) struct Sample {
    pub(super) labels: Vec<proto::LabelPair>,
    pub(super) content: Content,
}

/// The value of a sample.
pub(super) enum Content {
    Number(f64),
    Histogram(proto::Histogram),
}

impl Sample {
    pub(super) fn finish(self, kind: proto::MetricType) -> proto::Metric {
        let mut metric = proto::Metric::from_label(self.labels);
        match self.content {
            Content::Number(value) if kind == proto::MetricType::COUNTER => {
                let mut counter = proto::Counter::default();
                counter.set_value(value);
                metric.set_counter(counter);
            }
            Content::Number(value) => {
                let mut gauge = proto::Gauge::default();
                gauge.set_value(value);
                metric.set_gauge(gauge);
            }
            Content::Histogram(histogram) => metric.set_histogram(histogram),
        }
        metric
    }
}

pub(super) fn label(name: &str, value: &str) -> proto::LabelPair {
    let mut pair = proto::LabelPair::default();
    pair.set_name(name.to_owned());
    // Prometheus rejects a scrape that is not UTF-8.
    pair.set_value(raw::shown(value).into_owned());
    pair
}

pub(super) fn number(labels: Vec<proto::LabelPair>, value: f64) -> Sample {
    Sample { labels, content: Content::Number(value) }
}

/// Converts a statistics value to a float. Returns `None` if it is empty or text.
#[expect(clippy::cast_precision_loss, reason = "Prometheus values are 64-bit floats")]
pub(super) fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::U32(number) => Some(f64::from(*number)),
        Value::U64(number) => Some(*number as f64),
        Value::S32(number) => Some(f64::from(*number)),
        // Truncate to whole seconds, as HAProxy does.
        Value::Seconds(seconds) => Some(seconds.trunc()),
        Value::None | Value::Str(_) => None,
    }
}

impl metric::ProcessMetric {
    fn help(&self) -> &'static str {
        match self.source {
            metric::ValueSource::Field(name) | metric::ValueSource::TextField(name) => {
                FIELDS.iter().find(|field| field.name == name).map_or(name, |field| field.doc)
            }
            metric::ValueSource::Label(_, doc, _) => doc,
        }
    }

    fn metric(&self, source: &Source) -> Option<Sample> {
        let read = |name: &str| {
            let info_source = crate::stats::Source { plan: &source.plan, process: &source.process };
            FIELDS.iter().find(|field| field.name == name).map(|field| (field.read)(&info_source))
        };
        match self.source {
            metric::ValueSource::Field(name) => {
                Some(number(Vec::new(), as_number(&read(name)?).unwrap_or(0.0)))
            }
            metric::ValueSource::TextField(name) => {
                let Value::Str(text) = read(name)? else { return None };
                Some(number(vec![label(self.name, &text)], 1.0))
            }
            metric::ValueSource::Label(name, _, text) => {
                Some(number(vec![label(name, text(&source.process))], 1.0))
            }
        }
    }
}

/// Builds a cumulative histogram from per-bucket counts. The last count is for values above the
/// highest bound.
pub(super) fn histogram(bounds: &[f64], counts: &[u64], sum: f64) -> proto::Histogram {
    let mut histogram = proto::Histogram::default();
    let mut cumulative = 0;
    let mut buckets = Vec::new();
    for (bound, count) in bounds.iter().zip(counts) {
        cumulative += count;
        let mut bucket = proto::Bucket::default();
        bucket.set_upper_bound(*bound);
        bucket.set_cumulative_count(cumulative);
        buckets.push(bucket);
    }

    histogram.set_bucket(buckets);
    histogram.set_sample_count(counts.iter().sum());
    histogram.set_sample_sum(sum);
    histogram
}
