//! Compares the settings of two configurations: their sections, including inherited defaults, and the files they read.
//!
//! The comparison is by effect: moving a timeout into `defaults`, or writing `60s` for `1m`, is no change. The changed
//! lines and words are also collected in a `Focus`, which guides the search for requests that differ.

use super::stored::StoredEntries;
use crate::Subject;
use crate::derive::Focus;
use haproxy_cfg_parser::model::{Config, Place, Proxy, Statement};
use haproxy_cfg_parser::{pinned, setting};
use serde::Serialize;
use similar::{Algorithm, DiffTag, capture_diff_slices_deadline};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::time::{Duration, Instant};

/// Indexes of the two configurations in every pair.
const OLD: usize = 0;
const NEW: usize = 1;
/// Time after which the diff algorithm stops searching for the shortest list of changed lines.
const DIFF_TIME_LIMIT: Duration = Duration::from_millis(500);
/// Keywords whose second word names the setting.
const TWO_WORD_KEYWORDS: &[&str] =
    &["compression", "email-alert", "errorfile", "option", "stats", "tcp-request", "tcp-response", "timeout"];
/// Keywords for which a section's own line replaces the inherited line, instead of adding to it.
const OVERRIDING_KEYWORDS: &[&str] = &[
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

/// A section or file that differs.
#[derive(Serialize)]
pub(super) struct Part {
    pub(super) name: String,
    pub(super) change: &'static str,
    pub(super) lines: Vec<String>,
    /// For each of a proxy's `lines`, whether it has changed in a `defaults` section.
    #[serde(skip)]
    pub(super) inherited: Vec<bool>,
}

#[derive(Default)]
pub(super) struct Changes {
    pub(super) parts: Vec<Part>,
    pub(super) focus: Focus,
}

#[derive(Default)]
struct Section<'a> {
    /// The effective lines, without the inherited ones that are overridden. In a proxy, they are sorted by setting
    /// name.
    lines: Vec<&'a Statement>,
    /// All inherited and own lines, including overridden ones, in their original order.
    all_lines: Vec<&'a Statement>,
    /// The parsed form of the section, if it is a proxy.
    proxies: Vec<(&'a Config, &'a Proxy)>,
}

impl Section<'_> {
    /// Hashes a proxy as parsed, which ignores spelling and the defaults that do not apply.
    fn fingerprint(&self) -> Option<u64> {
        let hashes = self.proxies.iter().map(|&(config, proxy)| hash_proxy(config, proxy));
        hashes.reduce(|all, next| pinned::hash(&(all, next)))
    }

    fn has_literal_rules(&self) -> bool {
        self.proxies.iter().any(|(_, proxy)| proxy.options.has(setting::OPTION_LITERAL_RULES))
    }

    fn has_same_text(&self, other: &Self) -> bool {
        [(&self.lines, &other.lines), (&self.all_lines, &other.all_lines)]
            .into_iter()
            .all(|(old, new)| old.iter().map(|line| &line.words).eq(new.iter().map(|line| &line.words)))
    }
}

/// Returns the one or two words that name a line's setting. Keywords that affect each other get the same name, so
/// that sorting by name keeps their relative order.
fn setting_name(line: &Statement) -> (&str, &str) {
    let mut words =
        line.words.iter().map(String::as_str).skip_while(|word| matches!(*word, "no" | "default"));
    match (words.next().unwrap_or_default(), words.next().unwrap_or_default()) {
        ("default-server" | "server-template", _) => ("server", ""),
        ("option", "httplog" | "httpslog" | "tcplog") => ("log-format", ""),
        ("option", "http-keep-alive" | "http-server-close" | "httpclose") => ("keep-alive", ""),
        (first, second) => {
            (first, if first == "acl" || TWO_WORD_KEYWORDS.contains(&first) { second } else { "" })
        }
    }
}

/// Hashes a proxy without the order of its ACLs.
fn hash_proxy(config: &Config, proxy: &Proxy) -> u64 {
    let mut proxy = proxy.clone();
    proxy.acls.sort_by(|one, other| one.name.cmp(&other.name));
    let preserves_names = config.modules.preserving_proxies.contains(&proxy.place);
    let default_servers = Vec::from_iter(config.default_servers.get(&proxy.name).into_iter().flatten());
    pinned::local_hash(&(&proxy, preserves_names, default_servers))
}

/// Returns the sections by their kind and name, with the lines of `defaults` merged into the sections that inherit
/// them.
fn sections(subject: &Subject) -> BTreeMap<(&str, &str), Section<'_>> {
    let proxies: HashMap<&Place, _> =
        subject.config.proxies.iter().map(|proxy| (&proxy.place, proxy)).collect();
    let mut all = BTreeMap::<_, Section<'_>>::new();
    let mut defaults = Vec::<(&str, Section<'_>)>::new();
    for (header, own) in subject.statements.chunk_by(|_, next| !next.is_header).filter_map(<[_]>::split_first)
    {
        let (words, from) = match &header.words[..] {
            [words @ .., from, name] if from == "from" => (words, Some(name)),
            words => (words, None),
        };
        let kind = words.first().map_or("", String::as_str);
        let name = words.get(1).map_or("", String::as_str);
        let proxy = proxies.get(&header.place);

        // Without `from`, a proxy inherits from the latest `defaults` section.
        let parent = defaults.iter().rfind(|(name, _)| from.map_or(proxy.is_some(), |from| from == name));
        let replaced: HashSet<_> =
            own.iter().map(setting_name).filter(|(first, _)| OVERRIDING_KEYWORDS.contains(first)).collect();
        let mut lines: Vec<&Statement> = Vec::new();
        let mut all_lines: Vec<&Statement> = Vec::new();
        if let Some((_, parent)) = parent {
            lines.extend(parent.lines.iter().copied().filter(|line| !replaced.contains(&setting_name(line))));
            all_lines.extend(&parent.all_lines);
        }
        // A section header with further arguments is compared like a setting.
        if words.len() > 2 {
            lines.push(header);
        }
        lines.extend(own);
        all_lines.extend(own);

        if kind == "defaults" {
            defaults.push((name, Section { lines, all_lines, proxies: Vec::new() }));
            continue;
        }
        let section = all.entry((kind, name)).or_default();
        section.lines.extend(lines);
        section.all_lines.extend(all_lines);
        if let Some(proxy) = proxy {
            section.lines.sort_by_cached_key(|line| setting_name(line));
            section.proxies.push((&subject.config, *proxy));
        }
    }
    all
}

/// Returns `(OLD, index)` for each removed item, and `(NEW, index)` for each added one.
fn diff_items<T: Ord + std::hash::Hash>([old, new]: &[Vec<T>; 2]) -> Vec<(usize, usize)> {
    let operations =
        capture_diff_slices_deadline(Algorithm::Myers, old, new, Some(Instant::now() + DIFF_TIME_LIMIT));
    let mut changed = Vec::new();
    for operation in operations.iter().filter(|operation| operation.tag() != DiffTag::Equal) {
        changed.extend(operation.old_range().map(|index| (OLD, index)));
        changed.extend(operation.new_range().map(|index| (NEW, index)));
    }
    changed
}

fn diff_lines(sides: [&[&Statement]; 2]) -> Vec<(usize, usize)> {
    diff_items(&sides.map(|lines| Vec::from_iter(lines.iter().map(|line| &line.words))))
}

/// Removes the directory of `default-path`, which differs between two copies of a configuration.
fn local_name<'a>(subject: &Subject, file: &'a str) -> &'a str {
    let base = subject.config.global.default_paths.first();
    base.and_then(|(_, base)| Path::new(file).strip_prefix(base).ok()?.to_str()).unwrap_or(file)
}

/// The contents of the files with one local name.
type Contents<'a> = BTreeSet<&'a [u8]>;

fn files(subject: &Subject) -> BTreeMap<&str, Contents<'_>> {
    let mut all = BTreeMap::<_, Contents<'_>>::new();
    for (name, content) in &subject.files {
        all.entry(local_name(subject, name)).or_default().insert(content.as_slice());
    }
    all
}

/// Lists the proxy names in order if a rule reads proxy IDs, which depend on that order. Otherwise returns no names.
fn numbered_proxies(subject: &Subject) -> Vec<&String> {
    let is_read = subject.config.uses.first(|word| matches!(word.name, "be_id" | "fe_id")).is_some();
    if !is_read {
        return Vec::new();
    }
    subject.config.proxies.iter().map(|proxy| &proxy.name).collect()
}

impl Changes {
    /// Records a changed section or file. `exists` states which sides have it, and each line is paired with its side.
    fn add(&mut self, kind: &str, name: &str, exists: [bool; 2], lines: Vec<(usize, String)>) {
        let change = match exists {
            [false, _] => "added",
            [_, false] => "removed",
            _ => "changed",
        };
        let lines = lines
            .into_iter()
            .map(|(side, text)| {
                let sign = if side == OLD { '-' } else { '+' };
                format!("{sign} {}", text.replace(char::is_control, "?"))
            })
            .collect();

        if !name.is_empty() {
            self.focus.names.insert(name.to_owned());
        }
        self.parts.push(Part {
            name: format!("{kind} {name}").trim_end().into(),
            change,
            lines,
            inherited: Vec::new(),
        });
    }

    fn compare_section(
        &mut self,
        (kind, name): (&str, &str),
        sides: [Option<&Section<'_>>; 2],
        subjects: [&Subject; 2],
        defaults: &[HashSet<&Place>; 2],
    ) {
        let [old_hash, new_hash] = sides.map(|section| section.and_then(Section::fingerprint));
        let mut lines = sides.map(|section| section.map_or(&[][..], |section| &section.lines));
        let mut changed = diff_lines(lines);
        if changed.is_empty() && old_hash != new_hash {
            // The parsed proxies differ although their effective lines are equal, so the cause must be the order of the
            // lines or an overridden line.
            lines = sides.map(|section| section.map_or(&[][..], |section| &section.all_lines));
            changed = diff_lines(lines);
        }

        // Equal hashes mean that only the spelling has changed. Filters are an exception, because the parser stores
        // their settings outside the hashed proxy.
        let has_same_effect = old_hash.is_some()
            && old_hash == new_hash
            && changed.iter().all(|&(side, index)| setting_name(lines[side][index]).0 != "filter");
        if sides.iter().all(Option::is_some) && (changed.is_empty() || has_same_effect) {
            return;
        }

        let mut words = [HashSet::new(), HashSet::new()];
        for &(side, index) in &changed {
            self.focus.places[side].insert(lines[side][index].place.clone());
            words[side].extend(&lines[side][index].words);
        }
        self.focus.words.extend(words[OLD].symmetric_difference(&words[NEW]).copied().cloned());
        if let [Some(old), Some(new)] = sides
            && old.has_literal_rules() != new.has_literal_rules()
        {
            self.focus.literal_toggles.insert(name.to_owned());
        }

        self.add(
            kind,
            name,
            sides.map(|section| section.is_some()),
            changed
                .iter()
                .map(|&(side, index)| (side, subjects[side].line(&lines[side][index].place)))
                .collect(),
        );
        if sides.iter().all(Option::is_some)
            && let Some(part) = self.parts.last_mut()
        {
            part.inherited = changed
                .iter()
                .map(|&(side, index)| defaults[side].contains(&lines[side][index].place))
                .collect();
        }
    }

    /// Records the edits that have no effect here, but may have one in another environment: those in `.if` blocks, and
    /// those to lines with environment variables.
    fn compare_conditional_lines(&mut self, sides: [&Subject; 2]) {
        if !sides.iter().flat_map(|subject| &subject.source_lines).any(|line| line.is_conditional) {
            return;
        }

        let source_lines = sides.map(|subject| {
            Vec::from_iter(subject.source_lines.iter().map(|line| (&line.text, line.is_conditional)))
        });
        let mut lines = Vec::new();
        for (side, index) in diff_items(&source_lines) {
            let line = &sides[side].source_lines[index];
            if line.is_conditional && !self.focus.places[side].contains(&line.place) {
                lines.push((side, format!("{}  # {}", line.text, line.place)));
            }
        }
        if !lines.is_empty() {
            self.add("lines whose effect depends on the environment, and is unknown", "", [true; 2], lines);
        }
    }

    /// Records a changed file. Only maps and pattern lists have their entries shown, because other files may hold
    /// private keys. The `stored` entries are only counted.
    fn compare_file(
        &mut self,
        name: &str,
        sides: [&Subject; 2],
        contents: [Option<&Contents<'_>>; 2],
        stored: &StoredEntries,
    ) {
        if contents[OLD] == contents[NEW] {
            return;
        }

        let lists = sides.map(|subject| {
            subject
                .plan
                .references
                .iter()
                .find(|list| list.file.as_deref().is_some_and(|file| local_name(subject, file) == name))
        });
        let entries = lists.map(|list| {
            list.map_or_else(Vec::new, |list| {
                list.versions().entries().map(|entry| (entry.key.clone(), entry.value.clone())).collect()
            })
        });

        let mut lines = Vec::new();
        let mut stored_counts = [0_usize; 2];
        for (side, index) in diff_items(&entries) {
            let (key, value) = &entries[side][index];
            self.focus.words.insert(key.to_string());
            if stored.contains(key) || value.as_deref().is_some_and(|value| stored.contains(value)) {
                stored_counts[side] += 1;
                continue;
            }
            lines.push((
                side,
                format!("{key} {}", value.as_deref().unwrap_or_default()).trim_end().to_owned(),
            ));
        }
        for (side, count) in stored_counts.into_iter().enumerate().filter(|(_, count)| *count > 0) {
            lines.push((side, format!("{count} stored {}", if count == 1 { "entry" } else { "entries" })));
        }

        // Skip a list in which only comments or spacing have changed, unless several files share its name.
        if !lines.is_empty()
            || lists.iter().any(Option::is_none)
            || contents.iter().flatten().any(|all| all.len() > 1)
        {
            self.add("file", name, contents.map(|content| content.is_some()), lines);
        }
    }
}

/// Returns the changed lines of the `defaults` sections of each side.
fn changed_defaults(sides: [&Subject; 2]) -> [HashSet<&Place>; 2] {
    let lines = sides.map(|subject| {
        let sections = subject.statements.chunk_by(|_, next| !next.is_header);
        Vec::from_iter(sections.filter(|lines| setting_name(&lines[0]).0 == "defaults").flatten())
    });
    let mut places = [HashSet::new(), HashSet::new()];
    for (side, index) in diff_lines([&lines[OLD], &lines[NEW]]) {
        places[side].insert(&lines[side][index].place);
    }
    places
}

pub(super) fn compare(sides: [&Subject; 2], stored: &StoredEntries) -> Changes {
    let mut changes = Changes::default();
    let sections = sides.map(sections);
    let defaults = changed_defaults(sides);
    let mut unedited = Vec::new();
    for key in BTreeSet::from_iter(sections.iter().flat_map(BTreeMap::keys)) {
        match sections.each_ref().map(|all| all.get(key)) {
            [Some(old), Some(new)] if old.has_same_text(new) => unedited.push((old, new)),
            pair => changes.compare_section(*key, pair, sides, &defaults),
        }
    }
    changes.compare_conditional_lines(sides);

    let files = sides.map(files);
    for name in BTreeSet::from_iter(files.iter().flat_map(BTreeMap::keys)) {
        changes.compare_file(name, sides, files.each_ref().map(|all| all.get(name)), stored);
    }

    // A file or another section can change how an unedited proxy is parsed. Hashing is slow, so it comes last.
    if changes.parts.is_empty()
        && (numbered_proxies(sides[OLD]) != numbered_proxies(sides[NEW])
            || unedited.iter().any(|(old, new)| old.fingerprint() != new.fingerprint()))
    {
        changes.add("order of the sections", "", [true; 2], Vec::new());
    }
    changes
}
