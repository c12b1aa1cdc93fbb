//! The parser's main loop, which dispatches each line to the preprocessor or the current section.

mod added_server;

pub use added_server::{AddedServer, parse_added_server};

use crate::context::{Args, Cx, Edit, characters};
use crate::directive::Blocks;
use crate::lex::{self, Document, LexError, MAX_WORDS, RawLine, Word, Words};
use crate::model::{Condition, Place, Proxy, Statement};
use crate::section::Sections;
use crate::section::preprocessor::preprocessor_directive;
use crate::{Config, Diagnostic, Severity, Source, World, raw};
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

/// Maximum size of one configuration file, in bytes. The same limit applies to the total text that
/// environment variables expand to.
const MAX_FILE_SIZE: usize = 64 << 20;
/// Limit on the text that environment variables add to one line.
const MAX_LINE_EXPANSION: usize = 1 << 20;

/// Parses `sources`, in order, into one configuration and its diagnostics.
///
/// The configuration is only usable if no diagnostic is a [`Severity::Alert`]. Parsing continues
/// after an error, so that a single run reports all errors.
pub fn parse(sources: &[Source], world: &dyn World) -> (Config, Vec<Diagnostic>) {
    run(sources, world).finish()
}

/// An ACL condition that belongs to no configuration.
#[derive(Debug)]
pub struct ParsedCondition {
    /// The terms of the condition.
    pub condition: Condition,
    /// The stand-in section in which the condition was parsed.
    pub proxy: Proxy,
}

/// Parses `words` as the condition of an `http-request` rule in a stand-in file and section, both called `name`.
/// The caller must check the references to other sections, such as stick tables.
///
/// # Errors
/// Returns the reason why the condition is invalid.
pub fn parse_condition(name: &str, words: &[String], world: &dyn World) -> Result<ParsedCondition, String> {
    let line = lex::line(words.iter().map(String::as_str));
    let text = format!("listen {name}\n mode http\n http-request allow if {line}\n");
    let cx = run(&[Source::new(name, text)], world);
    if let Some(reason) = &cx.condition_error {
        return Err(format!("{reason}."));
    }

    let (config, diagnostics) = cx.finish();
    if let Some(proxy) = config.proxies.first()
        && let Some(rule) = proxy.http_request.first()
        && let Some(condition) = &rule.condition
    {
        return Ok(ParsedCondition { condition: condition.clone(), proxy: proxy.clone() });
    }

    // The line as a whole is invalid, for example because it has too many words.
    let alert = diagnostics.into_iter().find(|diagnostic| diagnostic.severity == Severity::Alert);
    Err(alert.map(|alert| alert.message).unwrap_or_default())
}

/// Parses `sources` and returns the diagnostics and the edits that replace obsolete syntax.
pub(crate) fn parse_with_edits(
    sources: &[Source],
    world: &dyn World,
) -> (Vec<Diagnostic>, Vec<(Place, Edit)>) {
    let mut cx = run(sources, world);
    let edits = std::mem::take(&mut cx.edits);
    (cx.finish().1, edits)
}

/// Parses `sources` and returns each line with its variables expanded and its quoting normalised. Lines that
/// cannot be split into words are omitted.
pub fn statements(sources: &[Source], world: &dyn World) -> Vec<Statement> {
    parse_with_statements(sources, world).2
}

/// Returns the results of [`parse`] and [`statements`] from a single pass.
pub fn parse_with_statements(
    sources: &[Source],
    world: &dyn World,
) -> (Config, Vec<Diagnostic>, Vec<Statement>) {
    let mut cx = Cx::new(sources, world);
    cx.statements = Some(Vec::new());
    parse_sources(&mut cx, sources);
    let statements = cx.statements.take().unwrap_or_default();
    let (config, diagnostics) = cx.finish();
    (config, diagnostics, statements)
}

/// A use of an environment variable's value: `$NAME` in a word or an address, or the fetch `env`.
#[derive(Debug)]
pub struct VariableRead {
    /// The variable's name.
    pub name: String,
    /// The line that reads the variable. For an `lf-file`, that is the line that names the file.
    pub place: Place,
    /// The words of that line. `None` in a filter's own configuration file, or if the line has no valid words.
    pub statement: Option<Statement>,
}

/// Parses `sources` and lists the variables that they read, also through the files that they name.
pub fn variable_reads(sources: &[Source], world: &dyn World) -> Vec<VariableRead> {
    let mut cx = Cx::new(sources, world);
    cx.statements = Some(Vec::new());
    cx.env.reads = Some(RefCell::default());
    parse_sources(&mut cx, sources);

    let statements = cx.statements.take().unwrap_or_default();
    let by_place: HashMap<&Place, &Statement> = statements.iter().map(|line| (&line.place, line)).collect();
    let mut reads = Vec::new();
    for (file, line, name) in cx.env.reads.take().unwrap_or_default().into_inner() {
        let place = Place { file, line };
        let statement = by_place.get(&place).copied().cloned();
        reads.push(VariableRead { name, place, statement });
    }
    reads
}

fn run<'w>(sources: &[Source], world: &'w dyn World) -> Cx<'w> {
    let mut cx = Cx::new(sources, world);
    parse_sources(&mut cx, sources);
    cx
}

fn parse_sources(cx: &mut Cx<'_>, sources: &[Source]) {
    // A `Proxy` is large, so growing the vector step by step would take a fifth of the time for a large file.
    let proxy_count = estimate_proxy_count(sources);
    cx.config.proxies.reserve(proxy_count);
    cx.proxies.reserve(proxy_count);
    let mut sections = Sections::default();
    for source in sources {
        let errors_before = cx.errors();
        parse_file(cx, &mut sections, source);
        sections.end_of_file(cx);
        cx.end_of_source(source, errors_before);
    }
    sections.finish(cx);
    crate::check::check(cx);
}

/// Counts the lines that look like the start of a proxy.
fn estimate_proxy_count(sources: &[Source]) -> usize {
    const MAX_ESTIMATE: usize = 50_000;
    let lines = sources.iter().flat_map(|source| source.bytes.split(|byte| *byte == b'\n'));
    let headers = lines.map(<[u8]>::trim_ascii_start).filter(|line| {
        line.starts_with(b"backend") || line.starts_with(b"frontend") || line.starts_with(b"listen")
    });
    headers.take(MAX_ESTIMATE).count()
}

fn parse_file(cx: &mut Cx<'_>, sections: &mut Sections, source: &Source) {
    cx.place = Place { file: Arc::clone(&source.name), line: 1 };
    cx.env.section = None;
    cx.apply_default_path();
    if source.bytes.len() > MAX_FILE_SIZE {
        let here = cx.location_prefix();
        let limit = MAX_FILE_SIZE >> 20;
        cx.alert(format!(
            "{here}: the file is larger than {limit} MiB; move long lists to map or ACL files."
        ));
        return;
    }

    let Some(content) = characters::checked_text(cx, &source.name, &source.bytes) else { return };
    let document = Document::new(content);
    let mut blocks = Blocks::default();
    for (index, line) in document.lines.iter().enumerate() {
        cx.place = Place { file: Arc::clone(&source.name), line: index as u32 + 1 };
        let text = line.text();
        if let Some(words) = split_line(cx, *line, &text) {
            dispatch_line(cx, sections, &mut blocks, &text, &words);
        }
    }

    if blocks.is_open() {
        let here = cx.location_prefix();
        cx.alert(format!("{here}: non-terminated '.if' block."));
    }
}

/// Splits `text`, the decoded form of `line`, into words. Returns `None` after reporting an error.
fn split_line<'a>(cx: &mut Cx<'_>, line: RawLine<'_>, text: &'a str) -> Option<Vec<Word<'a>>> {
    cx.env.enter_line(&cx.place.file, cx.place.line);
    let expansion = cx.env.expansion(text);
    if expansion > MAX_LINE_EXPANSION || cx.expanded_bytes + expansion > MAX_FILE_SIZE {
        cx.alert(format!(
            "{}: environment variables expand to more than {} MiB in this line or {} MiB in total.",
            cx.location_prefix(),
            MAX_LINE_EXPANSION >> 20,
            MAX_FILE_SIZE >> 20
        ));
        return None;
    }
    cx.expanded_bytes += expansion;

    characters::check_carriage_returns(cx, text);
    let Words { mut words, empty } = match lex::words(text, &cx.env) {
        Ok(words) => words,
        Err(error) => {
            lexing_error(cx, text, error);
            return None;
        }
    };
    if let Some(at) = empty {
        warn_empty_argument(cx, text, words.len(), at);
    }
    characters::check_words(cx, text, &words);

    // Spans refer to the bytes in the file, and escaping invalid UTF-8 has made the text longer.
    if text.len() != line.body.len() {
        let original = |at: u32| original_offset(text, at as usize) as u32;
        for word in &mut words {
            let (start, end) = word.span;
            word.span = (original(start), original(end));
        }
    }

    if line.ending.is_empty() {
        let here = cx.location_prefix();
        let end = line.body.len() + 1;
        cx.alert(format!(
            "{here}: Missing LF on last line, file might have been truncated at position {end}."
        ));
    }
    if words.len() > MAX_WORDS {
        report_too_many_words(cx, &words);
        return None;
    }
    Some(words)
}

/// Passes a line to the preprocessor or to the current section, and adds it to the digests.
fn dispatch_line(
    cx: &mut Cx<'_>,
    sections: &mut Sections,
    blocks: &mut Blocks,
    text: &str,
    words: &[Word<'_>],
) {
    let args = Args::new(words);
    let keyword = args.get(0);
    let is_directive = keyword.starts_with('.');
    let is_header = starts_section(keyword);
    if let Some(statements) = &mut cx.statements {
        statements.push(Statement {
            place: cx.place.clone(),
            words: args.owned(0),
            is_active: blocks.active() && !is_directive,
            is_header,
        });
    }
    if words.is_empty() {
        return;
    }

    cx.digests.get_mut().add_text(text, is_header || is_directive);
    if is_directive {
        preprocessor_directive(cx, blocks, words);
        return;
    }
    if !blocks.active() {
        return;
    }

    let digests = cx.digests.get_mut();
    if is_header {
        digests.begin(keyword, args.get(1));
        cx.env.enter_section(keyword, args.get(1));
    }
    digests.add_line(words.iter().map(|word| &*word.text));
    sections.line(cx, &args);
}

fn report_too_many_words(cx: &mut Cx<'_>, words: &[Word<'_>]) {
    let Some(last) = words.get(MAX_WORDS - 1) else { return };
    let (start, end) = last.span;
    let indent = words.first().map_or(0, |word| word.span.0);
    let message = format!(
        "{}: too many words, truncating after word {MAX_WORDS}, position {}: <{}>.",
        cx.location_prefix(),
        start - indent + 1,
        last.text
    );
    cx.alert_span(start..end, message);
}

/// Warns that an empty argument ends the line and that the remaining words are ignored.
fn warn_empty_argument(cx: &mut Cx<'_>, text: &str, number: usize, at: usize) {
    let here = cx.location_prefix();
    let (shown, column) = excerpt(text, at);
    let at = original_offset(text, at);
    let caret = " ".repeat(column);
    let message = format!(
        "{here}: argument number {number} at position {} is empty and marks the end of the argument list; all subsequent \
         arguments will be ignored:\n  {shown}\n  {caret}^",
        at + 1
    );
    cx.report(Severity::Warning, Some((at as u32, at as u32 + 1)), message);
}

fn lexing_error(cx: &mut Cx<'_>, text: &str, error: LexError) {
    let here = cx.location_prefix();
    let (shown, column) = excerpt(text, error.position());
    let at = original_offset(text, error.position());
    cx.alert_span(
        at as u32..at as u32 + 1,
        format!("{here}: {error} at position {}:\n  {shown}\n  {}^", at + 1, " ".repeat(column)),
    );
}

/// Converts an offset in `text` to an offset in the line's original bytes. The two differ if the line has
/// invalid UTF-8, because `text` stores each invalid byte as a four-byte escape character.
fn original_offset(text: &str, at: usize) -> usize {
    raw::bytes(text.get(..at).unwrap_or(text)).len()
}

/// Returns up to 80 characters of the line around offset `at`, without indentation. Also returns the column
/// of `at` within that excerpt.
fn excerpt(text: &str, at: usize) -> (String, usize) {
    const WIDTH: usize = 80;
    const ELLIPSIS: &str = "...";
    const BODY_WIDTH: usize = WIDTH - 2 * ELLIPSIS.len();

    let stripped = text.trim_start();
    let column = text.get(..at).map_or(0, |before| before.chars().count());
    let column = column.saturating_sub(text.chars().count() - stripped.chars().count());
    let length = stripped.chars().count();
    if length <= WIDTH {
        return (stripped.trim_end().into(), column);
    }

    let start = column.saturating_sub(WIDTH / 2);
    let lead = if start > 0 { ELLIPSIS } else { "" };
    let skip = start + lead.len();
    let body: String = stripped.chars().skip(skip).take(BODY_WIDTH).collect();
    let tail = if skip + BODY_WIDTH < length { ELLIPSIS } else { "" };
    (format!("{lead}{body}{tail}"), column - skip + lead.len())
}

fn starts_section(keyword: &str) -> bool {
    const MAIN_SECTIONS: &[&str] = &[
        "global",
        "defaults",
        "frontend",
        "backend",
        "listen",
        "userlist",
        "http-errors",
        "http-hardening",
        "mailers",
        "resolvers",
        "cluster",
        "healthcheck",
        "udp-lb",
    ];
    MAIN_SECTIONS.contains(&keyword) || crate::section::keywords::other::section(keyword).is_some()
}
