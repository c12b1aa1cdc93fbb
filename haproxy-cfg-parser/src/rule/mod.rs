//! Parses rules of the form `RULESET ACTION ARGUMENTS [if|unless CONDITION]`.

pub mod action;
mod capture;
mod counter;
mod header;
mod message;
mod reader;
mod redirect;
mod reply;
mod simple;
mod variable;

pub(crate) use parsers::*;
pub(crate) use reader::Reader;

/// Argument parsers referenced by the tables in [`action`].
mod parsers {
    pub(crate) use super::capture::{capture, tcp_capture};
    pub(crate) use super::counter::{
        add_or_set_counter, increment_counter, increment_counter_0, set_tag_0, track,
    };
    pub(crate) use super::header::{add_header, bin_headers, del_bin_headers, del_header, replace_header};
    pub(crate) use super::message::{format, map_key, map_key_value, replace_message, set_status};
    pub(crate) use super::redirect::{redirect, redirect_line};
    pub(crate) use super::reply::{deny, return_reply};
    pub(crate) use super::simple::*;
    pub(crate) use super::variable::{set_var, set_var_fmt, unset_var};
}

use crate::context::{Acls, Args, Cx};
use crate::expr::{ExprContext, condition};
use crate::language::reach::Stage;
use crate::model::rule::Kind;
use crate::model::{Action, ActionArg, Class, Condition, ProxyKind, Rule};

/// The rule set and the section in which a rule appears.
#[derive(Clone, Copy)]
pub(crate) struct RuleContext<'a> {
    pub(crate) ruleset: Kind,
    pub(crate) kind: ProxyKind,
    /// The section as diagnostics refer to it, e.g. `frontend 'x'`.
    pub(crate) section: &'a str,
    pub(crate) acls: &'a Acls,
}

impl RuleContext<'_> {
    /// Returns the points in a stream's processing at which the rule can run, e.g. `FrontendRequest`.
    pub(crate) fn stages(&self) -> Vec<Stage> {
        stages(self.ruleset, self.kind)
    }
}

/// Returns the points in a stream's processing at which a rule set runs. For example, `http-request` rules in
/// a `listen` section run at `FrontendRequest` and `BackendRequest`.
pub(crate) fn stages(ruleset: Kind, kind: ProxyKind) -> Vec<Stage> {
    let (frontend_stage, backend_stage) = match ruleset {
        Kind::TcpConnection => (Some(Stage::FrontendConnection), None),
        Kind::TcpSession => (Some(Stage::FrontendSession), None),
        Kind::TcpContent => (Some(Stage::FrontendContent), Some(Stage::BackendContent)),
        Kind::TcpResponse => (None, Some(Stage::BackendResponseContent)),
        Kind::HttpRequest => (Some(Stage::FrontendRequest), Some(Stage::BackendRequest)),
        Kind::HttpResponse | Kind::HttpAfterResponse => {
            (Some(Stage::FrontendResponse), Some(Stage::BackendResponse))
        }
    };

    let mut stages = Vec::new();
    if kind.is_frontend()
        && let Some(stage) = frontend_stage
    {
        stages.push(stage);
    }
    if kind.is_backend()
        && let Some(stage) = backend_stage
    {
        stages.push(stage);
    }
    stages
}

/// Parses a rule's action, which starts at word `at`, with its arguments and condition.
pub(crate) fn rule(cx: &mut Cx<'_>, args: &Args<'_>, at: usize, context: RuleContext<'_>) -> Option<Rule> {
    let keyword = context.ruleset.keyword();
    let word = args.get(at);
    let found = action::find(context.ruleset, word).filter(|(row, _)| row.name != "lua" || cx.is_lua_loaded);
    let Some((row, paren)) = found else {
        unknown_action(cx, args, at, context);
        return None;
    };
    if matches!(row.name, "normalize-uri" | "attach-srv") && !cx.experimental() {
        cx.error(args, at, format!("'{word}' action is experimental, must be allowed via a global 'expose-experimental-directives'"));
        return None;
    }
    cx.record_use(Class::Action, row.full_name);

    let label = format!("{keyword} {word}");
    let stages = context.stages();
    let site = ExprContext::new(stages.iter().fold(0, |mask, stage| mask | stage.bit()));
    let mut reader = Reader::new(cx, *args, at + 1, site, paren, word);
    let result = (row.parse)(&mut reader);
    // HAProxy reports access rules that other spellings can evade, unless they have `no-warn`. lb has no such report.
    let is_access_rule = matches!(row.name, "auth" | "deny" | "reject" | "silent-drop" | "tarpit");
    if is_access_rule && context.ruleset == Kind::HttpRequest {
        reader.eat("no-warn");
    }
    let next = reader.position();

    let parsed = result.and_then(|arguments| check_capability(row.name, arguments, context));
    match parsed {
        Ok(arguments) => {
            let condition = optional_condition(cx, args, next, &label, context, &stages)?;
            let action = Action { name: row.name, args: arguments };
            Some(Rule { action, condition, place: cx.place.clone() })
        }
        Err(reason) => {
            let section = context.section;
            cx.error(
                args,
                at,
                format!("error detected in {section} while parsing '{label}' rule : {reason}."),
            );
            None
        }
    }
}

/// Checks that the proxy has the frontend or backend capability that a `set-timeout` action
/// requires.
fn check_capability(
    name: &str,
    arguments: Vec<ActionArg>,
    context: RuleContext<'_>,
) -> Result<Vec<ActionArg>, String> {
    let side = match arguments.first() {
        Some(ActionArg::Keyed("server" | "tunnel" | "connect" | "queue", _)) => "backend",
        Some(ActionArg::Keyed("client", _)) => "frontend",
        _ => return Ok(arguments),
    };
    let has_capability =
        if side == "backend" { context.kind.is_backend() } else { context.kind.is_frontend() };
    if name == "set-timeout" && !has_capability {
        let owner = context.section.split_once(' ').map_or("", |(_, name)| name);
        return Err(format!("{owner} has no {side} capability"));
    }
    Ok(arguments)
}

/// Parses the optional condition from word `at` to the end of the line. Returns `None` after
/// reporting an error.
fn optional_condition(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    at: usize,
    label: &str,
    context: RuleContext<'_>,
    stages: &[Stage],
) -> Option<Option<Condition>> {
    let is_tcp = label.starts_with("tcp");
    match args.get(at) {
        "if" | "unless" => match condition(cx, context.acls, &args.rest(at), stages) {
            Ok(condition) => Some(Some(condition)),
            Err(reason) => {
                let text = if is_tcp {
                    let section = context.section;
                    let word = args.get(at);
                    format!(
                        "'{label}' : error detected in {section} while parsing '{word}' condition : {reason}"
                    )
                } else {
                    format!("error detected while parsing an '{label}' condition : {reason}.")
                };
                if cx.errors() == 0 {
                    cx.condition_error = Some(reason);
                }
                cx.error(args, at, text);
                None
            }
        },
        _ if !args.has(at) => Some(None),
        other if is_tcp => {
            let section = context.section;
            let text = format!("'{label}' only accepts 'if' or 'unless', in {section} (got '{other}')");
            cx.error(args, at, text);
            None
        }
        other => {
            let here = cx.location_prefix();
            let expects = "expects either 'if' or 'unless' followed by a condition but found";
            cx.alert_word(args, at, format!("{here}: '{label}' {expects} '{other}'."));
            None
        }
    }
}

fn unknown_action(cx: &mut Cx<'_>, args: &Args<'_>, at: usize, context: RuleContext<'_>) {
    let ruleset = context.ruleset;
    // Scripts name their own actions, and lb rejects the other two.
    let names: Vec<String> = action::of(ruleset)
        .filter(|row| !matches!(row.name, "lua" | "do-ocsp-request" | "set-vars-from-map"))
        .map(|row| match row.name {
            "track-sc" => "'track-sc(*)'".to_owned(),
            name if row.parens => format!("'{name}(*)'"),
            name => format!("'{name}'"),
        })
        .collect();

    let word = args.get(at);
    let missing = if args.has(at) { "" } else { " (missing argument)" };
    let here = cx.location_prefix();
    let keyword = ruleset.keyword();
    let names = names.join(", ");
    let text = match ruleset {
        Kind::HttpRequest | Kind::HttpResponse | Kind::HttpAfterResponse => {
            format!("{here}: '{keyword}' expects {names}, but got '{word}'{missing}.")
        }
        _ => format!("{here} : '{keyword}' expects {names} in {} (got '{word}').", context.section),
    };
    cx.alert_word(args, at, text);

    let known: Vec<&str> = action::of(ruleset).map(|row| row.name).collect();
    if let Some(best) = crate::suggest::closest(word, known) {
        cx.help(format!("did you mean `{best}`?"));
    }
}
