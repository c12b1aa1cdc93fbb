//! HAProxy commands that lb does not support. Each returns an explanation and an alternative;
//! `help` omits them.

use super::{Command, Outcome};
use haproxy_cfg_parser::model::Level;

/// Defines a stub command that explains why it is not supported.
macro_rules! unsupported {
    ($level:ident, [$($word:literal),+], $reason:literal) => {
        unsupported!($level, [$($word),+], $reason, |_| Outcome::Error($reason.into()))
    };
    ($level:ident, [$($word:literal),+], $doc:literal, $run:expr) => {
        Command { words: &[$($word),+], usage: "", doc: $doc, level: Level::$level, run: $run }
    };
}

pub(super) static UNSUPPORTED: &[Command] = &[
    unsupported!(
        Admin,
        ["debug"],
        "lb has no debugging commands; use 'show activity', 'show pools' or 'show threads'."
    ),
    unsupported!(
        Admin,
        ["set", "anon"],
        "lb has no anonymized mode: names and addresses are always shown in full."
    ),
    unsupported!(
        User,
        ["show", "filter"],
        "lb has no filter instances; the 'filter' lines list a proxy's filters."
    ),
    unsupported!(
        Admin,
        ["set", "profiling"],
        "lb has no built-in profiler; 'show activity' reports the CPU time of each thread."
    ),
    unsupported!(
        User,
        ["show", "profiling"],
        "lb has no built-in profiler; 'show activity' reports the CPU time of each thread."
    ),
    unsupported!(
        Admin,
        ["trace"],
        "lb has no internal traces; use 'show sess', 'show errors' or the request logs."
    ),
    unsupported!(
        User,
        ["show", "trace"],
        "lb has no internal traces; use 'show sess', 'show errors' or the request logs."
    ),
    unsupported!(
        User,
        ["flt-otel"],
        "'filter opentelemetry' cannot be changed at runtime; edit its configuration files and reload."
    ),
    unsupported!(User, ["show", "anon"], "anonymized mode", |_| Outcome::Info(
        "Anonymized mode disabled".into()
    )),
];
