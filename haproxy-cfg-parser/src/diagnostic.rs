//! Errors, warnings and notices about a configuration.

use crate::source::Place;

/// Severity of a [`Diagnostic`], in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// `[DIAG]`: shown with `-dD` only.
    Diag,
    /// `[NOTICE]`: informational only.
    Notice,
    /// `[WARNING]`: the configuration is accepted, unless `-dW` makes warnings fatal.
    Warning,
    /// `[ALERT]`: the configuration is rejected.
    Alert,
}

/// Prefix of diagnostics reported while the files are parsed. Diagnostics from the later
/// whole-configuration checks have no prefix.
pub(crate) const PARSING_PREFIX: &str = "config : ";

/// Suffix of the warnings that `zero-warning` tolerates, because HAProxy or an earlier lb accepts the file silently.
/// The mark is in the text, because [`Diagnostic`] is a released struct that cannot gain a field.
#[doc(hidden)]
pub const ADVISORY: &str = " (advisory)";

/// An error, warning or notice about a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Severity, which determines whether the configuration is rejected.
    pub severity: Severity,
    /// File and line that the diagnostic refers to, if any.
    pub place: Option<Place>,
    /// Byte range of the offending word within the line, if the diagnostic concerns a single word.
    pub span: Option<(u32, u32)>,
    /// Complete message in HAProxy's wording, including any prefixes such as `config : ` and
    /// `parsing [file:line] : `.
    pub message: String,
    /// Suggested fix. Shown only in the rustc-style output of [`crate::render_caret`], not in HAProxy's
    /// format.
    pub help: Option<String>,
}
