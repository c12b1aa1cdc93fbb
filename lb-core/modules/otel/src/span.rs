//! Span data, collected while the span is open and then exported.

use super::names::Name;
use super::propagation::Context;
use haproxy_cfg_parser::model::{OtelSide, OtelStatus};
use std::time::{SystemTime, UNIX_EPOCH};

/// Size limit in bytes for a span's attributes, events and links together. Any excess is dropped
/// and counted.
const MAX_SPAN_BYTES: usize = 64 << 10;
/// Bytes added to the size of each attribute, event or link when checking the span's size limit.
const ITEM_OVERHEAD: usize = 32;

/// Returns the current time in nanoseconds since 1970.
pub(super) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// An attribute value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Bool(bool),
    Int(i64),
    /// Raw bytes in any encoding.
    Text(Vec<u8>),
}

impl Value {
    fn size(&self) -> usize {
        ITEM_OVERHEAD + if let Self::Text(text) = self { text.len() } else { 0 }
    }
}

/// A timestamped span event.
#[derive(Debug)]
pub(super) struct SpanEvent {
    pub(super) name: Name,
    pub(super) at: u64,
    pub(super) attributes: Vec<(Name, Value)>,
}

/// Numbers of items that a span has dropped because of its size limit.
#[derive(Debug, Default)]
pub(super) struct Dropped {
    pub(super) attributes: u32,
    pub(super) events: u32,
    pub(super) links: u32,
}

/// An OpenTelemetry span.
#[derive(Debug)]
pub(super) struct Span {
    pub(super) name: Name,
    /// This span's ids and the data propagated to its children.
    pub(super) context: Context,
    /// Id of the parent span; 0 for a root span.
    pub(super) parent: u64,
    /// Whether the event that started the span belongs to the request, the response or the stream as a
    /// whole.
    pub(super) side: OtelSide,
    /// Start time in nanoseconds since 1970.
    pub(super) start_time: u64,
    pub(super) end_time: u64,
    pub(super) attributes: Vec<(Name, Value)>,
    pub(super) events: Vec<SpanEvent>,
    /// Trace id and span id of each linked span.
    pub(super) links: Vec<(u128, u64)>,
    status: OtelStatus,
    description: Vec<u8>,
    pub(super) dropped: Dropped,
    remaining_bytes: usize,
}

impl Span {
    pub(super) fn new(name: Name, context: Context, parent: u64, side: OtelSide, start_time: u64) -> Self {
        Self {
            name,
            context,
            parent,
            side,
            start_time,
            end_time: start_time,
            attributes: Vec::new(),
            events: Vec::new(),
            links: Vec::new(),
            status: OtelStatus::Unset,
            description: Vec::new(),
            dropped: Dropped::default(),
            remaining_bytes: MAX_SPAN_BYTES,
        }
    }

    /// Reserves `size` bytes of the span's size limit. Returns `false` if they do not fit.
    fn reserve(&mut self, size: usize) -> bool {
        let fits = size <= self.remaining_bytes;
        if fits {
            self.remaining_bytes -= size;
        }
        fits
    }

    /// Sets an attribute, replacing any previous value.
    pub(super) fn set_attribute(&mut self, key: Name, value: Value) {
        if !self.reserve(value.size()) {
            self.dropped.attributes += 1;
            return;
        }
        match self.attributes.iter_mut().find(|(known, _)| *known == key) {
            Some((_, known)) => *known = value,
            None => self.attributes.push((key, value)),
        }
    }

    /// Adds an attribute to the event with this name and time, creating the event if necessary.
    pub(super) fn add_event(&mut self, name: Name, key: Name, value: Vec<u8>, at: u64) {
        let value = Value::Text(value);
        if !self.reserve(value.size()) {
            self.dropped.events += 1;
            return;
        }
        match self.events.iter_mut().rev().find(|event| event.name == name && event.at == at) {
            Some(event) => event.attributes.push((key, value)),
            None => self.events.push(SpanEvent { name, at, attributes: vec![(key, value)] }),
        }
    }

    pub(super) fn add_link(&mut self, trace_id: u128, span_id: u64) {
        let link = (trace_id, span_id);
        if self.links.contains(&link) {
            return;
        }
        if self.reserve(ITEM_OVERHEAD) {
            self.links.push(link);
        } else {
            self.dropped.links += 1;
        }
    }

    pub(super) fn status(&self) -> OtelStatus {
        self.status
    }

    pub(super) fn description(&self) -> &[u8] {
        &self.description
    }

    pub(super) fn set_status(&mut self, status: OtelStatus, mut description: Vec<u8>) {
        if status != OtelStatus::Ignore {
            description.truncate(MAX_SPAN_BYTES / 16);
            self.status = status;
            self.description = description;
        }
    }
}
