//! The lines of a configuration that can appear in a trace.

use crate::model::rule::Kind;
use haproxy_cfg_parser::model::{ActionArg, Condition, Config, Expr, FormatPart, LogFormat, Place, Proxy};

/// A rule, or another directive that a request can match.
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

fn format_expressions(format: &LogFormat) -> Vec<&Expr> {
    format
        .parts
        .iter()
        .filter_map(|part| if let FormatPart::Expr { expr, .. } = part { Some(expr) } else { None })
        .collect()
}

fn argument_expressions(argument: &ActionArg) -> Vec<&Expr> {
    match argument {
        ActionArg::Expr(expr) => vec![expr],
        ActionArg::Format(format) | ActionArg::Header(_, format) => format_expressions(format),
        ActionArg::Keyed(_, Some(value)) => argument_expressions(value),
        _ => Vec::new(),
    }
}

/// Lists the traceable lines of all enabled proxies.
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

        let mut rulesets = Vec::new();
        for kind in Kind::ALL {
            rulesets.push((kind.keyword(), proxy.ruleset(kind)));
            if kind == Kind::HttpRequest {
                rulesets.push(("", proxy.redirects.as_slice()));
            }
        }
        if let Some(page) = &proxy.stats {
            rulesets.push(("stats http-request", page.http_request.as_slice()));
        }
        for (keyword, rules) in rulesets {
            for rule in rules {
                all.push(RuleLine {
                    args: &rule.action.args,
                    expressions: rule.action.args.iter().flat_map(argument_expressions).collect(),
                    ..line(keyword, rule.action.name, &rule.place, rule.condition.as_ref())
                });
            }
        }

        for rule in &proxy.use_backend {
            all.push(RuleLine {
                expressions: format_expressions(&rule.target),
                ..line("use_backend", &rule.target.text, &rule.place, rule.condition.as_ref())
            });
        }
        for rule in &proxy.use_server {
            all.push(RuleLine {
                expressions: format_expressions(&rule.target),
                ..line("use-server", &rule.target.text, &rule.place, rule.condition.as_ref())
            });
        }
        if proxy.kind.is_frontend()
            && let Some((name, place)) = &proxy.default_backend
        {
            all.push(line("default_backend", name, place, None));
        }

        for condition in &proxy.monitor_fail {
            all.push(line("monitor", "fail", &condition.place, Some(condition)));
        }
        for rule in &proxy.stick {
            if let Some(condition) = &rule.condition {
                all.push(line("stick", "", &rule.place, Some(condition)));
            }
        }
        for (key, _, place) in proxy.lines() {
            if let Some(condition) = config.line_conditions.get(place) {
                all.push(line(key.name, "", place, Some(condition)));
            }
        }
    }
    all
}
