//! The parser's copy of the environment, which `setenv` and related directives modify for
//! subsequent lines.

use std::collections::BTreeMap;

/// Names and values of environment variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub(crate) fn new(values: Vec<(String, String)>) -> Self {
        Self(values.into_iter().collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns an upper bound on the bytes that expanding the variables in `line` adds.
    pub(crate) fn expansion(&self, line: &str) -> usize {
        let length = |rest: &str| {
            let name =
                rest.trim_start_matches('{').split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next();
            name.and_then(|name| self.get(name)).map_or(0, str::len)
        };
        line.split('$').skip(1).map(length).sum()
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.into(), value.into());
    }

    /// Sets the variable unless it is already set (`presetenv`).
    pub(crate) fn preset(&mut self, name: &str, value: &str) {
        self.0.entry(name.into()).or_insert_with(|| value.into());
    }

    pub(crate) fn unset(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Removes all variables except those in `names` (`resetenv`).
    pub(crate) fn keep(&mut self, names: &[&str]) {
        self.0.retain(|name, _| names.contains(&name.as_str()));
    }

    pub(crate) fn into_pairs(self) -> Vec<(String, String)> {
        self.0.into_iter().collect()
    }
}
