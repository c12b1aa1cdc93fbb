//! Compares the sections, with their defaults, and the files that they read.

use crate::Subject;
use haproxy_cfg_parser::fingerprint::fingerprint;
use haproxy_cfg_parser::model::{Place, Statement};
use serde::Serialize;
use similar::{Algorithm, DiffTag, capture_diff_slices_deadline};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

/// After this time, a list of changed lines is no longer the shortest possible.
const ALIGN_TIME: Duration = Duration::from_millis(500);
/// Keywords whose second word names the setting.
const FAMILIES: &[&str] =
    &["compression", "email-alert", "errorfile", "option", "stats", "tcp-request", "tcp-response", "timeout"];
/// Settings whose inherited value a section's own line replaces.
const REPLACED: &[&str] = &[
    "backlog",
    "balance",
    "cookie",
    "default_backend",
    "errorfile",
    "fullconn",
    "hash-type",
    "http-reuse",
    "log-format",
    "maxconn",
    "mode",
    "monitor-uri",
    "option",
    "retries",
    "retry-on",
    "source",
    "timeout",
];

#[derive(Serialize)]
pub(super) struct Part {
    pub(super) name: String,
    pub(super) change: &'static str,
    pub(super) lines: Vec<String>,
}

#[derive(Default)]
pub(super) struct Changes {
    pub(super) parts: Vec<Part>,
    /// The changed lines of each side.
    pub(super) places: [HashSet<Place>; 2],
    /// The names of the changed sections and files.
    pub(super) names: HashSet<String>,
    /// The patterns and keys that are most likely to show a difference.
    pub(super) words: HashSet<String>,
}

#[derive(Default)]
struct Section<'a> {
    lines: Vec<&'a Statement>,
    /// The hash of a proxy as parsed, which ignores spelling and the defaults that do not apply.
    fingerprint: Option<u64>,
}

/// Returns the name of a line's setting. Order matters only among lines of the same name.
fn setting(line: &Statement) -> (&str, &str) {
    let mut words =
        line.words.iter().map(String::as_str).skip_while(|word| matches!(*word, "no" | "default"));
    match (words.next().unwrap_or_default(), words.next().unwrap_or_default()) {
        ("default-server" | "server-template", _) => ("server", ""),
        ("option", "httplog" | "httpslog" | "tcplog") => ("log-format", ""),
        ("option", "http-keep-alive" | "http-server-close" | "httpclose") => ("keep-alive", ""),
        (first, second) => (first, if first == "acl" || FAMILIES.contains(&first) { second } else { "" }),
    }
}

fn sections(subject: &Subject) -> BTreeMap<(&str, &str), Section<'_>> {
    let proxies: HashMap<&Place, _> =
        subject.config.proxies.iter().map(|proxy| (&proxy.place, proxy)).collect();
    let (mut all, mut defaults) = (BTreeMap::<_, Section<'_>>::new(), Vec::<(&str, Vec<&Statement>)>::new());
    for (header, own) in subject.statements.chunk_by(|_, next| !next.is_header).filter_map(<[_]>::split_first)
    {
        let (words, from) = match &header.words[..] {
            [words @ .., from, name] if from == "from" => (words, Some(name)),
            words => (words, None),
        };
        let ([kind, name], proxy) =
            ([0, 1].map(|index| words.get(index).map_or("", String::as_str)), proxies.get(&header.place));
        let parent = defaults.iter().rfind(|(name, _)| from.map_or(proxy.is_some(), |from| from == name));
        let replaced: HashSet<_> =
            own.iter().map(setting).filter(|(first, _)| REPLACED.contains(first)).collect();
        let inherited = parent
            .iter()
            .flat_map(|(_, lines)| lines)
            .copied()
            .filter(|line| !replaced.contains(&setting(line)));
        let lines: Vec<&Statement> =
            inherited.chain((words.len() > 2).then_some(header)).chain(own).collect();
        if kind == "defaults" {
            defaults.push((name, lines));
            continue;
        }
        let section = all.entry((kind, name)).or_default();
        section.lines.extend(lines);
        section.lines.sort_by_cached_key(|line| setting(line));
        section.fingerprint = proxy.map(fingerprint);
    }
    all
}

/// Lists the side and index of each item that the other side lacks at that position.
fn align<T: Ord + std::hash::Hash>([old, new]: &[Vec<T>; 2]) -> Vec<(usize, usize)> {
    let operations =
        capture_diff_slices_deadline(Algorithm::Myers, old, new, Some(Instant::now() + ALIGN_TIME));
    let changed = operations.iter().filter(|operation| operation.tag() != DiffTag::Equal);
    changed
        .flat_map(|operation| {
            operation.old_range().map(|index| (0, index)).chain(operation.new_range().map(|index| (1, index)))
        })
        .collect()
}

impl Changes {
    fn add(&mut self, kind: &str, name: &str, exists: [bool; 2], lines: Vec<(usize, String)>) {
        let change = match exists {
            [false, _] => "added",
            [_, false] => "removed",
            _ => "changed",
        };
        let lines = lines
            .into_iter()
            .map(|(side, text)| format!("{} {}", ["-", "+"][side], text.replace(char::is_control, "?")))
            .collect();
        self.names.insert(name.into());
        self.parts.push(Part { name: format!("{kind} {name}").trim_end().into(), change, lines });
    }

    fn compare_section(&mut self, (kind, name): (&str, &str), sides: [Option<&Section<'_>>; 2]) {
        let lines = sides.map(|section| section.map_or(&[][..], |section| &section.lines));
        let changed = align(&lines.map(|lines| lines.iter().map(|line| &line.words).collect()));
        if let [Some(old), Some(new)] = sides
            && (changed.is_empty() || old.fingerprint.is_some() && old.fingerprint == new.fingerprint)
        {
            return;
        }
        let mut words = [HashSet::new(), HashSet::new()];
        for &(side, index) in &changed {
            self.places[side].insert(lines[side][index].place.clone());
            words[side].extend(&lines[side][index].words);
        }
        self.words.extend(words[0].symmetric_difference(&words[1]).copied().cloned());
        self.add(
            kind,
            name,
            sides.map(|section| section.is_some()),
            changed.into_iter().map(|(side, index)| (side, lines[side][index].text())).collect(),
        );
    }

    /// Shows the entries of maps and lists. Other files may hold keys, so they are only named.
    fn compare_file(&mut self, name: &str, sides: [&Subject; 2]) {
        let contents = sides.map(|subject| subject.files.get(name));
        if contents[0] == contents[1] {
            return;
        }
        let lists = sides
            .map(|subject| subject.plan.references.iter().find(|list| list.file.as_deref() == Some(name)));
        let entries = lists.map(|list| {
            list.map_or_else(Vec::new, |list| {
                list.versions().entries().map(|entry| (entry.key.clone(), entry.value.clone())).collect()
            })
        });
        let mut lines = Vec::new();
        for (side, index) in align(&entries) {
            let (key, value) = &entries[side][index];
            self.words.insert(key.to_string());
            lines.push((
                side,
                format!("{key} {}", value.as_deref().unwrap_or_default()).trim_end().to_owned(),
            ));
        }
        if !lines.is_empty() || lists.iter().any(Option::is_none) {
            self.add("file", name, contents.map(|content| content.is_some()), lines);
        }
    }
}

pub(super) fn compare(sides: [&Subject; 2]) -> Changes {
    let (mut changes, sections) = (Changes::default(), sides.map(sections));
    for key in BTreeSet::from_iter(sections.iter().flat_map(BTreeMap::keys)) {
        changes.compare_section(*key, sections.each_ref().map(|all| all.get(key)));
    }
    for name in BTreeSet::from_iter(sides.iter().flat_map(|subject| subject.files.keys())) {
        changes.compare_file(name, sides);
    }
    changes
}
