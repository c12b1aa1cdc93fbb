//! Renders the extra sections (panels) that the program adds to the statistics page.

use super::html::escaped;
use crate::extension::{Panel, RowStatus};
use std::fmt::Write;

/// Maximum number of rows in a panel that lists servers.
const MAX_SERVERS: usize = 100;

/// Limits a panel that lists servers to the backends that are `in_scope`. Returns `None` if no server remains.
pub(super) fn restrict(mut panel: Panel, in_scope: impl Fn(&str) -> bool) -> Option<Panel> {
    if panel.head.first() != Some(&Panel::SERVER_COLUMN) {
        return Some(panel);
    }
    panel.rows.retain(|(_, cells)| {
        cells.first().and_then(|name| name.split_once('/')).is_some_and(|(backend, _)| in_scope(backend))
    });
    if panel.rows.len() > MAX_SERVERS {
        // Writing to a string cannot fail.
        let _ = write!(panel.summary, "; {} more servers are not shown", panel.rows.len() - MAX_SERVERS);
        panel.rows.truncate(MAX_SERVERS);
    }
    (!panel.rows.is_empty()).then_some(panel)
}

/// Writes a panel as an HTML table.
pub(super) fn write(panel: &Panel, out: &mut String) {
    let title = escaped(&panel.title);
    let summary = escaped(&panel.summary);
    let _ = write!(out, "<div class=\"proxy\"><h3>{title} <small>{summary}</small></h3>");
    out.push_str("<div class=\"wide\"><table><thead><tr>");
    for name in &panel.head {
        let _ = write!(out, "<th class=\"group\">{}", escaped(name));
    }

    out.push_str("<tbody>");
    for (status, cells) in &panel.rows {
        let class = match status {
            RowStatus::Good => "up",
            RowStatus::Bad => "down",
            RowStatus::Unknown => "nocheck",
        };
        let _ = write!(out, "<tr class=\"{class}\">");
        for (index, cell) in cells.iter().enumerate() {
            let begin = if index == 0 { "<th scope=\"row\">" } else { "<td class=\"b t\">" };
            let _ = write!(out, "{begin}{}", escaped(cell));
        }
    }
    out.push_str("</table></div></div>\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panel_text_is_escaped() {
        let panel = Panel {
            title: "cluster <a>".into(),
            summary: "term 1".into(),
            head: vec!["node"],
            rows: vec![(RowStatus::Bad, vec!["\"x\"".into()])],
        };
        let mut out = String::new();
        write(&panel, &mut out);
        assert!(out.contains("cluster &lt;a&gt; <small>term 1</small>"), "{out}");
        assert!(out.contains("<tr class=\"down\"><th scope=\"row\">&quot;x&quot;"), "{out}");
    }
}
