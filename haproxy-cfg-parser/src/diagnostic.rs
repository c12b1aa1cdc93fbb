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

/// Suffix that shows the reader that a warning is [`DiagnosticKind::Advisory`].
const ADVISORY: &str = " (advisory)";

/// An error, warning or notice about a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The property on which a caller branches.
    pub kind: DiagnosticKind,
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

/// The property of a [`Diagnostic`] on which a caller branches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiagnosticKind {
    /// A warning that `zero-warning` tolerates, because HAProxy or an earlier lb accepts the file silently.
    Advisory,
    /// An unknown word, for which the message suggests the same replacement as the help text.
    Misspelling,
    /// A notice about a keyword that has no effect in lb.
    IgnoredKeyword,
    /// A notice that `lb -c` lists under the heading `subject`, as a difference from HAProxy.
    Difference {
        /// The heading.
        subject: &'static str,
    },
    /// Any other diagnostic.
    Other,
}

impl Diagnostic {
    /// Creates a diagnostic of the kind [`DiagnosticKind::Other`], without a span or help text.
    pub fn new(severity: Severity, place: Option<Place>, message: String) -> Self {
        Self { kind: DiagnosticKind::Other, severity, place, span: None, message, help: None }
    }

    /// Creates a warning that `zero-warning` tolerates, and marks its message accordingly.
    pub fn advisory(place: Option<Place>, message: &str) -> Self {
        let warning = Self::new(Severity::Warning, place, format!("{message}{ADVISORY}"));
        Self { kind: DiagnosticKind::Advisory, ..warning }
    }
}
