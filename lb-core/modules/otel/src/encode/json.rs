//! OTLP JSON encoding: ids are hexadecimal, and 64-bit integers are strings.

use super::{Batch, SPAN_KIND_SERVER, code, resources};
use crate::span::{Span, Value};
use serde::Serialize;
use std::borrow::Cow;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    resource_spans: [ResourceSpans<'a>; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceSpans<'a> {
    resource: Resource<'a>,
    scope_spans: [ScopeSpans<'a>; 1],
}

#[derive(Serialize)]
struct Resource<'a> {
    attributes: Vec<KeyValue<'a>>,
}

#[derive(Serialize)]
struct ScopeSpans<'a> {
    scope: Scope<'a>,
    spans: Vec<JsonSpan<'a>>,
}

#[derive(Serialize)]
struct Scope<'a> {
    name: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonSpan<'a> {
    trace_id: String,
    span_id: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    trace_state: Cow<'a, str>,
    #[serde(skip_serializing_if = "String::is_empty")]
    parent_span_id: String,
    flags: u8,
    name: &'a str,
    kind: u8,
    start_time_unix_nano: String,
    end_time_unix_nano: String,
    attributes: Vec<KeyValue<'a>>,
    dropped_attributes_count: u32,
    events: Vec<Event<'a>>,
    dropped_events_count: u32,
    links: Vec<Link>,
    dropped_links_count: u32,
    status: Status<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    time_unix_nano: String,
    name: &'a str,
    attributes: Vec<KeyValue<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Link {
    trace_id: String,
    span_id: String,
}

#[derive(Serialize)]
struct Status<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    message: Cow<'a, str>,
    code: u8,
}

#[derive(Serialize)]
struct KeyValue<'a> {
    key: &'a str,
    value: Any<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(clippy::enum_variant_names)] // the names are defined by OTLP
enum Any<'a> {
    StringValue(Cow<'a, str>),
    BoolValue(bool),
    IntValue(String),
}

fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

fn any(value: &Value) -> Any<'_> {
    match value {
        Value::Bool(value) => Any::BoolValue(*value),
        Value::Int(value) => Any::IntValue(value.to_string()),
        Value::Text(value) => Any::StringValue(text(value)),
    }
}

pub(super) fn write(batch: &Batch<'_>) -> Vec<u8> {
    let resource =
        resources(batch.config).map(|(key, value)| KeyValue { key, value: Any::StringValue(value.into()) });
    let spans = batch.spans.iter().map(|span| json_span(batch, span)).collect();
    let scope_spans = [ScopeSpans { scope: Scope { name: &batch.config.scope }, spans }];
    let resource_spans =
        [ResourceSpans { resource: Resource { attributes: resource.collect() }, scope_spans }];
    // Serialising strings and numbers cannot fail.
    serde_json::to_vec(&Request { resource_spans }).unwrap_or_default()
}

fn json_span<'a>(batch: &'a Batch<'_>, span: &'a Span) -> JsonSpan<'a> {
    let attributes = |list: &'a [(_, Value)]| {
        list.iter().map(|(key, value)| KeyValue { key: batch.name(*key), value: any(value) }).collect()
    };
    JsonSpan {
        trace_id: format!("{:032x}", span.context.trace),
        span_id: format!("{:016x}", span.context.span),
        trace_state: text(&span.context.state),
        parent_span_id: if span.parent == 0 { String::new() } else { format!("{:016x}", span.parent) },
        flags: u8::from(span.context.sampled),
        name: batch.name(span.name),
        kind: SPAN_KIND_SERVER,
        start_time_unix_nano: span.start_time.to_string(),
        end_time_unix_nano: span.end_time.to_string(),
        attributes: attributes(&span.attributes),
        dropped_attributes_count: span.dropped.attributes,
        events: span
            .events
            .iter()
            .map(|event| Event {
                time_unix_nano: event.at.to_string(),
                name: batch.name(event.name),
                attributes: attributes(&event.attributes),
            })
            .collect(),
        dropped_events_count: span.dropped.events,
        links: span
            .links
            .iter()
            .map(|(trace, span)| Link { trace_id: format!("{trace:032x}"), span_id: format!("{span:016x}") })
            .collect(),
        dropped_links_count: span.dropped.links,
        status: Status { message: text(span.description()), code: code(span.status()) },
    }
}
