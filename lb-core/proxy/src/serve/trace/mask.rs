//! Hides all values in the trace of a real request, except those that are known to be harmless.
//!
//! Harmless are the method and path, some standard headers, and the samples that describe the connection or lb's state.
//! A header or path stops being harmless once a rule has written anything else into it.

use super::{RuleLine, Trace};
use crate::model::recorder::{AclStep, Step};
use haproxy_cfg_parser::model::{ActionArg, FormatPart};
use haproxy_cfg_parser::tables::{Type, acl, fetch};

const MASK: &str = "***";
/// Stands for the request line or status line in place of a header's name.
const START_LINE: &str = "";
const MAX_TEXT_LEN: usize = 512;
/// Number of consecutive letters and digits from which a segment of a path counts as a token.
const MIN_TOKEN_LEN: usize = 16;

#[rustfmt::skip]
const HARMLESS_HEADERS: &[&str] = &[
    "accept", "accept-encoding", "accept-language", "accept-ranges", "access-control-allow-origin",
    "access-control-request-headers", "access-control-request-method", "age", "allow", "alt-svc", "cache-control",
    "connection", "content-encoding", "content-language", "content-length", "content-range", "content-type", "date",
    "expect", "expires", "forwarded", "grpc-status", "grpc-timeout", "host", "if-modified-since", "keep-alive",
    "last-modified", "origin", "pragma", "priority", "range", "retry-after", "sec-fetch-dest", "sec-fetch-mode",
    "sec-fetch-site", "server", "strict-transport-security", "te", "transfer-encoding", "upgrade", "user-agent", "vary",
    "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-real-ip", "x-request-id",
];
/// Headers that are shown like a request's target.
const URL_HEADERS: &[&str] = &["location", "referer"];
/// The fetches of text that describe the connection or the route.
#[rustfmt::skip]
const HARMLESS_TEXT_FETCHES: &[&str] = &[
    "be_name", "fe_name", "http_auth_group", "http_auth_type", "req.ssl_alpn", "req.ssl_sni", "req.ver", "res.ver",
    "so_name", "srv_name", "ssl_c_i_dn", "ssl_c_s_dn", "ssl_fc_alpn", "ssl_fc_cipher", "ssl_fc_protocol", "ssl_fc_sni",
];
/// Converters that add nothing to their input, and leave a token recognisable.
const HARMLESS_CONVERTERS: &[&str] =
    &["field", "host_only", "ipmask", "length", "lower", "port_only", "upper", "url_dec", "word"];
/// Actions that write only their arguments, or move text within one header or the path.
#[rustfmt::skip]
const HARMLESS_ACTIONS: &[&str] = &[
    "add-header", "normalize-uri", "replace-header", "replace-path", "replace-value", "set-header", "set-method",
    "set-path", "set-pathq", "set-query", "set-status", "set-uri",
];

/// A fetch or converter in the text of an expression.
struct Call<'a> {
    name: &'a str,
    args: Option<&'a str>,
}

/// Splits an expression into its calls. Returns `None` if quotes or nested parentheses make that uncertain.
fn calls(expression: &str) -> Option<Vec<Call<'_>>> {
    let mut calls = Vec::new();
    let mut rest = expression;
    while !rest.is_empty() {
        let (name, after_name) = rest.split_at(rest.find(['(', ',']).unwrap_or(rest.len()));
        let mut args = None;
        rest = after_name;
        if let Some(open) = rest.strip_prefix('(') {
            let (text, after_args) = open.split_once(')')?;
            if text.contains(['(', '"', '\'', '\\']) {
                return None;
            }
            args = Some(text);
            rest = after_args;
        }
        calls.push(Call { name, args });
        rest = rest.strip_prefix(',').unwrap_or(rest);
    }
    Some(calls)
}

fn is_table_lookup(converter: &str) -> bool {
    converter == "in_table" || converter.starts_with("table_")
}

/// Returns `expression` without the arguments that may be keys, as in `hmac(sha256,KEY)`.
fn mask_arguments(expression: &str) -> String {
    let Some(calls) = calls(expression) else {
        return format!("{}({MASK})", expression.split('(').next().unwrap_or_default());
    };
    let mut shown = Vec::new();
    for (index, Call { name, args }) in calls.into_iter().enumerate() {
        let has_harmless_args = if index == 0 {
            !matches!(name, "bin" | "str") && !name.starts_with("lua.")
        } else {
            HARMLESS_CONVERTERS.contains(&name) || name.starts_with("map") || is_table_lookup(name)
        };
        shown.push(match args {
            Some(args) => format!("{name}({})", if has_harmless_args { args } else { MASK }),
            None => name.to_owned(),
        });
    }
    shown.join(",")
}

fn has_token(segment: &str) -> bool {
    segment.split(|c: char| !c.is_ascii_alphanumeric()).any(|run| run.len() >= MIN_TOKEN_LEN)
}

/// Masks the user information, the parameters and the tokens in a URL or a part of one.
fn mask_url(url: &str) -> String {
    let (start, parameters) = url.split_at(url.find(['?', ';', '#']).unwrap_or(url.len()));
    let authority_index = if start.contains("://") && !start.starts_with('/') { Some(2) } else { None };
    let mut segments = Vec::new();
    for (index, segment) in start.split('/').enumerate() {
        segments.push(match segment.rsplit_once('@') {
            Some((_, host)) if authority_index == Some(index) => format!("{MASK}@{host}"),
            _ if authority_index != Some(index) && has_token(segment) => MASK.to_owned(),
            _ => segment.to_owned(),
        });
    }

    let mut masked = segments.join("/");
    if let Some(separator) = parameters.chars().next() {
        masked.push(separator);
        masked.push_str(MASK);
    }
    masked
}

/// How much of a sample may be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Visibility {
    Whole,
    /// What [`mask_url`] leaves of a path.
    Path,
    /// What [`mask_url`] leaves of a URL with its query.
    Url,
    Hidden,
}

/// What a rule can write into a message.
pub(super) struct Rewrite {
    is_harmless_action: bool,
    expressions: Vec<String>,
}

impl Rewrite {
    pub(super) fn of(line: &RuleLine<'_>) -> Self {
        // An alias such as `%CC` or `%HQ` can copy a cookie or the query.
        let has_alias = line.args.iter().any(|arg| match arg {
            ActionArg::Format(format) => format.parts.iter().any(
                |part| matches!(part, FormatPart::Alias { name, .. } if !matches!(name.as_str(), "ci" | "cp" | "fi" | "fp")),
            ),
            _ => false,
        });
        Self {
            is_harmless_action: HARMLESS_ACTIONS.contains(&line.subject) && !has_alias,
            expressions: line.expressions.iter().map(|expr| expr.text.clone()).collect(),
        }
    }
}

#[derive(Default)]
struct Masker {
    /// The lower-case names of the headers into which a rule may have written a secret, and perhaps [`START_LINE`].
    tainted: Vec<String>,
}

impl Masker {
    fn is_tainted(&self, name: &str) -> bool {
        self.tainted.iter().any(|tainted| tainted.eq_ignore_ascii_case(name))
    }

    fn is_harmless_header(&self, name: &str) -> bool {
        HARMLESS_HEADERS.iter().any(|known| known.eq_ignore_ascii_case(name)) && !self.is_tainted(name)
    }

    fn fetch_visibility(&self, call: &Call<'_>) -> Visibility {
        let keyword = acl::KEYWORDS.iter().find(|(keyword, ..)| *keyword == call.name);
        let name = keyword.map_or(call.name, |(_, fetch, _)| *fetch);
        let whole_if = |is_harmless: bool| if is_harmless { Visibility::Whole } else { Visibility::Hidden };
        match name {
            "base" | "baseq" | "method" | "path" | "pathq" | "url" if self.is_tainted(START_LINE) => {
                Visibility::Hidden
            }
            "base" | "baseq" | "url" if self.is_tainted("host") => Visibility::Hidden,
            "base" | "path" => Visibility::Path,
            "baseq" | "pathq" | "url" => Visibility::Url,
            "hdr" | "hdr_val" | "req.fhdr" | "req.hdr" | "req.hdr_val" | "res.fhdr" | "res.hdr"
            | "res.hdr_val" | "shdr_val" => {
                let header = call.args.and_then(|args| args.split(',').next()).unwrap_or_default();
                whole_if(self.is_harmless_header(header))
            }
            // These numbers are a client's own, such as a PIN.
            _ if name.ends_with("_val") => Visibility::Hidden,
            _ => {
                let is_text = fetch::find(name)
                    .is_none_or(|fetch| matches!(fetch.output, Type::Any | Type::Bin | Type::Str));
                whole_if(!is_text || HARMLESS_TEXT_FETCHES.contains(&name))
            }
        }
    }

    fn visibility(&self, expression: &str) -> Visibility {
        let calls = calls(expression).unwrap_or_default();
        let Some((fetch, converters)) = calls.split_first() else { return Visibility::Hidden };
        if converters.last().is_some_and(|last| last.name == "length" || is_table_lookup(last.name)) {
            return Visibility::Whole;
        }
        match self.fetch_visibility(fetch) {
            // A converter could remove the `?` that marks the query.
            Visibility::Url if !converters.is_empty() => Visibility::Hidden,
            _ if !converters.iter().all(|call| HARMLESS_CONVERTERS.contains(&call.name)) => {
                Visibility::Hidden
            }
            visibility => visibility,
        }
    }

    fn mask_acl(&self, acl: &mut AclStep) {
        let visibility = self.visibility(&acl.expression);
        for value in acl.values.iter_mut().chain(&mut acl.normal_form) {
            match visibility {
                Visibility::Whole => {}
                Visibility::Path | Visibility::Url => *value = mask_url(value),
                Visibility::Hidden => *value = MASK.into(),
            }
            shorten(value);
        }
        acl.expression = mask_arguments(&acl.expression);
    }

    /// Masks a line of a message's head.
    fn mask_line(&self, line: &str) -> String {
        let (name, value) = split_line(line);
        let mut masked = match name {
            START_LINE => match value.split_once(' ') {
                Some((method, target)) if !self.is_tainted(START_LINE) => {
                    format!("{method} {}", mask_url(target))
                }
                _ => MASK.to_owned(),
            },
            _ if self.is_harmless_header(name) => line.to_owned(),
            _ if URL_HEADERS.iter().any(|known| known.eq_ignore_ascii_case(name))
                && !self.is_tainted(name) =>
            {
                format!("{name}: {}", mask_url(value))
            }
            _ => format!("{name}: {MASK}"),
        };
        shorten(&mut masked);
        masked
    }

    /// Returns whether `rewrite` leaves the header `name`, or the [`START_LINE`], as harmless as it was.
    fn is_harmless_rewrite(&self, rewrite: &Rewrite, name: &str) -> bool {
        rewrite.is_harmless_action
            && rewrite.expressions.iter().all(|expression| match self.visibility(expression) {
                Visibility::Whole => true,
                Visibility::Path | Visibility::Url => name == START_LINE,
                Visibility::Hidden => false,
            })
    }

    fn mask_step(&mut self, step: &mut Step, rewrite: Option<&Rewrite>) {
        for acl in &mut step.acls {
            self.mask_acl(acl);
        }
        for change in &mut step.changes {
            // A change is "+ " or "- ", followed by the added or removed line.
            let (sign, line) = change.split_at_checked(2).unwrap_or_default();
            let (name, _) = split_line(line);
            if sign == "+ " && !rewrite.is_some_and(|rewrite| self.is_harmless_rewrite(rewrite, name)) {
                self.tainted.push(name.to_ascii_lowercase());
            }
            *change = format!("{sign}{}", self.mask_line(line));
        }
    }
}

/// Splits a line of a head into a header's name and value, or into [`START_LINE`] and the whole line.
fn split_line(line: &str) -> (&str, &str) {
    line.split_once(": ").filter(|(name, _)| !name.contains(' ')).unwrap_or((START_LINE, line))
}

fn shorten(text: &mut String) {
    // The recorder's texts are ASCII.
    if text.len() > MAX_TEXT_LEN {
        text.replace_range(MAX_TEXT_LEN.., "...");
    }
}

/// Masks and shortens all values. `rewrite` returns what a step's rule can write.
pub(super) fn mask<'a>(trace: &mut Trace, rewrite: impl Fn(&Step) -> Option<&'a Rewrite>) {
    let mut masker = Masker::default();
    for line in &mut trace.request {
        *line = masker.mask_line(line);
    }
    for step in &mut trace.steps {
        let rewrite = rewrite(step);
        masker.mask_step(step, rewrite);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_expressions_are_visible() {
        for (visibility, expressions) in [
            (
                Visibility::Whole,
                &["src", "hdr_beg(Host),lower", "sc_http_req_rate(0)", "req.hdr(x-a),length"][..],
            ),
            (Visibility::Path, &["path_beg", "path,url_dec,lower"][..]),
            (Visibility::Url, &["url_reg", "pathq"][..]),
            (Visibility::Hidden, &["hdr(x-a)", "hdr", "urlp_val(a)", "var(txn.a)", "lua.a", "query"][..]),
            (
                Visibility::Hidden,
                &["url,url_dec", "path,concat(,txn.a)", "src,map(a)", "path,word(1,')')"][..],
            ),
        ] {
            for expression in expressions {
                assert_eq!(Masker::default().visibility(expression), visibility, "{expression}");
            }
        }
    }

    #[test]
    fn a_url_keeps_its_host_and_path() {
        for (url, masked) in [
            ("/a/@b?c", "/a/@b?***"),
            ("/a;jsessionid=b", "/a;***"),
            ("https://a:b@averylonghostname.test/c#d", "https://***@averylonghostname.test/c#***"),
            ("/reset/0123456789abcdef/a-long-title-in-words", "/reset/***/a-long-title-in-words"),
        ] {
            assert_eq!(mask_url(url), masked);
        }
    }
}
