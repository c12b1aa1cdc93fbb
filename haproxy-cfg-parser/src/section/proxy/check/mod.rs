//! Parses health check options and `http-check` and `tcp-check` rules.

mod expect;
mod request;
mod step;

pub(crate) use step::address;

use crate::context::{Args, Cx, ReportPhase};
use crate::expr;
use crate::language::reach::Stage;
use crate::model::{self, CheckAction, CheckKind, CheckRequest, CheckStep, Expr, LogFormat, Mode};
use crate::section::draft::Draft;
use crate::{Diagnostic, Severity};

/// Parser state for a section's `http-check` and `tcp-check` rules.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checks {
    /// Whether `option httpchk` is in effect.
    pub(crate) http_enabled: bool,
    /// Whether `option tcp-check` is in effect.
    pub(crate) tcp_enabled: bool,
    /// Whether the section itself, rather than its `defaults`, has declared `http-check` rules.
    has_own_http_rules: bool,
    /// Whether the section itself has declared `tcp-check` rules.
    has_own_tcp_rules: bool,
    /// Whether the section itself has an `option httpchk` line.
    has_own_httpchk: bool,
}

/// Processing stages in which health checks evaluate sample expressions, as a bit mask. A check rule may
/// only use fetches that are available in these stages.
pub(super) const CHECK_STAGES: u32 = Stage::Check.bit();

impl Checks {
    /// Marks all check settings as inherited, so that the section's own rules replace those from
    /// `defaults`.
    pub(crate) fn inherit(&mut self) {
        self.has_own_http_rules = false;
        self.has_own_tcp_rules = false;
        self.has_own_httpchk = false;
    }
}

/// Parses an `http-check` line.
pub(crate) fn http_check(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let checks = &mut draft.proxy.checks;
    match args.get(1) {
        "disable-on-404" => {
            if !cx.reject_extra_args(&args.skip(1), 0) {
                checks.disable_on_404 = true;
            }
        }
        "send-state" => {
            if !cx.reject_extra_args(&args.skip(1), 0) {
                checks.send_state = true;
            }
        }
        _ => {
            if let Err(reason) = http_rule(cx, draft, args) {
                report_error(cx, args, &reason);
            }
        }
    }
}

fn http_rule(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) -> Result<(), String> {
    // The section's first rule replaces the rules and the request that it has inherited.
    let checks = &mut draft.proxy.checks;
    if !draft.checks.has_own_http_rules {
        draft.checks.has_own_http_rules = true;
        checks.http.clear();
        if let CheckKind::Http(request) = &mut checks.kind
            && !draft.checks.has_own_httpchk
        {
            *request = None;
        }
    }

    let step = step(cx, args, &checks.http, true)?;
    // Like HAProxy, check the order of the rules only once `option httpchk` has enabled them.
    if draft.checks.http_enabled {
        check_rule_order(&checks.http, &step)?;
    }
    add_http(checks, step);
    Ok(())
}

/// Appends an `http-check` rule. The request of `option httpchk` is merged into the first `send`
/// rule.
fn add_http(checks: &mut model::Checks, mut step: CheckStep) {
    if let CheckAction::Request(request) = &mut step.action
        && let CheckKind::Http(option_request) = &mut checks.kind
        && let Some(mut first) = option_request.take()
    {
        first.overwrite(std::mem::take(request));
        *request = first;
    }
    checks.http.push(step);
}

/// Parses a `tcp-check` line.
pub(crate) fn tcp_check(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !draft.checks.has_own_tcp_rules {
        draft.checks.has_own_tcp_rules = true;
        draft.proxy.checks.tcp.clear();
    }
    match step(cx, args, &draft.proxy.checks.tcp, false) {
        Ok(step) => draft.proxy.checks.tcp.push(step),
        Err(reason) => report_error(cx, args, &reason),
    }
}

fn report_error(cx: &mut Cx<'_>, args: &Args<'_>, reason: &str) {
    cx.error(args, 1, format!("'{} {}' : {reason}.", args.get(0), args.get(1)));
}

/// Parses one rule. `http` is true for `http-check` and false for `tcp-check`.
fn step(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    earlier_rules: &[CheckStep],
    http: bool,
) -> Result<CheckStep, String> {
    match args.get(1).split('(').next().unwrap_or_default() {
        "comment" => step::comment(cx, args),
        "connect" => step::connect(cx, args, earlier_rules),
        "expect" => expect::expect(cx, args, http),
        "send" if http => request::send(cx, args),
        "set-var" => step::variable(cx, args, "set-var"),
        "set-var-fmt" => step::variable(cx, args, "set-var-fmt"),
        "unset-var" => step::variable(cx, args, "unset-var"),
        _ => step::send(cx, args),
    }
}

/// Checks that `http-check` rules follow the order `connect`, `send`, `expect`.
fn check_rule_order(earlier_rules: &[CheckStep], step: &CheckStep) -> Result<(), String> {
    let performs_io =
        |step: &&CheckStep| !matches!(step.action, CheckAction::Comment(_) | CheckAction::Variable(_));
    let Some(last) = earlier_rules.iter().rev().find(performs_io) else { return Ok(()) };
    let (added, missing) = match (&last.action, &step.action) {
        (CheckAction::Connect(_), CheckAction::Request(_)) => return Ok(()),
        (_, CheckAction::Request(_)) => ("send", "connect"),
        (CheckAction::Connect(_), CheckAction::Expect(_)) => ("expect", "send"),
        (CheckAction::Connect(_) | CheckAction::Request(_), CheckAction::Connect(_)) => ("connect", "expect"),
        _ => return Ok(()),
    };
    let number = earlier_rules.len() + 1;
    Err(format!("unable to add http-check {added} rule at step {number} (missing {missing} rule)."))
}

/// Parses a log format in a health check rule.
fn format(cx: &mut Cx<'_>, text: &str) -> Result<LogFormat, String> {
    expr::log_format(cx, text, expr::ExprContext::new(CHECK_STAGES))
        .map_err(|error| format!("'{text}' invalid log-format string ({error}).\n"))
}

/// Parses a sample expression in a health check rule.
fn sample(cx: &mut Cx<'_>, text: &str, description: &str) -> Result<Expr, String> {
    let typed = expr::sample(cx, text)
        .map_err(|error| format!("error detected while parsing {description} : {}", error.into_text()))?;
    if typed.reach & CHECK_STAGES == 0 {
        return Err(format!(
            "error detected while parsing {description} :  fetch method '{text}' extracts information from '{}', none of which is available here.\n",
            expr::source_name(typed.reach)
        ));
    }
    Ok(typed.expr)
}

/// Parses `option httpchk` and its arguments.
pub(crate) fn httpchk(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    match request::from_option(cx, args) {
        Ok(request) => {
            // `option httpchk` discards any `http-check` rules inherited from `defaults`.
            if !draft.checks.has_own_http_rules {
                draft.proxy.checks.http.clear();
            }
            draft.checks.http_enabled = true;
            draft.checks.tcp_enabled = false;
            draft.checks.has_own_httpchk = true;
            set_request(&mut draft.proxy.checks, request);
        }
        Err(reason) => cx.error(args, 1, format!("'option httpchk' : {reason}.")),
    }
}

/// Stores the request of `option httpchk`, merging it into the first `send` rule if one precedes
/// the option.
fn set_request(checks: &mut model::Checks, request: CheckRequest) {
    let first = checks.http.iter_mut().find(|step| {
        !matches!(step.action, CheckAction::Comment(_) | CheckAction::Variable(_) | CheckAction::Connect(_))
    });
    if let Some(step) = first
        && let CheckAction::Request(explicit) = &mut step.action
    {
        explicit.overwrite(request);
        checks.kind = CheckKind::Http(None);
    } else {
        checks.kind = CheckKind::Http(Some(Box::new(request)));
    }
}

/// Enables `option tcp-check`.
pub(crate) fn enable_tcp_check(draft: &mut Draft) {
    if !draft.checks.has_own_tcp_rules {
        draft.proxy.checks.tcp.clear();
    }
    draft.checks.tcp_enabled = true;
    draft.checks.http_enabled = false;
    draft.proxy.checks.kind = CheckKind::Tcp;
}

/// Parses the protocol-specific check options, such as `option smtpchk`.
pub(crate) fn protocol_option(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let first = args.get(2);
    let second = args.get(3);
    let name = args.get(1);
    let last_arg_index = match name {
        "smtpchk" | "pgsql-check" => 3,
        "mysql-check" => 4,
        _ => 1,
    };
    if cx.reject_extra_args_for(args, 2, last_arg_index) {
        return;
    }

    let kind = match name {
        "smtpchk" if matches!(first, "HELO" | "EHLO") && !second.is_empty() => {
            CheckKind::Smtp(format!("{first} {second}").into())
        }
        "smtpchk" => CheckKind::Smtp("HELO localhost".into()),
        "pgsql-check" if first == "user" && !second.is_empty() => CheckKind::PgSql(second.into()),
        "pgsql-check" if first.is_empty() || second.is_empty() => {
            cx.error(args, 1, "'option pgsql-check' expects 'user <username>' as argument.");
            return;
        }
        "mysql-check" if first.is_empty() => CheckKind::MySql(None),
        "mysql-check" if first == "user" && second.is_empty() => {
            cx.error(args, 2, format!("'option mysql-check {first}' expects <username> as argument."));
            return;
        }
        "mysql-check" if first == "user" => match args.get(4) {
            "" | "post-41" => CheckKind::MySql(Some((second.into(), false))),
            "post-80" => CheckKind::MySql8(second.into()),
            "post-80-sha2" => CheckKind::MySql8Sha2(second.into()),
            "pre-41" => CheckKind::MySql(Some((second.into(), true))),
            other => {
                let text = format!(
                    "keyword 'user' only supports 'post-41', 'pre-41', 'post-80' and 'post-80-sha2' (got '{other}')."
                );
                cx.error(args, 4, text);
                return;
            }
        },
        "mysql-check" | "pgsql-check" => {
            let text = format!("'option {name}' only supports optional values: 'user' (got '{first}').");
            cx.error(args, 2, text);
            return;
        }
        "ldap-check" => CheckKind::Ldap,
        "redis-check" => CheckKind::Redis,
        "spop-check" => CheckKind::Spop,
        "ssl-hello-chk" => CheckKind::SslHello,
        _ => CheckKind::External,
    };

    draft.checks.tcp_enabled = false;
    draft.checks.http_enabled = false;
    draft.proxy.checks.kind = kind;
}

/// Parses `external-check command|path`.
pub(crate) fn external(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let text = args.get(2);
    if text.is_empty() {
        cx.error(args, 1, format!("missing argument after '{}'.", args.get(1)));
        return;
    }
    if !cx.reject_extra_args(&args.skip(1), 1) {
        let checks = &mut draft.proxy.checks;
        if args.get(1) == "command" {
            checks.command = Some(text.into());
        } else {
            checks.path = Some(text.into());
        }
    }
}

/// Warns about ineffective settings at the end of a proxy section: `http-check` or `tcp-check` rules
/// without the matching `option`, and `option httplog` or `httpslog` without `mode http`.
pub(crate) fn warn_ineffective_settings(cx: &mut Cx<'_>, draft: &Draft) {
    let title = draft.title();
    let checks = &draft.checks;
    let mut warn = |phase: ReportPhase, message: String, help: String| {
        let place = Some(draft.proxy.place.clone());
        let diagnostic =
            Diagnostic { help: Some(help), ..Diagnostic::new(Severity::Warning, place, message) };
        cx.deferred.push((cx.config.proxies.len(), phase, diagnostic));
    };

    let mut warn_unused = |phase, rules: &str, option: &str| {
        warn(
            phase,
            format!("{title} uses {rules} rules without 'option {option}', so the rules are ignored."),
            format!("add `option {option}`"),
        );
    };
    if checks.has_own_http_rules && !checks.http_enabled {
        warn_unused(ReportPhase::HttpCheck, "http-check", "httpchk");
    }
    if checks.has_own_tcp_rules && !checks.tcp_enabled {
        warn_unused(ReportPhase::TcpCheck, "tcp-check", "tcp-check");
    }

    let (option, fallback) = if draft.proxy.options.httpslog {
        ("httpslog", "tcplog")
    } else if draft.proxy.options.httplog == Some(true) {
        ("httplog clf", "tcplog clf")
    } else {
        ("httplog", "tcplog")
    };
    let http_log = draft.proxy.options.httplog.is_some() || draft.proxy.options.httpslog;
    let wrong_mode = http_log && draft.proxy.kind.is_frontend() && draft.proxy.mode != Mode::Http;
    if wrong_mode && let Some(place) = &draft.log_option {
        let explanation = format!("(needs 'mode http'). Falling back to 'option {fallback}'.");
        warn(
            ReportPhase::LogOption,
            format!("parsing [{place}] : 'option {option}' not usable with {title} {explanation}"),
            format!("write `option {fallback}`, or add `mode http`"),
        );
    }
}
