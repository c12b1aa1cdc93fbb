//! A single ACL: a sample expression matched against patterns.
//!
//! A `Reference` is a pattern list that the runtime API can edit, and an `AclView` is the compiled form of such lists.
//! The calls to `former` record how older releases numbered and hashed each list, so that the edits which a cluster has
//! stored still find their list.

use super::file;
use super::former;
use super::lines::Lines;
use crate::base::access::Reads;
use crate::base::pattern::lookup_key::{self, LookupKey};
use crate::base::pattern::view::MAX_SMALL_SET;
use crate::base::pattern::{AclView, Capitals, ListFile, MapView, Matcher, Reference, matcher};
use crate::base::sample::{Place, Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::recorder::AclStep;
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::{self, AclTest};
use haproxy_cfg_parser::raw::list;
use std::sync::{Arc, OnceLock, Weak};

/// A compiled `acl` line or anonymous `{ ... }`.
#[derive(Debug)]
pub struct Acl {
    expr: Expr,
    pub(super) patterns: Patterns,
    pub(super) place: model::Place,
    pub(super) reads: Reads,
    /// Whether the expression is just `path`, in a section that parses every request.
    pub(super) is_path: bool,
    /// The maps in which the expression looks up a path or host.
    pub(super) text_maps: Vec<Arc<MapView>>,
    /// Set once a refusing test uses the ACL.
    pub(super) capitals: OnceLock<Option<Arc<Capitals>>>,
    /// In a long rule list, ACLs with the same key are evaluated together in one lookup. The key consists of
    /// the sample expression and the match method. `None` if this ACL cannot be indexed or has many patterns.
    lookup_key: Option<LookupKey>,
    /// Whether evaluating the expression has side effects.
    has_side_effects: bool,
    /// A cache of the set of all `acl` lines that share this line's name. Only the first line of the set uses it.
    pub(super) lines: OnceLock<Weak<Lines>>,
}

#[derive(Debug)]
pub(super) enum Patterns {
    /// A match method that ignores patterns, such as `found`. Only runtime commands use the list.
    Fixed { matcher: Matcher, _list: Arc<AclView> },
    /// Patterns from lists that the runtime API can modify.
    Listed(Arc<AclView>),
    /// Case-sensitive and case-insensitive patterns. In `-f a.lst -i -f b.lst`, `-i` applies only to the second file.
    MixedCase(Arc<AclView>, Arc<AclView>),
}

impl Patterns {
    /// Compiles `lists`, of which the first `sensitive_count` are exempt from `-i`.
    fn from_lists(
        mut lists: Vec<Arc<Reference>>,
        sensitive_count: usize,
        method: &'static str,
        options: matcher::Options,
    ) -> Result<Self, String> {
        let remaining = AclView::new(lists.split_off(sensitive_count), method, options)?;
        if lists.is_empty() {
            return Ok(Self::Listed(remaining));
        }
        let case_sensitive = AclView::new(lists, method, matcher::Options { ignore_case: false, ..options })?;
        Ok(Self::MixedCase(case_sensitive, remaining))
    }

    /// Compiles the patterns of `test` for the match method `method`.
    fn compile(
        test: &AclTest,
        method: &'static str,
        options: matcher::Options,
        context: &Context<'_>,
    ) -> Result<Self, String> {
        if test.patterns.is_empty() && test.files.is_empty() && test.id.is_none() {
            let view = AclView::new(vec![empty_list(test, context)], method, options)?;
            return Ok(match Matcher::compile(method, &[], options)? {
                matcher @ (Matcher::Found | Matcher::Bool) => Self::Fixed { matcher, _list: view },
                _ => Self::Listed(view),
            });
        }
        let lists = lists(test, context)?;
        Self::from_lists(lists, case_sensitive_files(test, context), method, options)
    }

    /// Compiles the patterns of `test` for samples of type `output`. Returns `None` if they are invalid.
    pub(super) fn for_type(test: &AclTest, output: Type, context: &Context<'_>) -> Option<Self> {
        Self::compile(test, match_method(test, output)?, match_options(test), context).ok()
    }
}

/// Returns the number of an ACL's files that precede its `-i`.
fn case_sensitive_files(test: &AclTest, context: &Context<'_>) -> usize {
    let sensitive_files = &context.config.modules.case_sensitive_files;
    test.files
        .iter()
        .take_while(|(file, _)| {
            sensitive_files.iter().any(|(place, name)| *place == test.expr.place && name == file)
        })
        .count()
}

impl Acl {
    /// Compiles an ACL. `place` is where it is evaluated, such as in `http-response` rules. On failure,
    /// records the errors in `context` and returns `None`.
    pub(super) fn compile(test: &AclTest, context: &mut Context<'_>, place: Place) -> Option<Self> {
        let (expr, text_maps) =
            context.with_text_maps(|context| Expr::compile_lenient(&test.expr, context, place));
        let expr = expr?;
        let Some(method) = match_method(test, expr.output()) else {
            context.error(
                &test.expr.place,
                format!(
                    "matching method must be specified first (using '-m') when using a sample fetch of this type ('{}').",
                    test.expr.fetch.name
                ),
            );
            return None;
        };
        let expr =
            if matches!(method, "bool" | "int") { expr.into_numeric(&test.expr, context) } else { expr };

        let options = match_options(test);
        let patterns = match Patterns::compile(test, method, options, context) {
            Ok(patterns) => patterns,
            Err(reason) => {
                // Compile the files' patterns one by one, to add the invalid pattern's file and line to the error.
                let check = |entry: &str| {
                    let pattern = if test.map { list::key_and_value(entry).0 } else { entry };
                    let pattern =
                        if list::is_scalar(method) { pattern.trim_end_matches([' ', '\t']) } else { pattern };
                    Matcher::compile(method, &[pattern], options).map(drop)
                };
                let located =
                    test.files.iter().find_map(|(path, _)| file::locate(path, &reason, context, check));
                context.error(&test.expr.place, located.unwrap_or(reason));
                return None;
            }
        };

        let has_few_patterns = test.files.is_empty() && (1..=MAX_SMALL_SET).contains(&test.patterns.len());
        Some(Self {
            expr,
            patterns,
            place: test.expr.place.clone(),
            reads: context.reads(&test.expr, place.is_response()),
            is_path: test.expr.fetch.name == "path"
                && test.expr.converters.is_empty()
                && context.proxy.is_some_and(|proxy| proxy.mode == model::Mode::Http),
            text_maps,
            capitals: OnceLock::new(),
            lookup_key: if has_few_patterns { LookupKey::of(test, method) } else { None },
            has_side_effects: lookup_key::has_side_effects(&test.expr),
            lines: OnceLock::new(),
        })
    }

    /// Returns whether any value of the sample matches a pattern.
    #[inline]
    pub(super) fn holds(&self, exchange: &Exchange) -> bool {
        self.evaluate(exchange, &mut |_| {})
    }

    /// Evaluates the ACL, and returns the result with the tested values, for a trace.
    pub(super) fn record(&self, name: &str, exchange: &Exchange) -> AclStep {
        let mut step = AclStep {
            name: name.into(),
            expression: self.expr.text().into(),
            values: Vec::new(),
            normal_form: None,
            missing: None,
            matched: false,
        };
        step.matched = self.evaluate(exchange, &mut |sample| step.add(sample));

        // If the fetch had no value, it may have left an explanation in the recorder.
        if let Some(recorder) = &exchange.recorder {
            let missing = recorder.lock().missing.take();
            if step.values.is_empty() {
                step.missing = missing;
            }
        }
        step
    }

    #[inline]
    pub(super) fn evaluate(&self, exchange: &Exchange, on_sample: &mut impl FnMut(&Sample<'_>)) -> bool {
        match &self.patterns {
            Patterns::Fixed { matcher, .. } => self.matches(matcher, exchange, on_sample),
            Patterns::Listed(view) => self.matches(&view.patterns(), exchange, on_sample),
            Patterns::MixedCase(case_sensitive, case_insensitive) => {
                self.matches_either(case_sensitive, case_insensitive, exchange, on_sample)
            }
        }
    }

    /// Returns the key that identifies this ACL's sample and match method, if it has one. ACLs with equal
    /// keys can share a single lookup in a long rule list.
    pub(super) fn lookup_key(&self) -> Option<&LookupKey> {
        self.lookup_key.as_ref()
    }

    pub(super) fn reads_response(&self) -> bool {
        self.expr.reads_response()
    }

    pub(super) fn expression(&self) -> &str {
        self.expr.text()
    }

    /// Returns whether the ACL has side effects, in which case its evaluation must not be skipped.
    pub(super) fn has_side_effects(&self) -> bool {
        self.has_side_effects
    }

    /// Returns the pattern lists of an ACL that has a lookup key.
    pub(super) fn lists(&self) -> &[Arc<Reference>] {
        match &self.patterns {
            Patterns::Fixed { .. } | Patterns::MixedCase(..) => &[],
            Patterns::Listed(view) => view.references(),
        }
    }

    /// Calls `visit` with each value of the ACL's sample expression. A repeated header, for example, has
    /// several values.
    pub(super) fn for_each_sample(&self, exchange: &Exchange, visit: &mut dyn FnMut(Sample<'_>)) {
        self.expr.any(exchange, &mut |sample| {
            visit(sample);
            false
        });
    }

    #[cold]
    fn matches_either(
        &self,
        case_sensitive: &AclView,
        case_insensitive: &AclView,
        exchange: &Exchange,
        on_sample: &mut impl FnMut(&Sample<'_>),
    ) -> bool {
        [case_sensitive, case_insensitive]
            .iter()
            .any(|view| self.matches(&view.patterns(), exchange, on_sample))
    }

    #[inline]
    fn matches(
        &self,
        matcher: &Matcher,
        exchange: &Exchange,
        on_sample: &mut impl FnMut(&Sample<'_>),
    ) -> bool {
        match matcher {
            Matcher::Found => self
                .expr
                .any(exchange, &mut |sample| {
                    on_sample(&sample);
                    true
                })
                .unwrap_or(false),
            Matcher::Bool => self
                .expr
                .any(exchange, &mut |sample| {
                    on_sample(&sample);
                    sample.to_int().is_some_and(|value| value != 0)
                })
                .unwrap_or(false),
            Matcher::Group(_) => {
                for group in self.expr.groups(exchange) {
                    let sample = Sample::str(group.as_bytes());
                    on_sample(&sample);
                    if matcher.matches(sample) == Ok(true) {
                        return true;
                    }
                }
                false
            }
            matcher => self
                .expr
                .any(exchange, &mut |sample| {
                    on_sample(&sample);
                    matcher.matches(sample).unwrap_or_else(|error| {
                        exchange.record_failure(Some(&self.place), error);
                        // This only ends the search, because the failure decides the request.
                        true
                    })
                })
                .unwrap_or(false),
        }
    }
}

/// Returns the list of an ACL without patterns, files or `-u`. As in HAProxy, it has an ID and can be edited.
fn empty_list(test: &AclTest, context: &Context<'_>) -> Arc<Reference> {
    if former::had_patterns(test, context) {
        // This list takes a position, so that later lists keep theirs.
        context.references.line(&test.expr.text, &test.expr.place, &[])
    } else {
        context.references.bare_line(&test.expr.text, &test.expr.place)
    }
}

/// Returns an ACL's pattern lists: one per file, and one for the inline patterns.
fn lists(test: &AclTest, context: &Context<'_>) -> Result<Vec<Arc<Reference>>, String> {
    let mut lists = Vec::with_capacity(test.files.len() + 1);
    for (name, patterns) in &test.files {
        let was_used = context.references.find(name).is_some_and(|list| list.has_former_use());
        let list = if test.map {
            // Load the file as a map, because a map converter may share the list and the parser has kept only the keys.
            // The parser has also reported the warning.
            file::map(name, &test.expr.place, context)?.0
        } else {
            let entries = || {
                // The parser has already read the patterns. The modification time is queried only for its side effect:
                // `world` records the file as one that the configuration depends on.
                if let Some(world) = context.read {
                    world.modified(crate::model::plan::list_path(name).as_path());
                }
                Ok(ListFile::patterns(patterns))
            };
            context.references.load_file(name, &test.expr.place, entries)?.0
        };
        if !was_used {
            former::record_file(&list, test, context);
        }
        lists.push(list);
    }

    // Create the inline list even if it is empty, because the runtime API may add to it.
    let inline = context.references.line(&test.expr.text, &test.expr.place, &test.patterns);
    if let Some(id) = test.id {
        context.references.fix_id(&inline, id)?;
    }
    former::record_inline(&inline, test, context);
    lists.push(inline);
    Ok(lists)
}

/// Returns the match method of `test`, whose expression yields samples of type `output`.
fn match_method(test: &AclTest, output: Type) -> Option<&'static str> {
    let method = test.matcher.or_else(|| default_matcher(output))?;
    // SSL versions are written as `3.1`, which the ordinary integer matcher cannot parse.
    let is_ssl_version =
        matches!(test.expr.fetch.name, "req.ssl_ver" | "req_ssl_ver") && test.expr.converters.is_empty();
    Some(if is_ssl_version && method == "int" { matcher::DOTTED } else { method })
}

fn match_options(test: &AclTest) -> matcher::Options {
    matcher::Options { ignore_case: test.ignore_case, resolve: !test.no_resolve }
}

/// Returns the match method that a sample type implies when `-m` is absent.
fn default_matcher(output: Type) -> Option<&'static str> {
    Some(match output {
        Type::Any => return None,
        Type::Bool => "bool",
        Type::Int => "int",
        Type::Ip => "ip",
        Type::Str => "str",
        Type::Bin => "bin",
        Type::Method => "method",
    })
}
