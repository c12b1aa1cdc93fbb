//! A compiled log format.
//!
//! A format is a list of aliases and sample expressions. The built-in formats that options such as
//! `option httplog` select are format strings too.

use super::alias::{self, AliasSpec};
use super::item::Item as Coded;
use super::render::{HTTP_ESCAPES, Render, write_text};
use crate::base::log::encode::Encoding;
use crate::base::sample::{Place, Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::{self, FormatFlags, FormatPart};
use haproxy_cfg_parser::raw;
use std::fmt;
use std::time::Instant;

/// A compiled log-format string, used for log lines, header values, bodies and names.
#[derive(Debug)]
pub struct Format {
    items: Box<[Item]>,
    style: Style,
    /// Encoding set by `%{+json}o` or `%{+cbor}o`, which renders all named items as one object.
    object: Option<Encoding>,
    /// Whether expression values are written as raw bytes (`%{+bin}o`).
    binary: bool,
}

/// How a log-format string is rendered, which depends on where its output is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// Log line: missing values become `-`, and consecutive spaces are merged.
    Log,
    /// Part of an HTTP message: control characters in expression values are percent-encoded.
    Message,
    /// Like [`Self::Message`], but also merges consecutive spaces (`unique-id-format`).
    Id,
    /// Verbatim output (`set-var-fmt`).
    Plain,
}

impl Style {
    fn merges_spaces(self) -> bool {
        matches!(self, Self::Log | Self::Id)
    }

    fn encodes(self) -> bool {
        matches!(self, Self::Message | Self::Id)
    }
}

enum Item {
    /// A space, omitted at the start of the output and after another space.
    Space,
    Text(Box<[u8]>),
    Alias(&'static AliasSpec, FormatFlags),
    Expr(Expr, FormatFlags),
    /// An item encoded as JSON or CBOR.
    Coded(Box<Coded>),
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Space => f.write_str("Space"),
            Self::Text(text) => write!(f, "{:?}", String::from_utf8_lossy(text)),
            Self::Alias(row, _) => write!(f, "%{}", row.name),
            Self::Expr(expr, _) => expr.fmt(f),
            Self::Coded(item) => item.fmt(f),
        }
    }
}

impl Format {
    /// Compiles a log-format string. `place` is the kind of rule or directive that evaluates it. On
    /// failure, records the errors in `context` and returns `None`.
    ///
    /// Values are rendered as in a log line for [`Place::Log`], and as in an HTTP message otherwise.
    pub fn compile(format: &model::LogFormat, context: &mut Context<'_>, place: Place) -> Option<Self> {
        let style = if place == Place::Log { Style::Log } else { Style::Message };
        Self::styled(format, context, place, style)
    }

    /// Like [`Self::compile`], but with an explicit style.
    pub fn styled(
        format: &model::LogFormat,
        context: &mut Context<'_>,
        place: Place,
        style: Style,
    ) -> Option<Self> {
        let log = style == Style::Log;
        let mut items = Vec::with_capacity(format.parts.len());
        let mut valid = true;
        let (mut object, mut binary, mut name) = (None, false, None);
        for part in &format.parts {
            match part {
                FormatPart::Text(text) if style.merges_spaces() => push_words(&raw::bytes(text), &mut items),
                FormatPart::Text(text) => items.push(Item::Text((&*raw::bytes(text)).into())),
                // The parser emits the name in `%(name)[expr]` as a separate `%o` part. Keep the name for
                // the expression that follows.
                FormatPart::Alias { name: alias, arg: Some(arg), .. } if alias == "o" => {
                    name = Some(arg.as_str())
                }
                // `%o` sets default flags, which the parser has already applied to later items.
                FormatPart::Alias { name: alias, flags, .. } if alias == "o" => {
                    (object, binary) = (Encoding::of(*flags), flags.bin);
                }
                FormatPart::Alias { name, flags, arg } => match alias::find(name) {
                    Some(row) => {
                        let flags = with_default(*flags, log);
                        items.push(match object.or_else(|| Encoding::of(flags)) {
                            Some(encoding) => {
                                Item::Coded(Box::new(Coded::of_alias(row, flags, arg.as_deref(), encoding)))
                            }
                            None => Item::Alias(row, flags),
                        });
                    }
                    None => {
                        let place = context.proxy.map(|proxy| proxy.place.clone());
                        let message = format!("unknown log-format variable '%{name}' in '{}'", format.text);
                        context.problem(place.as_ref(), message);
                        valid = false;
                    }
                },
                FormatPart::Expr { expr, flags } => match Expr::compile(expr, context, place) {
                    Some(expr) => {
                        let flags = with_default(*flags, log);
                        let name = name.take();
                        items.push(match object.or_else(|| Encoding::of(flags)) {
                            Some(encoding) => {
                                Item::Coded(Box::new(Coded::of_expr(expr, flags, name, encoding)))
                            }
                            None => Item::Expr(expr, flags),
                        });
                    }
                    None => valid = false,
                },
            }
        }
        valid.then(|| Self { items: items.into(), style, object, binary })
    }

    /// Returns the rendered text if the format is constant.
    pub fn constant(&self) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        if self.object.is_some() {
            return None;
        }
        let mut spaced = true;
        for item in &self.items {
            match item {
                Item::Space if spaced => {}
                Item::Space => {
                    out.push(b' ');
                    spaced = true;
                }
                Item::Text(text) => {
                    out.extend_from_slice(text);
                    spaced = false;
                }
                _ => return None,
            }
        }
        Some(out)
    }

    /// Renders the format for an exchange and appends it to `out`. Timers are measured up to `now`.
    #[inline]
    pub fn render(&self, exchange: &Exchange, now: Instant, out: &mut Vec<u8>) {
        self.render_at(exchange, Some(now), out);
    }

    /// Like [`Self::render`]. Without `now`, the clock is read only if the format shows a timer.
    pub(crate) fn render_at(&self, exchange: &Exchange, now: Option<Instant>, out: &mut Vec<u8>) {
        let timers = std::cell::OnceCell::new();
        let mut render = Render { exchange, now, timers: &timers, flags: FormatFlags::default() };
        if let Some(encoding) = self.object {
            return self.render_object(encoding, &render, out);
        }
        let mut spaced = true;
        for item in &self.items {
            match item {
                Item::Space => {
                    if !spaced {
                        out.push(b' ');
                        spaced = true;
                    }
                    continue;
                }
                Item::Text(text) => out.extend_from_slice(text),
                Item::Alias(row, flags) => {
                    render.flags = *flags;
                    if !(row.write)(&render, out) {
                        continue;
                    }
                }
                Item::Expr(expr, flags) => self.write_expr(expr.eval(exchange), *flags, out),
                Item::Coded(item) => item.write(&render, out),
            }
            spaced = false;
        }
    }

    /// Renders all named items as one JSON or CBOR object.
    fn render_object(&self, encoding: Encoding, render: &Render<'_>, out: &mut Vec<u8>) {
        encoding.open(out);
        let mut first = true;
        for item in &self.items {
            if let Item::Coded(item) = item
                && let Some(name) = item.name()
            {
                encoding.key(name, first, out);
                item.write(render, out);
                first = false;
            }
        }
        encoding.close(out);
    }

    /// Renders the format into a new buffer, for example to build a header value. Timers are measured up to
    /// now.
    pub fn text(&self, exchange: &Exchange) -> Vec<u8> {
        let mut out = Vec::new();
        self.render_at(exchange, None, &mut out);
        out
    }

    #[inline]
    fn write_expr(&self, sample: Option<Sample<'_>>, flags: FormatFlags, out: &mut Vec<u8>) {
        if self.binary {
            return sample.iter().for_each(|sample| sample.write_text(out));
        }
        let text =
            sample.and_then(|sample| sample.cast(Type::Str)).map(Sample::into_bytes).unwrap_or_default();
        if self.style.encodes() {
            // As in HAProxy, the `+Q` (quote) and `+M` (mandatory) flags have no effect on expressions that
            // are written into HTTP messages.
            if !flags.escape {
                return HTTP_ESCAPES.push(&text, out);
            }
            for byte in text.iter() {
                if matches!(byte, b'"' | b'\\' | b']') {
                    out.push(b'\\');
                }
                HTTP_ESCAPES.push(&[*byte], out);
            }
        } else {
            // Unencoded text is truncated at the first NUL.
            write_text(text.split(|byte| *byte == 0).next().unwrap_or_default(), flags, out);
        }
    }
}

/// Sets the `M` flag for log lines, so that missing values appear as `-`.
fn with_default(mut flags: FormatFlags, log: bool) -> FormatFlags {
    flags.mandatory |= log;
    flags
}

/// Splits literal text into word and space items.
fn push_words(text: &[u8], items: &mut Vec<Item>) {
    for (index, word) in text.split(|byte| *byte == b' ').enumerate() {
        if index > 0 && !matches!(items.last(), Some(Item::Space)) {
            items.push(Item::Space);
        }
        if !word.is_empty() {
            items.push(Item::Text(word.into()));
        }
    }
}
