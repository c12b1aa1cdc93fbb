//! Defines the metric families and collects their samples in batches.

use super::latency::LATENCIES;
use super::metric::{self, Form, Metric, Missing};
use super::query::{Query, Scope};
use crate::lease::FrontendState;
use crate::plan::Plan;
use crate::proxy::{Frontend, Listener};
use crate::server::{Operational, Server, admin};
use crate::stats::resolvers::{COUNTERS, NameserverCounter, nameservers};
use crate::stats::{FIELDS, Process, Row, RowFilter, Value, Walk, column};
use crate::table::Table;
use prometheus::proto;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The inputs of one scrape.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) plan: Arc<Plan>,
    pub(super) process: Arc<Process>,
    pub(super) query: Query,
}

/// A Prometheus metric family. The variant determines where its samples come from.
#[derive(Clone, Copy, Debug)]
pub(super) enum Family {
    /// A process metric, usually a field of `show info`.
    Process(&'static metric::ProcessMetric),
    /// A column of `show stat`.
    Column(Scope, &'static Metric),
    /// A latency histogram, by its index in `LATENCIES`.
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
];

/// Iterates over all families: HAProxy's first, then lb's own.
pub(super) fn all() -> impl Iterator<Item = Family> + Send {
    let scopes = [Scope::Frontend, Scope::Listener, Scope::Backend, Scope::Server];
    let process = metric::PROCESS_METRICS.iter().map(Family::Process);
    let columns = scopes.into_iter().flat_map(|scope| {
        let of_scope = metric::METRICS.iter().filter(move |metric| metric.scopes & scope as u8 != 0);
        of_scope.map(move |metric| Family::Column(scope, metric))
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
            Self::Process(fact) => format!("haproxy_process_{}", fact.name),
            Self::Nameserver(number) => format!("haproxy_resolver_{}", number.name),
            Self::Table((name, ..)) => format!("haproxy_sticktable_{name}"),
            Self::Column(at, metric) => format!("haproxy_{}_{}", scope(at), metric.name),
            Self::Latency(at, index) => {
                format!("lb_{}_{}_time_seconds", scope(at), LATENCIES.get(index).map_or("", |one| one.0))
            }
        }
    }

    fn scope(self) -> Scope {
        match self {
            Self::Process(_) => Scope::Process,
            Self::Nameserver(_) => Scope::Resolver,
            Self::Table(_) => Scope::Table,
            Self::Column(scope, _) | Self::Latency(scope, _) => scope,
        }
    }

    /// Returns the text of the `# HELP` line.
    pub(super) fn help(self) -> &'static str {
        match self {
            Self::Process(fact) => fact.help(),
            Self::Nameserver(number) => number.doc,
            Self::Table((_, doc, _)) => doc,
            Self::Column(_, metric) if metric.form == Form::Codes => "Responses by status class",
            Self::Column(_, metric) => {
                column::named(metric.column).map_or(metric.column, |column| column.doc)
            }
            Self::Latency(_, index) => LATENCIES.get(index).map_or("", |one| one.1),
        }
    }

    /// Returns the Prometheus metric type.
    pub(super) fn kind(self) -> proto::MetricType {
        match self {
            Self::Process(fact) if fact.counter => proto::MetricType::COUNTER,
            Self::Column(_, metric) if metric.counter => proto::MetricType::COUNTER,
            Self::Latency(..) => proto::MetricType::HISTOGRAM,
            _ => proto::MetricType::GAUGE,
        }
    }

    /// Creates a collector that reads this family from `source`.
    pub(super) fn collector(self, source: &Arc<Source>) -> FamilyCollector {
        FamilyCollector { family: self, source: Arc::clone(source), walk: None }
    }
}

/// Collects the samples of one family in batches.
pub(super) struct FamilyCollector {
    family: Family,
    source: Arc<Source>,
    /// Cursor over the `show stat` rows; `None` before the first batch and after the last.
    walk: Option<Walk>,
}

/// Rows visited per batch.
const BATCH_ROWS: usize = 256;

impl FamilyCollector {
    /// Returns the next samples, if there are any, and whether another batch follows.
    pub(super) fn next_batch(&mut self) -> (Option<proto::MetricFamily>, bool) {
        let family = self.family;
        let name = family.name();
        if !self.source.query.wants(family.scope(), &name) {
            return (None, false);
        }
        let metrics = match family {
            Family::Process(fact) => fact.metric(&self.source).into_iter().collect(),
            Family::Nameserver(counted) => nameservers(&self.source.plan)
                .map(|(section, server)| {
                    let labels =
                        vec![label("resolver", &section.config.name), label("nameserver", &server.name)];
                    number(labels, as_number(&Value::U64(counted.read(server))).unwrap_or_default())
                })
                .collect(),
            Family::Table((.., read)) => {
                let of = |table: &Arc<Table>| {
                    let labels = vec![label("name", &table.spec.name), label("type", table.spec.key.name())];
                    number(labels, as_number(&Value::U64(read(table))).unwrap_or_default())
                };
                self.source.plan.tables.all().iter().map(of).collect()
            }
            Family::Column(scope, metric) => self.rows(scope, |row, into| column_metrics(metric, row, into)),
            Family::Latency(scope, index) => {
                self.rows(scope, |row, into| into.extend(Latencies(row).metric(index)))
            }
        };
        if metrics.is_empty() {
            return (None, self.walk.is_some());
        }
        let mut whole = proto::MetricFamily::default();
        whole.set_name(name);
        whole.set_help(family.help().to_owned());
        whole.set_field_type(family.kind());
        whole.set_metric(metrics.into_iter().map(|one| one.finish(family.kind())).collect());
        (Some(whole), self.walk.is_some())
    }

    /// Collects samples by applying `read` to the next batch of `show stat` rows in `scope`, and adds the
    /// labels that identify each row.
    fn rows(&mut self, scope: Scope, read: impl Fn(&Row<'_>, &mut Vec<Sample>)) -> Vec<Sample> {
        let Source { plan, query, .. } = &*self.source;
        let only = RowFilter { no_maint: query.no_maint, ..RowFilter::default() };
        let mut walk = self.walk.take().unwrap_or_else(|| Walk::new(plan));
        let mut samples = Vec::new();
        for _ in 0..BATCH_ROWS {
            let Some(row) = walk.next(plan) else { return samples };
            let (is_of_scope, part, description) = match &row {
                Row::Frontend(one) => (scope == Scope::Frontend, None, one.description.as_deref()),
                Row::Backend(one) => (scope == Scope::Backend, None, one.description.as_deref()),
                Row::Listener(one, listener) => {
                    (scope == Scope::Listener, Some(("listener", &listener.name)), one.description.as_deref())
                }
                Row::Server(one, server) => {
                    (scope == Scope::Server, Some(("server", &server.name)), one.description.as_deref())
                }
            };
            if !is_of_scope || !only.wants(&row) {
                continue;
            }
            let from = samples.len();
            read(&row, &mut samples);
            for sample in samples.iter_mut().skip(from) {
                let mut labels = vec![label("proxy", row.proxy())];
                labels.extend(part.map(|(kind, name)| label(kind, name)));
                let text = description.filter(|_| query.descriptions);
                labels.extend(text.map(|text| label("desc", text)));
                labels.append(&mut sample.labels);
                sample.labels = labels;
            }
        }
        self.walk = Some(walk);
        samples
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
    pair.set_value(value.to_owned());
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

/// Appends the samples of one metric for `row`.
fn column_metrics(metric: &Metric, row: &Row<'_>, into: &mut Vec<Sample>) {
    let read = |name: &str| column::named(name).map_or(Value::None, |column| column.read(row));
    match metric.form {
        Form::Plain | Form::Millis => {
            let scale = if metric.form == Form::Millis { 1000.0 } else { 1.0 };
            let value = match (as_number(&read(metric.column)), metric.missing) {
                (Some(value), _) => value / scale,
                (None, Missing::Nan) => f64::NAN,
                (None, Missing::Checked) if is_checked(row) => 0.0,
                (None, Missing::Skip | Missing::Checked) => return,
                (None, Missing::Zero) => 0.0,
            };
            into.push(number(Vec::new(), value));
        }
        Form::Codes => {
            for (code, name) in metric::CODES {
                let value = as_number(&read(name)).unwrap_or(0.0);
                into.push(number(vec![label("code", code)], value));
            }
        }
        Form::Status => states(row, into),
        Form::CheckStatus => {
            if let Value::Str(text) = read(metric.column) {
                let now = text.trim_start_matches("* ");
                one_of(metric::CHECK_STATES, |state| f64::from(u8::from(state == now)), into);
            }
        }
        Form::AggregatedStatus => {
            if let Row::Backend(backend) = row {
                let count = |state| {
                    backend.servers.load().iter().filter(|server| server_state(server) == state).count()
                };
                one_of(metric::SERVER_STATES, |state| count(state) as f64, into);
            }
        }
        Form::AggregatedCheckStatus => {
            if let Row::Backend(backend) = row {
                let last = column::named("check_status");
                let states: Vec<Value> = backend
                    .servers
                    .load()
                    .iter()
                    .filter_map(|server| {
                        last.map(|column| column.read(&Row::Server(Arc::clone(backend), Arc::clone(server))))
                    })
                    .collect();
                let is = |value: &&Value, state: &str| matches!(value, Value::Str(text) if text.trim_start_matches("* ") == state);
                one_of(
                    metric::CHECK_STATES,
                    |state| states.iter().filter(|value| is(value, state)).count() as f64,
                    into,
                );
            }
        }
    }
}

/// Appends one sample per state, with a `state` label.
fn one_of(states: &[&'static str], value: impl Fn(&'static str) -> f64, into: &mut Vec<Sample>) {
    into.extend(states.iter().map(|state| number(vec![label("state", state)], value(state))));
}

/// Appends a row's status samples: 1 for its current state and 0 for the others.
fn states(row: &Row<'_>, into: &mut Vec<Sample>) {
    let (all, now): (&[&'static str], &str) = match row {
        Row::Server(_, server) => (metric::SERVER_STATES, server_state(server)),
        Row::Listener(frontend, listener) => (metric::LISTENER_STATES, listener_state(frontend, listener)),
        _ => {
            let status = column::named("status").map_or(Value::None, |column| column.read(row));
            (metric::PROXY_STATES, if status.text(false) == "DOWN" { "DOWN" } else { "UP" })
        }
    };
    one_of(all, |state| f64::from(u8::from(state == now)), into);
}

fn listener_state(frontend: &Frontend, listener: &Listener) -> &'static str {
    match frontend.gate.get() {
        FrontendState::Paused | FrontendState::Shut => "WAITING",
        FrontendState::Open if listener.connections.is_full() => "FULL",
        FrontendState::Open => "OPEN",
    }
}

fn server_state(server: &Server) -> &'static str {
    let bits = server.admin.load(Ordering::Relaxed);
    match server.state() {
        _ if bits & admin::MAINT != 0 => "MAINT",
        Operational::Stopped => "DOWN",
        Operational::Stopping => "NOLB",
        Operational::Starting | Operational::Running if bits & admin::DRAIN != 0 => "DRAIN",
        Operational::Starting | Operational::Running => "UP",
    }
}

/// Reads the latency histograms of a row.
struct Latencies<'a>(&'a Row<'a>);

impl Latencies<'_> {
    fn metric(&self, index: usize) -> Option<Sample> {
        let counters = match self.0 {
            Row::Frontend(_) | Row::Listener(..) => return None,
            Row::Backend(backend) => &backend.stats.counters,
            Row::Server(_, server) => &server.counters,
        };
        let histogram = super::latency::total(counters.iter().filter_map(|one| one.latency.get()), index);
        Some(Sample { labels: Vec::new(), content: Content::Histogram(histogram) })
    }
}

impl metric::ProcessMetric {
    fn help(&self) -> &'static str {
        match self.source {
            metric::ValueSource::Field(name) => {
                FIELDS.iter().find(|field| field.name == name).map_or(name, |field| field.doc)
            }
            metric::ValueSource::Label(_, doc, _) => doc,
            metric::ValueSource::Zero(doc) => doc,
        }
    }

    fn metric(&self, source: &Source) -> Option<Sample> {
        match self.source {
            metric::ValueSource::Field(name) => {
                let from = crate::stats::Source { plan: &source.plan, process: &source.process };
                let field = FIELDS.iter().find(|field| field.name == name)?;
                Some(number(Vec::new(), as_number(&(field.read)(&from)).unwrap_or(0.0)))
            }
            metric::ValueSource::Label(name, _, text) => {
                Some(number(vec![label(name, text(&source.process))], 1.0))
            }
            metric::ValueSource::Zero(_) => Some(number(Vec::new(), 0.0)),
        }
    }
}

/// Builds a cumulative histogram from per-bucket counts. The last count is for values above the
/// highest bound.
pub(super) fn histogram(bounds: &[f64], counts: &[u64], sum: f64) -> proto::Histogram {
    let mut whole = proto::Histogram::default();
    let mut below = 0;
    let buckets = bounds.iter().zip(counts).map(|(bound, count)| {
        below += count;
        let mut bucket = proto::Bucket::default();
        bucket.set_upper_bound(*bound);
        bucket.set_cumulative_count(below);
        bucket
    });
    whole.set_bucket(buckets.collect());
    whole.set_sample_count(counts.iter().sum());
    whole.set_sample_sum(sum);
    whole
}

fn is_checked(row: &Row<'_>) -> bool {
    matches!(row, Row::Server(_, server) if server.check.as_ref().is_some_and(|check| check.is_active()))
}
