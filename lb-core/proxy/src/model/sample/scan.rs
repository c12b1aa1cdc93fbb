//! Lists the sample expressions in parsed rules, for analyses at load time.

use haproxy_cfg_parser::model::{ActionArg, Condition, Expr, FormatPart, LogFormat, Proxy, Test};

/// Returns the expressions in the ACLs, rules and switching rules of `proxy`.
pub fn expressions(proxy: &Proxy) -> Vec<&Expr> {
    let mut all: Vec<&Expr> = proxy.acls.iter().map(|acl| &acl.test.expr).collect();
    for rule in proxy.rules() {
        all.extend(rule.action.args.iter().flat_map(in_argument));
        if let Some(condition) = &rule.condition {
            all.extend(in_condition(condition));
        }
    }

    let backends = proxy.use_backend.iter().map(|rule| (&rule.target, &rule.condition));
    let servers = proxy.use_server.iter().map(|rule| (&rule.target, &rule.condition));
    for (target, condition) in backends.chain(servers) {
        all.extend(in_format(target));
        if let Some(condition) = condition {
            all.extend(in_condition(condition));
        }
    }
    all
}

pub(crate) fn in_argument(argument: &ActionArg) -> Vec<&Expr> {
    match argument {
        ActionArg::Expr(expr) => vec![expr],
        ActionArg::Format(format) | ActionArg::Header(_, format) => in_format(format).collect(),
        ActionArg::Keyed(_, Some(value)) => in_argument(value),
        _ => Vec::new(),
    }
}

fn in_format(format: &LogFormat) -> impl Iterator<Item = &Expr> {
    format.parts.iter().filter_map(|part| match part {
        FormatPart::Expr { expr, .. } => Some(expr),
        _ => None,
    })
}

fn in_condition(condition: &Condition) -> impl Iterator<Item = &Expr> {
    condition.any_of.iter().flatten().filter_map(|term| match &term.test {
        Test::Anonymous(test) => Some(&test.expr),
        Test::Named(_) => None,
    })
}
