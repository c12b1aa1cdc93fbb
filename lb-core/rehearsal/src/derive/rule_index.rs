//! Derives, from a rule's ACLs and maps, the edits that may change whether it matches.
//!
//! For `deny if { path_beg /admin } !{ src 10.0.0.0/8 }`, they include the paths `/admin` and `/ADMIN`, each from
//! inside and outside that network. These are only suggestions: the search runs each on the real rules.
//!
//! A condition consists of *alternatives*, separated by `||`, whose *terms* must all hold. `lb diff` passes the changes
//! between its configurations, so that changed patterns are tried first. The other commands pass no changes.

use super::Focus;
use super::edit::{Edit, Field, Value, first_argument};
use super::values::{numbers, other_spellings, values_around};
use crate::Subject;
use crate::request::basic;
use crate::stand_in::{is_live_converter, key};
use haproxy_cfg_parser::model::{AclTest, ActionArg, Arg, Call, Expr, Place, Proxy, Term, Test};
use haproxy_cfg_parser::raw;
use lb_proxy::base::sample::Type;
use lb_proxy::model::sample::converter::{self, Output};
use lb_proxy::model::sample::fetch;
use lb_proxy::serve::trace::{RuleLine, predefined_acl, rule_lines};
use serde_json::json;
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{HashMap, HashSet};

/// Maximum number of patterns of one ACL, or keys of one map, that are tried.
pub(crate) const MAX_PATTERNS: usize = 16;
/// Maximum number of edit sets that are derived from one condition.
const MAX_EDIT_SETS: usize = 400;
/// Maximum length of a chain of expressions that is followed through variables to its source.
const MAX_VARIABLE_DEPTH: usize = 3;

/// The rules of one configuration, indexed for deriving requests that match them.
pub(crate) struct RuleIndex<'a> {
    subject: &'a Subject,
    changes: &'a Focus,
    /// The index of this configuration in `changes`: 0 for the old one, 1 for the new.
    side: usize,
    pub(crate) lines: Vec<RuleLine<'a>>,
    /// The lines of each ACL, by its section and name. The changed ones come first.
    acls: HashMap<(&'a Place, &'a str), Vec<&'a AclTest>>,
    /// The first expression of a rule that sets each variable.
    variables: HashMap<String, Option<&'a Expr>>,
    /// The named ACLs with a changed line or file.
    changed_acls: HashSet<(&'a Place, &'a str)>,
    /// The number of map entries and patterns that were scanned, which counts towards the work limit of a search.
    pub(crate) scanned: Cell<usize>,
}

/// The edits that are likely to decide the ACL of one term.
#[derive(Default)]
struct TermEdits {
    /// Edits of which each one alone may make the ACL match.
    hits: Vec<Edit>,
    /// Edits that, applied together, may make every line of the ACL fail.
    miss: Vec<Edit>,
}

fn map_of(expr: &Expr) -> Option<&Call> {
    expr.converters.iter().find(|call| call.name.starts_with("map"))
}

/// Returns the match method of `test`, which defaults to that of its sample's type.
pub(crate) fn matcher(test: &AclTest) -> &'static str {
    let converted = test.expr.converters.iter().rev().find_map(|call| {
        if let Output::Is(kind) = converter::row(call.name)?.output { Some(kind) } else { None }
    });
    test.matcher.unwrap_or(match converted.or(fetch::row(test.expr.fetch.name).map(|row| row.output)) {
        Some(Type::Bool) => "bool",
        Some(Type::Int) => "int",
        Some(Type::Ip) => "ip",
        Some(Type::Bin) => "bin",
        _ => "str",
    })
}

/// Wraps `value` so that the `field`, `word` or `json_query` converter of `expr` extracts it again. For example,
/// `field(3,-)` turns `a` into `x-x-a`.
fn embed_for_converters(expr: &Expr, value: Value) -> Value {
    if let Some(call) = expr.converters.iter().find(|call| call.name == "json_query")
        && let Value::Whole(text) | Value::Prefix(text) | Value::Suffix(text) = &value
    {
        let leaf = text.parse::<i64>().map_or_else(|_| json!(text), |number| json!(number));
        let nest = |inner, key: &str| {
            key.strip_suffix("[0]").map_or_else(|| json!({ key: inner }), |key| json!({ key: [inner] }))
        };
        return Value::Whole(
            first_argument(call).trim_start_matches("$.").rsplit('.').fold(leaf, nest).to_string(),
        );
    }

    let Some(call) = expr.converters.iter().find(|call| matches!(call.name, "field" | "word")) else {
        return value;
    };
    let [Arg::Int(index @ 2..=32), Arg::Str(separators), ..] = &call.args[..] else { return value };
    let (Value::Whole(text) | Value::Prefix(text) | Value::Suffix(text)) = &value else { return value };
    let separator = separators.display().get(..1).unwrap_or_default();
    // The first field of a path is empty.
    let empty_fields = if call.name == "field" && separator == "/" { 1 } else { 0 };
    let count = *index as usize - 1 - empty_fields;
    Value::Whole(format!("x{separator}").repeat(count) + text)
}

fn login(user: &[u8], password: &[u8]) -> Edit {
    let credentials = [user, b":", password].concat();
    (Field::Header("Authorization".into()), Value::Whole(basic(&raw::text(&credentials))))
}

impl<'a> RuleIndex<'a> {
    /// Indexes the rules of `subject`. `side` is its index in `changes`, and is irrelevant if there are no changes.
    pub(crate) fn new(subject: &'a Subject, changes: &'a Focus, side: usize) -> Self {
        let mut rule_index = Self {
            subject,
            changes,
            side,
            lines: rule_lines(&subject.config),
            acls: HashMap::new(),
            variables: HashMap::new(),
            changed_acls: HashSet::new(),
            scanned: Cell::new(0),
        };
        for proxy in &subject.config.proxies {
            let mut acls =
                Vec::from_iter(proxy.acls.iter().map(|acl| (acl, rule_index.has_changed(&acl.test))));
            acls.sort_by_key(|(_, has_changed)| !has_changed);
            for (acl, has_changed) in acls {
                let id = (&proxy.place, acl.name.as_str());
                rule_index.acls.entry(id).or_default().push(&acl.test);
                if has_changed {
                    rule_index.changed_acls.insert(id);
                }
            }
        }

        for line in rule_index.lines.iter().filter(|line| line.subject.starts_with("set-var")) {
            if let Some(ActionArg::Var(name)) = line.args.first() {
                rule_index
                    .variables
                    .entry(key(&Call { name: "var", args: vec![Arg::Var(name.clone())] }))
                    .or_insert(line.expressions.first().copied());
            }
        }
        rule_index
    }

    /// Returns the ACL lines of `term`. Those of the configuration are borrowed, and a predefined ACL is owned.
    pub(crate) fn tests(&self, line: &RuleLine<'a>, term: &'a Term) -> Vec<Cow<'a, AclTest>> {
        match &term.test {
            Test::Anonymous(test) => vec![Cow::Borrowed(test)],
            Test::Named(name) => match self.acls.get(&(&line.proxy.place, name.as_str())) {
                Some(tests) => tests.iter().take(MAX_PATTERNS).copied().map(Cow::Borrowed).collect(),
                None => Vec::from_iter(predefined_acl(name, line.place).map(Cow::Owned)),
            },
        }
    }

    /// Returns whether `expr` reads a changed map, user list or table.
    fn reads_changed(&self, expr: &Expr) -> bool {
        expr.converters
            .iter()
            .chain([&expr.fetch])
            .any(|call| self.changes.names.contains(&first_argument(call)))
    }

    fn has_changed(&self, test: &AclTest) -> bool {
        self.changes.places[self.side].contains(&test.expr.place)
            || self.reads_changed(&test.expr)
            || test.files.iter().any(|(name, _)| self.changes.names.contains(name))
    }

    /// Returns whether the rule, one of its ACLs or files, the backend that it selects, or the way in which its proxy
    /// reads requests has changed.
    pub(crate) fn is_affected(&self, line: &RuleLine<'a>) -> bool {
        let mut terms = line.condition.iter().flat_map(|condition| condition.any_of.iter().flatten());
        self.changes.places[self.side].contains(line.place)
            || self.changes.literal_toggles.contains(&line.proxy.name)
            || line.keyword == "use_backend"
                && (self.changes.names.contains(line.subject) || !line.expressions.is_empty())
            || line.expressions.iter().any(|expr| self.reads_changed(expr))
            || terms.any(|term| match &term.test {
                Test::Anonymous(test) => self.has_changed(test),
                Test::Named(name) => self.changed_acls.contains(&(&line.proxy.place, name.as_str())),
            })
    }

    fn count_scan(&self) {
        self.scanned.set(self.scanned.get() + 1);
    }

    /// Finds the part of a request that `expr` reads, and the first map that it passes through.
    pub(crate) fn source_field<'e>(&'e self, mut expr: &'e Expr) -> Option<(Field, Option<&'e Call>)> {
        let mut map = None;
        for _ in 0..MAX_VARIABLE_DEPTH {
            // A converter that needs live state gets an assumed result. So does `geoip`, because no address with a
            // given result can be derived from the configuration.
            if let Some(call) =
                expr.converters.iter().rfind(|call| is_live_converter(call.name) || call.name == "geoip")
            {
                return Some((Field::Assumed(key(call)), None));
            }
            map = map_of(expr).or(map);
            if expr.fetch.name != "var" {
                return Some((Field::from_fetch(&expr.fetch)?, map));
            }

            // Follow the variable to the expression that sets it.
            let name = key(&expr.fetch);
            let may_be_set_without_rule = name.starts_with("var(proc.")
                || self.subject.has_opaque_filters
                || !self.subject.config.modules.lua.is_empty();
            let Some(source) = self.variables.get(&name) else {
                return may_be_set_without_rule.then_some((Field::Assumed(name), map));
            };
            expr = (*source)?;
        }
        None
    }

    /// Returns inputs for `map`: a key that yields one of `results`, the keys that have changed or lead to a change,
    /// and one key for each other result.
    fn map_inputs(&self, map: &Call, results: &[String]) -> Vec<Value> {
        let file = first_argument(map);
        let matcher = map.name.split('_').nth(1).unwrap_or("str");
        let Some(list) = self.subject.plan.list_named(&file) else {
            return Vec::new();
        };
        let versions = list.versions();
        let Focus { words, names, .. } = self.changes;
        let mut inputs = Vec::new();
        let mut add = |key: &str| inputs.extend(values_around(matcher, key).into_iter().take(2));

        let matching = versions
            .entries()
            .find(|entry| results.iter().any(|value| entry.value.as_deref() == Some(value.as_str())));
        if let Some(entry) = matching {
            add(&entry.key);
        }

        let mut changed = 0;
        for entry in versions.entries() {
            if changed == MAX_PATTERNS {
                break;
            }
            self.count_scan();
            let leads_to_change =
                entry.value.as_deref().is_some_and(|value| names.contains(value) || words.contains(value));
            if leads_to_change || words.contains(&*entry.key) {
                add(&entry.key);
                changed += 1;
            }
        }

        let mut seen = HashSet::new();
        for entry in versions.entries() {
            if seen.len() == MAX_PATTERNS {
                break;
            }
            if seen.insert(entry.value.clone()) {
                add(&entry.key);
            }
        }
        inputs
    }

    /// Adds the logins of the user list that `fetch` checks. If all passwords are hashed, a login is assumed.
    fn add_logins(&self, fetch: &Call, term_edits: &mut TermEdits) {
        let lists = self.subject.config.userlists.iter().filter(|list| list.name == first_argument(fetch));
        let users: Vec<_> = lists.flat_map(|list| &list.users).collect();
        let with_cleartext = users.iter().filter(|user| user.insecure).take(MAX_PATTERNS);
        let mut logins: Vec<Edit> = with_cleartext.map(|user| login(&user.name, &user.password)).collect();
        if logins.is_empty() && !users.is_empty() {
            logins.push((Field::Assumed(key(fetch)), Value::Whole("1".into())));
        }

        if let Some((field, _)) = logins.first() {
            term_edits.miss.push((field.clone(), Value::Absent));
        }
        term_edits.hits.extend(logins);
    }

    /// Returns values at and around the patterns of `test`. A thorough search starts with the changed patterns.
    fn pattern_values(&self, test: &AclTest, matcher: &str, is_thorough: bool) -> Vec<Value> {
        let patterns =
            test.patterns.iter().chain(test.files.iter().flat_map(|(_, patterns)| patterns.iter()));
        if !is_thorough {
            return patterns
                .take(2)
                .flat_map(|pattern| values_around(matcher, pattern).into_iter().take(2))
                .collect();
        }

        let mut selected = Vec::new();
        for pattern in patterns.clone() {
            if selected.len() == MAX_PATTERNS {
                break;
            }
            self.count_scan();
            if self.changes.words.contains(pattern) {
                selected.push(pattern);
            }
        }
        selected.extend(patterns.take(MAX_PATTERNS));
        selected.into_iter().flat_map(|pattern| values_around(matcher, pattern)).collect()
    }

    fn add_term_edits(&self, test: &AclTest, is_thorough: bool, term_edits: &mut TermEdits) {
        if matches!(test.expr.fetch.name, "http_auth" | "http_auth_group") {
            self.add_logins(&test.expr.fetch, term_edits);
            return;
        }

        let Some((field, map)) = self.source_field(&test.expr) else { return };
        let mut values: Vec<Value> = match (map, matcher(test)) {
            (Some(map), _) => self.map_inputs(map, &test.patterns),
            (_, "bool" | "found") => vec![Value::Whole("1".into()), Value::Whole("0".into())],
            (_, "int") => {
                numbers(&test.patterns).iter().map(|number| Value::Whole(number.to_string())).collect()
            }
            (_, "len") => numbers(&test.patterns)
                .iter()
                .map(|length| Value::Whole("x".repeat(*length.min(&8192) as usize)))
                .collect(),
            (_, matcher) => self.pattern_values(test, matcher, is_thorough),
        };
        if !self.changes.literal_toggles.is_empty()
            && let Some(first) = values.first()
        {
            // The first value stays first, because it is the one that is meant to match.
            let spellings = other_spellings(&field, first);
            values.splice(1..1, spellings);
        }

        term_edits.miss.push((field.clone(), field.other_than(&test.patterns)));
        term_edits
            .hits
            .extend(values.into_iter().map(|value| (field.clone(), embed_for_converters(&test.expr, value))));
    }

    /// Lists edit sets that each vary one of `terms`, while the other terms hold.
    fn edits_for_alternative(
        &self,
        line: &RuleLine<'a>,
        terms: &'a [Term],
        is_thorough: bool,
    ) -> Vec<Vec<Edit>> {
        let mut term_edits = Vec::new();
        for term in terms {
            let mut edits = TermEdits::default();
            for test in self.tests(line, term) {
                self.add_term_edits(&test, is_thorough, &mut edits);
            }
            term_edits.push(edits);
        }

        let mut edit_sets = Vec::new();
        for (varied, varied_edits) in term_edits.iter().enumerate() {
            if edit_sets.len() >= MAX_EDIT_SETS {
                break;
            }

            // The other terms hold if the ACLs of the negated ones miss, and those of the rest hit.
            let mut misses: Vec<Edit> = Vec::new();
            let mut hits: Vec<Edit> = Vec::new();
            for (index, other) in term_edits.iter().enumerate() {
                if index == varied {
                    continue;
                }
                if terms[index].negated {
                    misses.extend_from_slice(&other.miss);
                } else if let Some(hit) = other.hits.first() {
                    hits.push(hit.clone());
                }
            }

            // Make the varied ACL match, both with and without the misses, which may overwrite the same field. Then
            // make it fail, with and without the other terms, and finally leave it unchanged.
            for hit in varied_edits.hits.chunks(1) {
                edit_sets.extend([[&hits, hit].concat(), [&misses, &hits, hit].concat()]);
            }
            edit_sets.extend([
                [&misses[..], &varied_edits.miss, &hits].concat(),
                varied_edits.miss.clone(),
                hits,
            ]);
        }
        edit_sets
    }

    /// Returns the values with which a computed name such as `app_%[...]` selects a backend, the changed ones first.
    fn backend_selectors(&self, format: &str) -> Vec<Value> {
        let prefix = format.split('%').next().unwrap_or_default();
        let suffix = format.rsplit(']').next().unwrap_or_default();
        let mut names: Vec<_> = self.subject.config.proxies.iter().map(|proxy| &proxy.name).collect();
        names.sort_by_key(|name| !self.changes.names.contains(*name));

        let selectors = names.iter().filter_map(|name| name.strip_prefix(prefix)?.strip_suffix(suffix));
        selectors.take(MAX_PATTERNS).map(|text| Value::Whole(text.into())).collect()
    }

    /// Lists the edits that make the rule's action or target vary.
    fn edits_for_action(&self, line: &RuleLine<'a>) -> Vec<Edit> {
        let mut edits = Vec::new();
        for (field, map) in line.expressions.iter().filter_map(|expr| self.source_field(expr)) {
            let values = match map {
                Some(map) => self.map_inputs(map, &[]),
                None if line.keyword == "use_backend" => self.backend_selectors(line.subject),
                None => vec![Value::Suffix("x".into())],
            };
            if !matches!(field, Field::Assumed(_) | Field::Method) {
                edits.extend(values.into_iter().map(|value| (field.clone(), value)));
            }
        }

        // An action that rewrites a header or the target has an effect only if the request has a matching value there.
        let field = match (line.subject, line.args.first()) {
            ("jwt-auth", _) => return super::tokens::passing(line.args),
            ("replace-path" | "replace-pathq" | "replace-uri", _) => Field::Target,
            (action, Some(ActionArg::Str(name)))
                if action.ends_with("-header") || action == "replace-value" =>
            {
                if line.keyword == "http-request" {
                    Field::header(name.display())
                } else {
                    Field::ResponseHeader(name.display().to_owned())
                }
            }
            _ => return edits,
        };

        let pattern = line
            .args
            .iter()
            .find_map(|arg| if let ActionArg::Regex(text) = arg { Some(text.display()) } else { None });
        edits.extend(
            values_around("reg", pattern.unwrap_or("x"))
                .into_iter()
                .take(2)
                .map(|value| (field.clone(), value)),
        );
        edits
    }

    /// Lists the sets of edits that may change whether `line` matches, or what it does. With `is_thorough`, up to
    /// [`MAX_PATTERNS`] patterns of each ACL line are tried in addition to the changed ones, instead of only two.
    pub(crate) fn edits_for_rule(&self, line: &RuleLine<'a>, is_thorough: bool) -> Vec<Vec<Edit>> {
        let alternatives = line.condition.iter().flat_map(|condition| &condition.any_of);
        let mut edit_sets: Vec<_> =
            alternatives.flat_map(|terms| self.edits_for_alternative(line, terms, is_thorough)).collect();
        edit_sets.dedup();
        edit_sets.truncate(MAX_EDIT_SETS);
        edit_sets.extend(self.edits_for_action(line).into_iter().map(|edit| vec![edit]));
        edit_sets
    }

    /// Lists the edits for what a section does without rules: its own pages, persistence and backup servers.
    pub(crate) fn edits_for_section(proxy: &Proxy) -> Vec<Vec<Edit>> {
        let target = |uri: &[u8]| (Field::Target, Value::Whole(raw::text(uri).into()));
        let mut edit_sets = Vec::new();
        if let Some(uri) = &proxy.monitor_uri {
            edit_sets.push(vec![target(uri)]);
        }
        if let Some(page) = &proxy.stats {
            let uri = target(page.uri.as_deref().unwrap_or(b"/haproxy?stats"));
            edit_sets.push(vec![uri.clone()]);
            edit_sets
                .extend(page.auth.iter().map(|(user, password)| vec![uri.clone(), login(user, password)]));
        }

        if let Some(cookie) = &proxy.cookie {
            let values = proxy.servers.iter().filter_map(|server| server.cookie.as_ref()).take(MAX_PATTERNS);
            edit_sets.extend(values.map(|value| {
                vec![(Field::Cookie(raw::text(&cookie.name).into()), Value::Whole(raw::text(value).into()))]
            }));
        }

        if proxy.servers.len() <= MAX_PATTERNS && proxy.servers.iter().any(|server| server.backup) {
            let active = proxy.servers.iter().filter(|server| !server.backup);
            let states = active.map(|server| format!("srv_is_up({}/{})", proxy.name, server.name));
            edit_sets.push(states.map(|name| (Field::Assumed(name), Value::Whole("0".into()))).collect());
        }
        edit_sets
    }
}
