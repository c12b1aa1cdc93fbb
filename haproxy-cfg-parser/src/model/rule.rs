//! Rules, each consisting of an action, its arguments and an optional condition.

use super::{Condition, Expr, LogFormat, Place, VarName};

/// A line of `http-request`, `http-response`, `http-after-response`, `tcp-request ...` or `tcp-response ...`.
#[derive(Clone, Debug)]
pub struct Rule {
    /// Action to perform.
    pub action: Action,
    /// Condition under which the rule applies; `None` means always.
    pub condition: Option<Condition>,
    /// Location of the rule.
    pub place: Place,
}

/// The action of a rule, with its parsed arguments.
#[derive(Clone, Debug)]
pub struct Action {
    /// Canonical name without arguments, e.g. `set-header`, `set-var` or `deny`.
    pub name: &'static str,
    /// Arguments, in the order defined by the action's parser.
    pub args: Vec<ActionArg>,
}

/// An argument of an action.
#[derive(Clone, Debug)]
pub enum ActionArg {
    /// A literal string, such as a header name, realm or ID.
    Str(String),
    /// An integer.
    Int(i64),
    /// A time in milliseconds.
    Time(u64),
    /// A log-format string.
    Format(LogFormat),
    /// A sample expression.
    Expr(Expr),
    /// A regular expression.
    Regex(String),
    /// A variable name.
    Var(VarName),
    /// A named argument with an optional value, e.g. `code 302` or `drop-query`.
    Keyed(&'static str, Option<Box<ActionArg>>),
    /// Path and content of a file that the parser has read.
    File(String, Vec<u8>),
    /// A `hdr NAME FORMAT` argument of `return` or `deny`.
    Header(String, LogFormat),
}

impl ActionArg {
    /// Returns this argument's value if its name is `key`. For `code 302`, `keyed("code")` returns the 302.
    pub fn keyed(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Keyed(name, Some(value)) if *name == key => Some(value),
            _ => None,
        }
    }
}

/// A `use_backend` line.
#[derive(Clone, Debug)]
pub struct UseBackend {
    /// Name of the backend. It is a log format, so it can depend on the request.
    pub target: LogFormat,
    /// Condition under which the rule applies; `None` means always.
    pub condition: Option<Condition>,
    /// Location of the rule.
    pub place: Place,
}

/// A `use-server` line.
#[derive(Clone, Debug)]
pub struct UseServer {
    /// Name of the server. It is a log format, so it can depend on the request.
    pub target: LogFormat,
    /// Condition under which the rule applies; `None` means always.
    pub condition: Option<Condition>,
    /// Location of the rule.
    pub place: Place,
}
