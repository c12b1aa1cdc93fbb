//! The lines of a configuration that can appear in a trace.

use haproxy_cfg_parser::model::{ActionArg, Condition, Config, Expr, FormatPart, LogFormat, Place, Proxy};

pub struct RuleLine<'a> {
    pub place: &'a Place,
    pub proxy: &'a Proxy,
    pub keyword: &'a str,
    /// The name of the action, backend or server.
    pub subject: &'a str,
    pub args: &'a [ActionArg],
    pub condition: Option<&'a Condition>,
    /// The expressions outside the condition.
    pub expressions: Vec<&'a Expr>,
}

fn of_format(format: &LogFormat) -> Vec<&Expr> {
    format
        .parts
        .iter()
        .filter_map(|part| if let FormatPart::Expr { expr, .. } = part { Some(expr) } else { None })
        .collect()
}

fn of_argument(argument: &ActionArg) -> Vec<&Expr> {
    match argument {
        ActionArg::Expr(expr) => vec![expr],
        ActionArg::Format(format) | ActionArg::Header(_, format) => of_format(format),
        ActionArg::Keyed(_, Some(value)) => of_argument(value),
        _ => Vec::new(),
    }
}

pub fn rule_lines(config: &Config) -> Vec<RuleLine<'_>> {
    let mut all = Vec::new();
    for proxy in config.proxies.iter().filter(|proxy| !proxy.disabled) {
        let line = |keyword, subject, place, condition| RuleLine {
            place,
            proxy,
            keyword,
            subject,
            args: &[],
            condition,
            expressions: Vec::new(),
        };
        let rulesets = [
            ("tcp-request connection", &proxy.tcp_request_connection),
            ("tcp-request session", &proxy.tcp_request_session),
            ("tcp-request content", &proxy.tcp_request_content),
            ("http-request", &proxy.http_request),
            ("", &proxy.redirects),
            ("tcp-response content", &proxy.tcp_response_content),
            ("http-response", &proxy.http_response),
            ("http-after-response", &proxy.http_after_response),
        ];
        for (keyword, rules) in rulesets
            .into_iter()
            .chain(proxy.stats.iter().map(|page| ("stats http-request", &page.http_request)))
        {
            all.extend(rules.iter().map(|rule| RuleLine {
                args: &rule.action.args,
                expressions: rule.action.args.iter().flat_map(of_argument).collect(),
                ..line(keyword, rule.action.name, &rule.place, rule.condition.as_ref())
            }));
        }
        let backends =
            proxy.use_backend.iter().map(|rule| ("use_backend", &rule.target, &rule.place, &rule.condition));
        let servers =
            proxy.use_server.iter().map(|rule| ("use-server", &rule.target, &rule.place, &rule.condition));
        all.extend(backends.chain(servers).map(|(keyword, target, place, condition)| RuleLine {
            expressions: of_format(target),
            ..line(keyword, &target.text, place, condition.as_ref())
        }));
        all.extend(
            proxy
                .default_backend
                .iter()
                .filter(|_| proxy.kind.is_frontend())
                .map(|(name, place)| line("default_backend", name, place, None)),
        );
        all.extend(
            proxy
                .monitor_fail
                .iter()
                .map(|condition| line("monitor", "fail", &condition.place, Some(condition))),
        );
        all.extend(
            proxy
                .stick
                .iter()
                .filter(|rule| rule.condition.is_some())
                .map(|rule| line("stick", "", &rule.place, rule.condition.as_ref())),
        );
        all.extend(proxy.others.iter().filter_map(|(keyword, _, place)| {
            Some(line(keyword, "", place, Some(config.line_conditions.get(place)?)))
        }));
    }
    all
}
