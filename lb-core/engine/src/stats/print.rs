//! Output formats of `show stat` and `show info`: CSV, typed, JSON and plain lines.

use super::column::COLUMNS;
use super::info::{FIELDS, Source};
use super::row::{Row, Walk};
use super::totals::Totals;
use super::value::{Tags, Value};
use super::{Process, column};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::service::{PIECE, Pieces};
use std::fmt::Write;
use std::sync::Arc;

/// Output options for statistics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Style {
    /// Whether to use the typed output format (`typed`).
    pub(crate) typed: bool,
    /// Whether to print JSON (`json`). Takes precedence over `typed`.
    pub(crate) json: bool,
    /// Whether to include field descriptions (`desc`).
    pub(crate) desc: bool,
    /// Whether to print seconds with a fractional part (`float`).
    pub(crate) float: bool,
    /// Whether to include the columns that require level `operator`.
    pub(crate) private: bool,
}

/// Returns the selected rows of `show stat` as a body that is generated while it is sent. `walk` must belong to `plan`.
pub(crate) fn stream_stat(
    plan: Arc<Plan>,
    walk: Walk,
    totals: Arc<Totals>,
    style: Style,
    is_selected: impl Fn(&Row<'_>) -> bool + Send + 'static,
) -> Box<dyn Pieces> {
    Box::new(Dump { walk, plan, totals, style, is_selected, has_started: false, first: true })
}

struct Dump<F> {
    plan: Arc<Plan>,
    totals: Arc<Totals>,
    walk: Walk,
    style: Style,
    is_selected: F,
    /// Whether the CSV header or the opening bracket has been written.
    has_started: bool,
    /// Whether no row has been written yet.
    first: bool,
}

impl<F: Fn(&Row<'_>) -> bool + Send> Pieces for Dump<F> {
    fn next(&mut self, out: &mut String) -> bool {
        if !self.has_started {
            self.has_started = true;
            begin_stat(self.style, out);
        }
        while out.len() < PIECE {
            let Some(row) = self.walk.next(&self.plan) else {
                end_stat(self.style, out);
                return false;
            };
            if (self.is_selected)(&row) {
                stat_row(&row, &self.totals, self.first, self.style, out);
                self.first = false;
            }
        }
        true
    }
}

/// Writes the CSV header line or the opening bracket of the JSON array.
fn begin_stat(style: Style, out: &mut String) {
    if style.json {
        out.push('[');
    } else if !style.typed {
        out.push_str("# ");
        for column in COLUMNS {
            out.push_str(column.name);
            out.push(',');
        }
        out.push('\n');
    }
}

/// Writes one row in the selected format.
fn stat_row(row: &Row<'_>, totals: &Totals, first: bool, style: Style, out: &mut String) {
    if style.json {
        if !first {
            out.push(',');
        }
        out.push_str(&json_row(row, totals, style));
    } else if style.typed {
        typed_row(row, totals, style, out);
    } else {
        for (_, column, value) in values(row, totals, style) {
            match value {
                Value::None => {}
                Value::U32(number) => out.push_str(itoa::Buffer::new().format(number)),
                Value::U64(number) => out.push_str(itoa::Buffer::new().format(number)),
                other if matches!(column.name, "last_chk" | "last_agt") => {
                    csv_untrusted(&other.text(style.float), out)
                }
                other => csv(&other.text(style.float), out),
            }
            out.push(',');
        }
        out.push('\n');
    }
}

/// Writes the closing bracket of the JSON array, if needed.
fn end_stat(style: Style, out: &mut String) {
    if style.json {
        out.push_str("]\n");
    }
}

/// Iterates over the position, definition and value of every column in a row.
fn values(
    row: &Row<'_>,
    totals: &Totals,
    style: Style,
) -> impl Iterator<Item = (usize, &'static column::Column, Value)> {
    COLUMNS.iter().zip(totals.values(row)).enumerate().map(move |(position, (column, value))| {
        let hidden = column.private && !style.private;
        (position, column, if hidden { Value::None } else { value })
    })
}

/// Iterates over the non-empty columns of a row, for typed and JSON output.
fn non_empty_values(
    row: &Row<'_>,
    totals: &Totals,
    style: Style,
) -> impl Iterator<Item = (usize, &'static column::Column, Value)> {
    values(row, totals, style).filter(|(_, column, value)| *value != Value::None && column.name != "-")
}

fn typed_row(row: &Row<'_>, totals: &Totals, style: Style, out: &mut String) {
    for (position, column, value) in non_empty_values(row, totals, style) {
        // Writing to a string cannot fail.
        let _ = write!(out, "{}.{}.{}.{position}.{}.1:", row.letter(), row.proxy_id(), row.id(), column.name);
        typed(column.tags, &value, column.doc, style, out);
    }
}

pub(super) fn typed(tags: Tags, value: &Value, doc: &str, style: Style, out: &mut String) {
    let _ = write!(out, "{}:{}:{}", tags.letters(), value.type_name(), value.text(style.float));
    write_description(doc, style, out);
    out.push('\n');
}

fn write_description(doc: &str, style: Style, out: &mut String) {
    if style.desc {
        let _ = write!(out, ":\"{doc}\"");
    }
}

fn json_row(row: &Row<'_>, totals: &Totals, style: Style) -> String {
    let fields: Vec<_> = non_empty_values(row, totals, style)
        .map(|(position, column, value)| {
            let head = format!(
                "\"objType\":\"{}\",\"proxyId\":{},\"id\":{},",
                row.type_name(),
                row.proxy_id(),
                row.id()
            );
            let extra = ExtraMembers { before_field: &head, after_field: PROCESS_NUM };
            json(extra, position, column.name, column.tags, &value, column.doc, style)
        })
        .collect();
    format!("[{}]", fields.join(","))
}

/// The JSON `processNum` member, which is always 1.
const PROCESS_NUM: &str = "\"processNum\":1,";

/// JSON text to insert before and after the `"field"` member of a statistic's JSON object. Each string is
/// empty or ends with a comma.
#[derive(Clone, Copy, Default)]
pub(super) struct ExtraMembers<'a> {
    before_field: &'a str,
    after_field: &'a str,
}

/// Formats one statistics value as a JSON object. `position` and `name` make up its `"field"` member.
pub(super) fn json(
    ExtraMembers { before_field, after_field }: ExtraMembers<'_>,
    position: usize,
    name: &str,
    tags: Tags,
    value: &Value,
    doc: &str,
    style: Style,
) -> String {
    let content = match value {
        Value::Str(text) => json_text(text),
        other => other.text(style.float).into_owned(),
    };
    let doc = if style.desc { format!(",\"desc\":{}", json_text(doc)) } else { String::new() };
    format!(
        "{{{before_field}\"field\":{{\"pos\":{position},\"name\":\"{name}\"}},{after_field}\
         \"tags\":{{\"origin\":\"{}\",\"nature\":\"{}\",\"scope\":\"{}\"}},\
         \"value\":{{\"type\":\"{}\",\"value\":{content}}}{doc}}}",
        tags.origin(),
        tags.nature(),
        tags.scope(),
        value.type_name(),
    )
}

/// Quotes and escapes `text` as a JSON string (RFC 8259, section 7).
pub fn json_text(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if c < ' ' => {
                let _ = write!(out, "\\u{:04x}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// Writes a CSV field, quoting it if necessary (RFC 4180).
pub(super) fn csv(text: &str, out: &mut String) {
    if text.contains([',', '"', '\n', '\r']) {
        out.push('"');
        out.push_str(&text.replace('"', "\"\""));
        out.push('"');
    } else {
        out.push_str(text);
    }
}

/// Like [`csv`], for a server's text. An apostrophe prevents a spreadsheet from evaluating it as a formula.
fn csv_untrusted(text: &str, out: &mut String) {
    if text.trim_start().starts_with(['=', '+', '-', '@']) {
        csv(&format!("'{text}"), out);
    } else {
        csv(text, out);
    }
}

/// Returns the output of `show info`.
pub(crate) fn print_info(plan: &Plan, process: &Process, style: Style) -> String {
    let source = Source { plan, process };
    let mut out = String::new();
    let mut fields = Vec::new();
    for (position, field) in FIELDS.iter().enumerate() {
        let value = (field.read)(&source);
        // Fields without a value are omitted, except that plain `show info` always prints `description`.
        if value != Value::None || (field.name == "description" && !style.json && !style.typed) {
            fields.push((position, field, value));
        }
    }

    if style.json {
        let fields: Vec<_> = fields
            .into_iter()
            .map(|(position, field, value)| {
                let extra = ExtraMembers { before_field: "", after_field: PROCESS_NUM };
                json(extra, position, field.name, field.tags, &value, field.doc, style)
            })
            .collect();
        let _ = writeln!(out, "[{}]", fields.join(","));
        return out;
    }

    for (position, field, value) in fields {
        if style.typed {
            let _ = write!(out, "{position}.{}.1:", field.name);
            typed(field.tags, &value, field.doc, style, &mut out);
        } else {
            let _ = write!(out, "{}: {}", field.name, value.text(style.float));
            write_description(field.doc, style, &mut out);
            out.push('\n');
        }
    }
    out
}
