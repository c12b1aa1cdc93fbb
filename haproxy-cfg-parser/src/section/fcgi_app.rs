//! `fcgi-app` sections (manual 10.1).

use super::modifier::Modifier;
use super::other::require_argument;
use super::{log, proxy::acl};
use crate::context::{Acls, Args, Cx};
use crate::expr::{self, ExprContext};
use crate::language::reach::Stage;
use crate::model::{Condition, FcgiApp, LogTarget, Mode, Proxy};
use crate::value;
use crate::{Diagnostic, Severity, setting};

pub(crate) fn open(cx: &mut Cx<'_>, name: &str) {
    let place = cx.place.clone();
    cx.acls = Acls::default();
    cx.config.fcgi_apps.push(FcgiApp { name: name.to_owned(), place, ..FcgiApp::default() });
}

fn update_section(cx: &mut Cx<'_>, update: impl FnOnce(&mut FcgiApp)) {
    if let Some(app) = cx.config.fcgi_apps.last_mut() {
        update(app);
    }
}

/// Parses `docroot PATH`, `index FILE` and `path-info REGEX`.
pub(crate) fn text(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let word = args.get(0);
    let text = args.get(1);
    let expected = match word {
        "docroot" => "<path>",
        "index" => "<filename>",
        _ => "<regex>",
    };
    if !require_argument(cx, args, &format!("'{word}' expects {expected} as argument."))
        || cx.reject_extra_args_for(args, 2, 1)
    {
        return;
    }
    if word == "path-info"
        && let Err(reason) = crate::regex::check(text)
    {
        cx.error(args, 1, format!("'{text}' : {reason}."));
        return;
    }

    let value = Some(text.into());
    update_section(cx, |app| match word {
        "docroot" => app.docroot = value,
        "index" => app.index = value,
        _ => app.path_info = value,
    });
}

/// Parses `log-stderr ADDRESS FACILITY ...`.
pub(crate) fn log_stderr(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let app = cx.config.fcgi_apps.last_mut();
    let mut logs: Vec<LogTarget> = app.map(|app| std::mem::take(&mut app.log_stderr)).unwrap_or_default();
    log::line_with_keyword(cx, "log-stderr", &mut logs, args);
    update_section(cx, |app| app.log_stderr = logs);
}

/// Parses `acl NAME TEST`.
pub(crate) fn acl(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let mut acls = std::mem::take(&mut cx.acls);
    let acl = acl::read(cx, &mut acls, args);
    cx.acls = acls;
    if let Some(acl) = acl {
        update_section(cx, |app| app.acls.push(acl));
    }
}

/// Parses `pass-header NAME [if|unless CONDITION]`.
pub(crate) fn pass_header(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if !require_argument(cx, args, "'pass-header' expects <name> as arguments.") {
        return;
    }
    let Some(condition) = condition(cx, args, 2) else { return };
    let name = args.get(1).into();
    update_section(cx, |app| app.pass_headers.push((name, condition)));
}

/// Parses `set-param NAME FORMAT [if|unless CONDITION]`.
pub(crate) fn set_param(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if args.get(2).is_empty() {
        cx.error(args, 0, "'set-param' expects <name> and <value> as arguments.");
        return;
    }
    let Some(condition) = condition(cx, args, 3) else { return };
    match expr::log_format(cx, args.get(2), ExprContext::new(Stage::BackendRequest.bit())) {
        Ok(format) => {
            let name = args.get(1).into();
            update_section(cx, |app| app.params.push((name, format, condition)));
        }
        Err(reason) => cx.error(args, 2, format!("'{}' : {reason}.", args.get(1))),
    }
}

/// Parses the optional condition at word `at`. Returns `None` after reporting an error.
fn condition(cx: &mut Cx<'_>, args: &Args<'_>, at: usize) -> Option<Option<Condition>> {
    let name = args.get(1);
    if !args.has(at) {
        return Some(None);
    }
    if !matches!(args.get(at), "if" | "unless") {
        cx.error(args, at, format!("'{name}' : unexpected '{}'; expected 'if' or 'unless'.", args.get(at)));
        return None;
    }

    let acls = std::mem::take(&mut cx.acls);
    let parsed = expr::condition(cx, &acls, &args.rest(at), &[Stage::BackendRequest]);
    cx.acls = acls;
    match parsed {
        Ok(condition) => Some(Some(condition)),
        Err(reason) => {
            cx.error(args, at, format!("'{name}' : {reason}."));
            None
        }
    }
}

/// Parses `option NAME`.
pub(crate) fn option(cx: &mut Cx<'_>, modifier: &mut Modifier, args: &Args<'_>) {
    let here = cx.location_prefix();
    let on = *modifier == Modifier::Set;
    match args.get(1) {
        "" => cx.alert_word(args, 0, format!("{here}: 'option' expects an option name.")),
        "max-reqs" if !on => {
            let text = format!("{here}: negation/default is not supported for option 'max-reqs'.");
            cx.alert_word(args, 1, text);
        }
        "max-reqs" if args.get(2).is_empty() => {
            cx.alert_word(args, 1, format!("{here}: option 'max-reqs' expects an integer argument."));
        }
        "max-reqs" => {
            if cx.reject_extra_args_for(args, 2, 2) {
                return;
            }
            match u32::try_from(value::lenient_integer(args.get(2))) {
                Ok(count) if count > 0 => update_section(cx, |app| app.max_reqs = Some(count)),
                _ => {
                    let text =
                        format!("{here}: option 'max-reqs' expects a strictly positive integer argument.");
                    cx.alert_word(args, 2, text);
                }
            }
        }
        name @ ("get-values" | "keep-conn" | "mpxs-conns") => {
            if cx.reject_extra_args_for(args, 2, 1) {
                return;
            }
            update_section(cx, |app| match name {
                "get-values" => app.get_values = on,
                "keep-conn" => app.keep_conn = Some(on),
                _ => app.mpxs_conns = on,
            });
        }
        other => cx.error(args, 1, format!("unknown option '{other}'.")),
    }
}

/// Reports a `use-fcgi-app` line that names an undefined application.
pub(crate) fn check_app_reference(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if !proxy.kind.is_backend() {
        return;
    }
    if let Some((words, place)) = proxy.line_of(setting::USE_FCGI_APP) {
        let app = words.first().map_or("", |word| word.display());
        if !cx.named.contains(&("fcgi-app", app.to_owned())) {
            let message = format!("proxy '{}' : fcgi-app '{app}' not found.", proxy.name);
            let place = Some(place.clone());
            diagnostics.push(Diagnostic::new(Severity::Alert, place, message));
        }
    }
}

/// Reports incomplete FastCGI setups: an `fcgi-app` without `docroot`, and a backend that has only one of
/// `use-fcgi-app` and a `proto fcgi` server.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    let mut alert = |place, message| {
        diagnostics.push(Diagnostic::new(Severity::Alert, Some(place), message));
    };

    for proxy in cx.config.proxies.iter().filter(|proxy| !proxy.disabled && proxy.kind.is_backend()) {
        let name = &proxy.name;
        let uses_fcgi = |server: &crate::model::ServerLine| server.get(setting::PROTO) == Some("fcgi");
        if let Some(place) = proxy.place_of(setting::USE_FCGI_APP) {
            if !proxy.servers.iter().any(|server| uses_fcgi(server)) {
                let text = format!("proxy '{name}': FCGI app configured but no FCGI server found.");
                alert(place.clone(), text);
            }
        } else if proxy.mode != Mode::Http {
            // `check::modes` already reports a `proto fcgi` server in a backend that is not in HTTP mode.
        } else if let Some(server) = proxy.servers.iter().find(|server| uses_fcgi(server)) {
            let text = format!("proxy '{name}': FCGI server '{}' has no FCGI app configured.", server.name);
            alert(server.place.clone(), text);
        }
    }

    let apps = cx.config.fcgi_apps.iter();
    for app in apps.filter(|app| app.docroot.is_none() && !cx.invalid_sections.contains(&app.place)) {
        alert(app.place.clone(), format!("fcgi-app '{}': no docroot configured.", app.name));
    }
    diagnostics
}
