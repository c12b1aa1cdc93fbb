//! What a rule does for access control.

use super::Analysis;
use super::analysis::Column;
use haproxy_cfg_parser::model::{ActionArg, Proxy, Rule, Scope, VarName};
use haproxy_cfg_parser::setting;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect<'a> {
    /// The rule refuses requests, or those without credentials.
    Refuses,
    /// The rule skips later rules that have an effect.
    Exempts,
    /// The rule selects or raises a counter whose limit refuses.
    Counts,
    /// The rule writes a variable on which a refusal, or the route to one, depends.
    Sets(&'a VarName),
}

/// Whether a backend refuses requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Refusal {
    #[default]
    Never,
    Sometimes,
    Always,
}

impl Refusal {
    pub(crate) fn of(proxy: &Proxy) -> Self {
        if is_literal(proxy) {
            return Self::Never;
        }
        let mut refusal = Self::Never;
        let mut may_have_ended = false;
        for rule in proxy.tcp_request_content.iter().chain(&proxy.http_request) {
            if refuses(rule) {
                if rule.condition.is_none() && !may_have_ended && !rule.action.name.ends_with("-auth") {
                    return Self::Always;
                }
                refusal = Self::Sometimes;
            } else {
                may_have_ended |=
                    matches!(rule.action.name, "accept" | "allow" | "redirect" | "return" | "use-service");
            }
        }
        refusal
    }
}

/// Returns whether the section has `option literal-rules`.
pub(crate) fn is_literal(proxy: &Proxy) -> bool {
    proxy.options.has(setting::OPTION_LITERAL_RULES)
}

/// Returns whether a rule of the section does more than edit or record a message.
pub(crate) fn can_stop(proxy: &Proxy) -> bool {
    const EDITS: [&str; 7] = ["add-", "capture", "del-", "normalize-uri", "replace-", "set-", "unset-"];
    proxy.rules().any(|rule| !EDITS.iter().any(|prefix| rule.action.name.starts_with(prefix)))
}

fn refuses(rule: &Rule) -> bool {
    match rule.action.name {
        "auth" | "deny" | "forward-auth" | "jwt-auth" | "reject" | "silent-drop" | "tarpit" => true,
        "return" => matches!(ActionArg::find(&rule.action.args, "status"), Some(ActionArg::Int(400..))),
        _ => false,
    }
}

/// Returns the effect of each rule of a ruleset of `proxy`. Calls `analysis` only for a variable or a counter.
pub(crate) fn effects<'a, 'b>(
    rules: &'a [Rule],
    proxy: &Proxy,
    analysis: &dyn Fn() -> &'b Analysis,
) -> Vec<Option<Effect<'a>>> {
    let mut effects = vec![None; rules.len()];
    if is_literal(proxy) {
        return effects;
    }

    let mut has_later_effect = false;
    for (rule, effect) in rules.iter().zip(&mut effects).rev() {
        let limits = |slot: Option<&ActionArg>, column| match slot {
            Some(ActionArg::Int(slot)) => {
                analysis().tables_of(proxy, *slot).any(|table| analysis().limits(table, column))
            }
            _ => false,
        };
        *effect = match (rule.action.name, rule.action.args.as_slice()) {
            _ if refuses(rule) => Some(Effect::Refuses),
            ("accept" | "allow", _) if has_later_effect => Some(Effect::Exempts),
            ("set-var" | "set-var-fmt" | "unset-var", [ActionArg::Var(name), ..]) => {
                (name.scope != Scope::Proc && analysis().is_tested(name)).then_some(Effect::Sets(name))
            }
            ("track-sc", _) => analysis().has_limit(tracked_table(rule, proxy)).then_some(Effect::Counts),
            ("sc-inc-gpc0" | "sc-inc-gpc1", args) => {
                limits(args.first(), Column::Counter).then_some(Effect::Counts)
            }
            ("sc-inc-gpc" | "sc-add-gpc", args) => {
                limits(args.get(1), Column::Counter).then_some(Effect::Counts)
            }
            // A tag of 0 lifts a ban.
            ("sc-set-gpt0" | "sc-set-gpt", [.., ActionArg::Int(0)]) => None,
            ("sc-set-gpt0", args) => limits(args.first(), Column::Tag).then_some(Effect::Counts),
            ("sc-set-gpt", args) => limits(args.get(1), Column::Tag).then_some(Effect::Counts),
            _ => None,
        };
        has_later_effect |= effect.is_some();
    }
    effects
}

/// Returns the name of the table of a `track-sc` rule.
pub(super) fn tracked_table<'a>(rule: &'a Rule, proxy: &'a Proxy) -> &'a str {
    match ActionArg::find(&rule.action.args, "table") {
        Some(ActionArg::Str(name)) => name.display(),
        _ => &proxy.name,
    }
}
