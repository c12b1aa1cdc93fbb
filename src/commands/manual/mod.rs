//! `--print`: man pages and shell completions, generated from the flag and keyword tables.
//!
//! The output is checked in under `packaging/shipped/manual` and `packaging/shipped/completions` (see
//! `tests/suites/project/manual.rs`).

mod configuration;
mod program;
mod roff;
mod shells;
#[cfg(test)]
mod tests;

use crate::cli::Page;

/// Renders the contents of a generated file.
pub(super) fn text(page: Page) -> String {
    match page {
        Page::Program => program::page(),
        Page::Configuration => configuration::page(),
        Page::Bash => shells::bash(),
        Page::Zsh => shells::zsh(),
        Page::Fish => shells::fish(),
    }
}
