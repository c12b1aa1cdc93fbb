//! Parses the OpenTelemetry YAML file: the exporter, sampler, processor and provider that the
//! `traces` signal refers to.

mod exporter;
mod yaml;

pub(crate) use exporter::{Encoding, Exporter, File, Http};

use super::sampler::Sampler;
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::Refusal;
use std::time::Duration;
use yaml::{Node, Value};

/// Tracing settings from the YAML file.
#[derive(Debug)]
pub(crate) struct Setup {
    /// Instrumentation scope name (`scope_name`).
    pub(crate) scope: String,
    /// The provider's resource attributes (`resources`).
    pub(crate) resources: Vec<(String, String)>,
    pub(crate) exporter: Exporter,
    pub(crate) sampler: Sampler,
    pub(crate) batching: BatchConfig,
}

/// Batching settings of the span processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchConfig {
    /// Maximum number of queued spans.
    pub(crate) queue: usize,
    /// Maximum number of spans per export.
    pub(crate) batch: usize,
    /// Maximum time that a span waits before export.
    pub(crate) delay: Duration,
}

impl BatchConfig {
    const BATCH: Self = Self { queue: 2048, batch: 512, delay: Duration::from_secs(5) };
    const SINGLE: Self = Self { batch: 1, ..Self::BATCH };
}

/// A diagnostic for the YAML file: severity, line number and message.
pub(crate) type SetupDiagnostic = (Severity, u32, String);

/// Parses the YAML file and returns the settings with any diagnostics.
///
/// # Errors
/// The settings are `None` if the file is unusable; the diagnostics give the reasons.
pub(crate) fn read(bytes: &[u8]) -> (Option<Setup>, Vec<SetupDiagnostic>) {
    let mut findings = SetupDiagnostics::default();
    let root = match str::from_utf8(bytes) {
        Ok(text) => yaml::read(text).map_err(|(line, text)| findings.error(line, text)).ok(),
        Err(error) => {
            let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
            let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
            findings.error(u32::try_from(line).unwrap_or(u32::MAX), "the file is not valid UTF-8");
            None
        }
    };
    let setup = root.and_then(|root| setup(&root, &mut findings));
    let is_wrong = findings.0.iter().any(|(severity, ..)| *severity == Severity::Alert);
    (setup.filter(|_| !is_wrong), findings.0)
}

#[derive(Debug, Default)]
struct SetupDiagnostics(Vec<SetupDiagnostic>);

impl SetupDiagnostics {
    fn error(&mut self, line: u32, text: impl Into<String>) {
        self.0.push((Severity::Alert, line, text.into()));
    }

    /// Records a notice about a setting that has no effect in lb.
    fn notice(&mut self, line: u32, text: impl Into<String>) {
        self.0.push((Severity::Notice, line, text.into()));
    }
}

const SECTIONS: [&str; 6] = ["exporters", "samplers", "processors", "readers", "providers", "signals"];

fn setup(root: &Node, findings: &mut SetupDiagnostics) -> Option<Setup> {
    for (key, line, _) in root.map(findings) {
        if !SECTIONS.contains(&key.as_str()) {
            findings.error(*line, format!("unknown section '{key}'"));
        }
    }
    let signals = root.section("signals", findings);
    for (name, line, _) in signals {
        match name.as_str() {
            "traces" => {}
            "metrics" | "logs" => findings.error(
                *line,
                format!(
                    "signal '{name}' : {}",
                    if name == "logs" { Refusal::OtelLogs } else { Refusal::OtelMetrics }
                ),
            ),
            _ => findings.error(*line, format!("unknown signal '{name}'")),
        }
    }
    let Some((_, line, traces)) = signals.iter().find(|(name, ..)| name == "traces") else {
        findings.error(root.line, "signal 'traces' is missing");
        return None;
    };
    let mut fields = Fields::new(traces, "signal 'traces'", findings);
    let scope = fields.text("scope_name").map_or_else(|| "lb".to_owned(), |(text, _)| text.to_owned());
    let named = ["exporters", "samplers", "processors", "providers"].map(|word| (word, fields.text(word)));
    fields.finish();
    let mut chosen = named.map(|(section, name)| {
        let entries = root.section(section, findings);
        for (entry, line, _) in
            entries.iter().filter(|(entry, ..)| name.is_none_or(|(name, _)| name != entry))
        {
            // Do not report a sampler as unused. Even if `signals` does not name it, a `parent_based` sampler
            // may delegate to it.
            if section != "samplers" {
                findings.notice(
                    *line,
                    format!(
                        "'{entry}' in '{section}' is not used by any signal that lb exports and is ignored"
                    ),
                );
            }
        }
        let (name, line) = name?;
        let found = entries.iter().find(|(entry, ..)| entry == name).map(|(.., node)| node);
        if found.is_none() {
            findings.error(line, format!("'{name}' is not defined in '{section}'"));
        }
        Some((name, found))
    });
    if let Some((_, line, _)) = root.section("readers", findings).first() {
        findings.notice(*line, "'readers' apply only to metrics and are ignored");
    }
    let [exporter, sampler, processor, provider] = &mut chosen;
    if exporter.is_none() {
        findings.error(*line, "signal 'traces' names no exporter");
    }
    let node = |entry: &Option<(&str, Option<&'_ Node>)>| entry.and_then(|(_, node)| node).cloned();
    let resources = node(provider).map(|provider| resources(&provider, findings)).unwrap_or_default();
    let batching = node(processor).map_or(BatchConfig::BATCH, |processor| pace(&processor, findings));
    let sampler = match sampler {
        Some((name, Some(_))) => sampler_of(name, root, 0, findings),
        _ => Sampler::On,
    };
    let exporter = exporter::read(&node(exporter)?, findings)?;
    Some(Setup { scope, resources, exporter, sampler, batching })
}

impl Node {
    /// Returns the entries of this YAML map. If the node is not a map, records an error and returns an empty
    /// slice.
    fn map(&self, findings: &mut SetupDiagnostics) -> &[(String, u32, Node)] {
        match &self.value {
            Value::Map(map) => map,
            // A YAML null counts as an empty map.
            Value::Text(text) if matches!(text.as_str(), "" | "~" | "null") => &[],
            _ => {
                findings.error(self.line, "expected a mapping of keys to values");
                &[]
            }
        }
    }

    /// Returns the key-value pairs of a map, or of a list of single-key maps.
    fn pairs(&self, findings: &mut SetupDiagnostics) -> Vec<&(String, u32, Node)> {
        match &self.value {
            Value::List(list) => list.iter().flat_map(|entry| entry.map(findings)).collect(),
            _ => self.map(findings).iter().collect(),
        }
    }

    /// Returns the entries of a top-level section.
    fn section(&self, name: &str, findings: &mut SetupDiagnostics) -> &[(String, u32, Node)] {
        let Value::Map(map) = &self.value else { return &[] };
        map.iter().find(|(key, ..)| key == name).map_or(&[], |(.., node)| node.map(findings))
    }
}

/// Reader for an entry's fields that tracks which were used, so that unknown keys can be reported.
struct Fields<'a, 'f> {
    title: String,
    line: u32,
    entries: &'a [(String, u32, Node)],
    used_keys: Vec<&'static str>,
    findings: &'f mut SetupDiagnostics,
}

impl<'a, 'f> Fields<'a, 'f> {
    fn new(node: &'a Node, title: impl Into<String>, findings: &'f mut SetupDiagnostics) -> Self {
        let entries = node.map(findings);
        Self { title: title.into(), line: node.line, entries, used_keys: Vec::new(), findings }
    }

    fn node(&mut self, name: &'static str) -> Option<&'a Node> {
        self.used_keys.push(name);
        self.entries.iter().find(|(key, ..)| key == name).map(|(.., node)| node)
    }

    /// Returns a scalar field and its line number. An empty value counts as absent.
    fn text(&mut self, name: &'static str) -> Option<(&'a str, u32)> {
        let node = self.node(name)?;
        match &node.value {
            Value::Text(text) if text.is_empty() => None,
            Value::Text(text) => Some((text, node.line)),
            _ => {
                self.findings.error(node.line, format!("'{name}' expects one value"));
                None
            }
        }
    }

    /// Returns an integer field that must be at least `least`, or `default` if it is absent.
    fn number(&mut self, name: &'static str, default: usize, least: usize) -> usize {
        let Some((text, line)) = self.text(name) else { return default };
        match text.parse() {
            Ok(number) if number >= least => number,
            _ => {
                self.findings.error(line, format!("'{name}' : '{text}' is not a number of at least {least}"));
                default
            }
        }
    }

    fn flag(&mut self, name: &'static str) -> bool {
        let Some((text, line)) = self.text(name) else { return false };
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => true,
            "false" | "no" | "off" | "0" => false,
            _ => {
                self.findings.error(line, format!("'{name}' : '{text}' is neither true nor false"));
                false
            }
        }
    }

    /// Returns the mandatory `type` field.
    fn kind(&mut self) -> Option<(&'a str, u32)> {
        let kind = self.text("type");
        if kind.is_none() {
            self.findings.error(self.line, format!("{} has no 'type'", self.title));
        }
        kind
    }

    /// Accepts the YAML keys in `names` but records a notice that they have no effect. They tune an
    /// OpenTelemetry library that lb does not use.
    fn ignore(&mut self, names: &[&'static str]) {
        for name in names {
            if let Some((_, line, _)) = self.entries.iter().find(|(key, ..)| key == name) {
                self.used_keys.push(name);
                self.findings.notice(*line, format!("'{name}' has no effect in lb and is ignored"));
            }
        }
    }

    /// Reports an error for each of the unsupported keys `names` that is present. These keys cannot be
    /// ignored, because they affect what is exported or how it is sent.
    fn reject_unsupported(&mut self, names: &[&'static str]) {
        for name in names {
            if let Some((_, line)) = self.text(name) {
                self.findings.error(line, format!("'{name}' : {}", Refusal::OtelSetting));
            }
        }
    }

    /// Reports an "unknown key" error for each YAML key that the parser has not read.
    fn finish(self) {
        for (key, line, _) in self.entries.iter().filter(|(key, ..)| !self.used_keys.contains(&key.as_str()))
        {
            self.findings.error(*line, format!("unknown key '{key}' of {}", self.title));
        }
    }
}

fn resources(provider: &Node, findings: &mut SetupDiagnostics) -> Vec<(String, String)> {
    let mut fields = Fields::new(provider, "the provider", findings);
    let node = fields.node("resources").cloned();
    fields.finish();
    let Some(node) = node else { return Vec::new() };
    let mut resources = Vec::new();
    for (key, _, value) in node.pairs(findings) {
        match &value.value {
            Value::Text(text) => resources.push((key.clone(), text.clone())),
            _ => findings.error(value.line, format!("resource '{key}' expects one value")),
        }
    }
    resources
}

fn pace(processor: &Node, findings: &mut SetupDiagnostics) -> BatchConfig {
    let mut fields = Fields::new(processor, "the processor", findings);
    let mut pace = BatchConfig::BATCH;
    match fields.kind() {
        Some(("single", _)) => pace = BatchConfig::SINGLE,
        Some(("batch", _)) => {
            fields.ignore(&["thread_name"]);
            pace.queue = fields.number("max_queue_size", pace.queue, 1);
            pace.batch =
                fields.number("max_export_batch_size", pace.batch.min(pace.queue), 1).min(pace.queue);
            let delay = fields.number("schedule_delay", 5000, 1);
            pace.delay = Duration::from_millis(delay as u64);
            if pace.queue > MAX_QUEUE_SIZE {
                let text = format!("'max_queue_size' : the maximum is {MAX_QUEUE_SIZE} spans");
                fields.findings.error(processor.line, text);
            }
        }
        Some((kind, line)) => fields.findings.error(line, format!("unknown processor type '{kind}'")),
        None => {}
    }
    fields.finish();
    pace
}

/// Upper limit for `max_queue_size`.
const MAX_QUEUE_SIZE: usize = 1 << 20;

/// Builds the sampler that the `samplers` section defines as `name`. The names `always_on` and `always_off`
/// need no definition.
fn sampler_of(name: &str, root: &Node, depth: usize, findings: &mut SetupDiagnostics) -> Sampler {
    let entry = root.section("samplers", findings).iter().find(|(entry, ..)| entry == name);
    let Some((_, line, node)) = entry else {
        return match name {
            "always_on" => Sampler::On,
            "always_off" => Sampler::Off,
            _ => {
                findings.error(root.line, format!("unknown sampler '{name}'"));
                Sampler::On
            }
        };
    };
    if depth > 8 {
        findings.error(*line, "samplers delegate to each other in a loop or too deeply");
        return Sampler::On;
    }
    let mut fields = Fields::new(node, format!("sampler '{name}'"), findings);
    let (mut sampler, mut delegate) = (Sampler::On, None);
    match fields.kind() {
        Some(("always_on", _)) => {}
        Some(("always_off", _)) => sampler = Sampler::Off,
        Some(("trace_id_ratio_based", line)) => match fields.text("ratio") {
            Some((text, line)) => match text.parse() {
                Ok(ratio) if (0.0..=1.0).contains(&ratio) => sampler = Sampler::ratio(ratio),
                _ => {
                    fields.findings.error(line, format!("'ratio' : '{text}' is not a number from 0.0 to 1.0"))
                }
            },
            None => fields.findings.error(line, "a sampler of this type needs a 'ratio'"),
        },
        Some(("parent_based", _)) => {
            delegate = Some(fields.text("delegate").map_or("always_on", |(name, _)| name));
        }
        Some((kind, line)) => fields.findings.error(line, format!("unknown sampler type '{kind}'")),
        None => {}
    }
    fields.finish();
    match delegate {
        Some(name) => Sampler::Parent(Box::new(sampler_of(name, root, depth + 1, findings))),
        None => sampler,
    }
}

#[cfg(test)]
mod tests;
