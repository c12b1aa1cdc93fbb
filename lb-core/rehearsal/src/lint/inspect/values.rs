//! Finds rewrites, redirects and headers whose result is not what the line suggests.
//!
//! For example, `set-header X-Real-IP $remote_addr` sends that text literally. The helper functions return the
//! explanation of a mistake, or `None` if they find none.
//!
//! In a `RuleLine`, `subject` is the name of the action, and `keyword` is the ruleset, which is empty for `redirect`.

use super::Inspector;
use super::rules::header_name;
use crate::derive::edit::{Field, first_argument};
use crate::lint::checks;
use crate::lint::layout::Phase;
use haproxy_cfg_parser::model::{ActionArg, Bind, Expr, FormatPart, LogFormat, Mode};
use haproxy_cfg_parser::setting;
use haproxy_cfg_parser::tables::fetch;
use lb_proxy::serve::trace::RuleLine;

const REQUEST_HEADERS: &[&str] =
    &["cookie", "host", "origin", "referer", "user-agent", "x-forwarded-for", "x-forwarded-proto"];
/// Prefixes of the headers that only have a meaning in a response.
const RESPONSE_HEADERS: &[&str] = &[
    "access-control-allow-",
    "content-security-policy",
    "location",
    "set-cookie",
    "strict-transport-security",
    "x-content-type-options",
    "x-frame-options",
];
/// Headers whose ordinary values contain commas.
const COMMA_HEADERS: &[&str] = &[
    "access-control-request-headers",
    "date",
    "expires",
    "if-modified-since",
    "last-modified",
    "user-agent",
];
const NGINX_VARIABLES: &[&str] =
    &["$host", "$http_", "$proxy_add_", "$remote_addr", "$request_uri", "$scheme", "$uri"];

pub(super) fn is_request_header(name: &str) -> bool {
    REQUEST_HEADERS.iter().any(|known| known.eq_ignore_ascii_case(name))
}

impl Inspector<'_> {
    pub(super) fn check_values(&self) {
        for line in self.lines {
            let reason = wrong_header(line).or_else(|| self.wrong_regex(line)).or_else(|| {
                let (kind, format) = written_value(line)?;
                unexpanded(line, format).or_else(|| wrong_url(kind, format))
            });
            if let Some(reason) = reason {
                self.report(checks::MALFORMED_VALUE, line.place, reason);
            }
        }

        for usage in &self.usages {
            if let Some(reason) = wrong_expression(usage.expr, usage.test.is_some()) {
                self.report(checks::MALFORMED_VALUE, &usage.expr.place, reason);
            }
        }
    }

    fn wrong_regex(&self, line: &RuleLine<'_>) -> Option<&'static str> {
        let regex = regex(line)?;
        // Skip legacy keywords such as `reqrep`. The parser translates them into these actions, so the user did not
        // write the action that the advice refers to.
        if !self.layout.words(line.place).first()?.starts_with("http-") {
            return None;
        }
        let offers_http2 = |bind: &Bind| {
            bind.options.ssl && bind.options.get(setting::ALPN).is_some_and(|list| list.contains("h2"))
        };
        let mut binds = self.layout.frontends(line.proxy).iter().flat_map(|frontend| &frontend.binds);
        let start = regex.trim_start_matches(['^', '(']).to_lowercase();

        match line.subject {
            "replace-uri" if regex.starts_with("^/") && binds.any(offers_http2) => {
                Some("In HTTP/2 the URI starts with the scheme, so this does not match. Use 'replace-path'.")
            }
            "replace-path" | "replace-pathq" | "replace-uri" if regex.contains(" /") => {
                Some("The expression is matched against a URL, which has no method or space.")
            }
            "replace-path"
                if regex.contains(r"\?") && !regex.contains(['|', '[']) && !regex.contains(r"(\?") =>
            {
                Some("A path has no query. Use 'replace-pathq'.")
            }
            "replace-header" | "replace-value" if start.starts_with(&format!("{}:", header_name(line)?)) => {
                Some("The expression is matched against the value, without the header's name.")
            }
            _ => None,
        }
    }
}

fn regex<'a>(line: &RuleLine<'a>) -> Option<&'a str> {
    line.args
        .iter()
        .find_map(|arg| if let ActionArg::Regex(text) = arg { Some(text.display()) } else { None })
}

/// Returns the name of a rule's action (or its kind of redirect), and the format of the value that it writes.
pub(super) fn written_value<'a>(line: &RuleLine<'a>) -> Option<(&'a str, &'a LogFormat)> {
    match line.args {
        [ActionArg::Keyed(kind, Some(target)), ..] if line.subject == "redirect" => match &**target {
            ActionArg::Format(format) => Some((*kind, format)),
            _ => None,
        },
        [.., ActionArg::Format(format)] => Some((line.subject, format)),
        _ => None,
    }
}

/// Returns the constant text of `format`, with a space in place of each evaluated part.
fn literal_text(format: &LogFormat) -> String {
    format
        .parts
        .iter()
        .map(|part| if let FormatPart::Text(text) = part { text.display() } else { " " })
        .collect()
}

/// Finds placeholders that are sent as they are written.
fn unexpanded(line: &RuleLine<'_>, format: &LogFormat) -> Option<&'static str> {
    let text = literal_text(format);
    let groups = regex(line).map_or(0, |regex| regex.matches('(').count());
    let call = text.trim_matches(['[', ']']);
    let is_call = call.ends_with(')') && fetch::find(call.split('(').next()?).is_some();

    if line.keyword.is_empty() && text.contains("%[") {
        Some("A 'redirect' line does not evaluate '%[...]'. Use 'http-request redirect'.")
    } else if groups > 0 && text.contains("$1") {
        Some(r"'$1' is sent as it is. The first group is '\1'.")
    } else if text.contains('\\') && (groups + 1..10).any(|group| text.contains(&format!("\\{group}"))) {
        Some("The value refers to a group that no regular expression of this action has.")
    } else if is_call || call == "src" || NGINX_VARIABLES.iter().any(|name| text.contains(name)) {
        Some("The value is sent as it is written. A sample needs '%[...]', as in '%[src]'.")
    } else if text.contains("${") {
        Some("An environment variable is expanded only between double quotes.")
    } else {
        None
    }
}

fn wrong_url(kind: &str, format: &LogFormat) -> Option<&'static str> {
    let text = format.text.as_str();
    let reads = |field: Field| {
        format.parts.iter().any(|part| match part {
            // A converter with a question mark probably removes the query.
            FormatPart::Expr { expr, .. } => {
                Field::from_fetch(&expr.fetch).as_ref() == Some(&field)
                    && !expr.text.contains('?')
                    && expr.converters.iter().all(|call| matches!(call.name, "regsub" | "lower"))
            }
            _ => false,
        })
    };
    let first_segment = text.split('/').next()?;
    let starts_with_host = first_segment.starts_with("www.")
        || [".com", ".net", ".org", "hdr(host)]"].iter().any(|end| first_segment.ends_with(end));

    Some(match kind {
        "set-path" | "replace-path" if reads(Field::Target) || literal_text(format).contains('?') => {
            "The new path includes a query, and the request's own query is appended to it. Use 'path', or the action that ends in 'pathq'."
        }
        "set-path" | "set-pathq" | "replace-path" | "replace-pathq"
            if text.starts_with(char::is_alphanumeric) =>
        {
            "The new path does not start with '/'."
        }
        "set-query" if text.starts_with('?') => "The '?' is added automatically, so it appears twice.",
        "prefix" if reads(Field::Target) || reads(Field::Path) || literal_text(format).contains('?') => {
            "'prefix' appends the request's path and query to this. Use 'location'."
        }
        "prefix" if text.len() > 1 && text.ends_with('/') => {
            "'prefix' appends the request's path, so the slash appears twice."
        }
        "prefix" | "location" if starts_with_host => {
            "Without a scheme, clients take the host for a relative path."
        }
        "scheme" if literal_text(format).contains([':', '/']) => {
            "'scheme' takes only a name, such as 'https'."
        }
        "location" if text.contains("/%[path]") => "'path' starts with a slash, so the slash appears twice.",
        _ => return None,
    })
}

fn wrong_header(line: &RuleLine<'_>) -> Option<&'static str> {
    let name = header_name(line)?;
    let is_response = Phase::from_rule(line)? == Phase::Response;
    let is_deletion = line.subject == "del-header";
    let has_url = written_value(line).is_some_and(|(_, format)| literal_text(format).contains('/'));

    if name.contains([':', ' ', '*', '^']) && (!is_deletion || line.args.len() == 1) {
        Some("The header's name is taken literally, so it must have no colon, space or wildcard.")
    } else if is_deletion {
        None
    } else if is_response {
        let is_echo = !line.expressions.is_empty() && !name.starts_with("x-forwarded");
        (is_request_header(&name) && !is_echo)
            .then_some("This header belongs in the request. Use 'http-request'.")
    } else if RESPONSE_HEADERS.iter().any(|start| name.starts_with(start)) {
        Some("This header belongs in the response, but goes to the server. Use 'http-response'.")
    } else if is_forwarded_twice(line, &name) {
        Some("'option forwardfor' also adds this header, so the server receives the address twice.")
    } else if name == "host" && has_url {
        Some("A Host header has no scheme or path.")
    } else if name == "host" && line.subject == "add-header" && line.condition.is_none() {
        let may_be_deleted = line.proxy.http_request.iter().any(|rule| rule.action.name == "del-header");
        (!may_be_deleted).then_some("The request already has a Host header. Use 'set-header'.")
    } else {
        None
    }
}

fn is_forwarded_twice(line: &RuleLine<'_>, name: &str) -> bool {
    let Some(option) = &line.proxy.options.forwardfor else { return false };
    let is_added = line.proxy.mode == Mode::Http
        && !option.if_none
        && option.header.eq_ignore_ascii_case(name.as_bytes());
    is_added
        && line.condition.is_none()
        && written_value(line).is_some_and(|(_, format)| matches!(format.text.as_str(), "%[src]" | "%ci"))
}

fn wrong_expression(expr: &Expr, is_tested: bool) -> Option<&'static str> {
    let argument = first_argument(&expr.fetch).to_lowercase();
    match expr.fetch.name {
        _ if argument.contains("%[") => Some("'%[...]' is not evaluated in the argument of a fetch."),
        "hdr" | "req.hdr" | "res.hdr" if !is_tested && COMMA_HEADERS.contains(&argument.as_str()) => Some(
            "This yields only the part of the header after its last comma. Use 'req.fhdr' or 'res.fhdr'.",
        ),
        _ => None,
    }
}
