//! Actions that rewrite the request line: `set-method`, `set-uri`, `set-path`, `set-pathq`,
//! `set-query`, `replace-path`, `replace-pathq` and `replace-uri`.

use super::REQUEST;
use super::replacement::Replacement;
use crate::base::pattern::Pattern;
use crate::model::exchange::Exchange;
use crate::model::log::render::{Escapes, HTTP_ESCAPES, PATH_ESCAPES, TARGET_ESCAPES};
use crate::model::log::{Format, Style};
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, Error, act, action, with_text};
use crate::model::rule::{Kind, Verdict};
use crate::model::sample::origin::{Origin, starts_with_text};
use haproxy_cfg_parser::model::ActionArg;
use haproxy_cfg_parser::setting;
use lb_wire::http::Request;
use lb_wire::http::header::is_token;
use lb_wire::http::message::path_start;

pub(super) const ROWS: &[ActionSpec] = &[
    action("set-method", REQUEST, set_method),
    action("set-uri", REQUEST, |build| set(build, Part::Uri)),
    action("set-path", REQUEST, |build| set(build, Part::Path)),
    action("set-pathq", REQUEST, |build| set(build, Part::PathAndQuery)),
    action("set-query", REQUEST, |build| set(build, Part::Query)),
    action("replace-path", REQUEST, |build| replace(build, Part::Path)),
    action("replace-pathq", REQUEST, |build| replace(build, Part::PathAndQuery)),
    action("replace-uri", REQUEST, |build| replace(build, Part::Uri)),
];

/// The part of the request target that an action rewrites.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Uri,
    PathAndQuery,
    Path,
    Query,
}

impl Part {
    fn read(self, request: &Request) -> &[u8] {
        match self {
            Self::Uri => request.target(),
            Self::PathAndQuery => request.path_and_query(),
            Self::Path => request.path(),
            Self::Query => request.query().unwrap_or_default(),
        }
    }

    /// Returns the bytes to encode in a sample. A `?` that `url_dec` has produced is data, but one from a map or from
    /// `pathq` starts the query.
    fn escapes(self, origin: Origin) -> &'static Escapes {
        let is_path = match self {
            Self::Path => true,
            Self::Uri | Self::PathAndQuery => !origin.may_name_host,
            Self::Query => false,
        };
        if is_path && origin.is_decoded && !origin.may_have_query { &PATH_ESCAPES } else { &TARGET_ESCAPES }
    }
}

/// Writes an action's result into the request target.
struct Writer {
    part: Part,
    /// Whether the result is a path whose start the client may choose.
    checks_authority: bool,
}

impl Writer {
    /// Compiles the action's argument at `index`, and returns it with the writer for its results.
    fn compile(build: &mut ActionBuilder<'_, '_>, index: usize, part: Part) -> Result<(Format, Self), Error> {
        let Some(ActionArg::Format(source)) = build.args.get(index) else {
            return Err("the format is missing".into());
        };
        let is_literal =
            build.context.proxy.is_some_and(|proxy| proxy.options.has(setting::OPTION_LITERAL_RULES));
        let format =
            Format::with_escapes(source, build.context, build.place, Style::Message, |expr, context| {
                if is_literal { &HTTP_ESCAPES } else { part.escapes(Origin::of_expr(expr, context)) }
            });

        let is_path = matches!(part, Part::Path | Part::PathAndQuery);
        let checks_authority = is_path && !is_literal && !starts_with_text(source);
        Ok((format.ok_or(Error::Reported)?, Self { part, checks_authority }))
    }

    fn write(&self, text: &[u8], exchange: &mut Exchange) -> Verdict {
        let request = &mut exchange.request;
        let joined = match (self.part, request.query()) {
            (Part::Path, Some(query)) => Some([text, b"?", query].concat()),
            (Part::Query, _) if text.is_empty() => Some(request.path().to_vec()),
            (Part::Query, _) => Some([request.path(), b"?", text].concat()),
            _ => None,
        };
        let text = joined.as_deref().unwrap_or(text);

        if self.checks_authority && changes_authority(request, text) {
            return exchange.rewrite_failed(Kind::HttpRequest);
        }
        if self.part != Part::Uri {
            request.set_path_and_query(text);
        } else if !text.is_empty() {
            request.set_uri(text);
        }
        check_rewrite_space(exchange)
    }
}

/// Returns whether a new path that lacks its first slash would be read as a host, or as the rest of one.
fn changes_authority(request: &Request, path_and_query: &[u8]) -> bool {
    match path_and_query.first() {
        None | Some(b'/') => false,
        Some(first) if path_start(request.target()) > 0 => *first != b'?',
        Some(_) => memchr::memmem::find(path_and_query, b"://").is_some(),
    }
}

fn set(build: &mut ActionBuilder<'_, '_>, part: Part) -> BuildResult {
    act(Writer::compile(build, 0, part)?, |(format, writer), exchange| {
        with_text(format, exchange, |text, exchange| writer.write(text, exchange))
    })
}

/// Compiles `set-method`. A method has no encoding, so one that is not a token fails like a rewrite that does not fit.
fn set_method(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    act(build.format(0)?, |format, exchange| {
        with_text(format, exchange, |method, exchange: &mut Exchange| {
            if is_token(method) {
                exchange.request.rewrite_method(method);
            } else if !method.is_empty() {
                return exchange.rewrite_failed(Kind::HttpRequest);
            }
            check_rewrite_space(exchange)
        })
    })
}

/// Compiles a `replace-*` action on part of the request target. If the regex matches that part, the whole
/// part is replaced by the format string, with capture groups substituted.
fn replace(build: &mut ActionBuilder<'_, '_>, part: Part) -> BuildResult {
    let pattern = Pattern::from_bytes(build.bytes(0)?, false)?;
    let (format, writer) = Writer::compile(build, 1, part)?;
    act((pattern, Replacement::new(format), writer), |(pattern, replacement, writer), exchange| {
        let template = replacement.template(exchange);
        match template.compose(pattern, writer.part.read(&exchange.request)) {
            Ok(Some(new)) => return writer.write(&new, exchange),
            Ok(None) => {}
            Err(error) => exchange.record_failure(None, error),
        }
        check_rewrite_space(exchange)
    })
}

/// Checks that the rewritten target fits in the space reserved for rewrites.
fn check_rewrite_space(exchange: &mut Exchange) -> Verdict {
    let length = exchange.request.target().len();
    if exchange.account_for_rewrite(Kind::HttpRequest, length) {
        Verdict::Continue
    } else {
        exchange.rewrite_failed(Kind::HttpRequest)
    }
}

#[cfg(test)]
mod tests {
    use crate::model::rule::Verdict;
    use crate::testing::{exchange, http_frontend};

    /// Returns the target after the rules, or `None` if they end the request.
    fn rewritten(rules: &str, target: &str) -> Option<String> {
        let frontend = http_frontend(rules);
        let head = format!("GET {target} HTTP/1.1\r\nhost: site.test\r\nx-text: a?b#c\r\n\r\n");
        let mut exchange = exchange(frontend.clone(), head.as_bytes());
        let verdict = frontend.rules.http_request.run(&mut exchange);
        let target = String::from_utf8_lossy(exchange.request.target()).into_owned();
        matches!(verdict, Verdict::Continue).then_some(target)
    }

    #[test]
    fn a_decoded_delimiter_ends_nothing() {
        for (rule, expected) in [
            ("set-path %[path,url_dec]", "/a%3Fb%23c?q=d%3Fe%23f"),
            ("set-path /%[urlp(q),url_dec].png", "/d%3Fe%23f.png?q=d%3Fe%23f"),
            (r"replace-path ^/(a) /\1%[path,url_dec,lower]", "/a/a%3Fb%23c?q=d%3Fe%23f"),
            ("set-pathq %[path,url_dec]?x", "/a%3Fb%23c?x"),
            ("set-uri /v2%[path,url_dec]", "/v2/a%3Fb%23c"),
            ("set-query r=%[urlp(q),url_dec]&s", "/a%3Fb%23c?r=d?e%23f&s"),
            ("set-query r=%[req.fhdr(x-text)]&s", "/a%3Fb%23c?r=a?b%23c&s"),
        ] {
            let target = rewritten(&format!(" http-request {rule}"), "/a%3Fb%23c?q=d%3Fe%23f");
            assert_eq!(target.as_deref(), Some(expected), "{rule}");
        }
    }

    #[test]
    fn decoded_text_is_followed_through_variables() {
        let rules = "
            http-request set-var(txn.decoded) path,url_dec
            http-request set-var-fmt(txn.path) /v2%[var(txn.decoded)]
            http-request set-path %[var(txn.path)]";
        assert_eq!(rewritten(rules, "/a%3Fb").as_deref(), Some("/v2/a%3Fb"));
    }

    #[test]
    fn an_intended_query_is_kept() {
        for (rule, target, expected) in [
            ("set-path /index.php?p=%[path,url_dec]", "/a", "/index.php?p=/a"),
            ("set-path %[path,url_dec,regsub(^/,/index.php?p=)]", "/a", "/index.php?p=a"),
            ("set-path %[str(/index.php?p=1)]", "/a", "/index.php?p=1"),
            ("set-pathq %[pathq,url_dec]", "/%61?b", "/a?b"),
            ("set-uri %[urlp(next),url_dec]", "/?next=/a%3Fb", "/a?b"),
            ("set-path %[path,url_dec]\n option literal-rules", "/a%3Fb", "/a?b"),
        ] {
            assert_eq!(
                rewritten(&format!(" http-request {rule}"), target).as_deref(),
                Some(expected),
                "{rule}"
            );
        }
    }

    #[test]
    fn a_rewritten_path_names_no_host() {
        for rule in
            [r"replace-path ^/api(.*) \1", r"replace-pathq ^/api(.*) \1", "set-path %[path,regsub(^/api,)]"]
        {
            let rule = format!(" http-request {rule}");
            assert_eq!(rewritten(&rule, "/api/a?b=http://c").as_deref(), Some("/a?b=http://c"), "{rule}");
            assert_eq!(
                rewritten(&rule, "http://site.test/api?b").as_deref(),
                Some("http://site.test?b"),
                "{rule}"
            );
            for target in
                ["/apihttp://other.test/", "/api?http://other.test/", "http://site.test/api@other.test/"]
            {
                assert_eq!(rewritten(&rule, target), None, "{rule} on {target}");
            }
        }
    }
}
