//! Named and typed log-format items for JSON and CBOR output (HAProxy manual 8.2.6).

use super::alias::{AliasSpec, AliasType};
use super::render::Render;
use crate::base::log::encode::{Encoding, Value};
use crate::base::sample::{Sample, Type, parse_int};
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::FormatFlags;
use std::fmt;

/// An alias or expression that is encoded as JSON or CBOR.
pub(super) struct EncodedItem {
    source: Source,
    flags: FormatFlags,
    name: Option<Box<[u8]>>,
    output_type: OutputType,
    encoding: Encoding,
}

enum Source {
    Alias(&'static AliasSpec),
    Expr(Expr),
}

/// Output type selected by `%(name:type)`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OutputType {
    /// No type given: use the item's native type.
    Native,
    Text,
    Int,
    Bool,
    /// The expression's value is written as is, without JSON or CBOR encoding.
    Raw,
}

impl fmt::Debug for EncodedItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::Alias(spec) => write!(f, "%{}", spec.name),
            Source::Expr(expr) => expr.fmt(f),
        }
    }
}

impl EncodedItem {
    pub(super) fn from_alias(
        spec: &'static AliasSpec,
        flags: FormatFlags,
        arg: Option<&[u8]>,
        encoding: Encoding,
    ) -> Self {
        Self::new(Source::Alias(spec), flags, arg, encoding)
    }

    pub(super) fn from_expr(expr: Expr, flags: FormatFlags, arg: Option<&[u8]>, encoding: Encoding) -> Self {
        Self::new(Source::Expr(expr), flags, arg, encoding)
    }

    /// Creates an item. `arg` has the form `name`, `name:type` or `:type`.
    fn new(source: Source, flags: FormatFlags, arg: Option<&[u8]>, encoding: Encoding) -> Self {
        let mut parts = arg.unwrap_or_default().splitn(2, |byte| *byte == b':');
        let name = parts.next().unwrap_or_default();
        let output_type = match parts.next().unwrap_or_default() {
            b"str" => OutputType::Text,
            b"sint" => OutputType::Int,
            b"bool" => OutputType::Bool,
            b"raw" => OutputType::Raw,
            _ => OutputType::Native,
        };
        let name = (!name.is_empty()).then(|| name.into());
        // Drop the flags for quoting, escaping and missing values, because JSON and CBOR have their own rules
        // for those.
        let flags = FormatFlags { hex: flags.hex, bin: flags.bin, ..FormatFlags::default() };
        Self { source, flags, name, output_type, encoding }
    }

    /// Returns the item's name. Unnamed items are omitted from JSON and CBOR logs.
    pub(super) fn name(&self) -> Option<&[u8]> {
        self.name.as_deref()
    }

    /// Evaluates the item for an exchange and writes the encoded value.
    pub(super) fn write(&self, render: &Render<'_>, out: &mut Vec<u8>) {
        let value = match &self.source {
            Source::Alias(spec) => self.alias_value(spec, render),
            Source::Expr(expr) => {
                let sample = expr.eval(render.exchange);
                if self.output_type == OutputType::Raw {
                    if let Some(sample) = &sample {
                        sample.write_text(out);
                    }
                    return;
                }
                sample.and_then(|sample| self.sample_value(sample)).unwrap_or(Value::Text(b""[..].into()))
            }
        };
        self.encoding.value(&value, out);
    }

    fn alias_value(&self, spec: &AliasSpec, render: &Render<'_>) -> Value<'static> {
        let render_with = |flags: FormatFlags| {
            let mut text = Vec::new();
            let is_written = (spec.write)(&Render { flags, ..*render }, &mut text);
            is_written.then_some(text)
        };
        let Some(text) = render_with(FormatFlags { hex: false, ..self.flags }) else {
            return match spec.kind {
                AliasType::OptionalText => Value::Text(b""[..].into()),
                _ => Value::Null,
            };
        };
        if let AliasType::List(elements) = spec.kind {
            return Value::List(elements(render));
        }

        // A value that `+X` changes is encoded as text, even if it is a number.
        if self.flags.hex {
            let hex_text = render_with(self.flags).unwrap_or_default();
            if hex_text != text {
                return Value::Text(hex_text.into());
            }
        }

        let is_number = matches!(spec.kind, AliasType::Number) && !text.is_empty();
        if !is_number || self.output_type == OutputType::Text {
            return Value::Text(text.into());
        }
        let number = parse_int(text.strip_prefix(b"+").unwrap_or(&text));
        if self.output_type == OutputType::Bool { Value::Bool(number != 0) } else { Value::Int(number) }
    }

    fn sample_value<'a>(&self, sample: Sample<'a>) -> Option<Value<'a>> {
        let is_cbor = matches!(self.encoding, Encoding::Cbor { .. });
        let sample = match (self.output_type, &sample) {
            (OutputType::Text, _) => sample.cast(Type::Str)?,
            (OutputType::Int, _) => sample.cast(Type::Int)?,
            (OutputType::Bool, _) => sample.cast(Type::Bool)?,
            (_, Sample::Bin(_)) if !self.flags.bin && !is_cbor => sample.cast(Type::Str)?,
            _ => sample,
        };
        Some(match sample {
            Sample::Bool(value) => Value::Bool(value),
            Sample::Int(number) => Value::Int(number),
            Sample::Bin(bytes) => Value::Bytes(bytes),
            other => Value::Text(other.into_bytes()),
        })
    }
}
