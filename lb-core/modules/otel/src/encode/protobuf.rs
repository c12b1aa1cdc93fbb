//! OTLP protobuf encoding, with the field numbers of `opentelemetry/proto/trace/v1/trace.proto`.

use super::{Batch, SPAN_KIND_SERVER, code, resources};
use crate::names::Name;
use crate::span::{Span, Value};

/// Buffer for a protobuf message under construction.
#[derive(Default)]
struct Message(Vec<u8>);

/// Protobuf wire types, stored in the low three bits of a field's tag.
const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const BYTES: u64 = 2;
const FIXED32: u64 = 5;

impl Message {
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    fn key(&mut self, field: u64, wire_type: u64) {
        self.varint(field << 3 | wire_type);
    }

    /// Writes a varint field, unless it has the default value 0.
    fn number(&mut self, field: u64, value: u64) {
        if value != 0 {
            self.key(field, VARINT);
            self.varint(value);
        }
    }

    fn fixed64(&mut self, field: u64, value: u64) {
        self.key(field, FIXED64);
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    fn fixed32(&mut self, field: u64, value: u32) {
        self.key(field, FIXED32);
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    fn bytes(&mut self, field: u64, bytes: &[u8]) {
        self.key(field, BYTES);
        self.varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    /// Writes a string field as valid UTF-8, unless it is empty.
    fn text(&mut self, field: u64, text: &[u8]) {
        if !text.is_empty() {
            self.bytes(field, String::from_utf8_lossy(text).as_bytes());
        }
    }

    fn message(&mut self, field: u64, write: impl FnOnce(&mut Self)) {
        let mut inner = Self::default();
        write(&mut inner);
        self.bytes(field, &inner.0);
    }

    /// Writes a `KeyValue` message.
    fn attribute(&mut self, field: u64, key: &str, value: &Value) {
        self.message(field, |pair| {
            pair.text(1, key.as_bytes());
            pair.message(2, |any| match value {
                // A `oneof` member is written even if it is 0 or empty.
                Value::Text(text) => any.bytes(1, String::from_utf8_lossy(text).as_bytes()),
                Value::Bool(value) => {
                    any.key(2, VARINT);
                    any.varint(u64::from(*value));
                }
                Value::Int(value) => {
                    any.key(3, VARINT);
                    any.varint(value.cast_unsigned());
                }
            });
        });
    }

    fn attributes(&mut self, field: u64, batch: &Batch<'_>, list: &[(Name, Value)]) {
        for (key, value) in list {
            self.attribute(field, batch.name(*key), value);
        }
    }
}

pub(super) fn write(batch: &Batch<'_>) -> Vec<u8> {
    let mut request = Message::default();
    request.message(1, |resource_spans| {
        resource_spans.message(1, |resource| {
            for (key, value) in resources(batch.config) {
                resource.attribute(1, key, &Value::Text(value.into()));
            }
        });
        resource_spans.message(2, |scope_spans| {
            scope_spans.message(1, |scope| scope.text(1, batch.config.scope.as_bytes()));
            for span in batch.spans {
                scope_spans.message(2, |message| write_span(message, batch, span));
            }
        });
    });
    request.0
}

fn write_span(message: &mut Message, batch: &Batch<'_>, span: &Span) {
    message.bytes(1, &span.context.trace.to_be_bytes());
    message.bytes(2, &span.context.span.to_be_bytes());
    message.text(3, &span.context.state);
    if span.parent != 0 {
        message.bytes(4, &span.parent.to_be_bytes());
    }
    message.text(5, batch.name(span.name).as_bytes());
    message.number(6, u64::from(SPAN_KIND_SERVER));
    message.fixed64(7, span.start_time);
    message.fixed64(8, span.end_time);

    message.attributes(9, batch, &span.attributes);
    message.number(10, span.dropped.attributes.into());

    for event in &span.events {
        message.message(11, |message| {
            message.fixed64(1, event.at);
            message.text(2, batch.name(event.name).as_bytes());
            message.attributes(3, batch, &event.attributes);
        });
    }
    message.number(12, span.dropped.events.into());

    for (trace, span) in &span.links {
        message.message(13, |link| {
            link.bytes(1, &trace.to_be_bytes());
            link.bytes(2, &span.to_be_bytes());
        });
    }
    message.number(14, span.dropped.links.into());

    message.message(15, |status| {
        status.text(2, span.description());
        status.number(3, u64::from(code(span.status())));
    });
    message.fixed32(16, u32::from(span.context.sampled));
}
