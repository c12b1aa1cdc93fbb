//! Parses `filter opentelemetry` and its configuration file, in which an `[ID]` heading introduces
//! the sections for the filter with that ID.

mod instrumentation;
mod scope;
#[cfg(test)]
mod tests;

use super::companion::{heading, with_words};
use super::filter::pairs;
use crate::context::{Acls, Args, Cx, characters};
use crate::lex::Document;
use crate::model::{Otel, OtelGroup, OtelScope, Place};
use crate::section::draft::Draft;
use crate::{raw, suggest};
use instrumentation::Instrumentation;
use std::collections::HashSet;
use std::sync::Arc;

/// ID of a filter that has no `id` option.
const DEFAULT_ID: &str = "otel-filter";
/// Maximum length of a name in the filter's configuration file.
const MAX_NAME_LEN: usize = 64;

/// Parses `filter opentelemetry [id ID] config FILE`.
pub(crate) fn filter(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let Some([id, config]) = pairs(cx, args, ["id", "config"]) else { return };
    let Some((at, path)) = config else {
        cx.error(args, 1, "'filter opentelemetry' : missing 'config <file>'.");
        return;
    };
    let id = id.map_or(DEFAULT_ID, |(_, id)| id);
    if draft.proxy.otel.iter().any(|other| other.id == id) {
        let text = format!("'filter opentelemetry' : this proxy already has a filter with ID '{id}'.");
        cx.error(args, 1, text);
        return;
    }

    let bytes = match cx.read(path) {
        Ok(bytes) => bytes,
        Err(error) => {
            let text = format!(
                "'filter opentelemetry' : error opening file '{path}' : {}.",
                crate::file::reason(&error)
            );
            cx.error(args, at, text);
            return;
        }
    };

    let saved_place = cx.place.clone();
    let mut parser = FilterParser::new(id, draft.acls.clone());
    let errors = cx.errors();
    let section = cx.env.section.take();
    parser.read(cx, path, &bytes);
    cx.env.section = section;
    cx.place.clone_from(&saved_place);
    if let Some(filter) = parser.finish(cx, args, path, errors) {
        draft.proxy.otel.push(filter);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SectionKind {
    /// Outside any section, or in a section whose header was invalid.
    None,
    Instrumentation,
    Group,
    Scope,
}

/// An `otel-group` section whose scope names are not resolved yet.
struct Group {
    name: String,
    place: Place,
    scopes: Vec<(String, Place)>,
}

/// Parser state for the part of the configuration file that applies to one filter.
struct FilterParser<'a> {
    id: &'a str,
    /// Whether the current lines apply to this filter.
    applies: bool,
    section: SectionKind,
    instrumentation: Option<Instrumentation>,
    groups: Vec<Group>,
    scopes: Vec<OtelScope>,
    /// ACLs declared by the proxy and by the `otel-instrumentation` section.
    acls: Acls,
    /// ACLs visible in the current `otel-scope` section.
    scope_acls: Acls,
    /// Uses of `instrument`, `log-record` and `use-vars`, of which only the location is recorded.
    others: Vec<(crate::model::OtelOther, Place)>,
}

impl<'a> FilterParser<'a> {
    fn new(id: &'a str, acls: Acls) -> Self {
        Self {
            id,
            applies: false,
            section: SectionKind::None,
            instrumentation: None,
            groups: Vec::new(),
            scopes: Vec::new(),
            scope_acls: acls.clone(),
            acls,
            others: Vec::new(),
        }
    }

    fn read(&mut self, cx: &mut Cx<'_>, path: &str, bytes: &[u8]) {
        let file: Arc<str> = path.into();
        let Some(content) = characters::checked_text(cx, &file, bytes) else { return };
        let lines = Document::new(content).lines;
        // A filter normally uses the lines under its own `[ID]` heading. If the file has no such heading,
        // it uses the lines before the first heading.
        self.applies = !lines.iter().any(|line| heading(&raw::text(line.body)) == Some(self.id));
        for (number, line) in (1..).zip(lines) {
            cx.place = Place { file: Arc::clone(&file), line: number };
            cx.env.enter_line(&file, number);
            let text = raw::text(line.body);
            characters::check_carriage_returns(cx, &text);
            if let Some(id) = heading(&text) {
                self.applies = id == self.id;
                self.section = SectionKind::None;
                continue;
            }
            if self.applies {
                with_words(cx, &text, |cx, args| self.line(cx, args));
            }
        }
    }

    fn line(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) {
        match args.get(0) {
            "otel-instrumentation" => self.open_section(cx, args, SectionKind::Instrumentation),
            "otel-group" => self.open_section(cx, args, SectionKind::Group),
            "otel-scope" => self.open_section(cx, args, SectionKind::Scope),
            word => match self.section {
                SectionKind::Instrumentation => self.instrumentation_line(cx, args),
                SectionKind::Group => self.group_line(cx, args),
                SectionKind::Scope => self.scope_line(cx, args),
                SectionKind::None => cx.error(args, 0, format!("'{word}' is outside any section.")),
            },
        }
    }

    fn open_section(&mut self, cx: &mut Cx<'_>, args: &Args<'_>, section: SectionKind) {
        self.section = section;
        cx.env.enter_section(args.get(0), args.get(1));
        let Some(name) = self.name(cx, args) else { return };
        let place = cx.place.clone();
        match section {
            SectionKind::Instrumentation => self.instrumentation = Some(Instrumentation::new(place)),
            SectionKind::Group => self.groups.push(Group { name, place, scopes: Vec::new() }),
            SectionKind::Scope => {
                self.scope_acls = self.acls.clone();
                self.scopes.push(scope::blank(name, place));
            }
            SectionKind::None => {}
        }
    }

    /// Validates a section header and returns the name. If it is invalid, reports an error, leaves
    /// the section unopened and returns `None`.
    fn name(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) -> Option<String> {
        let kind = args.get(0);
        let name = args.get(1);
        let is_duplicate = match self.section {
            SectionKind::Instrumentation => self.instrumentation.is_some(),
            SectionKind::Group => self.groups.iter().any(|group| group.name == name),
            _ => self.scopes.iter().any(|scope| scope.name == name),
        };

        let message = if name.is_empty() {
            format!("'{kind}' expects a name.")
        } else if name.len() > MAX_NAME_LEN {
            format!("'{kind}' : the name is longer than {MAX_NAME_LEN} characters.")
        } else if args.has(2) {
            format!("'{kind}' : unexpected argument '{}'.", args.get(2))
        } else if is_duplicate && self.section == SectionKind::Instrumentation {
            format!("'{kind}' : filter '{}' already has an instrumentation section.", self.id)
        } else if is_duplicate {
            format!("'{kind}' : '{name}' is already defined.")
        } else {
            return Some(name.to_owned());
        };
        self.section = SectionKind::None;
        cx.error(args, 1, message);
        None
    }

    fn group_line(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) {
        let Some(group) = self.groups.last_mut() else { return };
        match args.get(0) {
            "scopes" => append_names(cx, args, &mut group.scopes),
            _ => unknown(cx, args, "otel-group", &["scopes"]),
        }
    }

    /// Resolves scope and group references and builds the filter. Returns `None` after reporting an
    /// error. `errors` is the error count from before the file was parsed.
    fn finish(self, cx: &mut Cx<'_>, args: &Args<'_>, path: &str, errors: usize) -> Option<Otel> {
        let Some(instrumentation) = self.instrumentation else {
            let text =
                format!("'filter opentelemetry' : '{path}' has no 'otel-instrumentation' for '{}'.", self.id);
            if cx.errors() == errors {
                cx.error(args, 1, text);
            }
            return None;
        };

        let mut used = HashSet::new();
        let mut resolve_scopes = |cx: &mut Cx<'_>, names: &[(String, Place)]| {
            let mut found = Vec::new();
            for (name, place) in names {
                used.insert(name.clone());
                match self.scopes.iter().find(|scope| scope.name == *name) {
                    Some(scope) => found.push(scope.clone()),
                    None => error_at(cx, place, &format!("otel-scope '{name}' is not defined.")),
                }
            }
            found
        };
        let scopes = resolve_scopes(cx, &instrumentation.scopes);
        let mut groups = Vec::new();
        for (name, place) in &instrumentation.groups {
            match self.groups.iter().find(|group| group.name == *name) {
                Some(group) => {
                    groups.push(OtelGroup { name: name.clone(), scopes: resolve_scopes(cx, &group.scopes) });
                }
                None => error_at(cx, place, &format!("otel-group '{name}' is not defined.")),
            }
        }

        for scope in &self.scopes {
            if !used.contains(&scope.name) {
                warn_unused(cx, &scope.place, "otel-scope", &scope.name);
            }
        }
        for group in &self.groups {
            if !instrumentation.groups.iter().any(|(name, _)| *name == group.name) {
                warn_unused(cx, &group.place, "otel-group", &group.name);
            }
        }

        for scope in &scopes {
            scope::check(cx, scope);
        }
        let place = cx.place.clone();
        instrumentation.finish(cx, self.id, place, scopes, groups, self.others)
    }
}

/// Appends the line's arguments to `names`, reporting duplicates.
fn append_names(cx: &mut Cx<'_>, args: &Args<'_>, names: &mut Vec<(String, Place)>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("'{}' expects one or more names.", args.get(0)));
        return;
    }
    for (index, name) in (1..).zip(args.rest(1)) {
        if names.iter().any(|(known, _)| known == name) {
            cx.error(args, index, format!("'{}' : '{name}' is listed more than once.", args.get(0)));
        } else {
            names.push((name.to_owned(), cx.place.clone()));
        }
    }
}

fn unknown(cx: &mut Cx<'_>, args: &Args<'_>, section: &str, known: &[&'static str]) {
    cx.error(args, 0, format!("unknown keyword '{}' in '{section}' section.", args.get(0)));
    if let Some(best) = suggest::closest(args.get(0), known.iter().copied()) {
        cx.help(format!("did you mean `{best}`?"));
    }
}

fn warn_unused(cx: &mut Cx<'_>, place: &Place, kind: &str, name: &str) {
    let saved_place = std::mem::replace(&mut cx.place, place.clone());
    cx.warn_line(format!("{kind} '{name}' is not referenced by 'otel-instrumentation' and never runs."));
    cx.place = saved_place;
}

/// Reports an error at `place` instead of the current line.
fn error_at(cx: &mut Cx<'_>, place: &Place, text: &str) {
    let saved_place = std::mem::replace(&mut cx.place, place.clone());
    cx.alert(format!("{} : {text}", cx.location_prefix()));
    cx.place = saved_place;
}
