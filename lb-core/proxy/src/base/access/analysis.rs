//! Follows request parts into variables and stick tables, and refusals back to the variables and tables that they test.
//!
//! Variables and tables are identified by name across all sections, because a frontend's rules prepare a backend's.

use super::effect::{Effect, Refusal, effects, is_literal, tracked_table};
use super::section::{Acls, Section, format_expressions, is_table_converter, table_argument, variables};
use super::{Reads, value_expressions};
use haproxy_cfg_parser::model::rule::Kind;
use haproxy_cfg_parser::model::{
    AclTest, ActionArg, Arg, Call, Condition, Expr, FormatPart, Place, Proxy, Rule, Test, VarName,
};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The kind of value that a rule reads from a stick table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Column {
    /// A count or rate that lb maintains, such as `http_req_rate`.
    Traffic,
    /// A general purpose counter.
    Counter,
    /// A general purpose tag.
    Tag,
    /// The existence of an entry.
    Presence,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Analysis {
    /// What a test reads by reading each variable.
    stored: HashMap<VarName, Reads>,
    /// The tables that `track-sc` rules key by a part that has other forms.
    spelled_tables: HashSet<String>,
    /// The tables of each sticky counter, in each section that tracks it.
    tracked: BTreeMap<i64, HashMap<String, BTreeSet<String>>>,
    /// The variables on which a refusal depends.
    refusing_variables: HashSet<VarName>,
    /// The variables on which the route to a refusing backend depends.
    routing_variables: HashSet<VarName>,
    /// The columns of each table in which a higher value leads to a refusal.
    limits: HashMap<String, HashSet<Column>>,
    /// The sections in which a refusal, or the route to one, depends on a field of the body.
    document_sections: HashSet<String>,
    /// The rules and routes that judge other readings than the sent form, as found by the last pass.
    guards: Vec<Place>,
}

impl Analysis {
    pub(crate) fn new<'a>(proxies: impl Iterator<Item = &'a Proxy>) -> Self {
        let proxies: Vec<&Proxy> = proxies.filter(|proxy| !proxy.disabled && !is_literal(proxy)).collect();
        let refusing: HashSet<&str> = proxies
            .iter()
            .filter(|proxy| Refusal::of(proxy) != Refusal::Never)
            .map(|proxy| &*proxy.name)
            .collect();
        let sections: Vec<(&Proxy, Acls<'_>)> = proxies
            .into_iter()
            .filter(|proxy| proxy.rules().next().is_some() || !proxy.use_backend.is_empty())
            .map(|proxy| (proxy, acls_by_name(proxy)))
            .collect();

        // A pass can only add facts, so the loop ends. Each one follows a chain of variables at least one step further.
        let mut analysis = Self::default();
        loop {
            let known = analysis.clone();
            analysis.guards.clear();
            for (proxy, acls) in &sections {
                let section = Section { name: &proxy.name, acls };
                let mut pass =
                    Pass { proxy, section, known: &known, found: &mut analysis, acl_reads: HashMap::new() };
                pass.follow_values();
                pass.follow_refusals();
                let refuses =
                    |name: Option<&str>| name.map_or(!refusing.is_empty(), |name| refusing.contains(name));
                pass.follow_routes(Self::can_select(proxy, refuses));
            }
            if analysis == known {
                return analysis;
            }
        }
    }

    /// Returns whether `test` holds for a backend that `proxy` can select. `None` stands for a computed name.
    pub(crate) fn can_select(proxy: &Proxy, test: impl Fn(Option<&str>) -> bool) -> bool {
        let mut targets = proxy.use_backend.iter().map(|rule| match rule.target.parts.as_slice() {
            [FormatPart::Text(name)] => Some(name.display()),
            _ => None,
        });
        targets.any(&test) || proxy.default_backend.as_ref().is_some_and(|(name, _)| test(Some(name)))
    }

    pub(crate) fn into_guards(self) -> Vec<Place> {
        self.guards
    }

    /// Returns whether a refusal by `proxy`, or by a backend that it can select, depends on a field of the body.
    pub(crate) fn tests_documents(&self, proxy: &Proxy) -> bool {
        let sections = &self.document_sections;
        sections.contains(&proxy.name)
            || Self::can_select(proxy, |name| {
                name.map_or(!sections.is_empty(), |name| sections.contains(name))
            })
    }

    pub(super) fn is_tested(&self, name: &VarName) -> bool {
        self.refusing_variables.contains(name) || self.routing_variables.contains(name)
    }

    pub(super) fn stored_in(&self, name: &VarName) -> Reads {
        self.stored.get(name).copied().unwrap_or_default()
    }

    pub(super) fn has_normal_keys(&self, table: &str) -> bool {
        self.spelled_tables.contains(table) && self.has_limit(table)
    }

    pub(super) fn has_limit(&self, table: &str) -> bool {
        self.limits.contains_key(table)
    }

    pub(super) fn limits(&self, table: &str, column: Column) -> bool {
        self.limits.get(table).is_some_and(|columns| columns.contains(&column))
    }

    /// Iterates over the tables that the sticky counter `slot` can have in `proxy`. A section that does not track the
    /// counter relies on another one.
    pub(super) fn tables_of<'a>(&'a self, proxy: &'a Proxy, slot: i64) -> impl Iterator<Item = &'a str> {
        let sections = self.tracked.get(&slot);
        let own = sections.and_then(|sections| sections.get(&proxy.name));
        let others = if own.is_none() { sections } else { None };
        own.into_iter().chain(others.into_iter().flat_map(HashMap::values)).flatten().map(String::as_str)
    }
}

fn acls_by_name(proxy: &Proxy) -> Acls<'_> {
    let mut acls = Acls::new();
    for acl in &proxy.acls {
        acls.entry(&acl.name).or_default().push(acl);
    }
    acls
}

/// One pass over one section, which adds to `found` what follows from `known`.
struct Pass<'a, 'b> {
    proxy: &'a Proxy,
    section: Section<'a, 'b>,
    known: &'b Analysis,
    found: &'b mut Analysis,
    /// What each named ACL reads.
    acl_reads: HashMap<&'a str, Reads>,
}

impl<'a> Pass<'a, '_> {
    /// Records what the section's rules store in variables and stick tables.
    fn follow_values(&mut self) {
        for rule in self.proxy.rules() {
            match (rule.action.name, rule.action.args.first()) {
                ("set-var" | "set-var-fmt" | "unset-var", Some(ActionArg::Var(name))) => {
                    let reads = self.value_reads(rule) | self.condition_reads(rule.condition.as_ref());
                    *self.found.stored.entry(name.clone()).or_default() |= reads.stored();
                }
                ("track-sc", Some(ActionArg::Int(slot))) => {
                    let table = tracked_table(rule, self.proxy);
                    let sections = self.found.tracked.entry(*slot).or_default();
                    sections.entry(self.proxy.name.clone()).or_default().insert(table.to_owned());
                    if self.value_reads(rule).has(Reads::SPELLED | Reads::VARIABLE) {
                        self.found.spelled_tables.insert(table.to_owned());
                    }
                }
                _ => {}
            }
        }
    }

    fn value_reads(&self, rule: &'a Rule) -> Reads {
        value_expressions(rule)
            .fold(Reads::NOTHING, |all, expr| all | self.section.reads(expr, &|| self.known))
    }

    fn condition_reads(&mut self, condition: Option<&'a Condition>) -> Reads {
        let mut reads = Reads::NOTHING;
        for term in condition.iter().flat_map(|condition| &condition.any_of).flatten() {
            let of_expr = |expr| self.section.reads(expr, &|| self.known);
            reads |= match &term.test {
                Test::Anonymous(test) => of_expr(&test.expr),
                Test::Named(name) => *self.acl_reads.entry(name).or_insert_with(|| {
                    let lines = self.section.acls.get(name.as_str()).into_iter().flatten();
                    lines.fold(Reads::NOTHING, |all, line| all | of_expr(&line.test.expr))
                }),
            };
        }
        reads & !(Reads::TEXT | Reads::BODY | Reads::COUNTER)
    }

    /// Records the variables and counters that the section's rules read on the way to a refusal.
    fn follow_refusals(&mut self) {
        let known = self.known;
        let mut visited = HashSet::new();
        for kind in Kind::ALL {
            let rules = self.proxy.ruleset(kind);
            for (rule, effect) in rules.iter().zip(effects(rules, self.proxy, &|| known)) {
                let Some(effect) = effect else { continue };
                let mut reads = self.condition_reads(rule.condition.as_ref());
                if effect != Effect::Refuses {
                    reads |= self.value_reads(rule);
                }
                if reads.has(Reads::SPELLED | Reads::VARIABLE) {
                    self.found.guards.push(rule.place.clone());
                }
                if matches!(effect, Effect::Sets(name) if !known.refusing_variables.contains(name)) {
                    continue;
                }
                if effect != Effect::Refuses {
                    for expr in value_expressions(rule) {
                        self.add_refusing(expr, true);
                    }
                }
                let mut tests = Vec::new();
                if let Some(condition) = &rule.condition {
                    let outcome = effect != Effect::Exempts;
                    self.section.for_each_test(condition, outcome, &mut visited, |test, refuses| {
                        tests.push((test, refuses));
                    });
                }
                for (test, refuses) in tests {
                    self.add_refusing(&test.expr, refuses == matches_high_values(test));
                }
            }
        }
    }

    fn add_refusing(&mut self, expr: &Expr, high_value_refuses: bool) {
        if self.section.reads_directly(expr, &|| self.known).has(Reads::DOCUMENT) {
            self.found.document_sections.insert(self.proxy.name.clone());
        }
        for call in calls(expr) {
            self.found.refusing_variables.extend(variables(call));
            let Some(column) = column(call) else { continue };
            // Other columns may as well form an allow list, which must not admit other spellings.
            if !high_value_refuses && column != Column::Traffic {
                continue;
            }
            let tables = match (table_argument(call), slot(call)) {
                (None, Some(slot)) => self.known.tables_of(self.proxy, slot).collect(),
                (table, _) => vec![table.unwrap_or(&self.proxy.name)],
            };
            for table in tables {
                self.found.limits.entry(table.to_owned()).or_default().insert(column);
            }
        }
    }

    /// Records the variables that the section's `use_backend` lines read, if they can select a refusing backend.
    fn follow_routes(&mut self, can_refuse: bool) {
        let judged =
            if can_refuse { Reads::SPELLED | Reads::VARIABLE } else { Reads::PATH | Reads::STORED_PATH };
        for rule in &self.proxy.use_backend {
            let target =
                format_expressions(&rule.target).map(|expr| self.section.reads(expr, &|| self.known));
            let reads = target.fold(Reads::NOTHING, |all, reads| all | reads);
            let tested = self.condition_reads(rule.condition.as_ref());
            if (reads | tested).has(judged) {
                self.found.guards.push(rule.place.clone());
            }
        }
        if !can_refuse {
            return;
        }

        let mut visited = HashSet::new();
        let mut add = |expr: &Expr| {
            self.found.routing_variables.extend(calls(expr).flat_map(variables));
            if self.section.reads_directly(expr, &|| self.known).has(Reads::DOCUMENT) {
                self.found.document_sections.insert(self.proxy.name.clone());
            }
        };
        let mut conditions = Vec::new();
        for rule in &self.proxy.use_backend {
            conditions.extend(&rule.condition);
            for expr in format_expressions(&rule.target) {
                add(expr);
            }
        }
        for rule in self.proxy.rules() {
            if matches!(rule.action.args.first(), Some(ActionArg::Var(name)) if self.known.is_tested(name)) {
                conditions.extend(&rule.condition);
                for expr in value_expressions(rule) {
                    add(expr);
                }
            }
        }
        for condition in conditions {
            self.section.for_each_test(condition, true, &mut visited, |test, _| add(&test.expr));
        }
    }
}

fn calls(expr: &Expr) -> impl Iterator<Item = &Call> {
    std::iter::once(&expr.fetch).chain(&expr.converters)
}

/// Returns whether a numeric test is true above its threshold, as `gt 5` is and `eq 0` is not.
fn matches_high_values(test: &AclTest) -> bool {
    let words: Vec<&str> = test.patterns.iter().take(2).map(String::as_str).collect();
    !matches!(words.as_slice(), ["lt" | "le" | "0", ..] | ["eq", "0"])
}

/// Returns the column that a fetch or converter reads, if it reads a stick table.
fn column(call: &Call) -> Option<Column> {
    let name = call.name;
    let is_source = name.starts_with("src_") && !matches!(name, "src_port" | "src_is_local");
    if !is_source && slot(call).is_none() && !is_table_converter(call) {
        return None;
    }
    Some(if name.contains("gpc") {
        Column::Counter
    } else if name.contains("gpt") {
        Column::Tag
    } else if ["in_table", "tracked", "expire", "idle"].iter().any(|ending| name.ends_with(ending)) {
        Column::Presence
    } else {
        Column::Traffic
    })
}

/// Returns the sticky counter of a fetch such as `sc0_conn_cur` or `sc_get_gpc(INDEX,SLOT)`.
fn slot(call: &Call) -> Option<i64> {
    match call.name.split_once('_')?.0.strip_prefix("sc")? {
        "" => {
            call.args.iter().rev().find_map(|arg| if let Arg::Int(slot) = arg { Some(*slot) } else { None })
        }
        digit => digit.parse().ok(),
    }
}
