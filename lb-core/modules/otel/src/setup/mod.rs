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
    let mut diagnostics = SetupDiagnostics::default();
    let root = match haproxy_cfg_parser::file::unicode_text(bytes) {
        Ok(text) => match yaml::read(&text) {
            Ok(root) => Some(root),
            Err((line, message)) => {
                diagnostics.error(line, message);
                None
            }
        },
        Err(error) => {
            diagnostics.error(1, error.to_string());
            None
        }
    };

    let setup = root.and_then(|root| setup(&root, &mut diagnostics));
    let has_errors = diagnostics.0.iter().any(|(severity, ..)| *severity == Severity::Alert);
    if has_errors { (None, diagnostics.0) } else { (setup, diagnostics.0) }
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

fn setup(root: &Node, diagnostics: &mut SetupDiagnostics) -> Option<Setup> {
    for (key, line, _) in root.map(diagnostics) {
        if !SECTIONS.contains(&key.as_str()) {
            diagnostics.error(*line, format!("unknown section '{key}'"));
        }
    }

    let signals = root.section("signals", diagnostics);
    for (name, line, _) in signals {
        match name.as_str() {
            "traces" => {}
            "metrics" | "logs" => diagnostics.error(
                *line,
                format!(
                    "signal '{name}' : {}",
                    if name == "logs" { Refusal::OtelLogs } else { Refusal::OtelMetrics }
                ),
            ),
            _ => diagnostics.error(*line, format!("unknown signal '{name}'")),
        }
    }
    let Some((_, line, traces)) = signals.iter().find(|(name, ..)| name == "traces") else {
        diagnostics.error(root.line, "signal 'traces' is missing");
        return None;
    };

    let mut fields = Fields::new(traces, "signal 'traces'", diagnostics);
    let scope = fields.text("scope_name").map_or_else(|| "lb".to_owned(), |(text, _)| text.to_owned());
    let exporter_name = fields.text("exporters");
    let sampler_name = fields.text("samplers");
    let processor_name = fields.text("processors");
    let provider_name = fields.text("providers");
    fields.finish();

    let exporter = find_entry(root, "exporters", exporter_name, diagnostics);
    let sampler = find_entry(root, "samplers", sampler_name, diagnostics);
    let processor = find_entry(root, "processors", processor_name, diagnostics);
    let provider = find_entry(root, "providers", provider_name, diagnostics);
    if let Some((_, line, _)) = root.section("readers", diagnostics).first() {
        diagnostics.notice(*line, "'readers' apply only to metrics and are ignored");
    }
    if exporter_name.is_none() {
        diagnostics.error(*line, "signal 'traces' names no exporter");
    }

    let resources = provider.map(|provider| resources(provider, diagnostics)).unwrap_or_default();
    let batching = processor.map_or(BatchConfig::BATCH, |processor| parse_processor(processor, diagnostics));
    let sampler = match sampler_name {
        Some((name, _)) if sampler.is_some() => parse_sampler(name, root, 0, diagnostics),
        _ => Sampler::On,
    };
    let exporter = exporter::read(exporter?, diagnostics)?;
    Some(Setup { scope, resources, exporter, sampler, batching })
}

/// Returns the entry of `section` that the signal selects, and reports the others as unused. `reference` is the
/// entry's name in the signal, with its line number.
fn find_entry<'a>(
    root: &'a Node,
    section: &str,
    reference: Option<(&str, u32)>,
    diagnostics: &mut SetupDiagnostics,
) -> Option<&'a Node> {
    let entries = root.section(section, diagnostics);
    for (entry, line, _) in entries {
        // A `parent_based` sampler may delegate to a sampler that the signal does not name.
        if section != "samplers" && reference.is_none_or(|(name, _)| name != entry) {
            let text =
                format!("'{entry}' in '{section}' is not used by any signal that lb exports and is ignored");
            diagnostics.notice(*line, text);
        }
    }

    let (name, line) = reference?;
    let found = entries.iter().find(|(entry, ..)| entry == name).map(|(.., node)| node);
    if found.is_none() {
        diagnostics.error(line, format!("'{name}' is not defined in '{section}'"));
    }
    found
}

impl Node {
    /// Returns the entries of this YAML map. If the node is not a map, records an error and returns an empty
    /// slice.
    fn map(&self, diagnostics: &mut SetupDiagnostics) -> &[(String, u32, Node)] {
        match &self.value {
            Value::Map(map) => map,
            // A YAML null counts as an empty map.
            Value::Text(text) if matches!(text.as_str(), "" | "~" | "null") => &[],
            _ => {
                diagnostics.error(self.line, "expected a mapping of keys to values");
                &[]
            }
        }
    }

    /// Returns the key-value pairs of a map, or of a list of single-key maps.
    fn pairs(&self, diagnostics: &mut SetupDiagnostics) -> Vec<&(String, u32, Node)> {
        match &self.value {
            Value::List(list) => list.iter().flat_map(|entry| entry.map(diagnostics)).collect(),
            _ => self.map(diagnostics).iter().collect(),
        }
    }

    /// Returns the entries of a top-level section.
    fn section(&self, name: &str, diagnostics: &mut SetupDiagnostics) -> &[(String, u32, Node)] {
        let Value::Map(map) = &self.value else { return &[] };
        map.iter().find(|(key, ..)| key == name).map_or(&[], |(.., node)| node.map(diagnostics))
    }
}

/// Reader for an entry's fields that tracks which were used, so that unknown keys can be reported.
struct Fields<'a, 'f> {
    /// The description of the entry in error messages, such as "the exporter".
    title: String,
    line: u32,
    entries: &'a [(String, u32, Node)],
    used_keys: Vec<&'static str>,
    diagnostics: &'f mut SetupDiagnostics,
}

impl<'a, 'f> Fields<'a, 'f> {
    fn new(node: &'a Node, title: impl Into<String>, diagnostics: &'f mut SetupDiagnostics) -> Self {
        let entries = node.map(diagnostics);
        Self { title: title.into(), line: node.line, entries, used_keys: Vec::new(), diagnostics }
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
                self.diagnostics.error(node.line, format!("'{name}' expects one value"));
                None
            }
        }
    }

    /// Returns an integer field that must be at least `min`, or `default` if it is absent.
    fn number(&mut self, name: &'static str, default: usize, min: usize) -> usize {
        let Some((text, line)) = self.text(name) else { return default };
        match text.parse() {
            Ok(number) if number >= min => number,
            _ => {
                self.diagnostics
                    .error(line, format!("'{name}' : '{text}' is not a number of at least {min}"));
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
                self.diagnostics.error(line, format!("'{name}' : '{text}' is neither true nor false"));
                false
            }
        }
    }

    /// Returns the mandatory `type` field.
    fn kind(&mut self) -> Option<(&'a str, u32)> {
        let kind = self.text("type");
        if kind.is_none() {
            self.diagnostics.error(self.line, format!("{} has no 'type'", self.title));
        }
        kind
    }

    /// Accepts the YAML keys in `names` but records a notice that they have no effect. They tune an
    /// OpenTelemetry library that lb does not use.
    fn ignore(&mut self, names: &[&'static str]) {
        for name in names {
            if let Some((_, line, _)) = self.entries.iter().find(|(key, ..)| key == name) {
                self.used_keys.push(name);
                self.diagnostics.notice(*line, format!("'{name}' has no effect in lb and is ignored"));
            }
        }
    }

    /// Reports an error for each of the unsupported keys `names` that is present. These keys cannot be
    /// ignored, because they affect what is exported or how it is sent.
    fn reject_unsupported(&mut self, names: &[&'static str]) {
        for name in names {
            if let Some((_, line)) = self.text(name) {
                self.diagnostics.error(line, format!("'{name}' : {}", Refusal::OtelSetting));
            }
        }
    }

    /// Reports an "unknown key" error for each YAML key that the parser has not read.
    fn finish(self) {
        for (key, line, _) in self.entries.iter().filter(|(key, ..)| !self.used_keys.contains(&key.as_str()))
        {
            self.diagnostics.error(*line, format!("unknown key '{key}' of {}", self.title));
        }
    }
}

fn resources(provider: &Node, diagnostics: &mut SetupDiagnostics) -> Vec<(String, String)> {
    let mut fields = Fields::new(provider, "the provider", diagnostics);
    let node = fields.node("resources").cloned();
    fields.finish();
    let Some(node) = node else { return Vec::new() };
    let mut resources = Vec::new();
    for (key, _, value) in node.pairs(diagnostics) {
        match &value.value {
            Value::Text(text) => resources.push((key.clone(), text.clone())),
            _ => diagnostics.error(value.line, format!("resource '{key}' expects one value")),
        }
    }
    resources
}

fn parse_processor(processor: &Node, diagnostics: &mut SetupDiagnostics) -> BatchConfig {
    let mut fields = Fields::new(processor, "the processor", diagnostics);
    let mut batching = BatchConfig::BATCH;
    match fields.kind() {
        Some(("single", _)) => batching = BatchConfig::SINGLE,
        Some(("batch", _)) => {
            fields.ignore(&["thread_name"]);
            batching.queue = fields.number("max_queue_size", batching.queue, 1);
            batching.batch = fields
                .number("max_export_batch_size", batching.batch.min(batching.queue), 1)
                .min(batching.queue);
            let delay = fields.number("schedule_delay", 5000, 1);
            batching.delay = Duration::from_millis(delay as u64);
            if batching.queue > MAX_QUEUE_SIZE {
                let text = format!("'max_queue_size' : the maximum is {MAX_QUEUE_SIZE} spans");
                fields.diagnostics.error(processor.line, text);
            }
        }
        Some((kind, line)) => fields.diagnostics.error(line, format!("unknown processor type '{kind}'")),
        None => {}
    }
    fields.finish();
    batching
}

/// Upper limit for `max_queue_size`.
const MAX_QUEUE_SIZE: usize = 1 << 20;
/// Maximum length of a chain of `parent_based` samplers.
const MAX_DELEGATIONS: usize = 8;

/// Builds the sampler that the `samplers` section defines as `name`. The names `always_on` and `always_off`
/// need no definition.
fn parse_sampler(name: &str, root: &Node, depth: usize, diagnostics: &mut SetupDiagnostics) -> Sampler {
    let entry = root.section("samplers", diagnostics).iter().find(|(entry, ..)| entry == name);
    let Some((_, line, node)) = entry else {
        return match name {
            "always_on" => Sampler::On,
            "always_off" => Sampler::Off,
            _ => {
                diagnostics.error(root.line, format!("unknown sampler '{name}'"));
                Sampler::On
            }
        };
    };
    if depth > MAX_DELEGATIONS {
        diagnostics.error(*line, "samplers delegate to each other in a loop or too deeply");
        return Sampler::On;
    }

    let mut fields = Fields::new(node, format!("sampler '{name}'"), diagnostics);
    let mut sampler = Sampler::On;
    let mut delegate = None;
    match fields.kind() {
        Some(("always_on", _)) => {}
        Some(("always_off", _)) => sampler = Sampler::Off,
        Some(("trace_id_ratio_based", line)) => match fields.text("ratio") {
            Some((text, line)) => match text.parse() {
                Ok(ratio) if (0.0..=1.0).contains(&ratio) => sampler = Sampler::ratio(ratio),
                _ => fields
                    .diagnostics
                    .error(line, format!("'ratio' : '{text}' is not a number from 0.0 to 1.0")),
            },
            None => fields.diagnostics.error(line, "a sampler of this type needs a 'ratio'"),
        },
        Some(("parent_based", _)) => {
            delegate = Some(fields.text("delegate").map_or("always_on", |(name, _)| name));
        }
        Some((kind, line)) => fields.diagnostics.error(line, format!("unknown sampler type '{kind}'")),
        None => {}
    }
    fields.finish();
    match delegate {
        Some(name) => Sampler::Parent(Box::new(parse_sampler(name, root, depth + 1, diagnostics))),
        None => sampler,
    }
}

#[cfg(test)]
mod tests;
