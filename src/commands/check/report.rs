//! The compatibility report at the end of `lb -c`: where lb differs from HAProxy for a
//! configuration, grouped by subject, as text or JSON.

use crate::cli::message::Messages;
use haproxy_cfg_parser::World;
use haproxy_cfg_parser::model::{Config, Place};
use lb_engine::stats::json_text;
use lb_proxy::compile::{Gap, Kind, gaps};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

/// Each kind of compatibility gap, with its heading and its JSON key.
const KINDS: [(Kind, &str, &str); 3] = [
    (Kind::Unbuilt, "Not implemented in lb (configuration rejected)", "not_built"),
    (Kind::Differs, "Differs from HAProxy", "differs"),
    (Kind::Ignored, "Safely ignored", "ignored"),
];

/// Maximum number of lines listed per reason in the text report. JSON lists all.
const MAX_LISTED_LINES: usize = 8;

/// One entry of the compatibility report. It groups the keywords that lb treats differently from HAProxy for
/// one reason, and the configuration lines that use them.
#[derive(Default)]
struct Item<'a> {
    keywords: BTreeSet<&'a str>,
    places: BTreeSet<(&'a str, u32)>,
}

impl<'a> Item<'a> {
    fn add(&mut self, gap: &'a Gap) {
        if !gap.word.is_empty() {
            self.keywords.insert(gap.word);
        }
        let Place { file, line } = &gap.place;
        self.places.insert((file, *line));
    }
}

/// Entries of the compatibility report, keyed by subject and then by the reason why lb differs from HAProxy.
/// Both levels are in alphabetical order.
type Subjects<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Item<'a>>>;

/// Report of the differences between how lb and HAProxy handle a configuration. It can also be built for an
/// invalid configuration.
pub(super) struct Report {
    gaps: Vec<Gap>,
}

impl Report {
    /// Finds the places where lb treats `config` differently from HAProxy. `world` provides access to the
    /// files that the configuration refers to. A reason may quote a line, so it passes the mask of `messages`.
    pub(super) fn new(config: &Arc<Config>, world: &dyn World, messages: &Messages) -> Self {
        let mut gaps = gaps(config, world);
        for gap in &mut gaps {
            gap.reason = messages.masked(&gap.reason).into();
        }
        Self { gaps }
    }

    /// Returns whether the configuration uses a feature that lb does not implement.
    pub(super) fn has_unimplemented(&self) -> bool {
        self.gaps.iter().any(|gap| gap.kind == Kind::Unbuilt)
    }

    fn subjects(&self, kind: Kind) -> Subjects<'_> {
        let mut subjects = Subjects::new();
        for gap in self.gaps.iter().filter(|gap| gap.kind == kind) {
            subjects.entry(gap.subject).or_default().entry(&gap.reason).or_default().add(gap);
        }
        subjects
    }

    /// Formats the report as text. The text is empty if lb handles the configuration exactly as HAProxy does.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        for (kind, title, _) in KINDS {
            let subjects = self.subjects(kind);
            if subjects.is_empty() {
                continue;
            }

            let total = count_lines(subjects.values().flat_map(BTreeMap::values));
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{title}: {}", format_line_count(total));
            for (subject, reasons) in &subjects {
                let _ = writeln!(text, "  {subject}: {}", format_line_count(count_lines(reasons.values())));
                for (reason, item) in reasons {
                    let _ = writeln!(text, "    {reason}");
                    let keywords: Vec<&str> = item.keywords.iter().copied().collect();
                    let colon = if keywords.is_empty() { "" } else { ": " };
                    let _ = writeln!(text, "      {}{colon}{}", keywords.join(", "), format_places(item));
                }
            }
        }
        if text.is_empty() { text } else { format!("\nCompatibility report\n{text}") }
    }

    /// Formats the report as a JSON object. `code` is the exit code of the check.
    pub(super) fn json(&self, code: u8) -> String {
        let mut text = format!("{{\"lb\":{},\"exit_code\":{code}", json_text(env!("CARGO_PKG_VERSION")));
        for (kind, _, name) in KINDS {
            let subjects = self.subjects(kind);
            let total = count_lines(subjects.values().flat_map(BTreeMap::values));
            let items = subjects.iter().flat_map(|(subject, reasons)| {
                reasons.iter().map(move |(reason, item)| format_json_item(subject, reason, item))
            });
            let items: Vec<String> = items.collect();
            let _ = write!(text, ",\"{name}\":{{\"lines\":{total},\"items\":[{}]}}", items.join(","));
        }
        text.push_str("}\n");
        text
    }
}

/// Counts the configuration lines that `items` refer to. A line that appears in several items counts once.
fn count_lines<'a>(items: impl Iterator<Item = &'a Item<'a>>) -> usize {
    items.flat_map(|item| &item.places).collect::<BTreeSet<_>>().len()
}

fn format_line_count(lines: usize) -> String {
    format!("{lines} {}", if lines == 1 { "line" } else { "lines" })
}

/// Formats an item's locations, such as `a.cfg:3, 7, b.cfg:2 and 5 more`.
fn format_places(item: &Item<'_>) -> String {
    let mut text = String::new();
    let mut previous_file = "";
    for (file, line) in item.places.iter().take(MAX_LISTED_LINES) {
        let comma = if text.is_empty() { "" } else { ", " };
        let file_prefix = if *file == previous_file { String::new() } else { format!("{file}:") };
        let _ = write!(text, "{comma}{file_prefix}{line}");
        previous_file = file;
    }
    let more = item.places.len().saturating_sub(MAX_LISTED_LINES);
    if more > 0 {
        let _ = write!(text, " and {more} more");
    }
    text
}

fn format_json_item(subject: &str, reason: &str, item: &Item<'_>) -> String {
    let keywords: Vec<String> = item.keywords.iter().map(|word| json_text(word)).collect();
    let place = |(file, line): &(&str, u32)| format!("{{\"file\":{},\"line\":{line}}}", json_text(file));
    let places: Vec<String> = item.places.iter().map(place).collect();
    format!(
        "{{\"subject\":{},\"reason\":{},\"words\":[{}],\"places\":[{}]}}",
        json_text(subject),
        json_text(reason),
        keywords.join(","),
        places.join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(kind: Kind, subject: &'static str, word: &'static str, line: u32) -> Gap {
        Gap { kind, subject, reason: "why".into(), word, place: Place { file: "a.cfg".into(), line } }
    }

    #[test]
    fn line_with_two_gaps_counts_once() {
        let gaps = vec![
            gap(Kind::Unbuilt, "Lua", "lua-load", 3),
            gap(Kind::Unbuilt, "Lua", "lua.x", 3),
            gap(Kind::Unbuilt, "QUIC", "quic-socket", 9),
        ];
        let report = Report { gaps };
        assert_eq!(
            report.text(),
            "\nCompatibility report\n\
             Not implemented in lb (configuration rejected): 2 lines\n  \
             Lua: 1 line\n    why\n      lua-load, lua.x: a.cfg:3\n  \
             QUIC: 1 line\n    why\n      quic-socket: a.cfg:9\n"
        );
        let json = report.json(1);
        assert!(
            json.contains(r#""not_built":{"lines":2,"items":[{"subject":"Lua","reason":"why""#),
            "{json}"
        );
        assert!(json.contains(r#""differs":{"lines":0,"items":[]}"#), "{json}");
    }

    #[test]
    fn report_without_gaps_is_empty() {
        assert_eq!(Report { gaps: Vec::new() }.text(), "");
    }

    #[test]
    fn long_line_lists_are_truncated() {
        let report = Report { gaps: (1..=10).map(|line| gap(Kind::Differs, "HTTP", "", line)).collect() };
        assert!(report.text().ends_with("      a.cfg:1, 2, 3, 4, 5, 6, 7, 8 and 2 more\n"));
    }
}
