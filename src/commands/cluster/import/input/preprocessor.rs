//! Resolves the comments, conditions, parameters, repetitions and `include` lines of a `keepalived.conf` for one host.
//!
//! In keepalived's syntax, `@HOST LINE` applies a line to one host, `$NAME=VALUE` defines a parameter, and
//! `~SEQ(...) LINE` or `~LST(...) LINE` repeats a line for each value of a sequence or list.

use super::{glob, repetition};
use crate::commands::cluster::import::notes::Notes;
use haproxy_cfg_parser::model::Place;
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Maximum size of a file together with all that it includes, in bytes.
const MAX_INPUT_SIZE: usize = 16 << 20;
/// Maximum length of a line in bytes. keepalived's is 1,024.
const MAX_LINE_LENGTH: usize = 4096;
/// Maximum nesting of included files, repetitions and multi-line parameters.
const MAX_DEPTH: usize = 32;
/// Maximum number of lines, substitutions and included files together.
const MAX_STEPS: usize = 100_000;
/// The value of `${_INSTANCE}` on a machine whose name is unknown.
const UNKNOWN_HOST: &str = "NAME-OF-THIS-HOST";

/// A directive, or a single brace.
pub(super) struct Line {
    pub(super) place: Place,
    pub(super) text: String,
}

/// The value of `$NAME=...`.
#[derive(Clone)]
struct Parameter {
    first_line: String,
    /// The further lines of a multi-line parameter, which is replaced only at the end of a line.
    continuation: Option<Rc<Vec<String>>>,
}

impl From<String> for Parameter {
    fn from(first_line: String) -> Self {
        Self { first_line, continuation: None }
    }
}

pub(super) struct Preprocessor<'a> {
    host: Option<&'a str>,
    /// Collects the hosts that conditions name.
    hosts: &'a mut BTreeSet<String>,
    notes: &'a mut Notes,
    parameters: HashMap<String, Parameter>,
    /// The parameter whose definition continues on the next line.
    continued_parameter: Option<String>,
    /// The files that are being read, outermost first.
    open_files: Vec<PathBuf>,
    place: Place,
    steps: usize,
    input_size: usize,
    output: Vec<Line>,
}

/// Reads a file of bounded size, and removes byte order marks and carriage returns.
pub(super) fn read_file(path: &Path) -> io::Result<String> {
    let bytes = haproxy_cfg_parser::file::read_up_to(std::fs::File::open(path)?, MAX_INPUT_SIZE as u64)?;
    Ok(haproxy_cfg_parser::raw::list::decode(&bytes)?)
}

impl<'a> Preprocessor<'a> {
    pub(super) fn new(host: Option<&'a str>, hosts: &'a mut BTreeSet<String>, notes: &'a mut Notes) -> Self {
        Self {
            host,
            hosts,
            notes,
            parameters: HashMap::new(),
            continued_parameter: None,
            open_files: Vec::new(),
            place: Place::default(),
            steps: 0,
            input_size: 0,
            output: Vec::new(),
        }
    }

    /// Preprocesses `text`, the content of the file `path`. An error starts with the file and line.
    pub(super) fn run(mut self, path: &Path, text: &str) -> Result<Vec<Line>, String> {
        match self.process_file(path, text, 0) {
            Ok(()) => Ok(self.output),
            Err(problem) => Err(format!("{}: {problem}", self.place)),
        }
    }

    fn process_file(&mut self, path: &Path, text: &str, depth: usize) -> Result<(), String> {
        self.input_size += text.len();
        if self.input_size > MAX_INPUT_SIZE {
            return Err(format!("the included files exceed {} MiB", MAX_INPUT_SIZE >> 20));
        }

        let place_of_include =
            std::mem::replace(&mut self.place, Place { file: path.to_string_lossy().into(), line: 0 });
        self.open_files.push(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
        for raw in text.lines() {
            self.place.line += 1;
            let line = without_comment(raw);
            if line.is_empty() {
                self.continued_parameter = None;
            } else if let Some(name) = self.continued_parameter.take() {
                self.continue_definition(name, &line)?;
            } else {
                self.process_line(line, depth)?;
            }
        }

        self.open_files.pop();
        self.place = place_of_include;
        Ok(())
    }

    /// Interprets a line. After each substitution, the line may start with a condition or a directive again.
    fn process_line(&mut self, mut text: String, depth: usize) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(format!("files, repetitions or parameters are nested more than {MAX_DEPTH} deep"));
        }

        while !text.is_empty() {
            self.count_step(&text)?;
            if let Some(condition) = text.strip_prefix('@') {
                text = self.condition(condition).to_owned();
            } else if let Some((name, value)) = parse_definition(&text) {
                self.define(name, value);
                break;
            } else if text.starts_with("~SEQ") || text.starts_with("~LST") {
                return self.repeat(&text, depth + 1);
            } else if let Some((range, parameter)) = self.first_reference(&text) {
                text.replace_range(range, &parameter.first_line);
                text = without_comment(&text);
                if let Some(lines) = parameter.continuation {
                    self.process_line(text, depth + 1)?;
                    for line in lines.iter() {
                        self.process_line(line.clone(), depth + 1)?;
                    }
                    return Ok(());
                }
            } else if let Some((variant, pattern)) = include_directive(&text) {
                return self.include(variant, pattern, depth + 1);
            } else {
                let (first, rest) = text.split_at(first_item_length(&text)?);
                self.output.push(Line { place: self.place.clone(), text: first.trim_end().to_owned() });
                text = rest.trim_start().to_owned();
            }
        }
        Ok(())
    }

    fn count_step(&mut self, line: &str) -> Result<(), String> {
        self.steps += 1;
        if line.len() > MAX_LINE_LENGTH {
            Err(format!("the line is or grows longer than {MAX_LINE_LENGTH} bytes"))
        } else if self.steps > MAX_STEPS {
            Err(format!(
                "more than {MAX_STEPS} lines and substitutions; check for a parameter that contains itself"
            ))
        } else {
            Ok(())
        }
    }

    /// Evaluates `HOST REST` or `^HOST REST`. Returns the rest if the condition holds, or else an empty string.
    fn condition<'t>(&mut self, text: &'t str) -> &'t str {
        let Some((condition, rest)) = text.split_once([' ', '\t']) else { return "" };
        let host = condition.strip_prefix('^').unwrap_or(condition);
        // keepalived does not replace parameters in a condition, so such a name matches no host.
        if !host.is_empty() && !host.contains('$') {
            self.hosts.insert(host.to_owned());
        }

        let is_this_host = self.host == Some(host);
        let holds = if condition.starts_with('^') { !is_this_host } else { is_this_host };
        if holds { rest.trim_start() } else { "" }
    }

    fn define(&mut self, name: &str, value: &str) {
        let parameter = match value.strip_suffix('\\') {
            Some(first) => {
                self.continued_parameter = Some(name.to_owned());
                Parameter { first_line: first.trim().to_owned(), continuation: Some(Rc::default()) }
            }
            None => value.trim().to_owned().into(),
        };
        self.parameters.insert(name.to_owned(), parameter);
    }

    fn continue_definition(&mut self, name: String, line: &str) -> Result<(), String> {
        self.count_step(line)?;
        let text = line.strip_suffix('\\').unwrap_or(line).trim_end().to_owned();
        match self.parameters.get_mut(&name) {
            Some(Parameter { first_line, .. }) if first_line.is_empty() => *first_line = text,
            Some(Parameter { continuation: Some(lines), .. }) if !text.is_empty() => {
                Rc::make_mut(lines).push(text);
            }
            _ => {}
        }
        self.continued_parameter = line.ends_with('\\').then_some(name);
        Ok(())
    }

    /// Finds the first `$NAME` or `${NAME}` that has a value. Others are left for the shell.
    fn first_reference(&mut self, text: &str) -> Option<(Range<usize>, Parameter)> {
        for (at, _) in text.match_indices('$') {
            let Some(Reference { name, arguments, rest }) = parse_reference(&text[at + 1..]) else {
                continue;
            };
            let parameter = match self.parameters.get(name) {
                Some(defined) if arguments.is_empty() => Some(defined.clone()),
                _ => self.predefined(name, arguments).map(Parameter::from),
            };
            if let Some(parameter) = parameter
                && (parameter.continuation.is_none() || rest.is_empty())
            {
                return Some((at..text.len() - rest.len(), parameter));
            }
        }
        None
    }

    fn predefined(&mut self, name: &str, arguments: &str) -> Option<String> {
        Some(match (name, self.host) {
            ("_RANDOM", _) => {
                self.notes.add_todo("'${_RANDOM}' was replaced by its minimum; check the result");
                arguments.split_whitespace().next().unwrap_or("0").to_owned()
            }
            _ if !arguments.is_empty() => return None,
            ("_PWD", _) => self.directory().to_string_lossy().into_owned(),
            ("_INSTANCE", Some(host)) => host.to_owned(),
            ("_INSTANCE", None) => {
                self.notes.add_todo(format!("'${{_INSTANCE}}' differs by host; replace any {UNKNOWN_HOST}"));
                UNKNOWN_HOST.to_owned()
            }
            ("_HASH", _) => "#".to_owned(),
            ("_BANG", _) => "!".to_owned(),
            _ => return None,
        })
    }

    /// Returns the directory of the current file, where relative paths start.
    fn directory(&self) -> &Path {
        self.open_files.last().and_then(|path| path.parent()).unwrap_or(Path::new("."))
    }

    fn repeat(&mut self, text: &str, depth: usize) -> Result<(), String> {
        let invalid = || format!("'{text}' is not a valid repetition");
        let (head, body) = text.split_once(')').ok_or_else(invalid)?;
        let (keyword, arguments) = head.split_once('(').ok_or_else(invalid)?;
        let repetition = match (keyword.trim_end(), arguments.split_once(',')) {
            ("~LST", _) => repetition::list(arguments),
            (keyword @ ("~SEQ" | "~SEQx"), Some((name, numbers))) => {
                let mut numbers = numbers.to_owned();
                while let Some((range, parameter)) = self.first_reference(&numbers) {
                    self.count_step(&numbers)?;
                    numbers.replace_range(range, &parameter.first_line);
                }
                repetition::sequence(name, &numbers, keyword == "~SEQx")
            }
            _ => None,
        };

        let repetition::Repetition { names, rounds } = repetition.ok_or_else(invalid)?;
        for values in rounds {
            self.count_step(body)?;
            self.parameters.extend(names.iter().cloned().zip(values.into_iter().map(Parameter::from)));
            self.process_line(body.trim_start().to_owned(), depth)?;
        }
        Ok(())
    }

    /// Reads the files that match `pattern`. `variant` is the letter after `include`, which selects the problems
    /// that are errors. keepalived skips the other problems silently; they are reported, because the files may
    /// exist on the real machine.
    fn include(&mut self, variant: &str, pattern: &str, depth: usize) -> Result<(), String> {
        let alternatives = glob::alternatives(pattern)?;
        let mut paths = Vec::new();
        let mut missing: Vec<&String> = Vec::new();
        for alternative in &alternatives {
            let found = glob::find(self.directory(), alternative)?;
            if found.is_empty() {
                missing.push(alternative);
            }
            for path in found {
                self.count_step("")?;
                paths.push(path);
            }
        }

        // A pattern without a match is an error for `includew` (wildcards), `includeb` (braces), `includem` (missing
        // file) and `includea` (all checks).
        for alternative in missing {
            let is_error = if glob::has_wildcards(alternative) {
                paths.is_empty() && matches!(variant, "w" | "a")
            } else if alternatives.len() > 1 {
                matches!(variant, "b" | "a")
            } else {
                matches!(variant, "m" | "w" | "a")
            };
            self.fail_or_note(
                format!("'include{variant} {pattern}': no file matches '{alternative}'"),
                is_error,
            )?;
        }

        for path in paths {
            let identity = path.canonicalize().ok();
            if identity.is_some() && self.open_files.iter().any(|open| open.canonicalize().ok() == identity) {
                return Err(format!("'{}' includes itself", path.display()));
            }
            let text = if path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 == 0) {
                read_file(&path).map_err(|error| format!("cannot read '{}': {error}", path.display()))?
            } else {
                let problem =
                    format!("keepalived skips '{}', which is executable or not a file", path.display());
                self.fail_or_note(problem, !variant.is_empty())?;
                continue;
            };
            self.process_file(&path, &text, depth)?;
        }
        Ok(())
    }

    fn fail_or_note(&mut self, problem: String, is_error: bool) -> Result<(), String> {
        if is_error {
            return Err(problem);
        }
        self.notes.add_todo(format!("{problem}; check that nothing is missing"));
        Ok(())
    }
}

/// Removes a comment and surrounding white space. Only double quotes and a backslash protect `#` and `!`. A
/// final backslash continues a definition even after a comment.
fn without_comment(line: &str) -> String {
    let mut text = String::new();
    let mut is_quoted = false;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(mark @ ('#' | '!')) if !is_quoted => text.push(mark),
                Some(next) => text.extend(['\\', next]),
                None => text.push('\\'),
            },
            '#' | '!' if !is_quoted => {
                if line.ends_with('\\') {
                    text.push('\\');
                }
                break;
            }
            _ => {
                if c == '"' {
                    is_quoted = !is_quoted;
                }
                text.push(c);
            }
        }
    }
    text.trim().to_owned()
}

/// Splits `text` after the parameter name with which it starts.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_').then(|| text.split_at(end))
}

/// Parses `$NAME=VALUE`.
fn parse_definition(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = split_name(line.strip_prefix('$')?)?;
    Some((name, rest.strip_prefix('=')?))
}

/// A use of a parameter.
struct Reference<'a> {
    name: &'a str,
    /// The numbers that follow the name in braces.
    arguments: &'a str,
    /// The remainder of the line.
    rest: &'a str,
}

/// Parses the text after a `$`.
fn parse_reference(text: &str) -> Option<Reference<'_>> {
    let Some(inner) = text.strip_prefix('{') else {
        let (name, rest) = split_name(text)?;
        let is_delimited = rest.is_empty() || rest.starts_with([' ', '\t', ',', ')']);
        return is_delimited.then_some(Reference { name, arguments: "", rest });
    };
    let (name, rest) = split_name(inner)?;
    let (arguments, rest) = rest.split_once('}')?;
    let are_numbers = arguments.chars().all(|c| c == ' ' || c.is_ascii_digit());
    are_numbers.then_some(Reference { name, arguments, rest })
}

/// Parses `include PATTERN` and its variants. Returns the variant's letter and the pattern.
fn include_directive(line: &str) -> Option<(&str, &str)> {
    let (variant, pattern) = line.strip_prefix("include")?.split_once([' ', '\t'])?;
    matches!(variant, "" | "r" | "m" | "w" | "b" | "a").then(|| (variant, pattern.trim_start()))
}

/// Returns the length of the brace or the directive with which `line` starts.
fn first_item_length(line: &str) -> Result<usize, String> {
    let mut is_quoted = false;
    let mut chars = line.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => {
                chars.next();
            }
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '$' if line[at..].starts_with("${") => {
                let name = line[at..].split_inclusive('}').next().unwrap_or_default();
                return Err(format!("the parameter '{name}' has no value here; fill in the template"));
            }
            '{' | '}' => return Ok(at.max(1)),
            _ => {}
        }
    }
    Ok(line.len())
}
