//! Parses the `global` section (manual 3).

pub(crate) mod choice;
pub(crate) mod codes;
pub(crate) mod environment;
pub(crate) mod http_client;
pub(crate) mod limit;
pub(crate) mod lua;
pub(crate) mod plain;
pub(crate) mod process;
pub(crate) mod report;
pub(crate) mod runtime;
pub(crate) mod tune;

use super::modifier::Modifier;
use crate::Severity;
use crate::context::{Args, Cx};
use crate::model::Class;
use crate::section::keywords::{Keyword, global, tune as tuning};
use crate::suggest::Words;
use std::collections::HashMap;
use std::sync::LazyLock;

static INDEX: LazyLock<HashMap<&str, &Keyword<()>>> =
    LazyLock::new(|| global::KEYWORDS.iter().chain(tuning::KEYWORDS).map(|row| (row.name, row)).collect());

/// Parses a line of the `global` section.
pub(super) fn line(cx: &mut Cx<'_>, args: &Args<'_>, modifier: Modifier) {
    match args.get(0) {
        "log" => {
            cx.record_use(Class::Keyword, "log");
            let mut logs = std::mem::take(&mut cx.config.global.logs);
            super::log::line(cx, &mut logs, args, modifier, true);
            cx.config.global.logs = logs;
        }
        "stats" => stats_line(cx, args),
        "nbproc" => process::nbproc(cx, args),
        "debug" => process::debug(cx, args),
        _ => keyword_line(cx, args, modifier),
    }
}

fn stats_line(cx: &mut Cx<'_>, args: &Args<'_>) {
    let word = args.get(1);
    if let Some(row) = INDEX.get(format!("stats {word}").as_str()) {
        cx.record_use(Class::Keyword, row.name);
        (row.parse)(cx, &mut (), args);
    } else if word == "bind-process" {
        cx.warn(args, 1, "'stats bind-process' has no effect since HAProxy 2.5.");
    } else {
        let text =
            format!("'stats' only supports 'socket', 'maxconn', 'bind-process' and 'timeout' (got '{word}')");
        cx.error(args, 1, text);
    }
}

/// Parses a line whose first word should be in the keyword table.
fn keyword_line(cx: &mut Cx<'_>, args: &Args<'_>, modifier: Modifier) {
    let word = args.get(0);

    let Some(row) = INDEX.get(word) else {
        static NAMES: LazyLock<Words> =
            LazyLock::new(|| Words::sorted(INDEX.keys().copied().chain(["stats", "log"])));
        super::other::unknown(cx, args, "global", NAMES.closest(word));
        return;
    };

    if modifier == Modifier::No {
        match row.name {
            "strict-limits" => cx.config.global.strict_limits = Some(false),
            "insecure-fork-wanted" => cx.config.global.insecure_fork = false,
            name => cx.config.global.lines.retain(|(known, _)| *known != name),
        }
        return;
    }

    cx.record_use(Class::Keyword, row.name);
    if report_repeated_keyword(cx, args) || report_repeated_identity(cx, args) {
        return;
    }
    cx.config.global.lines.push((row.name, args.bytes(1)));
    (row.parse)(cx, &mut (), args);
}

/// Keywords that may appear only once, with the severity of a repetition.
const SINGLE_USE_KEYWORDS: [(&str, Severity); 19] = [
    ("ca-base", Severity::Alert),
    ("crt-base", Severity::Alert),
    ("key-base", Severity::Alert),
    ("chroot", Severity::Warning),
    ("pidfile", Severity::Warning),
    // HAProxy prints an alert if one of the following keywords is repeated, but still starts, so these are
    // only notices.
    ("cluster-secret", Severity::Notice),
    ("fd-hard-limit", Severity::Notice),
    ("log-send-hostname", Severity::Notice),
    ("maxconn", Severity::Notice),
    ("maxconnrate", Severity::Notice),
    ("maxpipes", Severity::Notice),
    ("maxsessrate", Severity::Notice),
    ("maxsslconn", Severity::Notice),
    ("maxsslrate", Severity::Notice),
    ("server-state-base", Severity::Notice),
    ("server-state-file", Severity::Notice),
    ("spread-checks", Severity::Notice),
    ("stats-file", Severity::Notice),
    ("ulimit-n", Severity::Notice),
];

/// Returns true if the line repeats a keyword that may appear only once. The repetition is reported, and the
/// caller must ignore the line.
fn report_repeated_keyword(cx: &mut Cx<'_>, args: &Args<'_>) -> bool {
    let word = args.get(0);
    let Some((name, severity)) = SINGLE_USE_KEYWORDS.iter().find(|(name, _)| *name == word) else {
        return false;
    };
    if !args.has(1) {
        return false;
    }
    if cx.previous_declaration("keyword of global", name).is_none() {
        return false;
    }
    let verb = if *name == "chroot" { "is already" } else { "already" };
    let end = if *severity == Severity::Alert { "" } else { " Continuing." };
    let text = format!("{} : '{word}' {verb} specified.{end}", cx.location_prefix());
    cx.report(*severity, args.span(0), text);
    true
}

/// Returns true, and warns, if the line sets the user or group after an earlier line has chosen one other than root.
fn report_repeated_identity(cx: &mut Cx<'_>, args: &Args<'_>) -> bool {
    let global = &cx.config.global;
    let (name, id, subject) = match args.get(0) {
        "user" | "uid" => (&global.user, global.uid, "user/uid"),
        "group" => (&global.group, global.gid, "gid/group was"),
        "gid" => (&global.group, global.gid, "group/gid"),
        _ => return false,
    };

    let is_chosen = name.as_ref().is_some_and(|name| name != "root") || id.is_some_and(|id| id != 0);
    if is_chosen {
        cx.advise(args, 0, format!("{subject} already specified. Continuing."));
    }
    is_chosen
}
