//! The `no` and `default` keyword prefixes.

use crate::context::{Args, Cx};

/// The optional word `no` or `default` in front of a keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Modifier {
    /// No prefix.
    Set,
    /// `no`: disables the setting.
    No,
    /// `default`: restores the built-in default.
    Default,
}

/// Keywords that accept a `no` or `default` prefix.
const NEGATABLE_KEYWORDS: &[&str] = &[
    "option",
    "log",
    "busy-polling",
    "set-dumpable",
    "strict-limits",
    "insecure-fork-wanted",
    "numa-cpu-mapping",
    "insecure-setuid-wanted",
    "h2-workaround-bogus-websocket-clients",
];

/// Strips the `no` or `default` prefix from a line. Reports an error and returns `None` if the
/// keyword accepts no prefix.
pub(super) fn read<'a>(cx: &mut Cx<'_>, args: &Args<'a>) -> Option<(Modifier, Args<'a>)> {
    let modifier = match args.get(0) {
        "no" => Modifier::No,
        "default" => Modifier::Default,
        _ => return Some((Modifier::Set, *args)),
    };
    if NEGATABLE_KEYWORDS.contains(&args.get(1)) {
        return Some((modifier, args.skip(1)));
    }
    let here = cx.location_prefix();
    cx.alert_word(args, 0, format!("{here}: negation/default currently supported only for options, log, busy-polling, set-dumpable, strict-limits, insecure-fork-wanted and numa-cpu-mapping."));
    None
}
