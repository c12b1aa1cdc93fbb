//! The parser's copy of the environment, which `setenv` and related directives modify for
//! subsequent lines.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The variables that describe the line in which they are used (manual 2.3).
pub(crate) const PSEUDO_VARIABLES: [&str; 3] = [".FILE", ".LINE", ".SECTION"];

/// The file, the line number and the variable's name of each read.
type Reads = BTreeSet<(Arc<str>, u32, String)>;

/// Names and values of environment variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment {
    variables: BTreeMap<String, String>,
    /// The value of `.FILE`.
    file: Arc<str>,
    /// The value of `.LINE`.
    line: u32,
    /// The value of `.SECTION`, which is unset before a file's first section.
    pub(crate) section: Option<String>,
    /// The reads of variables so far, or `None` if they are not recorded.
    pub(crate) reads: Option<RefCell<Reads>>,
}

impl Environment {
    pub(crate) fn new(values: Vec<(String, String)>) -> Self {
        Self { variables: values.into_iter().collect(), ..Self::default() }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    pub(crate) fn record_read(&self, file: &Arc<str>, line: u32, name: &str) {
        if let Some(reads) = &self.reads {
            reads.borrow_mut().insert((Arc::clone(file), line, name.to_owned()));
        }
    }

    /// Returns the value of a variable or of one of the [`PSEUDO_VARIABLES`], and records that the current line reads
    /// it. Pseudo-variables exist only in quoted words.
    pub(crate) fn expand(&self, name: &str) -> Option<Cow<'_, str>> {
        self.record_read(&self.file, self.line, name);
        self.value(name)
    }

    fn value(&self, name: &str) -> Option<Cow<'_, str>> {
        match name {
            ".FILE" => Some(Cow::Borrowed(&*self.file)),
            ".LINE" => Some(Cow::Owned(self.line.to_string())),
            ".SECTION" => self.section.as_deref().map(Cow::Borrowed),
            _ => self.get(name).map(Cow::Borrowed),
        }
    }

    /// Sets `.FILE` and `.LINE`.
    pub(crate) fn enter_line(&mut self, file: &Arc<str>, line: u32) {
        self.file = Arc::clone(file);
        self.line = line;
    }

    /// Sets `.SECTION` for the lines after the header `kind name`. A section without a name goes by its kind.
    pub(crate) fn enter_section(&mut self, kind: &str, name: &str) {
        self.section = Some(if name.is_empty() { kind } else { name }.to_owned());
    }

    /// Returns an upper bound on the bytes that expanding the variables in `line` adds.
    pub(crate) fn expansion(&self, line: &str) -> usize {
        let length = |rest: &str| {
            let (name, _) = split_name(rest.trim_start_matches('{'));
            self.value(name).map_or(0, |value| value.len())
        };
        line.split('$').skip(1).map(length).sum()
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.variables.insert(name.into(), value.into());
    }

    /// Sets the variable unless it is already set (`presetenv`).
    pub(crate) fn preset(&mut self, name: &str, value: &str) {
        self.variables.entry(name.into()).or_insert_with(|| value.into());
    }

    pub(crate) fn unset(&mut self, name: &str) {
        self.variables.remove(name);
    }

    /// Removes all variables except those in `names` (`resetenv`).
    pub(crate) fn keep(&mut self, names: &[&str]) {
        self.variables.retain(|name, _| names.contains(&name.as_str()));
    }

    pub(crate) fn into_pairs(self) -> Vec<(String, String)> {
        self.variables.into_iter().collect()
    }
}

/// Splits `text` after the variable name at its start. A dot is allowed only as the first character.
pub(crate) fn split_name(text: &str) -> (&str, &str) {
    let undotted = text.strip_prefix('.').unwrap_or(text);
    let after = undotted.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    text.split_at(text.len() - after.len())
}
