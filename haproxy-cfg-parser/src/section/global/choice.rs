//! Parsers for global keywords that take one of a fixed set of values.

use super::plain::store_tls_setting;
use crate::context::{Args, Cx};
use crate::model::{Refusal, Violations};
use crate::setting::{Kind, RollbackLevel};
use crate::value;

/// Validates an argument that must be `none` or `required`.
pub(crate) fn verify(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !matches!(args.get(1), "none" | "required") {
        cx.error(args, 1, format!("'{}' expects 'none' or 'required' as argument.", args.get(0)));
    }
}

/// Parses `ssl-server-verify none|required`.
pub(crate) fn server_verify(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    if cx.reject_extra_args(args, 1) {
        return;
    }
    verify(cx, section, args);
    cx.server_verify_off = args.get(1) == "none";
    store_tls_setting(cx, args);
}

/// Validates the argument of `profiling.tasks`, such as `on`, `off` or `auto`.
pub(crate) fn profiling(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let word = args.get(0);
    let value = args.get(1);
    if !matches!(value, "on" | "off" | "auto" | "lock" | "no-lock" | "memory" | "no-memory") {
        cx.error(args, 1, format!("'{word}' expects either 'on', 'auto', or 'off' but got '{value}'."));
    }
}

/// Validates `acceptable-http-request-violations LIST` and its counterpart for responses.
pub(crate) fn violations(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let keyword = args.get(0);
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("Missing violation names for '{keyword}'."));
    } else if !cx.reject_extra_args(args, 1) {
        let list = args.get(1);
        match Violations::NONE.edited(keyword, list) {
            Err(text) => {
                cx.error(args, 1, text);
            }
            // `all` stands for the violations that lb can accept.
            Ok(set) if set.contains(Violations::SHORT_STATUS) && list.contains("short-status-code") => {
                cx.refuse(Refusal::ShortStatus);
            }
            Ok(_) => {}
        }
    }
}

/// Validates `on-unreliable-rules notice|warn|ignore`.
pub(crate) fn on_unreliable_rules(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 1) && !matches!(args.get(1), "notice" | "warn" | "ignore") {
        cx.error(args, 1, "'on-unreliable-rules' expects 'notice', 'warn' or 'ignore'.");
    }
}

/// Validates `reload-state runtime|file`.
pub(crate) fn reload_state(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 1) && !matches!(args.get(1), "runtime" | "file") {
        cx.error(args, 1, "'reload-state' expects 'runtime' or 'file' as argument.");
    }
}

/// Parses `silence-problem CODE [OBJECT]`. The compiler has the list of codes.
pub(crate) fn silence_problem(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 2) && args.get(1).is_empty() {
        cx.error(args, 0, "'silence-problem' expects the code of a problem, and optionally its object.");
    }
}

/// Parses `h1-case-adjust FROM TO`, whose header names may differ only in case.
pub(crate) fn case_adjust(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(2).is_empty() {
        cx.error(args, 0, format!("'{}' expects <from> and <to> as argument.", args.get(0)));
    } else if !args.get(1).eq_ignore_ascii_case(args.get(2)) {
        cx.error(args, 2, "<from> and <to> must not differ execpt the case");
    } else {
        cx.config.global.header_cases.push(args.get(2).into());
    }
}

/// Parses `h1-case-adjust-file FILE`.
pub(crate) fn case_file(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let word = args.get(0);
    let file = args.get(1);
    if file.is_empty() {
        cx.error(args, 0, format!("'{word}' expects a file name as parameter."));
    } else {
        cx.config.global.header_case_file = Some((file.into(), cx.place.clone()));
    }
}

/// Parses `ssl-default-bind-options OPTION...`.
pub(crate) fn bind_options(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let known = ["prefer-client-ciphers", "strict-sni", "no-strict-sni"];
    check_tls_options(cx, args, &known);
    store_tls_setting(cx, args);
}

/// Parses `ssl-default-server-options OPTION...`.
pub(crate) fn server_options(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    check_tls_options(cx, args, &["renegotiate", "no-renegotiate", "sni-auto", "no-sni-auto"]);
    store_tls_setting(cx, args);
}

fn check_tls_options(cx: &mut Cx<'_>, args: &Args<'_>, known: &[&str]) {
    let name = args.get(0);
    if !args.has(1) {
        cx.error(args, 0, format!("global statement '{name}' expects an option as an argument."));
        return;
    }

    let versions = ["sslv3", "tlsv10", "tlsv11", "tlsv12", "tlsv13"];
    let mut index = 1;
    while args.has(index) {
        let word = args.get(index);
        if matches!(word, "ssl-min-ver" | "ssl-max-ver") {
            if let Err(reason) = value::check_tls_version(word, args.get(index + 1)) {
                cx.error(args, index, format!("{reason} on global statement '{name}'."));
                return;
            }
            index += 2;
            continue;
        }

        let version = word.strip_prefix("no-").or_else(|| word.strip_prefix("force-"));
        let is_known = matches!(word, "no-tls-tickets" | "tls-tickets")
            || known.contains(&word)
            || version.is_some_and(|version| versions.contains(&version));
        if !is_known {
            cx.error(args, index, format!("unknown option '{word}' on global statement '{name}'."));
            return;
        }
        index += 1;
    }
}

/// Validates `rollback-on none|failures|lockout|denials`.
pub(crate) fn rollback_on(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 1) && RollbackLevel::parse(args.get(1)).is_none() {
        cx.error(args, 1, "'rollback-on' expects 'failures', 'lockout', 'denials' or 'none'.");
    }
}

/// Validates `shared-config on|off|restricted`.
pub(crate) fn shared_config(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 1) && !matches!(args.get(1), "on" | "off" | "restricted") {
        cx.error(args, 1, "'shared-config' expects 'on', 'off' or 'restricted'.");
    }
}
