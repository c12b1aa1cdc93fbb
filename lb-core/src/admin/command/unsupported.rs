//! HAProxy commands that lb does not support. Each returns an explanation and an alternative;
//! `help` omits them.

use super::{Command, Level, Outcome};

/// Defines a stub command that explains why it is not supported.
macro_rules! absent {
    ($level:ident, [$($word:literal),+], $why:literal) => {
        absent!($level, [$($word),+], $why, |_| Outcome::Error($why.into()))
    };
    ($level:ident, [$($word:literal),+], $doc:literal, $run:expr) => {
        Command { words: &[$($word),+], usage: "", doc: $doc, level: Level::$level, run: $run }
    };
}

pub(super) static UNSUPPORTED: &[Command] = &[
    absent!(
        Admin,
        ["debug"],
        "lb has no debugging commands; 'show activity', 'show pools' and 'show threads' tell what it does."
    ),
    absent!(Admin, ["set", "anon"], "lb has no anonymized mode: it shows names and addresses as they are."),
    absent!(
        Admin,
        ["set", "profiling"],
        "lb does not profile itself; 'show activity' tells its threads' processor time."
    ),
    absent!(
        User,
        ["show", "profiling"],
        "lb does not profile itself; 'show activity' tells its threads' processor time."
    ),
    absent!(
        Admin,
        ["trace"],
        "lb does not trace itself; 'show sess' and 'show errors' tell of sessions, logs of each request."
    ),
    absent!(
        User,
        ["show", "trace"],
        "lb does not trace itself; 'show sess' and 'show errors' tell of sessions, logs of each request."
    ),
    absent!(
        User,
        ["flt-otel"],
        "lb takes what 'filter opentelemetry' is to do from its files alone; change them and reload."
    ),
    absent!(
        Admin,
        ["enable", "dynamic-cookie"],
        "lb takes 'dynamic-cookie-key' from its file alone; change it there and reload."
    ),
    absent!(
        Admin,
        ["disable", "dynamic-cookie"],
        "lb takes 'dynamic-cookie-key' from its file alone; change it there and reload."
    ),
    absent!(
        Admin,
        ["set", "dynamic-cookie-key"],
        "lb takes 'dynamic-cookie-key' from its file alone; change it there and reload."
    ),
    absent!(
        User,
        ["show", "default-server"],
        "lb keeps no default servers: each server has what it took over, see 'show servers state'."
    ),
    absent!(Operator, ["show", "anon"], "anonymized mode", |_| Outcome::Info(
        "Anonymized mode disabled".into()
    )),
];
