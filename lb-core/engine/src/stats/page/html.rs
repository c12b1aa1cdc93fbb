//! Renders the statistics page as HTML in chunks: a header, then one table per proxy.

use super::cells::CellFormat;
use super::form::Outcome;
use super::table::{Table, write_value};
use super::view::View;
use super::{RenderContext, panel};
use crate::extension::Extension;
use crate::stats::{FIELDS, Process, Source, Value, Walk};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::proxy::Page;
use lb_proxy::model::service::{PIECE, Pieces};
use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;

const STYLE: &str = include_str!("style.css");

/// The state of an HTML page that is being generated.
pub(super) struct Html {
    page: Arc<Page>,
    view: View,
    /// Whether the client may change servers (`stats admin`).
    admin: bool,
    plan: Arc<Plan>,
    process: Arc<Process>,
    extension: Arc<Extension>,
    /// The position in the sequence of rows.
    walk: Walk,
    has_started: bool,
    /// The proxy ID and table currently being written.
    table: Option<(u32, Table)>,
}

impl Html {
    pub(super) fn new(page: &Arc<Page>, view: View, admin: bool, context: &RenderContext) -> Self {
        Self {
            page: Arc::clone(page),
            view,
            admin,
            plan: Arc::clone(&context.plan),
            process: Arc::clone(&context.admin.process),
            extension: Arc::clone(&context.admin.extension),
            walk: Walk::new(&context.plan),
            has_started: false,
            table: None,
        }
    }
}

impl Pieces for Html {
    fn next(&mut self, out: &mut String) -> bool {
        if !self.has_started {
            self.has_started = true;
            self.head(out);
        }

        let plan = Arc::clone(&self.plan);
        while out.len() < PIECE {
            let Some(row) = self.walk.next(&plan) else {
                if let Some((_, table)) = self.table.take() {
                    table.end(out);
                }
                out.push_str("</main></body></html>\n");
                return false;
            };
            if !super::shows(&self.page, &self.view, &row) {
                continue;
            }

            if self.table.as_ref().is_none_or(|(id, _)| *id != row.proxy_id()) {
                if let Some((_, table)) = self.table.take() {
                    table.end(out);
                }
                let table = Table::begin(&row, &plan, self.admin, self.page.legends, self.page.modules, out);
                self.table = Some((row.proxy_id(), table));
            }
            if let Some((_, table)) = &mut self.table {
                table.row(&row, out);
            }
        }
        true
    }
}

/// A link that switches to another view of the page.
struct Link {
    text: &'static str,
    /// Label shown instead of `text` when a click would undo the option. For example, "Show all servers"
    /// replaces "Hide 'DOWN' servers".
    undo_text: &'static str,
    is_set: fn(&View) -> bool,
    /// The part of the URL that selects another output format, such as `;csv`.
    format_suffix: &'static str,
    change: fn(&mut View),
}

const fn link(
    text: &'static str,
    undo_text: &'static str,
    is_set: fn(&View) -> bool,
    format_suffix: &'static str,
    change: fn(&mut View),
) -> Link {
    Link { text, undo_text, is_set, format_suffix, change }
}

const DISABLE_REFRESH: &str = "Disable refresh";

#[rustfmt::skip]
static LINKS: &[Link] = &[
    link("Refresh now", "", |_| false, "", |_| {}),
    link("Hide 'DOWN' servers", "Show all servers", |v| v.up, "", |v| v.up = !v.up),
    link("Hide 'MAINT' servers", "Show 'MAINT' servers", |v| v.no_maint, "", |v| v.no_maint = !v.no_maint),
    link(DISABLE_REFRESH, "Enable refresh", |v| v.norefresh, "", |v| v.norefresh = !v.norefresh),
    link("CSV export", "", |_| false, ";csv", |v| v.norefresh = true),
    link("JSON export", "", |_| false, ";json", |v| v.norefresh = true),
];

const PID: &str = "Pid";

/// The process information shown on the page, as pairs of label and `show info` field.
const PROCESS_FIELDS: &[(&str, &str)] = &[
    ("Process", PID),
    ("Threads", "Nbthread"),
    ("Open file limit", "Ulimit-n"),
    ("Connection limit", "Maxconn"),
    ("Current connections", "CurrConns"),
    ("Connections per second", "ConnRate"),
    ("Sessions per second", "SessRate"),
    ("Requests", "CumReq"),
    ("Bytes sent", "TotalBytesOut"),
];

/// The legend that explains the row colours.
const LEGEND: &str = "<section><h2>States</h2><ul class=\"legend\">\
<li class=\"up\">active UP<li class=\"up backup\">backup UP\
<li class=\"down\">DOWN<li class=\"going\">going up or down\
<li class=\"maint\">maintenance (MAINT)<li class=\"drain\">no new sessions (DRAIN, NOLB)\
<li class=\"nocheck\">not checked</ul></section>";

impl Html {
    /// Writes everything above the proxy tables.
    fn head(&self, out: &mut String) {
        let page = &self.page;
        // With `stats show-node` or `stats show-desc` but no argument, the page shows the global setting.
        let node = page.node.as_ref().map(|name| name.as_deref().unwrap_or(&self.process.node));
        let description = match &page.description {
            Some(text) => text.as_deref().or(self.process.current_description(&self.plan)),
            None => None,
        };
        let on_node = node.map_or_else(String::new, |node| format!(" on {}", escaped(node)));

        // Writing to a string cannot fail.
        let _ = write!(
            out,
            "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width\">\
             <title>Statistics Report for {product}{on_node}</title><link rel=\"icon\" href=\"data:,\">\
             <style>{STYLE}</style></head>\n<body><header><h1>{product}",
            product = escaped(&self.process.product),
        );
        if !page.hide_version {
            let _ = write!(
                out,
                " version {}, dated {}",
                escaped(&self.process.version),
                escaped(&self.process.release_date)
            );
        }
        let pid = self.process.pid;
        let _ = write!(out, "</h1><p class=\"sub\">Statistics Report for pid {pid}{on_node}");
        if let Some(text) = description {
            let _ = write!(out, ": {}", escaped(text));
        }

        out.push_str("</p></header>\n<div class=\"top\">");
        self.process_info(out);
        out.push_str(LEGEND);
        self.links(out);
        out.push_str("</div>\n");
        self.notice(out);

        out.push_str("<main>\n");
        if let Some(read) = &self.extension.panels {
            let in_scope = |name: &str| super::has_in_scope(&self.page, name) && self.view.is_in_scope(name);
            for panel in read() {
                if let Some(panel) = panel::restrict(panel, in_scope) {
                    panel::write(&panel, out);
                }
            }
        }
    }

    /// Writes the general process information section.
    fn process_info(&self, out: &mut String) {
        let source = Source { plan: &self.plan, process: &self.process };
        let read = |name: &str| {
            FIELDS.iter().find(|field| field.name == name).map_or(Value::None, |field| (field.read)(&source))
        };

        out.push_str("<section><h2>General process information</h2><dl>");
        for &(text, name) in PROCESS_FIELDS {
            let value = read(name);
            if value != Value::None {
                let kind = if name == PID { CellFormat::Text } else { CellFormat::Number };
                let _ = write!(out, "<dt>{text}<dd>");
                write_value(&value, kind, out);
            }
        }

        // The CSV has neither value, so Datadog and Netdata search the page for HAProxy's wording.
        let _ = writeln!(out, "</dl><p>\n<b>uptime = </b> {};", read("Uptime").text(false));
        let _ = writeln!(out, "idle = {} %</p>", read("Idle_pct").text(false));

        // The identifiers belong to `stats show-node`, and have HAProxy's wording too.
        let mut identifiers = Vec::new();
        for (label, name) in [("master-id", "Master_id"), ("worker-id", "Worker_id")] {
            let value = read(name);
            if self.page.node.is_some() && value != Value::None {
                identifiers.push(format!("<b>{label} = </b> {}", escaped(&value.text(false))));
            }
        }
        if !identifiers.is_empty() {
            let _ = writeln!(out, "<p>{}<br></p>", identifiers.join("; "));
        }
        out.push_str("</section>\n");
    }

    /// Writes the scope filter and the links to other views.
    fn links(&self, out: &mut String) {
        let uri = escaped(self.page.uri.display());
        out.push_str("<section><h2>Display option</h2><form method=\"get\">");
        // Submitting a GET form replaces the query string, so repeat any query from `stats uri` as
        // hidden fields.
        let query = self.page.uri.display().split_once('?').map_or("", |(_, query)| query);
        for name in query.split('&').filter(|name| !name.is_empty()) {
            let _ = write!(out, "<input type=\"hidden\" name=\"{}\">", escaped(name));
        }
        let _ = write!(
            out,
            "<label>Scope <input name=\"scope\" size=\"10\" maxlength=\"20\" value=\"{}\"></label></form><ul>",
            escaped(&self.view.scope)
        );

        for Link { text, undo_text, is_set, format_suffix, change } in LINKS {
            let text = if is_set(&self.view) { undo_text } else { text };
            if *text == DISABLE_REFRESH && self.page.refresh.is_none() {
                continue;
            }
            let mut view = self.view.clone();
            change(&mut view);
            let suffix = escaped(&view.suffix()).into_owned();
            let _ = write!(out, "<li><a href=\"{uri}{format_suffix}{suffix}\">{text}</a>");
        }
        out.push_str("</ul></section>");
    }

    /// Writes the result of the last form submission, if any.
    fn notice(&self, out: &mut String) {
        if self.view.status.is_empty() {
            return;
        }
        let outcome = Outcome::ALL.into_iter().find(|outcome| outcome.code() == self.view.status);
        let text = outcome.map_or("Unexpected result.", Outcome::text);
        let class = match outcome {
            Some(Outcome::Done) => "good",
            Some(Outcome::Nothing | Outcome::Partial) => "fair",
            _ => "bad",
        };
        let address = self.page.uri.display().to_owned() + &self.view.suffix();
        let _ = writeln!(
            out,
            "<p class=\"notice {class}\"><a href=\"{}\" title=\"Remove this message\">\u{d7}</a> {text}</p>",
            escaped(&address)
        );
    }
}

/// Escapes text for use in HTML content or quoted attributes.
pub(super) fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(['&', '<', '>', '"', '\'']) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            c => out.push(c),
        }
    }
    out.into()
}
