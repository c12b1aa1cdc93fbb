//! A line of the configuration as words.

use super::Place;

/// A line after tokenising and the expansion of variables.
#[derive(Clone, Debug)]
pub struct Statement {
    /// Position of the line.
    pub place: Place,
    /// The keyword and its arguments.
    pub words: Vec<String>,
    /// False for a directive such as `.if`, and for the lines that it excludes.
    pub is_active: bool,
    /// Whether the line starts a section.
    pub is_header: bool,
}
