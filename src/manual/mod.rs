//! `--print`: man pages and shell completions, generated from the flag and keyword tables.
//!
//! The output is checked in under `packaging/manual` and `packaging/completions` (see
//! `tests/project/manual.rs`).

mod configuration;
mod program;
mod roff;
mod shells;

/// Name of a generated file and the function that renders it.
type File = (&'static str, fn() -> String);

/// All files that `--print` can generate.
const PAGES: [File; 5] = [
    ("lb.1", program::page),
    ("haproxy.cfg.5", configuration::page),
    ("lb.bash", shells::bash),
    ("_lb", shells::zsh),
    ("lb.fish", shells::fish),
];

/// One of the generated files, as an index into `PAGES`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Page(usize);

impl Page {
    /// Returns the generated file called `name`, if there is one.
    pub(crate) fn find(name: &str) -> Option<Self> {
        PAGES.iter().position(|(known, _)| *known == name).map(Self)
    }

    /// Renders the file's contents.
    pub(crate) fn text(self) -> String {
        PAGES.get(self.0).map(|(_, make)| make()).unwrap_or_default()
    }
}

/// Returns the comma-separated names of all generated files, for error messages.
pub(crate) fn names() -> String {
    PAGES.map(|(name, _)| name).join(", ")
}
