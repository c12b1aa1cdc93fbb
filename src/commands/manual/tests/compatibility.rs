//! Generates the compatibility list in the documentation from the parser's keyword tables and lb's level of
//! support for each keyword.

use haproxy_cfg_parser::model::{Class, Refusal};
use haproxy_cfg_parser::tables::{self, Row};
use lb_harness::manual::check_or_update;
use lb_proxy::compile::{Support, supports};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// Path of the generated compatibility list.
const LIST_PATH: &str = "docs/compatibility.md";

/// One category of keywords, grouped by support level.
struct Category {
    title: &'static str,
    full: BTreeSet<String>,
    ignored: BTreeSet<String>,
    /// Rejected keywords, grouped by reason.
    refused: BTreeMap<&'static str, BTreeSet<String>>,
}

/// Title of a category and a predicate that selects its table entries.
type Selection = (&'static str, fn(&Row) -> bool);

const CATEGORIES: &[Selection] = &[
    ("Sections other than `global`, `defaults` and proxies", |row| row.class == Class::Section),
    ("`global` keywords", |row| is_keyword(row, "global") && !is_tuning(row)),
    ("`tune.*`", |row| is_keyword(row, "global") && is_tuning(row)),
    ("Proxy keywords", |row| is_keyword(row, "proxy") && !is_option(row) && !is_timeout(row)),
    ("`option`", |row| is_keyword(row, "proxy") && is_option(row)),
    ("`timeout`", |row| is_keyword(row, "proxy") && is_timeout(row)),
    ("Keywords in other sections", |row| {
        row.class == Class::Keyword && !matches!(row.section, "global" | "proxy")
    }),
    ("`bind` options", |row| row.class == Class::Bind),
    ("`server` options", |row| row.class == Class::Server),
    ("Rule actions", |row| row.class == Class::Action),
    ("Sample fetches", |row| row.class == Class::Fetch),
    ("Converters", |row| row.class == Class::Converter),
    ("ACL matchers and flags", |row| row.class == Class::Matcher),
];

fn is_keyword(row: &Row, section: &str) -> bool {
    row.class == Class::Keyword && row.section == section
}

fn is_option(row: &Row) -> bool {
    row.name.starts_with("option ")
}

fn is_timeout(row: &Row) -> bool {
    row.name.starts_with("timeout ")
}

fn is_tuning(row: &Row) -> bool {
    row.name.starts_with("tune.")
}

/// Titles and names of the sections whose servers support fewer options than a backend's.
const INTERNAL_SERVERS: [(&str, &str); 3] = [
    ("`server` options in `peers`", "peers"),
    ("`server` options in `ring`", "ring"),
    ("Options of a TCP `nameserver`", "resolvers"),
];

/// Classifies the selected rows, as used in `section` or else in their own.
fn category(rows: &[Row], &(title, chosen): &Selection, section: Option<&str>) -> Category {
    let mut full = BTreeSet::new();
    let mut ignored = BTreeSet::new();
    let mut refused = BTreeMap::new();
    for row in rows.iter().filter(|row| chosen(row)) {
        let name = match row.section {
            "" | "global" | "proxy" => row.name.to_owned(),
            section => format!("{section}: {}", row.name),
        };
        match supports(row.class, section.unwrap_or(row.section), row.name) {
            Support::Full => full.insert(name),
            Support::Ignored => ignored.insert(name),
            Support::Refused(reason) => refused.entry(reason).or_insert_with(BTreeSet::new).insert(name),
        };
    }
    Category { title, full, ignored, refused }
}

fn categories() -> Vec<Category> {
    let rows = tables::rows();
    CATEGORIES
        .iter()
        .map(|selection| category(&rows, selection, None))
        .chain(INTERNAL_SERVERS.map(|(title, section)| {
            category(&rows, &(title, |row| row.class == Class::Server), Some(section))
        }))
        .collect()
}

/// Renders the table of keyword counts per category.
fn summary(kinds: &[Category]) -> String {
    let mut text =
        "| Category | Accepted | Ignored with a notice | Rejected |\n|---|--:|--:|--:|\n".to_owned();
    for Category { title, full, ignored, refused } in kinds {
        let refused: usize = refused.values().map(BTreeSet::len).sum();
        writeln!(text, "| {title} | {} | {} | {refused} |", full.len(), ignored.len()).unwrap();
    }
    text
}

fn format_names(names: &BTreeSet<String>) -> String {
    let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
    names.join(", ")
}

/// Turns the quoted words of a message into Markdown code, and keeps possessive apostrophes.
fn with_code_spans(text: &str) -> String {
    text.replace('\'', "`").replace("`s ", "'s ")
}

/// Renders the contents of the file at [`LIST_PATH`].
fn list(kinds: &[Category]) -> String {
    let mut text = "# HAProxy compatibility\n\n\
        Generated from lb's keyword tables by `src/commands/manual/tests/compatibility.rs`. Do not edit.\n\n\
        - **Accepted**: lb implements the keyword. As in HAProxy, some keywords have no effect without\n  \
        another one (`ciphers` without `ssl`), which may itself be rejected.\n\
        - **Ignored with a notice**: the keyword tunes HAProxy's internals or is only a hint. An ignored\n  \
        sample fetch never has a value.\n\
        - **Rejected**: lb does not support the keyword. `lb -c` reports it with its file, line and\n  \
        the reason.\n\n"
        .to_owned();
    text.push_str(&summary(kinds));

    text.push_str(
        "\n## Rejected forms of accepted keywords\n\n| Area | Form | Alternative |\n|---|---|---|\n",
    );
    for refusal in Refusal::ALL {
        let form = with_code_spans(refusal.form().trim_end_matches(','));
        let remedy = with_code_spans(refusal.remedy());
        writeln!(text, "| {} | {form} | {remedy} |", refusal.subject()).unwrap();
    }
    text.push_str(
        "\nlb also rejects malformed values and undefined names that HAProxy tolerates, such as `sc-inc-gpc0()`,\n\
         `timeout mail 0`, `expect custom`, TCP options on `dgram-bind`,\n\
         `check-proto fcgi` without `use-fcgi-app`, and `max-frame-size 4096k` or `default option` in an SPOE file.\n\
         The samples of the device detection add-ons (`51d.*`, `da-csv-conv`) are reported as unknown.\n",
    );

    for Category { title, full, ignored, refused } in kinds {
        writeln!(text, "\n## {title}").unwrap();
        for (what, names) in [("Accepted", full), ("Ignored with a notice", ignored)] {
            if !names.is_empty() {
                writeln!(text, "\n**{what}**: {}", format_names(names)).unwrap();
            }
        }
        if !refused.is_empty() {
            text.push_str("\n**Rejected**:\n\n");
        }
        for (reason, names) in refused {
            writeln!(text, "- {reason}: {}", format_names(names)).unwrap();
        }
    }
    text
}

#[test]
#[cfg_attr(not(feature = "aws-lc"), ignore = "lists the keywords of the build with AWS-LC")]
fn compatibility_list_is_up_to_date() {
    let kinds = categories();
    check_or_update(LIST_PATH, &list(&kinds));
}

#[test]
fn every_keyword_is_in_exactly_one_category() {
    for row in tables::rows() {
        let kinds = CATEGORIES.iter().filter(|(_, chosen)| chosen(&row));
        assert_eq!(kinds.count(), 1, "{}", row.name);
    }
}

/// Returns the paths and code of the Rust files below `directory`, without comments and tests.
fn sources(directory: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.file_stem().is_some_and(|name| name == "tests") {
            continue;
        }
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|end| end == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let lines = text.lines().take_while(|line| *line != "mod tests {").map(str::trim_start);
            let code = lines.filter(|line| !line.starts_with("//")).map(|line| line.trim_end_matches('\\'));
            found.push((path, code.collect()));
        }
    }
    found
}

#[test]
fn every_refusal_comes_from_a_table() {
    let root = Path::new(env!("LB_ROOT"));
    let files = ["haproxy-cfg-parser/src", "lb-core"].map(|name| sources(&root.join(name))).concat();
    let phrases =
        ["supported by lb", "supported yet", "not supported;", "lb does not support", "lb supports only"];
    let is_table = |path: &Path| {
        path.ends_with("model/refusal.rs") || path.parent().unwrap().ends_with("compile/supported")
    };
    let strays = files
        .iter()
        .filter(|(path, code)| !is_table(path) && phrases.iter().any(|phrase| code.contains(phrase)));
    let strays: Vec<_> = strays.map(|(path, _)| path).collect();
    assert!(
        strays.is_empty(),
        "report unsupported forms with a `Refusal`, so that they are listed: {strays:?}"
    );

    for refusal in Refusal::ALL {
        let name = format!("Refusal::{refusal:?}");
        assert!(files.iter().any(|(_, code)| code.contains(&name)), "{name} is listed but never reported");
    }
}
