//! The tree of directives in a `keepalived.conf`.

/// A keepalived directive and its nested block.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Entry {
    pub(super) words: Vec<String>,
    pub(super) block: Vec<Entry>,
}

impl Entry {
    pub(super) fn name(&self) -> &str {
        self.word(0)
    }

    pub(super) fn value(&self) -> &str {
        self.word(1)
    }

    /// Returns the word at `index`, or an empty string.
    fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    /// Returns the nested directives called `name`.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.block.iter().filter(move |entry| entry.name() == name)
    }

    /// Returns the lines of the nested blocks called `name`.
    pub(super) fn items<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.all(name).flat_map(|list| &list.block)
    }

    /// Returns the argument of the last nested directive called `name`.
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.block.iter().rfind(|entry| entry.name() == name).map(Self::value)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.setting(name).is_some()
    }

    /// Returns the first nested directive `KIND NAME`. keepalived ignores later definitions.
    pub(super) fn definition(&self, kind: &str, name: &str) -> Option<&Self> {
        self.block.iter().find(|entry| entry.name() == kind && entry.value() == name)
    }

    /// Returns the directive's line for a comment, without any password.
    pub(super) fn text(&self) -> String {
        let secret = self.words.iter().position(|word| word == "auth_pass");
        self.words[..secret.map_or(self.words.len(), |at| at + 1)].join(" ")
    }
}
