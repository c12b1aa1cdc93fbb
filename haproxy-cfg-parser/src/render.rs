//! Renders diagnostics in HAProxy's format or as source excerpts with carets.
//!
//! An excerpt has the layout of rustc's messages:
//!
//! ```text
//! error: unknown keyword 'maxcon' in 'global' section
//!  --> a.cfg:2
//!   |
//! 2 |     maxcon 10
//!   |     ^^^^^^
//!   = help: did you mean `maxconn`?
//! ```

use crate::diagnostic::PARSING_PREFIX;
use crate::source::Place;
use crate::{Diagnostic, Severity, Source, raw};
use std::collections::HashMap;
use std::fmt::Write;

/// Text between the PID and the message of a rendered diagnostic. It must not change: cluster nodes of
/// different versions exchange rendered diagnostics, and `lb cluster push` splits them at this text.
pub const PID_SUFFIX: &str = ") : ";

/// Returns the label of a severity, without brackets.
fn label(severity: Severity) -> &'static str {
    match severity {
        Severity::Diag => "DIAG",
        Severity::Notice => "NOTICE",
        Severity::Warning => "WARNING",
        Severity::Alert => "ALERT",
    }
}

/// Formats a diagnostic as HAProxy does, e.g. `[ALERT]    (123) : config : parsing [f:l] : ...`.
///
/// The label is padded to ten characters. The result may span several lines and has no trailing
/// newline.
pub fn render(diagnostic: &Diagnostic, pid: u32) -> String {
    let label = format!("[{}]", label(diagnostic.severity));
    format!("{label:<10} ({pid}{PID_SUFFIX}{}", raw::shown(&diagnostic.message))
}

/// Formats a diagnostic with its source line, carets under the offending word, and the help text.
///
/// `sources` must be the sources that were parsed. The result has no trailing newline. For many
/// diagnostics use [`render_carets`].
pub fn render_caret(diagnostic: &Diagnostic, sources: &[Source]) -> String {
    render_carets(std::slice::from_ref(diagnostic), sources).concat()
}

/// Formats each diagnostic like [`render_caret`], splitting the sources into lines only once.
pub fn render_carets(diagnostics: &[Diagnostic], sources: &[Source]) -> Vec<String> {
    let lines: HashMap<&str, Vec<&[u8]>> = sources
        .iter()
        .map(|source| (source.name.as_ref(), source.bytes.split(|byte| *byte == b'\n').collect()))
        .collect();
    let source_line = |place: &Place| {
        let lines = lines.get(place.file.as_ref())?;
        lines.get(place.line.saturating_sub(1) as usize).copied()
    };
    diagnostics.iter().map(|diagnostic| render_excerpt(diagnostic, source_line)).collect()
}

/// Formats one diagnostic as an excerpt. `source_line` returns the text of the line at a location.
fn render_excerpt<'a>(diagnostic: &Diagnostic, source_line: impl Fn(&Place) -> Option<&'a [u8]>) -> String {
    let kind = match diagnostic.severity {
        Severity::Diag => "diag",
        Severity::Notice => "notice",
        Severity::Warning => "warning",
        Severity::Alert => "error",
    };
    // Keep only the message's first line. The rest may quote the source line, which is printed below anyway.
    let first = diagnostic.message.lines().next().unwrap_or_default();
    let mut text = format!("{kind}: {}", raw::shown(strip_location(first, diagnostic)));

    if let Some(place) = &diagnostic.place {
        let line = source_line(place).map(<[u8]>::trim_ascii_end);
        let number = place.line.to_string();
        let margin = " ".repeat(number.len());
        // Writing to a string cannot fail.
        let _ = write!(text, "\n{margin}--> {place}");
        if let Some(line) = line.filter(|line| !line.is_empty()) {
            // A tab becomes one space, so that the carets line up.
            let shown = String::from_utf8_lossy(line).replace('\t', " ");
            let _ = write!(text, "\n{margin} |\n{number} | {shown}");
            if let Some((start, end)) = diagnostic.span.filter(|(start, end)| start < end) {
                let _ = write!(text, "\n{margin} | {}", underline(line, start, end));
            }
        }
        if let Some(help) = &diagnostic.help {
            let _ = write!(text, "\n{margin} = help: {help}");
        }
    } else if let Some(help) = &diagnostic.help {
        let _ = write!(text, "\n= help: {help}");
    }
    text
}

/// Returns the indented carets that mark the bytes from `start` to `end` of `line`.
fn underline(line: &[u8], start: u32, end: u32) -> String {
    // A character takes one column, but may have several bytes.
    let column = |offset: u32| {
        let before = line.get(..offset as usize).unwrap_or(line);
        String::from_utf8_lossy(before).chars().count()
    };
    let indent = column(start);
    let width = column(end).saturating_sub(indent).max(1);
    format!("{}{}", " ".repeat(indent), "^".repeat(width))
}

/// Strips the `config : ` and `parsing [file:line]` prefixes from a message.
fn strip_location<'a>(message: &'a str, diagnostic: &Diagnostic) -> &'a str {
    let message = message.strip_prefix(PARSING_PREFIX).unwrap_or(message);
    let Some(place) = &diagnostic.place else { return message };
    let mut rest = message;
    // Some of HAProxy's messages have the location twice.
    for _ in 0..2 {
        for start in [format!("parsing [{place}]"), format!("[{place}]"), format!("Parsing [{place}]")] {
            if let Some(after) = rest.strip_prefix(start.as_str()) {
                rest = after.trim_start_matches([' ', ':']);
            }
        }
    }
    rest
}

/// Returns the line printed after a file's errors: `Error(s) found in configuration file : F`.
pub fn errors_found(file: &str) -> String {
    format!("Error(s) found in configuration file : {file}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Place;

    #[test]
    fn renders_haproxy_and_caret_formats() {
        let source = Source::new("a.cfg", "global\n    maxcon 10\n");
        let diagnostic = Diagnostic {
            kind: crate::DiagnosticKind::Other,
            severity: Severity::Alert,
            place: Some(Place { file: "a.cfg".into(), line: 2 }),
            span: Some((4, 10)),
            message: "config : parsing [a.cfg:2] : unknown keyword 'maxcon' in 'global' section".into(),
            help: Some("did you mean `maxconn`?".into()),
        };
        assert_eq!(
            render(&diagnostic, 7),
            "[ALERT]    (7) : config : parsing [a.cfg:2] : unknown keyword 'maxcon' in 'global' section"
        );
        assert_eq!(
            render_caret(&diagnostic, &[source]),
            "error: unknown keyword 'maxcon' in 'global' section\n --> a.cfg:2\n  |\n2 |     maxcon 10\n  |     ^^^^^^\n  = help: did you mean `maxconn`?"
        );
    }
}
