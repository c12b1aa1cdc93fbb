//! Records the backends, servers, stick tables and userlists named in fetch and converter
//! arguments.

use super::{Args, Cx};
use crate::language::{Param, Signature};
use crate::model::{Arg, Place};

/// An argument that names another object, resolved after all lines are parsed.
#[derive(Clone, Debug)]
pub(crate) struct Reference {
    pub(crate) param: Param,
    /// Name of the referenced object; empty for an implicit reference to the current proxy.
    pub(crate) name: String,
    pub(crate) index: usize,
    pub(crate) keyword: &'static str,
    /// For a converter argument, the fetch that starts the expression; `None` for a fetch argument.
    pub(crate) fetch: Option<&'static str>,
    /// Context of the expression for error messages, e.g. `log-format string`; empty for an ACL.
    pub(crate) expression_context: &'static str,
    /// Name of the proxy or `defaults` section that contains the reference.
    pub(crate) proxy: String,
    pub(crate) in_defaults: bool,
    pub(crate) place: Place,
}

/// Returns the phrase by which HAProxy's error messages locate an expression on this line, e.g. `log-format
/// string`. Empty where HAProxy reports the expression as part of an ACL.
pub(crate) fn expression_context(keyword: &str, args: &Args<'_>) -> &'static str {
    let words = keyword.split(' ').count();
    let action = args.get(words);
    match keyword {
        "http-request" if action.starts_with("track-sc") || action == "capture" => "",
        "http-request" | "http-response" | "redirect" if keyword == "redirect" || action == "redirect" => {
            "redirect format string"
        }
        "http-request" => "http-request expression",
        "http-response" | "http-after-response" => "http-response response",
        "tcp-request content" if action.starts_with("track-sc") => "tracking rule",
        "tcp-request content" if action == "capture" => "capture rule",
        "tcp-request connection" => "tcp-request connection expression",
        "tcp-request session" => "tcp-request session expression",
        "tcp-request content" => "tcp-request content expression",
        "tcp-response content" => "tcp-response content expression",
        "http-check set-var" | "tcp-check set-var" => "tcp-check expression",
        "http-error" => "http-error directive",
        "log-format" => "log-format string",
        "log-format-sd" => "log-format-sd string",
        "unique-id-format" => "unique-id-format string",
        "use_backend" => "use_backend expression",
        "use-server" | "balance" => "use-server or balance expression",
        _ if keyword.starts_with("stick ") => "stick rule",
        "server" | "server-template" | "default-server" => "server directive",
        _ if keyword.starts_with("http-check ") || keyword.starts_with("tcp-check ") => "server directive",
        _ => "",
    }
}

/// Records the arguments of a call that name other objects. For a converter, `fetch` is the fetch
/// that starts the expression.
pub(crate) fn record(
    cx: &mut Cx<'_>,
    expression_context: &'static str,
    fetch: Option<&'static str>,
    keyword: &'static str,
    signature: &Signature,
    args: &[Arg],
) {
    let is_rule = |expression_context: &str| {
        expression_context.starts_with("http-re") || expression_context.starts_with("tcp-re")
    };
    let in_defaults = !cx.defaults.is_empty();
    // Outside a proxy, only record references in the rules of a named `defaults` section. Other `defaults`
    // settings are resolved in the inheriting proxy, and `global` has no proxy to resolve against.
    if cx.proxy.is_empty() && !(in_defaults && is_rule(cx.expression_context)) {
        return;
    }
    for (index, param) in signature.params.iter().enumerate() {
        let named = matches!(
            param,
            Param::Backend | Param::Frontend | Param::Server | Param::Table | Param::Userlist
        );
        let name = match args.get(index) {
            _ if !named => continue,
            Some(Arg::Str(name)) => name.clone(),
            // An omitted optional argument is not a reference: for example, `sc0_conn_cnt()` uses whichever
            // table `track-sc0` selects.
            _ if index >= signature.required => continue,
            _ => String::new(),
        };
        let proxy = if in_defaults { &cx.defaults } else { &cx.proxy }.clone();
        let place = cx.place.clone();
        let param = *param;
        let reference =
            Reference { param, name, index, keyword, fetch, expression_context, proxy, in_defaults, place };
        cx.references.push(reference);
    }
}
