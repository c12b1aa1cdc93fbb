//! Finds ACL patterns that were meant as syntax, or that their sample can never match.
//!
//! For example, `path /a or /b` takes `or` for a third pattern, and `path_beg admin` lacks the leading slash. The helper
//! functions return the explanation of a mistake, or `None` if they find none.

use super::{ExprUse, Inspector};
use crate::derive::edit::{Field, first_argument};
use crate::derive::rule_index::matcher;
use crate::derive::values::network;
use crate::lint::checks;
use haproxy_cfg_parser::model::{AclTest, Call, Expr, Proxy};
use haproxy_cfg_parser::setting;
use haproxy_cfg_parser::tables::{acl, fetch};
use std::collections::HashSet;

const OPERATORS: &[&str] = &[
    "!", "!=", "&&", "=", "==", "AND", "OR", "and", "eq", "ge", "gt", "le", "lt", "if", "or", "unless", "{",
    "|", "||", "}",
];
/// Limit on the patterns that are examined in each ACL or map file.
const MAX_PATTERNS_PER_FILE: usize = 1000;
/// Limit on the keys of a map whose case is examined, which is much cheaper than the other tests.
const MAX_KEYS_FOR_CASE: usize = 100_000;

impl Inspector<'_> {
    pub(super) fn check_patterns(&self) {
        let sent_form_usages = self.usages.iter().filter(|usage| !tests_normal_form(usage));
        let case_sensitive: HashSet<_> =
            sent_form_usages.filter_map(|usage| usage.test).map(std::ptr::from_ref).collect();

        let mut seen = HashSet::new();
        for test in self.usages.iter().filter_map(|usage| usage.test) {
            if !seen.insert(std::ptr::from_ref(test)) {
                continue;
            }
            let place = &test.expr.place;
            if let Some(reason) = misused_match_method(test) {
                self.report(checks::MISREAD_PATTERN, place, reason);
            }

            // `--` declares that the patterns are meant literally.
            if self.layout.words(place).iter().any(|word| word == "--") {
                continue;
            }
            let needs_patterns = !matches!(matcher(test), "bool" | "found") && test.id.is_none();
            if needs_patterns && test.patterns.is_empty() && test.files.is_empty() {
                self.report(
                    checks::MISREAD_PATTERN,
                    place,
                    "Without a pattern, nothing matches. To test for presence, add '-m found'.",
                );
            }

            // Literal patterns match the normal form without case.
            let ignore_case = test.ignore_case || !case_sensitive.contains(&std::ptr::from_ref(test));
            let test = &AclTest { ignore_case, ..test.clone() };
            let listed =
                test.files.iter().flat_map(|(_, patterns)| patterns.iter().take(MAX_PATTERNS_PER_FILE));
            let mut all = test.patterns.iter().chain(listed);
            let syntax = test.patterns.iter().find_map(|word| Some((word, misread_syntax(test, word)?)));
            let mistake = |word: &str| unmatchable_pattern(test, word).or_else(|| wrong_case(test, word));
            let found = syntax.or_else(|| all.find_map(|word| Some((word, mistake(word)?))));
            if let Some((word, reason)) = found {
                self.report(checks::MISREAD_PATTERN, place, format!("The pattern '{word}' {reason}."));
            }
        }
    }

    /// Reports a test for exactly the directory of the ACME challenges. Their paths end in a token (RFC 8555, 8.3).
    pub(super) fn check_challenge_paths(&self) {
        for usage in &self.usages {
            let Some(test) = usage.test else { continue };
            let Some(word) = test.patterns.iter().find(|word| is_challenge_directory(test, word)) else {
                continue;
            };
            let place = &test.expr.place;
            let is_intended = self.layout.words(place).iter().any(|word| word == "--")
                || self.is_in_refusal(usage)
                || self.matches_challenges(usage.proxy);
            if !is_intended {
                let reason = format!(
                    "The pattern '{word}' matches no challenge, because a token follows it. Use '-m beg'."
                );
                self.report(checks::MISREAD_PATTERN, place, reason);
            }
        }
    }

    /// Returns whether the rule of `usage` rejects the request or sends a constant response.
    fn is_in_refusal(&self, usage: &ExprUse<'_>) -> bool {
        let Some(index) = usage.rule else { return false };
        let line = &self.lines[index];
        matches!(line.subject, "deny" | "return" | "silent-drop" | "tarpit") && line.expressions.is_empty()
    }

    /// Returns whether `proxy` has a pattern for the ACME challenges that covers more than their directory.
    fn matches_challenges(&self, proxy: &Proxy) -> bool {
        let usages = self.usages.iter().filter(|usage| usage.proxy.place == proxy.place);
        usages.filter_map(|usage| usage.test).any(|test| {
            test.patterns
                .iter()
                .any(|word| word.contains("acme-challenge") && !is_challenge_directory(test, word))
        })
    }

    pub(super) fn check_map_keys(&self) {
        let mut seen = HashSet::new();
        for expr in self.usages.iter().map(|usage| usage.expr) {
            if seen.insert(&expr.text)
                && let Some(reason) = self.unmatchable_key(expr)
            {
                self.report(checks::MISREAD_PATTERN, &expr.place, reason);
            }
        }
    }

    /// Examines the keys of a map as the patterns of an equivalent ACL.
    fn unmatchable_key(&self, expr: &Expr) -> Option<String> {
        let position = expr.converters.iter().position(|call| call.name.starts_with("map"))?;
        let map = &expr.converters[position];
        let test = AclTest {
            expr: Expr { converters: expr.converters[..position].to_vec(), ..expr.clone() },
            matcher: Some(map.name.split('_').nth(1).unwrap_or("str")),
            ignore_case: false,
            no_resolve: false,
            files: Vec::new(),
            map: true,
            id: None,
            patterns: Vec::new(),
        };

        let file = first_argument(map);
        let list = self.subject.plan.list_named(&file)?;
        let versions = list.versions();
        if let Some(case) = forced_case(&test.expr.converters)
            && self.is_always_read_in(&file, case)
        {
            for entry in versions.entries().take(MAX_KEYS_FOR_CASE) {
                if let Some(reason) = wrong_case(&test, &entry.key) {
                    return Some(format!("The map's key '{}' {reason}.", &*entry.key));
                }
            }
        }

        // One map can serve several samples, each with keys of its own form.
        let first = versions.entries().next()?;
        let reason = unmatchable_pattern(&test, &first.key)?;
        let no_key_matches = versions
            .entries()
            .take(MAX_PATTERNS_PER_FILE)
            .all(|entry| unmatchable_pattern(&test, &entry.key).is_some());
        no_key_matches.then(|| format!("The map's key '{}' {reason}.", &*first.key))
    }

    /// Returns whether every lookup in the map `file` has converted its sample to `case`.
    fn is_always_read_in(&self, file: &str, case: Case) -> bool {
        self.usages.iter().all(|usage| {
            let converters = &usage.expr.converters;
            converters.iter().enumerate().all(|(index, call)| {
                let is_lookup = call.name.starts_with("map") && first_argument(call) == file;
                !is_lookup || forced_case(&converters[..index]) == Some(case)
            })
        })
    }
}

/// Returns whether `usage` is certain to test the normal form of a path or host, besides the sent form.
fn tests_normal_form(usage: &ExprUse<'_>) -> bool {
    let has_normal_form = matches!(
        Field::from_fetch(&usage.expr.fetch),
        Some(Field::Path | Field::Target | Field::Base | Field::Host)
    );
    has_normal_form && usage.is_refusing && !usage.proxy.options.has(setting::OPTION_LITERAL_RULES)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Lower,
    Upper,
}

/// Returns the case that all letters have after `converters`, if that is certain.
fn forced_case(converters: &[Call]) -> Option<Case> {
    const SUBSTRINGS: &[&str] = &["bytes", "field", "ltrim", "rtrim", "word"];
    match converters.iter().rfind(|call| !SUBSTRINGS.contains(&call.name))?.name {
        "lower" | "host_only" => Some(Case::Lower),
        "upper" => Some(Case::Upper),
        _ => None,
    }
}

fn wrong_case(test: &AclTest, word: &str) -> Option<&'static str> {
    let case = forced_case(&test.expr.converters)?;
    if test.ignore_case || !is_literal(test) {
        return None;
    }
    match case {
        Case::Lower if word.contains(|c: char| c.is_ascii_uppercase()) => {
            Some("never matches, because it has capitals and the sample is converted to lower case")
        }
        Case::Upper if word.contains(|c: char| c.is_ascii_lowercase()) => {
            Some("never matches, because it has small letters and the sample is converted to upper case")
        }
        _ => None,
    }
}

fn is_literal(test: &AclTest) -> bool {
    matches!(matcher(test), "str" | "beg" | "end" | "sub" | "dir" | "dom")
}

/// Returns whether the pattern `word` of `test` matches only URLs that end with the directory of the ACME challenges.
fn is_challenge_directory(test: &AclTest, word: &str) -> bool {
    let is_url =
        matches!(Field::from_fetch(&test.expr.fetch), Some(Field::Path | Field::Target | Field::Base));
    is_url
        && matches!(matcher(test), "str" | "end")
        && test.expr.converters.iter().all(|call| matches!(call.name, "lower" | "url_dec"))
        && word.trim_end_matches('/').ends_with("/acme-challenge")
}

fn misused_match_method(test: &AclTest) -> Option<&'static str> {
    let keyword = test.expr.text.split(['(', ',']).next()?;
    // Each row has a keyword, its fetch and its match method, such as `path_beg`, `path` and `beg`.
    let implies_method = acl::KEYWORDS
        .iter()
        .any(|row| row.0 == keyword && matches!(row.2, Some("beg" | "end" | "sub" | "reg" | "dir" | "dom")));
    if implies_method
        && test.matcher.is_none()
        && test.expr.converters.iter().all(|call| !call.name.starts_with("map"))
    {
        return Some(
            "After a converter, the keyword's match method is replaced by an exact match. Add '-m'.",
        );
    }

    let words = Vec::from_iter(test.patterns.iter().map(String::as_str));
    match (matcher(test), words.as_slice()) {
        ("found", [_, ..]) => Some("'-m found' ignores the patterns after it."),
        ("bool", [] | ["1" | "true"] | ["eq", "1"]) => None,
        ("bool", _) => Some("A boolean test ignores the words after it. Negate it with '!'."),
        ("int" | "len", ["gt" | "ge", low, "lt" | "le", high])
            if low.parse::<i64>().ok()? < high.parse::<i64>().ok()? =>
        {
            Some("The comparisons are alternatives, so every number matches. Write a range as LOW:HIGH.")
        }
        _ => None,
    }
}

fn misread_syntax(test: &AclTest, word: &str) -> Option<&'static str> {
    if !is_literal(test) && matcher(test) != "reg" {
        return None;
    }
    let name = word.trim_start_matches('!').split('(').next()?;
    let is_fetch = fetch::find(name).is_some() || acl::KEYWORDS.iter().any(|row| row.0 == name);
    // Language and country codes look like operators.
    let is_code = |pattern: &String| pattern.len() <= 2 && pattern.starts_with(char::is_alphabetic);
    // A search for substrings may well look for the operators of another language.
    let is_operator = OPERATORS.contains(&word)
        && test.patterns.len() > 1
        && matcher(test) != "sub"
        && !test.patterns.iter().all(is_code);

    if matches!(word, "-i" | "-m" | "-f") {
        Some("is not read as a flag, because it follows another pattern")
    } else if is_operator && test.patterns.first().is_some_and(|first| first == word) {
        Some("is compared as text; only '-m int' has operators")
    } else if is_literal(test) && word.contains('/') && network(word).is_some() {
        Some("is compared as text; a network needs '-m ip'")
    } else if is_operator {
        Some("is not read as an operator; only a condition can combine tests, as in '{ A } { B }'")
    } else if is_fetch && (name.contains('_') || word.ends_with(')')) {
        Some("is not read as a sample; an ACL line tests only one")
    } else if is_literal(test) && word.contains("%[") {
        Some("is not evaluated; compare two samples with the converter 'strcmp'")
    } else if word.starts_with('/') && [".lst", ".acl", ".list"].iter().any(|end| word.ends_with(end)) {
        Some("is not read as a file without '-f'")
    } else {
        None
    }
}

fn unmatchable_pattern(test: &AclTest, word: &str) -> Option<&'static str> {
    if test.expr.converters.iter().any(|call| !matches!(call.name, "lower" | "host_only")) {
        return None;
    }
    let field = Field::from_fetch(&test.expr.fetch)?;
    if matcher(test) == "reg" {
        return if field == Field::Path { unmatchable_path_regex(word) } else { None };
    }
    if !is_literal(test) {
        return None;
    }

    let is_host_name = matches!(field, Field::Host | Field::ServerName);
    let is_url_part = is_host_name || matches!(field, Field::Path | Field::Target | Field::Base);
    let has_wildcard = (word.len() > 1 && word.contains(['*', '^', '|'])) || word.ends_with('$');
    if has_wildcard && (is_host_name || (is_url_part && matcher(test) != "sub")) {
        return Some("is compared literally; use '-m beg', '-m end' or '-m reg' for a wildcard");
    }
    let is_list = word.ends_with(',') || word.contains(",/") || word.contains(",.");
    let never_has_commas = is_host_name || field == Field::Method;
    if (is_url_part && is_list) || (never_has_commas && word.contains(',')) {
        return Some("includes the comma; separate patterns with spaces");
    }
    if is_url_part && word.contains(' ') {
        return Some("is one pattern with a space, which no URL contains");
    }
    wrong_form(test, &field, word)
}

fn unmatchable_path_regex(regex: &str) -> Option<&'static str> {
    if regex.contains(['|', '[']) {
        return None;
    }
    let start = regex.strip_prefix('^').unwrap_or_default();
    if start.starts_with(char::is_alphanumeric) {
        return Some("never matches, because a path starts with '/'");
    }
    // A literal question mark may be optional: inside a group, or as `\??`.
    let needs_query = regex.split('(').next()?.contains(r"\?") && !regex.contains(r"\??");
    needs_query.then_some("never matches, because a path has no query; test 'pathq'")
}

/// Compares a literal pattern with the form that every value of `field` has.
fn wrong_form(test: &AclTest, field: &Field, word: &str) -> Option<&'static str> {
    let is_anchored = matches!(matcher(test), "str" | "beg");
    let has_capitals = !test.ignore_case && word.contains(char::is_uppercase);
    let is_lowercased = test.expr.converters.iter().any(|call| matches!(call.name, "lower" | "host_only"));
    let splits_values = matches!(test.expr.fetch.name, "hdr" | "req.hdr" | "res.hdr");
    let is_invalid_in_host = |c: char| !c.is_ascii() || "/!$?".contains(c);
    let name = if matcher(test) == "dom" { word.trim_matches('/') } else { word };

    Some(match field {
        Field::Host | Field::ServerName if name.contains(is_invalid_in_host) => {
            "is not part of any host name, which is ASCII and has no scheme or path"
        }
        Field::Host | Field::ServerName if has_capitals => {
            "needs '-i', because browsers send lower-case names"
        }
        Field::Host | Field::ServerName if is_anchored && word.starts_with('.') => "needs '-m end'",
        Field::ServerName if word.contains(':') => "never matches, because a TLS server name has no port",
        Field::Path if word.contains('?') => "never matches, because a path has no query; test 'pathq'",
        Field::Path if is_anchored && !word.starts_with(['/', '*']) => {
            "never matches, because a path starts with '/'"
        }
        Field::Target
            if is_anchored
                && !word.starts_with(['/', '*'])
                && !word.starts_with("http")
                && !word.contains(':') =>
        {
            "never matches, because a URL starts with '/' or a scheme"
        }
        Field::Base if is_anchored && (word.starts_with('/') || word.contains("://")) => {
            "never matches, because 'base' starts with the host"
        }
        Field::Query
            if is_anchored && word.starts_with('?') && first_argument(&test.expr.fetch) != "with_qm" =>
        {
            "includes the '?', which 'query' omits"
        }
        Field::Method if !test.ignore_case && !is_lowercased && word.contains(char::is_lowercase) => {
            "is not in upper case, as methods are"
        }
        _ if splits_values && word.contains(',') && !word.contains('"') => {
            "never matches, because the header is split at commas; use 'req.fhdr' or 'res.fhdr'"
        }
        _ if splits_values && first_argument(&test.expr.fetch).contains([':', ' ']) => {
            "never matches, because no header has a colon or space in its name"
        }
        _ => return None,
    })
}
