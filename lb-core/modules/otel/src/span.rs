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
    pub(super) began: u64,
    pub(super) ended: u64,
    pub(super) attributes: Vec<(Name, Value)>,
    pub(super) events: Vec<SpanEvent>,
    /// Trace id and span id of each linked span.
    pub(super) links: Vec<(u128, u64)>,
    pub(super) status: OtelStatus,
    pub(super) description: Vec<u8>,
    /// Numbers of attributes, events and links dropped because of the size limit.
    pub(super) dropped: [u32; 3],
    remaining_bytes: usize,
}

impl Span {
    pub(super) fn new(name: Name, context: Context, parent: u64, side: OtelSide, began: u64) -> Self {
        Self {
            name,
            context,
            parent,
            side,
            began,
            ended: began,
            attributes: Vec::new(),
            events: Vec::new(),
            links: Vec::new(),
            status: OtelStatus::Unset,
            description: Vec::new(),
            dropped: [0; 3],
            remaining_bytes: MAX_SPAN_BYTES,
        }
    }

    /// Reserves `size` bytes of the span's size limit for an attribute, event or link. If the item does not
    /// fit, increments `dropped[kind]` and returns `false`.
    fn reserve(&mut self, size: usize, kind: usize) -> bool {
        let left = self.remaining_bytes.checked_sub(size);
        match left {
            Some(room) => self.remaining_bytes = room,
            None => self.dropped[kind] += 1,
        }
        left.is_some()
    }

    /// Sets an attribute, replacing any previous value.
    pub(super) fn attribute(&mut self, key: Name, value: Value) {
        if !self.reserve(value.size(), 0) {
            return;
        }
        match self.attributes.iter_mut().find(|(known, _)| *known == key) {
            Some((_, known)) => *known = value,
            None => self.attributes.push((key, value)),
        }
    }

    /// Adds an attribute to the event with this name and time, creating the event if necessary.
    pub(super) fn event(&mut self, name: Name, key: Name, value: Vec<u8>, at: u64) {
        let value = Value::Text(value);
        if !self.reserve(value.size(), 1) {
            return;
        }
        match self.events.iter_mut().rev().find(|event| event.name == name && event.at == at) {
            Some(event) => event.attributes.push((key, value)),
            None => self.events.push(SpanEvent { name, at, attributes: vec![(key, value)] }),
        }
    }

    pub(super) fn link(&mut self, trace_id: u128, span_id: u64) {
        let to = (trace_id, span_id);
        if !self.links.contains(&to) && self.reserve(ITEM_OVERHEAD, 2) {
            self.links.push(to);
        }
    }

    pub(super) fn set_status(&mut self, status: OtelStatus, mut description: Vec<u8>) {
        if status != OtelStatus::Ignore {
            description.truncate(MAX_SPAN_BYTES / 16);
            (self.status, self.description) = (status, description);
        }
    }
}
