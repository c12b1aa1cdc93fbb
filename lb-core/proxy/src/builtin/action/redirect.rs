//! The `redirect` action.

use super::REQUEST_RESPONSE;
use crate::base::http::message::Message;
use crate::model::exchange::Exchange;
use crate::model::log::Format;
use crate::model::rule::action::{
    ActionBuilder, ActionSpec, BuildResult, Error, LocationStart, act, action, with_text,
};
use crate::model::rule::{Kind, Reply, Verdict};
use haproxy_cfg_parser::model::ActionArg;
use std::sync::Arc;

pub(super) const ROWS: &[ActionSpec] = &[action("redirect", REQUEST_RESPONSE, redirect)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Location,
    Prefix,
    Scheme,
}

struct Redirect {
    target: Target,
    format: Format,
    start: LocationStart,
    code: u16,
    drop_query: bool,
    append_slash: bool,
    keep_query: bool,
    ignore_empty: bool,
    cookie: Option<Cookie>,
}

enum Cookie {
    Fixed(Vec<u8>),
    Computed(Format),
}

fn redirect(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let targets = [("location", Target::Location), ("prefix", Target::Prefix), ("scheme", Target::Scheme)];
    let found = targets.into_iter().find_map(|(key, target)| Some((target, build.keyed(key)?)));
    let Some((target, ActionArg::Format(format))) = found else {
        return Err("redirection type expected ('prefix', 'location', or 'scheme')".into());
    };
    let start = LocationStart::of(format, build.context);
    let format = build.compile_format(format)?;
    let code = u16::try_from(build.number("code").unwrap_or(302))
        .map_err(|_| Error::from("unsupported HTTP code"))?;

    // If there are several cookie options, the last one wins.
    let cookie = match build.args.iter().rev().find_map(cookie) {
        Some((_, ActionArg::Format(format))) => Some(Cookie::Computed(build.compile_format(format)?)),
        Some((name, ActionArg::Str(text))) => {
            let end = if name == "clear-cookie" { "; path=/; Max-Age=0;" } else { "; path=/;" };
            Some(Cookie::Fixed([text.as_bytes(), end.as_bytes()].concat()))
        }
        _ => None,
    };

    let redirect = Redirect {
        target,
        format,
        start,
        code,
        drop_query: build.has("drop-query"),
        append_slash: build.has("append-slash"),
        // `keep-query` is ignored in response rules.
        keep_query: build.has("keep-query") && build.kind != Kind::HttpResponse,
        ignore_empty: build.has("ignore-empty"),
        cookie,
    };
    act((redirect, build.kind), |(redirect, kind), exchange| match redirect.message(exchange) {
        Some(message) => Verdict::Reply(Reply::local(Arc::new(message), *kind)),
        None => Verdict::Continue,
    })
}

/// Returns the keyword and value of a `set-cookie`, `set-cookie-fmt` or `clear-cookie` argument.
fn cookie(arg: &ActionArg) -> Option<(&'static str, &ActionArg)> {
    match arg {
        ActionArg::Keyed(name @ ("set-cookie" | "set-cookie-fmt" | "clear-cookie"), Some(value)) => {
            Some((name, value))
        }
        _ => None,
    }
}

impl Redirect {
    /// Builds the redirect response, or returns `None` if `ignore-empty` skips the rule.
    fn message(&self, exchange: &mut Exchange) -> Option<Message> {
        let mut location = with_text(&self.format, exchange, |text, exchange| self.location(text, exchange))?;
        self.start.confine(&mut location, &exchange.request);
        let mut message = Message::new(self.code).header("content-length", "0").header("location", location);
        if matches!(self.code, 302 | 303 | 307) {
            message = message.header("cache-control", "no-cache");
        }
        Some(match &self.cookie {
            None => message,
            Some(Cookie::Fixed(text)) => message.header("set-cookie", text.as_slice()),
            Some(Cookie::Computed(format)) => {
                let mut text = format.text(exchange);
                text.extend_from_slice(b"; path=/;");
                message.header("set-cookie", text)
            }
        })
    }

    fn location(&self, text: &[u8], exchange: &Exchange) -> Option<Vec<u8>> {
        if self.ignore_empty && text.is_empty() {
            return None;
        }

        let request = &exchange.request;
        let mut out = Vec::with_capacity(text.len() + request.target().len() + 16);
        match self.target {
            Target::Location => {
                out.extend_from_slice(text);
                let query = request.query().filter(|query| !query.is_empty());
                if self.keep_query
                    && let Some(query) = query
                {
                    out.push(if text.contains(&b'?') { b'&' } else { b'?' });
                    out.extend_from_slice(query);
                }
                return Some(out);
            }
            Target::Scheme => {
                out.extend_from_slice(text);
                out.extend_from_slice(b"://");
                out.extend_from_slice(request.authority().unwrap_or_default());
            }
            // `redirect prefix /` adds no prefix, so the client is redirected to the URL that it requested.
            Target::Prefix if text == b"/" => {}
            Target::Prefix => out.extend_from_slice(text),
        }

        let path = request.path();
        out.extend_from_slice(path);
        if path.is_empty() || (self.append_slash && !path.ends_with(b"/")) {
            out.push(b'/');
        }
        if !self.drop_query {
            out.extend_from_slice(request.path_and_query().strip_prefix(path).unwrap_or_default());
        }
        Some(out)
    }
}
