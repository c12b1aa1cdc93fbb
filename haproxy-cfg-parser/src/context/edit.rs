//! Edits that replace obsolete syntax in a configuration.

/// A change to one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Edit {
    /// Replaces a byte range of the line with the given text.
    Replace((u32, u32), String),
    /// Comments out a line that has no effect.
    Comment,
}

impl Edit {
    /// Returns the byte offset in the line at which the edit starts.
    pub(crate) fn start(&self) -> u32 {
        match self {
            Self::Replace((start, _), _) => *start,
            Self::Comment => 0,
        }
    }
}
