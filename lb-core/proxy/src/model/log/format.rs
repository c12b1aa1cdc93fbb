//! A compiled log format.
//!
//! A format is a list of aliases and sample expressions. The built-in formats that options such as
//! `option httplog` select are format strings too.

use super::alias::{self, AliasSpec};
use super::item::EncodedItem;
use super::render::{Escapes, HTTP_ESCAPES, Render, write_text, write_untrusted};
use crate::base::log::encode::Encoding;
use crate::base::sample::{Place, Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::{self, FormatFlags, FormatPart};
use std::fmt;
use std::sync::Arc;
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
    /// Log line: missing values become `-`, consecutive spaces are merged, and control characters in expression
    /// values are encoded as `#XX`.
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

    fn percent_encodes(self) -> bool {
        matches!(self, Self::Message | Self::Id)
    }

    /// Sets the `M` flag for log lines, so that missing values appear as `-`.
    fn add_default_flags(self, mut flags: FormatFlags) -> FormatFlags {
        flags.mandatory |= self == Self::Log;
        flags
    }
}

/// A part of a format. See [`Format::into_segments`].
pub(crate) enum Segment {
    /// All the literal text between two values.
    Text(Vec<u8>),
    /// One alias or expression, or a whole JSON or CBOR object.
    Value(Format),
}

enum Item {
    /// A space, omitted at the start of the output and after another space.
    Space,
    Text(Arc<[u8]>),
    Alias(&'static AliasSpec, FormatFlags),
    /// An expression, with the bytes that a style for HTTP messages percent-encodes in its value.
    Expr(Expr, FormatFlags, &'static Escapes),
    /// An item encoded as JSON or CBOR.
    Encoded(Box<EncodedItem>),
}

impl Item {
    /// Creates the item for an alias. `object` is the encoding of the whole format, which overrides that in `flags`.
    fn from_alias(
        spec: &'static AliasSpec,
        flags: FormatFlags,
        name: Option<&[u8]>,
        object: Option<Encoding>,
    ) -> Self {
        match object.or_else(|| Encoding::of(flags)) {
            Some(encoding) => Self::Encoded(Box::new(EncodedItem::from_alias(spec, flags, name, encoding))),
            None => Self::Alias(spec, flags),
        }
    }

    /// Like [`Self::from_alias`], for a sample expression.
    fn from_expr(
        expr: Expr,
        flags: FormatFlags,
        escapes: &'static Escapes,
        name: Option<&[u8]>,
        object: Option<Encoding>,
    ) -> Self {
        match object.or_else(|| Encoding::of(flags)) {
            Some(encoding) => Self::Encoded(Box::new(EncodedItem::from_expr(expr, flags, name, encoding))),
            None => Self::Expr(expr, flags, escapes),
        }
    }
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Space => f.write_str("Space"),
            Self::Text(text) => write!(f, "{:?}", String::from_utf8_lossy(text)),
            Self::Alias(spec, _) => write!(f, "%{}", spec.name),
            Self::Expr(expr, ..) => expr.fmt(f),
            Self::Encoded(item) => item.fmt(f),
        }
    }
}

impl Format {
    /// Compiles a log-format string. `place` is the kind of rule or directive that evaluates it. On
    /// failure, records the errors in `context` and returns `None`.
    ///
    /// Values are rendered as in a log line for [`Place::Log`], and as in an HTTP message otherwise.
    pub(crate) fn compile(
        format: &model::LogFormat,
        context: &mut Context<'_>,
        place: Place,
    ) -> Option<Self> {
        let style = if place == Place::Log { Style::Log } else { Style::Message };
        Self::styled(format, context, place, style)
    }

    /// Like `Self::compile`, but with an explicit style.
    pub fn styled(
        format: &model::LogFormat,
        context: &mut Context<'_>,
        place: Place,
        style: Style,
    ) -> Option<Self> {
        Self::with_escapes(format, context, place, style, |_, _| &HTTP_ESCAPES)
    }

    /// Like [`Self::styled`], but `choose_escapes` selects the bytes to percent-encode in each expression's value.
    pub(crate) fn with_escapes(
        format: &model::LogFormat,
        context: &mut Context<'_>,
        place: Place,
        style: Style,
        choose_escapes: impl Fn(&model::Expr, &Context<'_>) -> &'static Escapes,
    ) -> Option<Self> {
        let mut items = Vec::with_capacity(format.parts.len());
        let mut valid = true;
        let mut object = None;
        let mut binary = false;
        let mut expr_name = None;

        if format.parts.iter().any(|part| matches!(part, FormatPart::Alias { name, .. } if name == "rt")) {
            lb_wire::process::live().number_exchanges_consecutively();
        }
        for part in &format.parts {
            match part {
                FormatPart::Text(text) if style.merges_spaces() => push_words(text, &mut items),
                FormatPart::Text(text) => items.push(Item::Text(context.memo().shared_text(text))),
                // The parser emits the name in `%(name)[expr]` as a separate `%o` part. Keep the name for
                // the expression that follows.
                FormatPart::Alias { name: alias, arg: Some(arg), .. } if alias == "o" => {
                    expr_name = Some(arg.as_bytes());
                }
                // `%o` sets default flags, which the parser has already applied to later items.
                FormatPart::Alias { name: alias, flags, .. } if alias == "o" => {
                    object = Encoding::of(*flags);
                    binary = flags.bin;
                }
                FormatPart::Alias { name, flags, arg } => match alias::find(name) {
                    Some(spec) => items.push(Item::from_alias(
                        spec,
                        style.add_default_flags(*flags),
                        arg.as_deref(),
                        object,
                    )),
                    None => {
                        let place = context.proxy.map(|proxy| proxy.place.clone());
                        let message = format!("unknown log-format variable '%{name}' in '{}'", format.text);
                        context.problem(place.as_ref(), message);
                        valid = false;
                    }
                },
                FormatPart::Expr { expr, flags } => match Expr::compile(expr, context, place) {
                    Some(compiled) => {
                        let flags = style.add_default_flags(*flags);
                        let escapes = choose_escapes(expr, context);
                        items.push(Item::from_expr(compiled, flags, escapes, expr_name.take(), object));
                    }
                    None => valid = false,
                },
            }
        }
        valid.then(|| Self { items: items.into(), style, object, binary })
    }

    /// Returns the rendered text if the format is constant.
    pub fn constant(&self) -> Option<Vec<u8>> {
        if self.object.is_some() {
            return None;
        }

        let mut out = Vec::new();
        let mut omits_space = true;
        for item in &self.items {
            match item {
                Item::Space if omits_space => {}
                Item::Space => {
                    out.push(b' ');
                    omits_space = true;
                }
                Item::Text(text) => {
                    out.extend_from_slice(text);
                    omits_space = false;
                }
                _ => return None,
            }
        }
        Some(out)
    }

    /// Separates the literal text from the values, for a style that does not merge spaces.
    pub(crate) fn into_segments(self) -> Vec<Segment> {
        if self.object.is_some() {
            return vec![Segment::Value(self)];
        }

        let Self { items, style, object, binary } = self;
        let mut segments = Vec::new();
        for item in items.into_vec() {
            if let Item::Text(text) = &item {
                match segments.last_mut() {
                    Some(Segment::Text(previous)) => previous.extend_from_slice(text),
                    _ => segments.push(Segment::Text(text.to_vec())),
                }
            } else {
                segments.push(Segment::Value(Self { items: vec![item].into(), style, object, binary }));
            }
        }
        segments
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
            self.render_object(encoding, &render, out);
            return;
        }

        let mut omits_space = true;
        for item in &self.items {
            match item {
                Item::Space => {
                    if !omits_space {
                        out.push(b' ');
                        omits_space = true;
                    }
                    continue;
                }
                Item::Text(text) => out.extend_from_slice(text),
                Item::Alias(spec, flags) => {
                    render.flags = *flags;
                    let is_written = (spec.write)(&render, out);
                    if !is_written {
                        continue;
                    }
                }
                Item::Expr(expr, flags, escapes) => {
                    self.write_expr(expr.eval(exchange), *flags, escapes, out)
                }
                Item::Encoded(item) => item.write(&render, out),
            }
            omits_space = false;
        }
    }

    /// Renders all named items as one JSON or CBOR object.
    fn render_object(&self, encoding: Encoding, render: &Render<'_>, out: &mut Vec<u8>) {
        encoding.open(out);
        let mut first = true;
        for item in &self.items {
            if let Item::Encoded(item) = item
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
    fn write_expr(
        &self,
        sample: Option<Sample<'_>>,
        flags: FormatFlags,
        escapes: &Escapes,
        out: &mut Vec<u8>,
    ) {
        if self.binary {
            if let Some(sample) = &sample {
                sample.write_text(out);
            }
            return;
        }

        let text =
            sample.and_then(|sample| sample.cast(Type::Str)).map(Sample::into_bytes).unwrap_or_default();
        if self.style == Style::Log {
            write_untrusted(&text, flags, out);
            return;
        }
        if !self.style.percent_encodes() {
            // Unencoded text is truncated at the first NUL.
            write_text(text.split(|byte| *byte == 0).next().unwrap_or_default(), flags, out);
            return;
        }

        // As in HAProxy, the `+Q` (quote) and `+M` (mandatory) flags have no effect on expressions that
        // are written into HTTP messages.
        if !flags.escape {
            escapes.push(&text, out);
            return;
        }
        for byte in text.iter() {
            if matches!(byte, b'"' | b'\\' | b']') {
                out.push(b'\\');
            }
            escapes.push(&[*byte], out);
        }
    }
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
