//! Named and typed log-format items for JSON and CBOR output (HAProxy manual 8.2.6).

use super::alias::{Kind, Row};
use super::encode::{Encoding, Value};
use super::render::Render;
use crate::sample::{Expr, Sample, Type, parse_int};
use haproxy_cfg_parser::model::FormatFlags;
use haproxy_cfg_parser::raw;
use std::fmt;

/// An alias or expression that is encoded as JSON or CBOR.
pub(super) struct Item {
    source: Source,
    flags: FormatFlags,
    name: Option<Box<[u8]>>,
    wanted: Wanted,
    encoding: Encoding,
}

enum Source {
    Alias(&'static Row),
    Expr(Expr),
}

/// Output type selected by `%(name:type)`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    /// No type given: use the item's native type.
    Own,
    Text,
    Int,
    Bool,
    /// The expression's text, without encoding.
    Raw,
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::Alias(row) => write!(f, "%{}", row.name),
            Source::Expr(expr) => expr.fmt(f),
        }
    }
}

impl Item {
    pub(super) fn of_alias(
        row: &'static Row,
        flags: FormatFlags,
        arg: Option<&str>,
        encoding: Encoding,
    ) -> Self {
        Self::new(Source::Alias(row), flags, arg, encoding)
    }

    pub(super) fn of_expr(expr: Expr, flags: FormatFlags, arg: Option<&str>, encoding: Encoding) -> Self {
        Self::new(Source::Expr(expr), flags, arg, encoding)
    }

    /// Creates an item. `arg` has the form `name`, `name:type` or `:type`.
    fn new(source: Source, flags: FormatFlags, arg: Option<&str>, encoding: Encoding) -> Self {
        let (name, kind) = arg.and_then(|arg| arg.split_once(':')).unwrap_or((arg.unwrap_or_default(), ""));
        let wanted = match kind {
            "str" => Wanted::Text,
            "sint" => Wanted::Int,
            "bool" => Wanted::Bool,
            "raw" => Wanted::Raw,
            _ => Wanted::Own,
        };
        let name = (!name.is_empty()).then(|| (&*raw::bytes(name)).into());
        // Drop the flags for quoting, escaping and missing values; the encoding handles those.
        let flags = FormatFlags { hex: flags.hex, bin: flags.bin, ..FormatFlags::default() };
        Self { source, flags, name, wanted, encoding }
    }

    /// Returns the item's name. Unnamed items are omitted from objects.
    pub(super) fn name(&self) -> Option<&[u8]> {
        self.name.as_deref()
    }

    /// Evaluates the item for an exchange and writes the encoded value.
    pub(super) fn write(&self, render: &Render<'_>, out: &mut Vec<u8>) {
        let value = match &self.source {
            Source::Alias(row) => self.alias(row, render),
            Source::Expr(expr) => {
                let sample = expr.eval(render.exchange);
                if self.wanted == Wanted::Raw {
                    return sample.iter().for_each(|sample| sample.write_text(out));
                }
                sample.and_then(|sample| self.sample(sample)).unwrap_or(Value::Text(b""[..].into()))
            }
        };
        self.encoding.value(&value, out);
    }

    fn alias(&self, row: &Row, render: &Render<'_>) -> Value<'static> {
        let text = |hex: bool| {
            let flags = FormatFlags { hex, ..self.flags };
            let mut text = Vec::new();
            (row.write)(&Render { flags, ..*render }, &mut text).then_some(text)
        };
        let Some(plain) = text(false) else { return Value::Null };
        match row.kind {
            Kind::List(each) => return Value::List(each(render)),
            Kind::Text => {}
            Kind::Number if self.flags.hex && text(true).as_ref() != Some(&plain) => {}
            Kind::Number if !plain.is_empty() && self.wanted != Wanted::Text => {
                let number = parse_int(plain.strip_prefix(b"+").unwrap_or(&plain));
                return if self.wanted == Wanted::Bool {
                    Value::Bool(number != 0)
                } else {
                    Value::Int(number)
                };
            }
            Kind::Number => return Value::Text(plain.into()),
        }
        Value::Text(if self.flags.hex { text(true).unwrap_or_default() } else { plain }.into())
    }

    fn sample<'a>(&self, sample: Sample<'a>) -> Option<Value<'a>> {
        let sample = match (self.wanted, &sample) {
            (Wanted::Text, _) => sample.cast(Type::Str)?,
            (Wanted::Int, _) => sample.cast(Type::Int)?,
            (Wanted::Bool, _) => sample.cast(Type::Bool)?,
            (_, Sample::Bin(_)) if !self.flags.bin => sample.cast(Type::Str)?,
            _ => sample,
        };
        Some(match sample {
            Sample::Bool(value) => Value::Bool(value),
            Sample::Int(number) => Value::Int(number),
            other => Value::Text(other.into_bytes()),
        })
    }
}
