//! Warns about misordered rules, such as an `http-request` rule that is written after `use_backend` but
//! runs before it.

use crate::context::{Args, Cx};
use crate::section::draft::Draft;

/// Kinds of rules, in evaluation order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RuleKind {
    TcpConnection,
    TcpSession,
    TcpContent,
    Monitor,
    HttpRequest,
    Redirect,
    UseBackend,
    UseServer,
}

const ALL: [(RuleKind, &str); 8] = [
    (RuleKind::TcpConnection, "tcp-request connection"),
    (RuleKind::TcpSession, "tcp-request session"),
    (RuleKind::TcpContent, "tcp-request content"),
    (RuleKind::Monitor, "monitor fail"),
    (RuleKind::HttpRequest, "http-request"),
    (RuleKind::Redirect, "redirect"),
    (RuleKind::UseBackend, "use_backend"),
    (RuleKind::UseServer, "use-server"),
];

/// Bit set of the rule kinds seen so far in a section.
#[derive(Clone, Debug, Default)]
pub(crate) struct Order(u8);

/// Records that the section has a rule of this `kind`. Warns if the rule will run before one that is
/// written above it.
pub(crate) fn record(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>, kind: RuleKind) {
    let seen = draft.order.0;
    let bit = |kind: RuleKind| 1_u8 << kind as u8;
    let later = ALL.iter().find(|(other, _)| *other > kind && seen & bit(*other) != 0);
    let name = ALL.iter().find(|(other, _)| *other == kind).map_or("", |row| row.1);
    if let Some((_, later)) = later {
        let article = if later.starts_with("http") { "an" } else { "a" };
        cx.warn(
            args,
            0,
            format!("a '{name}' rule placed after {article} '{later}' rule will still be processed before."),
        );
    }
    draft.order.0 |= bit(kind);
}
