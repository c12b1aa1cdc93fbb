//! Named and typed log-format items for JSON and CBOR output (HAProxy manual 8.2.6).

use super::alias::{AliasSpec, AliasType};
use super::render::Render;
use crate::base::log::encode::{Encoding, Value};
use crate::base::sample::{Sample, Type, parse_int};
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::FormatFlags;
use haproxy_cfg_parser::raw;
use std::fmt;

/// An alias or expression that is encoded as JSON or CBOR.
pub(super) struct Item {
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
        row: &'static AliasSpec,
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
        let output_type = match kind {
            "str" => OutputType::Text,
            "sint" => OutputType::Int,
            "bool" => OutputType::Bool,
            "raw" => OutputType::Raw,
            _ => OutputType::Native,
        };
        let name = (!name.is_empty()).then(|| (&*raw::bytes(name)).into());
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
            Source::Alias(row) => self.alias(row, render),
            Source::Expr(expr) => {
                let sample = expr.eval(render.exchange);
                if self.output_type == OutputType::Raw {
                    return sample.iter().for_each(|sample| sample.write_text(out));
                }
                sample.and_then(|sample| self.sample(sample)).unwrap_or(Value::Text(b""[..].into()))
            }
        };
        self.encoding.value(&value, out);
    }

    fn alias(&self, row: &AliasSpec, render: &Render<'_>) -> Value<'static> {
        let text = |hex: bool| {
            let flags = FormatFlags { hex, ..self.flags };
            let mut text = Vec::new();
            (row.write)(&Render { flags, ..*render }, &mut text).then_some(text)
        };
        let Some(plain) = text(false) else { return Value::Null };
        match row.kind {
            AliasType::List(each) => return Value::List(each(render)),
            AliasType::Text => {}
            AliasType::Number if self.flags.hex && text(true).as_ref() != Some(&plain) => {}
            AliasType::Number if !plain.is_empty() && self.output_type != OutputType::Text => {
                let number = parse_int(plain.strip_prefix(b"+").unwrap_or(&plain));
                return if self.output_type == OutputType::Bool {
                    Value::Bool(number != 0)
                } else {
                    Value::Int(number)
                };
            }
            AliasType::Number => return Value::Text(plain.into()),
        }
        Value::Text(if self.flags.hex { text(true).unwrap_or_default() } else { plain }.into())
    }

    fn sample<'a>(&self, sample: Sample<'a>) -> Option<Value<'a>> {
        let sample = match (self.output_type, &sample) {
            (OutputType::Text, _) => sample.cast(Type::Str)?,
            (OutputType::Int, _) => sample.cast(Type::Int)?,
            (OutputType::Bool, _) => sample.cast(Type::Bool)?,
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
