//! Compiles check directives into scripts.

use super::builtin::{self, default_expect};
use crate::base::check::Status;
use crate::base::pattern::Pattern;
use crate::base::sample::Place;
use crate::model::check::Script;
use crate::model::check::script::request::Request;
use crate::model::check::script::{
    Action, Code, Connect, Expect, ExpectPattern, Match, Send, Step, Template, Text,
};
use crate::model::log::{Format, Style};
use crate::model::plan::Context;
use crate::model::rule::{Kind, Ruleset};
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::{
    self, CheckAction, CheckConnect, CheckExpect, CheckKind, CheckMatch, CheckPattern, CheckRequest,
    CheckStep, CheckText, Refusal,
};
use haproxy_cfg_parser::setting;
use lb_tls::Protocols;
use lb_wire::net::ServerAddress;

/// Processing stage for which health check expressions are compiled. They can use the same fetches as
/// `http-response` rules.
const STAGE: Place = Place::HttpResponse;

/// Compiles the health check script for a proxy's servers.
pub(crate) fn checks(proxy: &model::Proxy, context: &mut Context<'_>) -> Script {
    let checks = &proxy.checks;
    let is_http = matches!(checks.kind, CheckKind::Http(_));
    let is_tcp_check = matches!(checks.kind, CheckKind::Tcp);
    let steps = match &checks.kind {
        CheckKind::Tcp => compile_steps(&checks.tcp, checks, context),
        CheckKind::Http(request) => {
            compile_http_steps(proxy, request.clone().map(CheckAction::Request), context)
        }
        kind => builtin::steps(kind).unwrap_or_default(),
    };

    let is_udp = proxy.checks_over_udp();
    if is_udp {
        reject_tcp_only_options(&checks.tcp, context);
    }

    let mut script = script_from_steps(steps);
    script.http = is_http;
    script.is_tcp_check = is_tcp_check;
    script.disable_on_404 = checks.disable_on_404 && is_http;
    script.is_udp = is_udp;
    if script.is_dynamic
        && let Some((format, _)) = &proxy.unique_id_format
    {
        script.unique_id = Format::styled(format, context, Place::HttpRequestBackend, Style::Id);
    }
    script
}

/// Compiles the `http-check` directives. `httpchk` is the request that `option httpchk` adds to them.
fn compile_http_steps(
    proxy: &model::Proxy,
    httpchk: Option<CheckAction>,
    context: &mut Context<'_>,
) -> Vec<Step> {
    let has_httpchk = httpchk.is_some();
    let mut lines = proxy.checks.http.clone();
    if let Some(action) = httpchk {
        // The request comes first, unless the script begins with a `connect`.
        let first = lines
            .iter()
            .position(|line| !matches!(line.action, CheckAction::Comment(_) | CheckAction::Variable(_)));
        let index = match first {
            Some(first) if matches!(lines[first].action, CheckAction::Connect(_)) => first + 1,
            _ => 0,
        };
        lines.insert(index, CheckStep { action, comment: None, place: proxy.place.clone() });
    }

    let mut steps = compile_steps(&lines, &proxy.checks, context);
    let last = steps.iter().rfind(|step| !matches!(step.action, Action::Variable(_)));
    // A request without a following `expect` accepts any 2xx or 3xx status.
    if matches!(last.map(|step| &step.action), Some(Action::Request(_))) {
        let expect = default_expect(ExpectPattern::Status(vec![(200, 399)]));
        let number = steps.len() + 1;
        steps.push(Step { action: Action::Expect(Box::new(expect)), comment: None, number });
    } else if has_httpchk {
        // Step numbers in status messages must not count the request that `option httpchk` inserted.
        for step in &mut steps {
            step.number = step.number.saturating_sub(1).max(1);
        }
    }
    steps
}

/// Reports the `connect` options that a check over UDP cannot use.
fn reject_tcp_only_options(lines: &[CheckStep], context: &mut Context<'_>) {
    for line in lines {
        if let CheckAction::Connect(connect) = &line.action
            && (connect.ssl || connect.send_proxy || connect.via_socks4)
        {
            context.error(
                &line.place,
                "'connect' : TLS, SOCKS and the PROXY protocol require 'option tcp-check'.",
            );
        }
    }
}

/// Compiles the agent check script, which sends `agent_send` first if given.
pub(crate) fn agent(agent_send: Option<&[u8]>) -> Script {
    script_from_steps(builtin::agent(agent_send))
}

/// Builds a script with all options off. Adds a `connect` step if `steps` do not begin with one.
fn script_from_steps(mut steps: Vec<Step>) -> Script {
    let first = steps.iter().find(|step| !matches!(step.action, Action::Variable(_)));
    if !matches!(first.map(|step| &step.action), Some(Action::Connect(_))) {
        let connect = Connect { implicit: true, ..Connect::default() };
        steps.insert(0, Step { action: Action::Connect(connect), comment: None, number: 0 });
    }

    set_restart_points(&mut steps);
    let is_dynamic = steps.iter().any(|step| step.action.is_dynamic());
    Script {
        steps,
        http: false,
        is_tcp_check: false,
        is_udp: false,
        is_dynamic,
        unique_id: None,
        disable_on_404: false,
    }
}

/// Sets `restart_at` on each `expect` step: the step from which to re-evaluate when more data arrives.
///
/// A negated step (`expect ! ...`) that has passed can still fail on new data. A series of consecutive
/// `expect` steps therefore restarts at its first negated step, once that has passed. In all other cases, a
/// step restarts at itself.
fn set_restart_points(steps: &mut [Step]) {
    let mut first_negated = None;
    for (index, step) in steps.iter_mut().enumerate() {
        match &mut step.action {
            Action::Expect(expect) => {
                expect.restart_at = first_negated.unwrap_or(index);
                if expect.inverse && first_negated.is_none() {
                    first_negated = Some(index);
                }
            }
            Action::Variable(_) => {}
            _ => first_negated = None,
        }
    }
}

impl Action {
    /// Returns whether the action evaluates samples, and therefore needs an exchange.
    fn is_dynamic(&self) -> bool {
        match self {
            Self::Connect(connect) => connect.port_expr.is_some(),
            Self::Send(Send::Format(format) | Send::Binary(format)) => format.constant().is_none(),
            Self::Send(_) => false,
            Self::Request(request) => {
                request.send_state
                    || request.uri.is_dynamic()
                    || request.body.is_dynamic()
                    || request.headers.iter().any(|(_, format)| format.constant().is_none())
            }
            Self::Expect(expect) => {
                let is_dynamic_text = |text: &Option<Text>| matches!(text, Some(Text::Format(format)) if format.constant().is_none());
                let is_dynamic_match = |matcher: &Match| match matcher {
                    Match::Exact(text)
                    | Match::Prefix(text)
                    | Match::Suffix(text)
                    | Match::Contains(text) => text.is_dynamic(),
                    Match::Regex(_) => false,
                };
                let pattern = match &expect.pattern {
                    ExpectPattern::Format(format) | ExpectPattern::BinaryFormat(format) => {
                        format.constant().is_none()
                    }
                    ExpectPattern::Header { name, value, .. } => {
                        is_dynamic_match(name) || value.as_ref().is_some_and(is_dynamic_match)
                    }
                    _ => false,
                };
                pattern
                    || is_dynamic_text(&expect.on_success)
                    || is_dynamic_text(&expect.on_error)
                    || matches!(expect.code, Some(Code::Expr(_)))
            }
            Self::Variable(_) => true,
        }
    }
}

/// Compiles check directives into steps. A `comment` attaches to the steps after it. Invalid
/// directives are reported and skipped.
fn compile_steps(lines: &[CheckStep], checks: &model::Checks, context: &mut Context<'_>) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::with_capacity(lines.len());
    let mut comment = None;
    let mut commented_kind = None;
    for (line, number) in lines.iter().zip(1..) {
        if let CheckAction::Comment(text) = &line.action {
            comment = Some(text.clone());
            commented_kind = None;
            continue;
        }

        let kind = directive_kind(line);
        // A `tcp-check comment` or `http-check comment` applies only to the run of directives of the same
        // kind that directly follows it. Forget the comment when the kind changes, for example from `send`
        // to `expect`.
        match commented_kind {
            None => commented_kind = Some(kind),
            Some(previous) if previous != kind => comment = None,
            Some(_) => {}
        }

        let inherited = if kind == "variable" { None } else { comment.clone() };
        if let Some(action) = compile_action(line, checks, context) {
            steps.push(Step { action, comment: line.comment.clone().or(inherited), number });
        }
    }
    steps
}

fn directive_kind(line: &CheckStep) -> &'static str {
    match &line.action {
        CheckAction::Comment(_) => "comment",
        CheckAction::Connect(_) => "connect",
        CheckAction::Send(_) | CheckAction::SendFormat(..) | CheckAction::Request(_) => "send",
        CheckAction::Expect(_) => "expect",
        CheckAction::Variable(_) => "variable",
    }
}

fn compile_action(line: &CheckStep, checks: &model::Checks, context: &mut Context<'_>) -> Option<Action> {
    Some(match &line.action {
        CheckAction::Comment(_) => return None,
        CheckAction::Connect(connect) => {
            let is_http = matches!(checks.kind, CheckKind::Http(_));
            Action::Connect(compile_connect(connect, is_http, line, context)?)
        }
        CheckAction::Send(bytes) => Action::Send(Send::Bytes(bytes.clone())),
        CheckAction::SendFormat(text, false) => Action::Send(Send::Format(compile_format(text, context)?)),
        CheckAction::SendFormat(text, true) => Action::Send(Send::Binary(compile_format(text, context)?)),
        CheckAction::Request(config) => {
            Action::Request(Box::new(compile_request(config, checks.send_state, context)?))
        }
        CheckAction::Expect(config) => Action::Expect(Box::new(compile_expect(config, line, context)?)),
        CheckAction::Variable(set) => {
            let rule = model::Rule { action: set.clone(), condition: None, place: line.place.clone() };
            Action::Variable(Ruleset::compile(&[rule], Kind::HttpResponse, context))
        }
    })
}

fn compile_format(text: &model::LogFormat, context: &mut Context<'_>) -> Option<Format> {
    Format::styled(text, context, STAGE, Style::Plain)
}

fn compile_template(text: &CheckText, context: &mut Context<'_>) -> Option<Template> {
    Some(match text {
        CheckText::Plain(text) => Template::Bytes(text.to_vec()),
        CheckText::Format(text) => Template::Format(compile_format(text, context)?),
    })
}

/// Compiles a `connect` directive. `is_http` is set for HTTP checks.
fn compile_connect(
    connect: &CheckConnect,
    is_http: bool,
    line: &CheckStep,
    context: &mut Context<'_>,
) -> Option<Connect> {
    // `None` means that the directive forces neither HTTP/1 nor HTTP/2.
    let h2 = match connect.proto.as_deref() {
        None | Some("none") => None,
        Some("h1") => Some(false),
        Some("h2") if is_http => Some(true),
        Some("fcgi") if is_http && context.proxy.is_some_and(|proxy| proxy.has(setting::USE_FCGI_APP)) => {
            None
        }
        Some(_) => {
            context.error(&line.place, format!("{}.", Refusal::CheckProtocol));
            return None;
        }
    };

    let protocols = connect.alpn.as_deref().map(|list| Protocols::read(list, is_http)).transpose();
    let protocols = match protocols {
        Ok(protocols) => protocols,
        Err(reason) => {
            context.error(&line.place, format!("'connect' : {reason}."));
            return None;
        }
    };

    let address = match &connect.address {
        Some(address) => match crate::model::plan::server_address(address, context) {
            Ok(address) => Some(address),
            Err(reason) => {
                context.error(&line.place, format!("'connect' : 'addr' : {reason}."));
                return None;
            }
        },
        None => None,
    };
    let port_expr = match &connect.port_expr {
        Some(expr) => Some(Expr::compile(expr, context, STAGE)?),
        None => None,
    };
    let address_port = match &address {
        Some(ServerAddress::Inet(address)) if address.port() != 0 => Some(address.port()),
        _ => None,
    };
    let port = if port_expr.is_some() { connect.port } else { connect.port.or(address_port) };
    Some(Connect {
        address,
        port,
        port_expr,
        linger: connect.linger,
        implicit: false,
        default: connect.default,
        send_proxy: connect.send_proxy,
        via_socks4: connect.via_socks4,
        ssl: connect.ssl,
        sni: connect.sni.clone(),
        protocols,
        h2,
        is_fastcgi: connect.proto.as_deref() == Some("fcgi"),
    })
}

fn compile_request(config: &CheckRequest, send_state: bool, context: &mut Context<'_>) -> Option<Request> {
    let template_or_empty = |text: &Option<CheckText>, context: &mut Context<'_>| match text {
        Some(text) => compile_template(text, context),
        None => Some(Template::Bytes(Vec::new())),
    };
    let mut headers = Vec::with_capacity(config.headers.len());
    for (name, value) in &config.headers {
        headers.push((name.to_ascii_lowercase(), compile_format(value, context)?));
    }
    Some(Request {
        method: config.method.as_deref().unwrap_or(b"OPTIONS").to_vec(),
        uri: template_or_empty(&config.uri, context)?,
        version: config.version.as_deref().unwrap_or(b"HTTP/1.0").to_vec(),
        headers,
        body: template_or_empty(&config.body, context)?,
        send_state,
    })
}

fn compile_expect(config: &CheckExpect, line: &CheckStep, context: &mut Context<'_>) -> Option<Expect> {
    let regex = |text: &[u8], ignore_case: bool, context: &mut Context<'_>| match Pattern::from_bytes(
        text,
        ignore_case,
    ) {
        Ok(regex) => Some(regex),
        Err(reason) => {
            context.error(&line.place, format!("'expect' : {reason}."));
            None
        }
    };
    let matcher = |matcher: &CheckMatch, ignore_case: bool, context: &mut Context<'_>| {
        Some(match (matcher.method, &matcher.text) {
            ("reg", CheckText::Plain(text)) => Match::Regex(regex(text, ignore_case, context)?),
            ("beg", text) => Match::Prefix(compile_template(text, context)?),
            ("end", text) => Match::Suffix(compile_template(text, context)?),
            ("sub", text) => Match::Contains(compile_template(text, context)?),
            (_, text) => Match::Exact(compile_template(text, context)?),
        })
    };

    let pattern = match &config.pattern {
        CheckPattern::Text(text) => ExpectPattern::Text(text.to_vec()),
        CheckPattern::Binary(bytes) => ExpectPattern::Binary(bytes.clone()),
        CheckPattern::Regex(text) => ExpectPattern::Regex(regex(text, false, context)?),
        CheckPattern::BinaryRegex(text) => ExpectPattern::BinaryRegex(regex(text, false, context)?),
        CheckPattern::Format(text) => ExpectPattern::Format(compile_format(text, context)?),
        CheckPattern::BinaryFormat(text) => ExpectPattern::BinaryFormat(compile_format(text, context)?),
        CheckPattern::Status(ranges) => ExpectPattern::Status(ranges.clone()),
        CheckPattern::StatusRegex(text) => ExpectPattern::StatusRegex(regex(text, false, context)?),
        CheckPattern::Header { full, name, value } => ExpectPattern::Header {
            full: *full || value.is_none(),
            name: matcher(name, true, context)?,
            value: match value {
                Some(value) => Some(matcher(value, false, context)?),
                None => None,
            },
        },
    };

    let code = match &config.status_code {
        Some(expr) => Some(Code::Expr(Expr::compile(expr, context, STAGE)?)),
        None => None,
    };
    let on_success = match &config.on_success {
        Some(text) => Some(Text::Format(compile_format(text, context)?)),
        None => None,
    };
    let on_error = match &config.on_error {
        Some(text) => Some(Text::Format(compile_format(text, context)?)),
        None => None,
    };
    let status = |name: Option<&'static str>| name.and_then(Status::named);
    Some(Expect {
        inverse: config.inverse,
        min_recv: config.min_recv.map(|count| count as usize),
        ok: status(config.ok_status),
        error: status(config.error_status),
        timeout: status(config.timeout_status),
        on_success,
        on_error,
        code,
        ..default_expect(pattern)
    })
}
