//! Records the backends, servers, stick tables and userlists named in fetch and converter
//! arguments.

use super::{Args, Cx};
use crate::language::{Param, Signature};
use crate::model::{Arg, Place};

/// An argument that names another object, resolved after all lines are parsed.
#[derive(Clone, Debug)]
pub(crate) struct Reference {
    pub(crate) param: Param,
    /// Name of the backend, server or other object. Empty if the argument was omitted and defaults to the
    /// current proxy.
    pub(crate) name: String,
    pub(crate) index: usize,
    pub(crate) keyword: &'static str,
    /// If the argument belongs to a converter: the name of the expression's fetch, e.g. `src` in
    /// `src,in_table(t)`. `None` if the argument belongs to the fetch itself.
    pub(crate) fetch: Option<&'static str>,
    /// Words that error messages use for where the expression appears, e.g. `log-format string`. Empty for an
    /// ACL.
    pub(crate) expression_context: &'static str,
    /// Name of the proxy or `defaults` section that contains the reference.
    pub(crate) proxy: String,
    pub(crate) in_defaults: bool,
    pub(crate) place: Place,
}

/// Returns the words that HAProxy's error messages use for where an expression appears, e.g.
/// `log-format string`. Returns an empty string if HAProxy words the error as it does for an ACL.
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
        "metric" => "metric directive",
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

/// Records the backends, servers and other objects named in the arguments of a fetch or converter, so that
/// they can be checked later. For a converter, `fetch` is the name of the expression's fetch.
pub(crate) fn record(
    cx: &mut Cx<'_>,
    expression_context: &'static str,
    fetch: Option<&'static str>,
    keyword: &'static str,
    signature: &Signature,
    args: &[Arg],
) {
    let is_rule = cx.expression_context.starts_with("http-re") || cx.expression_context.starts_with("tcp-re");
    let in_defaults = !cx.defaults.is_empty();
    // Outside a proxy, record only the references in rules of a named `defaults` section. Other `defaults`
    // settings are checked in each proxy that inherits them. References in `global` belong to no proxy, so
    // they are not checked.
    if cx.proxy.is_empty() && !(in_defaults && is_rule) {
        return;
    }

    for (index, param) in signature.params.iter().enumerate() {
        let names_object = matches!(
            param,
            Param::Backend | Param::Frontend | Param::Server | Param::Table | Param::Userlist
        );
        if !names_object {
            continue;
        }

        let name = match args.get(index) {
            Some(Arg::Str(name)) => name.display().to_owned(),
            // An omitted optional argument is not a reference: for example, `sc0_conn_cnt()` uses whichever
            // table `track-sc0` selects.
            _ if index >= signature.required => continue,
            _ => String::new(),
        };
        let proxy = if in_defaults { cx.defaults.clone() } else { cx.proxy.clone() };
        let place = cx.place.clone();
        let param = *param;
        let reference =
            Reference { param, name, index, keyword, fetch, expression_context, proxy, in_defaults, place };
        cx.references.push(reference);
    }
}
